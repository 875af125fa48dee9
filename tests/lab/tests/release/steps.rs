//! What an administrator does during an upgrade, and what must hold after each step.

use super::{PATIENCE, calls, must};
use anyhow::{Context, Result, ensure};
use belay_lab::cluster::{Cluster, package_files};
use belay_lab::guest::SHARED;
use belay_lab::shop::{ADDRESS, Thing};
use belay_lab::{Host, expect, until};
use belay_proto::Protocol;
use serde_json::Value;

/// Migrates at each step.
pub(crate) const COUNTER: &str = "count1";
/// Is relocated at each step. The cluster keeps its definition.
pub(crate) const KEPT: &str = "kept1";
pub(crate) const FROZEN: &str = "frozen1";
pub(crate) const DISABLED: &str = "off1";
pub(crate) const LINUX: [&str; 2] = ["linux1", "linux2"];
/// Has an address. It runs on each host while that host gets its packages.
pub(crate) const SERVICE: &str = "front";

pub(crate) fn settled(cluster: &Cluster) -> Result<()> {
    cluster.settled(&cluster.lab.hosts().iter().collect::<Vec<_>>(), PATIENCE).map(drop)
}

pub(crate) fn install_packages(cluster: &Cluster, host: &Host, build: &str) -> Result<()> {
    package_files(build)?.iter().try_for_each(|package| cluster.lab.share(package))?;
    must(host, &format!("dpkg --no-triggers --force-unsafe-io --install {SHARED}/*.deb && rm {SHARED}/*.deb")).map(drop)
}

/// Installs the packages of a build. That must replace the daemon, keep its store with the history, and touch no VM and
/// no service.
pub(crate) fn install(cluster: &Cluster, host: &Host, build: &str) -> Result<()> {
    move_service(cluster, host, &host.name)?;
    let started = service(host)?;
    let processes = || [COUNTER, KEPT, FROZEN, LINUX[0], LINUX[1]].map(|vm| Some(cluster.watch.running(vm)?.pid));
    let program = || must(host, &format!("cksum </proc/{}/exe", Cluster::daemon(host)?.context("no belayd")?));
    let (before, old_program, old_events, fenced) = (processes(), program()?, events(host)?, cluster.fenced());
    install_packages(cluster, host, build)?;
    settled(cluster)?;
    ensure!(program()? != old_program, "the old belayd still runs");
    ensure!(processes() == before, "a VM was moved or started again");
    ensure!(holder(cluster)? == host.name && service(host)? == started, "the service was moved or started again");
    ensure!(cluster.fenced() == fenced, "a host was fenced");
    let files = must(host, "ls /var/lib/belay")?;
    ensure!(!files.contains("unreadable"), "{} has set its store aside: {files}", host.name);
    let now = events(host)?;
    let lost: Vec<&Value> = old_events.iter().filter(|event| !now.contains(event)).collect();
    ensure!(!old_events.is_empty() && lost.is_empty(), "{} has lost events: {lost:?}", host.name);
    Ok(())
}

/// The parts of the service's status that a stop or a start changes.
fn service(host: &Host) -> Result<[Value; 4]> {
    let services: Value = serde_json::from_str(&must(host, "belay service list --json")?)?;
    ensure!(services[0]["state"] == "started", "on {}: {services}", host.name);
    Ok(["owner", "epoch", "restarts", "partial"].map(|field| services[0][field].clone()))
}

/// The one host that has the address of the service.
pub(crate) fn holder(cluster: &Cluster) -> Result<String> {
    let mut holders = cluster.lab.holders(Thing::Address(ADDRESS))?;
    ensure!(holders.len() == 1, "{holders:?} have the address");
    Ok(holders.remove(0))
}

pub(crate) fn move_service(cluster: &Cluster, through: &Host, to: &str) -> Result<()> {
    if holder(cluster)? != to {
        must(through, &format!("clusvcadm -r {SERVICE} -m {to}"))?;
    }
    ensure!(holder(cluster)? == to, "{to} does not have the address");
    Ok(())
}

/// What identifies each event that a host has. That excludes its text: a daemon that catches up from a snapshot words
/// the recent events again.
fn events(host: &Host) -> Result<Vec<Value>> {
    let read = |line| {
        let event: Value = serde_json::from_str(line)?;
        Ok(Value::from_iter(["id", "time", "kind", "node", "service", "cause"].map(|field| event[field].clone())))
    };
    must(host, "belay events --last 5000 --json")?.lines().map(read).collect()
}

