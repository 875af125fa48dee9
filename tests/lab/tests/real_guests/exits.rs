//! The ways in which libvirt's tools end a QEMU process. Belay must tell a crash from all the others, because it
//! restarts a crashed VM, and a migrated one is running elsewhere by then.

use super::{PATIENCE, remove, settled, writes};
use anyhow::{Context, Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::guest::SHARED;
use belay_lab::{Guest, Host, expect, until};
use serde_json::Value;

const VM: &str = "ended1";

/// A shell command for the VM's host, and what must follow. `$NEXT` is the libvirt of another host.
struct Exit {
    command: &'static str,
    /// Belay's events about the exit, out of [`REASONS`].
    events: &'static [&'static str],
    boots: usize,
}

/// The events that say why a process has exited. `missing` begins the search for a VM that has migrated.
const REASONS: [&str; 4] = ["died", "missing", "powered-off", "saved"];

const fn exit(command: &'static str, events: &'static [&'static str], boots: usize) -> Exit {
    Exit { command, events, boots }
}

const EXITS: &[Exit] = &[
    exit("virsh migrate --live $VM $NEXT", &["missing"], 0),
    exit("virsh migrate --live --p2p --persistent --undefinesource $VM $NEXT", &["missing"], 0),
    // libvirt reports no pause for the migration of a guest that is paused already.
    exit("virsh suspend $VM && virsh migrate $VM $NEXT && virsh --connect $NEXT resume $VM", &["missing"], 0),
    exit("kill -KILL $(cat /run/libvirt/qemu/$VM.pid)", &["died"], 1),
    exit("kill -TERM $(cat /run/libvirt/qemu/$VM.pid)", &["died"], 1),
    exit("virsh destroy $VM", &["died"], 1),
    exit("virsh managedsave $VM && enable_again", &["saved"], 0),
    exit("virsh suspend $VM && virsh managedsave $VM && enable_again", &["saved"], 0),
    exit("virsh shutdown $VM && enable_again", &["powered-off"], 1),
    exit("virsh managedsave $VM && is_disabled && virsh start $VM", &["saved"], 0),
    exit("virsh shutdown $VM && is_disabled && virsh start $VM", &["powered-off"], 1),
];

/// This comes last, because `virsh` migrates no VM that has a snapshot.
const REVERT: Exit = exit("virsh snapshot-create-as $VM s1 && virsh snapshot-revert $VM s1", &[], 0);

/// Shell functions: one waits until Belay has noticed the exit, and the other then starts the VM on the same host.
// Belay can see that QEMU has exited before libvirt does.
const ENABLE_AGAIN: &str = "is_disabled() {
  until clustat -s vm:$VM | grep -q disabled && ! virsh list --name | grep -qx $VM; do sleep 0.2; done
}
enable_again() { is_disabled && belay enable $VM --to $HOSTNAME; }";

pub(crate) fn have_their_reasons(cluster: &Cluster) -> Result<()> {
    expect::crashes(&[VM]);
    let first = &cluster.lab.hosts()[0];
    install(cluster, first)?;
    for exit in EXITS {
        play(cluster, exit).context(exit.command)?;
    }
    cluster.check_guests()?;
    play(cluster, &REVERT).context(REVERT.command)?;
    ensure!(cluster.fenced() == 0, "a host was fenced");
    remove(cluster, VM)?;
    // The revert has discarded them on purpose.
    cluster.lab.forget_writes(VM)?;
    settled(cluster)
}

/// Creates the VM with `virt-install`, and protects it.
fn install(cluster: &Cluster, host: &Host) -> Result<()> {
    cluster.lab.add_guest(Guest::new(VM), 99)?;
    host.must(&format!(
        "virt-install --name {VM} --memory 64 --osinfo detect=off,name=generic --virt-type qemu --import --noautoconsole \
         --network none --graphics vnc --disk {SHARED}/{VM}.qcow2,bus=virtio --disk device=cdrom \
         --serial file,path={SHARED}/{VM}.serial --xml ./devices/serial/source/@append=on"
    ))?;
    host.must(&format!("belay vm add {VM} migration_uri=qemu+tcp://%s/system --yes"))?;
    serves(cluster).map(drop)
}

fn play(cluster: &Cluster, exit: &Exit) -> Result<()> {
    let host = serves(cluster)?;
    let next = &cluster.lab.hosts()[(host.number + 1) % cluster.lab.hosts().len()];
    let process = cluster.watch.running(VM).context("it does not run once")?.pid;
    let (earlier, boots) = (reasons(host)?.len(), cluster.lab.boots(VM)?);
    cluster.watch.migrating(VM);
    host.must(&format!("VM={VM} NEXT=qemu+tcp://{}/system; {ENABLE_AGAIN}; {}", next.name, exit.command))?;
    until("the VM has another process", PATIENCE, || cluster.watch.running(VM).filter(|now| now.pid != process))?;
    cluster.watch.migrated(VM);
    serves(cluster)?;
    let (events, boots) = (reasons(host)?.split_off(earlier), cluster.lab.boots(VM)? - boots);
    ensure!(events == exit.events && boots == exit.boots, "the events are {events:?}, after {boots} boots");
    Ok(())
}

/// Waits until the cluster knows where the VM runs, and its guest writes.
fn serves(cluster: &Cluster) -> Result<&Host> {
    let started = || {
        let host = cluster.host_of(VM).ok()?;
        (cluster.clustat(host).ok()?.owner_of_started(VM) == Some(host.name.as_str())).then_some(host)
    };
    let (host, _) = until("the VM is started", PATIENCE, started)?;
    writes(cluster, VM)?;
    Ok(host)
}

/// The events about the VM's exits so far.
fn reasons(host: &Host) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for line in host.must(&format!("belay events --service vm:{VM} --last 1000 --json"))?.lines() {
        let event: Value = serde_json::from_str(line)?;
        names.extend(event["name"].as_str().filter(|name| REASONS.contains(name)).map(str::to_owned));
    }
    Ok(names)
}
