//! A migration waits for a job that another client of libvirt has begun. The lab has backups and block copies.

use crate::agent::wait_until;
use crate::embedded::Embedded;
use crate::guest::with_disk;
use crate::libvirtd::{Host, path};
use belay_proto::agent::{Answer, CallKind};
use belay_proto::migration::ForeignJob;
use std::fs::File;
use std::path::Path;

fn run(host: &Host, script: &str, folder: &Path) {
    let status = host.inside("sh").args(["-ec", &format!("cd \"$0\"; {script}"), path(folder)]).status();
    assert!(status.expect("it runs").success(), "{script}");
}

/// Writes to the file system wait for as long as this value exists.
struct Frozen<'a>(&'a Host, &'a Path);

impl<'a> Frozen<'a> {
    fn new(host: &'a Host, mount: &'a Path) -> Self {
        run(host, "fsfreeze --freeze .", mount);
        Self(host, mount)
    }
}

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        let _ = self.0.inside("fsfreeze").args(["--unfreeze", path(self.1)]).status();
    }
}

/// libvirt answers the usual query about jobs with an internal error while it commits the overlay.
#[test]
fn the_deletion_of_an_external_snapshot_is_a_block_job() {
    let hypervisor = Embedded::new();
    let (host, folder) = (Host::new(&hypervisor, "belay-a"), hypervisor.dir());
    let (mount, overlay) = (folder.join("mount"), folder.join("overlay"));
    File::create(folder.join("ext4")).and_then(|file| file.set_len(32 << 20)).expect("a file");
    run(&host, "mkfs.ext4 -q ext4; mkdir mount; mount -o loop ext4 mount; truncate --size=8M mount/base", folder);
    run(&host, "qemu-img create -q -f qcow2 -F raw -b $PWD/mount/base overlay", folder);
    run(&host, "qemu-io -c 'write -q 1M 1M' overlay", folder);
    let mut agent = host.agent();
    agent.start_domain("web1", &with_disk("web1", &mount.join("base"), ""));
    let disk = format!("vda,file={}", path(&overlay));
    host.virsh(&["snapshot-create-as", "web1", "old", "--disk-only", "--reuse-external", "--diskspec", &disk]);

    let frozen = Frozen::new(&host, &mount);
    let mut deletion = host.virsh_command(&["snapshot-delete", "web1", "old"]).spawn().expect("virsh runs");
    wait_until("commit", || host.virsh(&["dumpxml", "web1"]).contains("job='active-commit'"));
    let to = format!("qemu+unix:///system?socket={}/nowhere", path(folder));
    let (name, live, tunnelled) = ("web1".into(), true, false);
    let answer =
        agent.call(CallKind::Migrate { name, to, live, tunnelled, tls_name: None, snapshots: None, route: None });
    let cancelled = agent.call(CallKind::CancelMigration { name: "web1".into() });
    drop(frozen);

    assert!(deletion.wait().expect("virsh ends").success(), "the deletion was aborted");
    assert_eq!((answer, cancelled), (Ok(Answer::Busy(ForeignJob::BlockJob)), Ok(Answer::Cancelled)));
}
