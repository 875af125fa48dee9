//! Which storage can hold a witness. All hosts must see each other's writes there, also while one of them is dead.

use crate::file::{fault_of, is_device};
use belay_proto::witness::Fault;
use belay_system::mounts::{Mount, Mounts};
use std::fs;
use std::path::Path;

/// File systems that may be shared through a server. FUSE includes GlusterFS, but also local ones. Whether hosts really
/// see each other's writes shows only when they try.
const SERVED: [&str; 8] = ["nfs", "nfs4", "cifs", "smb3", "fuse", "virtiofs", "9p", "beegfs"];
/// File systems on which a read can wait for a lock of the dead host, which is released only after its fencing.
const LOCKING: [&str; 5] = ["gfs2", "ocfs2", "ceph", "gpfs", "lustre"];
const DRBD_MAJOR: u64 = 147;
/// The bit of `exclusive-lock` in the features of an RBD image.
const RBD_EXCLUSIVE_LOCK: u64 = 1 << 2;

/// Why a directory or a device cannot hold a witness.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unsuitable {
    /// The directory is local.
    #[error("it is not on a shared file system, such as NFS. Mount that first, or use a small LUN or RBD image")]
    NotShared,
    /// It is on this cluster file system.
    #[error("on {0}, a read can wait for the locks of a dead host. Use a small LUN or RBD image on the same storage")]
    Locking(String),
    /// The mount is read-only.
    #[error("it is mounted read-only")]
    ReadOnly,
    /// The device is on DRBD.
    #[error("with DRBD, a host that is cut off writes only to its own copy, where no other host sees it")]
    Drbd,
    /// The RBD image has this feature.
    #[error(
        "with the feature exclusive-lock, only one host at a time can write. Create the image with: rbd create \
         POOL/belay-witness --size 8M --image-feature layering"
    )]
    ExclusiveLock,
    /// The NFS mount gives up on writes.
    #[error("it is mounted with soft, so a write that has failed may still land later. Mount it with hard")]
    Soft,
}

/// Checks the file system of a witness before it is opened. A device needs no check here.
pub fn check_mount(path: &str, votes: bool) -> Result<(), Fault> {
    if is_device(path) {
        return Ok(());
    }
    // Looking into the directory triggers an automounter.
    let _ = Path::new(path).join(".").metadata();
    let mounts = Mounts::read().map_err(|error| fault_of(&error))?;
    match shared_mount(&mounts, Path::new(path)) {
        Ok(mount) if votes && mount.options.iter().any(|option| ["soft", "softerr"].contains(&option.as_str())) => {
            Err(Fault::Fails(Unsuitable::Soft.to_string()))
        }
        Ok(_) => Ok(()),
        Err(Unsuitable::NotShared) => Err(Fault::NotMounted),
        Err(why) => Err(Fault::Fails(why.to_string())),
    }
}

/// The mount of a directory, whose path must not contain symbolic links.
pub fn shared_mount<'a>(mounts: &'a Mounts, directory: &Path) -> Result<&'a Mount, Unsuitable> {
    let mount = mounts.containing(directory).ok_or(Unsuitable::NotShared)?;
    if LOCKING.contains(&mount.kind.as_str()) || mount.source == "ceph-fuse" {
        Err(Unsuitable::Locking(mount.kind.replace("fuse", "ceph")))
    } else if !SERVED.contains(&mount.kind.as_str()) {
        Err(Unsuitable::NotShared)
    } else if mount.options.iter().any(|option| option == "ro") {
        Err(Unsuitable::ReadOnly)
    } else {
        Ok(mount)
    }
}

/// Checks the block device with this number, and those from which it is built.
pub fn check_device(number: u64) -> Result<(), Unsuitable> {
    check_in_sysfs(Path::new("/sys"), &belay_system::device::in_sysfs(number))
}

fn check_in_sysfs(sys: &Path, device: &Path) -> Result<(), Unsuitable> {
    let Ok(mut device) = device.canonicalize() else { return Ok(()) };
    if device.join("partition").exists() {
        device.pop();
    }
    let read = |file: &Path| fs::read_to_string(file).unwrap_or_default();
    if read(&device.join("dev")).starts_with(&format!("{DRBD_MAJOR}:")) {
        return Err(Unsuitable::Drbd);
    }
    if let Some(number) = device.file_name().and_then(|name| name.to_str()?.strip_prefix("rbd")) {
        let features = read(&sys.join("bus/rbd/devices").join(number).join("features"));
        if u64::from_str_radix(features.trim().trim_start_matches("0x"), 16)
            .is_ok_and(|it| it & RBD_EXCLUSIVE_LOCK != 0)
        {
            return Err(Unsuitable::ExclusiveLock);
        }
    }
    let mut below = fs::read_dir(device.join("slaves")).into_iter().flatten().flatten();
    below.try_for_each(|part| check_in_sysfs(sys, &part.path()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_writable_file_system_with_a_server_is_suitable() {
        let mounts = Mounts::parse(
            "1 0 8:1 / / rw - ext4 /dev/sda1 rw\n\
             2 1 0:40 / /nfs rw - nfs4 nas:/vms rw\n\
             3 1 0:41 / /iso ro - nfs4 nas:/iso ro\n\
             4 1 0:42 / /gfs rw - gfs2 /dev/sdb rw\n\
             5 1 0:43 / /cephfs rw - fuse.ceph-fuse ceph-fuse rw,user_id=0\n",
        );
        let point = |path| shared_mount(&mounts, Path::new(path)).map(|mount| mount.point.display().to_string());
        assert_eq!(point("/nfs/web1"), Ok("/nfs".to_owned()));
        assert_eq!(point("/nfs2"), Err(Unsuitable::NotShared));
        assert_eq!(point("/iso"), Err(Unsuitable::ReadOnly));
        assert_eq!(point("/gfs"), Err(Unsuitable::Locking("gfs2".to_owned())));
        assert_eq!(point("/cephfs"), Err(Unsuitable::Locking("ceph".to_owned())));
    }

    #[test]
    fn drbd_and_locked_rbd_images_are_refused_also_below_lvm() {
        let sys = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            let file = sys.path().join(name);
            fs::create_dir_all(file.parent().unwrap()).and_then(|()| fs::write(file, text)).unwrap();
        };
        write("dm-0/slaves/drbd0/dev", "147:0\n");
        write("rbd0/rbd0p1/partition", "1\n");
        write("bus/rbd/devices/0/features", "0x000000000000003d\n");
        write("rbd1/dev", "252:16\n");
        write("bus/rbd/devices/1/features", "0x0000000000000001\n");
        let check = |name| check_in_sysfs(sys.path(), &sys.path().join(name));
        assert_eq!(
            ["dm-0", "rbd0/rbd0p1", "rbd1"].map(check),
            [Err(Unsuitable::Drbd), Err(Unsuitable::ExclusiveLock), Ok(())]
        );
    }
}
