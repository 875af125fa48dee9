//! Where witnesses come from, and what happens when they break.

use super::{LUN, PATIENCE, false_proofs, link_lun, refuses, settled, shows};
use anyhow::{Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::guest::SHARED;
use belay_lab::{Host, device, until};

const ALARMS: &str = "belay status --json | grep -o '\"name\":\"witness-fails\"' || echo none";

fn file(host: &Host) -> Result<String> {
    Ok(host.must(&format!("ls {SHARED}/.belay-witness/*"))?.trim().to_owned())
}

pub(super) fn appears(cluster: &Cluster) -> Result<()> {
    settled(cluster)?;
    let host = cluster.host("h1")?;
    shows(host, "belay witness status", &format!("{SHARED} (automatic)\n  heartbeats from h1, h2, h3, h4\n"))?;
    let modes =
        host.must(&format!("stat -c %a {} /var/lib/belay/witness.json /run/belay/witness.sock", file(host)?))?;
    ensure!(modes == "600\n600\n600\n", "{modes}");
    let key = host.must("grep -o '\"key\":\"[0-9a-f]*' /var/lib/belay/witness.json | cut -d '\"' -f 4")?;
    let public = host.must(
        "belay status --json; belay events --json; belay backup /root/b; cat /root/b; journalctl --output=json",
    )?;
    ensure!(key.trim().len() == 64 && !public.contains(key.trim()), "the key is shown");
    Ok(())
}

pub(super) fn unmounted(cluster: &Cluster) -> Result<()> {
    ["maintenance", "standby"].into_iter().try_for_each(|mode| unmounted_in(mode, cluster))
}

fn unmounted_in(mode: &str, cluster: &Cluster) -> Result<()> {
    let host = cluster.host("h2")?;
    let moved = cluster.watch.on("h2");
    moved.iter().for_each(|copy| cluster.watch.migrating(&copy.vm));
    host.must(&format!("belay {mode} h2"))?;
    until("the storage can be unmounted", PATIENCE, || host.must(&format!("umount {SHARED}")).ok())?;
    moved.iter().for_each(|copy| cluster.watch.migrated(&copy.vm));
    cluster.vms().iter().for_each(|vm| cluster.watch.migrating(vm));
    host.must(&format!("belay witness status && mount {SHARED} && belay {mode} h2 --off"))?;
    settled(cluster)?;
    cluster.vms().iter().for_each(|vm| cluster.watch.migrated(vm));
    Ok(())
}

pub(super) fn damaged(cluster: &Cluster) -> Result<()> {
    let (host, before) = (cluster.host("h1")?, cluster.processes()?);
    let (file, other) = (file(host)?, format!("{SHARED}/other"));
    host.must(&format!("cp {file} /root/copy && dd if=/dev/urandom of={file} bs=64k count=1 conv=notrunc"))?;
    shows(host, "belay status", "overwritten")?;
    host.must(&format!("rm {file}"))?;
    shows(host, "belay witness status", "on h1, h2, h3, h4, it does not exist")?;
    // The link leads to a file with the right header, so only the link itself can stop the writes.
    host.must(&format!("cp /root/copy {other} && ln -s {other} {file}"))?;
    shows(host, "belay witness status", "on h1, h2, h3, h4, it has been overwritten or replaced")?;
    host.must(&format!("cmp /root/copy {other} && mv {other} {file}"))?;
    settled(cluster)?;
    shows(host, ALARMS, "none")?;
    ensure!(cluster.processes()? == before, "a guest was touched");
    Ok(())
}

/// Each replacement takes five minutes.
pub(super) fn replaced(cluster: &Cluster) -> Result<()> {
    settled(cluster)?;
    let (host, before) = (cluster.host("h1")?, cluster.processes()?);
    for damage in ["rm ", "dd if=/dev/urandom bs=64k count=1 conv=notrunc of="] {
        let old = file(host)?;
        host.must(&format!("{damage}{old}"))?;
        shows(host, ALARMS, "witness-fails")?;
        until("only a new witness is left", 5 * PATIENCE, || file(host).ok().filter(|now| !now.contains(&old)))?;
        settled(cluster)?;
        shows(host, ALARMS, "none")?;
    }
    ensure!(cluster.processes()? == before && cluster.fenced() == 0, "a guest or a host was touched");
    Ok(())
}

pub(super) fn lun(cluster: &Cluster) -> Result<()> {
    let (first, disk) = (cluster.host("h1")?, device::PATH);
    link_lun(cluster)?;
    let init = format!("belay witness init {LUN} --yes");
    refuses(first, &format!("belay witness init {disk} --yes"), "/dev/disk/by-id")?;
    refuses(first, "belay witness init /root --yes", "not on a shared file system")?;
    first.must(&format!("echo data | dd of={disk} bs=1M seek=7 conv=fsync && cp {disk} /root/before"))?;
    refuses(first, &init, "it holds data, beginning at byte 7340032")?;
    first.must(&format!("cmp {disk} /root/before && dd if=/dev/zero of={disk} bs=1M count=8 conv=fsync"))?;
    let said = first.must(&init)?;
    ensure!(said.contains(&format!("{LUN}\n  heartbeats from h1, h2, h3, h4\n")), "{said}");
    ensure!(first.must(&init)?.contains("already"));

    // Without the automatic witness, only the LUN shows that the host is running.
    let file = file(first)?;
    first.must(&format!("mv {file} /root/copy"))?;
    shows(first, "belay witness status", "on h1, h2, h3, h4, it does not exist")?;
    false_proofs::wrong_bmc(cluster, || first.must(&format!("cp /root/copy {file}")).map(drop))?;
    first.must("belay witness remove --yes").map(drop)
}
