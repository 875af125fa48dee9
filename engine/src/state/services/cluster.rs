//! Changes that affect many services at once: a new membership, arming the cluster, or a host's new mode.

use super::Services;
use super::managed::ManagedService;
use super::record::Moves;
use crate::abilities::Abilities;
use crate::life::{Event, Phase};
use crate::mutant::{self, Mutant};
use crate::reason::WaitReason;
use crate::state::context::Context;
use crate::state::journal::Cause;
use belay_proto::history::{EventId, EventName};
use belay_proto::{NodeId, NodeMode, ReplayRule, Timestamp};

impl Services {
    /// Restarts the services that an administrator had stopped, since a stop lasts only until the membership changes.
    /// `cause` is the event of a host that joined or left.
    pub(in crate::state) fn members_changed(&mut self, context: &Context, cause: Option<EventId>) {
        self.change_where(
            |record| matches!(record.phase, Phase::Stopped { .. }),
            |record| {
                if record.transition_silently(&Event::ViewChanged)
                    && context.has(ReplayRule::CausesAreDirect)
                    && let Some(cause) = cause
                {
                    context.journal.add_cause(&mut record.cause_chain, cause);
                }
            },
        );
    }

    /// Recovers the services whose host was lost while the cluster was disarmed.
    pub(in crate::state) fn armed_again(&mut self) {
        self.change_each(|record| {
            if record.transition_silently(&Event::Armed) {
                record.waiting = None;
            }
        });
    }

    /// After all stores were lost, holds back every service that is about to start, because it may have been disabled.
    pub(in crate::state) fn state_was_lost(&mut self) {
        self.change_each(|record| record.state_lost |= record.phase.needs_host());
    }

    /// With `two_node`, forgets ownership that began at or after `time`, because the other host may have run those
    /// services in the meantime.
    pub(in crate::state) fn forget_owned_since(&mut self, time: Timestamp) {
        self.change_each(|record| record.owned_since = record.owned_since.filter(|since| *since < time));
    }

    #[cfg(test)]
    pub(in crate::state) fn set_owned_since(&mut self, time: Timestamp) {
        self.change_each(|record| record.owned_since = Some(time));
    }

    /// A host has a new mode. Its VMs migrate back after maintenance, but not after standby.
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
                // An administrator is attending to this host, so give failed migrations another try.
                record.moves = Moves { asked: record.moves.asked, ..Moves::default() };
            }
        });
        // A resource group cannot migrate live, so moving it back would cause a second outage.
        for name in &trees {
            self.change(name, |record| record.home = None);
        }
    }

    /// Gives a host's VMs another chance to migrate when it begins to shut down. Otherwise those whose earlier
    /// migrations failed or were cancelled would be stopped without an attempt.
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

    /// A mutant for testing: forgets which services were disabled after a power loss.
    pub(in crate::state) fn enable_all_if_mutant(&mut self) {
        if mutant::is(Mutant::DisabledForgottenInPowerLoss) {
            self.change_each(|record| {
                if record.phase == Phase::Disabled {
                    record.phase = Phase::WAITING;
                }
            });
        }
    }

    /// Mutants for testing: lose information when a snapshot is loaded.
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
    /// With `two_node`, holds a pending start until these absent hosts return or are proven down. They may have started
    /// the service themselves in the meantime.
    pub(in crate::state) fn hold_start(&mut self, absent: &[NodeId]) {
        self.record.suspects.extend(absent);
        self.note_wait(EventName::StartWaits, &WaitReason::OtherHostMayHaveIt, Cause::Root);
        self.wait(WaitReason::OtherHostMayHaveIt);
    }
}
