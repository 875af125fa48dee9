//! A VM, a service and the witness that are given the same LUN. The LUN is a loop device, so it has no WWID by which it
//! could be recognised, and the witness uses another name for it than all others.

use super::{LUN, link_lun, refuses, settled, shows};
use anyhow::{Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::guest::SHARED;
use belay_lab::{Host, device};

const DISK: &str = device::PATH;
const ERASE: &str = "dd if=/dev/zero bs=1M count=8 conv=fsync of=";

/// Writes the definition of a VM with the LUN as its only disk, and returns the file. The VM boots nothing.
fn definition(host: &Host, number: u8) -> Result<String> {
    let file = format!("{SHARED}/db{number}.xml");
    let xml = format!(
        "<domain type='qemu'><name>db{number}</name><uuid>db000000-0000-4000-8000-{number:012}</uuid>\
         <memory unit='MiB'>32</memory><os><type arch='x86_64'>hvm</type></os>\
         <devices><disk type='block'><source dev='{DISK}'/><target dev='vda'/></disk></devices></domain>"
    );
    host.must(&format!("echo \"{xml}\" >{file}"))?;
    Ok(file)
}

fn apply(host: &Host, elements: &str) -> Result<()> {
    host.must(&format!("echo \"<cluster>{elements}</cluster>\" >/root/part && belay config apply /root/part --yes"))
        .map(drop)
}

/// Protects a VM without starting it, and without the checks of `belay vm add`.
fn add_vm(host: &Host, name: &str, settings: &str) -> Result<()> {
    apply(host, &format!("<rm><vm name='{name}' autostart='0' {settings}><action name='stop' timeout='1'/></vm></rm>"))
}

pub(super) fn kept_apart(cluster: &Cluster) -> Result<()> {
    let (first, second) = (cluster.host("h1")?, cluster.host("h2")?);
    link_lun(cluster)?;
    witness_spares_others(first, second)?;
    vms_spare_the_witness(first)?;
    first.must(&format!("{ERASE}{DISK} && rm {SHARED}/db1.xml {SHARED}/db2.xml"))?;
    settled(cluster)
}

fn witness_spares_others(first: &Host, second: &Host) -> Result<()> {
    let (init, file) = (format!("belay witness init {LUN} --yes"), definition(first, 1)?);
    add_vm(first, "db1", "")?;
    first.must(&format!("belay vm define db1 {file} --yes"))?;
    refuses(first, &init, "vm:db1 uses it as /dev/sdb")?;
    first.must("belay enable vm:db1 --to h2")?;
    refuses(first, &init, "vm:db1 uses it as /dev/sdb")?;
    first.must("belay disable vm:db1 && belay vm remove db1 --yes")?;

    second.must(&format!("virsh undefine db1; virsh define {file}"))?;
    refuses(first, &init, "the unprotected VM db1 on h2 uses it as /dev/sdb")?;
    first.must(&format!("cmp --bytes 8M {DISK} /dev/zero && echo data | dd of={DISK} conv=fsync"))?;
    let said = first.must(&format!("! {init} 2>&1"))?;
    ensure!(said.contains("db1") && !said.contains("blkdiscard"), "{said}");
    second.must("virsh undefine db1")?;
    refuses(first, &init, "blkdiscard")?;
    first.must(&format!("{ERASE}{DISK}"))?;

    let mount = format!("<fs name='data' device='{DISK}' mountpoint='/srv/data'/>");
    apply(first, &format!("<rm><service name='files' autostart='0'>{mount}</service></rm>"))?;
    refuses(first, &init, "service:files uses it as /dev/sdb")?;
    first.must(&format!("belay service remove files --yes && cmp --bytes 8M {DISK} /dev/zero && {init}")).map(drop)
}

fn vms_spare_the_witness(host: &Host) -> Result<()> {
    let (conflict, file) = (format!("its disk vda is on the witness {LUN}"), definition(host, 2)?);
    refuses(host, &format!("belay vm add db2 --file {file} --yes"), &conflict)?;
    add_vm(host, "db2", &format!("path='{SHARED}'"))?;
    refuses(host, "belay enable vm:db2", &conflict)?;
    host.must("belay disable vm:db2")?;

    // An earlier release has let a running VM and the witness share the device.
    let witness = host.must("belay config show | grep -o '<witness [^>]*>'")?.trim().replace('"', "'");
    host.must("belay witness remove --yes && belay enable vm:db2 --to h1")?;
    apply(host, &witness)?;
    shows(host, "belay status", &format!("db2: {conflict}"))?;
    host.must("belay disable vm:db2 && belay enable vm:db2 --to h2")?;
    host.must("belay disable vm:db2 && belay vm remove db2 --yes && belay witness remove --yes")?;
    host.must("for host in h1 h2 h3 h4; do virsh --connect qemu+tcp://$host/system undefine db2 || true; done")
        .map(drop)
}
