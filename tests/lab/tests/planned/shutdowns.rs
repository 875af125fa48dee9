//! Shutdowns of a host. Its VMs migrate first, or are shut down and start on another host, and return later.

use super::{PATIENCE, settled};
use anyhow::{Context, Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::{Host, expect, until};
use std::time::{Duration, Instant};

const BOOT_ID: &str = "cat /proc/sys/kernel/random/boot_id";

/// logind announces this reboot, and waits until the VMs have left.
pub(crate) fn reboot(cluster: &Cluster) -> Result<()> {
    with_vms_that_leave_and_return(cluster, "batch1", reboots)
}

/// The migration does not converge. Belay cancels it after half of `shutdown_timeout`, and shuts the guest down.
pub(crate) fn reboot_with_busy_guest(cluster: &Cluster) -> Result<()> {
    // On a slow machine the time is too short for any migration, and `deaf1` would be killed.
    let deaf = &cluster.host_of("deaf1")?.name;
    let is_apart = |vm: &&str| cluster.host_of(vm).is_ok_and(|host| host.name != *deaf);
    let vm = ["web1", "web2"].into_iter().find(is_apart).context("all guests run beside deaf1")?;
    expect::boots(&[vm]);
    let (host, before) = (cluster.host_of(vm)?, cluster.lab.shutdowns(vm)?);
    cluster.configure(host, r#"s/<rm>/&<placement shutdown_timeout="16"\/>/"#)?;
    cluster.lab.make_busy(host, vm, PATIENCE)?;
    host.slow_down_migrations()?;
    with_vms_that_leave_and_return(cluster, vm, reboots)?;
    ensure!(cluster.lab.shutdowns(vm)? == before + 1, "{vm} was not shut down");
    cluster.configure(host, r#"s/<placement shutdown_timeout="16"\/>//"#)
}

/// The daemon crashes before it has heard of the reboot, which another inhibitor delays until the VMs have left.
pub(crate) fn reboot_with_crash_of_daemon(cluster: &Cluster) -> Result<()> {
    with_vms_that_leave_and_return(cluster, "batch1", |host| {
        let boot = host.must(BOOT_ID)?;
        host.must(
            "systemd-run --unit=holder systemd-inhibit --what=shutdown --mode=delay --who=holder sleep infinity",
        )?;
        until("the inhibitor", PATIENCE, || host.must("systemd-inhibit --list | grep holder").ok())?;
        host.must("pid=$(systemctl show -P MainPID belayd) && kill -STOP $pid && systemctl reboot && kill -KILL $pid")?;
        until("the VMs have left", PATIENCE, || places_now(cluster).filter(|places| !places.contains(&host.name)))?;
        has_logged(host, "this host is already shutting down: leaving the cluster")?;
        host.must("systemctl stop --no-block holder")?;
        boots_again(host, &boot)
    })
}

fn boots_again(host: &Host, boot: &str) -> Result<()> {
    until("the host boots again", PATIENCE, || boot_id(host).ok().filter(|now| !now.is_empty() && now != boot))
        .map(drop)
}

fn reboots(host: &Host) -> Result<()> {
    let boot = host.must(BOOT_ID)?;
    host.must("systemctl reboot")?;
    boots_again(host, &boot)?;
    has_logged(host, "this host is shutting down: leaving the cluster")
}

/// systemd shuts down without logind, as after Ctrl-Alt-Del. It stops belayd first, which lets the VMs leave.
pub(crate) fn power_off_without_logind(cluster: &Cluster) -> Result<()> {
    with_vms_that_leave_and_return(cluster, "deaf1", |host| {
        host.must("systemctl --no-block --job-mode=replace-irreversibly start poweroff.target")?;
        goes_off(host)?;
        // Belay must not take the host for lost, and must not switch it on.
        std::thread::sleep(Duration::from_secs(5));
        ensure!(host.leader()?.is_none(), "the host was switched on");
        host.power_on()?;
        host.wait_booted(PATIENCE)?;
        has_logged(host, "SIGTERM: leaving the cluster; .* VMs are migrated or stopped first")
    })
}

/// One command ends the guests, `web2` before `web1`, and then the hosts. Each VM starts again where it ran.
pub(crate) fn whole_cluster(cluster: &Cluster) -> Result<()> {
    let host = cluster.host("h1")?;
    cluster.configure(host, r#"s/<vm name="web2"/& depend="vm:web1" depend_mode="soft"/"#)?;
    let before = places(cluster)?;
    // The host may be off before the command has ended.
    host.must("systemctl start --no-block belay-shutdown")?;
    cluster.lab.hosts().iter().try_for_each(goes_off)?;
    power_returns(cluster)?;
    until("all VMs are where they were", PATIENCE, || places_now(cluster).filter(|now| *now == before))?;
    let events = host.must("belay events --last 200")?;
    let (_, events) = events.split_once("shuts the cluster down").context("no event about the shutdown")?;
    let line = |vm, text| events.lines().position(|line| line.contains(vm) && line.contains(text)).context(text);
    ensure!(line("web2", "stopped, to be started")? < line("web1", "stopping on")?, "{events}");
    settled(cluster)
}

/// A UPS switches the hosts off one after the other, so the last one has no quorum.
pub(crate) fn in_a_row(cluster: &Cluster) -> Result<()> {
    cluster.vms().iter().for_each(|vm| cluster.watch.migrating(vm));
    let last = cluster.host_of("web1")?;
    for host in cluster.lab.hosts().iter().filter(|host| host.name != last.name).chain([last]) {
        host.must("systemctl poweroff")?;
        goes_off(host)?;
    }
    power_returns(cluster)?;
    has_logged(last, "without quorum this host cannot migrate its VMs")
}

fn goes_off(host: &Host) -> Result<()> {
    until(&format!("{} is off", host.name), PATIENCE, || host.leader().ok()?.is_none().then_some(())).map(drop)
}

fn power_returns(cluster: &Cluster) -> Result<()> {
    expect::boots(cluster.vms());
    // VMs return to a host that boots later than the others.
    cluster.vms().iter().for_each(|vm| cluster.watch.migrating(vm));
    cluster.lab.power_on()?;
    settled(cluster)
}

fn with_vms_that_leave_and_return(
    cluster: &Cluster,
    of_vm: &str,
    shut_down: impl FnOnce(&Host) -> Result<()>,
) -> Result<()> {
    let host = cluster.host_of(of_vm)?;
    expect::boots(&["batch1"]);
    let places = places(cluster)?;
    cluster.vms().iter().for_each(|vm| cluster.watch.migrating(vm));
    let start = Instant::now();
    shut_down(host)?;
    eprintln!("   {} was shut down within {:.2} s", host.name, start.elapsed().as_secs_f64());
    host.wait_booted(PATIENCE)?;
    until("all VMs are where they were", PATIENCE, || places_now(cluster).filter(|now| *now == places))
        .with_context(|| format!("they were on {places:?} and are on {:?}", places_now(cluster)))?;
    settled(cluster)?;
    cluster.vms().iter().for_each(|vm| cluster.watch.migrated(vm));
    Ok(())
}

fn places(cluster: &Cluster) -> Result<Vec<String>> {
    places_now(cluster).context("a VM does not have exactly one process")
}

fn places_now(cluster: &Cluster) -> Option<Vec<String>> {
    cluster.vms().iter().map(|vm| Some(cluster.watch.running(vm)?.host)).collect()
}

/// Shows which way the daemon learned of the shutdown.
fn has_logged(host: &Host, text: &str) -> Result<()> {
    let found = host.run(&format!("journalctl --unit=belayd --grep='{text}'"))?;
    ensure!(found.ok(), "belayd on {} did not log '{text}'", host.name);
    Ok(())
}

fn boot_id(host: &Host) -> Result<String> {
    // A command in a host that is just ending can hang.
    let output = host.run_within(BOOT_ID, Duration::from_secs(2))?;
    ensure!(output.ok(), "{} has no boot id: {}", host.name, output.stderr);
    Ok(output.stdout)
}
