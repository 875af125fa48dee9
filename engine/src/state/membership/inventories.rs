//! Records what each host runs, and answers where a service may be running.

use super::Membership;
use super::record::{NodeRecord, NodeState, ReadyFor};
use crate::mutant::{self, Mutant};
use crate::state::context::Context;
use crate::state::journal::node_event;
use belay_proto::history::EventName;
use belay_proto::{BootId, NodeId, ReplayRule, ServiceName, Term};
use std::collections::BTreeSet;

impl Membership {
    pub(crate) fn inventory_request(&self) -> u64 {
        self.inventory_request
    }

    /// Asks every member for its inventories.
    ///
    /// The request number is derived from the term. After a split brain, a member may have answered a request with the
    /// same plain count on the other side, and would not answer again.
    pub(in crate::state) fn request_inventories(&mut self, term: Term) {
        self.inventory_request = self.inventory_request.saturating_add(1).max(super::super::split::first_of_term(term));
    }

    /// Whether the host can answer a probe, because its daemon is in the view and its hypervisor is responsive.
    pub(crate) fn can_probe(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|record| record.in_view() && record.hypervisor_error().is_none())
    }

    /// Stores a member's inventory of one kind of service. Returns `false` if the report is stale, because the host has
    /// left the view or rebooted.
    pub(in crate::state) fn note_inventory(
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
    pub(in crate::state) fn note_unresponsive(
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
        if context.has(ReplayRule::SilenceHasAnEnd) {
            record.running.retain(|name| name.kind() != ServiceName::VM);
        }
        record.running.extend(running.iter().cloned());
        true
    }

    /// Updates which members have sent the inventories of all kinds in the configuration.
    pub(in crate::state) fn review_ready(&mut self, context: &Context) {
        let kinds = context.kinds();
        for node in self.nodes.values_mut().filter(|node| node.in_view()) {
            node.review_ready(&kinds);
        }
    }

    /// Records that a service was removed from the configuration while it was running on these hosts.
    pub(in crate::state) fn leave_behind(&mut self, name: &ServiceName, on: [Option<NodeId>; 2]) {
        for node in on.into_iter().flatten() {
            if let Some(record) = self.nodes.get_mut(&node) {
                record.left_behind.insert(name.clone());
            }
        }
    }

    /// Undoes `leave_behind` for a service that has been added to the configuration again.
    pub(in crate::state) fn manage_again(&mut self, name: &ServiceName) {
        for record in self.nodes.values_mut() {
            record.left_behind.remove(name);
        }
    }

    /// The hosts other than the owner to which a missing service may have been moved. That includes lost hosts, which
    /// may have received it before they were lost (invariant S2).
    pub(in crate::state) fn may_have_taken(&self, owner: NodeId) -> BTreeSet<NodeId> {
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
    pub(in crate::state) fn seems_not_to_run(&self, node: NodeId, name: &ServiceName) -> bool {
        let is_silent = |node: &NodeRecord| node.readiness(ReadyFor::of(name)).hypervisor_error().is_some();
        self.nodes.get(&node).is_some_and(|node| is_silent(node) && !node.running.contains(name))
    }

    /// The hosts that must report whether a newly configured service is already running there.
    ///
    /// An administrator may have started it manually, or removed it from the configuration earlier while it was
    /// running.
    pub(in crate::state) fn may_run_new(&self, name: &ServiceName) -> BTreeSet<NodeId> {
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
