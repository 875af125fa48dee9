//! The record of one service: its phase, its latest decision, and its attempts to start or migrate.

use super::foreign_jobs::JobWait;
use super::guest::GuestRecord;
use super::guest_cpu::GuestCpu;
use super::resources::ResourceGroupRecord;
use super::stop_retry::StopRetry;
use super::stored_reasons::{MoveWait, StartWait, StoredFault};
use crate::life::{self, Event, Failure, MigrationStage, Phase};
use crate::reason::{StartBlocker, VmFault, WaitReason};
use crate::state::context::Context;
use crate::state::fencing::proof::FencedProof;
use crate::state::guard::violation::InvariantViolation;
use crate::state::journal::RecordedEvent;
use belay_config::model::Policy;
use belay_proto::disk_claims::{DiskClaim, DiskClaims};
use belay_proto::disk_lock::HeldLock;
use belay_proto::history::EventId;
use belay_proto::migration::{Transfer, Unmigratable};
use belay_proto::{DefinitionText, Index, NodeId, OwnershipEpoch, ReplayRule, RequestId, Size, Span, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A migration without a timeout is considered stuck this long after its last progress report.
const MIGRATION_IS_STUCK_AFTER: Span = Span::seconds(600);

/// What Belay does about a copy on a host other than the owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExtraCopy {
    /// The owner is asked whether it still has its own copy, since an administrator may have moved the service.
    AskingOwner,
    /// The owner has its own copy, so this one is being destroyed.
    BeingStopped,
    /// It is reported but left alone, because the service is disabled, failed or frozen, or other work is in progress.
    Tolerated,
}

/// The attempts to find a host that can start a service. Each round tries the eligible hosts once, and rounds are
/// separated by an exponential backoff.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacementAttempts {
    /// The hosts where a start failed in this round.
    pub tried: BTreeSet<NodeId>,
    /// The preferred host.
    pub prefer: Option<NodeId>,
    /// The host to use only if no other can start it.
    pub avoid: Option<NodeId>,
    /// How many rounds through all members have failed.
    pub rounds: u32,
    /// When the next round begins.
    pub retry_at: Option<Timestamp>,
    /// The error of the last failed start.
    pub last_failure: Option<String>,
    /// The hosts on which it has failed to start in any round. Kept only if other services must run together with it.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub failed_on: BTreeSet<NodeId>,
    /// The host to which those other services move, because it cannot start where they are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub meets_at: Option<NodeId>,
    /// Set if the last attempt found a disk locked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lock: Option<LockWait>,
}

/// The wait of a VM for a locked disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockWait {
    /// What the last attempt found.
    pub(crate) held: HeldLock,
    /// When the first attempt found a lock.
    pub(crate) since: Timestamp,
}

impl PlacementAttempts {
    /// Resets the backoff and the hosts tried, because the cause of the failed starts may be gone.
    pub(super) fn begin_again(&mut self) {
        (self.retry_at, self.rounds) = (None, 0);
        self.tried.clear();
    }
}

/// The pending and failed migrations of a service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Moves {
    /// The target that an administrator asked for, while the migration waits for a slot.
    pub asked: Option<NodeId>,
    /// The host to which the rest of its affinity group is moving, or has moved.
    pub follows: Option<NodeId>,
    /// The targets that failed.
    pub failed: BTreeSet<NodeId>,
    /// The error of the last failed migration.
    pub failure: Option<String>,
    /// How many rounds through all members have failed.
    pub rounds: u32,
    /// When the next round begins.
    pub retry_at: Option<Timestamp>,
    /// Why a migration that should happen has not begun.
    pub waits: Option<MoveWait>,
    /// Belay is cancelling the current migration, and the source is shutting down and has no time for another attempt.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub given_up: bool,
    /// An administrator has cancelled the present migration.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cancelled: bool,
    /// Set if the last attempt was blocked by another libvirt job, such as a backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<JobWait>,
}

/// One end of a migration that is proven to run nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostEnd {
    /// The host.
    pub(in crate::state) node: NodeId,
    /// The proof.
    pub(in crate::state) proof: FencedProof,
}

