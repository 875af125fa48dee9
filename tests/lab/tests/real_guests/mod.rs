//! Guests with something of their own: a disk that they write to, a TPM, UEFI variables. They keep it in all scenes.

mod disks;
mod everything;
mod exits;
mod local_state;
mod total_loss;
mod virsh;

use anyhow::{Context, Result};
use belay_lab::cluster::Cluster;
use belay_lab::suite::Suite;
use belay_lab::virt_install::Chipset;
use belay_lab::{Guest, Host, until};
use libtest_mimic::Trial;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// No step takes that long, even on a busy machine.
const PATIENCE: Duration = Duration::from_secs(400);

pub(crate) fn tests() -> Vec<Trial> {
    let small = suite("real_guests")
        .scene("a guest keeps what it wrote to its snapshots", disks::follow_snapshots)
        .scene("a VM migrates right after a backup has made a checkpoint", disks::migrates_after_checkpoints)
        .scene("only a guest that was killed counts as crashed, whatever ends its QEMU", exits::have_their_reasons)
        .scene("a guest runs again after libvirt has crashed during its snapshot", disks::outlives_libvirt)
        .scene("virsh migrates a VM, which is adopted where it arrives", virsh::migrates)
        .scene("virsh is killed while it migrates a VM", virsh::loses_virsh)
        .scene("a QEMU is killed while virsh migrates its VM", virsh::loses_qemu)
        .all_also_on_own_system();
    let linux = suite("linux_guests")
        .scene(
            "the TPM, the UEFI variables and the checkpoints of a Linux guest follow it to each host",
            local_state::follow,
        )
        .scene(
            "a Linux guest with snapshots survives a migration, a kill, a reboot, a power cut and a total loss",
            everything::happens,
        );
    [linux, small].into_iter().flat_map(Suite::tests).collect()
}

fn suite(name: &'static str) -> Suite<Cluster> {
    let boot = || Cluster::boot(&["h1", "h2", "h3"].map(|name| (name, "off")), &[Guest::new("count1")]);
    Suite::new(name, boot).ready(settled).after_each(|cluster, _| cluster.check_guests())
}

fn settled(cluster: &Cluster) -> Result<()> {
    let all: Vec<&Host> = cluster.lab.hosts().iter().collect();
    cluster.settled(&all, PATIENCE).context("the cluster does not come to rest").map(drop)
}

/// Adds a VM with this guest to the cluster, and waits until the guest writes to its disk.
///
/// `Guest::new(NAME)` counts on its disk and uses no CPU time to speak of. `Guest::linux(NAME)` counts in the same way,
/// and has UEFI, a TPM and the guest agent. [`belay_lab::Lab::history`] shows its boots, and [`Host::counter`] the
/// counter in an image.
fn add(cluster: &Cluster, guest: Guest) -> Result<()> {
    static ADDED: AtomicUsize = AtomicUsize::new(100);
    cluster.lab.add_guest(guest, ADDED.fetch_add(1, Ordering::Relaxed))?;
    if !guest.linux {
        cluster.lab.hosts()[0].rewrite_with_virt_install(guest, Chipset::Q35)?;
    }
    let (name, folder) = (guest.name, belay_lab::guest::SHARED);
    cluster.lab.hosts()[0]
        .must(&format!("belay vm add {name} path={folder} migration_uri=qemu+tcp://%s/system --yes"))?;
    writes(cluster, name)
}

/// Disables a VM, and removes it from the cluster.
fn remove(cluster: &Cluster, vm: &str) -> Result<()> {
    let disabled = cluster.lab.hosts()[0].run_within(&format!("belay disable vm:{vm}"), PATIENCE)?;
    anyhow::ensure!(disabled.ok(), "{vm} cannot be disabled: {}{}", disabled.stdout, disabled.stderr);
    cluster.lab.hosts()[0].must(&format!("belay vm remove {vm} --yes")).map(drop)
}

/// Waits until the disk of a guest has acknowledged two more writes.
fn writes(cluster: &Cluster, vm: &str) -> Result<()> {
    cluster.lab.wait_for_writes(vm, PATIENCE)
}

/// Migrates a VM, and returns the host where it runs now.
fn migrate<'a>(cluster: &'a Cluster, vm: &str) -> Result<&'a Host> {
    let (from, hosts) = (cluster.host_of(vm)?, cluster.lab.hosts());
    let to = &hosts[(from.number + 1) % hosts.len()];
    cluster.watch.migrating(vm);
    let moved = from.run_within(&format!("belay migrate vm:{vm} --to {}", to.name), PATIENCE)?;
    anyhow::ensure!(moved.ok(), "{vm} does not migrate: {}{}", moved.stdout, moved.stderr);
    until("only the target runs it", PATIENCE, || cluster.watch.running(vm).filter(|copy| copy.host == to.name))?;
    cluster.watch.migrated(vm);
    Ok(to)
}
