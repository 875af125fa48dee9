//! Fencing a host that is still responsive.
//!
//! This happens when an administrator asks for it (`belay fence`), or when `plan/member_fencing/` decides that a
//! fault such as hanging storage requires it. In both cases the host's daemon keeps running and voting until the power
//! goes off.
//!
//! ```text
//!   asked ──► the host counts as lost, and is fenced now ──► its devices say "off" ──► it leaves the ring ──► down
//!                                      │                                                    │
//!                                      └─► the attempt fails: it is a member again ◄────────┘ it still answers
//! ```
//!
//! Because the host starts out in the ring, the ring can verify the device: "off" becomes a proof only once the host
//! has also left the ring. This catches a device that is wired to another machine. `plan/fence_requests.rs` decides how
//! each request ends.

use super::victim::Victim;
use super::{Context, Fencing, Membership, MiswiringEvidence};
use crate::mutant::{self, Mutant};
use crate::overview::Overview;
use crate::reason::RoutineEvent;
use crate::state::State;
use crate::state::decision::FenceEnd;
use crate::state::journal::node_event;
use crate::state::membership::record::{NodeRecord, NodeState};
use crate::state::services::IndexKey;
use belay_proto::entry::FenceOutcome;
use belay_proto::history::{EventId, EventName};
use belay_proto::{Code, NodeId, ReplayRule, RequestId, Span, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// How long a host may remain in the ring after its devices have reported "off". Corosync notices a real loss much
/// sooner.
const LEAVES_RING_WITHIN: Span = Span::seconds(30);

/// A request to fence a host that may still be responsive.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct FenceRequest {
    /// The administrator's request, or `None` if the cluster itself decided to fence the host.
    request: Option<RequestId>,
    /// A report that the host is off, held back while the host is still in the ring.
    off: Option<ReportedOff>,
    /// Methods that are recorded as wrong, and that this request tries first in order to retest them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    tests: BTreeSet<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct ReportedOff {
    from: NodeId,
    attempt: u32,
    outcome: FenceOutcome,
    until: Timestamp,
}

impl Fencing {
    /// Whether a request to fence this host is pending, from an administrator or from the cluster itself.
    pub(crate) fn is_asked_for(&self, node: NodeId) -> bool {
        self.asked.contains_key(&node)
    }

    /// Whether an administrator is waiting for this host to be fenced.
    pub(in crate::state) fn is_requested(&self, node: NodeId) -> bool {
        self.asked.get(&node).is_some_and(|asked| asked.request.is_some())
    }

    /// Whether the pending request retests this method, which is recorded as wrong.
    pub(crate) fn is_retested(&self, node: NodeId, method: &str) -> bool {
        self.asked.get(&node).is_some_and(|asked| asked.tests.contains(method))
    }

    /// The hosts with a pending request to fence them.
    pub(crate) fn asked_for(&self) -> impl Iterator<Item = NodeId> {
        self.asked.keys().copied()
    }

    /// The deadline for such a host to leave the ring, once its devices have reported "off".
    pub(crate) fn leaves_ring_until(&self, node: NodeId) -> Option<Timestamp> {
        Some(self.asked.get(&node)?.off.as_ref()?.until)
    }

    /// The hosts that a new ring of `hosts` proves down: their devices have reported "off", and they are not in it.
    pub(in crate::state) fn confirmed_by_ring(&self, hosts: &[NodeId]) -> Vec<NodeId> {
        let off = self.asked.iter().filter(|(node, asked)| asked.off.is_some() && !hosts.contains(node));
        off.map(|(node, _)| *node).collect()
    }

    /// Holds back an "off" report about a host that is being fenced on request and is still in the ring. Returns
    /// whether it did. `believe_off` applies the report when the host leaves.
    pub(in crate::state) fn hold_back_off_report(
        &mut self,
        context: &Context,
        membership: &Membership,
        from: NodeId,
        node: NodeId,
        attempt: u32,
        outcome: &FenceOutcome,
    ) -> bool {
        let in_ring = !keeps_power(context, node, outcome)
            && membership.node_state(node) == Some(&NodeState::Lost { host_alive: true });
        let counts =
            self.victim(node).is_some_and(|victim| victim.first_attempt <= attempt) && attempt <= self.attempts(node);
        let until = context.time + LEAVES_RING_WITHIN;
        let Some(asked) = self.asked.get_mut(&node) else { return false };
        if !in_ring || !counts || mutant::is(Mutant::DeviceIsBelieved) {
            return false;
        }
        if asked.off.is_none() {
            asked.off = Some(ReportedOff { from, attempt, outcome: outcome.clone(), until });
            if let Some(victim) = self.victims.get_mut(&node) {
                // The agent has finished. Prevent a new attempt while waiting for the ring.
                (victim.attempt, victim.not_before) = (None, until);
            }
        }
        true
    }

