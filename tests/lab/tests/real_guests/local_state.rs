//! What belongs to a guest besides its disk follows it: its TPM, its UEFI variables, and the checkpoints of its
//! backups.

use super::{PATIENCE, add, remove, settled, writes};
use anyhow::{Context, Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::{Guest, Host, expect, until};

const VM: &str = "linux2";

/// At each boot, the guest says what is in its TPM and its UEFI variables. [`Cluster::check_guests`] compares that with
/// the boots before.
pub(crate) fn follow(cluster: &Cluster) -> Result<()> {
    expect::crashes(&[VM]);
    add(cluster, Guest::linux(VM))?;
    let first = cluster.host_of(VM)?;
    first.must(&format!("virsh checkpoint-create-as {VM} monday"))?;

    eprintln!("   it is killed");
    first.must(&format!("pkill -KILL -f guest={VM},"))?;
    boots(cluster, 2)?;
    has_checkpoint(cluster.host_of(VM)?, "monday", true)?;

    eprintln!("   it is moved, and a backup continues there");
    // QEMU could not save what had changed since Monday, so backups begin again.
    cluster
        .host_of(VM)?
        .must(&format!("virsh checkpoint-delete {VM} monday --metadata && virsh checkpoint-create-as {VM} tuesday"))?;
    let second = &cluster.lab.hosts()[(first.number + 1) % 3];
    let moved = first.run_within(&format!("belay relocate vm:{VM} --to {}", second.name), PATIENCE)?;
    ensure!(moved.ok(), "{VM} cannot be moved: {}{}", moved.stdout, moved.stderr);
    boots(cluster, 3)?;
    has_checkpoint(second, "tuesday", true)?;
    back_up_since(second, "tuesday")?;
    until("its former host forgets it", PATIENCE, || {
        first.must("virsh list --all --name").ok().filter(|names| !names.contains(VM))
    })?;

    eprintln!("   its host loses power");
    second.power_cut()?;
    boots(cluster, 4)?;
    let third = cluster.host_of(VM)?;
    has_checkpoint(third, "tuesday", true)?;

    eprintln!("   the lost host is back, with old copies, and gets it again");
    second.power_on()?;
    second.wait_booted(PATIENCE)?;
    settled(cluster)?;
    third.must(&format!("virsh checkpoint-delete {VM} tuesday --metadata"))?;
    let moved = third.run_within(&format!("belay relocate vm:{VM} --to {}", second.name), PATIENCE)?;
    ensure!(moved.ok(), "{VM} cannot be moved: {}{}", moved.stdout, moved.stderr);
    boots(cluster, 5)?;
    has_checkpoint(second, "tuesday", false)?;

    let boot = *cluster.lab.history(VM)?.last().context("it has not booted")?;
    ensure!(boot.tpm.is_some_and(|key| key != 0), "it has no key in its TPM: {boot:?}");
    ensure!(boot.uefi.is_some_and(|variable| variable != 0), "it has no UEFI variable: {boot:?}");

    eprintln!("   it is disabled, its TPM and variables are deleted, and it starts on a host with old copies");
    let disabled = second.run_within(&format!("belay disable vm:{VM}"), PATIENCE)?;
    ensure!(disabled.ok(), "{disabled:?}");
    cluster.check_guests()?;
    cluster.lab.forget_writes(VM)?;
    second.must(&format!(
        "rm -r /var/lib/libvirt/qemu/nvram/{VM}_VARS.fd /var/lib/libvirt/swtpm/$(virsh domuuid {VM})"
    ))?;
    let enable = || second.run_within(&format!("belay enable vm:{VM} --to {}", third.name), PATIENCE);
    cluster.lab.boot_after(&[VM], PATIENCE, enable)?;
    let reset = *cluster.lab.history(VM)?.last().context("it has not booted")?;
    ensure!(reset.tpm != boot.tpm && reset.uefi != boot.uefi, "they were restored: {reset:?}");
    remove(cluster, VM)
}

/// Waits until it has booted so many times, and writes again.
fn boots(cluster: &Cluster, times: usize) -> Result<()> {
    until(&format!("boot {times} of {VM}"), PATIENCE, || (cluster.lab.boots(VM).ok()? == times).then_some(()))?;
    writes(cluster, VM)?;
    cluster.check_guests()
}

/// libvirt learns the checkpoints when the VM runs.
fn has_checkpoint(host: &Host, name: &str, has: bool) -> Result<()> {
    let list = || host.must(&format!("virsh checkpoint-list {VM} --name"));
    let as_expected = || list().ok().filter(|names| names.contains(name) == has);
    until("libvirt knows its checkpoints", PATIENCE, as_expected)
        .map(drop)
        .with_context(|| format!("on {}: {:?}; {:?}", host.name, list(), host.must("belay status")))
}

/// Copies what has changed since a checkpoint.
fn back_up_since(host: &Host, checkpoint: &str) -> Result<()> {
    let order = format!(
        "<domainbackup><incremental>{checkpoint}</incremental><disks><disk name='vda' type='file'>\
         <driver type='qcow2'/><target file='/tmp/copy.qcow2'/></disk></disks></domainbackup>"
    );
    host.must(&format!("echo \"{order}\" >/tmp/backup.xml && virsh backup-begin {VM} /tmp/backup.xml"))?;
    until("the backup ends", PATIENCE, || {
        host.must(&format!("virsh domjobinfo {VM} --completed")).ok().filter(|job| job.contains("Backup"))
    })?;
    host.must("test -s /tmp/copy.qcow2").map(drop)
}
