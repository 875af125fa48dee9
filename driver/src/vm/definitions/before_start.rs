//! Makes sure that the start of a VM that was off on purpose knows of all changes that were made to it in libvirt.
//!
//! A script may point a disk at another image and enable the VM in the same moment. The start could then overtake the
//! report of that edit, and boot the old image. So while libvirt has announced an edit that was not read yet, this host
//! neither starts the VM, nor answers the probe that precedes a start on another host. The wait ends with the answer to
//! one call, even a failed one. A recovery never waits.

use super::Definitions;
use belay_proto::{DefinitionText, ServiceName};

impl Definitions {
    /// Whether a start or probe of this VM has to wait for its comparison, which then goes before all others.
    pub(in crate::vm) fn holds_back(&mut self, vm: &ServiceName) -> bool {
        let stored = self.assignments.services.get(vm).and_then(|assigned| assigned.definition.as_ref());
        let is_unread = self.unread.contains(vm) || self.reads_edit && self.asked.as_ref() == Some(vm);
        let holds = is_unread && stored.is_some_and(|stored| stored.has_rested);
        if holds {
            self.held_back.insert(vm.clone());
        }
        holds
    }

    /// Forgets the jobs that were held back, so that the driver can ask again. Returns whether there were any.
    pub(in crate::vm) fn release(&mut self) -> bool {
        !std::mem::take(&mut self.held_back).is_empty()
    }

    /// The changes whose images a start must not ignore, including one whose report is still on its way.
    pub(in crate::vm) fn undecided(&self, vm: &ServiceName) -> Vec<DefinitionText> {
        let stored = self.assignments.services.get(vm).and_then(|assigned| assigned.definition.as_ref());
        let Some(stored) = stored.filter(|stored| stored.has_rested) else { return Vec::new() };
        let latest = self.changes.get(vm).and_then(|record| record.latest.as_ref());
        let unreported = latest.filter(|text| stored.found.as_ref() != Some(text));
        unreported.into_iter().chain(&stored.undecided).cloned().collect()
    }
}
