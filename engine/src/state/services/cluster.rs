//! What a change of the whole cluster, or of a host's mode, does to the records of all services.

use super::Services;
use super::managed::ManagedService;
use super::record::Moves;
use super::stored_waits::StartWait;
use crate::abilities::Abilities;
use crate::life::{Event, Phase};
use crate::mutant::{self, Mutant};
use crate::state::context::Context;
use crate::state::journal::Cause;
use belay_proto::history::{EventId, EventName};
use belay_proto::{NodeId, NodeMode, Rule, Timestamp};

impl Services {
    /// The services start again that were stopped until the next change of membership. `cause` is the event of a host that came or
    /// went.
    pub(in crate::state) fn members_changed(&mut self, context: &Context, cause: Option<EventId>) {
        self.change_where(
            |record| matches!(record.phase, Phase::Stopped { .. }),
            |record| {
                if record.quietly(&Event::ViewChanged)
                    && context.has(Rule::CausesAreDirect)
                    && let Some(cause) = cause
                {
                    context.journal.add_cause(&mut record.chain, cause);
                }
            },
        );
    }

    /// The services start again that were lost while the cluster was disarmed.
    pub(in crate::state) fn armed_again(&mut self) {
        self.change_each(|record| {
            if record.quietly(&Event::Armed) {
                record.waiting = None;
            }
        });
    }

    /// Each service that is to be started may have been disabled.
    pub(in crate::state) fn state_was_lost(&mut self) {
        self.change_each(|record| record.state_lost |= record.phase.needs_host());
    }

    /// With `two_node`: the other host may have had each service that came to its owner at this time or later.
    pub(in crate::state) fn forget_owned_since(&mut self, time: Timestamp) {
        self.change_each(|record| record.owned_since = record.owned_since.filter(|since| *since < time));
    }

    #[cfg(test)]
    pub(in crate::state) fn set_owned_since(&mut self, time: Timestamp) {
        self.change_each(|record| record.owned_since = Some(time));
    }

    /// A host has a new mode. Its VMs return to it after maintenance, and not after standby.
    pub(in crate::state) fn mode_changed(&mut self, node: NodeId, mode: NodeMode) {
        let on_host = self.on(node).map(|(name, _)| name);
        let trees: Vec<_> = on_host.filter(|name| !Abilities::of(name).migrates).cloned().collect();
        self.change_each(|record| {
            let here = record.phase.owner() == Some(node);
            match mode {
                NodeMode::Maintenance if here && !mutant::is(Mutant::HomeForgotten) => {
                    record.home.get_or_insert(node);
                }
                NodeMode::Standby if record.home == Some(node) => record.home = None,
                _ => {}
            }
            if here || record.home == Some(node) {
                // An administrator is looking after this host, so failed migrations are tried again.
                record.moves = Moves { asked: record.moves.asked, ..Moves::default() };
            }
        });
        // The return of a tree of resources would be a second outage.
        for name in &trees {
            self.change(name, |record| record.home = None);
        }
    }

    /// A host begins to shut down, and would stop each VM whose migrations have failed or were cancelled.
    pub(in crate::state) fn forget_failed_moves(&mut self, owner: NodeId) {
        self.change_where(
            |record| {
                record.phase == Phase::Started { owner }
                    && (!record.moves.failed.is_empty() || record.moves.job.is_some())
            },
            |record| {
                record.moves = Moves { asked: record.moves.asked, follows: record.moves.follows, ..Moves::default() }
            },
        );
    }

    /// The deliberate fault after a loss of power.
    pub(in crate::state) fn enable_all_if_mutant(&mut self) {
        if mutant::is(Mutant::DisabledForgottenInPowerLoss) {
            self.change_each(|record| {
                if record.phase == Phase::Disabled {
                    record.phase = Phase::WAITING;
                }
            });
        }
    }

    /// The deliberate faults in reading a snapshot.
    pub(in crate::state) fn damage_if_mutant(&mut self) {
        let is_mutant = mutant::is(Mutant::SnapshotForgetsFrozen) || mutant::is(Mutant::SnapshotLosesRestarts);
        self.change_where(
            |_| is_mutant,
            |record| {
                record.frozen &= !mutant::is(Mutant::SnapshotForgetsFrozen);
                if mutant::is(Mutant::SnapshotLosesRestarts) {
                    record.restarts.clear();
                }
            },
        );
    }
}

impl ManagedService<'_> {
    /// An old state has ordered its start, and these absent hosts may have carried that out since.
    pub(in crate::state) fn hold_start(&mut self, absent: &[NodeId]) {
        self.record.suspects.extend(absent);
        self.note(EventName::StartWaits, StartWait::OtherHostMayHaveIt.to_string(), Cause::Root);
        self.record.waiting = Some(StartWait::OtherHostMayHaveIt);
    }
}
