//! The state and transitions that are specific to resource groups, in which one resource can fail while the rest keep
//! running.
//!
//! ```text
//!   a resource fails ─┬─ its host restarts its subtree, or leaves it stopped ──► the service stays started
//!                     └─ otherwise the service is stopped ─┬─► the recovery that was chosen at the failure
//!                                                          └─► the stop fails ──► failed (`plan/member_fencing/`)
//! ```
//!
//! A service must not start while another host has its virtual IP or has mounted its device. These are its *claims*.
//! Hosts check for them when they join or when a configuration adds one, and the start waits for their answers.

use super::Services;
use super::managed::ManagedService;
use crate::life::recovery::{self, RecoveryAction};
use crate::life::{AfterStop, Event, Phase};
use crate::mutant::{self, Mutant};
use crate::state::journal::Cause;
use belay_proto::history::EventName;
use belay_proto::{Code, NodeId, ServiceName, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The part of a service's record that VMs leave empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceGroupRecord {
    /// The resources that its owner has left stopped.
    pub stopped: BTreeSet<String>,
    /// The hosts that hold one of its addresses or devices outside the service, with a description of what they hold.
    pub unmanaged: BTreeMap<NodeId, String>,
    /// The hosts that have not yet reported whether they hold any.
    pub unchecked: BTreeSet<NodeId>,
    /// When its owner was told to start the stopped resources, while that is in progress.
    pub convalesces: Option<Timestamp>,
    /// It is being stopped because a resource has failed.
    pub recovers: bool,
    /// Its first queued request is a stop, which is waiting for its dependants to stop.
    pub dependants_first: bool,
    /// It could not be stopped, and its host is not fenced because another service could not leave.
    pub stays_failed: bool,
    /// When a host was last fenced because this service could not be stopped there.
    #[serde(rename = "cost_a_host")]
    pub last_caused_fencing: Option<Timestamp>,
    /// An older Belay ignored it, and it has not been enabled since. Its dependants keep running without it, as they
    /// did before the upgrade.
    pub ignored: bool,
    /// The hosts on which one of its units or scripts is running outside the service, and which one. The status that a
    /// script reports may be false.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unmanaged_programs: BTreeMap<NodeId, String>,
    /// The subset of those hosts on which the program is certainly running. They block a start on another host, which
    /// would add a second writer on NFS or GFS2.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub held_by_programs: BTreeSet<NodeId>,
    /// The hosts that had remains of it when it was enabled. They are not fenced on its account until it has started.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub spared: BTreeSet<NodeId>,
    /// It is on its host only for a test, and is disabled afterwards.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_tested: bool,
    /// An error from the stop after that test, although the stop left nothing behind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unclean_stop: Option<String>,
}

impl ResourceGroupRecord {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Whether all hosts have confirmed that they hold none of its addresses and devices outside the service.
    pub(crate) fn is_clear(&self) -> bool {
        self.unchecked.is_empty() && (self.unmanaged.is_empty() || mutant::is(Mutant::UnmanagedIsIgnored))
    }

    /// Whether this host may hold one of its addresses or devices outside the service.
    pub(in crate::state) fn doubts(&self, host: NodeId) -> bool {
        self.unchecked.contains(&host) || self.unmanaged.contains_key(&host)
    }

    /// Forgets a host that is proven to hold nothing.
    pub(super) fn forget(&mut self, host: NodeId) {
        self.unchecked.remove(&host);
        self.unmanaged.remove(&host);
        self.unmanaged_programs.remove(&host);
        self.held_by_programs.remove(&host);
    }
}

