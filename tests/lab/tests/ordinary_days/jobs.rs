//! Jobs of libvirt that Belay has not started. libvirt refuses to migrate a VM during such a job.

use super::{Site, VM, says};
use anyhow::Result;
use belay_lab::Host;
use belay_lab::guest::SHARED;

/// A backup in pull mode lasts until its client ends it, so the scene decides how long it takes.
fn begin_backup(host: &Host) -> Result<()> {
    let xml = "<domainbackup mode='pull'><server transport='unix' socket='/run/backup.sock'/><disks>\
        <disk name='vda' type='file'><scratch file='/var/tmp/scratch.qcow2'/></disk></disks></domainbackup>";
    host.must(&format!("echo \"{xml}\" >/run/backup.xml && virsh backup-begin {VM} /run/backup.xml")).map(drop)
}

/// Reads the whole disk, which fails if the backup was aborted.
fn finish_backup(host: &Host) -> Result<()> {
    host.must("qemu-img convert -O qcow2 'nbd+unix:///vda?socket=/run/backup.sock' /var/tmp/backup.qcow2")?;
    host.must(&format!("virsh domjobabort {VM}")).map(drop)
}

fn migrate_during_backup(site: &Site, meanwhile: fn(&Site, &Host) -> Result<()>) -> Result<()> {
    let (host, target) = site.hosts()?;
    begin_backup(host)?;
    let once = format!("belay migrate vm:{VM} --to {} --wait 10m", target.name);
    // Belay tries the migration again every few seconds. A restart of libvirtd during such an attempt fails it, as it
    // would fail any migration.
    let migrate = format!("{once} || {{ grep -q libvirt.closed /run/migrated && {once}; }}; echo exit $?");
    target.must(&format!("systemd-run --quiet --collect sh -c '({migrate}) >/run/migrated 2>&1'"))?;
    says(target, &format!("belay why vm:{VM}"), "waits for its backup")?;
    meanwhile(site, host)?;
    finish_backup(host)?;
    site.has_left(host)?;
    says(target, "cat /run/migrated", "exit 0")
}

pub(super) fn backup(site: &Site) -> Result<()> {
    migrate_during_backup(site, |site, _| site.works())
}

pub(super) fn restarts_during_backup(site: &Site) -> Result<()> {
    migrate_during_backup(site, |site, host| {
        ["belayd", "libvirtd"].into_iter().try_for_each(|unit| {
            host.must(&format!("systemctl restart {unit}"))?;
            site.works()
        })
    })
}

/// The copy mirrors the guest's writes until the pivot, which fails if the job was aborted.
pub(super) fn block_copy(site: &Site) -> Result<()> {
    let (host, witness) = site.hosts()?;
    host.must(&format!("virsh blockcopy {VM} vda {SHARED}/{VM}.copy --transient-job --wait"))?;
    witness.run(&format!("belay maintenance {} --wait 1", host.name))?;
    says(witness, &format!("belay why vm:{VM}"), "waits for its")?;
    site.works()?;
    host.must(&format!("virsh blockjob {VM} vda --pivot"))?;
    site.has_left(host)?;
    says(site.hosts()?.0, &format!("virsh domblklist {VM}"), &format!("{VM}.copy"))?;
    witness.must(&format!("belay maintenance {} --off", host.name)).map(drop)
}
