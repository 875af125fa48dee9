//! The forms in which a service's record has its reasons: as data, or as the text that an old store has.
//!
//! The protocol that is active when a reason is recorded decides its form. The form then stays until the reason is
//! replaced, so that a snapshot is written again exactly as it was read.

use crate::reason::{MoveBlocker, StartBlocker, Stored, VmFault, WaitReason};
use crate::state::context::Context;
use crate::state::stored_text;
use belay_proto::{Protocol, ReplayRule, Since};
use serde::{Deserialize, Serialize};

/// Why a service is not running.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum StartWait {
    /// The stored text.
    Text(String),
    /// A start blocker, as protocols 9 to 12 have it.
    For {
        /// The blocker.
        #[serde(rename = "hindrance")]
        blocker: StartBlocker,
        /// Its stored text.
        text: String,
    },
    /// The reason as data.
    Data {
        /// The reason.
        data: WaitReason,
    },
}

impl StartWait {
    pub(crate) fn new(context: &Context, data: WaitReason) -> Self {
        if context.has(ReplayRule::ReasonsAreData) {
            return Self::Data { data };
        }
        let text = stored_text::of_wait(context, &data);
        match data {
            WaitReason::Blocked { blocker, .. } if context.protocol.carries(&blocker) => Self::For { blocker, text },
            _ => Self::Text(text),
        }
    }

    /// The start blocker, if the reason is one and was recorded as such.
    pub(crate) fn blocker(&self) -> Option<&StartBlocker> {
        match self {
            Self::For { blocker, .. } | Self::Data { data: WaitReason::Blocked { blocker, .. } } => Some(blocker),
            Self::Text(_) | Self::Data { .. } => None,
        }
    }

    /// Whether this is a wait for that blocker, whatever its details are.
    pub(super) fn is_for(&self, context: &Context, blocker: &StartBlocker) -> bool {
        let Self::Text(text) = self else { return self.blocker() == Some(blocker) };
        // Members with an older protocol have only the text, and compare the part before the details. All members must
        // reach the same result.
        text.split(": ").next() == stored_text::of_blocker(context, blocker, None).split(": ").next()
    }

    pub(crate) fn stored_text(&self, context: &Context) -> String {
        match self {
            Self::Text(text) | Self::For { text, .. } => text.clone(),
            Self::Data { data } => stored_text::of_wait(context, data),
        }
    }
}

impl Since for StartWait {
    fn since(&self) -> Protocol {
        match self {
            Self::Text(_) => Protocol::FIRST,
            Self::For { blocker, .. } => blocker.since(),
            Self::Data { data } => data.since(),
        }
    }
}

/// Why a migration has not begun.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveWait {
    /// It begins when a slot is free.
    Turn(Stored<MoveBlocker>),
    /// Something else must happen first.
    Blocked(Stored<MoveBlocker>),
}

impl MoveWait {
    pub(crate) fn turn(context: &Context, blocker: MoveBlocker) -> Self {
        Self::Turn(Self::store(context, blocker))
    }

    pub(crate) fn blocked(context: &Context, blocker: MoveBlocker) -> Self {
        Self::Blocked(Self::store(context, blocker))
    }

    fn store(context: &Context, data: MoveBlocker) -> Stored<MoveBlocker> {
        if context.has(ReplayRule::ReasonsAreData) {
            Stored::Data { data }
        } else {
            Stored::Text(stored_text::of_move(context, &data))
        }
    }

    pub(crate) fn blocker(&self) -> &Stored<MoveBlocker> {
        let (Self::Turn(blocker) | Self::Blocked(blocker)) = self;
        blocker
    }

    pub(crate) fn stored_text(&self, context: &Context) -> String {
        match self.blocker() {
            Stored::Text(text) => text.clone(),
            Stored::Data { data } => stored_text::of_move(context, data),
        }
    }
}

/// A fault of a service. Decisions depend on it, so its stored text is parsed when a snapshot is read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Stored<VmFault>", into = "Stored<VmFault>")]
pub struct StoredFault {
    fault: VmFault,
    is_data: bool,
}

impl StoredFault {
    pub(super) fn new(context: &Context, fault: VmFault) -> Self {
        Self { fault, is_data: context.has(ReplayRule::ReasonsAreData) }
    }

    pub(super) fn get(&self) -> &VmFault {
        &self.fault
    }
}

impl From<Stored<VmFault>> for StoredFault {
    fn from(stored: Stored<VmFault>) -> Self {
        match stored {
            Stored::Text(text) => Self { fault: stored_text::parse_fault(text), is_data: false },
            Stored::Data { data } => Self { fault: data, is_data: true },
        }
    }
}

impl From<StoredFault> for Stored<VmFault> {
    fn from(StoredFault { fault, is_data }: StoredFault) -> Self {
        if is_data { Self::Data { data: fault } } else { Self::Text(stored_text::of_fault(&fault)) }
    }
}

impl Since for StoredFault {
    fn since(&self) -> Protocol {
        if self.is_data { self.fault.since() } else { Protocol::FIRST }
    }
}

belay_proto::since! {
    enum MoveWait { FIRST: Turn(reason), Blocked(reason); }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn each_protocol_gets_the_form_that_its_members_read() {
        let reason = WaitReason::Blocked { blocker: StartBlocker::NoRoom, details: None };
        let text = "no host can take it now";
        for (protocol, wait, fault) in [
            (Protocol::FIRST, json!(text), json!("I/O error: vda")),
            (Protocol::V0_3, json!({"hindrance": "NoRoom", "text": text}), json!("I/O error: vda")),
            (
                Protocol::V0_4,
                json!({"data": {"Blocked": {"blocker": "NoRoom", "details": null}}}),
                json!({"data": {"IoError": "vda"}}),
            ),
        ] {
            let mut context = Context::default();
            context.protocol = protocol;
            let stored =
                (StartWait::new(&context, reason.clone()), StoredFault::new(&context, VmFault::IoError("vda".into())));
            assert_eq!(serde_json::to_value(&stored).unwrap(), json!([wait, fault]));
            assert_eq!(serde_json::from_value::<(StartWait, StoredFault)>(json!([wait, fault])).unwrap(), stored);
            assert!(stored.0.is_for(&context, &StartBlocker::NoRoom) && protocol.carries(&stored.0));
            assert!(!stored.0.is_for(&context, &StartBlocker::Asked) && protocol.carries(&stored.1));
        }
    }
}
