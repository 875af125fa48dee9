//! What administrators do with `virsh` to a protected VM.

use super::{Vm, hosts, lacks, shows};
use anyhow::{Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::expect;
use std::time::Instant;

pub(super) fn survive(cluster: &Cluster) -> Result<()> {
    let ([first, second, _], vm) = (hosts(cluster)?, Vm::new(cluster, "web1", 1)?);
    vm.add(first, "")?;
    let stored = |wanted: &str| shows(second, "belay vm show web1", wanted);
    let attach = "virsh attach-interface web1 bridge br0 --model e1000 --live --mac 52:54:00:aa:00:0";
    first.must(&format!("{attach}1 --config && virsh setmaxmem web1 64M --config && virsh shutdown web1"))?;
    shows(second, "clustat -s vm:web1", "disabled")?;
    let host = vm.boots_after_command(first, "belay enable vm:web1 --to h3")?;
    shows(host, "virsh domiflist web1", "52:54:00:aa:00:01")?;

    let edit = "virt-xml web1 --edit --disk cache=writethrough";
    vm.boots_after_command(host, &format!("belay disable vm:web1 && {edit} && belay enable vm:web1 --to h1"))?;
    shows(first, "virsh dominfo web1", "Max memory: 65536")?;
    shows(first, "virsh dumpxml web1", "writethrough")?;

    // Without `--config`, a device is meant to go when QEMU ends.
    first.must(&format!("{attach}2"))?;
    expect::crashes(&["web1"]);
    vm.boots_after_command(first, "kill -KILL $(cat /run/libvirt/qemu/web1.pid)")?;
    lacks(first, "virsh domiflist web1", "aa:00:02")?;

    first.must("virsh setmaxmem web1 96M --config")?;
    stored("98304")?;
    let next = vm.boots_after("a power cut", || first.power_cut())?;
    shows(next, "virsh dominfo web1", "Max memory: 98304")?;
    next.must("virsh snapshot-create-as web1 newer --disk-only --no-metadata")?;
    stored("web1.newer")?;
    let next = vm.boots_after_command(second, "belay restart vm:web1")?;
    shows(next, "virsh dominfo web1", "Max memory: 98304")?;
    first.power_on()?;
    first.wait_booted(super::PATIENCE)?;
    shows(first, "virsh domstate web1", "failed to get domain")?;
    lacks(second, "belay status", "belay vm adopt")?;
    vm.remove(second)
}

pub(super) fn snapshot_and_migrate(cluster: &Cluster) -> Result<()> {
    let ([first, second, _], vm) = (hosts(cluster)?, Vm::new(cluster, "snap1", 12)?);
    vm.add(first, "")?;
    cluster.watch.migrating("snap1");
    let mut names = Vec::new();
    for (name, from, to) in [("s1", first, second), ("s2", second, first), ("s3", first, second)] {
        from.must(&format!(
            "virsh snapshot-create-as snap1 {name} --disk-only && belay migrate snap1 --to {}",
            to.name
        ))?;
        names.push(name);
        shows(to, "virsh snapshot-list snap1 --name", &names.join(" "))?;
        shows(to, "virsh snapshot-current snap1 --name", name)?;
    }
    vm.remove(second)
}

pub(super) fn full_disk(cluster: &Cluster) -> Result<()> {
    let ([first, second, _], vm) = (hosts(cluster)?, Vm::new(cluster, "full1", 13)?);
    vm.add(first, "")?;
    // Only this directory is full, because the migration needs room in others.
    second.must("cd /etc/libvirt && mount -t tmpfs -o size=2m tmpfs qemu && fallocate --length 2m qemu/filler")?;
    cluster.watch.migrating("full1");
    first.must("virsh migrate --live full1 qemu+tcp://h2/system")?;
    shows(second, "journalctl --unit=belayd", "cannot be brought up to date")?;
    shows(second, "virsh list --name", "full1")?;
    second.must("umount --lazy /etc/libvirt/qemu")?;
    shows(second, "virsh list --persistent --name", "full1")?;
    vm.remove(second)
}

pub(super) fn revert_and_rename(cluster: &Cluster) -> Result<()> {
    expect::boots(&["old1"]);
    let ([first, second, _], vm) = (hosts(cluster)?, Vm::new(cluster, "old1", 2)?);
    first.must("virsh define /srv/vm/old1.xml && virsh snapshot-create-as old1 off")?;
    vm.add(first, "recovery=relocate")?;
    first.must("virsh snapshot-create-as old1 running")?;
    for snapshot in ["running", "off --running"] {
        let start = Instant::now();
        first.must(&format!("virsh snapshot-revert old1 {snapshot}"))?;
        ensure!(vm.serves()?.name == first.name, "it was moved");
        eprintln!("   a revert to {snapshot}: no answer for {:.1} s", vm.client.gap(start).as_secs_f64());
    }
    lacks(second, "belay why vm:old1", "died")?;
    shows(second, "belay vm rename old1 new1 --yes", "belay disable vm:old1")?;
    first.must("virsh snapshot-revert old1 off")?;
    shows(second, "clustat -s vm:old1", "(h1)")?;
    cluster.lab.forget_writes("old1")?;

    second.must("belay vm add after1 path=/srv/vm autostart=0 depend=vm:old1 --yes && belay rule add apart anti-affinity after1 old1 --yes")?;
    second.must("belay disable vm:old1 && belay vm rename old1 new1 --yes")?;
    lacks(second, "belay config show", "old1")?;
    lacks(second, "belay status", "same UUID")?;
    shows(second, "clustat -s vm:new1", "disabled")?;
    shows(first, "virsh snapshot-list new1 --name", "off running")?;
    let vm = Vm { name: "new1", ..vm };
    second.must("belay enable vm:new1 --to h2")?;
    vm.serves()?;
    shows(second, "virsh snapshot-list new1 --name", "off running")?;
    second.must("virsh snapshot-revert new1 running")?;
    ensure!(vm.serves()?.name == second.name, "it was moved");
    lacks(second, "belay status", "belay vm adopt")?;
    second.must("belay rule remove apart --yes && belay vm remove after1 --yes")?;
    vm.remove(second)?;
    cluster.lab.forget_writes("old1")
}
