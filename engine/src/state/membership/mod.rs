//! The state of each host: whether its daemon is in the view, what it runs, and what may still run there if it is
//! absent.
//!
//! The *ring* is corosync's membership. The *view* is the set of daemons that take part in the replicated log, so a
//! host whose `belayd` has stopped is in the ring but not in the view. Fencing and services use this module to learn
//! whether a host is present, lost or down, and only this module can modify a host's record.

mod arrival;
mod crashes;
pub(crate) mod ending;
pub mod health;
pub mod mode;
pub mod record;
pub mod storage;
mod unmanaged;

use super::checks::HostCheck;
use super::context::Context;
use super::delays::{DAY_MS, DAYS_KEPT};
use super::failed_starts::FailedStart;
use super::fencing::proof::FencedProof;
use super::fencing::protection::DeviceReport;
use super::fencing::watchdog;
use super::guard::InvariantViolation;
use super::hanging_storage::HangingStorage;
use super::journal::node_event;
use crate::mutant::{self, Mutant};
use crate::reason::{EventText, RoutineEvent};

use belay_proto::entry::{Departure, FenceOutcome, Member, View};
use belay_proto::history::{EventId, EventName};
use belay_proto::ring::SurvivorEvidence;
use belay_proto::{
    BootId, Delays, FeatureGate, HostFacts, Index, NodeId, Protocol, ServiceName, Span, Term, Timestamp,
};
use record::{Evacuation, NodeRecord, NodeState, ReadyFor};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A shutdown is not extended by less, so that a host whose VMs leave within seconds keeps its plain timeout.
const SMALLEST_EXTENSION: Span = Span::seconds(30);

/// An alarm is raised when a host has been absent for this long.
pub(crate) const LONG_MISSING: Span = Span::seconds(600);

