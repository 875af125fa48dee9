//! Makes sure that a VM starts only from the disk images that it wrote to last (S15 in ARCHITECTURE.md).
//!
//! An external snapshot or a block job switches a disk to another image. Starting from the old one would lose all later
//! writes, and corrupt any overlay that is based on it. While the VM runs, `facts` reports what the cluster must know
//! about each disk. Before a start on any host, `check` refuses a writable disk if
//!
//! 1. it is on other storage than before (`same_storage`),
//! 2. a block job was ready to pivot, and nobody saw how it ended, so that either image may be the current one, or
//! 3. the directory has a newer overlay on top of it, as after a snapshot that the cluster did not hear of in time.
//!
//! An administrator overrides these checks by choosing an image with `belay vm use-disk`. `left_images` finds the other
//! switches that the cluster did not hear of, and `refuse_replaced` those that were made by editing the definition.

use super::faults::failed;
use crate::direct_read::read_block;
use crate::left_images::check::was_left_for;
use crate::paths::{ProbeResult, StorageProber};
use crate::qcow2::{header, is_based_on};
use crate::same_storage;
use belay_config::definition::{
    Backing, Disk, Image, VmDefinition, disk_changes, ready_block_jobs, replaced_image, with_confirmed_chains,
    with_known_disks,
};
use belay_proto::agent::Fault;
use belay_proto::disks::{DiskFacts, KnownDisk};
use belay_proto::local_state::LocalState;
use belay_proto::text::word;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};

/// For each disk of a running domain, the identity of its storage, and the image to which a block job is ready to
/// pivot.
pub(super) fn facts(paths: &StorageProber, running: &str) -> BTreeMap<String, DiskFacts> {
    let Ok(definition) = VmDefinition::read(running) else { return BTreeMap::new() };
    let mut jobs = ready_block_jobs(running);
    let facts = |disk: &Disk| {
        let storage = image(disk).and_then(|path| same_storage::identity(paths, path));
        let (becomes, format) = jobs.remove(&disk.target).unzip();
        DiskFacts { storage, becomes, becomes_format: format.flatten(), chosen: false }
    };
    let disks = definition.disks.iter().map(|disk| disk.target.clone());
    disks.zip(definition.disks.iter().map(facts)).filter(|(_, facts)| *facts != DiskFacts::default()).collect()
}

/// Describes each disk that exists here, but on other storage than the domain used last.
pub(super) fn on_other_storage(paths: &StorageProber, definition: &VmDefinition, known: &[KnownDisk]) -> Vec<String> {
    let other = |disk: &Disk| {
        let (path, facts) = (image(disk)?, &disk.known_in(known).filter(|known| !known.facts.chosen)?.facts);
        let owned_path = path.to_owned();
        // Skip missing disks, which another check reports.
        paths.with_timeout(path, move || owned_path.exists()).filter(|exists| *exists)?;
        same_storage::check(paths, path, facts.storage.as_ref()?).err()
    };
    definition.disks.iter().filter_map(other).collect()
}