impl Services {
    /// Updates a service's claims for a new configuration.
    ///
    /// The hosts in `asked` must check for its addresses and devices, and those in `cut_off` are assumed to hold them.
    /// Hosts for which `counts` is false are forgotten.
    pub(in crate::state) fn claims_changed(
        &mut self,
        name: &ServiceName,
        asked: &[NodeId],
        cut_off: &[(NodeId, String)],
        counts: impl Fn(NodeId) -> bool,
    ) {
        self.change(name, |record| {
            record.resource_group.unchecked.extend(asked);
            record.resource_group.unmanaged.extend(cut_off.iter().cloned());
            record.resource_group.unchecked.retain(|host| counts(*host));
            record.resource_group.unmanaged.retain(|host, _| counts(*host));
        });
    }

    /// Requires a host to report whether it holds an address or a device of a service.
    pub(in crate::state) fn ask_for_claims(&mut self, name: &ServiceName, host: NodeId) {
        self.change(name, |record| record.resource_group.unchecked.insert(host));
    }

    /// Stops waiting for a host that has left. That includes its running programs, whose exit it could never report.
    pub(in crate::state) fn stop_asking_for_claims(&mut self, name: &ServiceName, host: NodeId) {
        self.change(name, |record| {
            record.resource_group.unchecked.remove(&host);
            record.resource_group.held_by_programs.remove(&host);
        });
    }

    /// Records that an absent host may still hold a service's addresses, and why.
    pub(in crate::state) fn keeps_claims(&mut self, name: &ServiceName, host: NodeId, reason: String) {
        self.change(name, |record| record.resource_group.unmanaged.insert(host, reason));
    }

    /// Records that a host is proven to hold nothing of a service.
    pub(in crate::state) fn has_no_claims(&mut self, name: &ServiceName, host: NodeId) {
        self.change(name, |record| record.resource_group.forget(host));
    }

    /// Records when a host is fenced because of this service. `None` clears that if the fencing is cancelled.
    pub(in crate::state) fn note_caused_fencing(&mut self, name: &ServiceName, time: Option<Timestamp>) {
        self.change(name, |record| record.resource_group.last_caused_fencing = time);
    }
}

