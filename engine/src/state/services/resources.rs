//! What happens only to services that are trees of resources: one resource fails while the others run on.
//!
//! ```text
//!   a resource fails ─┬─ its host restarts its subtree, or leaves it stopped ──► the service stays started
//!                     └─ otherwise: the service is stopped ─┬─► what its recovery policy said at the failure
//!                                                           └─► the stop fails ──► failed (`plan/give_up/`)
//! ```
//!
//! What must never happen here: a service starts while another host has its address or has mounted its device.

use super::Services;
use super::managed::ManagedService;
use crate::life::recovery::{self, Decision};
use crate::life::{AfterStop, Event, Phase};
use crate::mutant::{self, Mutant};
use crate::state::journal::Cause;
use belay_proto::history::EventName;
use belay_proto::{Code, NodeId, Rule, ServiceName, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The part of a service's record that VMs leave empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TreeRecord {
    /// The resources that its owner has left stopped.
    pub stopped: BTreeSet<String>,
    /// The hosts that have its address or its device outside of the service, and what each has.
    pub unmanaged: BTreeMap<NodeId, String>,
    /// The hosts that have yet to say whether they do.
    pub unchecked: BTreeSet<NodeId>,
    /// Since when its owner is to start the stopped resources.
    pub convalesces: Option<Timestamp>,
    /// It is being stopped because a resource has failed.
    pub recovers: bool,
    /// Its first queued request stops it, and waits until the services that depend on it have stopped.
    pub dependants_first: bool,
    /// It could not be stopped, and its host could not be emptied.
    pub stays_failed: bool,
    /// When a host last gave up because of it.
    pub cost_a_host: Option<Timestamp>,
    /// An older Belay ignored it, and no administrator has enabled it since. Its dependants run without it, as they did.
    pub ignored: bool,
    /// The hosts on which a unit or script of it runs without the service, and which one. A script may only claim to run.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unmanaged_programs: BTreeMap<NodeId, String>,
    /// Those of them on which the program certainly runs. On NFS or GFS2, a start on another host would add a second writer.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub held_by_programs: BTreeSet<NodeId>,
    /// The hosts that had remains of it when it was enabled. None of them is fenced for it until it has started.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub spared: BTreeSet<NodeId>,
    /// It is on its host only for a test, and is disabled afterwards.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_tested: bool,
    /// What went wrong in the stop of that test, although it left nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unclean_stop: Option<String>,
}

impl TreeRecord {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Whether all hosts have said that they have nothing of it outside of the service.
    pub(crate) fn is_clear(&self) -> bool {
        self.unchecked.is_empty() && (self.unmanaged.is_empty() || mutant::is(Mutant::UnmanagedIsIgnored))
    }

    /// Whether this host may have something of it outside of the service.
    pub(in crate::state) fn doubts(&self, host: NodeId) -> bool {
        self.unchecked.contains(&host) || self.unmanaged.contains_key(&host)
    }

    /// A host is proven to have nothing.
    pub(super) fn forget(&mut self, host: NodeId) {
        self.unchecked.remove(&host);
        self.unmanaged.remove(&host);
        self.unmanaged_programs.remove(&host);
        self.held_by_programs.remove(&host);
    }
}

impl Services {
    /// A configuration is new. The hosts in `asked` look for the addresses and devices of a service, and those in `cut_off` may
    /// have them. Of all hosts, only those matter for which `counts` holds.
    pub(in crate::state) fn claims_changed(
        &mut self,
        name: &ServiceName,
        asked: &[NodeId],
        cut_off: &[(NodeId, String)],
        counts: impl Fn(NodeId) -> bool,
    ) {
        self.change(name, |record| {
            record.tree.unchecked.extend(asked);
            record.tree.unmanaged.extend(cut_off.iter().cloned());
            record.tree.unchecked.retain(|host| counts(*host));
            record.tree.unmanaged.retain(|host, _| counts(*host));
        });
    }

    /// A host has to say whether it has an address or a device of a service.
    pub(in crate::state) fn ask_for_claims(&mut self, name: &ServiceName, host: NodeId) {
        self.change(name, |record| record.tree.unchecked.insert(host));
    }

    /// It need not say that any more, and cannot report the end of a program either.
    pub(in crate::state) fn stop_asking_for_claims(&mut self, name: &ServiceName, host: NodeId) {
        self.change(name, |record| {
            record.tree.unchecked.remove(&host);
            record.tree.held_by_programs.remove(&host);
        });
    }

    /// An absent host may still have them, for this reason.
    pub(in crate::state) fn keeps_claims(&mut self, name: &ServiceName, host: NodeId, reason: String) {
        self.change(name, |record| record.tree.unmanaged.insert(host, reason));
    }

    /// It is proven to have none.
    pub(in crate::state) fn has_no_claims(&mut self, name: &ServiceName, host: NodeId) {
        self.change(name, |record| record.tree.forget(host));
    }

    /// A host gives up because of a service. With `None`, it stays after all.
    pub(in crate::state) fn costs_a_host(&mut self, name: &ServiceName, time: Option<Timestamp>) {
        self.change(name, |record| record.tree.cost_a_host = time);
    }
}

