//! What a record knows of a VM besides its phase: its size, its UUID, its definition, and which host has its local state.

use super::Services;
use super::record::ServiceRecord;
use crate::life::{Phase, Wanted};
use belay_proto::backup::SavedService;
use belay_proto::{DefinitionText, NodeId, ServiceName, Size};

impl Services {
    /// A host has reported the size of a domain.
    pub(in crate::state) fn note_size(&mut self, vm: &ServiceName, size: Size) {
        self.change(vm, |record| record.size = Some(size));
    }

    /// Its definition or a host has named its UUID.
    pub(in crate::state) fn note_uuid(&mut self, vm: &ServiceName, uuid: String) {
        self.change(vm, |record| record.uuid = Some(uuid));
        self.tell(vm);
    }

    /// Its definition says whether it can migrate.
    pub(in crate::state) fn note_bound(&mut self, vm: &ServiceName, bound: bool) {
        self.change(vm, |record| record.bound = bound);
    }

    /// A new definition replaces `former`. `is_in_use` says that no domain runs with an older one.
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
                // The starts that failed had another definition, or none.
                record.search.begin_again();
            }
            if is_in_use {
                record.started_with = None;
            } else if record.started_with.is_none() {
                // Also if the text comes from libvirt there: it may be the one for the next start.
                record.started_with = former;
            }
        });
    }

    /// It has other disks. `update` puts them into the definition of the running domain, if that lacks them.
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

    /// Its definition comes from libvirt on this host. That counts as its last host, unless it has run in the cluster.
    pub(in crate::state) fn was_defined_on(&mut self, vm: &ServiceName, host: NodeId) {
        self.change(vm, |record| record.ran_on = record.ran_on.or((!record.restored).then_some(host)));
    }

    /// A service that was just added comes from a backup.
    pub(in crate::state) fn restore(&mut self, name: &ServiceName, saved: &SavedService) {
        let phase = if saved.enabled { Phase::Stopped { wanted: Wanted::Now } } else { Phase::Disabled };
        self.change(name, |record| (record.phase, record.frozen, record.restored) = (phase, saved.frozen, true));
    }

    /// A VM that was just added is the disabled one that had this record.
    pub(in crate::state) fn take_over(&mut self, vm: &ServiceName, former: &ServiceRecord) {
        self.change(vm, |record| {
            (record.phase, record.last_owner) = (Phase::Disabled, former.last_owner);
            (record.ran_on, record.may_have_run_on) = (former.ran_on, former.may_have_run_on);
            (record.snapshots_on, record.restored) = (former.snapshots_on, former.restored);
        });
    }

    /// After an upgrade from a protocol that did not keep where a VM ran last.
    pub(in crate::state) fn guess_where_they_ran(&mut self) {
        self.change_each(|record| record.ran_on = record.phase.owner().or(record.last_owner));
    }

    /// libvirt on this host has the list of its snapshots and checkpoints.
    pub(in crate::state) fn snapshots_are_on(&mut self, vm: &ServiceName, host: NodeId) {
        self.change(vm, |record| record.snapshots_on = Some(host));
    }

    /// It starts on this host if it can, unless it prefers another one already.
    pub(in crate::state) fn prefer(&mut self, vm: &ServiceName, host: NodeId) {
        self.change(vm, |record| *record.search.prefer.get_or_insert(host));
    }
}
