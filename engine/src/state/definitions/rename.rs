//! Renaming a VM: a configuration change removes a disabled VM and adds a definition with the same UUID.
//!
//! That is the same VM, so it keeps its disks, its TPM state and everything else that the cluster knows about it
//! (invariant S15).

use super::{Definition, State};
use crate::life::Phase;
use crate::state::journal::Cause;
use crate::state::services::record::ServiceRecord;
use belay_config::definition::VmDefinition;
use belay_proto::history::EventName;
use belay_proto::local_state::{LocalStateItem, Part};
use belay_proto::{DefinitionText, ServiceName};
use std::collections::BTreeMap;

/// A VM's state under its old name, captured before the new configuration drops it.
pub(in crate::state) struct Rename {
    old: ServiceName,
    new: ServiceName,
    record: ServiceRecord,
    definition: Definition,
    carried: BTreeMap<Part, LocalStateItem>,
}

impl Rename {
    pub(in crate::state) fn refusal(&self) -> Option<String> {
        let old = &self.old;
        self.record
            .host_history
            .saved_on
            .map(|_| format!("{old} has a saved state, so libvirt cannot rename it: enable and disable it first"))
    }
}

impl State {
    /// The VMs that these definitions would rename. If the old name remains in the configuration, `renamed::refusal`
    /// rejects the change.
    pub(in crate::state) fn renames(&self, definitions: &BTreeMap<ServiceName, DefinitionText>) -> Vec<Rename> {
        let added = definitions.iter().filter(|(vm, _)| !self.services.contains_key(vm));
        let added: BTreeMap<_, _> =
            added.filter_map(|(vm, text)| Some((VmDefinition::read(text).ok()?.uuid?, vm))).collect();
        let disabled = self.services.iter().filter(|(_, record)| record.phase == Phase::Disabled);
        let renames = disabled.filter_map(|(old, record)| {
            let new = (*added.get(record.uuid.as_ref()?)?).clone();
            let definition = self.definitions.get(old).cloned().unwrap_or_default();
            Some(Rename {
                old: old.clone(),
                new,
                record: record.clone(),
                definition,
                carried: self.local_state.of(old),
            })
        });
        renames.collect()
    }

    /// Moves the captured state to the new name, after the new configuration has taken effect.
    pub(in crate::state) fn finish_rename(&mut self, by: &str, rename: Rename) {
        let Rename { old, new, record, definition, carried } = rename;
        let note = format!("{by} renamed it from {old}; it stays disabled");
        let own = self.definitions.records.entry(new.clone()).or_default();
        (own.disks, own.choices, own.former_name) = (definition.disks, definition.choices, Some(old));
        self.local_state.inherit(&new, carried);
        self.services.inherit(&new, &record);
        self.change(&new, |service| service.note(EventName::NameChanged, note, Cause::Before));
    }
}
