//! Snapshots that an administrator makes with `virsh`, without a word to Belay.

use super::{PATIENCE, add, migrate, remove, settled, writes};
use anyhow::{Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::guest::SHARED;
use belay_lab::{Guest, Host, expect, until};
use std::time::Instant;

const VM: &str = "snap1";

/// [`Cluster::play`] finds out whether the guest has booted from a disk that lacks some of its writes.
pub(crate) fn follow_snapshots(cluster: &Cluster) -> Result<()> {
    expect::crashes(&[VM]);
    add(cluster, Guest::new(VM))?;
    let lost = snapshot(cluster, "first")?;
    lost.power_cut()?;
    let host = runs_with(cluster, lost, "first")?;
    lost.power_on()?;
    lost.wait_booted(PATIENCE)?;
    settled(cluster)?;

    eprintln!("   the snapshot is written back, and QEMU is killed");
    host.must(&format!("virsh blockcommit {VM} vda --active --wait --pivot"))?;
    writes(cluster, VM)?;
    let boots = cluster.lab.boots(VM)?;
    host.must(&format!("kill -9 $(pgrep -f [g]uest={VM},)"))?;
    until("it boots again", PATIENCE, || (cluster.lab.boots(VM).ok()? > boots).then_some(()))?;
    writes(cluster, VM)?;
    ensure!(source(cluster)?.ends_with("snap1.qcow2"), "it runs with {}", source(cluster)?);

    eprintln!("   the cluster keeps the definition");
    host.must(&format!("belay vm define {VM} {SHARED}/{VM}.xml --yes"))?;
    let host = snapshot(cluster, "second")?;
    let host = relocate(cluster, host, "second")?;

    eprintln!("   its images are merged, and copied to another file");
    host.must(&format!("virsh blockpull {VM} vda --wait"))?;
    host.must(&format!("virsh blockcopy {VM} vda {SHARED}/{VM}.copy --transient-job --wait --pivot"))?;
    is_known(host, "copy")?;
    writes(cluster, VM)?;
    let host = relocate(cluster, host, "copy")?;

    eprintln!("   an administrator chooses another image");
    let other = next_to(cluster, host);
    host.run_within(&format!("belay disable vm:{VM}"), PATIENCE)?;
    host.must(&format!("qemu-img create -q -f qcow2 -F qcow2 -b {SHARED}/{VM}.copy {SHARED}/{VM}.third"))?;
    host.must(&format!("belay vm use-disk {VM} vda {SHARED}/{VM}.third --format qcow2"))?;
    other.run_within(&format!("belay enable vm:{VM} --to {}", other.name), PATIENCE)?;
    runs_with(cluster, host, "third")?;
    remove(cluster, VM)
}

pub(crate) fn migrates_after_checkpoints(cluster: &Cluster) -> Result<()> {
    let vm = "backup1";
    add(cluster, Guest::new(vm))?;
    cluster.host_of(vm)?.must(&format!("virsh checkpoint-create-as {vm} c1 && virsh checkpoint-create-as {vm} c2"))?;
    let host = migrate(cluster, vm)?;
    until("libvirt knows the last one", PATIENCE, || host.must(&format!("virsh checkpoint-info {vm} c2")).ok())?;
    remove(cluster, vm)
}

/// The next libvirt finds the guest paused for a snapshot, and has no job that would resume it.
pub(crate) fn outlives_libvirt(cluster: &Cluster) -> Result<()> {
    let vm = "paused1";
    add(cluster, Guest::new(vm))?;
    let host = cluster.host_of(vm)?;
    // A real snapshot of this guest is over too soon to aim at. So pause it, and give libvirt's status file the reason of
    // a snapshot.
    host.must(&format!(
        "virsh suspend {vm} && systemctl kill --signal=STOP --kill-whom=main libvirtd && \
         sed -i \"1,/<domstatus/s/reason='user'/reason='save'/\" /run/libvirt/qemu/{vm}.xml && \
         systemctl kill --signal=KILL --kill-whom=main libvirtd"
    ))?;
    let is_held = || host.must(&format!("virsh domstate --reason {vm} | grep saving")).ok();
    until("libvirt has paused the guest to save it", PATIENCE, is_held)?;
    writes(cluster, vm)?;
    remove(cluster, vm)
}

fn next_to<'a>(cluster: &'a Cluster, host: &Host) -> &'a Host {
    &cluster.lab.hosts()[(host.number + 1) % cluster.lab.hosts().len()]
}

fn relocate<'a>(cluster: &'a Cluster, from: &Host, image: &str) -> Result<&'a Host> {
    let moved = from.run_within(&format!("belay relocate vm:{VM} --to {}", next_to(cluster, from).name), PATIENCE)?;
    ensure!(moved.ok(), "{}{}", moved.stdout, moved.stderr);
    runs_with(cluster, from, image)
}

fn is_known(host: &Host, image: &str) -> Result<()> {
    let known = format!("belay events --last 200 | grep -F {VM}.{image}");
    until("the cluster knows the new file", PATIENCE, || host.run(&known).ok()?.ok().then_some(())).map(drop)
}

/// Makes an external snapshot, and lets the guest write to it.
fn snapshot<'a>(cluster: &'a Cluster, name: &str) -> Result<&'a Host> {
    let (host, start) = (cluster.host_of(VM)?, Instant::now());
    host.must(&format!("virsh snapshot-create-as {VM} {name} --disk-only"))?;
    is_known(host, name)?;
    eprintln!("   the cluster knows the snapshot after {:.2} s", start.elapsed().as_secs_f64());
    writes(cluster, VM)?;
    Ok(host)
}

/// Waits until the VM runs on another host, and checks that it has the snapshot there.
fn runs_with<'a>(cluster: &'a Cluster, not_on: &Host, snapshot: &str) -> Result<&'a Host> {
    let elsewhere = || cluster.watch.running(VM).filter(|copy| copy.host != not_on.name);
    until("it runs on another host", PATIENCE, elsewhere)?;
    writes(cluster, VM)?;
    ensure!(source(cluster)?.ends_with(snapshot), "it runs with {}", source(cluster)?);
    cluster.host_of(VM)
}

/// The file of its disk.
fn source(cluster: &Cluster) -> Result<String> {
    let listed = cluster.host_of(VM)?.must(&format!("virsh domblklist {VM}"))?;
    let disk = listed.lines().find_map(|line| line.trim().strip_prefix("vda"));
    Ok(disk.unwrap_or_default().trim().to_owned())
}
