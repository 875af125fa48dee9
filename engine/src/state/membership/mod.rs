//! The state of each host: whether it is present, leaving, lost or down.
//!
//! The *ring* is corosync's membership. The *view* is the set of daemons that take part in the replicated log, so a
//! host whose `belayd` has stopped is in the ring but not in the view. Fencing and services use this module to learn
//! whether a host is present, lost or down, and only this module can modify a host's record.

mod arrival;
mod crashes;
pub(crate) mod ending;
mod fencing;
pub mod health;
pub(crate) mod inventories;
pub mod mode;
pub mod record;
pub(crate) mod reports;
pub mod storage;
mod unmanaged;

use super::context::Context;
use super::fencing::proof::FencedProof;
use super::guard::InvariantViolation;
use super::journal::node_event;
use crate::reason::{EventText, RoutineEvent};
use belay_proto::entry::{Departure, Member, View};
use belay_proto::history::{EventId, EventName};
use belay_proto::ring::SurvivorEvidence;
use belay_proto::{BootId, NodeId, Protocol, ReplayRule, ServiceName, Span, Term, Timestamp};
use record::{NodeRecord, NodeState};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A shutdown is not extended by less, so that a host whose VMs leave within seconds keeps its plain timeout.
const SMALLEST_EXTENSION: Span = Span::seconds(30);

/// An alarm is raised when a host has been absent for this long.
pub(crate) const LONG_MISSING: Span = Span::seconds(600);

/// All hosts, and the last quorate view.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Membership {
    nodes: BTreeMap<NodeId, NodeRecord>,
    view: Option<View>,
    /// The number of the latest request to all members to send their inventories.
    #[serde(rename = "inquiry")]
    inventory_request: u64,
}

