//! Belay on three real hosts with systemd, journald, corosync, libvirtd, QEMU and `fence_ipmilan`.
//!
//! During all scenes a thread counts each VM's processes in this machine's process table: never two.

mod confinement;
mod faults;
mod losses;
mod narration;
mod priority;

use anyhow::{Context, Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::suite::Suite;
use belay_lab::{Guest, until};
use libtest_mimic::Trial;
use narration::took;
use std::time::Duration;

/// No step takes that long, even on a busy machine.
const PATIENCE: Duration = Duration::from_secs(180);

pub(crate) fn tests() -> Vec<Trial> {
    Suite::new("real_cluster", boot)
        .after_each(|cluster, _| check(cluster))
        .step("the cluster forms and starts its VMs, the same on every host", forming)
        .also_on_own_system()
        .scene("the journal carries fields to search by", journal)
        .scene("what belayd starts is restricted by its unit", confinement::restricted_unit)
        .scene("only the main loop of belayd has a raised priority", priority::only_of_the_main_loop)
        .scene("a QEMU process is killed and the VM is back in its place", faults::killed_guest)
        .also_on_own_system()
        .scene("belayd is killed; systemd restarts it and no VM notices", faults::killed_daemon)
        .also_on_own_system()
        .scene("the libvirt agent is killed; no VM notices, and a death after it is still seen", faults::killed_agent)
        .scene("libvirtd is restarted; no VM notices, and a death after it is still seen", faults::restarted_libvirtd)
        .scene("a VM migrates while it runs", faults::live_migration)
        .also_on_own_system()
        .scene(
            "belayd is killed at either end of a migration; the guest lives on",
            faults::killed_daemon_during_migration,
        )
        .scene("belayd is stopped and started again; its VMs run on", faults::stopped_daemon)
        .scene("belayd is frozen; its watchdog restarts it and no VM notices", faults::frozen_daemon)
        .scene("the fencing of a host is tested; its VMs leave first, and return", losses::test_of_fencing)
        .scene("a host loses power; it is fenced and its VMs run elsewhere", losses::power_cut)
        .also_on_own_system()
        .scene("a host loses its link with its VMs running; it is fenced before they start elsewhere", losses::cut_link)
        .also_on_own_system()
        .scene("a host loses power and its BMC is silent; its VMs wait for the proof", losses::silent_bmc)
        .also_on_own_system()
        .scene("all hosts lose power and come back", losses::outage)
        .also_on_own_system()
        .tests()
}

fn boot() -> Result<Cluster> {
    // The fence device leaves h2 off and reboots h3, so the scenes cover both ways of fencing.
    let hosts = [("h1", "off"), ("h2", "off"), ("h3", "reboot")];
    Cluster::boot(&hosts, &["web1", "web2", "db1", "mail1"].map(Guest::new))
}

fn check(cluster: &Cluster) -> Result<()> {
    cluster.check_guests()?;
    ensure!(cluster.watch.most() == 1, "most copies of a VM at once: {}", cluster.watch.most());
    eprintln!("   at most 1 process of each VM in {} looks at the process table", cluster.watch.samples());
    Ok(())
}

fn forming(cluster: &Cluster) -> Result<()> {
    let all: Vec<_> = cluster.lab.hosts().iter().collect();
    took("all VMs started after boot", cluster.settled(&all, PATIENCE)?);
    for host in &all {
        ensure!(!cluster.watch.on(&host.name).is_empty(), "{} runs nothing: the VMs are not spread", host.name);
    }
    let once = || cluster.boots().ok().filter(|boots| boots.iter().all(|&times| times == 1));
    until("each guest has booted, once", PATIENCE, once).with_context(|| format!("{:?}", cluster.boots()))?;
    ensure!(cluster.fenced() == 0, "hosts were fenced while the cluster formed");
    Ok(())
}

/// The commands with which an administrator follows one VM.
fn journal(cluster: &Cluster) -> Result<()> {
    let host = cluster.host_of("web1")?;
    let text = host.must("journalctl --unit=belayd --output=json BELAY_SERVICE=vm:web1")?;
    let entries: Vec<serde_json::Value> = text.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
    ensure!(!entries.is_empty(), "no journal entry of {} has BELAY_SERVICE=vm:web1", host.name);
    for field in ["BELAY_NODE", "BELAY_ENTRY", "BELAY_CAUSE", "MESSAGE"] {
        let found = entries.iter().any(|entry| entry.get(field).is_some());
        ensure!(found, "no journal entry about vm:web1 has the field {field}: {text}");
    }
    for host in cluster.lab.hosts() {
        let leaked = host.run(&format!("journalctl --output=json | grep --count {}", belay_lab::bmc::PASSWORD))?;
        ensure!(leaked.stdout.trim() == "0", "the BMCs' password is in the journal of {}", host.name);
    }
    Ok(())
}