/// What the state knows of one service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ServiceRecord {
    /// The current phase of its life cycle.
    pub phase: Phase,
    /// Belay leaves it alone: an administrator froze it, or a guard did.
    pub frozen: bool,
    /// Set if a guard froze it: the invariant that a decision would have violated.
    #[serde(rename = "tripped", default, skip_serializing_if = "Option::is_none")]
    pub violation: Option<InvariantViolation>,
    /// The record was created after all stores were lost, so the service may have been disabled before (`loss.rs`).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub state_lost: bool,
    /// The previous owner.
    pub last_owner: Option<NodeId>,
    /// The hosts on which it has left something that matters for its next start.
    #[serde(flatten)]
    pub host_history: HostHistory,
    /// The epoch of the last decision.
    pub epoch: OwnershipEpoch,
    /// The index of the entry that made the last decision. Hosts act on it only once that entry is committed.
    pub decided: Index,
    /// When the phase last changed; `None` if it has not changed since the record was made.
    pub transition: Option<Timestamp>,
    /// Since when its owner has had it. A restart in place does not reset this.
    #[serde(default)]
    pub owned_since: Option<Timestamp>,
    /// Since when it has been down although it should be running.
    #[serde(default)]
    pub down_since: Option<Timestamp>,
    /// The times of its restarts in place, within `restart_expire_time`.
    pub restarts: Vec<Timestamp>,
    /// Its placement attempts.
    #[serde(rename = "search")]
    pub attempts: PlacementAttempts,
    /// The request that is being carried out.
    pub request: Option<RequestId>,
    /// The requests that wait for their turn, oldest first.
    pub queue: Vec<RequestId>,
    /// Copies seen on other hosts.
    pub extra_copies: BTreeMap<NodeId, ExtraCopy>,
    /// The host whose extra copy is only what a migration has left behind, with a paused guest that writes nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub halted_copy: Option<NodeId>,
    /// The hosts on which a VM has run at the same time, until an administrator clears the alarm about that.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub ran_twice_on: BTreeSet<NodeId>,
    /// Hosts that may have a copy, for example after a failed stop. The service does not start on another host until
    /// each of them has reported that it has none, or is proven down.
    pub suspects: BTreeSet<NodeId>,
    /// The retries of a failed stop.
    #[serde(rename = "stop_again", default, skip_serializing_if = "StopRetry::is_default")]
    pub stop_retry: StopRetry,
    /// Its guest was working when the current stop was ordered. The stop is withdrawn if it never reaches libvirt.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stop_is_optional: bool,
    /// The end of its migration that is proven to run nothing. If the other end does not run the service either, it
    /// was lost with this host.
    #[serde(default)]
    pub lost_end: Option<LostEnd>,
    /// Why it does not run although it should.
    pub waiting: Option<StartWait>,
    /// What its hypervisor reports: paused, an I/O error, not answering.
    #[serde(rename = "trouble")]
    pub(crate) fault: Option<StoredFault>,
    /// The hangs and crashes of a VM.
    #[serde(default, skip_serializing_if = "GuestRecord::is_default")]
    pub guest: GuestRecord,
    /// The hosts that have yet to answer whether it is running there, for example after it disappeared from its owner
    /// or was added to the configuration.
    pub unanswered: BTreeSet<NodeId>,
    /// The size of its domain, as a host last reported it.
    #[serde(default)]
    pub size: Option<Size>,
    /// The UUID of a VM, as libvirt prints it. A domain with this UUID is this VM, whatever its name is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uuid: Option<String>,
    /// The disks that a VM uses, or last used. They block other VMs only while this one may be running or is waiting to
    /// start.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub claims: DiskClaims,
    /// The disk that another VM was using when this one was last refused a start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused_claim: Option<DiskClaim>,
    /// The definition of the running domain, if the cluster has a newer one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_with: Option<DefinitionText>,
    /// The host that it left for maintenance or a reboot, and to which it will migrate back.
    #[serde(default)]
    pub home: Option<NodeId>,
    /// Its current host may violate a required placement rule, so the plans must check that.
    #[serde(default)]
    pub misplaced: bool,
    /// Its migrations.
    #[serde(default)]
    pub moves: Moves,
    /// The last report about its present migration, and when that came.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transfer: Option<(Transfer, Timestamp)>,
    /// When its last migration or relocation began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved: Option<Timestamp>,
    /// Its definition has a host device that probably prevents live migration.
    #[serde(rename = "bound", default, skip_serializing_if = "std::ops::Not::not")]
    pub has_host_device: bool,
    /// What prevents the migration of its domain, as its owner last reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unmigratable: Option<Unmigratable>,
    /// The CPU of its running guest, unless that is the CPU of its owner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guest_cpu: Option<GuestCpu>,
    /// Its owner resumes its guest instead of booting it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub resumes: bool,
    /// Preferred hosts that have become available since it was placed, and to which failback has not been tried yet.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub failback_targets: BTreeSet<NodeId>,
    /// The state that only a resource group has.
    #[serde(rename = "tree", default, skip_serializing_if = "ResourceGroupRecord::is_default")]
    pub resource_group: ResourceGroupRecord,
    /// The chain of causes that led to its current state, oldest first, for `belay why`.
    #[serde(rename = "chain", deserialize_with = "belay_proto::since::known_items")]
    pub cause_chain: Vec<RecordedEvent>,
}

