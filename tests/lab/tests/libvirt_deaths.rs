//! libvirtd is killed at each of its writes during a snapshot, a pivot and a migration, and the guest loses no write.
//!
//! QEMU acts before libvirt has saved what it asked for, so a libvirtd that comes back can name an image that QEMU has
//! left. Random moments rarely hit those windows. `mortal.c` hits each of them in turn.

use anyhow::{Context, Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::lab::repository;
use belay_lab::suite::Suite;
use belay_lab::{Guest, Host, Lab, command, disk, expect, until};
use libtest_mimic::Trial;
use std::process::Command;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(150);
const VM: &str = "web1";
const COUNTDOWN: &str = "/run/libvirtd-countdown";
const PIVOT: &str = "virsh blockjob web1 vda --pivot";

pub(crate) fn tests() -> Vec<Trial> {
    let boot =
        || Cluster::boot_after("debug", &["h1", "h2", "h3"].map(|name| (name, "off")), &[], make_libvirtd_mortal);
    Suite::new("libvirt_deaths", boot)
        .ready(protect_guest)
        .scene("during a snapshot", |cluster| in_each_switch(cluster, |write| (":".to_owned(), snapshot("s", write))))
        .scene("during the pivot of a commit", |cluster| {
            let commit = |write| format!("{} && virsh blockcommit web1 vda --active --wait", snapshot("c", write));
            in_each_switch(cluster, |write| (commit(write), PIVOT.to_owned()))
        })
        .scene("during the pivot of a copy", |cluster| {
            let copy = |write| format!("virsh blockcopy web1 vda /srv/vm/copy{write} --transient-job --wait");
            in_each_switch(cluster, |write| (copy(write), PIVOT.to_owned()))
        })
        .all_also_on_own_system()
        .scene("on the source of a migration", |cluster| in_each_migration(cluster, |source, _| source))
        .scene("on the target of a migration", |cluster| in_each_migration(cluster, |_, target| target))
        .tests()
}

fn make_libvirtd_mortal(lab: &Lab) -> Result<()> {
    let library = tempfile::NamedTempFile::new()?;
    let source = repository().join("tests/lab/src/mortal.c");
    command::must(Command::new("cc").args(["-shared", "-fPIC", "-o"]).arg(library.path()).arg(source), PATIENCE)?;
    let unit = "[Unit]\nStartLimitIntervalSec=0\n[Service]\nEnvironment=LD_PRELOAD=/usr/local/lib/mortal.so\n";
    for host in lab.hosts() {
        let content = std::fs::read(library.path())?;
        lab.with_disk(&host.name, move |root| {
            std::fs::write(root.join("usr/local/lib/mortal.so"), content)?;
            disk::put(root, "etc/systemd/system/libvirtd.service.d/mortal.conf", unit)
        })?;
    }
    Ok(())
}

fn protect_guest(cluster: &Cluster) -> Result<()> {
    cluster.settled(&Vec::from_iter(cluster.lab.hosts()), PATIENCE)?;
    cluster.lab.add_guest(Guest::new(VM), 1)?;
    cluster.watch.migrating(VM);
    cluster.host("h1")?.must(
        "mkdir /srv/vm/snapshots && virsh define /srv/vm/web1.xml && virsh start web1 &&
         belay vm add web1 migration_uri=qemu+tcp://%s/system --yes",
    )?;
    writing_host(cluster).map(drop)
}

/// The overlay is in another directory, where no search beside the image would find it.
fn snapshot(prefix: &str, write: u32) -> String {
    format!(
        "virsh snapshot-create-as web1 --disk-only --no-metadata --diskspec vda,file=/srv/vm/snapshots/{prefix}{write}"
    )
}

/// `commands` gives the preparation for a round, and the command that switches the disk to another image.
fn in_each_switch(cluster: &Cluster, commands: impl Fn(u32) -> (String, String)) -> Result<()> {
    at_each_write(cluster, |host, write| {
        let (preparation, switch) = commands(write);
        host.must(&preparation)?;
        if !dies_during(host, write, host, &switch)? {
            return Ok(false);
        }
        // A new libvirtd that cannot load its own status file leaves QEMU running, and forgets it.
        if host.must("virsh domstate web1")?.trim() != "running" {
            return recover_forgotten(cluster, host).map(|()| true);
        }
        cluster.lab.wait_for_writes(VM, PATIENCE)?;
        let image = host.must("virsh -q domblklist web1")?;
        let image = image.split_whitespace().nth(1).context("the VM has no disk")?;
        let counter = host.counter(image)?;
        cluster.lab.wait_for_writes(VM, PATIENCE)?;
        let is_outdated = host.counter(image)? == counter;
        let migration = host.run_within("belay migrate web1", PATIENCE)?;
        eprintln!("   libvirt names {image}; outdated: {is_outdated}; {}{}", migration.stdout, migration.stderr);
        if is_outdated {
            ensure!(migration.code != Some(0), "the VM has migrated to the outdated {image}");
            let alarm = || host.must("belay status --json").ok().filter(|it| it.contains("image-unknown-to-libvirt"));
            until("an alarm", PATIENCE, alarm)?;
        }
        let host = writing_host(cluster)?;
        cluster.lab.boot_after(&[VM], PATIENCE, || host.must("belay restart web1")).map(|()| true)
    })
}

/// Kills the process, and follows Belay's advice for keeping the data if it asks which image to start from.
fn recover_forgotten(cluster: &Cluster, host: &Host) -> Result<()> {
    cluster.lab.wait_for_writes(VM, PATIENCE)?;
    let boots = cluster.lab.boots(VM)?;
    host.must("kill -KILL $(cat /run/libvirt/qemu/web1.pid)")?;
    let follow_advice = || {
        let status = host.run("belay status").ok()?.stdout.split_whitespace().collect::<Vec<_>>().join(" ");
        let arguments = status.split_once("belay vm use-disk ")?.1.split_once(". ")?.0.replace("FORMAT", "qcow2");
        host.must(&format!("belay vm use-disk {arguments}")).ok()
    };
    let has_booted = || {
        eprint!("{}", follow_advice().unwrap_or_default());
        cluster.lab.writes_after(VM, boots).then_some(())
    };
    until("another boot", PATIENCE, has_booted).map(drop)
}

/// `victim` chooses between the source and the target.
fn in_each_migration(cluster: &Cluster, victim: for<'a> fn(&'a Host, &'a Host) -> &'a Host) -> Result<()> {
    at_each_write(cluster, |source, write| {
        let target = cluster.host(if source.name == "h1" { "h2" } else { "h1" })?;
        dies_during(victim(source, target), write, source, &format!("belay migrate web1 --to {}", target.name))
    })
}

/// Plays a round for the first write, the second one and so on, until the operation has no such write.
fn at_each_write(cluster: &Cluster, round: impl Fn(&Host, u32) -> Result<bool>) -> Result<()> {
    expect::crashes(&[VM]);
    for write in 1.. {
        eprintln!("   write {write}");
        let has_died = round(writing_host(cluster)?, write).with_context(|| format!("at write {write}"))?;
        writing_host(cluster).and_then(|_| cluster.check_guests()).with_context(|| format!("after write {write}"))?;
        if !has_died {
            ensure!(write > 1, "libvirtd has never died");
            break;
        }
    }
    Ok(())
}

/// Runs a command on `host`, and returns whether the victim's libvirtd has reached this write. It is back by then.
fn dies_during(victim: &Host, write: u32, host: &Host, command: &str) -> Result<bool> {
    victim.must(&format!("truncate --size={write} {COUNTDOWN}"))?;
    host.run_within(command, PATIENCE)?;
    // The last writes of a job come after its command has returned.
    let has_died = victim.must(&format!("sleep 1; stat --format=%s {COUNTDOWN}; rm {COUNTDOWN}"))?.trim() == "0";
    until("libvirtd is back", PATIENCE, || victim.must("virsh list").ok())?;
    Ok(has_died)
}

/// Waits until the guest has one process, the cluster knows where, and the guest writes.
fn writing_host(cluster: &Cluster) -> Result<&Host> {
    let started = || {
        let host = cluster.host_of(VM).ok()?;
        (cluster.clustat(host).ok()?.owner_of_started(VM) == Some(host.name.as_str())).then_some(host)
    };
    let (host, _) = until("the VM is started", PATIENCE, started)?;
    cluster.lab.wait_for_writes(VM, PATIENCE).map(|()| host)
}
