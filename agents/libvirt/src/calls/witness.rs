//! Keeps VMs off the block device of the witness, where heartbeats would overwrite the guest's data.
//!
//! This needs no disk claim in the cluster's state. The witness has the same path on all hosts, so each host can compare
//! the devices themselves. That also works for a device without a WWID, for which there is no claim.

use super::context::Context;
use crate::lookup;
use crate::paths::StorageProber;
use crate::threads::spawn;
use belay_config::definition::{Drive, VmDefinition};
use belay_proto::check::{Finding, FindingKind, Found};
use belay_proto::local_state::LocalState;
use belay_system::device::overlap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

/// How long the check of a host looks at its domains.
const WITHIN: Duration = Duration::from_secs(8);

/// Describes the first of these images that is on the witness's device. An image whose storage does not answer is not,
/// so that this check keeps no VM down in doubt.
pub(super) fn conflict<'a>(
    paths: &StorageProber,
    device: &str,
    drives: impl IntoIterator<Item = &'a Drive>,
) -> Option<String> {
    let overlaps = |path: &str| {
        let (image, device) = (PathBuf::from(path), PathBuf::from(device));
        paths.with_timeout(Path::new(path), move || overlap(&image, &device)) == Some(true)
    };
    let Drive { target, .. } = drives.into_iter().find(|drive| drive.location.is_on(device, overlaps))?;
    Some(format!(
        "its disk {target} is on the witness {device}, where heartbeats overwrite the guest's data. Give the VM another \
         disk, or move the witness with: belay witness init PATH"
    ))
}

/// Refuses a start with a new disk on the witness's device. A VM that has last run with that disk still starts, because
/// it must not lose its failover to a conflict that an earlier release has allowed. [`findings`] reports it.
pub(super) fn refuse_start(
    paths: &StorageProber,
    definition: &VmDefinition,
    drives: &[Drive],
    cluster_copy: &LocalState,
) -> Result<(), String> {
    let is_new = |drive: &&Drive| {
        let disk = definition.disks.iter().find(|disk| disk.target == drive.target);
        let source = disk.and_then(|disk| disk.source.as_ref()).map(ToString::to_string);
        source.is_none() || cluster_copy.disks.iter().all(|known| known.now != source)
    };
    let found = cluster_copy.witness.as_ref().and_then(|device| conflict(paths, device, drives.iter().filter(is_new)));
    found.map_or(Ok(()), Err)
}

/// The domains of this host's libvirt that have a disk on the witness's device, whether or not they are running and
/// protected. If libvirt hangs, it returns those that it has found in time.
pub(super) fn findings(context: &Context, device: &str) -> Vec<Found> {
    let (link, paths, device) = (Arc::clone(&context.link), context.claim_paths.clone(), device.to_owned());
    let (sender, found) = mpsc::channel();
    spawn("check", move || {
        let Ok(connection) = link.connection(WITHIN) else { return };
        let connect = connection.connect();
        for domain in connect.list_all_domains(0).unwrap_or_default() {
            // Some versions of libvirt block on queries about the target of a migration, which is paused.
            if domain.state().is_ok_and(|(state, _)| state.to_raw() != virt_sys::VIR_DOMAIN_PAUSED)
                && let (Ok(name), Ok(xml)) = (domain.name(), domain.xml_desc(0))
                && let Some(text) = conflict(&paths, &device, &lookup::resolved(connect, Drive::all(&xml)))
            {
                let _ = sender.send(Found::new(Finding::new(FindingKind::Conflict, text), vec![name]));
            }
        }
    });
    let until = Instant::now() + WITHIN;
    std::iter::from_fn(|| found.recv_timeout(until.saturating_duration_since(Instant::now())).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ceph_image_is_the_witness_also_if_qemu_opens_it_without_mapping_it() {
        let is_refused = |name: &str| {
            let disk = format!("<disk type='network'><source protocol='rbd' name='{name}'/></disk>");
            let drives = Drive::all(&format!("<domain><devices>{disk}</devices></domain>"));
            conflict(&StorageProber::default(), "/dev/rbd/vms/witness", &drives).is_some()
        };
        assert_eq!(["vms/witness", "vms/db1", "other/witness"].map(is_refused), [true, false, false]);
    }
}
