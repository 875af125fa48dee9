//! Routine work of administrators, and outages that leave the guests working. None of it may cost a guest its process
//! or a write, or a host its power. Only the last scene has a VM that is down, and so a reason to fence.
//!
//! Where a scene sleeps, it lets one of Belay's timeouts expire. A slow machine only makes such a scene weaker.

mod chores;
mod jobs;
mod outages;

use anyhow::{Context, Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::suite::Suite;
use belay_lab::{Guest, Host, disk, until};
use libtest_mimic::Trial;
use std::path::Path;
use std::time::{Duration, Instant};

/// No step takes that long, even on a busy machine.
const PATIENCE: Duration = Duration::from_secs(180);

/// The `hypervisor_timeout` and the `storage_timeout` of the cluster.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The VM that the scenes work on. The others are bystanders.
const VM: &str = "web1";

pub(crate) fn tests() -> Vec<Trial> {
    Suite::new("ordinary_days", Site::boot)
        .ready(Site::works)
        .after_each(Site::is_unharmed)
        .scene("a migration waits for a backup", jobs::backup)
        .also_on_own_system()
        .scene("a drain waits for a block copy", jobs::block_copy)
        .also_on_own_system()
        .scene("libvirt is stopped on purpose, and a restart of its VM is refused", outages::stopped_libvirt)
        .scene("a switch reboots, and its ports return one by one", outages::switch_reboot)
        .scene("a share with only an ISO hangs", outages::hanging_iso)
        .scene("configuration management restarts the daemons of a host", chores::daemon_restarts)
        .scene("the firewall and the network configuration are reloaded", chores::network_reload)
        .scene("a snapshot with memory is taken and deleted", chores::memory_snapshot)
        .also_on_own_system()
        .scene("a guest is suspended and resumed", chores::suspend)
        .also_on_own_system()
        .scene("the memory of a guest is dumped", chores::dump)
        .also_on_own_system()
        .scene("a disk is attached and resized, and its VM migrates", chores::hot_plug)
        .also_on_own_system()
        .scene("a guest is reset", chores::reset)
        .also_on_own_system()
        .scene("belayd and libvirtd are restarted during a backup", jobs::restarts_during_backup)
        .after_each(|site, _| site.cluster.check_guests())
        .scene("working guests leave before their host is fenced for a hanging disk", outages::hanging_disk)
        .tests()
}

struct Site {
    cluster: Cluster,
    boot_ids: Vec<String>,
}

impl Site {
    fn boot() -> Result<Self> {
        let (hosts, guests) = (["h1", "h2", "h3"].map(|name| (name, "off")), [VM, "web2", "web3"].map(Guest::new));
        let cluster = Cluster::boot_after("debug", &hosts, &guests, |lab| {
            hosts.iter().try_for_each(|(name, _)| lab.with_disk(name, set_timeouts))
        })?;
        cluster.vms().iter().for_each(|vm| cluster.watch.migrating(vm));
        Ok(Self { boot_ids: boot_ids(&cluster)?, cluster })
    }

    /// The host that runs [`VM`], and another one.
    fn hosts(&self) -> Result<(&Host, &Host)> {
        let (host, all) = (self.cluster.host_of(VM)?, self.cluster.lab.hosts());
        Ok((host, &all[(host.number + 1) % all.len()]))
    }

    /// Waits until all hosts are online, and each guest has written to its disk again.
    fn works(&self) -> Result<()> {
        let lab = &self.cluster.lab;
        self.cluster.settled(&Vec::from_iter(lab.hosts()), PATIENCE)?;
        self.cluster.vms().iter().try_for_each(|vm| {
            let written = || lab.history(vm).ok()?.last().map(|boot| boot.counter + boot.writes);
            let before = written();
            until(&format!("{vm} writes to its disk"), PATIENCE, || (written() > before).then_some(())).map(drop)
        })
    }

    fn is_unharmed(&self, since: Instant) -> Result<()> {
        ensure!(self.cluster.fenced() == 0, "a host was fenced");
        self.works()?;
        ensure!(boot_ids(&self.cluster)? == self.boot_ids, "a host has rebooted");
        for copy in self.cluster.vms().iter().flat_map(|vm| self.cluster.watch.history(vm)) {
            ensure!(copy.first < since || copy.incoming, "{} was restarted on {}", copy.vm, copy.host);
        }
        self.cluster.check_guests()
    }

    fn migrate(&self, vm: &str, to: &Host) -> Result<()> {
        if self.cluster.host_of(vm)?.name != to.name {
            to.must(&format!("belay migrate vm:{vm} --to {}", to.name))?;
        }
        self.works()
    }

    /// Waits until [`VM`] has migrated away from a host.
    fn has_left(&self, host: &Host) -> Result<()> {
        until("the VM migrates", PATIENCE, || self.cluster.watch.running(VM).filter(|copy| copy.host != host.name))?;
        self.works()
    }
}

fn set_timeouts(root: &Path) -> Result<()> {
    let replace = |file: &str, old: &str, new: &str| {
        disk::put(root, file, &std::fs::read_to_string(root.join(file))?.replace(old, new))
    };
    let seconds = TIMEOUT.as_secs();
    let short = format!(r#"<fence_daemon hypervisor_timeout="{seconds}s" storage_timeout="{seconds}s""#);
    replace("etc/cluster/cluster.conf", "<fence_daemon", &short)?;
    // With the lab's short token, a busy machine could lose a host, which would then be fenced for a good reason.
    replace("etc/corosync/corosync.conf", "token: 1000", "token: 3000")
}

fn boot_ids(cluster: &Cluster) -> Result<Vec<String>> {
    cluster.lab.hosts().iter().map(|host| host.must("cat /proc/sys/kernel/random/boot_id")).collect()
}

/// Waits until the output of a command contains a text.
fn says(host: &Host, command: &str, text: &str) -> Result<()> {
    let mut last = String::new();
    let waited = until(&format!("`{command}` says: {text}"), PATIENCE, || {
        last = host.run(command).ok()?.stdout;
        last.contains(text).then_some(())
    });
    waited.context(last).map(drop)
}

fn alarm_clears(host: &Host, name: &str) -> Result<()> {
    says(host, "belay metrics", &format!("belay_alarms_by_name{{name=\"{name}\"}} 0"))
}