impl Membership {
    pub(crate) fn get(&self, node: NodeId) -> Option<&NodeRecord> {
        self.nodes.get(&node)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (NodeId, &NodeRecord)> {
        self.nodes.iter().map(|(id, record)| (*id, record))
    }

    pub(crate) fn view(&self) -> Option<&View> {
        self.view.as_ref()
    }

    pub(crate) fn node_state(&self, node: NodeId) -> Option<&NodeState> {
        self.nodes.get(&node).map(|record| &record.node_state)
    }

    /// Whether the host's daemon is in the view.
    pub(crate) fn is_present(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(NodeRecord::in_view)
    }

    /// Whether the host is in the corosync ring, with or without its daemon.
    pub(crate) fn is_in_ring(&self, node: NodeId) -> bool {
        self.view().is_some_and(|view| view.hosts.contains(&node))
    }

    /// Whether the host's daemon is in the view and not about to leave.
    pub(crate) fn is_online(&self, node: NodeId) -> bool {
        self.node_state(node) == Some(&NodeState::Online)
    }

    /// The boot id of each member.
    pub(crate) fn boots(&self) -> BTreeMap<NodeId, BootId> {
        self.iter().filter(|(_, record)| record.in_view()).filter_map(|(id, r)| Some((id, r.boot.clone()?))).collect()
    }

    /// Whether services may be placed on the host.
    pub(crate) fn takes_services(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(NodeRecord::takes_services)
    }

    /// Whether this service may be placed on the host.
    pub(crate) fn takes(&self, node: NodeId, name: &ServiceName) -> bool {
        self.nodes.get(&node).is_some_and(|record| record.takes(name))
    }

    /// The members that are not about to leave, ascending.
    pub(crate) fn online(&self) -> Vec<NodeId> {
        self.iter().filter(|(_, record)| record.node_state == NodeState::Online).map(|(id, _)| id).collect()
    }

    /// The last event about a host.
    pub(crate) fn last_event(&self, node: NodeId) -> Option<EventId> {
        self.nodes.get(&node).and_then(|record| record.last_event)
    }

    /// This host's boot id, and the boots of other hosts that are proven down. See `State::survivor_evidence`.
    pub(super) fn survivor_evidence(&self, me: NodeId) -> Option<SurvivorEvidence> {
        let life = self.nodes.get(&me)?.boot.clone()?;
        let ended = self.nodes.iter().filter(|(id, record)| record.ended && **id != me);
        let others = ended.filter_map(|(id, record)| Some((*id, record.boot.clone()?))).collect();
        Some(SurvivorEvidence { life, others, passed: Vec::new() })
    }

    /// Whether a member of a new view was also in the previous view, and its daemon has not restarted in between.
    pub(super) fn stays(&self, member: &Member) -> bool {
        let record = self.nodes.get(&member.node);
        record.is_some_and(|r| r.in_view() && r.incarnation == Some(member.incarnation)) && !member.diverged
    }

    /// Whether a member of this view had announced that its corosync is stopping. An administrator may then be
    /// restarting corosync on all hosts, so absent members are probably about to return.
    pub(super) fn has_ring_stops(&self, view: &View) -> bool {
        let stops = NodeState::Leaving { how: Departure::RingStops };
        view.members.iter().any(|member| self.node_state(member.node) == Some(&stops))
    }

    /// Creates the record of a configured host, even if that has never been seen.
    pub(super) fn add(&mut self, context: &Context, node: NodeId) {
        self.nodes.entry(node).or_insert_with(|| NodeRecord::new(context.time));
    }

    /// Drops hosts that are neither in the configuration nor in the view.
    pub(super) fn drop_removed(&mut self, is_configured: impl Fn(NodeId) -> bool) {
        self.nodes.retain(|id, record| is_configured(*id) || record.in_view());
    }

    /// Changes the node state of a host, records an event, and discards the host's inventories.
    pub(super) fn set_node_state(
        &mut self,
        context: &mut Context,
        node: NodeId,
        node_state: NodeState,
        happened: EventName,
        text: impl Into<EventText>,
    ) {
        self.note_node_state(context, node, node_state, happened, text).leave_membership(context);
    }

    /// Like `set_node_state`, but keeps the host's inventories.
    fn note_node_state(
        &mut self,
        context: &mut Context,
        node: NodeId,
        node_state: NodeState,
        happened: EventName,
        text: impl Into<EventText>,
    ) -> &mut NodeRecord {
        let id = context.note(node_event(happened, node, text), None);
        self.enter_state(context, node, node_state, id)
    }

    /// Marks a host as lost, because of an event that is recorded already.
    pub(super) fn lose(&mut self, context: &Context, node: NodeId, host_alive: bool, event: EventId) {
        self.enter_state(context, node, NodeState::Lost { host_alive }, event).leave_membership(context);
    }

    fn enter_state(&mut self, context: &Context, node: NodeId, node_state: NodeState, id: EventId) -> &mut NodeRecord {
        let record = self.nodes.entry(node).or_insert_with(|| NodeRecord::new(context.time));
        record.node_state = node_state;
        record.since = context.time;
        record.last_event = Some(id);
        record
    }

    /// An absent host is proven to run nothing.
    pub(super) fn mark_down(&mut self, context: &Context, node: NodeId, proof: &FencedProof) {
        let record = self.nodes.entry(node).or_insert_with(|| NodeRecord::new(context.time));
        record.node_state = NodeState::Down(proof.clone());
        record.announced = None;
        // A host that has handed over has closed its disks, so it may use the storage again without a reboot.
        record.ended = !proof.is_hand_over();
        (record.keeps_addresses, record.past_fencing.only_cut_off) = (false, false);
        // Such a host can still write to a cluster file system, so this proof must not satisfy a lock manager.
        let is_running = proof.is_blocklisted() || proof.is_hand_over();
        (record.ended_at, record.was_seen) =
            if is_running { (record.ended_at, true) } else { (Some(context.time), false) };
        record.since = context.time;
        record.end_readiness();
        record.refused = None;
        record.last_event = Some(proof.event());
    }

    /// Records that a guard has rolled back a decision about a host, and restores its previous `node_state` if given.
    pub(super) fn refuse(&mut self, node: NodeId, node_state: Option<NodeState>, violation: InvariantViolation) {
        if let Some(record) = self.nodes.get_mut(&node) {
            record.node_state = node_state.unwrap_or_else(|| record.node_state.clone());
            record.refused = Some(violation);
        }
    }

    /// Marks a member's daemon as lost because it has stopped sending, although its host is still in the ring.
    pub(super) fn fall_silent(&mut self, context: &mut Context, node: NodeId) {
        let text = format!("the daemon on {} does not answer, though it is in the ring", context.node_name(node));
        self.set_node_state(context, node, NodeState::Lost { host_alive: true }, EventName::DaemonLost, text);
    }

    /// Marks a lost member as online again, because it has proposed an entry. Returns the event if that is a change.
    pub(super) fn answers_again(&mut self, context: &mut Context, node: NodeId, term: Term) -> Option<EventId> {
        let is_lost = matches!(self.node_state(node), Some(NodeState::Lost { .. }));
        let text = format!("the daemon on {} answers again", context.node_name(node));
        if is_lost { self.mark_online_again(context, node, term, text) } else { None }
    }

    /// A member that had announced a stop of corosync reports that corosync is running: it was restarted, or never
    /// stopped.
    pub(super) fn ring_runs(&mut self, context: &mut Context, node: NodeId, term: Term) {
        if self.node_state(node) == Some(&NodeState::Leaving { how: Departure::RingStops }) {
            let text = format!("corosync runs on {}", context.node_name(node));
            self.mark_online_again(context, node, term, text);
        }
    }

    /// Marks a member as online again, provided that it is in the view.
    fn mark_online_again(&mut self, context: &mut Context, node: NodeId, term: Term, text: String) -> Option<EventId> {
        self.view.as_ref().filter(|view| view.members.iter().any(|member| member.node == node))?;
        let record = self.nodes.get_mut(&node)?;
        record.node_state = NodeState::Online;
        record.since = context.time;
        record.announced = None;
        let event = context.note(node_event(EventName::DaemonAnswers, node, text), None);
        record.last_event = Some(event);
        self.request_inventories(term);
        Some(event)
    }

    /// A member announced that it will leave.
    pub(super) fn leaves(&mut self, context: &mut Context, from: NodeId, how: Departure) {
        // An announcement may be delivered twice, and the duplicate must not extend the host's deadline.
        let again = !how.keeps_services() && self.node_state(from) == Some(&NodeState::Leaving { how });
        if again || !self.is_present(from) {
            return;
        }
        let name = context.node_name(from);
        let text: EventText = match how {
            Departure::Keep => format!("{name} is leaving; its VMs keep running there").into(),
            Departure::Stop => format!("{name} is leaving; its VMs are stopped and started elsewhere first").into(),
            Departure::ShutDown => RoutineEvent::HostShutsDown { host: name }.into(),
            Departure::RingStops => format!("corosync stops on {name}; its VMs keep running there").into(),
        };

        // The daemon is still in the view, so its inventories remain valid.
        let record = self.note_node_state(context, from, NodeState::Leaving { how }, EventName::HostLeaves, text);
        record.announced = how.keeps_services().then_some(context.time);
        if how == Departure::ShutDown && context.has(ReplayRule::ShutdownsCancelMigrations) {
            record.shutdown_began.get_or_insert(context.time);
        }
    }

    /// A migration from this host has made progress. If the host is shutting down, its deadlines count from now.
    pub(super) fn extend_shutdown(&mut self, context: &Context, node: NodeId) {
        if let Some(record) = self.nodes.get_mut(&node).filter(|record| record.shuts_down())
            && record.leaves_since() + SMALLEST_EXTENSION <= context.time
        {
            let passed = context.time.since(record.shutdown_began.unwrap_or(record.since));
            record.shutdown_extension = passed.min(context.longest_shutdown_extension()).max(record.shutdown_extension);
        }
    }

    /// The newest protocol that is supported by every host that has ever been a member.
    pub(super) fn newest_common_protocol(&self) -> Option<Protocol> {
        self.nodes.values().filter_map(|record| Some(record.software.as_ref()?.newest)).min()
    }

    /// Counts every host as outdated until it joins again. Even one with a newer build holds a store with the `former`
    /// protocol, and had to stop its daemon for the upgrade.
    pub(super) fn await_upgrades(&mut self, former: Protocol) {
        self.nodes.values_mut().filter_map(|record| record.software.as_mut()).for_each(|build| build.newest = former);
    }

    /// The hosts that have been absent for `LONG_MISSING`, except those that were shut down cleanly or are in
    /// maintenance.
    pub(crate) fn missing(&self, context: &Context) -> impl Iterator<Item = (NodeId, &NodeRecord)> {
        self.iter().filter(|(_, record)| record.is_missed() && record.since + LONG_MISSING <= context.time)
    }

    /// When the next absent host will raise an alarm. Cluster time advances only with entries, so an idle cluster needs
    /// a `Tick` then.
    pub(crate) fn missing_due(&self, context: &Context) -> Option<Timestamp> {
        let missed = self.nodes.values().filter(|record| record.is_missed());
        missed.map(|record| record.since + LONG_MISSING).filter(|due| *due > context.time).min()
    }

    /// Records whether a host currently accepts services.
    pub(super) fn note_available(&mut self, node: NodeId, available: bool) {
        if let Some(record) = self.nodes.get_mut(&node) {
            record.available = available;
        }
    }
}

belay_proto::since! {
    struct Membership { FIRST: nodes, view, inventory_request; }
}