/// Refuses a start if the disks are not those that the domain had last, or if they may not be the newest ones.
///
/// `unswitched` names the disks of which it is certain that no block job has pivoted.
pub(super) fn check(
    paths: &StorageProber,
    definition: &VmDefinition,
    cluster_copy: &LocalState,
    unswitched: &[String],
) -> Result<(), Fault> {
    // A guest can write a qcow2 header into its raw disk, which then looks like an overlay. So exclude all files that
    // are known to be disks, of this VM or of others.
    let own_disks = definition.disks.iter().filter_map(|disk| Some(disk.source.as_ref()?.name.clone()));
    let known_disk_files: Vec<String> = own_disks.chain(cluster_copy.beside.iter().cloned()).collect();
    for (disk, path) in definition.disks.iter().filter_map(|disk| Some((disk, image(disk)?))) {
        let known = disk.known_in(&cluster_copy.disks);
        let facts = known.map(|known| known.facts.clone()).unwrap_or_default();
        if facts.chosen {
            continue;
        }
        if let Some(storage) = &facts.storage {
            same_storage::check(paths, path, storage).map_err(failed)?;
        }
        let own = word(&path.display().to_string());
        let refuse_as_ambiguous = |known: &KnownDisk, other: &str, why: &str| {
            let (name, target) = (word(&definition.name), word(&known.target));
            Err(failed(format!(
                "Belay cannot tell which image of disk {target} is the newest: {why}. To keep the latest data, run: \
                 belay vm use-disk {name} {target} {other}. To go back to the other image and lose that data, run: \
                 belay vm use-disk {name} {target} {own}"
            )))
        };
        if let (Some(known), Some(other), false) = (known, &facts.becomes, unswitched.contains(&disk.target)) {
            let format = facts.becomes_format.as_ref().map(|format| format!(" --format {format}")).unwrap_or_default();
            let why =
                "its host or libvirt was lost while a block job or a snapshot was replacing one image with the other";
            return refuse_as_ambiguous(known, &format!("{}{format}", word(other)), why);
        }
        let (owned_path, prober, known_disk_files) = (path.to_owned(), paths.clone(), known_disk_files.clone());
        let newest = paths.with_timeout(path, move || newest_image(&prober, &owned_path, &known_disk_files));
        let Some(newer) = newest.ok_or_else(|| failed(format!("the storage of {} does not answer", path.display())))?
        else {
            continue;
        };
        let why = format!("{} is based on {} and was written later", newer.display(), path.display());
        return match known {
            Some(known) => {
                refuse_as_ambiguous(known, &format!("{} --format qcow2", word(&newer.display().to_string())), &why)
            }
            // The VM did not have this image in its last run, so `belay vm use-disk` has no record to change.
            None => Err(failed(format!(
                "{why}, so starting the VM from the older image would corrupt the newer one: name the newer image in \
                 the VM's definition. To give the newer image up instead, run: touch {own}"
            ))),
        };
    }
    Ok(())
}

/// Refuses to start a VM from an image that an undecided change in libvirt replaces. The administrator has probably
/// copied the image, and what the VM wrote to the old one would be lost when they adopt the change.
pub(super) fn refuse_replaced(name: &str, xml: &str, cluster_copy: &LocalState) -> Result<(), String> {
    let replaced = |changed| replaced_image(Some(xml), &cluster_copy.disks, changed);
    let Some(replaced) = cluster_copy.undecided.iter().find_map(|changed| replaced(changed)) else { return Ok(()) };
    let name = word(name);
    Err(format!(
        "a change in libvirt {replaced}. To start the VM from the new image, run: belay vm adopt {name}. To start it \
         from the old one, run: belay vm revert {name}"
    ))
}

/// Returns `xml` with any newer images that the local libvirt's `persistent` definition names. That covers a domain
/// that stopped on this host after a snapshot or a block commit, before the cluster heard of it.
pub(super) fn with_newer_disks(
    paths: &StorageProber,
    xml: &str,
    persistent: &str,
    last: &[KnownDisk],
) -> Option<String> {
    let mut known = disk_changes(xml, persistent)?;
    let file = |source: &Option<String>| source.as_ref()?.strip_prefix("file ").map(PathBuf::from);
    let is_chosen = |image: &Option<String>| last.iter().any(|disk| disk.now == *image && disk.facts.chosen);
    known.retain(|disk| match (file(&disk.was), file(&disk.now)) {
        _ if is_chosen(&disk.was) => false,
        (Some(was), Some(now)) => {
            let on = now.clone();
            let prober = paths.clone();
            let is_newer = move || is_based_on(&prober, &now, &was) || is_newer_base(&prober, &was, &now);
            paths.with_timeout(&on, is_newer).unwrap_or(false)
        }
        _ => false,
    });
    with_known_disks(xml, &known)
}

/// Returns `xml` without the backing images that the image headers contradict.
pub(super) fn with_present_chains(paths: &StorageProber, xml: &str) -> Option<String> {
    with_confirmed_chains(xml, |Image { path, format }| {
        // A guest can write a qcow2 header into its raw disk.
        if format != "qcow2" {
            return if format == "raw" { Backing::Nothing } else { Backing::Unknown };
        }
        let (path, owned_path) = (Path::new(path), PathBuf::from(path));
        let block = paths.with_timeout(path, move || read_block(&owned_path).ok()).flatten();
        let Some(header) = block.and_then(|block| header(&block)) else { return Backing::Unknown };
        match (header.backing_path(path), header.format) {
            _ if header.backing_file.is_none() => Backing::Nothing,
            (_, None) => Backing::Unknown,
            (Some(path), _) if matches!(paths.probe(&path), ProbeResult::Missing(_)) => Backing::Unknown,
            // The header says `luks` for what the definition calls a raw image with `<encryption>`.
            (Some(path), Some(format)) if format == "luks" => Backing::Local { path, format: "raw".to_owned() },
            (Some(path), Some(format)) => Backing::Local { path, format },
            (None, Some(_)) => Backing::Network,
        }
    })
}

