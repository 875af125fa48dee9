//! Updates the facts about a VM other than its phase: its size, UUID and definition, and which host has its local
//! state.

use super::Services;
use super::managed::ManagedService;
use super::record::ServiceRecord;
use crate::life::{Phase, StartWhen};
use belay_proto::backup::SavedService;
use belay_proto::entry::GoneReason;
use belay_proto::{DefinitionText, NodeId, ReplayRule, ServiceName, Size, Timestamp};

impl ManagedService<'_> {
    /// Updates `has_rested` before the service enters the phase `next`. The present phase counts too, because a VM can
    /// get there without a transition, for example when it is restored from a backup.
    pub(super) fn note_rest(&mut self, next: &Phase) {
        if self.name.kind() != ServiceName::VM || !self.context.has(ReplayRule::LeftImagesHoldStarts) {
            return;
        }
        let rests = |phase: &Phase| {
            matches!(
                phase,
                Phase::Disabled
                    | Phase::Stopped { wanted: StartWhen::AtNextView | StartWhen::OnReturn { .. } }
                    | Phase::EndedFrozen { how: GoneReason::GuestShutdown | GoneReason::Saved, .. }
            )
        };
        let has_rested = self.record.host_history.has_rested || rests(&self.record.phase) || rests(next);
        self.record.host_history.has_rested = has_rested && !matches!(next, Phase::Started { .. });
    }
}

impl Services {
    /// Postpones the pending retries of a service for ever.
    pub(in crate::state) fn drop_retries(&mut self, name: &ServiceName) {
        self.change(name, |record| {
            let retries = [&mut record.attempts.retry_at, &mut record.moves.retry_at];
            retries.into_iter().flatten().for_each(|at| *at = Timestamp(u64::MAX));
        });
    }

    /// A host has reported the size of a domain.
    pub(in crate::state) fn note_size(&mut self, vm: &ServiceName, size: Size) {
        self.change(vm, |record| record.size = Some(size));
        self.refresh_on_hosts(vm);
    }

    /// Records the VM's UUID, from its definition or from a host.
    pub(in crate::state) fn note_uuid(&mut self, vm: &ServiceName, uuid: String) {
        self.change(vm, |record| record.uuid = Some(uuid));
        self.refresh_on_hosts(vm);
    }

    /// Records whether the VM's definition has a host device that probably prevents migration.
    pub(in crate::state) fn note_host_device(&mut self, vm: &ServiceName, bound: bool) {
        self.change(vm, |record| record.has_host_device = bound);
    }

    /// A new definition has replaced `former`. `is_in_use` is true if no domain is running with an older definition.
    pub(in crate::state) fn definition_changed(
        &mut self,
        vm: &ServiceName,
        size: Option<Size>,
        former: Option<DefinitionText>,
        is_in_use: bool,
    ) {
        self.change(vm, |record| {
            record.size = size.or(record.size);
            if record.needs_host() {
                // Earlier starts failed with a different definition or none, so retry without backoff.
                record.attempts.begin_again();
            }
            if is_in_use {
                record.started_with = None;
            } else if record.started_with.is_none() {
                // This applies even if the new text came from the owner's libvirt, where it may be the persistent
                // definition for the next start and not the live one.
                record.started_with = former;
            }
        });
    }

    /// The VM's disks have changed. `update` applies the change to the definition with which the domain was started.
    pub(in crate::state) fn disks_changed(
        &mut self,
        vm: &ServiceName,
        update: impl FnOnce(&DefinitionText) -> Option<DefinitionText>,
    ) {
        self.change(vm, |record| {
            if let Some(newer) = record.started_with.as_ref().and_then(update) {
                record.started_with = Some(newer);
            }
        });
    }

    /// Records the host whose libvirt supplied the definition as the VM's last host, unless the VM has already run in
    /// the cluster or was restored from a backup.
    pub(in crate::state) fn was_defined_on(&mut self, vm: &ServiceName, host: NodeId) {
        self.change(vm, |record| {
            record.host_history.ran_on = record.host_history.ran_on.or((!record.host_history.restored).then_some(host))
        });
    }

    /// Initialises a newly added service from its state in a backup.
    pub(in crate::state) fn restore(&mut self, name: &ServiceName, saved: &SavedService) {
        let phase = if saved.enabled { Phase::Stopped { wanted: StartWhen::Now } } else { Phase::Disabled };
        self.change(name, |record| {
            (record.phase, record.frozen, record.host_history.restored) = (phase, saved.frozen, true)
        });
    }

    /// Initialises a newly added VM from the record that it had before it was renamed.
    pub(in crate::state) fn inherit(&mut self, vm: &ServiceName, former: &ServiceRecord) {
        self.change(vm, |record| {
            (record.phase, record.last_owner) = (Phase::Disabled, former.last_owner);
            (record.host_history.ran_on, record.host_history.may_have_run_on) =
                (former.host_history.ran_on, former.host_history.may_have_run_on);
            (record.host_history.snapshots_on, record.host_history.restored) =
                (former.host_history.snapshots_on, former.host_history.restored);
        });
    }

    /// Fills in `ran_on` after an upgrade from a protocol that did not record it.
    pub(in crate::state) fn guess_where_they_ran(&mut self) {
        self.change_each(|record| record.host_history.ran_on = record.phase.owner().or(record.last_owner));
    }

    /// Records that libvirt on this host has the metadata of the VM's snapshots and checkpoints.
    pub(in crate::state) fn snapshots_are_on(&mut self, vm: &ServiceName, host: NodeId) {
        self.change(vm, |record| record.host_history.snapshots_on = Some(host));
    }

    /// Prefers this host for the VM's next start, unless another one is already preferred.
    pub(in crate::state) fn prefer(&mut self, vm: &ServiceName, host: NodeId) {
        self.change(vm, |record| *record.attempts.prefer.get_or_insert(host));
    }
}
