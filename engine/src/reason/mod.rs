//! Why a service waits, what is wrong with it, and what an event says, as data.
//!
//! The state records the facts in these types, and `show/reasons.rs` words them when somebody asks. So plans can compare
//! reasons without reading sentences, and the wording can change in any release.
//!
//! An old store may have a sentence from `state/stored_text.rs` in place of the facts.

mod event;
mod routine;
mod start_blocker;
mod vm_fault;
mod wait;

use belay_proto::{Protocol, Since};
pub use event::{EventDetail, NfsDoubt, Vetoed};
pub use routine::{Absence, FenceMeans, FenceWait, RoutineEvent};
use serde::{Deserialize, Serialize};
pub use start_blocker::StartBlocker;
pub use vm_fault::VmFault;
pub use wait::{MoveBlocker, WaitReason};

/// A value in one of the two forms in which the state can have it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Stored<T> {
    /// A sentence, which is shown as it is.
    Text(String),
    /// The facts.
    Data {
        /// They have a key of their own, because serde writes a variant without fields as a string too.
        data: T,
    },
}

impl<T> From<String> for Stored<T> {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl<T> From<&str> for Stored<T> {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl<T: Since> Since for Stored<T> {
    fn since(&self) -> Protocol {
        match self {
            Self::Text(_) => Protocol::FIRST,
            Self::Data { data } => Protocol::V0_4.max(data.since()),
        }
    }
}

/// What an event says.
pub type EventText = Stored<EventDetail>;

impl From<EventDetail> for EventText {
    fn from(data: EventDetail) -> Self {
        Self::Data { data }
    }
}
