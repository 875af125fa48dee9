//! Planned events on three real hosts: restarts of daemons, upgrades, changes of the configuration, a reboot and a
//! shutdown. None of them may fence a host or kill a VM (S14 in ARCHITECTURE.md). Each scene prints for how long each
//! VM had no process.

pub(crate) mod checks;
mod configuration;
mod corosync;
mod definitions;
mod hook;
mod names;
mod packages;
mod restarts;
mod shutdowns;

use anyhow::{Context, Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::suite::Suite;
use belay_lab::{Guest, Host};
use libtest_mimic::Trial;
use std::time::{Duration, Instant};

/// A migration needs no help from the guest, and a shutdown does: `batch1` is always shut down, and obeys ACPI.
const GUESTS: [Guest; 4] = [
    Guest::new("web1"),
    Guest { obeys_acpi: false, ..Guest::new("deaf1") },
    Guest { attributes: "on_shutdown=\"stop\"", ..Guest::new("batch1") },
    Guest::new("web2"),
];

/// No step takes that long, even on a busy machine.
const PATIENCE: Duration = Duration::from_secs(120);

pub(crate) fn tests() -> Vec<Trial> {
    const TAKE_OVER: &str = "Belay writes corosync.conf from now on, and the hosts begin to encrypt";
    let restarts = suite("restarts")
        .scene("corosync is restarted on one host", restarts::corosync_on_one_host)
        .scene("corosync is restarted on all hosts at once", |cluster| restarts::everywhere(cluster, &["corosync"]))
        .scene("libvirtd is restarted on all hosts at once", |cluster| restarts::everywhere(cluster, &["libvirtd"]))
        .scene("belayd is restarted on all hosts at once", |cluster| restarts::everywhere(cluster, &["belayd"]))
        .scene("an upgrade restarts all three on all hosts at once", |cluster| {
            restarts::everywhere(cluster, &["corosync", "libvirtd", "belayd"])
        })
        .scene("the packages are upgraded, removed and installed again on one host", packages::upgrade_and_remove)
        .scene("all libvirt agents are killed", restarts::agents)
        .step(TAKE_OVER, corosync::take_over)
        .scene("a host reboots; its VMs leave first and return", shutdowns::reboot)
        .scene("belayd crashes as its host reboots; the VMs still leave first", shutdowns::reboot_with_crash_of_daemon)
        .scene("a host is switched off without logind; its VMs leave first", shutdowns::power_off_without_logind)
        .scene("a host reboots with a guest that is too busy to migrate", shutdowns::reboot_with_busy_guest)
        // No host is left for the VMs, so all are shut down. A guest that ignores this is killed in the end.
        .after_each(|cluster, start| check(cluster, start, &["deaf1"]))
        .scene("the room loses power: belay shutdown", shutdowns::whole_cluster)
        .scene("the room loses power: the hosts go off in a row", shutdowns::in_a_row);
    let changes = suite("changes")
        .scene("the configuration is changed on one host", configuration::change)
        .step(TAKE_OVER, corosync::take_over)
        .scene("two hosts get jumbo frames, and the switch does not", corosync::jumbo_frames)
        .scene("corosync gets another token while it runs", corosync::change_token)
        .scene("a host is removed and added again", corosync::remove_and_add)
        .scene("a host gets another address", corosync::change_address)
        .scene("a VM of libvirt is added, changed and relocated", definitions::add_and_change)
        .scene("VMs with names that only libvirt accepts are added, moved and removed", names::any_name)
        .scene("a host lacks the bridge of a VM", checks::missing_bridge)
        .scene("VMs cannot migrate from one host to another", checks::broken_migration)
        .scene("VMs are started by hand", hook::starts_by_hand)
        .scene("a VM is renamed", hook::renamed)
        .scene("libvirt starts a VM of another host at boot", hook::autostart)
        .scene("libvirt's hook is missing", hook::doctor_finds_it_missing);
    [changes, restarts].into_iter().flat_map(Suite::tests).collect()
}

fn suite(name: &'static str) -> Suite<Cluster> {
    let boot = || Cluster::boot(&[("h1", "off"), ("h2", "off"), ("h3", "reboot")], &GUESTS);
    Suite::new(name, boot).ready(settled).after_each(|cluster, start| check(cluster, start, &[]))
}

fn check(cluster: &Cluster, start: Instant, may_be_killed: &[&str]) -> Result<()> {
    cluster.check_guests()?;
    ensure!(cluster.fenced() == 0, "a host was fenced");
    for vm in cluster.vms() {
        // A guest that was shut down in order has said so, and one that was killed has not.
        let killed = || Ok::<_, anyhow::Error>(cluster.lab.boots(vm)? > cluster.lab.shutdowns(vm)? + 1);
        ensure!(may_be_killed.contains(&vm.as_str()) || !killed()?, "{vm} was killed");
        eprintln!("   {vm} without a process: {:.2} s", cluster.watch.absence(vm, start).as_secs_f64());
    }
    Ok(())
}

fn settled(cluster: &Cluster) -> Result<()> {
    let all: Vec<&Host> = cluster.lab.hosts().iter().collect();
    let time = cluster.settled(&all, PATIENCE).context("the cluster does not come to rest")?;
    eprintln!("   settled: {:.2} s", time.as_secs_f64());
    Ok(())
}
