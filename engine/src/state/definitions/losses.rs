//! Keeps a change in libvirt that is waiting for a decision from costing newer work (invariant S15).
//!
//! Until an administrator adopts or reverts a change, the VM has two definitions, and they can drift apart in two ways:
//!
//! * The cluster gets a newer version. A change is a whole text, so adopting it would undo that version.
//! * The change replaces the image of a disk, and the VM boots from the old one. Adopting the change would then drop
//!   what the VM has written since.
//!
//! So a VM with such a replacement is started only to recover it. A request to restart it is refused here, while it
//! still runs. After it has been off on purpose, the libvirt agent refuses the start, because only a host can tell a
//! copy of the image from a snapshot of it, with which the VM may start. Where the drift cannot be prevented, the change
//! is marked, and `belay vm adopt` refuses it.

use super::{Definition, Definitions, FoundDefinition};
use crate::life::Phase;
use crate::state::State;
use belay_config::definition::{Comparison, ReplacedImage, differ_only_in_disks, replaced_image};
use belay_proto::entry::ServiceRequest;
use belay_proto::text::{clean, word};
use belay_proto::{DefinitionText, FeatureGate, Protocol, ReplayRule, ServiceName};
use serde::{Deserialize, Serialize};

/// What has happened since a change was made in libvirt. Not recorded before protocol 14.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Missed {
    /// The cluster's definition was changed in a way that this change lacks.
    pub version: bool,
    /// The VM was started without it.
    pub start: bool,
}

impl Missed {
    pub(super) fn is_nothing(&self) -> bool {
        *self == Self::default()
    }
}

impl Definition {
    /// What would be lost if this change were adopted, in words.
    pub(crate) fn lost_by(&self, change: &FoundDefinition) -> Option<String> {
        let replaced = if change.missed.start { self.image_replaced_by(change) } else { None };
        let writes = replaced.map(|replaced| {
            let ReplacedImage { old, new, .. } = &replaced;
            format!(
                "it {replaced}, but the VM has been started from {old} since. What it wrote there is missing in {new}, \
                 unless you have stopped the VM and copied the image again"
            )
        });
        let version = (change.missed.version && self.text.is_some()).then(|| {
            format!(
                "it was made to an older version of the definition, and would undo what version {} adds",
                self.version
            )
        });
        let losses: Vec<String> = writes.into_iter().chain(version).collect();
        (!losses.is_empty()).then(|| clean(&losses.join(". Besides, ")))
    }

    /// The undecided changes whose images a start must not ignore.
    ///
    /// A change no longer counts once the VM has been started from a newer version of the definition. If that version has
    /// moved a disk, the change still names the former image, and would seem to replace the present one by it.
    pub(crate) fn changes_that_hold_starts(&self) -> impl Iterator<Item = &FoundDefinition> {
        self.undecided().map(|(_, change)| change).filter(|change| !(change.missed.version && change.missed.start))
    }

    fn image_replaced_by(&self, change: &FoundDefinition) -> Option<ReplacedImage> {
        replaced_image(self.text.as_deref(), &self.disks, &change.text)
    }

    /// Marks the changes as outdated, after a new version has replaced `former`.
    pub(super) fn note_missed_version(&mut self, protocol: Protocol, former: Option<&DefinitionText>) {
        let has_only_other_images = |(former, text): (&DefinitionText, &DefinitionText)| {
            if protocol.has(FeatureGate::LayoutIsNoChange) {
                Comparison::WithoutImages.matches(former, text)
            } else {
                differ_only_in_disks(former, text)
            }
        };
        self.found.values_mut().for_each(|change| change.missed.version = true);
        // The changes that were set aside get the new disks, so they lack nothing if that is all.
        if !former.zip(self.text.as_ref()).is_some_and(has_only_other_images) {
            self.set_aside.iter_mut().for_each(|(_, change)| change.missed.version = true);
        }
    }
}

impl Definitions {
    /// Notes that a VM was started from the active definition.
    pub(in crate::state) fn note_missed_start(&mut self, vm: &ServiceName) {
        let Some(Definition { found, set_aside, .. }) = self.records.get_mut(vm) else { return };
        let changes = found.values_mut().chain(set_aside.iter_mut().map(|(_, change)| change));
        changes.for_each(|change| change.missed.start = true);
    }
}

impl State {
    /// Why a running VM must not be stopped and booted again on request: an undecided change replaces one of its images.
    pub(in crate::state) fn reboot_refusal(&self, request: &ServiceRequest) -> Option<String> {
        let (ServiceRequest::Restart { service: vm } | ServiceRequest::Relocate { service: vm, .. }) = request else {
            return None;
        };
        let runs = self.services.get(vm).is_some_and(|it| matches!(it.phase, Phase::Started { .. }) && !it.frozen);
        if !runs || !self.context.has(ReplayRule::LeftImagesHoldStarts) {
            return None;
        }
        let record = self.definitions.get(vm)?;
        let replaced = record.changes_that_hold_starts().find_map(|change| record.image_replaced_by(change))?;
        let name = word(vm.name());
        Some(clean(&format!(
            "it keeps running, because a change in libvirt {replaced}. First keep that change with belay vm adopt {name}, \
             or discard it with belay vm revert {name}"
        )))
    }
}

belay_proto::since! {
    struct Missed { V0_5: version, start; }
}
