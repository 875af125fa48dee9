//! Releases a service from a host that is proven to run nothing (invariant S2).
//!
//! A service that was lost with its host is restarted on another one, regardless of its recovery policy.

use super::managed::ManagedService;
use super::record::{LostEnd, PlacementAttempts};
use crate::abilities::Abilities;
use crate::life::{Event, Failure, Phase};
use crate::mutant::{self, Mutant};
use crate::reason::WaitReason;
use crate::state::fencing::proof::FencedProof;
use crate::state::journal::Cause;
use belay_proto::control::Disarmed;
use belay_proto::history::EventName;
use belay_proto::{NodeId, ReplayRule};

impl ManagedService<'_> {
    /// A host is proven to run nothing.
    pub(in crate::state) fn host_down(&mut self, host: NodeId, proof: &FencedProof) {
        self.record.extra_copies.remove(&host);
        self.record.suspects.remove(&host);
        self.record.resource_group.forget(host);
        self.not_found_on(host);
        let is_owner = self.record.phase.owner() == Some(host);
        if is_owner && mutant::is(Mutant::QueueDiesWithOwner) {
            self.record.queue.clear();
        }
        // The first start may have succeeded, in which case this host has the newest TPM state and any copy elsewhere
        // is older. Setting `ran_on` would claim too much, because a start on that host skips the check that the disks
        // are the newest.
        let is_first_start =
            self.record.phase == (Phase::Starting { owner: host }) && self.record.host_history.ran_on.is_none();
        if is_first_start
            && Abilities::of(self.name).needs_hypervisor
            && self.context.has(ReplayRule::FirstStartsMayHaveRun)
        {
            self.record.host_history.may_have_run_on.get_or_insert(host);
        }
        match self.record.phase {
            Phase::Starting { .. } | Phase::Started { .. } if is_owner => self.lost_with(host, proof),
            Phase::Stopping { .. } | Phase::Failed { why: Failure::NotStopped { .. }, .. }
                if self.record.phase.may_run_on(host) =>
            {
                let event = Event::HostDown { host, proof: proof.verb(), disarmed: false };
                // If a resource group's failed stop is why the host was fenced, keep that in the chain of causes.
                let is_cause = self.record.phase.is_stuck_on(host) && Abilities::of(self.name).stops_in_part;
                if is_cause {
                    let text = format!("had resources left on {}, which {}", self.host_name(host), proof.verb());
                    self.note(EventName::RemainsEndedWithHost, text, Cause::Before);
                }
                self.stopped(&event, if is_cause { Cause::Before } else { Cause::Event(proof.event()) });
            }
            // The proof covers only the target's previous boot. The migration may have reached it since the reboot, so
            // it still has to answer.
            Phase::Migrating { to, .. } if to == host && proof.is_new_boot() => {}
            Phase::Migrating { from, to, .. } if from == host || to == host => self.migration_end_lost(host, proof),
            // The service had already exited or left this host. The proof says nothing about where it is now.
            _ => {}
        }
    }

    /// Schedules the recovery of a service that was lost with its host. While the cluster is disarmed the recovery
    /// waits, unless an administrator gave the proof.
    pub(super) fn lost_with(&mut self, host: NodeId, proof: &FencedProof) {
        let disarmed = self.context.disarmed.is_some() && !proof.is_by_hand();
        self.record.attempts = PlacementAttempts { avoid: self.record.attempts.avoid, ..PlacementAttempts::default() };
        let event = Event::HostDown { host, proof: proof.verb(), disarmed };
        self.transition(&event, Cause::Event(proof.event()));
        self.record.waiting = None;
        if disarmed && let Some(Disarmed { reason, .. }) = &self.context.disarmed {
            self.wait(WaitReason::Disarmed(reason.clone()));
        }
    }

    /// One end of the migration is proven down. If both are, the loss is attributed to the source, where the VM ran.
    pub(super) fn migration_end_lost(&mut self, end: NodeId, proof: &FencedProof) {
        let Phase::Migrating { from, .. } = self.record.phase else { return };
        if self.record.lost_end.is_none() || end == from {
            self.record.lost_end = Some(LostEnd { node: end, proof: proof.clone() });
        }
        self.migration_end_known(end, false);
    }
}
