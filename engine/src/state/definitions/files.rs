//! Lets edits in libvirt take effect for a VM whose definition is in a file (`path` or `xmlfile`).
//!
//! Belay never writes that file. At the first edit, the cluster stores the file's text as a version, and the edit as the
//! next one. From then on it keeps the definition like any other, and remembers the file's text. Hosts read the file before
//! each start and each edit, and a new text there becomes the next version. The edits that it replaces are set aside.

use super::disks::{named, up_to_date};
use super::{DefinitionEditor, Definitions, FoundDefinition, check_text, in_cluster};
use belay_config::definition::{Comparison, disk_changes};
use belay_config::model::Service;
use belay_proto::{DefinitionText, NodeId, ServiceName};

impl Definitions {
    /// Whether a VM starts from the cluster's version, and not from a file.
    pub(crate) fn keeps(&self, name: &ServiceName, service: &Service) -> bool {
        in_cluster(service).is_some() || self.file(name).is_some()
    }

    /// The text that the file of an edited VM had when a host last read it.
    pub(crate) fn file(&self, name: &ServiceName) -> Option<&DefinitionText> {
        self.records.get(name)?.file.as_ref()
    }
}

impl DefinitionEditor<'_> {
    /// Makes the text of a VM's file the next version, with the disks that the VM has now (invariant S15).
    pub(in crate::state) fn apply_file(&mut self, from: NodeId, vm: &ServiceName, file: &DefinitionText) {
        if !self.has_file(vm) || check_text(vm, file).is_err() || self.definitions.file(vm) == Some(file) {
            return;
        }
        let record = self.definitions.records.entry(vm.clone()).or_default();
        let mut edited = None;
        let changes = match (record.file.replace(file.clone()), &record.text) {
            // Only its layout has changed, or this host has its own copy of the file.
            (Some(former), _) if Comparison::Whole.matches(&former, file) => return self.services.refresh_on_hosts(vm),
            (Some(former), Some(text)) => {
                edited = (former != *text && !Comparison::WithoutImages.matches(&former, text)).then(|| text.clone());
                disk_changes(&former, text).unwrap_or_default().into()
            }
            _ => record.disks.clone(),
        };
        record.disks = named(&record.disks);
        let text = up_to_date(self.context.protocol, file, &changes).unwrap_or_else(|| file.clone());
        if let Some(edited) = edited.filter(|edited| !Comparison::Whole.matches(edited, &text)) {
            let (differences, missed) = (String::new(), Default::default());
            let lost = FoundDefinition { text: edited, differences, reverted: false, missed, is_temporary: false };
            self.keep_lost_change(from, vm, lost);
        }
        self.set_definition(vm, &text, &format!("its file on {}", self.context.node_name(from)));
    }

    /// Gives a VM from a backup the text that its file had then.
    pub(super) fn restore_file(&mut self, vm: &ServiceName, file: Option<&DefinitionText>) {
        if self.has_file(vm) {
            self.definitions.records.entry(vm.clone()).or_default().file = file.cloned();
            self.services.refresh_on_hosts(vm);
        }
    }

    /// Whether `cluster.conf` names a file for this VM.
    pub(super) fn has_file(&self, vm: &ServiceName) -> bool {
        let service = self.context.cluster().and_then(|config| config.services.get(vm));
        service.is_some_and(|service| service.kind.vm().is_some() && in_cluster(service).is_none())
    }
}
