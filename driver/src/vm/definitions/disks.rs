//! Finds the changes to the disks of a running VM that its next start must have.
//!
//! A switch to another image always counts, because the old one is outdated (S15). A change that libvirt would forget
//! when the domain stops does not count if it is a read-only medium, or if the cluster adopts edits (L7).

use super::Definitions;
use belay_config::definition::{VmDefinition, disk_element, known_disks, temporary_media, with_drives_of};
use belay_engine::work::AssignedDefinition;
use belay_proto::agent::DomainDefinition;
use belay_proto::disks::{KnownDisk, KnownDisks};
use belay_proto::{DefinitionText, ServiceName};

impl Definitions {
    /// The disks of a VM that is running here, if they differ from what the cluster knows.
    ///
    /// This also takes temporary media out of `domain`, so that they are no change for an administrator to decide on.
    pub(super) fn changed_disks(
        &self,
        vm: &ServiceName,
        stored: &AssignedDefinition,
        domain: &mut DomainDefinition,
    ) -> Option<KnownDisks> {
        let (running, before) = (domain.running.clone()?, stored.disks.as_ref()?);
        let started_with = match stored.in_file {
            true => self.files.get(vm),
            false => Some(stored.started_with.as_ref().or(stored.text.as_ref())?),
        };
        let mut known = known_disks(started_with.map(|text| &**text), before, &running, &domain.disks)?;
        if known.iter().any(|disk| disk.was != disk.now) {
            let persistent = domain.persistent.as_deref();
            // After a plain `virsh migrate`, only the cluster has a definition for the next start.
            let media = persistent.or(stored.text.as_deref()).map(|next| temporary_media(next, &running));
            let media = media.unwrap_or_default();
            let next_start = persistent.and_then(|persistent| VmDefinition::read(persistent).ok());
            for disk in known.iter_mut().filter(|disk| disk.was != disk.now) {
                let is_persistent = next_start.as_ref().is_none_or(|next_start| has(next_start, disk));
                let is_plugged = disk.was.is_none() || disk.now.is_none();
                if media.contains(&disk.target) || stored.adopts_edits && is_plugged && !is_persistent {
                    (disk.was, disk.element) = (disk.now.clone(), None);
                } else if disk.element.is_some() {
                    let xml = if is_persistent { persistent.unwrap_or(&running) } else { &running };
                    disk.element = disk_element(xml, &disk.target).map(DefinitionText::from);
                }
            }
            known.retain(|disk| disk.was.is_some() || disk.now.is_some());
            if let Some(without) = started_with.and_then(|text| with_drives_of(text, &running, &media)) {
                domain.running = Some(without.into());
            }
        }
        (known != **before).then(|| known.into())
    }
}

/// Whether the definition has the disk as it is now, or lacks one that was detached.
pub(super) fn has(definition: &VmDefinition, disk: &KnownDisk) -> bool {
    let own = definition.disks.iter().find(|own| own.target == disk.target);
    own.map(|own| own.source.as_ref().map(ToString::to_string).unwrap_or_default()) == disk.now
}
