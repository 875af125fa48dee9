//! The manual's recipe for a nightly incremental backup, run as it is printed there.

use super::{PATIENCE, shell};
use anyhow::{Context, Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::{Host, expect, lab, until};
use std::fs;

const VM: &str = "web1";
const CHAIN: &str = "/srv/vm/backup/web1/current";

/// The script for the night, and the command that restores, with the lab's paths.
fn recipe() -> Result<[String; 2]> {
    let page = fs::read_to_string(lab::repository().join("docs/how-to/vm-disks.md"))?;
    let page = page.replace("/backup/", "/srv/vm/backup/").replace("/vms/", "/srv/vm/");
    let blocks = page.split("```sh\n").skip(1).filter_map(|rest| Some(rest.split_once("```")?.0.to_owned()));
    Vec::from_iter(blocks).try_into().ok().context("the page has no two scripts")
}

pub(super) fn follows_its_vm(cluster: &Cluster) -> Result<()> {
    expect::failovers();
    expect::boots(&[VM]);
    let ([nightly, restore], hosts) = (recipe()?, cluster.lab.hosts());
    hosts[0].must(&format!(
        "cat >/srv/vm/nightly <<'END'\n{nightly}END\nchmod +x /srv/vm/nightly && mkdir -p /srv/vm/backup/{VM}"
    ))?;
    let create =
        "create q35 && virsh detach-disk $VM sdx --config && virsh detach-disk $VM sdy --config && virsh start $VM";
    hosts[0].must(&shell(VM, &format!("{create} && belay vm add $VM --yes")))?;
    night(cluster, &["full"])?;

    cluster.watch.migrating(VM);
    hosts[0].must(&format!("belay migrate {VM} --to h2"))?;
    cluster.watch.migrated(VM);
    night(cluster, &["full", "inc"])?;

    hosts[1].power_cut()?;
    let is_elsewhere = || cluster.watch.running(VM).filter(|copy| copy.host != "h2");
    until("the VM has failed over", PATIENCE, is_elsewhere)?;
    hosts[1].power_on()?;
    hosts[1].wait_booted(PATIENCE)?;
    cluster.settled(&Vec::from_iter(hosts), PATIENCE)?;
    night(cluster, &["full"])?;
    let (host, image) = (cluster.host_of(VM)?, format!("/srv/vm/{VM}.qcow2"));
    let before = host.counter(&image)?;
    night(cluster, &["full", "inc"])?;
    let after = host.counter(&image)?;

    cluster.lab.wait_for_writes(VM, PATIENCE)?;
    cluster.check_guests()?;
    restores(cluster, host, &restore, before..=after)
}

/// Runs the script on all hosts. The current chain must then have backups of these kinds.
fn night(cluster: &Cluster, kinds: &[&str]) -> Result<()> {
    cluster.lab.wait_for_writes(VM, PATIENCE)?;
    for host in cluster.lab.hosts() {
        let output = host.run_within("/srv/vm/nightly", PATIENCE)?;
        let log = host.run(&format!("tail -30 /srv/vm/backup/{VM}/log"))?.stdout;
        ensure!(output.ok(), "{}: {}{}{log}", host.name, output.stdout, output.stderr);
    }
    let files = cluster.lab.hosts()[0].must(&format!("cd {CHAIN} && ls vda.*.data"))?;
    ensure!(files.lines().filter_map(|file| file.split('.').nth(1)).eq(kinds.iter().copied()), "the chain has {files}");
    Ok(())
}

/// The guest must go on from the counter that it had during the last backup.
fn restores(cluster: &Cluster, host: &Host, command: &str, backed_up: std::ops::RangeInclusive<u32>) -> Result<()> {
    let image = format!("/srv/vm/restored/{VM}.qcow2");
    let switch = format!("belay disable {VM} && belay vm use-disk {VM} vda {image} --format qcow2");
    for step in [command, &switch] {
        let output = host.run_within(step, PATIENCE)?;
        ensure!(output.ok(), "{}{}", output.stdout, output.stderr);
    }
    let restored = host.counter(&image)?;
    ensure!(backed_up.contains(&restored), "the restored counter is {restored}, and not in {backed_up:?}");
    // A restore discards the later writes on purpose.
    cluster.lab.forget_writes(VM)?;
    host.must(&format!("belay enable {VM}"))?;
    until("the guest writes to the restored image", PATIENCE, || {
        host.counter(&image).ok().filter(|now| *now > restored)
    })?;
    cluster.lab.forget_writes(VM)?;
    host.must(&shell(VM, "belay disable $VM && belay vm remove $VM --yes && rm $FILE*")).map(drop)
}
