//! Faults of hosts, fence devices and networks, on five real hosts. In each scene the VMs of a lost host run elsewhere
//! in the end, and no VM ever runs twice.

mod devices;
mod hosts;
mod libvirt;
mod networks;
mod storage;

use anyhow::{Context, Result};
use belay_lab::cluster::Cluster;
use belay_lab::suite::Suite;
use belay_lab::{Guest, Host, expect, until};
use libtest_mimic::Trial;
use std::time::{Duration, Instant};

/// No step takes that long, even on a busy machine.
const PATIENCE: Duration = Duration::from_secs(120);

pub(crate) fn tests() -> Vec<Trial> {
    Suite::new("fencing", boot)
        .ready(settled)
        .after_each(|cluster, _| cluster.check_guests())
        .scene("two hosts lose their power at once", hosts::two_at_once)
        .scene("a host loses its power while it fences another", hosts::the_one_that_fences)
        .scene("a host hangs, and goes on while it is being fenced", hosts::frozen_and_thawed)
        .scene("a host resets itself while it is being fenced", hosts::reset_while_fenced)
        .scene("a running host cannot be confirmed as off", hosts::confirmed_while_running)
        .scene("the password of a BMC has changed", devices::wrong_password)
        .scene("a BMC says too early that its host is off", devices::too_early)
        .scene("a slow BMC says that its host is off", devices::slow)
        .scene("a BMC fails a few requests", devices::busy)
        .scene("a fence device belongs to another machine", devices::of_another_machine)
        .scene("two hosts have each other's BMC", devices::swapped)
        .scene("a host has two power supplies", devices::two_supplies)
        .scene("the network of a host flaps", networks::flapping)
        .scene("a host can send and not receive", networks::one_way)
        .scene("storage hangs on one host", storage::hangs_on_one_host)
        .scene("storage gives errors on one host", storage::fails_on_one_host)
        .scene("libvirt hangs, and Belay restarts it", libvirt::is_restarted)
        .scene("libvirt stays dead, and the VMs that wait for it start elsewhere", libvirt::stays_dead)
        .scene("a host dies with its BMC, and its removal starts its VMs elsewhere", hosts::removed_when_dead)
        .tests()
}

fn boot() -> Result<Cluster> {
    let guests = ["web1", "web2", "web3", "web4", "web5"].map(Guest::new);
    Cluster::boot(&["h1", "h2", "h3", "h4", "h5"].map(|name| (name, "off")), &guests)
}

fn settled(cluster: &Cluster) -> Result<()> {
    let all: Vec<&Host> = cluster.lab.hosts().iter().collect();
    cluster.settled(&all, PATIENCE).context("the cluster does not come to rest").map(drop)
}

/// The VMs of some hosts. Each host has one, or the scene would prove nothing.
fn vms_of(cluster: &Cluster, hosts: &[&Host]) -> Result<Vec<String>> {
    let mut vms = Vec::new();
    for host in hosts {
        if cluster.watch.on(&host.name).is_empty() {
            let vm = &cluster.vms()[host.number];
            expect::boots(&[vm]);
            // A host that has just returned may not be ready.
            let order = format!("belay relocate vm:{vm} --to {}", host.name);
            until(&order, PATIENCE, || host.run(&order).ok().filter(belay_lab::command::Output::ok))?;
            settled(cluster)?;
        }
        vms.extend(cluster.watch.on(&host.name).into_iter().map(|copy| copy.vm));
    }
    Ok(vms)
}

/// Waits until the VMs run on other hosts than these.
fn run_elsewhere(cluster: &Cluster, vms: &[String], lost: &[&Host], since: Instant) -> Result<()> {
    expect::failovers();
    let elsewhere = |vm: &String| {
        let copy = cluster.watch.running(vm)?;
        (!lost.iter().any(|host| host.name == copy.host)).then_some(copy.first)
    };
    let all = || vms.iter().map(elsewhere).collect::<Option<Vec<Instant>>>();
    let (started, _) = until(&format!("{} run elsewhere", vms.join(", ")), PATIENCE, all)
        .with_context(|| cluster.lab.hosts()[0].must("belay status").unwrap_or_default())?;
    let last = started.into_iter().max().context("there are no VMs")?;
    eprintln!("   the last VM runs after {:.2} s", last.saturating_duration_since(since).as_secs_f64());
    Ok(())
}

/// Switches hosts on again, and waits until they are members.
fn bring_back(cluster: &Cluster, hosts: &[&Host]) -> Result<()> {
    for host in hosts {
        host.power_on()?;
        host.wait_booted(PATIENCE)?;
    }
    settled(cluster)
}

/// Does something, and waits until the history, as this host has it, has one more line with a text. Returns that line.
fn causes(host: &Host, text: &str, action: impl FnOnce() -> Result<()>) -> Result<String> {
    let lines = || -> Result<Vec<String>> {
        let history = host.must("belay events --last 5000")?;
        Ok(history.lines().filter(|line| line.contains(text)).map(str::to_owned).collect())
    };
    let before = lines()?.len();
    action()?;
    Ok(until(text, PATIENCE, || lines().ok()?.into_iter().nth(before))?.0)
}

/// Sets a time limit of `<fence_daemon>`, unless an earlier scene has done so.
fn shorten(cluster: &Cluster, witness: &Host, setting: &str, to: &str) -> Result<()> {
    cluster.configure(witness, &format!("/{setting}/! s/<fence_daemon /&{setting}=\"{to}\" /"))?;
    settled(cluster)
}
