//! Reads the mount table, and resolves mount sources such as `UUID=…` to block devices.

use super::program::{Program, Runner};
use crate::child::tasks;
use crate::step::StepResult;
use belay_system::mounts::{Mount, Mounts};
use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

pub(crate) fn read() -> StepResult<Mounts> {
    Mounts::read().map_err(|error| format!("cannot read the table of mounts: {error}"))
}

/// Whether `mount` is a mount of this block device. btrfs and FUSE mounts have virtual device numbers, so the source is
/// compared too.
pub(crate) fn is_of(mount: &Mount, device: u64) -> bool {
    let named = || mount.source.starts_with("/dev/").then(|| block_device(&mount.source)).flatten();
    mount.device == device
        || named().is_some_and(|named| named == device || mount.kind == "btrfs" && share_btrfs(named, device))
}

/// Whether two devices belong to the same btrfs file system. The mount table names only one of its devices, which need
/// not be the one that was passed to `mount`.
fn share_btrfs(one: u64, other: u64) -> bool {
    use nix::sys::stat::{major, minor};
    let list = |folder: PathBuf| fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    list("/sys/fs/btrfs".into()).any(|file_system| {
        let numbers: Vec<String> =
            list(file_system.join("devices")).filter_map(|it| fs::read_to_string(it.join("dev")).ok()).collect();
        [one, other].iter().all(|it| numbers.contains(&format!("{}:{}\n", major(*it), minor(*it))))
    })
}

/// The device number of a block device. For a path outside of `/dev`, this may block on hung storage.
pub(crate) fn block_device(path: &str) -> Option<u64> {
    fs::metadata(path).ok().filter(|it| it.file_type().is_block_device()).map(|it| it.rdev())
}

/// The link that udev makes for `UUID=…` and the like.
fn udev_link(source: &str) -> Option<String> {
    let (tag, value) = source.split_once('=')?;
    let escape = |it: char| {
        let is_plain = !it.is_ascii() || it.is_ascii_alphanumeric() || "#+-.:=@_".contains(it);
        if is_plain { it.to_string() } else { format!("\\x{:02x}", u32::from(it)) }
    };
    let value: String = value.trim_matches('"').chars().map(escape).collect();
    ["UUID", "LABEL", "PARTUUID", "PARTLABEL"]
        .contains(&tag)
        .then(|| format!("/dev/disk/by-{}/{value}", tag.to_lowercase()))
}

/// Whether a source can only be a block device.
pub(crate) fn must_be_device(source: &str) -> bool {
    (source.starts_with("/dev/") && !source.starts_with("/dev/shm/")) || udev_link(source).is_some()
}

/// The path and the number of the block device that a source names. If udev has no link for a UUID or label, this runs
/// `findfs`, which may read all disks.
pub(crate) fn find_device(source: &str, runner: &Runner) -> StepResult<Option<(String, u64)>> {
    let path = match udev_link(source) {
        Some(link) if block_device(&link).is_some() => link,
        Some(_) => match runner.run(Program::new(&["findfs", source]))?.success() {
            Ok(found) => found.trim().to_owned(),
            Err(_) => return Ok(None),
        },
        None => source.to_owned(),
    };
    let number = match path.as_str() {
        path if path.starts_with("/dev/") => block_device(path),
        path if path.starts_with('/') => runner.output(&[tasks::DEVICE, path])?.trim().parse().ok(),
        _ => None,
    };
    Ok(number.map(|number| (path, number)))
}

/// Like `find_device`, but trusts udev's links, so it scans disks only on a host without udev.
pub(crate) fn known_device(source: &str, runner: &Runner) -> Option<u64> {
    match udev_link(source) {
        Some(link) if Path::new("/run/udev/control").exists() => block_device(&link),
        None if source.starts_with("/dev/") => block_device(source),
        _ => runner.ensure_nothing_stuck().and_then(|()| find_device(source, runner)).ok()?.map(|(_, number)| number),
    }
}
