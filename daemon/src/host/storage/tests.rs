//! These tests use a directory as the host's root. `tests/machines/nfs` tests the same mistakes with a real kernel,
//! multipathd and iscsiadm.

use super::*;
use FindingKind::{AfterBoot, StorageLock, StorageSetting};
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

const IMAGE: &str = "<disk type='file'><source file='/vms/a.img'/><target dev='vda'/></disk>";

struct Host(Storage, #[expect(dead_code, reason = "removes the folder")] tempfile::TempDir);

impl Host {
    fn with_nfs(options: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mounts = format!(
            "1 0 8:1 / / rw - ext4 /dev/sda1 rw\n2 1 0:40 / /vms rw - nfs nas:/vms rw,{options}\n\
             3 1 0:41 / /backup rw - nfs nas:/backup rw,vers=3,soft\n4 1 253:1 / /gfs rw - gfs2 /dev/vg/lv rw"
        );
        Self(Storage::new(folder.path().to_owned(), Mounts::parse(&mounts)), folder)
    }

    /// The logical volume dm-1 lies on the map dm-0, whose path sdb is an iSCSI disk.
    fn with_san(map: &str, startup: &str) -> Self {
        let mut host = Self::with_nfs("vers=4.2");
        host.write("/sys/class/block/dm-0/dm/uuid", "mpath-36001\n");
        host.write("/sys/class/session7/sdb/sdb1/partition", "1\n");
        host.link("/sys/class/block/sdb1", "../session7/sdb/sdb1");
        host.link("/sys/class/session7/sdb/holders/dm-0", "../../../block/dm-0");
        host.link("/sys/class/block/dm-0/slaves/sdb", "../../../session7/sdb");
        host.link("/sys/class/block/dm-1/slaves/dm-0", "../../dm-0");
        host.link("/sys/dev/block/253:1", "../../class/block/dm-1");
        host.link("/dev/vg/lv", "../dm-1");
        let record = format!(
            "node.name = iqn.a\nnode.startup = {startup}\nnode.conn[0].address = fd00::1\nnode.conn[0].port = 3260"
        );
        host.0.outputs = BTreeMap::from([
            (belay_proto::text::command(&block::MAPS), Ok(format!("dm-9|off|2|0\n{map}\n"))),
            ("multipathd show config".into(), Ok("defaults {\n\tmax_polling_interval 20\n\tpolling_interval 5".into())),
            ("iscsiadm --mode session --sid 7 --op show".into(), Ok(record)),
        ]);
        host
    }

    fn place(&self, path: &str) -> PathBuf {
        fs::create_dir_all(self.0.file(path).parent().unwrap()).unwrap();
        self.0.file(path)
    }

    fn write(&self, path: &str, text: &str) {
        fs::write(self.place(path), text).unwrap();
    }

    fn link(&self, path: &str, target: &str) {
        std::os::unix::fs::symlink(target, self.place(path)).unwrap();
    }

    fn findings(&mut self, disk: &str) -> Vec<Finding> {
        self.0.findings(&format!("<domain><name>a</name><devices>{disk}</devices></domain>"), Span::seconds(60))
    }

    fn kinds(&mut self, disk: &str) -> Vec<FindingKind> {
        self.findings(disk).iter().map(|finding| finding.kind).collect()
    }

    fn text(&mut self, path: &str) -> String {
        let found = self.findings(&IMAGE.replace("/vms/a.img", path));
        found.into_iter().map(|finding| finding.text + &finding.fix.unwrap_or_default()).collect()
    }
}

#[test]
fn only_the_nfs_options_below_a_writable_disk_are_reported() {
    for (options, kinds) in [
        ("vers=4.2,hard,softreval,local_lock=none", &[][..]),
        ("vers=4.2,softerr", &[StorageSetting]),
        ("vers=3,soft,local_lock=flock", &[StorageSetting, StorageLock]),
        ("vers=3,hard,nolock,local_lock=all", &[]),
        ("vers=3,hard,local_lock=posix", &[]),
    ] {
        assert_eq!(Host::with_nfs(options).kinds(IMAGE), kinds, "{options}");
        assert_eq!(Host::with_nfs(options).kinds(&IMAGE.replace("<target", "<readonly/><target")), []);
    }
}

#[test]
fn a_mount_that_gives_up_at_boot_is_reported() {
    let mut host = Host::with_nfs("vers=4.2");
    for (line, gives_up) in [
        ("nas:/vms /vms/ nfs4 hard,_netdev 0 0", true),
        ("nas:/vms\t/vms nfs", true),
        ("nas:/vms /vms nfs retry=60", true),
        ("nas:/vms /vms nfs retry=60,x-systemd.mount-timeout=1h", false),
        ("nas:/vms /vms nfs bg", false),
        ("nas:/vms /vms nfs4 hard,x-systemd.automount", false),
        (" #nas:/vms /vms nfs4 hard", false),
        ("nas:/vm /vm nfs4 hard", false),
    ] {
        host.write("/etc/fstab", &format!("{line}\nnonsense\n/dev/sda1 / ext4 defaults 0 1"));
        assert_eq!(host.kinds(IMAGE), Vec::from_iter(gives_up.then_some(AfterBoot)), "{line}");
    }
}

#[test]
fn pools_and_links_are_followed_without_reading_the_mount() {
    let mut host = Host::with_nfs("vers=3");
    host.write("/etc/libvirt/storage/p.xml", "<pool type='dir'><target><path>/srv/images</path></target></pool>");
    host.link("/srv/images", "../vms");
    // A check that read the mount would follow this link away from it.
    host.link("/vms/a.img", "/local.img");
    let volume = "<disk type='volume'><source pool='p' volume='a.img'/><target dev='vda'/></disk>";
    assert_eq!(host.kinds(volume), [StorageLock]);
    host.link("/loop", "loop");
    assert_eq!(host.text("/loop/a.img"), "");
}

#[test]
fn multipath_must_queue_for_longer_than_the_storage_timeout() {
    for (map, expected) in [
        ("dm-0|-|2|0", "errors at once"),
        ("dm-0|off|2|0", "errors at once"),
        ("dm-0|12 chk|2|1 queue_if_no_path", "errors after 60 s"),
        ("dm-0|18 chk|2|1 queue_if_no_path", ""),
        ("dm-0|on|2|1 queue_if_no_path", ""),
        ("dm-0|off|0|0", ""),
        ("timeout", "were not checked"),
    ] {
        for path in ["/dev/vg/lv", "/gfs/a.img"] {
            let text = Host::with_san(map, "automatic").text(path);
            assert!(text.contains(expected) && text.is_empty() == expected.is_empty(), "{map}: {text}");
        }
    }
}

#[test]
fn a_disk_on_one_path_of_a_map_is_reported_with_the_name_of_the_map() {
    assert!(
        Host::with_san("", "onboot").text("/dev/sdb1").ends_with("use /dev/disk/by-id/dm-uuid-mpath-36001 instead")
    );
}

#[test]
fn a_manual_iscsi_login_is_reported_unless_a_pool_makes_it() {
    let mut host = Host::with_san("dm-0|on|2|1 queue_if_no_path", "manual");
    assert!(host.text("/dev/vg/lv").contains("--targetname iqn.a --portal '[fd00::1]:3260' --op update"));
    assert_eq!(host.kinds(IMAGE), []);
    host.write("/etc/libvirt/storage/p.xml", "<pool type='iscsi'><source><device path='iqn.a'/></source></pool>");
    assert_eq!(host.text("/dev/vg/lv"), "");
}

#[test]
fn a_writable_disk_that_ignores_flushes_is_found() {
    let mut host = Host::with_nfs("vers=4.2");
    let mut kinds = |more: &str| host.kinds(&IMAGE.replace("</disk>", &format!("{more}</disk>")));
    assert_eq!(kinds("<driver cache='unsafe'/>"), [FindingKind::UnsafeCache]);
    assert_eq!([kinds("<driver cache='writeback'/>"), kinds("<driver cache='unsafe'/><readonly/>")], [[]; 2]);
}
