//! Two VMs on one disk. The lab's storage does not pass QEMU's image locks between hosts, so only Belay keeps them
//! apart.

use super::{Vm, hosts, lacks, said, shows};
use anyhow::{Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::expect;

pub(super) fn copied_definition(cluster: &Cluster) -> Result<()> {
    let [first, second, _] = hosts(cluster)?;
    let (original, copy) = (Vm::new(cluster, "db1", 7)?, Vm::new(cluster, "db2", 8)?);
    first.must("belay vm add db1 --file /srv/vm/db1.xml autostart=0 --yes && belay enable vm:db1 --to h1")?;
    original.serves()?;
    second.must(
        "cd /srv/vm && ln -s db1.qcow2 link.qcow2 && mkdir clones && cp db2.xml own.xml &&
         qemu-img create -q -f qcow2 -u -F qcow2 -b /srv/vm/db1.qcow2 clones/db2.qcow2 1M",
    )?;
    let set_disk =
        |disk: &str| second.must(&format!("sed 's|db2.qcow2|{disk}.qcow2|' /srv/vm/own.xml >/srv/vm/db2.xml"));
    let refused = |command: &str, user: &str| {
        let text = said(second, &format!("{command} || echo FAILED"))?;
        ensure!(["FAILED", "/srv/vm/db1.qcow2", user].iter().all(|part| text.contains(part)), "{command}: {text}");
        eprintln!("   {text}");
        Ok(())
    };
    for disk in ["db1", "clones/db2", "link"] {
        set_disk(disk)?;
        refused("belay vm add db2 --file /srv/vm/db2.xml --yes", "vm:db1 on h1")?;
    }
    refused("belay vm add db2 path=/srv/vm --yes", "vm:db1 on h1")?;
    lacks(second, "clustat", "db2")?;

    // No command sees the edit of a file, so the start has to find the conflict.
    set_disk("db2")?;
    second.must("belay vm add db2 path=/srv/vm autostart=0 --yes")?;
    set_disk("link")?;
    refused("belay enable vm:db2 --to h2", "vm:db1 on h1")?;
    shows(first, "belay status", "vm:db2 is not started, because /srv/vm/link.qcow2 is in use")?;
    ensure!(cluster.lab.boots("db1")? == 1 && cluster.lab.boots("db2")? == 0, "a guest has booted");
    set_disk("db2")?;
    copy.serves()?;
    lacks(first, "belay status", "is in use")?;
    second.must("belay disable vm:db2")?;
    refused("belay vm use-disk db2 vda /srv/vm/link.qcow2", "vm:db1 on h1")?;

    original.remove(first)?;
    set_disk("link")?;
    expect::boots(&["db1"]);
    first.must("virsh start db1")?;
    shows(second, "belay vm define db2 /srv/vm/db2.xml --dry-run", "by the unprotected VM db1 on h1")?;
    refused("belay enable vm:db2 --to h2", "the unprotected VM db1 on h1")?;
    copy.remove(second)?;
    first.must("virsh destroy db1").map(drop)
}
