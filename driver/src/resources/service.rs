//! What the driver remembers of one service, and what one step knows of it.

use super::ResourceAction;
use super::link::Sight;
use super::recovery::Recoveries;
use super::work::Job;
use crate::Moment;
use belay_engine::work::{Assigned, AssignedTree};
use belay_proto::OwnershipEpoch;
use belay_proto::entry::{Seen, What};
use belay_proto::resources::Order;
use belay_proto::tree::Tree;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct Service {
    /// The call that is under way. There is one at a time.
    pub(super) call: Option<(u64, Purpose)>,
    /// No call begins before then.
    pub(super) not_before: Option<Moment>,
    /// The work whose outcome was reported. The engine hides work until an entry is committed, and lists it again afterwards.
    pub(super) done: Vec<Job>,
    /// A start that waits for other hosts, and since when.
    pub(super) held: Option<(Job, Moment)>,
    /// How often the agent has ended during the present work.
    pub(super) interruptions: u32,
    /// The reports that the state does not show yet.
    pub(super) told: BTreeMap<Topic, (OwnershipEpoch, Seen)>,
    /// Whether the cluster has heard that resources are here which should not be.
    pub(super) is_copy: bool,
    /// Its checks may be older than what an administrator did while it was frozen.
    pub(super) was_frozen: bool,
    /// The version of the configuration to which it was last changed since its start.
    pub(super) changed_to: Option<u64>,
    /// What the history says of the last change that the agent has refused.
    pub(super) refusal: Option<String>,
    /// That change is not tried again before then.
    pub(super) change_pause: Option<Moment>,
    /// Whether an address has lacked its link, and the cluster has not heard of its return.
    pub(super) lacked_link: bool,
    pub(super) recoveries: Recoveries,
}

/// Why a call was made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Work(Job),
    Look,
    Change { version: u64 },
    Restart { resource: String, failure: String },
    LeaveStopped { resource: String, failure: String },
}

/// What a report is about. A later one replaces it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Topic {
    Presence,
    Agent,
    Unchecked,
    Stopped,
    Unmanaged,
    UnmanagedProgram,
}

/// A service of the configuration, in one step.
#[derive(Clone, Copy, Debug)]
pub(super) struct Facts<'a> {
    pub(super) now: Moment,
    pub(super) assigned: &'a Assigned,
    pub(super) state: &'a AssignedTree,
    pub(super) tree: &'a Tree,
    /// The version of the configuration, and whether it is committed.
    pub(super) version: u64,
    pub(super) settled: bool,
    pub(super) sight: Sight<'a>,
}

/// The actions of a step.
#[derive(Debug, Default)]
pub(super) struct Output {
    pub(super) actions: Vec<ResourceAction>,
    calls: u64,
}

impl Output {
    pub(super) fn call(&mut self, what: Order) -> u64 {
        let needs_quorum = !matches!(what, Order::Watch { .. } | Order::Stop { .. } | Order::Look { .. });
        self.calls += 1;
        self.actions.push(ResourceAction::Call { id: self.calls, what, needs_quorum });
        self.calls
    }

    pub(super) fn report(&mut self, what: What) {
        self.actions.push(ResourceAction::Report(what));
    }

    pub(super) fn observe(&mut self, assigned: &Assigned, seen: Seen) {
        self.report(What::Observation { service: assigned.service.clone(), epoch: assigned.epoch, seen });
    }
}

impl Facts<'_> {
    pub(super) fn name(&self) -> String {
        self.assigned.service.name().to_owned()
    }
}

impl Service {
    pub(super) fn call(&mut self, purpose: Purpose, what: Order, out: &mut Output) {
        self.call = Some((out.call(what), purpose));
    }

    /// Reports something, unless that was done in this epoch.
    pub(super) fn tell(&mut self, topic: Topic, assigned: &Assigned, seen: Seen, out: &mut Output) {
        let told = (assigned.epoch, seen);
        if self.told.get(&topic) != Some(&told) {
            out.observe(assigned, told.1.clone());
            self.told.insert(topic, told);
        }
    }

    /// Reports something that the state shows. If it does so already, another report may still be on its way.
    pub(super) fn keep_current(
        &mut self,
        topic: Topic,
        facts: Facts<'_>,
        seen: Seen,
        is_shown: bool,
        out: &mut Output,
    ) {
        if is_shown && self.told.get(&topic).is_none_or(|(_, told)| *told == seen) {
            self.told.remove(&topic);
        } else {
            self.tell(topic, facts.assigned, seen, out);
        }
    }
}