/// After a host could not be drained or fenced for a fault, Belay waits this long before it tries again.
const SPARED_FOR: Span = Span::seconds(300);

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

    pub(crate) fn inventory_request(&self) -> u64 {
        self.inventory_request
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

    /// Whether the host can answer a probe, because its daemon is in the view and its hypervisor is responsive.
    pub(crate) fn can_probe(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|record| record.in_view() && record.hypervisor_error().is_none())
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

    /// Asks every member for its inventories.
    ///
    /// The request number is derived from the term. After a split brain, a member may have answered a request with the
    /// same plain count on the other side, and would not answer again.
    pub(super) fn request_inventories(&mut self, term: Term) {
        self.inventory_request = self.inventory_request.saturating_add(1).max(super::split::first_of_term(term));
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

    /// Records how a host was fenced. `is_running` is true for fabric fencing, which leaves it running.
    pub(super) fn note_how_fenced(
        &mut self,
        context: &Context,
        node: NodeId,
        outcome: &FenceOutcome,
        is_running: bool,
    ) {
        // A method that was removed while its agent was running may have been one that only cuts the host off.
        if let FenceOutcome::Confirmed { method, .. } | FenceOutcome::FoundOff { method } = outcome
            && !context.host(node).is_some_and(|host| host.methods.iter().any(|it| it.name == *method))
        {
            self.withdraw_nfs_restart(node);
        }
        if let Some(record) = self.nodes.get_mut(&node) {
            record.past_fencing.only_cut_off = is_running && context.has(FeatureGate::HostsReportAddresses);
            record.past_fencing.switched_off_by =
                (!is_running && context.has(FeatureGate::FalseProofsAreRemembered)).then(|| outcome.clone());
        }
    }

    /// Records that a host's watchdog failed to reset it, or that it has been repaired. Returns whether that is a
    /// change.
    pub(super) fn note_watchdog_failed(&mut self, node: NodeId, has_failed: bool) -> bool {
        self.nodes
            .get_mut(&node)
            .is_some_and(|record| std::mem::replace(&mut record.past_fencing.watchdog_failed, has_failed) != has_failed)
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
        if how == Departure::ShutDown && context.has(FeatureGate::ShutdownsCancelMigrations) {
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

    /// Records a host's size and hardware. An agent that has just started does not know the CPU and the link yet, so
    /// the former ones are kept until it does.
    pub(super) fn note_facts(&mut self, node: NodeId, facts: &HostFacts) {
        if let Some(record) = self.nodes.get_mut(&node) {
            let HostFacts { cpu, link, .. } = record.facts.take().unwrap_or_default();
            record.facts = Some(HostFacts { cpu: facts.cpu.clone().or(cpu), link: facts.link.or(link), ..*facts });
        }
    }

    /// Whether the hosts have reported different CPUs.
    pub(crate) fn cpus_differ(&self) -> bool {
        let mut cpus = self.nodes.values().filter_map(NodeRecord::cpu);
        cpus.next().is_some_and(|first| cpus.any(|other| !first.is_like(other)))
    }

    /// Records a host's longest scheduling and token delays of the day so far.
    pub(super) fn note_delays(&mut self, node: NodeId, now: Timestamp, delays: Delays) {
        if let Some(record) = self.nodes.get_mut(&node) {
            let day = record.delays.entry(now.0 / DAY_MS).or_default();
            *day = day.max(delays);
            while record.delays.len() > DAYS_KEPT {
                record.delays.pop_first();
            }
        }
    }

    /// Storage hangs on a host, or answers again.
    pub(super) fn note_hanging_storage(&mut self, node: NodeId, hanging: HangingStorage) {
        if let Some(record) = self.nodes.get_mut(&node) {
            record.hanging_storage = hanging;
        }
    }

    /// Records the decision to fence a member because of a fault on it.
    pub(super) fn decide_fencing(&mut self, context: &Context, node: NodeId) {
        if let Some(record) = self.nodes.get_mut(&node) {
            record.hanging_storage.fencing_decided = Some(context.index);
        }
    }

    /// Withdraws the decision to fence a member because of a fault.
    pub(super) fn cancel_fencing(&mut self, node: NodeId) {
        if let Some(record) = self.nodes.get_mut(&node) {
            record.hanging_storage.fencing_decided = None;
        }
    }

    /// Exempts a member from being fenced for a fault during the next `SPARED_FOR`.
    pub(super) fn spare(&mut self, context: &Context, node: NodeId) {
        if let Some(record) = self.nodes.get_mut(&node) {
            record.spared_until = Some(context.time + SPARED_FOR);
        }
    }

    /// Tells a host to restart its hypervisor.
    pub(super) fn restart_hypervisor(&mut self, context: &Context, node: NodeId) {
        if let Some(record) = self.nodes.get_mut(&node) {
            record.hypervisor.mark_restarted(context.time);
        }
    }

    /// Begins, updates or ends the evacuation of a host that is to be fenced.
    pub(super) fn evacuate(&mut self, node: NodeId, evacuation: Option<Evacuation>) {
        if let Some(record) = self.nodes.get_mut(&node) {
            record.evacuation = evacuation;
        }
    }

    /// Records whether a host that counts as down may still hold virtual IPs.
    pub(super) fn note_addresses(&mut self, node: NodeId, keeps: bool) {
        if let Some(record) = self.nodes.get_mut(&node) {
            record.keeps_addresses = keeps;
        }
    }

    /// A host has checked which VMs can run there.
    pub(super) fn note_check(&mut self, node: NodeId, check: HostCheck) {
        if let Some(record) = self.nodes.get_mut(&node) {
            record.check = check;
        }
    }

    pub(super) fn note_failed_start(&mut self, node: NodeId, vm: &ServiceName, failure: FailedStart) {
        if let Some(record) = self.nodes.get_mut(&node) {
            record.check.failed_starts.insert(vm.clone(), failure);
        }
    }

    /// Forgets those failed starts of a VM that are `outdated`, and returns whether there were any.
    pub(super) fn forget_failed_starts(&mut self, vm: &ServiceName, outdated: impl Fn(&FailedStart) -> bool) -> bool {
        let of_hosts = self.nodes.values_mut().map(|record| &mut record.check.failed_starts);
        of_hosts.filter(|starts| starts.get(vm).is_some_and(&outdated)).filter_map(|starts| starts.remove(vm)).count()
            > 0
    }

    /// Forgets the failed starts of the VMs that are not `kept`.
    pub(super) fn retain_failed_starts(&mut self, kept: impl Fn(&ServiceName) -> bool) {
        self.nodes.values_mut().for_each(|record| record.check.failed_starts.retain(|vm, _| kept(vm)));
    }

    /// Stores a host's check of the other hosts' fence devices, or discards it with `None`.
    pub(super) fn note_devices(&mut self, node: NodeId, report: Option<DeviceReport>) {
        if let Some(record) = self.nodes.get_mut(&node) {
            record.devices = report;
        }
    }

    /// Records a successful fencing. It counts as a test of the host's devices unless it needed the fallback.
    pub(super) fn note_fenced(&mut self, context: &Context, node: NodeId, is_by_fallback: bool) {
        if let Some(record) = self.nodes.get_mut(&node) {
            record.past_fencing.only_by_fallback = is_by_fallback && record.is_untested();
            record.fenced = Some(context.time);
        }
    }

    /// Marks a host as untested, because its fence devices have changed or its last fencing turned out to be false.
    pub(super) fn forget_fenced(&mut self, node: NodeId) {
        if let Some(record) = self.nodes.get_mut(&node) {
            record.fenced = None;
        }
    }

    /// Stores a member's inventory of one kind of service. Returns `false` if the report is stale, because the host has
    /// left the view or rebooted.
    pub(super) fn note_inventory(
        &mut self,
        context: &mut Context,
        node: NodeId,
        kind: &str,
        boot: &BootId,
        running: &BTreeSet<ServiceName>,
    ) -> bool {
        let Some(record) = self.nodes.get_mut(&node) else { return false };
        if !record.in_view() || record.boot.as_ref() != Some(boot) {
            return false;
        }
        if record.note_inventory(kind) {
            let text = format!("the hypervisor of {} answers again", context.node_name(node));
            context.note(node_event(EventName::HypervisorAnswers, node, text), None);
        }
        record.left_behind.retain(|name| name.kind() != kind || running.contains(name));
        record.running.retain(|name| name.kind() != kind);
        record.running.extend(running.iter().cloned());
        true
    }

    /// Records that a member's hypervisor is unresponsive, and which services the member can see without it. Returns
    /// `false` if the report is stale.
    ///
    /// Starts then no longer wait for this member's inventory, unless it comes from the other side of a split brain.
    pub(super) fn note_unresponsive(
        &mut self,
        context: &mut Context,
        node: NodeId,
        boot: &BootId,
        running: &BTreeSet<ServiceName>,
        reason: &str,
    ) -> bool {
        let Some(record) = self.nodes.get_mut(&node) else { return false };
        if !record.in_view() || record.boot.as_ref() != Some(boot) {
            return false;
        }
        if record.note_unresponsive(context, reason) {
            let text = silence_text(&context.node_name(node), reason);
            context.note(node_event(EventName::HypervisorSilent, node, text), None);
        }
        if context.has(FeatureGate::SilenceHasAnEnd) {
            record.running.retain(|name| name.kind() != ServiceName::VM);
        }
        record.running.extend(running.iter().cloned());
        true
    }

    /// Asks a member to arm its watchdog, or to disarm it.
    pub(super) fn ask_for_watchdog(&mut self, context: &Context, node: NodeId, wanted: bool) {
        if let Some(record) = self.nodes.get_mut(&node) {
            record.watchdog.ask(context, wanted);
        }
    }

    /// Records that a member has armed its watchdog. Returns `false` if that does not answer the latest request.
    pub(super) fn note_watchdog(&mut self, node: NodeId, asked: Index, timeout: Span) -> bool {
        let member = self.nodes.get_mut(&node).filter(|record| record.in_view());
        let Some(record) = member.filter(|record| watchdog::answers(&record.watchdog, asked)) else { return false };
        record.watchdog.timeout = Some(timeout);
        true
    }

    /// The store of a member cannot be written, or can be written again.
    pub(super) fn note_store(&mut self, context: &mut Context, node: NodeId, trouble: Option<&String>) {
        let Some(record) = self.nodes.get_mut(&node).filter(|record| record.store_trouble.as_ref() != trouble) else {
            return;
        };
        record.store_trouble = trouble.cloned();
        let name = context.node_name(node);
        let (happened, text) = match trouble {
            Some(reason) => (EventName::StoreNotWritable, store_text(context, &name, reason)),
            None => (EventName::StoreWritable, format!("the store of {name} can be written again")),
        };
        context.note(node_event(happened, node, text), None);
    }

    /// The newest protocol that is supported by every host that has ever been a member.
    pub(super) fn newest_common_protocol(&self) -> Option<Protocol> {
        self.nodes.values().filter_map(|record| Some(record.software.as_ref()?.newest)).min()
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

    /// Updates which members have sent the inventories of all kinds in the configuration.
    pub(super) fn review_ready(&mut self, context: &Context) {
        let kinds = context.kinds();
        for node in self.nodes.values_mut().filter(|node| node.in_view()) {
            node.review_ready(&kinds);
        }
    }

    /// Records that a service was removed from the configuration while it was running on these hosts.
    pub(super) fn leave_behind(&mut self, name: &ServiceName, on: [Option<NodeId>; 2]) {
        for node in on.into_iter().flatten() {
            if let Some(record) = self.nodes.get_mut(&node) {
                record.left_behind.insert(name.clone());
            }
        }
    }

    /// Undoes `leave_behind` for a service that has been added to the configuration again.
    pub(super) fn manage_again(&mut self, name: &ServiceName) {
        for record in self.nodes.values_mut() {
            record.left_behind.remove(name);
        }
    }

    /// Records whether a host currently accepts services.
    pub(super) fn note_available(&mut self, node: NodeId, available: bool) {
        if let Some(record) = self.nodes.get_mut(&node) {
            record.available = available;
        }
    }

    /// The hosts other than the owner to which a missing service may have been moved. That includes lost hosts, which
    /// may have received it before they were lost (invariant S2).
    pub(super) fn may_have_taken(&self, owner: NodeId) -> BTreeSet<NodeId> {
        let may_have = |node: &NodeRecord| match node.node_state {
            NodeState::Down(_) | NodeState::Left { .. } => false,
            NodeState::Lost { .. } => !mutant::is(Mutant::LostHostsAreNotAsked),
            NodeState::Online | NodeState::Leaving { .. } => true,
            // It has no daemon that could answer.
            NodeState::Unknown => false,
        };
        self.iter().filter(|(id, node)| *id != owner && may_have(node)).map(|(id, _)| id).collect()
    }

    /// Whether the host's hypervisor is unresponsive, and the host cannot see the service by other means either.
    pub(super) fn seems_not_to_run(&self, node: NodeId, name: &ServiceName) -> bool {
        let is_silent = |node: &NodeRecord| node.readiness(ReadyFor::of(name)).hypervisor_error().is_some();
        self.nodes.get(&node).is_some_and(|node| is_silent(node) && !node.running.contains(name))
    }

    /// The hosts that must report whether a newly configured service is already running there.
    ///
    /// An administrator may have started it manually, or removed it from the configuration earlier while it was
    /// running.
    pub(super) fn may_run_new(&self, name: &ServiceName) -> BTreeSet<NodeId> {
        let may_have = |node: &NodeRecord| match node.node_state {
            NodeState::Online | NodeState::Leaving { .. } | NodeState::Lost { .. } => true,
            NodeState::Left { .. } => node.running.contains(name) || node.left_behind.contains(name),
            NodeState::Down(_) => node.has_handed_over(),
            NodeState::Unknown => false,
        };
        let hosts = self.iter().filter(|(id, node)| may_have(node) && !self.seems_not_to_run(*id, name));
        hosts.map(|(id, _)| id).collect()
    }
}

pub(crate) fn silence_text(name: &str, reason: &str) -> String {
    format!("the hypervisor of {name} does not answer, so it gets no VMs: {reason}")
}

pub(crate) fn store_text(context: &Context, name: &str, reason: &str) -> String {
    let advice = if context.has(FeatureGate::PairsGoOnWithoutDisk) { "look at its disk" } else { "free space there" };
    format!("the store of {name} cannot be written, {advice}: {reason}")
}

belay_proto::since! {
    struct Membership { FIRST: nodes, view, inventory_request; }
}
