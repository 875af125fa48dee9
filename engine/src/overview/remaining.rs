//! Describes which services remain on a host that is being drained, and why.

use super::Overview;
use crate::life::Phase;
use crate::state::membership::record::NodeRecord;
use crate::state::services::record::ServiceRecord;
use crate::state::services::stored_reasons::MoveWait;
use belay_proto::kinds::Kinds;
use belay_proto::text::several;
use belay_proto::{NodeId, NodeMode, ServiceName, Span};

/// The services that remain on a host that is being drained, grouped by their progress.
#[derive(Debug, Default)]
pub(crate) struct Remaining {
    moving: Vec<String>,
    waiting: Vec<String>,
    blocked: Vec<String>,
    pub(crate) kinds: Kinds,
}

impl Remaining {
    pub(crate) fn count(&self) -> usize {
        self.kinds.total()
    }

    /// Whether the drain can make no more progress: no service is moving or waiting to move.
    pub(crate) fn is_blocked(&self) -> bool {
        self.moving.is_empty() && self.waiting.is_empty()
    }

    pub(crate) fn describe(&self) -> String {
        let mut parts = Vec::new();
        for (list, verb) in [(&self.moving, ""), (&self.blocked, ""), (&self.waiting, "waiting: ")] {
            if !list.is_empty() {
                parts.push(format!("{verb}{}", several(list)));
            }
        }
        parts.join("; ")
    }
}

impl Overview<'_> {
    pub(crate) fn remaining_on(self, node: NodeId) -> Remaining {
        let mut remaining = Remaining::default();
        for (name, record) in self.services.on(node) {
            self.add_remaining(node, name, record, &mut remaining);
        }
        remaining
    }

    /// Whether any service on the host is moving or waiting to move. Cheaper than `remaining_on`, because it stops at
    /// the first match.
    pub(crate) fn is_being_drained(self, node: NodeId) -> bool {
        self.services.on(node).any(|(name, record)| {
            let mut remaining = Remaining::default();
            self.add_remaining(node, name, record, &mut remaining);
            !remaining.is_blocked()
        })
    }

    fn add_remaining(self, node: NodeId, name: &ServiceName, record: &ServiceRecord, remaining: &mut Remaining) {
        let host_name = |node: NodeId| self.context.node_name(node);
        let counts_as_started = record.phase.counts_as_started();
        remaining.kinds.add(name);
        match (&record.phase, &record.moves.waits) {
            (Phase::Migrating { from, .. }, _) if *from == node && record.moves.given_up => {
                remaining.moving.push(format!("the migration of {name} is being cancelled"));
            }
            (Phase::Migrating { from, to, .. }, _) if *from == node => {
                remaining.moving.push(format!("{name} is moving to {}", host_name(*to)));
            }
            (Phase::Failed { .. }, _) => remaining.blocked.push(format!("{name} could not be stopped there")),
            _ if counts_as_started && record.frozen => remaining.blocked.push(format!("{name} is frozen")),
            _ if !self.membership.is_present(node) => {
                remaining.blocked.push(format!("{name} may run there, and {} is absent", host_name(node)));
            }
            (_, Some(wait @ MoveWait::Blocked(_))) if counts_as_started => {
                remaining.blocked.push(format!("{name} {}", wait.stored_text(self.context)))
            }
            (_, Some(wait)) if record.moves.job.is_some() => {
                remaining.waiting.push(format!("{name} ({})", wait.stored_text(self.context)))
            }
            _ if counts_as_started => remaining.waiting.push(name.to_string()),
            (phase, _) => remaining.waiting.push(format!("{name} ({})", phase.shown())),
        }
    }

    /// The mode of a host that is not active, its reason, and what still runs there.
    pub(crate) fn mode_detail(self, node: NodeId) -> Option<String> {
        let record = self.membership.get(node).filter(|record| record.mode.current != NodeMode::Active)?;
        let because = if record.mode.reason.is_empty() { String::new() } else { format!(" ({})", record.mode.reason) };
        let remaining = self.remaining_on(node);
        let here = match remaining.count() {
            0 => record.describe_unmanaged(self.context).unwrap_or_else(|| "no VM is left here".to_owned()),
            _ => format!("{} still here: {}", remaining.kinds.counted(), remaining.describe()),
        };
        Some(format!("{}{because}: {here}", record.mode.current.word()))
    }

    /// Describes what a leaving host is waiting for.
    ///
    /// It gives the total timeout and not the remaining time, because the state's clock advances only with entries, so
    /// a countdown would be out of date.
    pub(crate) fn describe_leaving(self, host: NodeId) -> String {
        let remaining = self.remaining_on(host);
        let (timeout, extension) = (self.context.shutdown_timeout(), self.context.longest_shutdown_extension());
        let limit = match self.membership.get(host) {
            Some(node) if !node.shutdown_extension.is_zero() && !extension.is_zero() => {
                format!("{} while its migrations make progress", Span(timeout.0 + extension.0))
            }
            _ => timeout.to_string(),
        };
        let verb =
            if self.membership.get(host).is_some_and(NodeRecord::shuts_down) { "shutting down" } else { "leaving" };
        match remaining.count() {
            0 => format!("{verb}, no VM is left on it"),
            count => {
                let are = if count == 1 { "is" } else { "are" };
                format!(
                    "{verb}, which may take up to {limit}; {} {are} still on it: {}",
                    remaining.kinds.counted(),
                    remaining.describe()
                )
            }
        }
    }
}