/// The hosts on which a service has left local state, saved memory, or the permission to start it manually.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct HostHistory {
    /// The host on which it last ran. Not recorded before protocol 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ran_on: Option<NodeId>,
    /// A host that was lost during the service's first start, which may have succeeded. Cleared once a start succeeds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub may_have_run_on: Option<NodeId>,
    /// It was restored from a backup. Until it has run, any TPM state that a host has under its name is a leftover.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restored: bool,
    /// The host on which libvirt was allowed to start it manually while it was idle. That host is probed before another
    /// one starts it. Not recorded before protocol 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by_hand_on: Option<NodeId>,
    /// The host whose libvirt has the metadata of its snapshots and checkpoints. `None` after a migration, until the
    /// metadata has been restored on the new host.
    #[serde(default, rename = "moments_on", skip_serializing_if = "Option::is_none")]
    pub snapshots_on: Option<NodeId>,
    /// The host on which an administrator saved its memory. Cleared when it starts elsewhere or has started, because
    /// the disks are then newer than the saved memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saved_on: Option<NodeId>,
    /// The VM has been off on purpose since it last ran, so its next start is no recovery. An administrator may have
    /// moved its disks meanwhile. Not recorded before protocol 14.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_rested: bool,
}

impl ServiceRecord {
    pub(crate) fn new(phase: Phase) -> Self {
        Self { phase, ..Self::default() }
    }

    /// The only host on which a manual start through libvirt cannot create a second copy, if there is one. That is its
    /// owner, or its last host while Belay has no intention of starting it.
    pub(crate) fn manual_start_host(&self) -> Option<NodeId> {
        if !self.extra_copies.is_empty() || !self.suspects.is_empty() || self.violation.is_some() {
            return None;
        }
        match self.phase {
            Phase::Started { owner } | Phase::EndedFrozen { owner, .. } => Some(owner),
            Phase::Disabled => self.host_history.ran_on.or(self.last_owner),
            Phase::Stopped { .. } if self.frozen => self.host_history.ran_on.or(self.last_owner),
            _ => None,
        }
    }

    /// Whether it is disabled only because it was saved or shut down, and not by a command of Belay.
    pub(super) fn was_stopped_in_libvirt(&self) -> bool {
        matches!(self.waiting, Some(StartWait::Data { data: WaitReason::Saved(_) | WaitReason::PoweredOff }))
    }

    /// The host on which a start in libvirt enables it, because that only undoes what an administrator did there.
    pub(in crate::state) fn enabled_by_start_on(&self) -> Option<NodeId> {
        if self.was_stopped_in_libvirt() && !self.frozen { self.manual_start_host() } else { None }
    }

    /// Applies a life-cycle event to the phase alone, without a new epoch or a history event. Returns whether the event
    /// applies in the current phase.
    pub(super) fn transition_silently(&mut self, event: &Event<'_>) -> bool {
        let next = life::next(&self.phase, event, &|node| node.to_string());
        next.map(|next| self.phase = next.phase).is_some()
    }

    /// The host that has its newest local state, such as the TPM: the one where it last ran or may have run, or else
    /// the one where it is starting for the first time.
    pub(crate) fn kept_on(&self) -> Option<NodeId> {
        if self.host_history.restored {
            self.host_history.ran_on
        } else {
            self.host_history.ran_on.or(self.host_history.may_have_run_on).or(self.phase.owner())
        }
    }

    /// Whether it should be running and is waiting to be placed.
    pub(crate) fn needs_host(&self) -> bool {
        self.phase.needs_host() && !self.frozen
    }

    /// The start blocker that placement has found, if any.
    pub(crate) fn blocker(&self) -> Option<&StartBlocker> {
        self.waiting.as_ref()?.blocker()
    }

    /// What its hypervisor reports as wrong with it.
    #[must_use]
    pub fn fault(&self) -> Option<&VmFault> {
        self.fault.as_ref().map(StoredFault::get)
    }

    /// The host on which it waits for a start slot.
    pub(crate) fn queued_on(&self) -> Option<NodeId> {
        let StartBlocker::Turn(host) = self.blocker()? else { return None };
        (self.phase == Phase::QUEUED && !self.frozen).then_some(*host)
    }

