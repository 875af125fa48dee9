//! Builds and runs the tests, as many at once as the machine can take (`docs/developers/decisions/024-tests-run-in-lanes.md`).
//!
//! ```text
//!   plan ──► jobs ──► schedule ──► results: the screen, target/tests/results, target/tests/failed
//!              ▲          │
//!              └─programs─┘  a build of test programs adds a job for each test in them
//! ```

mod cpu;
pub mod job;
pub mod plan;
pub mod programs;
pub mod results;
pub mod schedule;
pub mod selection;
