//! The connection to the resource agent, and what can be known of a service with and without it.

use crate::Moment;
use belay_proto::resources::{Condition, Presence};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// After this long without the agent, the driver goes by its records. No order that was sent before can still begin.
const BLIND_AFTER: Duration = Duration::from_secs(10);

static NOTHING: Condition = Condition {
    presence: Presence::Absent,
    unmanaged: None,
    unmanaged_program: None,
    program_is_certain: false,
    lacks_link: false,
};

#[derive(Debug, Default)]
pub(super) enum Link {
    /// The configuration has had no trees so far.
    #[default]
    Unused,
    Down {
        since: Moment,
        reason: String,
        /// Set once the agent has been away for long.
        records: Option<BTreeSet<String>>,
    },
    Up {
        conditions: BTreeMap<String, Condition>,
        /// The call that told the agent the present configuration, until it is answered.
        watch: Option<u64>,
    },
}

/// What is known of one service on this host.
#[derive(Clone, Copy, Debug)]
pub(super) enum Sight<'a> {
    Clear(&'a Condition),
    /// The agent has been away since then.
    Blind {
        has_record: bool,
        /// Whether other services have records. They may have had any address or device in an earlier configuration.
        has_others: bool,
        since: Moment,
        reason: &'a str,
    },
}

impl Link {
    pub(super) fn lost(&mut self, now: Moment, reason: String, records: Option<BTreeSet<String>>) {
        let since = if let Self::Down { since, .. } = self { *since } else { now };
        let records = if now.since(since) >= BLIND_AFTER { records } else { None };
        *self = Self::Down { since, reason, records };
    }

    /// Whether the agent is dead. `None` while it may only be restarting.
    pub(super) fn is_dead(&self, now: Moment) -> Option<bool> {
        match self {
            Self::Up { watch: None, .. } => Some(false),
            Self::Down { since, .. } if now.since(*since) >= BLIND_AFTER => Some(true),
            _ => None,
        }
    }

    /// `None` while nothing can be said.
    pub(super) fn sight(&self, name: &str) -> Option<Sight<'_>> {
        match self {
            Self::Up { conditions, watch: None } => Some(Sight::Clear(conditions.get(name).unwrap_or(&NOTHING))),
            Self::Down { since, reason, records: Some(records) } => {
                let (has_record, has_others) = (records.contains(name), records.iter().any(|other| other != name));
                Some(Sight::Blind { has_record, has_others, since: *since, reason })
            }
            _ => None,
        }
    }

    /// The condition that came before an answer. It counts also while the agent learns a new configuration.
    pub(super) fn presence(&self, name: &str) -> Option<&Presence> {
        let Self::Up { conditions, .. } = self else { return None };
        Some(&conditions.get(name).unwrap_or(&NOTHING).presence)
    }

    /// The services whose resources the agent starts or stops now.
    pub(super) fn busy(&self) -> impl Iterator<Item = &String> {
        let conditions = if let Self::Up { conditions, .. } = self { Some(conditions) } else { None };
        conditions.into_iter().flatten().filter(|(_, it)| it.presence == Presence::Busy).map(|(name, _)| name)
    }

    /// All services that may run here.
    pub(super) fn inventory(&self) -> Option<Vec<String>> {
        match self {
            Self::Up { conditions, watch: None } => {
                let present = conditions.iter().filter(|(_, condition)| condition.presence != Presence::Absent);
                Some(present.map(|(name, _)| name.clone()).collect())
            }
            Self::Down { records: Some(records), .. } => Some(records.iter().cloned().collect()),
            _ => None,
        }
    }
}

impl Sight<'_> {
    /// Whether resources of the service may be on this host.
    pub(super) fn may_run(self) -> bool {
        match self {
            Self::Clear(condition) => condition.presence != Presence::Absent,
            Self::Blind { has_record, .. } => has_record,
        }
    }
}

/// Why nothing can be done, and what to do about that.
pub(super) fn no_agent(reason: &str) -> String {
    format!(
        "the resource agent does not answer ({reason}); see: systemctl status belay-resources.socket belay-resources"
    )
}
