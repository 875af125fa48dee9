//! The result and the time limit of a step.

use belay_proto::time::Span;
use std::time::Duration;

/// The result of a step. The error is a text for the administrator.
pub(crate) type StepResult<T = ()> = Result<T, String>;

/// The timeout of an action for which none is configured.
pub(crate) const DEFAULT_LIMIT: Duration = Duration::from_secs(120);

pub(crate) fn limit(span: Span) -> Duration {
    if span.is_zero() { DEFAULT_LIMIT } else { Duration::from_millis(span.0) }
}