    /// Other hosts were lost while `node` was being fenced, which suggests swapped cables or addresses. Returns the
    /// answer to the request.
    ///
    /// The methods of both hosts are recorded as wrong. Otherwise fencing the lost host could in turn power off `node`.
    fn hit_another_host(
        &mut self,
        context: &Context,
        membership: &Membership,
        node: NodeId,
        lost: &[NodeId],
    ) -> String {
        let name = context.node_name(node);
        if !context.has(ReplayRule::WrongDevicesAreRemembered) {
            return format!(
                "{name} still runs, and another host is lost instead: the fence device may belong to that one. Stop all \
                 fencing at once with: belay disarm --for 1h --reason devices"
            );
        }
        for hit in lost {
            super::wrong_devices::note_hit(self, context, membership, node, *hit);
        }
        let lost: Vec<String> = lost.iter().map(|hit| context.node_name(*hit)).collect();
        let acks: Vec<String> = lost.iter().map(|hit| format!("belay ack-fence {hit}")).collect();
        let (lost, acks) = (lost.join(", "), acks.join("; "));
        if context.has(ReplayRule::EvidenceClearsDevices) {
            return format!(
                "{name} still runs, and {lost} is lost instead: the fence device may belong to that host. Belay only reads the \
                 devices of both now. If {lost} stays lost, make sure that it is off, and run: {acks}. Then switch it on yourself"
            );
        }
        format!(
            "{name} still runs, and {lost} is lost instead: the fence device may belong to that host. Belay uses the devices of \
             neither now. Make sure that {lost} is off, and run: {acks}. Then switch it on yourself"
        )
    }
}

impl State {
    /// An administrator asks to fence a host.
    pub(in crate::state) fn fence_on_request(&mut self, id: &RequestId, by: &str, node: NodeId) {
        let name = self.context.node_name(node);
        if let Some((code, reason)) = refuses_to_fence(self.overview(), node) {
            return self.answer(id, code, reason);
        }
        if let Some(former) = self.fencing.asked.get(&node).and_then(|asked| asked.request.clone()) {
            self.answer(&former, Code::Again, "superseded by a later request");
        }
        let text = format!("{by} asked to fence {name}");
        let event = self.context.note_step(node_event(EventName::FencingRequested, node, text), true, None);
        self.doubt_hand_over(node);
        self.exclude(node, true, event);
        // Wrong methods can be retested only if leaving the ring shows that the method worked. It does not if the host
        // is already absent, or if its watchdog would reset it anyway.
        let in_ring = self.view().is_some_and(|view| view.hosts.contains(&node));
        let shows = in_ring && self.node(node).is_some_and(|record| !record.watchdog.wanted);
        let tests = if shows { self.fencing.wrong_devices.of(node) } else { BTreeSet::new() };
        self.fencing.asked.insert(node, FenceRequest { request: Some(id.clone()), off: None, tests });
    }

    /// Begins to fence a member because of a fault on it. `event` records the reason.
    pub(in crate::state) fn fence_for_fault(&mut self, node: NodeId, event: EventId) {
        self.membership.decide_fencing(&self.context, node);
        if self.context.has(ReplayRule::HostsVoteUntilFenced) {
            self.exclude(node, false, event);
            self.fencing.asked.insert(node, FenceRequest { request: None, off: None, tests: BTreeSet::new() });
        }
    }

    /// Marks a host as lost if it is a member, and makes it a victim to be fenced without delay.
    fn exclude(&mut self, node: NodeId, is_requested: bool, event: EventId) {
        if self.membership.is_present(node) {
            let text = RoutineEvent::HostExcluded { host: self.context.node_name(node) };
            let excluded = self.context.note_step(node_event(EventName::HostExcluded, node, text), is_requested, None);
            self.membership.lose(&self.context, node, true, excluded);
        }
        let now = self.context.time;
        let first_attempt = self.fencing.attempts(node).saturating_add(1);
        let victim = self.fencing.victims.entry(node).or_insert_with(|| Victim::new(now, first_attempt, event));
        (victim.not_before, victim.last_failure, victim.no_method) = (now, None, false);
        victim.forget_refusals(now);
    }

    /// Applies the "off" report that was held back, now that the host has left the ring.
    pub(in crate::state) fn believe_off(&mut self, node: NodeId) {
        if let Some(off) = self.fencing.asked.get_mut(&node).and_then(|asked| asked.off.take()) {
            self.apply_fence_outcome(off.from, node, off.attempt, &off.outcome);
        }
    }

