//! What the cluster is for, on a real guest: Linux with UEFI, a TPM and two snapshots goes through a migration, a kill,
//! a reboot and a power cut of its host, and through the loss of all hosts. [`Cluster::check_guests`] fails if it has
//! lost an acknowledged write, its TPM's key or its UEFI variable.

use super::{PATIENCE, migrate, remove, settled, total_loss, writes};
use anyhow::{Context, Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::guest::SHARED;
use belay_lab::{Guest, Host, expect, until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::collections::BTreeSet;

const VM: &str = "real1";
const SNAPSHOTS: [&str; 2] = ["monday", "tuesday"];

pub(crate) fn happens(cluster: &Cluster) -> Result<()> {
    expect::crashes(&[VM]);
    let first = &cluster.lab.hosts()[0];
    cluster.lab.add_guest(Guest::linux(VM), 90)?;
    first.must(&format!("virsh define {SHARED}/{VM}.xml && virsh start {VM}"))?;
    first.must(&format!("belay vm add {VM} migration_uri=qemu+tcp://%s/system --yes"))?;
    writes(cluster, VM)?;
    for snapshot in SNAPSHOTS {
        first.must(&format!(
            "virsh snapshot-create-as {VM} {snapshot} --disk-only --atomic --quiesce \
             --diskspec vda,file={SHARED}/{VM}.{snapshot}.qcow2"
        ))?;
        writes(cluster, VM)?;
    }
    keeps_everything(cluster, 1)?;

    eprintln!("   it migrates");
    migrate(cluster, VM)?;
    keeps_everything(cluster, 1)?;

    eprintln!("   it is killed");
    let killed = cluster.watch.running(VM).context("it does not run")?;
    kill(Pid::from_raw(killed.pid), Signal::SIGKILL)?;
    keeps_everything(cluster, 2)?;

    eprintln!("   its host reboots");
    let host = cluster.host_of(VM)?;
    let boot_id = || host.must("cat /proc/sys/kernel/random/boot_id").ok();
    let before = boot_id().context("its host does not answer")?;
    [VM, "count1"].iter().for_each(|vm| cluster.watch.migrating(vm));
    host.must("systemctl reboot")?;
    until("the host boots again", PATIENCE, || boot_id().filter(|now| *now != before))?;
    until("the VM is back", PATIENCE, || cluster.watch.running(VM).filter(|copy| copy.host == host.name))?;
    settled(cluster)?;
    [VM, "count1"].iter().for_each(|vm| cluster.watch.migrated(vm));
    keeps_everything(cluster, 2)?;

    eprintln!("   the power of its host is cut");
    host.power_cut()?;
    until("it runs elsewhere", PATIENCE, || cluster.watch.running(VM).filter(|copy| copy.host != host.name))?;
    keeps_everything(cluster, 3)?;
    host.power_on()?;
    host.wait_booted(PATIENCE)?;
    settled(cluster)?;

    eprintln!("   all hosts are lost, and new ones get the backup");
    total_loss::and_restore(cluster, || keeps_everything(cluster, 4))?;
    remove(cluster, VM)
}

/// Waits until it writes, after this number of boots, and looks at what libvirt knows of it where it runs now.
fn keeps_everything(cluster: &Cluster, boots: usize) -> Result<()> {
    let booted = || cluster.lab.boots(VM).ok().filter(|&now| now >= boots);
    let (now, _) = until("it boots", PATIENCE, booted)?;
    ensure!(now == boots, "it has booted {now} times, not {boots}");
    writes(cluster, VM)?;
    cluster.check_guests()?;
    let host = cluster.host_of(VM)?;
    let disks = host.must(&format!("virsh domblklist {VM}"))?;
    ensure!(disks.contains(&format!("{VM}.{}.qcow2", SNAPSHOTS[1])), "it runs on an older disk: {disks}");
    let knows_both = || (snapshots(host).ok()? == BTreeSet::from(SNAPSHOTS.map(str::to_owned))).then_some(());
    until("libvirt knows its snapshots", PATIENCE, knows_both)
        .with_context(|| format!("{:?}", snapshots(host)))
        .map(drop)
}

fn snapshots(host: &Host) -> Result<BTreeSet<String>> {
    Ok(host.must(&format!("virsh snapshot-list {VM} --name"))?.split_whitespace().map(str::to_owned).collect())
}
