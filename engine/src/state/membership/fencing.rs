//! Records what concerns the fencing of a host: its devices, its watchdog, and the decision to fence it for a fault.

use super::Membership;
use super::record::Evacuation;
use crate::state::context::Context;
use crate::state::fencing::protection::DeviceReport;
use crate::state::fencing::revocation::LeaseSources;
use crate::state::fencing::watchdog;
use belay_proto::entry::FenceOutcome;
use belay_proto::{Index, NodeId, ReplayRule, Span};

/// After a host could not be drained or fenced for a fault, Belay waits this long before it tries again.
const SPARED_FOR: Span = Span::seconds(300);

impl Membership {
    /// Records how a host was fenced. `is_running` is true for fabric fencing, which leaves it running.
    pub(in crate::state) fn note_how_fenced(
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
            record.past_fencing.only_cut_off = is_running && context.has(ReplayRule::HostsReportAddresses);
            record.past_fencing.switched_off_by =
                (!is_running && context.has(ReplayRule::FalseProofsAreRemembered)).then(|| outcome.clone());
        }
    }

    /// Records that a host's watchdog failed to reset it, or that it has been repaired. Returns whether that is a
    /// change.
    pub(in crate::state) fn note_watchdog_failed(&mut self, node: NodeId, has_failed: bool) -> bool {
        self.nodes
            .get_mut(&node)
            .is_some_and(|record| std::mem::replace(&mut record.past_fencing.watchdog_failed, has_failed) != has_failed)
    }

    /// Records the decision to fence a member because of a fault on it.
    pub(in crate::state) fn decide_fencing(&mut self, context: &Context, node: NodeId) {
        if let Some(record) = self.nodes.get_mut(&node) {
            record.hanging_storage.fencing_decided = Some(context.index);
        }
    }

    /// Withdraws the decision to fence a member because of a fault.
    pub(in crate::state) fn cancel_fencing(&mut self, node: NodeId) {
        if let Some(record) = self.nodes.get_mut(&node) {
            record.hanging_storage.fencing_decided = None;
        }
    }

    /// Exempts a member from being fenced for a fault during the next `SPARED_FOR`.
    pub(in crate::state) fn spare(&mut self, context: &Context, node: NodeId) {
        if let Some(record) = self.nodes.get_mut(&node) {
            record.spared_until = Some(context.time + SPARED_FOR);
        }
    }

    /// The heartbeat of a host that has left on purpose has stopped. That may be a short stall of the storage.
    pub(in crate::state) fn restart_daemon_grace(&mut self, context: &Context, node: NodeId) {
        if let Some(record) = self.nodes.get_mut(&node).filter(|record| record.is_absent_on_purpose(context)) {
            record.announced = Some(context.time);
        }
    }

    /// Tells a host to restart its hypervisor.
    pub(in crate::state) fn restart_hypervisor(&mut self, context: &Context, node: NodeId) {
        if let Some(record) = self.nodes.get_mut(&node) {
            record.hypervisor.mark_restarted(context.time);
        }
    }

    /// Begins, updates or ends the evacuation of a host that is to be fenced.
    pub(in crate::state) fn evacuate(&mut self, node: NodeId, evacuation: Option<Evacuation>) {
        if let Some(record) = self.nodes.get_mut(&node) {
            record.evacuation = evacuation;
        }
    }

    /// Records whether a host that counts as down may still hold virtual IPs.
    pub(in crate::state) fn note_addresses(&mut self, node: NodeId, keeps: bool) {
        if let Some(record) = self.nodes.get_mut(&node) {
            record.keeps_addresses = keeps;
        }
    }

    /// Stores a host's check of the other hosts' fence devices, or discards it with `None`.
    pub(in crate::state) fn note_devices(&mut self, node: NodeId, report: Option<DeviceReport>) {
        if let Some(record) = self.nodes.get_mut(&node) {
            record.devices = report;
        }
    }

    /// Records a successful fencing. It counts as a test of the host's devices unless it needed the fallback.
    pub(in crate::state) fn note_fenced(&mut self, context: &Context, node: NodeId, is_by_fallback: bool) {
        if let Some(record) = self.nodes.get_mut(&node) {
            record.past_fencing.only_by_fallback = is_by_fallback && record.is_untested();
            record.fenced = Some(context.time);
        }
    }

    /// Marks a host as untested, because its fence devices have changed or its last fencing turned out to be false.
    pub(in crate::state) fn forget_fenced(&mut self, node: NodeId) {
        if let Some(record) = self.nodes.get_mut(&node) {
            record.fenced = None;
        }
    }

    /// Asks a member to arm its watchdog, or to disarm it.
    pub(in crate::state) fn ask_for_watchdog(
        &mut self,
        context: &Context,
        node: NodeId,
        wanted: bool,
        sources: Option<LeaseSources>,
    ) {
        if let Some(record) = self.nodes.get_mut(&node) {
            record.watchdog.ask(context, wanted, sources);
        }
    }

    /// Records that a member has armed its watchdog. Returns `false` if that does not answer the latest request.
    pub(in crate::state) fn note_watchdog(&mut self, node: NodeId, asked: Index, timeout: Span) -> bool {
        let member = self.nodes.get_mut(&node).filter(|record| record.in_view());
        let Some(record) = member.filter(|record| watchdog::answers(&record.watchdog, asked)) else { return false };
        record.watchdog.timeout = Some(timeout);
        true
    }
}