    /// Ends a request to fence a host and answers it. Unless the host is down, this also undoes the request's effects.
    pub(in crate::state) fn end_fence_request(&mut self, node: NodeId, end: FenceEnd, cause: Option<EventId>) {
        let Some(asked) = self.fencing.asked.remove(&node) else { return };
        let name = self.context.node_name(node);
        let has_failed = matches!(end, FenceEnd::Failed(_) | FenceEnd::StillAnswers);
        let (code, text) = match end {
            FenceEnd::Down(proof) => {
                return asked
                    .request
                    .iter()
                    .for_each(|id| self.answer(id, Code::Success, format!("{name} {}", proof.verb())));
            }
            FenceEnd::Failed(failure) => (Code::Failure, failure),
            FenceEnd::StillAnswers => {
                if let Some(method) = asked.off.as_ref().and_then(|off| method_of(&off.outcome)) {
                    let evidence = if self.context.has(ReplayRule::EvidenceClearsDevices) {
                        MiswiringEvidence::StayedInRing { at: self.context.time }
                    } else {
                        MiswiringEvidence::Answered
                    };
                    self.fencing.wrong_devices.add(&self.context, node, method, evidence);
                }
                let text = format!(
                    "the fence device says that {name} is off, but {name} still answers: correct the address or the port of the \
                     device, which may belong to another machine"
                );
                (Code::Failure, text)
            }
            FenceEnd::HitOthers(lost) => {
                (Code::Failure, self.fencing.hit_another_host(&self.context, &self.membership, node, &lost))
            }
            FenceEnd::CameBack => (
                Code::Again,
                format!("{name} came back before it was fenced; it may still go off if a fence agent had just begun"),
            ),
        };
        let (happened, what) = match asked.request {
            Some(_) => (EventName::RequestedFencingFailed, "was not fenced"),
            None => (EventName::HostStays, "does not give up"),
        };
        self.context.note(node_event(happened, node, format!("{name} {what}: {text}")), cause);
        if self.context.has(ReplayRule::HostsVoteUntilFenced) {
            self.cancel_fault_fencing(node);
        }
        if has_failed && asked.request.is_none() {
            self.membership.spare(&self.context, node);
        }
        if self.membership.node_state(node) != Some(&NodeState::Lost { host_alive: false }) {
            // The host is not known to have left the ring. Either its next entry makes it a member again, or it is
            // treated like any other absent host, with the usual grace period.
            self.fencing.expect_late_off(&self.context, &self.membership, node);
            self.fencing.victims.remove(&node);
        } else if self.context.has(ReplayRule::FailedRequestsRestoreFenceDelay) {
            self.fencing.restore_delay(&self.context, &self.membership, node);
        }
        if let Some(id) = asked.request {
            self.answer(&id, code, text);
        }
    }

    /// Cancels the cluster's decision to fence a member. Services that failed to stop there no longer count as having
    /// caused a fencing.
    pub(in crate::state) fn cancel_fault_fencing(&mut self, node: NodeId) {
        self.membership.cancel_fencing(node);
        let stuck = self.services.with(IndexKey::NotStopped).filter(|(_, record)| record.phase.is_stuck_on(node));
        for service in stuck.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.services.note_caused_fencing(&service, None);
        }
    }

    /// Drops a request that no longer applies. The host remains a victim.
    pub(super) fn drop_fence_request(&mut self, node: NodeId, reason: &str) {
        if let Some(id) = self.fencing.asked.remove(&node).and_then(|asked| asked.request) {
            self.answer(&id, Code::Again, reason);
        }
    }
}

/// The method that reported "off", if the outcome is such a report.
fn method_of(outcome: &FenceOutcome) -> Option<&str> {
    match outcome {
        FenceOutcome::Confirmed { method, .. } | FenceOutcome::FoundOff { method } => Some(method),
        _ => None,
    }
}

fn refuses_to_fence(overview: Overview<'_>, node: NodeId) -> Option<(Code, String)> {
    let name = overview.context.node_name(node);
    let Some(node_state) = overview.membership.node_state(node) else {
        return Some((Code::NoNode, format!("there is no member {name}")));
    };
    if overview.context.disarmed.is_some() {
        return Some((Code::Failure, "the cluster is disarmed: end that first, with: belay arm".to_owned()));
    }
    let is_running = overview.membership.get(node).is_some_and(NodeRecord::has_handed_over);
    if matches!(node_state, NodeState::Down(_) | NodeState::Left { stopped: true }) && !is_running {
        return Some((Code::Failure, format!("{name} is down already")));
    }
    let config = overview.context.cluster()?;
    let resets_itself = overview.membership.get(node).is_some_and(|record| record.watchdog.timeout.is_some());
    if !resets_itself && config.nodes.get(&node).is_none_or(|node| node.methods.is_empty()) {
        return Some((Code::Invalid, format!("{name} has no fence method in cluster.conf")));
    }
    let others = overview.membership.online().into_iter().any(|id| id != node);
    (!others).then(|| (Code::NoNode, format!("no other member is here, which could fence {name}")))
}

/// Whether the method only cuts the host off from its storage, so that the host is expected to stay in the ring.
fn keeps_power(context: &Context, node: NodeId, outcome: &FenceOutcome) -> bool {
    let Some(method) = method_of(outcome) else { return false };
    context.host(node).is_some_and(|node| {
        let used = node.methods.iter().find(|known| known.name == method);
        used.is_some_and(|method| method.devices.iter().all(|device| node.opens_with(&device.fence_device)))
    })
}

belay_proto::since! {
    struct FenceRequest { FIRST: request, off; WIRING: tests; }
    struct ReportedOff { FIRST: from, attempt, outcome, until; }
}
