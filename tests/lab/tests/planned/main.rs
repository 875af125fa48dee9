//! Planned events on three real hosts: restarts of daemons, upgrades, changes of the configuration, a reboot and a shutdown. None of them may fence a host or kill
//! a VM (design S14). The test prints for how long each VM had no process. With SCENE=TEXT in the environment, only the
//! scenes run whose names contain this text, or one of several with commas between them.

mod checks;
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
use belay_lab::{Guest, Host};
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

#[test]
fn planned_events_fence_no_host_and_kill_no_vm() {
    let cluster = Cluster::boot(&[("h1", "off"), ("h2", "off"), ("h3", "reboot")], &GUESTS).unwrap();
    run_all_steps(&cluster).unwrap();
}

fn run_all_steps(cluster: &Cluster) -> Result<()> {
    type Scene = (&'static str, fn(&Cluster) -> Result<()>);
    let scenes: &[Scene] = &[
        ("corosync is restarted on one host", restarts::corosync_on_one_host),
        ("corosync is restarted on all hosts at once", |cluster| restarts::everywhere(cluster, &["corosync"])),
        ("libvirtd is restarted on all hosts at once", |cluster| restarts::everywhere(cluster, &["libvirtd"])),
        ("belayd is restarted on all hosts at once", |cluster| restarts::everywhere(cluster, &["belayd"])),
        ("an upgrade restarts all three on all hosts at once", |cluster| {
            restarts::everywhere(cluster, &["corosync", "libvirtd", "belayd"])
        }),
        ("the configuration is changed on one host", configuration::change),
        ("Belay writes corosync.conf from now on, and the hosts begin to encrypt", corosync::take_over),
        ("two hosts get jumbo frames, and the switch does not", corosync::jumbo_frames),
        ("corosync gets another token while it runs", corosync::change_token),
        ("a host is removed and added again", corosync::remove_and_add),
        ("a host gets another address", corosync::change_address),
        ("a VM of libvirt is added, changed and relocated", definitions::add_and_change),
        ("VMs with names that only libvirt accepts are added, moved and removed", names::any_name),
        ("a host lacks the bridge of a VM", checks::missing_bridge),
        ("VMs cannot migrate from one host to another", checks::broken_migration),
        ("VMs are started by hand", hook::starts_by_hand),
        ("a VM is renamed", hook::renamed),
        ("libvirt starts a VM of another host at boot", hook::autostart),
        ("libvirt's hook is missing", hook::doctor_finds_it_missing),
        ("the packages are upgraded, removed and installed again on one host", packages::upgrade_and_remove),
        ("a host reboots with a guest that is too busy to migrate", shutdowns::reboot_with_busy_guest),
        ("a VM gets a dependency, for when the room loses power", shutdowns::add_dependency),
        ("belayd is upgraded, one host after the other", restarts::upgrade),
        ("all libvirt agents are killed", restarts::agents),
        ("a host reboots; its VMs leave first and return", shutdowns::reboot),
        ("a host is switched off without logind; its VMs leave first", shutdowns::power_off_without_logind),
    ];
    // No host is left for the VMs, so all are shut down. A guest that ignores this is killed in the end.
    let whole_room: &[Scene] = &[
        ("the room loses power: belay shutdown", shutdowns::whole_cluster),
        ("the room loses power: the hosts go off in a row", shutdowns::in_a_row),
    ];
    settled(cluster)?;
    let only = std::env::var("SCENE").unwrap_or_default();
    for (scenes, may_be_killed) in [(scenes, &[][..]), (whole_room, &["deaf1"])] {
        for (name, action) in scenes.iter().filter(|(name, _)| only.split(',').any(|part| name.contains(part))) {
            play(cluster, name, *action, may_be_killed)?;
        }
    }
    Ok(())
}

fn play(cluster: &Cluster, name: &str, action: fn(&Cluster) -> Result<()>, may_be_killed: &[&str]) -> Result<()> {
    eprintln!("── {name}");
    let start = Instant::now();
    action(cluster)?;
    cluster.check_guests()?;
    ensure!(cluster.fenced() == 0, "a host was fenced");
    for vm in cluster.vms() {
        // A guest that was shut down in order has said so, and one that was killed has not.
        let killed = || Ok::<_, anyhow::Error>(cluster.lab.boots(vm)? > cluster.lab.shutdowns(vm)? + 1);
        ensure!(may_be_killed.contains(&vm.as_str()) || !killed()?, "{vm} was killed");
        eprintln!("   {vm} without a process: {:.2} s", cluster.watch.absence(vm, start).as_secs_f64());
    }
    eprintln!("   scene: {:.2} s", start.elapsed().as_secs_f64());
    Ok(())
}

fn settled(cluster: &Cluster) -> Result<()> {
    let all: Vec<&Host> = cluster.lab.hosts().iter().collect();
    let time = cluster.settled(&all, PATIENCE).context("the cluster does not come to rest")?;
    eprintln!("   settled: {:.2} s", time.as_secs_f64());
    Ok(())
}
