//! A VM never boots an image that it has left, or that an administrator has replaced. The check after each scene finds
//! any write that a guest has lost.

use super::{PATIENCE, Vm, hosts, lacks, said, shows};
use anyhow::{Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::{Host, expect, until};

pub(super) fn commit_while_cut_off(cluster: &Cluster) -> Result<()> {
    let ([first, second, _], vm) = (hosts(cluster)?, Vm::new(cluster, "cut1", 9)?);
    vm.add(first, "")?;
    first.must("virsh snapshot-create-as cut1 s1 --disk-only --no-metadata")?;
    shows(second, "belay vm show cut1", "cut1.s1")?;
    first.silence_bmc(true)?;
    first.cut_link()?;
    until("the host knows that it is cut off", PATIENCE, || {
        (cluster.lab.status_between_reboots(first)?["quorate"] == false).then_some(())
    })?;
    first.must("virsh blockcommit cut1 vda --active --pivot")?;
    let counter = first.counter("/srv/vm/cut1.qcow2")?;
    until("the guest writes to the base", PATIENCE, || {
        first.counter("/srv/vm/cut1.qcow2").ok().filter(|now| *now > counter + 1)
    })?;
    first.silence_bmc(false)?;

    let choose = "belay vm use-disk cut1 vda /srv/vm/cut1.qcow2 --format qcow2";
    let has_booted = || cluster.lab.boots("cut1").is_ok_and(|boots| boots > 1);
    until("the failover is held", PATIENCE, || {
        (has_booted() || said(second, "belay status").ok()?.contains(choose)).then_some(())
    })?;
    ensure!(!has_booted(), "it has booted the overlay");
    // The command is refused during each further attempt to start the VM.
    let next = vm.boots_after(choose, || until(choose, PATIENCE, || second.must(choose).ok()))?;
    first.heal_link()?;
    first.power_on()?;
    first.wait_booted(PATIENCE)?;
    cluster.settled(&Vec::from_iter(cluster.lab.hosts()), PATIENCE)?;

    // The markers of a finished backup do not hold up a failover, not even one that could not be removed.
    next.must("virsh snapshot-create-as cut1 s2 --disk-only --no-metadata")?;
    shows(next, "readlink /srv/vm/.belay-left.cut1.qcow2", "cut1.s2")?;
    next.must("cp -P /srv/vm/.belay-left.cut1.qcow2 /srv/vm/stale && virsh blockcommit cut1 vda --active --pivot")?;
    until("the cluster knows the base again", PATIENCE, || lacks(first, "belay vm show cut1", "cut1.s2").ok())?;
    let counter = next.counter("/srv/vm/cut1.qcow2")?;
    until("the guest writes", PATIENCE, || next.counter("/srv/vm/cut1.qcow2").ok().filter(|now| *now > counter + 1))?;
    vm.boots_after("a power cut", || {
        next.power_cut()?;
        first.must("mv -T /srv/vm/stale /srv/vm/.belay-left.cut1.qcow2")
    })?;
    next.power_on()?;
    next.wait_booted(PATIENCE)?;
    vm.remove(first)
}

pub(super) fn moved_disk(cluster: &Cluster) -> Result<()> {
    let ([first, second, _], vm) = (hosts(cluster)?, Vm::new(cluster, "move1", 10)?);
    vm.add(first, "")?;
    let move_disk = |from: &str, to: &str| {
        format!(
            "cp /srv/vm/move1.{from} /srv/vm/move1.{to} && EDITOR='sed -i s/move1.{from}/move1.{to}/' virsh edit move1"
        )
    };
    let both = ["belay vm adopt move1", "belay vm revert move1"];
    // The start is tried first on the host with the edit, and then on another one.
    for (further, from, to) in [(0, "qcow2", "first"), (1, "first", "new")] {
        let host = vm.serves()?;
        let target = &hosts(cluster)?[(host.number + further) % 3].name;
        host.must("belay disable vm:move1")?;
        let start = format!("{} && belay enable vm:move1 --to {target}", move_disk(from, to));
        shows(vm.boots_after_command(host, &start)?, "virsh domblklist move1", &format!("move1.{to}"))?;
    }
    let host = vm.serves()?;
    lacks(second, "belay status", "belay vm adopt")?;

    host.must(&move_disk("new", "stale"))?;
    shows(second, "belay status", "move1.stale")?;
    refused(second, "belay restart vm:move1", &both)?;
    expect::crashes(&["move1"]);
    let host = vm.boots_after_command(host, "kill -KILL $(cat /run/libvirt/qemu/move1.pid)")?;
    shows(host, "virsh domblklist move1", "move1.new")?;
    refused(second, "belay vm adopt move1", &["has been started from /srv/vm/move1.new", "--force"])?;
    second
        .must("belay disable vm:move1 && cp /srv/vm/move1.new /srv/vm/move1.stale && belay vm adopt move1 --force")?;
    let host = vm.boots_after_command(second, "belay enable vm:move1")?;
    shows(host, "virsh domblklist move1", "move1.stale")?;
    vm.remove(second)
}

/// libvirt matches disks by their names, so it leaves the old image in a definition that has renamed the disk.
pub(super) fn changed_bus(cluster: &Cluster) -> Result<()> {
    let ([first, second, _], vm) = (hosts(cluster)?, Vm::hand_written(cluster, "bus1", 21)?);
    vm.add(first, "")?;
    expect::crashes(&["bus1"]);
    // The first snapshot waits until the cluster has the edit, and the second one follows it at once.
    for (name, bus, waits) in [("hda", "ide", true), ("vda", "virtio", false)] {
        let host = vm.serves()?;
        let edit = format!(r#"/<target dev=.[hv]da/{{s/dev=.*/dev="{name}" bus="{bus}"\/>/;n;d}}"#);
        // The guest never flushes, and an IDE disk has a write cache.
        let cache = r#"/<driver /s|.qcow2./>|"qcow2" cache="writethrough"/>|"#;
        host.must(&format!("virsh dumpxml bus1 --inactive | sed '{cache};{edit}' | virsh define /dev/stdin"))?;
        if waits {
            shows(second, "belay vm show bus1", name)?;
        }
        host.must(&format!("virsh snapshot-create-as bus1 {bus} --disk-only --no-metadata"))?;
        cluster.lab.wait_for_writes("bus1", PATIENCE)?;
        shows(second, "belay events", &format!("is file /srv/vm/bus1.{bus} instead of"))?;
        let overlay = format!("{name} /srv/vm/bus1.{bus}");
        let host = vm.boots_after_command(host, "kill -KILL $(cat /run/libvirt/qemu/bus1.pid)")?;
        cluster.check_guests()?;
        shows(host, "virsh domblklist bus1", &overlay)?;
    }
    vm.remove(second)
}

pub(super) fn newer_version(cluster: &Cluster) -> Result<()> {
    let ([first, second, _], vm) = (hosts(cluster)?, Vm::new(cluster, "both1", 11)?);
    vm.add(first, "")?;
    first.must("virsh desc both1 --config --title shop")?;
    shows(second, "belay vm show both1", "shop")?;
    second.must("EDITOR='sed -i /memory.unit/s/32768/98304/' belay vm edit both1")?;
    shows(first, "virsh dumpxml both1 --inactive", "98304")?;
    first.must("virsh desc both1 --config --title store")?;
    shows(second, "belay vm show both1", "<title>store")?;
    shows(second, "belay vm show both1", "98304")?;
    lacks(second, "belay status", "belay vm adopt")?;
    vm.remove(second)
}

/// Runs a command that has to fail, and to say all of `wanted`.
fn refused(host: &Host, command: &str, wanted: &[&str]) -> Result<()> {
    let text = said(host, &format!("{command} || echo FAILED"))?;
    ensure!(text.contains("FAILED") && wanted.iter().all(|part| text.contains(part)), "{command}: {text}");
    eprintln!("   {text}");
    Ok(())
}
