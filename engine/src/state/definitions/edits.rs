//! Lets edits in libvirt take effect (invariant L7).
//!
//! An edit of the persistent definition on the VM's last host becomes the next version, because that is what it means in
//! libvirt. An edit that conflicts with something waits for an administrator.

use super::Definitions;
use crate::life::Phase;
use crate::state::State;
use crate::state::context::Context;
use belay_config::definition::{VmDefinition, replaced_image};
use belay_config::model::LibvirtEdits;
use belay_proto::disk_claims::DiskClaims;
use belay_proto::{DefinitionText, NodeId, ServiceName};

impl Context {
    /// Whether edits in libvirt take effect. With an older protocol, they may all wait for an administrator.
    pub(crate) fn adopts_edits(&self) -> bool {
        self.cluster().is_some_and(|it| it.libvirt_edits == LibvirtEdits::Adopt)
    }
}

impl Definitions {
    /// Notes that a VM was started. The edits so far are in use now, and the changes of its last run are gone.
    pub(in crate::state) fn note_edits_in_use(&mut self, vm: &ServiceName) {
        let Some(record) = self.records.get_mut(vm) else { return };
        record.before_edits = None;
        record.found.retain(|_, found| !found.is_temporary);
    }
}

impl State {
    /// A host reports an edit of `version`. `claims` are those of its disks, if it adds any.
    pub(in crate::state) fn apply_edit(
        &mut self,
        from: NodeId,
        vm: &ServiceName,
        version: u64,
        text: &DefinitionText,
        claims: Option<&DiskClaims>,
    ) {
        // The host compares again once it has the current version.
        let Some(record) = self.definitions.get(vm).filter(|record| record.version == version) else { return };
        let (former, before_edits) = (record.text.clone(), record.before_edits.clone());
        let uuid = |text: &DefinitionText| VmDefinition::read(text).ok()?.uuid;
        // A copy of an image that is in use lacks the latest writes (invariant S15).
        let has_rested = self.services.get(vm).is_some_and(|service| service.host_history.has_rested);
        let is_stale = !has_rested && replaced_image(former.as_deref(), &record.disks, text).is_some();
        let is_adopted = self.context.adopts_edits()
            && !is_stale
            && self.is_last_host(from, vm)
            && self.context.cluster().is_some_and(|config| self.definitions.check(config, vm, text).is_ok())
            && former.as_ref().is_some_and(|former| uuid(former).is_none_or(|own| uuid(text) == Some(own)))
            && claims.is_none_or(|claims| self.disk_refusal(vm.name(), text, claims).is_none());
        let mut editor = self.edit_definitions();
        if !is_adopted {
            return editor.apply_found_definition(from, vm, version, Some(text), Default::default());
        }
        editor.set_definition(vm, text, &format!("libvirt on {}", editor.context.node_name(from)));
        if let Some(record) = editor.definitions.records.get_mut(vm) {
            record.found.remove(&from);
            record.before_edits = before_edits.or(former);
        }
    }

    /// A host reports the definition of a VM that was running before the cluster began to protect it.
    pub(in crate::state) fn apply_started_with(&mut self, from: NodeId, vm: &ServiceName, text: &DefinitionText) {
        let runs_there = self.services.get(vm).is_some_and(|record| record.phase == (Phase::Started { owner: from }));
        if runs_there && self.context.cluster().is_some_and(|config| self.definitions.check(config, vm, text).is_ok()) {
            self.services.definition_changed(vm, None, Some(text.clone()), false);
            self.services.refresh_on_hosts(vm);
        }
    }

    /// Whether the VM runs on this host, or ran there last and no other host is starting it.
    fn is_last_host(&self, host: NodeId, vm: &ServiceName) -> bool {
        self.services.get(vm).is_some_and(|record| {
            record.host_history.ran_on == Some(host) && record.phase.owner().is_none_or(|owner| owner == host)
        })
    }
}
