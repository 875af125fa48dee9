//! `belay vm permit`: lets libvirt start a VM on this host without the cluster.
//!
//! After the loss of most hosts there is no quorum, and Belay's libvirt hook refuses to start any protected VM. This
//! command writes a short-lived permit that the hook accepts. If the VM also runs elsewhere, its disks are corrupted.
//! So the command first checks the other hosts for signs of life, explains the risk, and has the administrator type the
//! VM's name.

use crate::shared::config::versions::Versions;
use crate::shared::console::{Console, Failure, plain};
use crate::shared::daemon::connect;
use crate::shared::names::host_name;
use crate::shared::signs_of_life;
use crate::shared::witness::saved_setup;
use belay_config::Cluster;
use belay_config::model::{Node, WitnessUse};
use belay_proto::control::Status;
use belay_proto::hook::{ALONE, PERMITS, file, until};
use belay_proto::text::word;
use belay_proto::witness::service::{Setup, WRITES};
use belay_proto::{NodeId, ServiceName};
use belay_witness::watch::{self, Changes};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

const HOLDS_FOR: Duration = Duration::from_secs(300);

pub(super) fn run(
    socket: &Path,
    vm: &ServiceName,
    sure: bool,
    ignore_running: bool,
    console: &mut Console,
) -> Result<u8, Failure> {
    let (name, typed) = (vm.name(), word(vm.name()));
    let status = connect(socket).ok().map(|(_, status)| status);
    if status.as_ref().is_some_and(|status| status.quorate) {
        let text = format!(
            "the cluster has quorum, and knows where {name} runs. To start it: belay enable {}",
            word(vm.as_str())
        );
        return Err(Failure::of(text));
    }
    check_other_hosts(socket, vm, status.as_ref(), ignore_running, console)?;
    if !sure {
        let answer = console.typed(&format!(
            "About to let libvirt start {name} on this host without the cluster.\n\
             If it runs on another host, or another host starts it later, its disks are\n\
             destroyed: make sure that all other hosts are off, and keep them off. If some of\n\
             them still work, repair the cluster instead: belay doctor\n\nTo continue, type the name of the VM: "
        ))?;
        if answer != name {
            console.print("Aborted.\n")?;
            return Ok(1);
        }
    }
    permit(socket.parent().unwrap_or(Path::new("/")), name)
        .map_err(|error| Failure::cannot("write the permit", &error))?;
    console.print(&format!("libvirt may start {name} here within 5 minutes: virsh start --force-boot {typed}\n"))?;
    // The empty socket path makes this read the files directly, because the daemon may be hung.
    if let Some(file) = Versions::of_vm(name, PathBuf::new()).newest_file() {
        console.print(&format!("If the VM is not defined in libvirt, run: virsh create {}\n", word(&file)))?;
    }
    Ok(0)
}

