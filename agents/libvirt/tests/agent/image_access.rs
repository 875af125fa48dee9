//! QEMU keeps its access to the images of a protected VM when root becomes their owner.

use crate::agent::wait_until;
use crate::embedded::Embedded;
use crate::guest::{Guest, with_disk};
use crate::libvirtd::{Host, path};
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

/// QEMU's user and group.
const NOBODY: u32 = 65534;

/// A host whose QEMU is unprivileged, with storage from FUSE.
struct Site {
    host: Host,
    bindfs: Child,
    /// The files as the server has them.
    served: PathBuf,
    mounted: PathBuf,
    _hypervisor: Embedded,
}

impl Site {
    fn new(options: &[&str]) -> Self {
        let hypervisor = Embedded::new();
        let settings = hypervisor.dir().join("root/etc/qemu.conf");
        let text = fs::read_to_string(&settings).expect("qemu.conf");
        // As on NFS, libvirt cannot store the former owner.
        let unprivileged = format!("\nuser = \"+{NOBODY}\"\ngroup = \"+{NOBODY}\"\nremember_owner = 0");
        fs::write(settings, text.replace("\nuser = \"root\"\ngroup = \"root\"", &unprivileged)).expect("qemu.conf");
        let [served, mounted] = ["served", "mounted"].map(|name| hypervisor.dir().join(name));
        fs::create_dir(&served).and_then(|()| fs::create_dir(&mounted)).expect("two folders");
        let host = Host::new(&hypervisor, "belay-a");
        let bindfs = host.inside("bindfs").args(options).args(["-f", path(&served), path(&mounted)]).spawn();
        let works = |program, arguments: [&str; 2]| host.inside(program).args(arguments).status().expect("it runs");
        wait_until("the storage", || works("mountpoint", ["-q", path(&mounted)]).success());
        assert!(works("mkdir", ["-p", "/run/belay/vms"]).success());
        Self { host, bindfs: bindfs.expect("bindfs runs"), served, mounted, _hypervisor: hypervisor }
    }

    /// Makes an image that only its owner may use, and returns its path on the host.
    fn image(&self, name: &str) -> PathBuf {
        let file = self.served.join(name);
        fs::rename(Guest::Idle.disk(&self.served), &file).expect("an image");
        fs::set_permissions(file, Permissions::from_mode(0o600)).expect("an image");
        self.mounted.join(name)
    }

    fn protect(&self, vm: &str) {
        assert!(self.host.inside("touch").arg(format!("/run/belay/vms/{vm}")).status().expect("it runs").success());
    }

    /// Does what libvirt does when it cleans up on another host.
    fn take(&self, name: &str) -> PathBuf {
        let file = self.served.join(name);
        chown(&file, Some(0), Some(0)).expect("this test needs root");
        file
    }

    fn keeps_access_to(&self, name: &str) {
        let file = self.take(name);
        wait_until(&format!("access to {name}"), || may_write(NOBODY, NOBODY, &file));
        assert_eq!(file.metadata().expect("it exists").uid(), 0, "the owner does not matter");
        assert!(!may_write(4711, 0, &file), "root's group has gained access");
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        let _ = self.bindfs.kill();
        let _ = self.bindfs.wait();
    }
}

fn may_write(user: u32, group: u32, file: &Path) -> bool {
    let mut command = Command::new("setpriv");
    command.args([format!("--reuid={user}"), format!("--regid={group}")]).args(["--clear-groups", "test", "-w"]);
    command.arg(file).status().expect("setpriv runs").success()
}

#[test]
fn access_to_the_files_that_a_protected_vm_writes_does_not_depend_on_their_owner() {
    let site = Site::new(&[]);
    let mut agent = site.host.agent();
    let firmware = format!(
        "<loader type='pflash' readonly='yes'>/usr/share/seabios/bios-256k.bin</loader><nvram>{}</nvram></os>",
        path(&site.image("variables"))
    );
    site.protect("web1");
    agent.start_domain("web2", &with_disk("web2", &site.image("unprotected"), ""));
    agent.start_domain("web1", &with_disk("web1", &site.image("web1.img"), "").replace("</os>", &firmware));
    site.keeps_access_to("web1.img");
    site.keeps_access_to("variables");

    site.host.virsh(&["attach-disk", "web1", path(&site.image("plugged.img")), "vdb"]);
    site.keeps_access_to("plugged.img");
    // Unlike NFS, FUSE ignores the ACL when QEMU opens these files again for the snapshot.
    for name in ["web1.img", "plugged.img"] {
        chown(site.served.join(name), Some(NOBODY), None).expect("another owner");
    }
    site.host.virsh(&["snapshot-create-as", "web1", "s1", "--disk-only", "--no-metadata"]);
    site.keeps_access_to("web1.s1");

    assert!(!may_write(NOBODY, NOBODY, &site.take("unprotected")));
    site.protect("web2");
    site.keeps_access_to("unprotected");
}

#[test]
fn on_storage_without_acls_the_image_is_taken_back() {
    let site = Site::new(&["--xattr-none"]);
    let mut agent = site.host.agent();
    site.protect("web1");
    agent.start_domain("web1", &with_disk("web1", &site.image("web1.img"), ""));
    for _ in 0..2 {
        let file = site.take("web1.img");
        wait_until("the owner", || file.metadata().is_ok_and(|file| (file.uid(), file.gid()) == (NOBODY, NOBODY)));
    }
}
