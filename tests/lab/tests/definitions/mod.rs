//! The VM that comes back is the one that the administrator made.

mod changes;
mod left_images;
mod new_vms;
mod one_disk;
mod owners;
mod second_copy;

use anyhow::{Context, Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::network::Client;
use belay_lab::suite::Suite;
use belay_lab::virt_install::Chipset;
use belay_lab::{Guest, Host, Lab, expect, until};
use libtest_mimic::Trial;
use std::time::{Duration, Instant};

/// No step takes that long, even on a busy machine.
const PATIENCE: Duration = Duration::from_secs(150);

pub(crate) fn tests() -> Vec<Trial> {
    let boot =
        || Cluster::boot_after("debug", &["h1", "h2", "h3"].map(|name| (name, "off")), &[], Lab::add_guest_network);
    Suite::new("definitions", boot)
        .ready(|cluster| cluster.settled(&Vec::from_iter(cluster.lab.hosts()), PATIENCE).map(drop))
        .after_each(|cluster, _| cluster.check_guests())
        .scene("a VM from virt-install survives its first reboot", new_vms::virt_install)
        .scene("a VM from a file keeps what libvirt chose, and a change with virsh", new_vms::keep_choices)
        .scene("networks and pools are ready before a start", new_vms::get_networks_and_pools)
        .scene("a copied definition does not start on the disk of a running VM", one_disk::copied_definition)
        .scene("a VM starts elsewhere only when libvirt has cleaned up", owners::are_restored_before_the_next_start)
        .scene("a second copy is killed while libvirt is stopped", second_copy::is_killed_without_libvirt)
        .scene("a revert to a snapshot is no crash, and a renamed VM keeps its snapshots", changes::revert_and_rename)
        .scene("a migration right after a snapshot takes it along", changes::snapshot_and_migrate)
        .scene("libvirt keeps a running VM whose definition finds no room", changes::full_disk)
        .scene("a disk that was moved with virsh edit is used, unless the VM was running", left_images::moved_disk)
        .scene("a disk whose bus was changed follows its snapshot", left_images::changed_bus)
        .scene("an edit in libvirt does not undo one in the cluster", left_images::newer_version)
        .scene("a failover does not boot an image that was left on a cut-off host", left_images::commit_while_cut_off)
        .scene("a change with virsh survives restarts and a failover", changes::survive)
        .all_also_on_own_system()
        .tests()
}

/// A VM of a scene, and a client that asks its guest.
struct Vm<'a> {
    cluster: &'a Cluster,
    name: &'static str,
    client: Client,
}

impl<'a> Vm<'a> {
    /// Writes its disk to `/srv/vm`, and the definition that `virt-install` makes.
    fn new(cluster: &'a Cluster, name: &'static str, number: usize) -> Result<Self> {
        let vm = Self::hand_written(cluster, name, number)?;
        cluster.host("h1")?.rewrite_with_virt_install(Guest::new(name).networked(), Chipset::I440fx)?;
        Ok(vm)
    }

    /// The same with a minimal definition.
    fn hand_written(cluster: &'a Cluster, name: &'static str, number: usize) -> Result<Self> {
        cluster.lab.add_guest(Guest::new(name).networked(), number)?;
        Ok(Self { cluster, name, client: Client::start(&cluster.lab, name)? })
    }

    /// Starts it with `virsh`, and protects it.
    fn add(&self, host: &Host, settings: &str) -> Result<()> {
        let name = self.name;
        host.must(&format!("virsh define /srv/vm/{name}.xml && virsh start {name}"))?;
        host.must(&format!("belay vm add {name} {settings} migration_uri=qemu+tcp://%s/system --yes"))?;
        self.serves().map(drop)
    }

    /// Waits until the guest answers, and the cluster knows where.
    fn serves(&self) -> Result<&'a Host> {
        let started = || {
            let host = self.cluster.host_of(self.name).ok()?;
            (self.cluster.clustat(host).ok()?.owner_of_started(self.name) == Some(host.name.as_str())).then_some(host)
        };
        let (host, _) = until(&format!("{} is started", self.name), PATIENCE, started)?;
        // Other guests send something when they boot, from which the switch learns their port.
        host.must(&format!("virsh qemu-monitor-command {} --hmp announce_self", self.name))?;
        self.client.is_served(PATIENCE)?;
        Ok(host)
    }

    /// Waits for the boot that follows `cause`, and returns its host.
    fn boots_after<T>(&self, what: &str, cause: impl FnOnce() -> Result<T>) -> Result<&'a Host> {
        expect::boots(&[self.name]);
        let (boots, start) = (self.cluster.lab.boots(self.name)?, Instant::now());
        cause()?;
        until(&format!("a boot after {what}"), PATIENCE, || {
            self.cluster.lab.boots(self.name).ok().filter(|now| *now > boots)
        })?;
        let host = self.serves()?;
        eprintln!("   {what}: no answer for {:.1} s", self.client.gap(start).as_secs_f64());
        Ok(host)
    }

    fn boots_after_command(&self, host: &Host, command: &str) -> Result<&'a Host> {
        self.boots_after(command, || host.must(command))
    }

    fn remove(self, host: &Host) -> Result<()> {
        host.must(&format!("belay disable vm:{0} && belay vm remove {0} --yes", self.name)).map(drop)
    }
}

fn hosts(cluster: &Cluster) -> Result<&[Host; 3]> {
    Ok(cluster.lab.hosts().try_into()?)
}

/// What a command prints, without its line breaks.
fn said(host: &Host, command: &str) -> Result<String> {
    let output = host.run(command)?;
    Ok((output.stdout + &output.stderr).split_whitespace().collect::<Vec<_>>().join(" "))
}

/// Waits until a command prints this.
fn shows(host: &Host, command: &str, wanted: &str) -> Result<()> {
    let shown = || said(host, command).ok().filter(|text| text.contains(wanted));
    until(&format!("{command} shows '{wanted}'"), PATIENCE, shown)
        .map(drop)
        .with_context(|| said(host, command).unwrap_or_default())
}

fn lacks(host: &Host, command: &str, unwanted: &str) -> Result<()> {
    let text = said(host, command)?;
    ensure!(!text.contains(unwanted), "{command} shows '{unwanted}': {text}");
    Ok(())
}
