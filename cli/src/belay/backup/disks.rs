//! Lists the disks from which restored VMs would start, so that the administrator can confirm that they are current.
//!
//! A backup knows nothing of what happened after it was made. A VM may since have switched to a snapshot or a copy of
//! its disk, have gained another disk, or have been disabled or removed. Starting it from the saved disks would then
//! lose data, and would corrupt every newer image that uses them as its backing file (S15 in ARCHITECTURE.md). The
//! libvirt agent refuses an image next to which a host has recorded a successor, but not every such change leaves that
//! record.

use crate::shared::console::Console;
use crate::shared::times::to_the_second;
use belay_config::definition::{Disk, VmDefinition, with_known_disks};
use belay_proto::backup::{SavedCluster, SavedService};
use belay_proto::control::Status;
use belay_proto::{DefinitionText, ServiceName, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

/// The timeout for reading a file's modification time, because shared storage may hang.
const ANSWER_WITHIN: Duration = Duration::from_secs(20);

/// The writable disks of each VM. `None` means that its definition cannot be read now. It may still appear later, so
/// the VM needs a confirmation too.
pub(super) type Disks = BTreeMap<ServiceName, Option<Vec<Disk>>>;

/// The enabled VMs whose disks need a confirmation.
///
/// A VM that is already running in this cluster does not, because it is adopted with the disks that it has. `in_files`
/// has the definitions from `path` or `xmlfile`, which take precedence over the saved ones.
pub(super) fn to_confirm(
    saved: &SavedCluster,
    in_files: &BTreeMap<ServiceName, DefinitionText>,
    status: &Status,
) -> Disks {
    let online = status.members.iter().filter(|member| member.online);
    let running: BTreeSet<&str> = online.flat_map(|member| &member.unmanaged_vms).map(|vm| vm.name.as_str()).collect();
    let vms = saved
        .services
        .iter()
        .filter(|(name, vm)| vm.enabled && !name.is_resource_group() && !running.contains(name.name()));
    let disks = vms.map(|(name, vm)| (name.clone(), writable(vm, in_files.get(name))));
    disks.filter(|(_, disks)| disks.as_ref().is_none_or(|disks| !disks.is_empty())).collect()
}

fn writable(vm: &SavedService, in_file: Option<&DefinitionText>) -> Option<Vec<Disk>> {
    let text = in_file.or(vm.definition.as_ref())?;
    let definition = VmDefinition::read(with_known_disks(text, &vm.disks).as_deref().unwrap_or(text)).ok()?;
    Some(definition.disks.into_iter().filter(|disk| disk.writable && disk.source.is_some()).collect())
}

/// Lists each disk with its modification time, by which the administrator can recognise an image that its VM had
/// stopped using.
pub(super) fn preview(disks: &Disks, console: &Console) -> String {
    let sources = disks.values().flatten().flatten().filter_map(|disk| disk.source.as_ref());
    let written =
        last_writes(sources.filter(|source| source.kind == "file").map(|source| source.name.clone()).collect());
    let mut text = "\nThe VMs would start from these disks:\n".to_owned();
    for (vm, disks) in disks {
        if disks.is_none() {
            text += &format!("  {vm}  unknown, because its definition is missing\n");
        }
        for (target, source) in disks.iter().flatten().filter_map(|disk| Some((&disk.target, disk.source.as_ref()?))) {
            let when = match written.get(&source.name) {
                Some(Ok(time)) => format!("last written {}", to_the_second(Timestamp(*time), &console.zone)),
                Some(Err(error)) => error.to_string(),
                None => "last write unknown".to_owned(),
            };
            text += &format!("  {vm}  {target}  {}  ({when})\n", source.name);
        }
    }
    text + "The backup does not know about later snapshots, moved or attached disks, or VMs that were disabled or removed.\n\
            Suspect any image that was last written well before the cluster was lost. A start from an outdated image\n\
            ruins the newer ones that are based on it.\n"
}

/// The modification times of these files. The result ends before the first file whose storage hangs.
fn last_writes(files: Vec<String>) -> BTreeMap<String, std::io::Result<u64>> {
    let times = belay_system::until_stalled(ANSWER_WITHIN, move |sender| {
        for file in files {
            let time = belay_system::modified_ms(Path::new(&file));
            let _ = sender.send((file, time));
        }
    });
    times.into_iter().collect()
}
