//! Three hosts are upgraded from the last release by packages, one after the other. Each scene builds on the one before
//! it.

use super::steps::{COUNTER, DISABLED, FROZEN, KEPT, LINUX, SERVICE};
use super::steps::{all_works, holder, install, install_packages, migrate, move_service, protocol, settled, writes};
use super::{HOSTS, NEW, PATIENCE, must};
use anyhow::{Context, Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::guest::SHARED;
use belay_lab::shop::{ADDRESS, Holders, Thing};
use belay_lab::suite::Suite;
use belay_lab::{Guest, expect, released, until};
use belay_proto::{Protocol, Software};
use libtest_mimic::Trial;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

pub(crate) fn tests() -> Vec<Trial> {
    Suite::new("upgrade", boot)
        .after_each(|(cluster, holders), _| holders.check().and(cluster.check_guests()))
        .step("the release starts the VMs and a service", |(cluster, _)| release_starts_vms(cluster))
        .step("the first host is upgraded", |(cluster, _)| first_host(cluster))
        .step("a host loses power, and an old and a new host recover its VM and its service", |(cluster, _)| {
            power_cut(cluster)
        })
        .step("the second host is upgraded", |(cluster, _)| second_host(cluster))
        .step("the first host returns to the release, and is upgraded again", |(cluster, _)| way_back(cluster))
        .step("the last host is upgraded", |(cluster, _)| last_host(cluster))
        .step("VMs that the release started keep their TPMs and UEFI variables", |(cluster, _)| local_state(cluster))
        .step("a host that returns to the release too late takes no part", |(cluster, _)| late_way_back(cluster))
        .tests()
}

fn boot() -> Result<(Cluster, Holders)> {
    let cluster = Cluster::boot_with(released::BUILD, &HOSTS, &[Guest::new(COUNTER)])?;
    let holders = Holders::start(&cluster.lab, vec![Thing::Address(ADDRESS)])?;
    Ok((cluster, holders))
}

fn release_starts_vms(cluster: &Cluster) -> Result<()> {
    settled(cluster)?;
    let host = cluster.host("h1")?;
    let guests = LINUX.map(Guest::linux).into_iter().chain([KEPT, FROZEN, DISABLED].map(Guest::new));
    for (number, guest) in (10..).zip(guests) {
        cluster.lab.add_guest(guest, number)?;
        let vm = guest.name;
        let from = if vm == KEPT { format!("--file {SHARED}/{vm}.xml") } else { format!("path={SHARED}") };
        must(host, &format!("belay vm add {vm} {from} autostart=0 migration_uri=qemu+tcp://%s/system --yes"))?;
        // With autostart, a disabled VM would start if the cluster lost its state.
        must(host, &format!("belay enable vm:{vm} --to h1 && belay vm set {vm} autostart= --yes"))?;
    }
    must(host, &format!("belay service add {SERVICE} --ip {ADDRESS} autostart=0 --yes"))?;
    must(host, &format!("belay enable service:{SERVICE} --to h1"))?;
    writes(cluster, &[DISABLED])?;
    must(host, &format!("belay disable vm:{DISABLED} && belay freeze vm:{FROZEN}"))?;
    writes(cluster, &LINUX)
}

fn first_host(cluster: &Cluster) -> Result<()> {
    expect::alarms(&["host-is-older"]);
    let host = cluster.host("h1")?;
    install(cluster, host, NEW)?;
    all_works(cluster)?;
    migrate(cluster, host, LINUX[0], "h2")
}

fn power_cut(cluster: &Cluster) -> Result<()> {
    let (new, old, lost) = (cluster.host("h1")?, cluster.host("h2")?, cluster.host("h3")?);
    if cluster.host_of(COUNTER)?.name != lost.name {
        migrate(cluster, new, COUNTER, &lost.name)?;
    }
    move_service(cluster, new, &lost.name)?;
    ensure!(cluster.fenced() == 0, "a host was fenced");
    lost.power_cut()?;
    cluster.settled(&[new, old], PATIENCE)?;
    writes(cluster, &[COUNTER, KEPT])?;
    until("the service is recovered", PATIENCE, || holder(cluster).ok().filter(|host| *host != lost.name))?;
    lost.power_on()?;
    lost.wait_booted(PATIENCE)?;
    all_works(cluster)
}

fn second_host(cluster: &Cluster) -> Result<()> {
    install(cluster, cluster.host("h2")?, NEW)?;
    // Two upgraded hosts have a quorum, but a newer protocol would shut out the third.
    let in_force = protocol(cluster, cluster.host("h2")?)?;
    ensure!(in_force == Protocol::RELEASED, "protocol {in_force} is in force while a host has the last release");
    all_works(cluster)
}

fn way_back(cluster: &Cluster) -> Result<()> {
    let host = cluster.host("h1")?;
    install(cluster, host, released::BUILD)?;
    must(host, "test -x /etc/libvirt/hooks/qemu.d/belay")?;
    all_works(cluster)?;
    install(cluster, host, NEW)
}

fn last_host(cluster: &Cluster) -> Result<()> {
    install(cluster, cluster.host("h3")?, NEW)?;
    let newest = Software::this_build().newest;
    for host in cluster.lab.hosts() {
        let in_force = || protocol(cluster, host).ok().filter(|protocol| *protocol == newest);
        until(&format!("protocol {newest} is in force on {}", host.name), PATIENCE, in_force)?;
        let status = must(host, "belay status")?;
        ensure!(!status.contains("Belay is older"), "{status}");
    }
    all_works(cluster)?;
    // Only the power cut has ended it.
    ensure!(cluster.lab.boots(COUNTER)? == 2, "{COUNTER} was started again");
    Ok(())
}

fn late_way_back(cluster: &Cluster) -> Result<()> {
    expect::alarms(&["host-left-out", "store-too-new"]);
    let (host, other) = (cluster.host("h1")?, cluster.host("h3")?);
    let processes = || [COUNTER, KEPT, FROZEN].map(|vm| Some(cluster.watch.running(vm)?.pid));
    let (before, fenced) = (processes(), cluster.fenced());
    install_packages(cluster, host, released::BUILD)?;
    for (host, alarm) in [(host, "written by a newer Belay"), (other, "Belay on h1 cannot take part")] {
        until(alarm, PATIENCE, || host.run("belay status").ok().filter(|status| status.stdout.contains(alarm)))?;
    }
    install_packages(cluster, host, NEW)?;
    settled(cluster)?;
    ensure!((processes(), cluster.fenced()) == (before, fenced), "a VM was started again, or a host was fenced");
    Ok(())
}

/// libvirt deletes the TPM of a transient domain when the domain ends. [`Cluster::check_guests`] compares what the
/// guests find at each boot.
fn local_state(cluster: &Cluster) -> Result<()> {
    let ([killed, moved], other) = (LINUX, cluster.host("h3")?);
    let second_copy = other.run_within(&format!("virsh create {SHARED}/{killed}.xml"), PATIENCE)?;
    ensure!(second_copy.stderr.contains("belay migrate"), "libvirt's hook does not protect it: {second_copy:?}");

    expect::crashes(&[killed]);
    kill(Pid::from_raw(cluster.watch.running(killed).context("it does not run")?.pid), Signal::SIGKILL)?;
    expect::boots(&[moved]);
    must(other, &format!("belay relocate vm:{moved} --to {}", other.name))?;
    for vm in LINUX {
        until(&format!("{vm} boots again"), PATIENCE, || cluster.lab.boots(vm).ok().filter(|&boots| boots > 1))?;
    }
    writes(cluster, &LINUX)?;
    ensure!(cluster.host_of(moved)?.name == other.name, "{moved} has not moved");
    for vm in LINUX {
        let boots = cluster.lab.history(vm)?;
        let has_both = boots.iter().all(|boot| boot.tpm > Some(0) && boot.uefi > Some(0));
        ensure!(boots.len() == 2 && has_both, "{vm} must boot twice, with a key and a variable: {boots:?}");
    }
    for host in ["h1", "h2"] {
        ensure!(cluster.lab.bmc(host).iter().all(|call| !call.request.starts_with("set")), "{host} was fenced");
    }
    Ok(())
}
