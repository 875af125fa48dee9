//! The test oracle: checks the invariants of ARCHITECTURE.md against the ground truth of the simulated world.
//!
//! The checks compare what the daemons decide and do with what really runs. They read a daemon's state only if that
//! state is what they check, or to learn what Belay could have known. The first violation stops the run.
//!
//! | module | runs | shows |
//! |---|---|---|
//! | `facts` | after each event and entry | no VM runs twice (S1), replicas agree (S4), commits are durable (S5) |
//! | `decisions` | after each entry | each change of a service's phase is justified (S6 to S10) |
//! | `placement` | after each entry | placements obey capacity and required rules (S13) |
//! | `executors` | when an action begins | starts, stops and fencing have proof and quorum (S2, S3, S11, S14) |
//! | `services` | at orders and entries | resource groups keep the same invariants as VMs |
//! | `answers` | at replies and new terms | an answer never changes (S12), and is not lost (S5) |
//! | `modes` | at starts and fencing | maintenance, standby, the lock and `belay disarm` are obeyed |
//! | `health` | at fencing and resets | a healthy host is not fenced (S11) |
//! | `harm` | when a member is to be fenced | that kills no working guest, and helps a service (L5) |
//! | `stability` | after convergence | nothing moves without a cause (L2) |
//!
//! Convergence (L1) is defined in `seed.rs`. A few checks stand beside their model in `world`, such as S15 in
//! `local_state.rs`.
//!
//! # Excuses
//!
//! A check *excuses* a case when it lets it pass although it looks like a violation. Each excuse weakens the check, so
//! it must be narrow, and say why. `excuses.rs` counts them. The usual reasons are:
//!
//! * Belay could not know yet. For example, the event about a VM that an administrator has just started was lost.
//! * An administrator has overridden Belay, for example by confirming that a running host is off.
//! * With `two_node`, a host has decided alone, and such decisions may be lost (`docs/how-to/two-hosts.md`).

pub(crate) mod answers;
pub(crate) mod decisions;
pub(crate) mod excuses;
pub(crate) mod executors;
pub(crate) mod facts;
mod harm;
pub(crate) mod health;
pub(crate) mod modes;
pub(crate) mod placement;
pub(crate) mod services;
pub(crate) mod stability;