    /// Whether it is blocked until this absent host returns or is proven down.
    pub(crate) fn waits_for_proof(&self, host: NodeId) -> bool {
        let may_have_it = match self.phase {
            Phase::Disabled | Phase::Failed { why: Failure::MovedAway, .. } => false,
            // It has already left its owner, so only the hosts that have not answered can have it.
            Phase::Locating { .. } => self.unanswered.contains(&host),
            _ => {
                self.phase.may_run_on(host)
                    || self.unanswered.contains(&host)
                    || self.suspects.contains(&host)
                    || self.extra_copies.contains_key(&host)
                    || self.resource_group.doubts(host)
                    || self.needs_host() && self.resource_group.held_by_programs.contains(&host)
            }
        };
        may_have_it && !self.frozen
    }

    /// When its next round of starts begins.
    pub(crate) fn retry_at(&self) -> Option<Timestamp> {
        if self.needs_host() { self.attempts.retry_at } else { None }
    }

    /// The host that runs it, or will run it after its migration.
    pub(crate) fn destination(&self) -> Option<NodeId> {
        match self.phase {
            Phase::Migrating { to, .. } => Some(to),
            _ => self.phase.owner(),
        }
    }

    /// The last event that led to its present state.
    pub(crate) fn last_event(&self) -> Option<EventId> {
        self.cause_chain.last().map(|last| last.id)
    }

    /// Whether a shutdown must wait for it to stop. A frozen service is left untouched (invariant S7), and a failed one
    /// needs an administrator.
    pub(crate) fn is_to_stop(&self) -> bool {
        !self.frozen && self.phase.owner().is_some()
    }

    /// Whether a request for it is in progress or queued.
    pub(crate) fn has_requests(&self) -> bool {
        self.request.is_some() || !self.queue.is_empty()
    }

    /// The hosts that must report before its current work can finish. A start also waits for hosts that may have a
    /// copy.
    pub(crate) fn awaited_hosts(&self, context: &Context) -> impl Iterator<Item = NodeId> {
        let starts = matches!(self.phase, Phase::Starting { .. }) && context.has(ReplayRule::StartsAwaitSuspects);
        let suspects = if starts { Some(&self.suspects) } else { None };
        self.phase.hosts().into_iter().flatten().chain(suspects.into_iter().flatten().copied())
    }

    /// The deadline for its current work.
    pub(crate) fn work_due(&self, policy: &Policy) -> Option<Timestamp> {
        let within = match self.phase {
            Phase::Starting { .. } => policy.start_timeout,
            Phase::Stopping { .. } => policy.stop_timeout,
            Phase::Migrating { stage: MigrationStage::Moving, .. } => match (policy.migrate_timeout, self.transfer) {
                (None, Some((_, reported))) => return Some(reported + MIGRATION_IS_STUCK_AFTER),
                (limit, _) => limit.unwrap_or(MIGRATION_IS_STUCK_AFTER),
            },
            Phase::Migrating { .. } => Span::ZERO,
            _ => return Some(self.resource_group.convalesces? + policy.start_timeout),
        };
        Some(self.transition? + within)
    }

    /// Whether the migration plans need to consider it.
    pub(crate) fn has_moves(&self) -> bool {
        self.home.is_some() || self.misplaced || self.moves != Moves::default()
    }
}

belay_proto::since! {
    enum ExtraCopy { FIRST: AskingOwner, BeingStopped, Tolerated; }
    struct PlacementAttempts { FIRST: tried, prefer, avoid, rounds, retry_at, last_failure; ELECTORATE: failed_on, meets_at; V0_4: lock; }
    struct LockWait { V0_4: held, since; }
    struct Moves { FIRST: asked, follows, failed, failure, rounds, retry_at, waits; V0_3: given_up, cancelled; V0_4: job; }

    struct HostHistory { LOCAL_STATE: ran_on, by_hand_on, snapshots_on, saved_on; V0_3: may_have_run_on, restored; V0_5: has_rested; }
    struct LostEnd { FIRST: node, proof; }
    struct ServiceRecord {
        FIRST: phase, frozen, violation, last_owner, epoch, decided, transition, owned_since, down_since, restarts,
            attempts, request, queue, extra_copies, suspects, lost_end, waiting, fault, unanswered, size, started_with,
            home, misplaced, moves, failback_targets, cause_chain;
        LOCAL_STATE: host_history, resumes;
        ELECTORATE: state_lost;
        SERVICES: resource_group;
        V0_3: uuid, stop_retry, guest, transfer, moved, has_host_device;
        V0_4: ran_twice_on, stop_is_optional, claims, refused_claim, unmigratable, guest_cpu;
        V0_5: halted_copy;
    }
}
