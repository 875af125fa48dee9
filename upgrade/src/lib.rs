//! Converts what old releases have stored into the text of a snapshot. Only the daemon's store calls it.
//!
//! This crate does not use the engine. Its types are frozen: they describe what a release wrote, and the snapshot of a released
//! protocol. So a change of the engine's records needs no change here.

mod first_format;

pub use first_format::{ConversionError, from_first_format};