/// The path of a disk, if it is a file or block device that is writable, and neither shareable nor optional.
fn image(disk: &Disk) -> Option<&Path> {
    if !disk.writable || disk.shareable || disk.optional {
        return None;
    }
    let source = disk.source.as_ref()?;
    ["file", "block"].contains(&source.kind.as_str()).then(|| Path::new(&source.name))
}

/// Follows the overlays in the disk's directory that are based on it and were modified later, and returns the topmost
/// one. Overlays that are older than their base are leftovers of earlier snapshots. Returns `None` too if the directory
/// cannot be read.
fn newest_image(paths: &StorageProber, disk: &Path, known_disk_files: &[String]) -> Option<PathBuf> {
    let of_others: BTreeSet<&OsStr> = known_disk_files.iter().filter_map(|file| Path::new(file).file_name()).collect();
    let (mut disk, mut newest) = (disk.canonicalize().ok()?, None);
    while let Some(newer) = newer_image(paths, &disk, &of_others).filter(|newer| newest.as_ref() != Some(newer)) {
        disk.clone_from(&newer);
        newest = Some(newer);
    }
    newest
}

fn newer_image(paths: &StorageProber, disk: &Path, of_others: &BTreeSet<&OsStr>) -> Option<PathBuf> {
    let metadata = disk.metadata().ok().filter(fs::Metadata::is_file)?;
    let written = metadata.modified().ok()?;
    let is_newer = |entry: &fs::DirEntry| {
        entry.metadata().is_ok_and(|other| other.is_file() && other.modified().is_ok_and(|at| at > written))
    };
    let mut newer = disk.parent()?.read_dir().ok()?.flatten().filter(is_newer).map(|entry| entry.path());
    newer.find(|path| {
        // After a commit, the overlay stays the newer file until the guest's next write.
        path.file_name().is_none_or(|name| !of_others.contains(name))
            && is_based_on(paths, path, disk)
            && !was_left_for(path, disk)
    })
}

