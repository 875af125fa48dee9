//! Refuses to start a VM from an image that, according to a note, has been superseded by another one. A note is a
//! symlink beside the old image, which the agent writes when it sees a running VM switch images (see the parent
//! module).

use super::note::{Image, Note, Stamp, Successor};
use crate::paths::StorageProber;
use crate::qcow2::IMAGES_MAX;
use belay_config::definition::{Drive, Location, VmDefinition};
use belay_proto::local_state::LocalState;
use belay_proto::text::word;
use belay_system::file::as_root_or_owner;
use nix::libc::{O_DIRECTORY, O_NOFOLLOW, O_NONBLOCK};
use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// Fails if a disk that only this VM writes to is outdated, with a message that tells the administrator the options.
/// Optional disks and network disks are not checked.
///
/// `drives` are those of `vm`, with their volumes resolved. `cluster_copy` is what the cluster has recorded about the
/// VM's last run. `unswitched` names the disks of which it is certain that no block job has pivoted.
pub(crate) fn refuse_outdated(
    paths: &StorageProber,
    vm: &VmDefinition,
    drives: &[Drive],
    cluster_copy: &LocalState,
    unswitched: &[String],
) -> Result<(), String> {
    for drive in drives.iter().filter(|drive| drive.writable && !drive.shareable && !drive.optional) {
        let Location::Path(path) = &drive.location else { continue };
        let disk = vm.disks.iter().find(|disk| disk.target == drive.target);
        let known = disk.and_then(|disk| disk.known_in(&cluster_copy.disks));
        if known.is_some_and(|known| known.facts.chosen) {
            continue;
        }
        let image = read_own_image(paths, path).ok_or_else(|| format!("the storage of {path} does not answer"))?;
        let stamp = image.stamp;
        // `belay vm use-disk` only replaces one path by another, in a disk that the cluster knows.
        let can_choose = known.and_then(|known| known.now.as_ref()).is_some_and(|now| now.starts_with("file "));
        let target = known.map_or(&drive.target, |known| &known.target);
        let use_disk = |image: &str| format!("belay vm use-disk {} {} {}", word(&vm.name), word(target), word(image));
        let keep_own = if can_choose { use_disk(path) } else { format!("touch {}", word(path)) };
        let Some((successor, is_missing)) = last_successor(paths, vm, image) else {
            if let Some(stamp) = stamp
                && !unswitched.contains(&drive.target)
                && let Some(base) = committed_base(paths, vm, (path, stamp), cluster_copy)?
            {
                let to_base = if can_choose {
                    format!("run, with the format of that file: {} --format FORMAT", use_disk(base))
                } else {
                    "name that file in the VM's definition".to_owned()
                };
                return Err(format!(
                    "Belay cannot tell which image of disk {} is the newest: the backing file {base} was written after \
                     {path}, as by a block commit. If that commit has pivoted, {to_base}. If it was interrupted, or \
                     there was no commit of this image, run: {keep_own}",
                    drive.target,
                ));
            }
            continue;
        };
        if drives.iter().any(|other| other.writable && other.path() == Some(&successor.image)) {
            // The VM has the newer image too, so an administrator has added the old one as a further disk.
            continue;
        }
        let keep = match successor.format.as_str() {
            format @ ("qcow2" | "raw") if can_choose && successor.image.starts_with('/') => {
                format!("run: {} --format {format}", use_disk(&successor.image))
            }
            _ => "name it in the VM's definition".to_owned(),
        };
        return Err(format!(
            "disk {} is outdated: a note beside {path} says that the VM switched to {}{}. To keep the data written \
             since then, make sure that the newer image belongs to the VM, and {keep}. To go back to the old image and \
             lose that data, run: {keep_own}",
            drive.target,
            word(&successor.image),
            if is_missing { ", which is missing on this host" } else { "" },
        ));
    }
    Ok(())
}

/// Whether the note beside an image says that its VM went on with `successor`, and nothing has written to the image
/// since. It blocks if the storage hangs.
pub(crate) fn was_left_for(image: &Path, successor: &Path) -> bool {
    let Ok(Image { note: Some(note), stamp, .. }) = Image::at(image) else { return false };
    // A note can name any path, so compare only the file name, which needs no access to it.
    stamp == Some(note.stamp) && Path::new(&note.successor.image).file_name() == successor.file_name()
}

