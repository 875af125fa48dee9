//! Edits in libvirt of a VM whose definition is in a file.
//!
//! The file is read before such an edit is reported. If the cluster does not have its text, that is reported first, and
//! becomes a version. The edit is then compared with that version like any other, and takes effect. If the file has changed
//! too, an administrator has to choose.

use super::baseline::Baseline;
use super::disks::has;
use super::{Definitions, Next};
use belay_config::definition::{Comparison, VmDefinition, with_known_disks};
use belay_engine::work::{AssignedDefinition, AssignedFile};
use belay_proto::entry::EntryPayload;
use belay_proto::{DefinitionText, ServiceName};

/// The report that gives the cluster the text of a VM's file, or the reason why the cluster would not accept it.
pub(in crate::vm) fn report_of_file(vm: &ServiceName, text: &str) -> Result<EntryPayload, String> {
    if text.len() > DefinitionText::MAX_BYTES {
        return Err(format!("its file has {} bytes, and {} are allowed", text.len(), DefinitionText::MAX_BYTES));
    }
    VmDefinition::read_of(vm.name(), text).map_err(|error| format!("its file is not valid: {error}"))?;
    Ok(EntryPayload::FileRead { vm: vm.clone(), text: text.into() })
}

impl Definitions {
    /// The step towards reporting an edit, which for a VM with a file begins with that file.
    pub(super) fn report_edit(&mut self, vm: &ServiceName, stored: &AssignedDefinition, news: EntryPayload) -> Next {
        match &stored.file {
            Some(AssignedFile { source: Some(source), .. }) => {
                self.edit_after_file = Some(news);
                Next::ReadFile(vm.clone(), source.clone())
            }
            // libvirt's own file has the edit already, so the version before it is what libvirt had then.
            Some(AssignedFile { source: None, text: None }) => {
                let former = self.unchanged(vm).and_then(|text| report_of_file(vm, text).ok());
                Next::Report(former.unwrap_or(news))
            }
            _ => self.with_check_of_new_disks(stored, news),
        }
    }

    /// Continues with the text of the file.
    pub(super) fn after_file(&mut self, vm: &ServiceName, file: Result<String, String>, news: EntryPayload) -> Next {
        let Some(stored) = self.stored(vm).cloned() else { return Next::Nothing };
        let is_new = |text: &String| match stored.file.as_ref().and_then(|file| file.text.as_deref()) {
            Some(known) => known != text,
            None => self.unchanged(vm).is_some_and(|unchanged| was_started_from(text, unchanged, &stored)),
        };
        match file.ok().filter(is_new).and_then(|text| report_of_file(vm, &text).ok()) {
            Some(report) => Next::Report(report),
            None if stored.in_file && self.drop_unless_edit(vm) => Next::Nothing,
            None => self.with_check_of_new_disks(&stored, news),
        }
    }
}

/// Whether the VM can have been started from this text, if libvirt had the definition `unchanged` before the edit.
fn was_started_from(file: &str, unchanged: &str, stored: &AssignedDefinition) -> bool {
    let known = stored.disks.as_deref().unwrap_or_default();
    let current = with_known_disks(file, known);
    let (Ok(current), Ok(before)) =
        (VmDefinition::read(current.as_deref().unwrap_or(file)), VmDefinition::read(unchanged))
    else {
        return false;
    };
    let mut writable = current.disks.iter().chain(&before.disks).filter(|disk| disk.writable);
    Comparison::HardwareWithoutDisks.matches(file, unchanged)
        && writable.all(|disk| match known.iter().find(|known| known.target == disk.target) {
            Some(known) => has(&current, known),
            None => current.disks.iter().all(|own| own.target != disk.target),
        })
}

/// The baseline once the cluster has stored the file, if libvirt had the definition `unchanged` before the edit.
pub(super) fn first_baseline(stored: &AssignedDefinition, unchanged: DefinitionText) -> Baseline {
    match &stored.text {
        Some(text) if Comparison::HardwareWithoutDisks.matches(text, &unchanged) => {
            Baseline::new(stored.version, text.clone(), Some(unchanged))
        }
        _ => Baseline::outdated(unchanged),
    }
}
