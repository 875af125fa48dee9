//! A VM of each kind that `virt-install` makes goes through a VM's life: migrations, changes, a crash and a failover.

use crate::migrations::{comes_to_say, says};
use anyhow::{Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::guest::SHARED;
use belay_lab::suite::Suite;
use belay_lab::virt_install::Chipset;
use belay_lab::{Guest, Host, expect, until};
use libtest_mimic::Trial;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(600);
const KINDS: [(Guest, Chipset); 4] = [
    (Guest::new("pc-bios"), Chipset::I440fx),
    (Guest::new("q35-bios"), Chipset::Q35),
    (Guest::linux("pc-uefi"), Chipset::I440fx),
    (Guest::linux("q35-uefi"), Chipset::Q35),
];

pub(crate) fn tests() -> Vec<Trial> {
    Suite::new("virt_install", || Cluster::boot(&["h1", "h2", "h3"].map(|name| (name, "off")), &[]))
        .ready(|cluster| cluster.settled(&Vec::from_iter(cluster.lab.hosts()), PATIENCE).map(drop))
        .after_each(|cluster, _| all_write(cluster).and_then(|()| cluster.check_guests()))
        .step("VMs with each chipset and firmware are protected while they run", protect)
        .scene("they migrate with belay and with virsh", migrate)
        .scene("a CD and a change are adopted, and outlast a crash", change_and_crash)
        .scene("their host loses power", fail_over)
        .all_also_on_own_system()
        .tests()
}

fn names() -> [&'static str; 4] {
    KINDS.map(|(guest, _)| guest.name)
}

fn all_write(cluster: &Cluster) -> Result<()> {
    names().into_iter().try_for_each(|vm| cluster.lab.wait_for_writes(vm, PATIENCE))
}

/// Waits until all VMs run on one host, and the cluster knows that.
fn host_of_all(cluster: &Cluster) -> Result<&Host> {
    let together = || {
        let host = cluster.host_of(names()[0]).ok()?;
        let report = cluster.clustat(host).ok()?;
        let is_there = |vm| cluster.host_of(vm).is_ok_and(|it| it.name == host.name);
        names().into_iter().all(|vm| is_there(vm) && report.owner_of_started(vm) == Some(&host.name)).then_some(host)
    };
    Ok(until("all VMs run on one host", PATIENCE, together)?.0)
}

fn next<'a>(cluster: &'a Cluster, host: &Host) -> &'a Host {
    &cluster.lab.hosts()[(host.number + 1) % cluster.lab.hosts().len()]
}

fn protect(cluster: &Cluster) -> Result<()> {
    let host = cluster.host("h1")?;
    cluster.configure(host, r#"s|<rm>|<rm migration_uri="qemu+tcp://%s/system">|"#)?;
    for (number, (guest, chipset)) in KINDS.into_iter().enumerate() {
        cluster.lab.add_guest(guest, number + 1)?;
        host.must(&host.virt_install_command(guest, chipset)?)?;
    }
    says(host, &format!("belay vm add {} --yes", names().join(" ")), 0, &["q35-uefi keeps running on this host"])?;
    host_of_all(cluster)?;
    comes_to_say(host, "belay vm check", "can run on two hosts or more")
}

fn migrate(cluster: &Cluster) -> Result<()> {
    let first = host_of_all(cluster)?;
    let (second, all) = (next(cluster, first), names().join(" "));
    names().iter().for_each(|vm| cluster.watch.migrating(vm));
    says(first, &format!("belay migrate {all} --to {}", second.name), 0, &[])?;
    ensure!(host_of_all(cluster)?.name == second.name, "they have not migrated");
    let third = next(cluster, second);
    says(
        second,
        &format!("set -e; for vm in {all}; do virsh migrate --live $vm qemu+tcp://{}/system; done", third.name),
        0,
        &[],
    )?;
    ensure!(host_of_all(cluster)?.name == third.name, "they have not migrated");
    names().iter().for_each(|vm| cluster.watch.migrated(vm));
    Ok(())
}

fn change_and_crash(cluster: &Cluster) -> Result<()> {
    let host = host_of_all(cluster)?;
    host.must(&format!("xorrisofs -quiet -o {SHARED}/tools.iso /etc/hostname"))?;
    for vm in names() {
        comes_to_say(host, "virsh list --persistent --name", vm)?;
        let drive = host.must(&format!("virsh domblklist {vm} --details | awk '$2 == \"cdrom\" {{ print $3 }}'"))?;
        host.must(&format!("virsh change-media {vm} {} {SHARED}/tools.iso --insert --live --config", drive.trim()))?;
        host.must(&format!("virsh desc {vm} --config --title changed"))?;
        comes_to_say(host, &format!("belay vm show {vm}"), "<title>changed")?;
        // libvirt 9.0 on another host would refuse either.
        let stored = host.must(&format!("belay vm show {vm}"))?;
        let selects_and_names_firmware = stored.contains("firmware='efi'") && stored.contains("<loader readonly");
        ensure!(!stored.contains("itco") && !selects_and_names_firmware, "it is not portable: {stored}");
    }
    expect::crashes(&names());
    for vm in names() {
        cluster
            .lab
            .boot_after(&[vm], PATIENCE, || host.must(&format!("kill -KILL $(cat /run/libvirt/qemu/{vm}.pid)")))?;
        let now = cluster.host_of(vm)?.must(&format!("virsh dumpxml {vm}"))?;
        ensure!(now.contains("<title>changed") && now.contains("tools.iso"), "it has lost a change: {now}");
    }
    Ok(())
}

fn fail_over(cluster: &Cluster) -> Result<()> {
    let host = host_of_all(cluster)?;
    cluster.lab.boot_after(&names(), PATIENCE, || host.power_cut())?;
    host.power_on()?;
    cluster.settled(&Vec::from_iter(cluster.lab.hosts()), PATIENCE).map(drop)
}
