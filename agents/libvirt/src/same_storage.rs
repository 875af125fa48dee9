//! Storage identity: verifies that a host sees the very storage that a VM used last, and not another one at the same
//! path.
//!
//! For example, an old copy of a disk may lie in the directory on which the shared storage should have been mounted. A
//! VM that started from it would run with outdated data.
//!
//! An image file is identified by a marker in its directory, `.belay-storage`, which holds a random id. Copying the
//! directory may copy the marker too, so the marker's inode number is part of the identity on file systems that show
//! the same number on all hosts. A block device is identified by its device-mapper UUID (LVM) or its WWID.
//!
//! The marker is a dangling symlink whose target is the id. A symlink is created atomically with its content, so two
//! hosts that race to create it agree on one id, and libvirt's storage pools do not list it as a volume.

use crate::paths::StorageProber;
use belay_system::device;
use belay_system::file::as_root_or_owner;
use nix::sys::statfs::{FsType, statfs};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileTypeExt, MetadataExt, symlink};
use std::path::Path;

const MARKER: &str = ".belay-storage";

/// The `statfs` types of the shared file systems on which a file has the same inode number on all hosts. With others,
/// such as FUSE, each host may number the files itself.
const SAME_INODES: [FsType; 4] = [
    FsType(0x6969),      // NFS
    FsType(0x00c3_6400), // CephFS
    FsType(0x0116_1970), // GFS2
    FsType(0x7461_636f), // OCFS2
];

/// The `statfs` types of local file systems, which only one host mounts at a time.
const LOCAL: [FsType; 6] = [
    FsType(0xef53),      // ext4
    FsType(0x5846_5342), // XFS
    FsType(0x9123_683e), // Btrfs
    FsType(0x2fc1_2fc1), // ZFS
    FsType(0x0102_1994), // tmpfs
    FsType(0x794c_7630), // overlayfs
];

/// Returns the cluster-wide identity of the storage of an image file or block device. Returns `None` if there is none:
/// the directory is not writable, the device reports no id, or the storage does not respond.
///
/// Creates the marker if the directory has none. So call this on the host where the VM runs, and [`check`] on the
/// others.
pub(crate) fn identity(paths: &StorageProber, disk: &Path) -> Option<String> {
    let path = disk.to_owned();
    paths.with_timeout(disk, move || as_root_or_owner(&path, || storage_of(&path, true)))?.ok()?
}

/// Like `identity`, for one of libvirt's own files or directories. Returns `None` on a local file system, because hosts
/// that were cloned from one another would appear to share it.
pub(crate) fn shared_identity(paths: &StorageProber, path: &Path) -> Option<String> {
    let folder = path.parent()?.to_owned();
    let kind = paths.with_timeout(path, move || Some(statfs(&folder).ok()?.filesystem_type()))??;
    if LOCAL.contains(&kind) { None } else { identity(paths, path) }
}

/// Checks that a disk lies on the storage with this identity, and changes nothing.
///
/// # Errors
/// What is wrong, and what to do about it. The text names neither the VM nor the host.
pub(crate) fn check(paths: &StorageProber, disk: &Path, identity: &str) -> Result<(), String> {
    let path = disk.to_owned();
    let found = paths.with_timeout(disk, move || as_root_or_owner(&path, || storage_of(&path, false)));
    let (place, what, connect) = match disk.parent() {
        Some(folder) if !disk.starts_with("/dev") => (folder, "storage", "mount"),
        _ => (disk, "device", "connect"),
    };
    let (disk, place) = (disk.display(), place.display());
    let last = format!("the {what} that the VM used last");
    let id = |identity: &str| identity.split_once(" inode ").map(|(id, _)| id.to_owned());
    Err(match found {
        Some(Ok(Some(found))) if found == identity => return Ok(()),
        Some(Ok(Some(found))) if id(&found).is_some() && id(&found) == id(identity) => {
            format!("{place} is only a copy of {last}: {connect} that {what} here")
        }
        Some(Ok(_)) => format!("{place} is not {last}: {connect} that {what} here"),
        Some(Err(error)) if error.kind() == ErrorKind::NotFound => {
            format!("{disk} does not exist here: {connect} {last}")
        }
        Some(Err(error)) => format!("cannot find out whether {place} is {last}: {error}"),
        None => format!("the {what} of {disk} does not answer"),
    })
}