/// Finds a block commit that left no note, because no agent was running when it pivoted or the host died at that
/// moment. Returns a backing file of the VM's image that was written after both that image and the note that it got as
/// a backing file.
///
/// A commit that the loss of the host interrupted can look the same, and so can the deletion of a checkpoint, which
/// removes a bitmap from the backing files. The overlay is then the only complete image, so the agent cannot
/// choose.
fn committed_base<'a>(
    paths: &StorageProber,
    vm: &VmDefinition,
    (overlay, own): (&str, Stamp),
    cluster_copy: &'a LocalState,
) -> Result<Option<&'a str>, String> {
    // The claims list the backing files, so a VM without any needs no access to its storage here.
    let claims = cluster_copy.claims.as_deref();
    for path in
        claims.into_iter().flatten().filter(|it| !it.writes && it.path.starts_with('/')).map(|it| it.path.as_str())
    {
        // After a pivot, the lost host may hold an NFS delegation of this file, which blocks the read.
        let base = read_own_image(paths, path).ok_or_else(|| format!("the storage of {path} does not answer"))?;
        if let Image { note: Some(note), stamp: Some(now), .. } = base
            && note.successor.is_of(vm)
            && note.successor.image == overlay
            && note.stamp.inode == now.inode
            && now.written > note.stamp.written.max(own.written)
        {
            return Ok(Some(path));
        }
    }
    Ok(None)
}

/// Like [`read_image`], for an image that the VM is about to open.
///
/// An NFS client caches the absence of a note and the modification time of an image for up to a minute, which is longer
/// than a failover takes. Opening the note's directory and the image makes it ask the server.
fn read_own_image(paths: &StorageProber, path: &str) -> Option<Image> {
    let owned_path = PathBuf::from(path);
    let read = move || {
        let look = || Image::at(&owned_path).unwrap_or_default();
        let real = look().real;
        let open = |path: &Path, flags| {
            drop(as_root_or_owner(&real, || File::options().read(true).custom_flags(flags).open(path)));
        };
        real.parent().into_iter().for_each(|folder| open(folder, O_DIRECTORY));
        let image = look();
        if image.note.is_none() || image.stamp.is_none() {
            return image;
        }
        open(&image.real, O_NONBLOCK | O_NOFOLLOW);
        look()
    };
    paths.with_timeout(Path::new(path), read)
}

/// Returns `None` if the storage hangs. Any other error gives an empty `Image`, and is left for QEMU to report.
fn read_image(paths: &StorageProber, path: &str) -> Option<Image> {
    let owned_path = PathBuf::from(path);
    paths.with_timeout(Path::new(path), move || Image::at(&owned_path).unwrap_or_default())
}

/// Follows the notes from image to image. Returns the last successor and whether it is missing, or `None` if no note
/// blocks the start: the image has no valid note about this VM, or it is a copy whose successor is gone.
fn last_successor(paths: &StorageProber, vm: &VmDefinition, mut image: Image) -> Option<(Successor, bool)> {
    let is_original = image.note.as_ref()?.stamp.inode == image.stamp?.inode;
    let (mut last, mut seen) = (None, BTreeSet::from([image.real.clone()]));
    while seen.len() < IMAGES_MAX
        && let Some(note) = image.note.take().filter(|note| note.successor.is_of(vm))
    {
        let name = &note.successor.image;
        // The empty `Image` stands for a successor that cannot be examined: a network disk, or a file on storage that
        // hangs or fails. It does not count as missing, ends the chain, and has no modification time, so the note then
        // holds only if the old image has not been modified since.
        let next = if name.starts_with('/') { read_image(paths, name).unwrap_or_default() } else { Image::default() };
        if !still_holds(&note, &image, &next) || !seen.insert(next.real.clone()) {
            break;
        }
        (last, image) = (Some(note.successor), next);
    }
    // A missing successor blocks the start only for the original file, where it probably means that storage is not
    // mounted yet. A restored copy is different: backup tools copy an image, perhaps with its note, while the VM writes
    // to a temporary overlay, and that overlay is gone for good.
    (is_original || !image.is_missing).then_some((last?, image.is_missing))
}

/// Whether a note is still valid for the image.
///
/// If the image was modified after the note was written, it has been committed to, copied back or recreated, perhaps
/// while the VM was off. That invalidates the note, unless the successor was modified even later: QEMU may still write
/// to an image while it closes it.
fn still_holds(note: &Note, image: &Image, successor: &Image) -> bool {
    image.stamp.is_none_or(|now| {
        now.written == note.stamp.written || successor.stamp.is_some_and(|next| next.written > now.written)
    })
}