impl ManagedService<'_> {
    /// A resource has failed on the owner. The others still run, so the service is stopped before it recovers.
    pub(super) fn resource_failed(&mut self, owner: NodeId, reason: &str) {
        if self.record.phase != (Phase::Started { owner }) || self.record.frozen {
            return;
        }
        let place = self.place(owner);
        self.observe(owner, EventName::ResourceFailed, format!("failed on {place}: {reason}"), Cause::Root);
        self.count_crash();
        let policy = self.context.policy(self.name).cloned().unwrap_or_default();
        let decision = recovery::decide(&policy, &mut self.record.restarts, self.context.time);
        self.note(
            EventName::RecoveryDecided,
            decision.words(&policy, &place, self.context.has(Rule::RecoveriesAreExplained)),
            Cause::Before,
        );
        self.begin_stop(match decision {
            Decision::Restart(_) => AfterStop::Start { prefer: Some(owner), avoid: None },
            Decision::RelocateExceeded | Decision::Relocate => AfterStop::Start { prefer: None, avoid: Some(owner) },
            Decision::DisableExceeded | Decision::Disable => AfterStop::Disable { even_if_failed: false },
        });
        self.record.tree.recovers = true;
    }

    /// A start has failed, and its host could not take back all of it.
    pub(super) fn undo_failed(&mut self, owner: NodeId, reason: &str) {
        if mutant::is(Mutant::FailedUndoIsStopped) {
            return self.start_failed(owner, reason);
        }
        if self.happens(&Event::UndoFailed { reason }, Cause::Before) {
            self.record.suspects.insert(owner);
            self.stop_later();
            self.answer(Code::Aborted, reason);
        }
    }

    /// The resources that a failed stop had left are gone: they ended late, or an administrator removed them.
    pub(super) fn remains_are_gone(&mut self, host: NodeId) {
        let text = format!("nothing of it is left on {}", self.place(host));
        self.observe(host, EventName::RemainsGone, text, Cause::Before);
        self.record.suspects.remove(&host);
        self.stopped(&Event::Stopped, Cause::Before);
    }

    /// The owner says which resources it has left stopped.
    pub(super) fn note_stopped_resources(&mut self, owner: NodeId, stopped: &BTreeSet<String>) {
        if self.record.phase != (Phase::Started { owner }) || self.record.tree.stopped == *stopped {
            return;
        }
        self.record.tree.stopped.clone_from(stopped);
        let place = self.place(owner);
        let (happened, text) = match Vec::from_iter(stopped.iter().map(String::as_str)).join(", ") {
            none if none.is_empty() => (EventName::RunsWhole, format!("all its resources run again on {place}")),
            ids => (EventName::RunsInPart, format!("runs on {place} without {ids}")),
        };
        self.observe(owner, happened, text, Cause::Before);
    }

    /// The owner has tried to start the stopped resources.
    pub(super) fn convalesced(&mut self, owner: NodeId, trouble: Option<&String>) {
        if self.record.tree.convalesces.take().is_none() {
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

    /// A host has looked for the service's addresses and devices, as this version of the configuration has them.
    pub(super) fn note_unmanaged(&mut self, host: NodeId, version: u64, found: Option<&String>) {
        if self.context.cluster().is_none_or(|config| config.version != version) {
            return;
        }
        let tree = &mut self.record.tree;
        tree.unchecked.remove(&host);
        let before = match found {
            Some(found) => tree.unmanaged.insert(host, found.clone()),
            None => tree.unmanaged.remove(&host),
        };
        let place = self.place(host);
        match found {
            _ if before.as_ref() == found => {}
            Some(found) => {
                self.observe(host, EventName::ResourceInTheWay, unmanaged_words(&place, found), Cause::Before)
            }
            None => self.observe(
                host,
                EventName::ResourceReleased,
                format!("{place} is not in its way any more"),
                Cause::Before,
            ),
        }
    }

    /// A host has looked for the units and scripts of the service.
    pub(super) fn note_unmanaged_program(&mut self, host: NodeId, found: Option<&String>, holds_starts: bool) {
        let programs = &mut self.record.tree.unmanaged_programs;
        programs.remove(&host);
        programs.extend(found.map(|found| (host, found.clone())));
        let held = &mut self.record.tree.held_by_programs;
        held.remove(&host);
        held.extend((holds_starts && found.is_some()).then_some(host));
    }

    /// A host on which the start has failed need not wait for the next round.
    pub(super) fn link_is_back(&mut self, host: NodeId) {
        if self.record.search.tried.contains(&host) {
            self.record.search.begin_again();
        }
    }

    /// Resets what belongs to the former phase.
    pub(super) fn leave_phase(&mut self) {
        if self.record.tree.convalesces.take().is_some() {
            self.answer(Code::Failure, "the whole service is being recovered");
        }
        let tree = &mut self.record.tree;
        tree.stopped.clear();
        (tree.recovers, tree.stays_failed, tree.unclean_stop) = (false, false, None);
    }
}

/// What a host has of a service that it must not have.
pub(crate) fn unmanaged_words(host: &str, found: &str) -> String {
    format!("{host} is in its way: {found}")
}

belay_proto::since! {
    struct TreeRecord {
        SERVICES: stopped, unmanaged, unchecked, convalesces, recovers, dependants_first, stays_failed, cost_a_host, ignored;
        V0_3: unmanaged_programs, spared, is_tested;
        V0_4: held_by_programs, unclean_stop;
    }
}