/// The id under which all hosts know the same image or device ([`belay_proto::disk_claims::DiskClaim::id`]). Changes
/// nothing, but may hang, so call it through [`StorageProber::with_timeout`].
///
/// If two different disks had the same id, a VM could not fail over. So when in doubt, the ids differ.
pub(crate) fn image_id(disk: &Path) -> io::Result<Option<String>> {
    as_root_or_owner(disk, || {
        let real = disk.canonicalize()?;
        let (kind, storage) = (real.metadata()?.file_type(), storage_of(&real, false).ok().flatten());
        Ok(if kind.is_block_device() {
            device_id(storage, &disk.to_string_lossy()).map(|id| format!("device {id}"))
        } else if !kind.is_file() {
            None
        } else if LOCAL.contains(&statfs(&real)?.filesystem_type()) {
            // On a local file system, the same path is a different file on each host, so add the marker. The marker
            // alone would not do, because a snapshot or a clone of the file system has it too.
            storage.map(|marker| format!("{} on {marker}", path_id(&real)))
        } else {
            Some(path_id(&real))
        })
    })
}

/// The id of a file whose path refers to the same file on all hosts.
pub(crate) fn path_id(path: &Path) -> String {
    format!("file {}", path.display())
}

/// The id of a block device, from the identity that it reports and from its name in the definition.
fn device_id(identity: Option<String>, name: &str) -> Option<String> {
    match identity {
        Some(identity) if !device::is_unique(&identity) => Some(format!("{identity} as {name}")),
        // DRBD and `/dev/rbd/` names mean the same device on all hosts. Other names, such as `/dev/rbd0` or
        // `/dev/zvol/vms/db1`, can be a different device on each host.
        None if name.starts_with("/dev/drbd") || name.starts_with("/dev/rbd/") => Some(name.to_owned()),
        identity => identity,
    }
}

fn storage_of(disk: &Path, create: bool) -> io::Result<Option<String>> {
    let disk = disk.canonicalize()?;
    let metadata = disk.metadata()?;
    if metadata.file_type().is_block_device() {
        return Ok(device::identity(&device::in_sysfs(metadata.rdev())));
    }
    match disk.parent() {
        Some(folder) if metadata.is_file() || metadata.is_dir() => marker(folder, create),
        _ => Ok(None),
    }
}

