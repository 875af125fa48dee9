//! Works out what an entry itself proves: which hosts are down, and which hosts do not have a service.
//!
//! It uses only the entry and the state before it. Using the conclusions of the deciding code would repeat its
//! mistakes.

use super::Before;
use crate::state::State;
use crate::state::context::Context;
use crate::state::fencing::Victim;
use crate::state::membership::record::NodeState;
use belay_proto::entry::{
    ClusterRequest, Entry, EntryPayload, FenceOutcome, Observation, Request, ServiceRequest, WorkOutcome,
};
use belay_proto::witness::Report;
use belay_proto::witness::hand_over::Progress;
use belay_proto::{FeatureGate, NodeId, ReplayRule, ServiceName};
use std::collections::BTreeMap;

/// An entry, and what the state knew of hosts before it.
pub(crate) struct Evidence<'a> {
    pub(super) entry: &'a Entry,
    /// The hosts that this entry proves to run nothing.
    proven: Vec<NodeId>,
    node_states: Vec<(NodeId, NodeState)>,
    /// The hosts that had to be fenced before the entry.
    pub(super) victims: BTreeMap<NodeId, Victim>,
    /// Whether an inventory belongs to the host's present boot.
    of_this_boot: bool,
}

impl<'a> Evidence<'a> {
    /// Must be called before the entry is applied.
    pub(in crate::state) fn of(state: &State, entry: &'a Entry) -> Self {
        let of_this_boot = match &entry.what {
            EntryPayload::Inventory { boot, .. } => {
                state.membership.get(entry.from).is_some_and(|node| node.boot.as_ref() == Some(boot))
            }
            _ => false,
        };
        Self {
            entry,
            // Any entry can release a claim that waited for the witness.
            proven: proven(state, entry).into_iter().chain(state.held_claims().map(|(node, _)| node)).collect(),
            node_states: state.membership.iter().map(|(id, node)| (id, node.node_state.clone())).collect(),
            victims: state.fencing.victims().map(|(id, victim)| (id, victim.clone())).collect(),
            of_this_boot,
        }
    }

    /// The node state of a host before the entry.
    pub(super) fn node_state(&self, node: NodeId) -> Option<&NodeState> {
        self.node_states.iter().find(|(id, _)| *id == node).map(|(_, node_state)| node_state)
    }

    /// Whether a host is proven to run nothing.
    pub(super) fn proves(&self, context: &Context, node: NodeId) -> bool {
        let by_command = matches!(
            self.entry.what,
            EntryPayload::Request { request: Request::Cluster(ClusterRequest::Configure { .. }), .. }
        );
        let removed = (matches!(self.entry.what, EntryPayload::Config { .. })
            || by_command && context.has(ReplayRule::RemovalsAreChecked))
            && context.cluster().is_some_and(|config| !config.nodes.contains_key(&node));
        let clean_start = || context.cluster().is_some_and(|config| config.fence_daemon.clean_start);
        self.proven.contains(&node)
            || match self.node_state(node) {
                Some(NodeState::Down(_) | NodeState::Left { stopped: true }) => true,
                Some(NodeState::Lost { host_alive: false }) if removed => true,
                // The host was never seen, or this entry is the first to name it.
                Some(NodeState::Unknown) | None => clean_start(),
                Some(_) => false,
            }
    }

    /// Whether a host does not have a service, by proof or because it says so in this entry.
    pub(super) fn frees(&self, context: &Context, name: &ServiceName, before: &Before, node: NodeId) -> bool {
        self.proves(context, node) || self.entry.from == node && self.says_absent(name, before)
    }

    fn says_absent(&self, name: &ServiceName, before: &Before) -> bool {
        match &self.entry.what {
            EntryPayload::Outcome { service, epoch, outcome } => {
                let absent = matches!(
                    outcome,
                    WorkOutcome::StartFailed { .. }
                        | WorkOutcome::NeedsDisks { .. }
                        | WorkOutcome::DiskLocked(_)
                        | WorkOutcome::Stopped
                        | WorkOutcome::Killed
                        | WorkOutcome::NothingToStop
                        | WorkOutcome::StrayStopped
                        | WorkOutcome::Looked { running: false }
                        | WorkOutcome::Received { .. }
                );
                service == name && *epoch == before.epoch && absent
            }
            EntryPayload::Observation { service, epoch, seen: Observation::Gone { .. } } => {
                // An extra copy has no epoch of its own, so the report counts in any epoch.
                let second = before.extra_copies.contains_key(&self.entry.from);
                service == name && (*epoch == before.epoch || second)
            }
            EntryPayload::Inventory { kind, running, .. } => {
                self.of_this_boot && kind == name.kind() && !running.iter().any(|domain| domain == name.name())
            }
            _ => false,
        }
    }

    /// Whether the entry is a request about this service.
    pub(super) fn is_asked(&self, name: &ServiceName) -> bool {
        matches!(&self.entry.what, EntryPayload::Request { request, .. } if request.service() == Some(name))
    }

    /// Whether the entry is a request to unfreeze this service.
    pub(super) fn is_unfrozen(&self, name: &ServiceName) -> bool {
        matches!(
            &self.entry.what,
            EntryPayload::Request { request: Request::Service(ServiceRequest::Unfreeze { service }), .. } if service == name
        )
    }
}

/// The hosts that this entry proves down, by a fence device, an acknowledgement, a hand-over or a new view.
fn proven(state: &State, entry: &Entry) -> Vec<NodeId> {
    match &entry.what {
        EntryPayload::FenceOutcome {
            victim,
            attempt,
            outcome: FenceOutcome::Confirmed { .. } | FenceOutcome::FoundOff { .. } | FenceOutcome::WatchdogFired,
        } => {
            let first = state.fencing.victim(*victim).map(|known| known.first_attempt);
            let last = state.fencing.attempts(*victim);
            first.filter(|first| (*first..=last).contains(attempt)).map(|_| *victim).into_iter().collect()
        }
        EntryPayload::Request {
            request: Request::Cluster(ClusterRequest::AcknowledgeFence { node, storage_cut_off, .. }),
            ..
        } => {
            let absent = state.membership.get(*node).is_some_and(|known| !known.in_view());
            let refuted = !storage_cut_off
                && state.context.has(ReplayRule::RingMembersAreNotOff)
                && state.membership.is_in_ring(*node);
            (absent && !refuted).then_some(*node).into_iter().collect()
        }
        EntryPayload::DevicesChecked { problems, .. } if state.context.has(FeatureGate::UnheardHostsHoldStarts) => {
            let is_unseen = |node: &NodeId| {
                state.membership.node_state(*node) == Some(&NodeState::Unknown) && !state.membership.is_in_ring(*node)
            };
            problems.iter().filter(|it| it.says_off).map(|it| it.node).filter(is_unseen).collect()
        }
        EntryPayload::Witness(Report::Answered { host, answer }) => {
            let request = state.fencing.victim(*host).and_then(|victim| victim.hand_over.as_ref());
            let is_released =
                answer.progress == Progress::Released && request.is_some_and(|it| it.asked == answer.index);
            is_released.then_some(*host).into_iter().collect()
        }
        EntryPayload::View(view) => {
            let reborn = |node: NodeId, boot| {
                state.membership.get(node).and_then(|known| known.boot.as_ref()).is_some_and(|known| known != boot)
            };
            let answer = view.members.iter().chain(&view.cannot_follow);
            let reborn = answer.filter(|member| reborn(member.node, &member.boot)).map(|member| member.node);
            reborn.chain(state.fencing.confirmed_by_ring(&view.hosts)).collect()
        }
        _ => Vec::new(),
    }
}
