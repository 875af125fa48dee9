//! Guests on real Ceph, on a real iSCSI target, and on images whose locks outlive a host. A failover ends when the
//! guest writes.

mod checks;
mod locks;
mod stalls;

use anyhow::{Context, Result};
use belay_lab::ceph::Ceph;
use belay_lab::cluster::Cluster;
use belay_lab::iscsi::Iscsi;
use belay_lab::suite::Suite;
use belay_lab::{Guest, Host, expect, until};
use libtest_mimic::Trial;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::time::{Duration, Instant};

/// No step takes that long, even on a busy machine.
const PATIENCE: Duration = Duration::from_secs(180);

pub(crate) fn tests() -> Vec<Trial> {
    let locks = suite("disk_locks")
        .scene("a host loses power, and its lock on Ceph is removed", locks::of_a_dead_host)
        .scene("a QEMU is killed, and its lock on Ceph is removed", locks::of_a_killed_qemu)
        .scene("the lock of a living Ceph client stays", locks::of_a_living_client)
        .scene("a VM waits for the image lock of its dead host", locks::on_a_file)
        .scene("a Ceph key that cannot blocklist is reported with its repair", checks::weak_key)
        .scene("a wrong key, a renamed image and a refusing target are found", checks::refusals)
        .scene("a disk with a private secret counts as not checked", checks::private_secret)
        .scene("the volumes of pools are read", checks::volumes);
    let stalls = suite("disk_stalls")
        .scene("servers that stall are an alarm, and no host is fenced", stalls::for_all_hosts)
        .scene("a host that only cannot open new connections keeps its guests", stalls::of_new_connections)
        .scene("a start on a disk that does not answer moves on to another host", stalls::during_a_start)
        .scene("a full pool is an alarm, and no host is fenced", stalls::of_a_full_pool)
        .scene("a host that has lost the OSDs is fenced once Ceph can do without it", stalls::on_one_host);
    let slow = suite("slow_disks").ignored().scene("all hosts boot five minutes before their storage", stalls::at_boot);
    [stalls, locks, slow].into_iter().flat_map(Suite::tests).collect()
}

fn suite(name: &'static str) -> Suite<Site> {
    Suite::new(name, Site::boot)
        .ready(Site::settled)
        .after_each(|site, _| site.settled().and(site.cluster.check_guests()))
}

struct Site {
    cluster: Cluster,
    ceph: Ceph,
    iscsi: Iscsi,
}

impl Site {
    fn boot() -> Result<Self> {
        let (hosts, mut servers) = (["h1", "h2", "h3"].map(|name| (name, "off")), None);
        let cluster = Cluster::boot_after("debug", &hosts, &["file1", "lun1", "rbd1"].map(Guest::new), |lab| {
            let (ceph, iscsi) = servers.insert((Ceph::start(lab)?, Iscsi::start(lab)?));
            // Ceph then never frees a lock by itself during a scene, so a guest that writes shows Belay's work without
            // a stopwatch.
            ceph.admin("ceph config set osd osd_client_watch_timeout 3600")?;
            ceph.take_disk(lab, "rbd1")?;
            iscsi.take_disk(lab, "lun1", 1)
        })?;
        let (ceph, iscsi) = servers.context("no servers")?;
        Ok(Self { cluster, ceph, iscsi })
    }

    /// Waits until all hosts are members and all guests write.
    fn settled(&self) -> Result<()> {
        self.cluster.lab.power_on()?;
        self.cluster.settled(&Vec::from_iter(self.cluster.lab.hosts()), PATIENCE)?;
        let written = |vm: &String| self.cluster.lab.history(vm).ok()?.last().map(|boot| boot.counter + boot.writes);
        let before: Vec<_> = self.cluster.vms().iter().map(|vm| (vm, written(vm))).collect();
        until("all guests write", PATIENCE, || before.iter().all(|(vm, then)| written(vm) > *then).then_some(()))
            .map(drop)
    }

    /// The host of a VM, and another one.
    fn hosts_around(&self, vm: &str) -> Result<(&Host, &Host)> {
        let (own, all) = (self.cluster.host_of(vm)?, self.cluster.lab.hosts());
        Ok((own, &all[(own.number + 1) % all.len()]))
    }

    fn kill(&self, vm: &str) -> Result<()> {
        expect::crashes(&[vm]);
        Ok(kill(Pid::from_raw(self.cluster.watch.running(vm).context("no QEMU")?.pid), Signal::SIGKILL)?)
    }

    /// Does something, and waits until the guest has booted again and has written to its disk.
    fn writes_again(&self, vm: &str, after: impl FnOnce() -> Result<()>) -> Result<()> {
        expect::boots(&[vm]);
        let (boots, began) = (self.cluster.lab.boots(vm)?, Instant::now());
        after()?;
        until(&format!("{vm} writes again"), PATIENCE, || self.cluster.lab.writes_after(vm, boots).then_some(()))?;
        eprintln!("   {vm} writes again after {:.2} s", began.elapsed().as_secs_f64());
        Ok(())
    }
}

/// Waits until a command prints a text.
fn says(host: &Host, command: &str, text: &str) -> Result<()> {
    let mut last = String::new();
    let found = until(&format!("{command} says: {text}"), PATIENCE, || {
        last = host.run(command).ok()?.stdout;
        last.contains(text).then_some(())
    });
    found.map(drop).context(last)
}
