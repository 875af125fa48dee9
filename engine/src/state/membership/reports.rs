//! Records what hosts report about themselves: their hardware, delays, checks, storage and store.

use super::Membership;
use super::record::NodeRecord;
use crate::state::checks::HostCheck;
use crate::state::context::Context;
use crate::state::delays::{DAY_MS, DAYS_KEPT};
use crate::state::failed_starts::FailedStart;
use crate::state::hanging_storage::HangingStorage;
use crate::state::journal::node_event;
use belay_proto::history::EventName;
use belay_proto::{Delays, HostFacts, NodeId, ReplayRule, ServiceName, Timestamp};

impl Membership {
    /// Records a host's size and hardware. An agent that has just started does not know the CPU and the link yet, so
    /// the former ones are kept until it does.
    pub(in crate::state) fn note_facts(&mut self, node: NodeId, facts: &HostFacts) {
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
    pub(in crate::state) fn note_delays(&mut self, node: NodeId, now: Timestamp, delays: Delays) {
        if let Some(record) = self.nodes.get_mut(&node) {
            let day = record.delays.entry(now.0 / DAY_MS).or_default();
            *day = day.max(delays);
            while record.delays.len() > DAYS_KEPT {
                record.delays.pop_first();
            }
        }
    }

    /// Storage hangs on a host, or answers again.
    pub(in crate::state) fn note_hanging_storage(&mut self, node: NodeId, hanging: HangingStorage) {
        if let Some(record) = self.nodes.get_mut(&node) {
            record.hanging_storage = hanging;
        }
    }

    /// A host has checked which VMs can run there.
    pub(in crate::state) fn note_check(&mut self, node: NodeId, check: HostCheck) {
        if let Some(record) = self.nodes.get_mut(&node) {
            record.check = check;
        }
    }

    pub(in crate::state) fn note_failed_start(&mut self, node: NodeId, vm: &ServiceName, failure: FailedStart) {
        if let Some(record) = self.nodes.get_mut(&node) {
            record.check.failed_starts.insert(vm.clone(), failure);
        }
    }

    /// Forgets those failed starts of a VM that are `outdated`, and returns whether there were any.
    pub(in crate::state) fn forget_failed_starts(
        &mut self,
        vm: &ServiceName,
        outdated: impl Fn(&FailedStart) -> bool,
    ) -> bool {
        let of_hosts = self.nodes.values_mut().map(|record| &mut record.check.failed_starts);
        of_hosts.filter(|starts| starts.get(vm).is_some_and(&outdated)).filter_map(|starts| starts.remove(vm)).count()
            > 0
    }

    /// Forgets the failed starts of the VMs that are not `kept`.
    pub(in crate::state) fn retain_failed_starts(&mut self, kept: impl Fn(&ServiceName) -> bool) {
        self.nodes.values_mut().for_each(|record| record.check.failed_starts.retain(|vm, _| kept(vm)));
    }

    /// The store of a member cannot be written, or can be written again.
    pub(in crate::state) fn note_store(&mut self, context: &mut Context, node: NodeId, trouble: Option<&String>) {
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
}

pub(crate) fn store_text(context: &Context, name: &str, reason: &str) -> String {
    let advice = if context.has(ReplayRule::PairsGoOnWithoutDisk) { "look at its disk" } else { "free space there" };
    format!("the store of {name} cannot be written, {advice}: {reason}")
}