/// Whether `base` is the backing file of `image` and was modified later, as it is after a block commit with a pivot.
fn is_newer_base(paths: &StorageProber, image: &Path, base: &Path) -> bool {
    let written = |path: &Path| path.metadata().and_then(|metadata| metadata.modified()).ok();
    is_based_on(paths, image, base) && written(base) > written(image)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;
    use std::time::{Duration, SystemTime};

    fn create(folder: &Path, name: &str, base: Option<&str>) -> PathBuf {
        let path = folder.join(name);
        let mut qemu_img = Command::new("qemu-img");
        qemu_img.args(["create", "-q", "-f", "qcow2"]).args(base.iter().flat_map(|base| ["-F", "qcow2", "-b", base]));
        assert!(qemu_img.arg(&path).arg("1M").status().expect("qemu-img runs").success());
        path
    }

    fn write(path: &Path, seconds: u64) {
        let at = SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_000_000 + seconds);
        fs::File::options().write(true).open(path).and_then(|file| file.set_modified(at)).expect("a time");
    }

    fn domain(disk: &Path) -> String {
        format!(
            "<domain><name>web1</name><devices><disk type='file'><source file='{}'/><target dev='vda'/></disk></devices></domain>",
            disk.display()
        )
    }

    fn checked(disk: &Path, facts: DiskFacts) -> Result<(), String> {
        checked_beside(disk, facts, &[])
    }

    fn checked_beside(disk: &Path, facts: DiskFacts, others: &[&Path]) -> Result<(), String> {
        let beside = others.iter().map(|path| path.display().to_string()).collect();
        checked_with(disk, &LocalState { beside, ..had(disk, facts) })
    }

    fn had(disk: &Path, facts: DiskFacts) -> LocalState {
        let source = Some(format!("file {}", disk.display()));
        let target = "vda".to_owned();
        let known = KnownDisk { target, was: source.clone(), now: source, element: None, format: None, facts };
        LocalState { disks: vec![known].into(), ..LocalState::default() }
    }

    fn checked_with(disk: &Path, had: &LocalState) -> Result<(), String> {
        let definition = VmDefinition::read(&domain(disk)).expect("a definition");
        check(&StorageProber::default(), &definition, had, &[]).map_err(|fault| fault.message)
    }

    #[test]
    #[ignore = "needs qemu-img"]
    fn a_start_waits_if_another_image_is_based_on_the_disk_and_newer() {
        let folder = tempfile::tempdir().expect("a folder");
        let (base, other) = (create(folder.path(), "a", None), create(folder.path(), "a.snap", Some("a")));
        create(folder.path(), "b", None);
        write(&base, 2);
        write(&other, 1);
        assert_eq!(checked(&base, DiskFacts::default()), Ok(()), "left over from an old snapshot");
        write(&other, 3);
        let error = checked(&base, DiskFacts::default()).expect_err("a newer image");
        let command = format!("belay vm use-disk web1 vda {}", other.display());
        assert!(error.contains(&command) && error.contains("is based on"), "{error}");
        let last_host = LocalState { ran_here: true, ..had(&base, DiskFacts::default()) };
        assert_eq!(checked_with(&base, &last_host), Err(error));
        assert_eq!(checked(&base, DiskFacts { chosen: true, ..DiskFacts::default() }), Ok(()));
        assert_eq!(
            checked_beside(&base, DiskFacts::default(), &[&other]),
            Ok(()),
            "the guest of another VM wrote that"
        );
        assert_eq!(checked(&other, DiskFacts::default()), Ok(()));
        let facts = DiskFacts {
            becomes: Some(base.display().to_string()),
            becomes_format: Some("raw".to_owned()),
            ..DiskFacts::default()
        };
        assert!(
            checked(&other, facts)
                .is_err_and(|error| error.contains("a block job") && error.contains("/a --format raw"))
        );
        assert!(
            checked_with(&base, &LocalState::default())
                .is_err_and(|error| error.contains("would corrupt the newer one")),
            "its first start"
        );
    }

    #[test]
    #[ignore = "needs qemu-img"]
    fn the_host_that_ran_a_domain_last_does_not_start_it_from_other_storage() {
        let folder = tempfile::tempdir().expect("a folder");
        let disk = create(folder.path(), "a", None);
        let storage = same_storage::identity(&StorageProber::default(), &disk);
        let had = LocalState { ran_here: true, ..had(&disk, DiskFacts { storage, ..DiskFacts::default() }) };
        assert_eq!(checked_with(&disk, &had), Ok(()));
        fs::remove_file(folder.path().join(".belay-storage")).expect("the marker");
        assert!(checked_with(&disk, &had).is_err_and(|error| error.contains("mount that storage here")));
    }

    #[test]
    #[ignore = "needs qemu-img"]
    fn a_start_gets_the_image_that_only_libvirt_knows() {
        let folder = tempfile::tempdir().expect("a folder");
        let (base, other) = (create(folder.path(), "a", None), create(folder.path(), "a.snap", Some("a")));
        let paths = StorageProber::default();
        write(&base, 1);
        write(&other, 2);
        let snapshot = with_newer_disks(&paths, &domain(&base), &domain(&other), &[]).expect("a newer image");
        assert!(snapshot.contains("a.snap"), "{snapshot}");
        assert_eq!(with_newer_disks(&paths, &domain(&other), &domain(&base), &[]), None, "an older one");
        write(&base, 3);
        assert!(
            with_newer_disks(&paths, &domain(&other), &domain(&base), &[]).is_some(),
            "the snapshot was written back"
        );
        let chain = "<backingStore type='file'><source file='a'><encryption format='luks'/></source></backingStore>";
        let encrypted = domain(&other).replace("<target", &format!("{chain}<target"));
        assert_eq!(with_newer_disks(&paths, &domain(&base), &encrypted, &[]), Some(encrypted), "with its secrets");
        let unrelated = create(folder.path(), "b", None);
        assert_eq!(with_newer_disks(&paths, &domain(&base), &domain(&unrelated), &[]), None);
    }
}