fn marker(folder: &Path, create: bool) -> io::Result<Option<String>> {
    let path = folder.join(MARKER);
    // An NFS client may cache the absence of the marker for a minute. Opening the directory makes it revalidate that
    // with the server.
    let opened = File::open(folder);
    let mut id = fs::read_link(&path);
    if create && id.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound) {
        let new = fs::read_to_string("/proc/sys/kernel/random/uuid")?;
        match symlink(new.trim(), &path) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
            // Read the link back in either case, because another host may have won the race to create it.
            _ => id = fs::read_link(&path),
        }
        // Sync the directory. If a power failure lost the marker, the storage would no longer be recognised.
        opened?.sync_all()?;
    }
    let id = match id {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        id => id?.display().to_string(),
    };
    let kind = statfs(folder)?.filesystem_type();
    let same_inodes = SAME_INODES.contains(&kind) || LOCAL.contains(&kind);
    Ok(Some(if same_inodes { format!("{id} inode {}", path.symlink_metadata()?.ino()) } else { id }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::unistd::{Uid, setfsuid};
    use std::path::PathBuf;
    use std::thread;
    use std::time::Duration;

    fn image_in(folder: &Path) -> PathBuf {
        let image = folder.join("web1.img");
        fs::write(&image, "data").expect("an image");
        image
    }

    #[test]
    fn different_devices_do_not_get_the_same_id() {
        let are_same = |wwid: Option<&str>, names: [&str; 2]| {
            let [one, other] = names.map(|name| device_id(wwid.map(str::to_owned), name));
            one.is_some() && one == other
        };
        assert!(are_same(Some("naa.6001405a1b2c3d4e"), ["/dev/sdb", "/dev/mapper/db1"]));
        assert!(are_same(None, ["/dev/drbd/by-res/a/0"; 2]));
        assert!(!are_same(
            Some("naa.60000000000000000e00000000010001"),
            ["/dev/disk/by-path/a", "/dev/disk/by-path/b"]
        ));
        assert!(!are_same(None, ["/dev/drbd/by-res/a/0", "/dev/drbd/by-res/b/0"]));
        assert!(!are_same(None, ["/dev/zvol/vms/db1"; 2]));
    }

    #[test]
    fn only_the_storage_that_the_vm_used_is_accepted() {
        let [shared, other] = [(), ()].map(|()| tempfile::tempdir().expect("a folder"));
        let (paths, image) = (StorageProber::default(), image_in(shared.path()));
        let identity = identity(&paths, &image).expect("a folder that can be written to");
        assert_eq!(check(&paths, &image, &identity), Ok(()));
        assert_eq!(super::identity(&paths, &image).as_ref(), Some(&identity), "it stays");
        let link = other.path().join("link.img");
        symlink(&image, &link).expect("a link");
        assert_eq!(check(&paths, &link, &identity), Ok(()), "what counts is the image's own folder");

        let refused = |image: &Path, text: &str| {
            let error = check(&paths, image, &identity).expect_err("another storage");
            assert!(error.contains(text), "{error}");
        };
        let forgotten = image_in(other.path());
        refused(&forgotten, "is not the storage that the VM used last: mount that storage here");
        assert!(!other.path().join(MARKER).exists(), "a check changes nothing");
        let id = fs::read_link(shared.path().join(MARKER)).expect("a marker");
        symlink(id, other.path().join(MARKER)).expect("a copy of the marker");
        refused(&forgotten, "is only a copy of the storage that");
        refused(&other.path().join("web2.img"), "web2.img does not exist here: mount the storage that");
    }

    #[test]
    fn hosts_that_create_the_marker_at_the_same_time_agree() {
        let folder = tempfile::tempdir().expect("a folder");
        let image = image_in(folder.path());
        let hosts: Vec<_> = (0..16)
            .map(|_| {
                let image = image.clone();
                thread::spawn(move || identity(&StorageProber::default(), &image))
            })
            .collect();
        let mut found: Vec<_> = hosts.into_iter().map(|host| host.join().expect("an answer")).collect();
        found.dedup();
        assert!(matches!(found.as_slice(), [Some(_)]), "{found:?}");
    }

    #[test]
    fn what_cannot_be_marked_has_no_identity() {
        let paths = StorageProber::default();
        assert_eq!(identity(&paths, Path::new("/proc/version")), None, "nothing can be created there");
        assert_eq!(identity(&paths, Path::new("/dev/null")), None);
        assert_eq!(identity(&paths, Path::new("/")), None);
    }

    #[test]
    #[ignore = "needs root"]
    fn the_owner_of_the_folder_creates_the_marker_where_root_may_not() {
        let folder = tempfile::tempdir().expect("a folder");
        let image = image_in(folder.path());
        std::os::unix::fs::chown(folder.path(), Some(64055), Some(64055)).expect("this test needs root");
        let looks = thread::spawn(move || {
            // As an NFS server with `root_squash` sees root.
            setfsuid(Uid::from_raw(65534));
            assert!(storage_of(&image, true).is_err());
            as_root_or_owner(&image, || storage_of(&image, true))
        });
        assert!(matches!(looks.join().expect("an answer"), Ok(Some(_))));
    }

    #[test]
    fn storage_that_hangs_is_not_accepted() {
        let (paths, disk) = (StorageProber::default(), Path::new("/hung/web1.img"));
        assert_eq!(paths.with_timeout(disk, || thread::sleep(Duration::from_secs(3600))), None);
        assert_eq!(identity(&paths, disk), None);
        assert_eq!(check(&paths, disk, "1"), Err("the storage of /hung/web1.img does not answer".to_owned()));
    }
}
