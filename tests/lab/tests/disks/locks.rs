//! The locks that a dead copy of a VM leaves on its disk.

use super::{PATIENCE, Site, says};
use anyhow::{Result, ensure};
use belay_lab::ceph::{MONITOR, SECRET};
use belay_lab::{disk, until};

pub(super) fn of_a_dead_host(site: &Site) -> Result<()> {
    let (host, witness) = site.hosts_around("rbd1")?;
    site.writes_again("rbd1", || host.power_cut())?;
    says(witness, "belay why vm:rbd1", &format!("had a stale lock on vms/rbd1 from {}:0/", disk::address(host.number)))
}

pub(super) fn of_a_killed_qemu(site: &Site) -> Result<()> {
    site.writes_again("lun1", || site.kill("lun1"))?;
    site.writes_again("rbd1", || site.kill("rbd1"))
}

/// The client runs on the VM's own host, so its address does not tell it from a dead QEMU.
pub(super) fn of_a_living_client(site: &Site) -> Result<()> {
    let (host, _) = site.hosts_around("rbd1")?;
    host.must("belay disable vm:rbd1")?;
    host.must(&format!(
        "virsh secret-get-value {SECRET} >/root/key && systemd-run --unit=backup qemu-io -f raw -t none \\
         -c 'write 32M 512' -c 'sleep 3600000' rbd:vms/rbd1:id=vm:mon_host={MONITOR}:keyfile=/root/key"
    ))?;
    until("the client has the lock", PATIENCE, || site.ceph.admin("rbd lock list vms/rbd1 | grep auto").ok())?;
    let blocklist = || site.ceph.admin("ceph osd blocklist ls");
    let before = blocklist()?;
    // librbd asks the holder for the lock, and gets it.
    site.writes_again("rbd1", || host.must(&format!("clusvcadm -e vm:rbd1 -m {}", host.name)).map(drop))?;
    says(host, "belay why vm:rbd1", "which is not known to be a dead copy")?;
    ensure!(blocklist()? == before, "a living client was blocklisted");
    host.must("systemctl stop backup").map(drop)
}

pub(super) fn on_a_file(site: &Site) -> Result<()> {
    let (host, witness) = site.hosts_around("file1")?;
    let lease = site.cluster.lab.power_cut_keeping_locks(host, &["file1.qcow2"])?;
    let wait =
        format!("/srv/vm/file1.qcow2 is locked, probably because the storage server keeps the lock of {}", host.name);
    says(witness, "belay status --json", &wait)?;
    site.writes_again("file1", || {
        drop(lease);
        Ok(())
    })?;
    let story = witness.must("belay why vm:file1")?;
    ensure!(!story.contains("could not be started"), "a host was blamed: {story}");
    Ok(())
}