/// Each host takes requests, and starts, stops, sends and receives a VM, and runs the service. The other VMs stay as
/// the release left them.
pub(crate) fn all_works(cluster: &Cluster) -> Result<()> {
    expect::boots(&[KEPT]);
    settled(cluster)?;
    let (hosts, fenced) = (cluster.lab.hosts(), cluster.fenced());
    let next = |vm| cluster.host_of(vm).map(|host| hosts[(host.number + 1) % hosts.len()].name.as_str());
    for host in hosts {
        must(host, &format!("belay vm set {COUNTER} max_restarts={} --yes", 3 + host.number))?;
        migrate(cluster, host, COUNTER, next(COUNTER)?)?;
        // A guest that is still booting ignores the power button.
        writes(cluster, &[KEPT])?;
        let to = next(KEPT)?;
        must(host, &format!("clusvcadm -r vm:{KEPT} -m {to}"))?;
        runs_on(cluster, KEPT, to)?;
        move_service(cluster, host, &host.name)?;
        shows_flags(host)?;
    }
    writes(cluster, &[COUNTER, KEPT, FROZEN, LINUX[0], LINUX[1]])?;
    for vm in [FROZEN, DISABLED, LINUX[0], LINUX[1]] {
        ensure!(cluster.lab.boots(vm)? == 1, "{vm} was started again");
    }
    ensure!(cluster.fenced() == fenced, "a host was fenced");
    Ok(())
}

fn shows_flags(host: &Host) -> Result<()> {
    let services: Vec<Value> = serde_json::from_str(&must(host, "belay vm list --json")?)?;
    let names = |field: &str, value: Value| -> Vec<Value> {
        services.iter().filter(|vm| vm[field] == value).map(|vm| vm["name"].clone()).collect()
    };
    ensure!(names("frozen", true.into()) == [format!("vm:{FROZEN}")], "on {}: {services:?}", host.name);
    ensure!(names("state", "disabled".into()) == [format!("vm:{DISABLED}")], "on {}: {services:?}", host.name);
    Ok(())
}

pub(crate) fn migrate(cluster: &Cluster, through: &Host, vm: &str, to: &str) -> Result<()> {
    cluster.watch.migrating(vm);
    must(through, &format!("belay migrate vm:{vm} --to {to}"))?;
    runs_on(cluster, vm, to)?;
    cluster.watch.migrated(vm);
    Ok(())
}

fn runs_on(cluster: &Cluster, vm: &str, host: &str) -> Result<()> {
    let there = || cluster.watch.running(vm).filter(|copy| copy.host == host);
    until(&format!("{vm} runs only on {host}"), PATIENCE, there).map(drop)
}

/// Waits until the disk of each guest has acknowledged two more writes.
pub(crate) fn writes(cluster: &Cluster, vms: &[&str]) -> Result<()> {
    let written = |vm: &str| cluster.lab.history(vm).ok()?.last().map(|boot| boot.counter + boot.writes);
    let before: Vec<u32> = vms.iter().map(|vm| written(vm).unwrap_or(0)).collect();
    for (vm, before) in vms.iter().zip(before) {
        until(&format!("{vm} writes to its disk"), PATIENCE, || written(vm).filter(|&now| now > before + 1))
            .with_context(|| last_words(cluster, vm))?;
    }
    Ok(())
}

/// Why a guest may have stalled: what libvirt says of it, and what it wrote to its serial ports.
fn last_words(cluster: &Cluster, vm: &str) -> String {
    let look = format!("virsh domstate --reason {vm}; tail --bytes=3000 {SHARED}/{vm}.serial {SHARED}/{vm}.console");
    cluster.host_of(vm).and_then(|host| host.run(&look)).map_or_else(|error| error.to_string(), |said| said.stdout)
}

/// The protocol in force, as the state of a host names it.
pub(crate) fn protocol(cluster: &Cluster, host: &Host) -> Result<Protocol> {
    calls::install_varlink(cluster, host)?;
    let reply: Value = serde_json::from_str(&must(host, "varlink Snapshot")?)?;
    let state: Value = serde_json::from_str(reply["parameters"]["snapshot"].as_str().context("no snapshot")?)?;
    Ok(serde_json::from_value(state["protocol"].clone())?)
}
