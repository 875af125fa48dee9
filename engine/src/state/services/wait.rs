//! Placement's result for a service that cannot start now.

use crate::reason::{MoveBlocker, StartBlocker, WaitReason};
use crate::state::context::Context;
use crate::state::requests::Refusal;
use crate::state::stored_text;
use belay_proto::{Code, Span};

/// Before protocol 15, the first start of a service waited only this long for a host that had never reported what it runs.
pub(crate) const NEW_HOST_TIMEOUT: Span = Span::seconds(600);

/// The start blocker, and the answer to give to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CannotStart {
    pub(crate) reason: StartBlocker,
    /// [`Code::Again`] if the blocker is expected to clear shortly.
    pub(crate) code: Code,
    /// Further details, which may change with each entry.
    pub(crate) details: Option<String>,
}

impl CannotStart {
    pub(crate) fn new(code: Code, reason: StartBlocker) -> Self {
        Self { reason, code, details: None }
    }

    pub(crate) fn with(self, details: String) -> Self {
        Self { details: Some(details), ..self }
    }

    pub(crate) fn refusal(&self, context: &Context) -> Refusal {
        (self.code, self.describe(context))
    }

    /// The stored text, for answers to requests and other texts that the state keeps.
    pub(crate) fn describe(&self, context: &Context) -> String {
        stored_text::of_blocker(context, &self.reason, self.details.as_deref())
    }
}

impl From<CannotStart> for WaitReason {
    fn from(wait: CannotStart) -> Self {
        Self::Blocked { blocker: wait.reason, details: wait.details }
    }
}

impl From<CannotStart> for MoveBlocker {
    fn from(wait: CannotStart) -> Self {
        Self::Blocked { blocker: wait.reason, details: wait.details }
    }
}
