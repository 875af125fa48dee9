//! Outages of libvirt, the network or one mount, during which guests keep working.

use super::{PATIENCE, Site, TIMEOUT, VM, alarm_clears, says};
use anyhow::{Result, bail, ensure};
use belay_lab::guest::SHARED;
use belay_lab::{Host, expect, until};
use std::thread::sleep;
use std::time::Duration;

const PAST_TIMEOUT: Duration = TIMEOUT.saturating_add(Duration::from_secs(10));
const LIBVIRT: &str = "libvirtd.socket libvirtd-ro.socket libvirtd-admin.socket libvirtd-tcp.socket libvirtd.service";

pub(super) fn stopped_libvirt(site: &Site) -> Result<()> {
    let (host, witness) = site.hosts()?;
    let restart_is_refused = || {
        let said = witness.run(&format!("belay restart vm:{VM}"))?;
        ensure!(!said.ok() && said.stderr.contains("libvirt"), "{said:?}");
        Ok(())
    };
    host.must(&format!("systemctl stop {LIBVIRT}"))?;
    // The first request comes before the cluster knows of the outage.
    restart_is_refused()?;
    says(witness, "belay status", "systemctl start libvirtd")?;
    restart_is_refused()?;
    sleep(PAST_TIMEOUT);
    ensure!(!host.run("systemctl is-active libvirtd")?.ok(), "libvirt was started against the administrator's will");
    host.must(&format!("systemctl start {LIBVIRT}"))?;
    alarm_clears(witness, "hypervisor-silent")
}

pub(super) fn switch_reboot(site: &Site) -> Result<()> {
    let (hosts, (slowest, _)) = (site.cluster.lab.hosts(), site.hosts()?);
    let [first, second] = Vec::from_iter(hosts.iter().filter(|host| host.name != slowest.name))[..] else {
        bail!("this needs three hosts")
    };
    hosts.iter().try_for_each(Host::cut_link)?;
    for host in hosts {
        until("the host loses the quorum", PATIENCE, || site.cluster.clustat(host).ok().filter(|it| !it.quorate))?;
    }
    for host in [first, second] {
        sleep(Duration::from_secs(3));
        host.heal_link()?;
    }
    says(first, "belay status", "to rejoin; to fence it now")?;
    // Longer than `post_join_delay` and a fencing together.
    sleep(Duration::from_secs(20));
    slowest.heal_link()
}

/// Gives each host a second mount, `/mnt/NAME`, which hangs while the process of the unit `NAME` is stopped.
fn mount_share(site: &Site, name: &str) -> Result<()> {
    site.cluster.lab.hosts().iter().try_for_each(|host| {
        // With FUSE 3, bindfs has an option of its own for direct I/O, and takes the subtype from its own name.
        let has_fuse_3 = host.run("ldd /usr/bin/bindfs")?.stdout.contains("libfuse3");
        let direct_io = if has_fuse_3 { "--direct-io" } else { "-o direct_io" };
        host.must(&format!(
            "mkdir -p {SHARED}/{name} /mnt/{name} && {{ test -e /dev/fuse || mknod /dev/fuse c 10 229; }} &&
             ln -sf /usr/bin/bindfs /root/glusterfs &&
             systemd-run --unit={name} /root/glusterfs -f -o subtype=glusterfs {direct_io} {SHARED}/{name} /mnt/{name}"
        ))?;
        says(host, &format!("findmnt /mnt/{name}"), "fuse")
    })
}

pub(super) fn hanging_iso(site: &Site) -> Result<()> {
    let (host, witness) = site.hosts()?;
    mount_share(site, "isos")?;
    host.must(&format!(
        "truncate --size=1M /mnt/isos/install.iso &&
         virsh attach-device {VM} <(echo \"<controller type='scsi' model='virtio-scsi'/>\") &&
         virsh attach-disk {VM} /mnt/isos/install.iso sda --type cdrom --targetbus scsi --mode readonly"
    ))?;
    host.must("systemctl kill --signal=STOP isos")?;
    says(witness, "belay status", "does not fence the host")?;
    sleep(PAST_TIMEOUT);
    site.works()?;
    let migrate = format!("belay migrate vm:{VM} --to {}", witness.name);
    if host.run("dpkg --compare-versions $(virsh --version) gt 11.3.0")?.ok() {
        let said = witness.run(&migrate)?.stderr;
        ensure!(said.contains("install.iso does not answer"), "{migrate}: {said}");
        site.works()?;
    } else {
        // libvirt hangs at the source when it cleans up after this migration.
        witness.must(&format!("systemd-run {migrate}"))?;
        site.has_left(host)?;
    }
    host.must("systemctl kill --signal=CONT isos")?;
    alarm_clears(witness, "storage-hangs")?;
    alarm_clears(witness, "hypervisor-silent")?;
    site.cluster.host_of(VM)?.must(&format!("virsh change-media {VM} sda --eject --force")).map(drop)
}

/// The counterpart of the hanging ISO: a VM is down, so its host is fenced, but only after the working guests have
/// left.
pub(super) fn hanging_disk(site: &Site) -> Result<()> {
    expect::failovers();
    let (cluster, (witness, host)) = (&site.cluster, site.hosts()?);
    mount_share(site, "disks")?;
    witness.must(&format!("virsh blockcopy {VM} vda /mnt/disks/{VM}.qcow2 --transient-job --wait --pivot"))?;
    cluster.vms().iter().try_for_each(|vm| site.migrate(vm, host))?;
    let boots = cluster.boots()?;
    host.must("systemctl kill --signal=STOP disks")?;
    says(witness, "belay status", "Belay will try to move")?;
    until("the VM writes on another host", PATIENCE, || cluster.lab.writes_after(VM, boots[0]).then_some(()))?;
    ensure!(host.leader()?.is_none() && cluster.fenced() == 1, "{} is not the one fenced host", host.name);
    host.power_on()?;
    site.works()?;
    ensure!(cluster.boots()?[1..] == boots[1..], "a working guest was restarted");
    Ok(())
}
