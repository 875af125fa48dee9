//! The operations of `rg_test` on a service, and how they fail.

use crate::shared::console::Failure;

/// The exit status of a failed operation: rgmanager's -1.
pub(super) const FAILED: u8 = 255;

/// What to do with a service.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Start,
    Stop,
    Status,
}

pub(super) fn failed(text: impl std::fmt::Display) -> Failure {
    Failure::new(FAILED, format!("rg_test: {text}"))
}
