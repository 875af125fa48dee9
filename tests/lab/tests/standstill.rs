//! Guests that are not executing although their processes run: asleep, halted after a panic, or paused by a full disk.

use anyhow::{Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::guest::SHARED;
use belay_lab::suite::Suite;
use belay_lab::{Guest, Host, expect, until};
use libtest_mimic::Trial;
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(120);

pub(crate) fn tests() -> Vec<Trial> {
    let boot = || {
        Cluster::boot(&[("h1", "off"), ("h2", "off"), ("h3", "off")], &["sleep1", "panic1", "full1"].map(Guest::new))
    };
    Suite::new("standstill", boot)
        .ready(ready)
        .after_each(|cluster, _| cluster.check_guests())
        .scene("a sleeping guest is shown, and shuts down", a_sleeping_guest_is_shown_and_shuts_down)
        .scene("a guest that has panicked is restarted", a_panicked_guest_is_restarted)
        .scene("a guest on a full disk goes on when there is room", a_guest_on_a_full_disk_goes_on_when_there_is_room)
        .tests()
}

fn ready(cluster: &Cluster) -> Result<()> {
    let all: Vec<&Host> = cluster.lab.hosts().iter().collect();
    cluster.settled(&all, LIMIT)?;
    // On a busy machine, a guest may take long to boot and to obey.
    cluster.configure(all[0], r#"s/timeout="20"/timeout="300"/"#)
}

/// Starts a VM again where it runs, with a changed definition. The command `meanwhile` runs while the VM does not.
fn change<'a>(cluster: &'a Cluster, vm: &str, edit: &str, meanwhile: &str) -> Result<&'a Host> {
    expect::boots(&[vm]);
    let host = cluster.host_of(vm)?;
    must(host, &format!("clusvcadm -d vm:{vm}"))?;
    let boots = cluster.lab.boots(vm)?;
    host.must(&format!("sed -i \"{edit}\" {SHARED}/{vm}.xml && {meanwhile}"))?;
    must(host, &format!("clusvcadm -e vm:{vm} -m {}", host.name))?;
    boots_again(cluster, vm, boots)?;
    Ok(host)
}

/// Runs a command that waits for a guest.
fn must(host: &Host, command: &str) -> Result<()> {
    let said = host.run_within(command, 3 * LIMIT)?;
    ensure!(said.ok(), "{command}: {said:?}");
    Ok(())
}

fn boots_again(cluster: &Cluster, vm: &str, before: usize) -> Result<()> {
    let again = || cluster.lab.boots(vm).ok().filter(|now| *now == before + 1);
    until("the guest boots again", LIMIT, again).map(drop)
}

/// Waits until `clustat` shows that a guest is paused, or that it is not.
fn is_paused(host: &Host, vm: &str, paused: bool) -> Result<()> {
    let row = || Some(host.run(&format!("clustat -s vm:{vm}")).ok()?.stdout.contains("[S]"));
    until("clustat shows it", LIMIT, || row().filter(|found| *found == paused)).map(drop)
}

fn a_sleeping_guest_is_shown_and_shuts_down(cluster: &Cluster) -> Result<()> {
    let host = change(cluster, "sleep1", "s|<devices>|<pm><suspend-to-mem enabled='yes'/></pm><devices>|", "true")?;
    host.must("virsh send-key sleep1 KEY_S")?;
    is_paused(host, "sleep1", true)?;
    let status = host.run("belay status")?.stdout;
    ensure!(status.contains("virsh dompmwakeup sleep1"), "{status}");
    let answer = host.run("clusvcadm -e vm:sleep1")?;
    ensure!(answer.stderr.contains("stands still"), "{answer:?}");
    let before = cluster.lab.shutdowns("sleep1")?;
    must(host, "clusvcadm -d vm:sleep1")?;
    let is_shut_down = || cluster.lab.shutdowns("sleep1").ok().filter(|now| *now == before + 1);
    until("the guest says that it has shut down", LIMIT, is_shut_down).map(drop)
}

fn a_panicked_guest_is_restarted(cluster: &Cluster) -> Result<()> {
    expect::crashes(&["panic1"]);
    let edit = "s|<on_crash>destroy|<on_crash>preserve|; s|<memballoon|<panic model='isa'/><memballoon|";
    let host = change(cluster, "panic1", edit, "true")?;
    let boots = cluster.lab.boots("panic1")?;
    host.must("virsh send-key panic1 KEY_P")?;
    boots_again(cluster, "panic1", boots)?;
    let why = host.must("belay why vm:panic1")?;
    ensure!(why.contains("its guest panicked"), "{why}");
    Ok(())
}

fn a_guest_on_a_full_disk_goes_on_when_there_is_room(cluster: &Cluster) -> Result<()> {
    let host = cluster.host_of("full1")?;
    // Only this host has that directory.
    expect::alarms(&["vm-unprotected"]);
    host.must("mkdir /small && mount -t tmpfs -o size=20m small /small")?;
    let edit =
        format!("s|type='qcow2'/>|type='qcow2' error_policy='enospace'/>|; s|{SHARED}/full1.qcow2|/small/full1.qcow2|");
    let host = change(cluster, "full1", &edit, &format!("cp {SHARED}/full1.qcow2 /small/"))?;
    host.must("virsh send-key full1 KEY_W")?;
    is_paused(host, "full1", true)?;
    let full =
        || host.run("belay status").ok().filter(|said| said.stdout.contains("the storage of /small/full1.qcow2"));
    until("the alarm names the storage", LIMIT, full)?;
    host.must("mount -o remount,size=200m /small")?;
    is_paused(host, "full1", false)
}