impl ManagedService<'_> {
    /// A resource has failed on the owner. The other resources are still running, so recovery begins with a stop.
    pub(super) fn resource_failed(&mut self, owner: NodeId, reason: &str) {
        if self.record.phase != (Phase::Started { owner }) || self.record.frozen {
            return;
        }
        let host_name = self.host_name(owner);
        self.observe(owner, EventName::ResourceFailed, format!("failed on {host_name}: {reason}"), Cause::Root);
        self.count_crash();
        let policy = self.context.policy(self.name).cloned().unwrap_or_default();
        let decision = recovery::decide(&policy, &mut self.record.restarts, self.context.time);
        self.note(EventName::RecoveryDecided, decision.describe(&policy, &host_name), Cause::Before);
        self.begin_stop(match decision {
            RecoveryAction::Restart(_) => AfterStop::Start { prefer: Some(owner), avoid: None },
            RecoveryAction::RelocateExceeded | RecoveryAction::Relocate => {
                AfterStop::Start { prefer: None, avoid: Some(owner) }
            }
            RecoveryAction::DisableExceeded | RecoveryAction::Disable => AfterStop::Disable { even_if_failed: false },
        });
        self.record.resource_group.recovers = true;
    }

    /// A start has failed, and the host could not roll back all the resources that it had started.
    pub(super) fn undo_failed(&mut self, owner: NodeId, reason: &str) {
        if mutant::is(Mutant::FailedUndoIsStopped) {
            return self.start_failed(owner, reason);
        }
        if self.transition(&Event::UndoFailed { reason }, Cause::Before) {
            self.record.suspects.insert(owner);
            self.stop_later();
            self.answer(Code::Aborted, reason);
        }
    }

    /// What a failed stop had left behind is gone, because it exited late or an administrator removed it.
    pub(super) fn remains_are_gone(&mut self, host: NodeId) {
        let text = format!("nothing of it is left on {}", self.host_name(host));
        self.observe(host, EventName::RemainsGone, text, Cause::Before);
        self.record.suspects.remove(&host);
        self.stopped(&Event::Stopped, Cause::Before);
    }

    /// The owner says which resources it has left stopped.
    pub(super) fn note_stopped_resources(&mut self, owner: NodeId, stopped: &BTreeSet<String>) {
        if self.record.phase != (Phase::Started { owner }) || self.record.resource_group.stopped == *stopped {
            return;
        }
        self.record.resource_group.stopped.clone_from(stopped);
        let host_name = self.host_name(owner);
        let (happened, text) = match Vec::from_iter(stopped.iter().map(String::as_str)).join(", ") {
            none if none.is_empty() => (EventName::RunsWhole, format!("all its resources run again on {host_name}")),
            ids => (EventName::RunsInPart, format!("runs on {host_name} without {ids}")),
        };
        self.observe(owner, happened, text, Cause::Before);
    }

    /// The owner has tried to start the stopped resources.
    pub(super) fn convalesced(&mut self, owner: NodeId, trouble: Option<&String>) {
        if self.record.resource_group.convalesces.take().is_none() {
            return;
        }
        match trouble {
            Some(reason) => self.answer(Code::Failure, reason),
            None => {
                self.note_stopped_resources(owner, &BTreeSet::new());
                self.answer_success();
            }
        }
    }

    /// Applies a host's check for the service's addresses and devices. A check against another version of the
    /// configuration is ignored, because the claims may have changed.
    pub(super) fn note_unmanaged(&mut self, host: NodeId, version: u64, found: Option<&String>) {
        if self.context.cluster().is_none_or(|config| config.version != version) {
            return;
        }
        let tree = &mut self.record.resource_group;
        tree.unchecked.remove(&host);
        let before = match found {
            Some(found) => tree.unmanaged.insert(host, found.clone()),
            None => tree.unmanaged.remove(&host),
        };
        let host_name = self.host_name(host);
        match found {
            _ if before.as_ref() == found => {}
            Some(found) => {
                self.observe(host, EventName::ResourceInTheWay, describe_unmanaged(&host_name, found), Cause::Before)
            }
            None => self.observe(
                host,
                EventName::ResourceReleased,
                format!("{host_name} is not in its way any more"),
                Cause::Before,
            ),
        }
    }

    /// Applies a host's check for units and scripts that are running outside the service.
    pub(super) fn note_unmanaged_program(&mut self, host: NodeId, found: Option<&String>, holds_starts: bool) {
        let programs = &mut self.record.resource_group.unmanaged_programs;
        programs.remove(&host);
        programs.extend(found.map(|found| (host, found.clone())));
        let held = &mut self.record.resource_group.held_by_programs;
        held.remove(&host);
        held.extend((holds_starts && found.is_some()).then_some(host));
    }

    /// A network link is back on a host. If the start had failed there, retry it without waiting for the backoff.
    pub(super) fn link_is_back(&mut self, host: NodeId) {
        if self.record.attempts.tried.contains(&host) {
            self.record.attempts.begin_again();
        }
    }

    /// Resets what belongs to the former phase.
    pub(super) fn leave_phase(&mut self) {
        if self.record.resource_group.convalesces.take().is_some() {
            self.answer(Code::Failure, "the whole service is being recovered");
        }
        let tree = &mut self.record.resource_group;
        tree.stopped.clear();
        (tree.recovers, tree.stays_failed, tree.unclean_stop) = (false, false, None);
    }
}

/// Describes a host that holds an address or a device of a service without owning the service.
pub(crate) fn describe_unmanaged(host: &str, found: &str) -> String {
    format!("{host} is in its way: {found}")
}

belay_proto::since! {
    struct ResourceGroupRecord {
        SERVICES: stopped, unmanaged, unchecked, convalesces, recovers, dependants_first, stays_failed, last_caused_fencing, ignored;
        V0_3: unmanaged_programs, spared, is_tested;
        V0_4: held_by_programs, unclean_stop;
    }
}
