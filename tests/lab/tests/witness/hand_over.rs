//! A host is cut off together with its BMC, and still reaches the storage.

use super::{EVENTS, bring_back, guest_on, runs_elsewhere, settled, shows};
use anyhow::{Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::guest::SHARED;
use std::time::{Duration, Instant};

const BOOT_ID: &str = "cat /proc/sys/kernel/random/boot_id";

pub(super) fn asked(cluster: &Cluster) -> Result<()> {
    let (first, host) = (cluster.host("h1")?, cluster.host("h2")?);
    let (vm, boot) = (guest_on(cluster, host)?, host.must(BOOT_ID)?);
    host.silence_bmc(true)?;
    host.cut_link()?;
    shows(first, EVENTS, "h2 cannot be fenced, so it is asked through the storage")?;
    let failed = Instant::now();
    runs_elsewhere(cluster, &vm, host)?;
    eprintln!("the guest ran elsewhere {:.1?} after the failed attempt", failed.elapsed());
    shows(first, "belay status", "h2 is cut off and has handed its services over")?;
    eprint!("{}{}", first.must("belay status")?, host.run("belay status")?.stdout);
    // libvirt's hook keeps refusing to start or receive the guest, also under a new daemon.
    host.must("systemctl restart belayd")?;
    host.must(&format!("! virsh create {SHARED}/{vm}.xml && ! /etc/libvirt/hooks/qemu.d/belay {vm} migrate begin -"))?;
    bring_back(cluster, host)?;
    ensure!(host.must(BOOT_ID)? == boot, "the host has rebooted");
    host.must(&format!("/etc/libvirt/hooks/qemu.d/belay {vm} migrate begin -"))?;
    guest_on(cluster, host).map(drop)
}

pub(super) fn unasked(cluster: &Cluster) -> Result<()> {
    let copies =
        || Vec::from_iter(cluster.vms().iter().map(|vm| cluster.watch.running(vm).map(|it| (it.host, it.pid))));
    let before = copies();
    cluster.lab.hosts().iter().try_for_each(|host| host.cut_link())?;
    std::thread::sleep(Duration::from_secs(15));
    cluster.lab.hosts().iter().try_for_each(|host| host.heal_link())?;
    settled(cluster)?;
    ensure!(copies() == before, "guests have been restarted: {before:?}, now {:?}", copies());
    Ok(())
}