/// Fails if another host answers and may be running the VM.
///
/// A fence device that reports "on" is only shown, and does not block the permit, because the outlet of a broken host
/// is on too.
fn check_other_hosts(
    socket: &Path,
    vm: &ServiceName,
    status: Option<&Status>,
    ignore_running: bool,
    console: &mut Console,
) -> Result<(), Failure> {
    let refuse_for = |running: Vec<String>| {
        if running.is_empty() || ignore_running {
            return Ok(());
        }
        Err(Failure::of(format!(
            "the VM may be running elsewhere, because these hosts still answer: {}. Repair the cluster (see: belay \
             doctor), or power them off. If you have checked that none of them runs the VM or will start it, add \
             --ignore-running-hosts",
            running.join(", ")
        )))
    };
    let in_ring = status.iter().flat_map(|status| &status.members).filter(|member| member.online && !member.local);
    // The other members of this ring have no quorum either, and so start nothing. They are a risk only if they may
    // already have the VM.
    let service = status.iter().flat_map(|status| &status.services).find(|service| service.name == *vm);
    let may_run = |id| service.is_none_or(|it| it.owner == Some(id) || it.migration.is_some() || !it.copies.is_empty());
    refuse_for(in_ring.clone().filter(|member| may_run(member.id)).map(|member| member.name.clone()).collect())?;
    // If the daemon has not answered, it may be hung, so do not ask it again. An empty socket path makes this read the
    // file directly.
    let cluster = match signs_of_life::configuration(if status.is_some() { socket } else { Path::new("") }) {
        Ok(cluster) => cluster,
        // This command is the last resort, so it has to work on a damaged host too.
        Err(error) => {
            console.print_error(&format!("{error}\nwarning: without cluster.conf, the other hosts were not checked"));
            return Ok(());
        }
    };
    let own = status.map(|status| status.node).or_else(|| Some(cluster.node_named(&host_name())?.id));
    let is_absent = |id| Some(id) != own && in_ring.clone().all(|member| member.id != id);
    let others = Vec::from_iter(cluster.nodes.values().filter(|host| is_absent(host.id)));
    let answering = signs_of_life::ping(&cluster, &others, console)?;
    // A host that writes its heartbeat may have had the VM when this host last had quorum, or may have got it since
    // together with other absent hosts. No option overrides that.
    let changes = heartbeats(&cluster, console);
    let votes = |hosts: &[&Node]| hosts.iter().map(|host| u64::from(host.votes)).sum::<u64>();
    let may_be_quorate = 2 * votes(&others) >= votes(&Vec::from_iter(cluster.nodes.values()));
    let writers = others.iter().filter(|host| changes.contains_key(&host.id));
    let names = Vec::from_iter(writers.clone().map(|host| host.name.clone()));
    if writers.clone().any(|host| changes.get(&host.id) == Some(&true) && (may_be_quorate || may_run(host.id))) {
        return Err(Failure::of(format!(
            "the VM may be running elsewhere, because these hosts still write their heartbeats to the shared storage: \
             {}. Repair the cluster (see: belay doctor), or power them off",
            names.join(", ")
        )));
    }
    refuse_for(if answering.is_empty() { names } else { answering })?;
    signs_of_life::read_devices(&cluster, &others, console).map(drop)
}

/// The hosts whose slots change on the witnesses that this host used last, each with whether the records are signed.
/// Anybody can write unsigned ones, so they must not block this command for good.
fn heartbeats(cluster: &Cluster, console: &mut Console) -> BTreeMap<NodeId, bool> {
    let setup = if cluster.witness.usage == WitnessUse::Never { None } else { saved_setup() };
    let Some(Setup { witnesses, key, slots, .. }) = setup else { return BTreeMap::new() };
    let mut hosts = BTreeMap::new();
    for (witness, changes) in
        witnesses.iter().zip(watch::changes(&witnesses, Some(&key), watch::duration(cluster.totem.token_ms)))
    {
        match changes {
            Ok(Changes { signed, other }) => {
                for (host, slot) in slots.iter().filter(|(_, slot)| signed.contains(slot) || other.contains(slot)) {
                    *hosts.entry(*host).or_default() |= signed.contains(slot);
                }
            }
            Err(fault) => {
                console.print_error(&plain(&format!("warning: cannot check the witness {}: {fault}", witness.path)))
            }
        }
    }
    hosts
}

fn permit(run: &Path, name: &str) -> io::Result<()> {
    let until = until(&fs::read_to_string("/proc/uptime")?, HOLDS_FOR).ok_or(io::ErrorKind::InvalidData)?;
    let folder = run.join(PERMITS);
    let permit = file(&folder, name).ok_or(io::ErrorKind::InvalidFilename)?;
    fs::create_dir_all(folder)?;
    // This boot may never have had quorum, but with a running VM it needs a heartbeat.
    fs::write(run.join(WRITES), "")?;
    fs::write(permit, format!("{until} {ALONE}\n"))
}
