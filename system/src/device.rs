//! Identifies block devices by what sysfs says about them. Nothing here reads a device.

use nix::sys::stat::{major, minor};
use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

/// The directory in sysfs of the block device with this number.
#[must_use]
pub fn in_sysfs(number: u64) -> PathBuf {
    format!("/sys/dev/block/{}:{}", major(number), minor(number)).into()
}

/// The identity of a block device, from its directory in sysfs.
#[must_use]
pub fn identity(folder: &Path) -> Option<String> {
    let folder = folder.canonicalize().ok()?;
    let read = |name: &str| {
        let text = fs::read_to_string(folder.join(name)).ok()?;
        Some(text.trim().to_owned()).filter(|text| !text.is_empty())
    };
    if let Some(number) = read("partition") {
        return Some(format!("{} part{number}", identity(folder.parent()?)?));
    }
    match read("dm/uuid") {
        // Use the identity of an underlying path, because another host may reach the same LUN through a single path,
        // without a multipath device.
        Some(uuid) if uuid.contains("mpath-") => {
            let path = fs::read_dir(folder.join("slaves")).ok()?.flatten().next()?;
            let whole = identity(&path.path())?;
            Some(uuid.split_once("-mpath-").map_or(whole.clone(), |(part, _)| format!("{whole} {part}")))
        }
        Some(uuid) => Some(uuid),
        None => read("wwid").or_else(|| read("device/wwid")),
    }
}

/// Whether an [`identity`] belongs to only one device.
#[must_use]
pub fn is_unique(identity: &str) -> bool {
    // By default, each tgt server numbers its LUNs in the same way. Some adapters report a placeholder for all their
    // disks.
    const NOT_UNIQUE: [&str; 5] =
        ["t10.IET", "naa.60000000000000000e", "naa.5000000000000", "naa.0000000000000000", "eui.0000000000000000"];
    !NOT_UNIQUE.iter().any(|prefix| identity.starts_with(prefix))
}

/// Whether both paths lead to block devices, and a write to one of them can change the other: they are the same device
/// or LUN, or one is a partition or a volume on the other. It hangs if a path leads through storage that hangs.
#[must_use]
pub fn overlap(one: &Path, other: &Path) -> bool {
    let number = |path: &Path| path.metadata().ok().filter(|it| it.file_type().is_block_device()).map(|it| it.rdev());
    let Some((one, other)) = number(one).zip(number(other)) else { return false };
    one == other || overlap_in_sysfs(&in_sysfs(one), &in_sysfs(other))
}

fn overlap_in_sysfs(one: &Path, other: &Path) -> bool {
    lies_on(one, other) || lies_on(other, one)
}

fn lies_on(upper: &Path, lower: &Path) -> bool {
    let (Ok(upper), Ok(lower)) = (upper.canonicalize(), lower.canonicalize()) else { return false };
    let whole = upper.join("partition").exists().then(|| upper.join(".."));
    let parts = fs::read_dir(upper.join("slaves")).into_iter().flatten().flatten().map(|part| part.path());
    upper == lower
        || identity(&upper).is_some_and(|id| is_unique(&id) && identity(&lower) == Some(id))
        || whole.into_iter().chain(parts).any(|below| lies_on(&below, &lower))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn a_device_has_the_same_identity_with_and_without_multipath() {
        let sys = tempfile::tempdir().expect("a folder");
        let write = |name: &str, text: &str| {
            let file = sys.path().join(name);
            fs::create_dir_all(file.parent().expect("a folder")).expect("a folder");
            fs::write(file, text).expect("a file");
        };
        write("sda/device/wwid", "naa.6001405\n");
        write("sda/sda2/partition", "2\n");
        write("nvme0n1/wwid", "eui.0025\n");
        write("dm-0/dm/uuid", "mpath-36001405\n");
        write("dm-1/dm/uuid", "part2-mpath-36001405\n");
        write("dm-2/dm/uuid", "LVM-abc\n");
        write("loop0/size", "0\n");
        for (device, path) in [("dm-0", "sda"), ("dm-1", "dm-0")] {
            fs::create_dir(sys.path().join(device).join("slaves")).expect("a folder");
            symlink(sys.path().join(path), sys.path().join(device).join("slaves").join(path)).expect("a link");
        }
        let found = ["sda", "dm-0", "sda/sda2", "dm-1", "nvme0n1", "dm-2", "loop0"]
            .map(|name| identity(&sys.path().join(name)).unwrap_or_default());
        let expected =
            ["naa.6001405", "naa.6001405", "naa.6001405 part2", "naa.6001405 part2", "eui.0025", "LVM-abc", ""];
        assert_eq!(found, expected);
    }

    #[test]
    fn a_device_overlaps_its_other_paths_and_what_lies_on_it_but_not_its_neighbours() {
        let sys = tempfile::tempdir().unwrap();
        let at = |name: &str| {
            let path = sys.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            path
        };
        let tgt = "t10.IET 00010001";
        for (file, text) in [
            ("sda/wwid", "naa.6001405a"),
            ("sda/sda1/partition", "1"),
            ("sda/sda2/partition", "2"),
            ("sdb/wwid", "naa.6001405a"),
            ("mpath/dm/uuid", "mpath-36001405a"),
            ("lv1/dm/uuid", "LVM-1"),
            ("lv2/dm/uuid", "LVM-2"),
            ("sdc/wwid", tgt),
            ("sdd/wwid", tgt),
        ] {
            fs::write(at(file), text).unwrap();
        }
        for (link, below) in
            [("mpath/slaves/sdb", "sdb"), ("lv1/slaves/sda1", "sda/sda1"), ("lv2/slaves/sda1", "sda/sda1")]
        {
            symlink(at(below), at(link)).unwrap();
        }
        let overlap = |(one, other)| overlap_in_sysfs(&at(one), &at(other));
        assert_eq!([("sda", "sdb"), ("sda", "mpath"), ("sdb", "sda/sda2"), ("lv1", "mpath")].map(overlap), [true; 4]);
        assert_eq!(
            [("lv1", "lv2"), ("sda/sda1", "sda/sda2"), ("lv1", "sda/sda2"), ("sdc", "sdd")].map(overlap),
            [false; 4]
        );
    }
}
