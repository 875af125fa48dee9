//! Migrations that an administrator orders with `virsh`. Belay accepts the incoming copy for as long as it takes, and
//! when something dies, one copy goes on.

use super::{PATIENCE, add, remove, settled, writes};
use anyhow::{Context, Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::{Guest, Host, expect, until};
use std::time::Duration;

const VM: &str = "moved1";

/// A migration that takes about half a minute, or until [`Migration::hurry`].
struct Migration<'a> {
    cluster: &'a Cluster,
    from: &'a Host,
    to: &'a Host,
    /// The guest's process at the source.
    pid: i32,
    boots: usize,
}

impl<'a> Migration<'a> {
    /// Begins a migration, and waits until its target receives the memory.
    fn begin(cluster: &'a Cluster, options: &str) -> Result<Self> {
        writes(cluster, VM)?;
        let (copy, hosts) = (cluster.watch.running(VM).context("it does not run once")?, cluster.lab.hosts());
        let from = cluster.host(&copy.host)?;
        let to = &hosts[(from.number + 1) % hosts.len()];
        let migration = Self { cluster, from, to, pid: copy.pid, boots: cluster.lab.boots(VM)? };
        from.must(&format!("virsh send-key {VM} KEY_M"))?;
        cluster.watch.migrating(VM);
        let order = format!("virsh migrate {VM} qemu+tcp://{}/system --bandwidth 1 {options}", to.name);
        let script = format!("{order} & echo $! >/run/virsh.pid; wait $!; echo status $?");
        from.must(&format!("setsid sh -c '{script}' >/run/virsh 2>&1 </dev/null &"))?;
        until("the memory is transferred", PATIENCE, || {
            virsh(from, "domjobinfo").filter(|job| job.contains("bandwidth"))
        })
        .with_context(|| migration.said().unwrap_or_default())?;
        Ok(migration)
    }

    fn said(&self) -> Result<String> {
        self.from.must("cat /run/virsh")
    }

    fn hurry(&self) -> Result<()> {
        self.from.must(&format!("virsh migrate-setspeed {VM} 1000")).map(drop)
    }

    /// Waits until all hosts know the one place where the guest runs.
    fn ends(&self) -> Result<&'a Host> {
        until("one process", PATIENCE, || self.cluster.watch.running(VM))?;
        self.cluster.watch.migrated(VM);
        let owner = || {
            let host = self.cluster.host_of(VM).ok()?;
            let knows = |asked: &Host| {
                self.cluster.clustat(asked).is_ok_and(|said| said.owner_of_started(VM) == Some(host.name.as_str()))
            };
            self.cluster.lab.hosts().iter().all(knows).then_some(host)
        };
        let (host, _) = until("all hosts know where it runs", PATIENCE, owner)?;
        writes(self.cluster, VM)?;
        Ok(host)
    }

    fn goes_on_at_the_source(&self) -> Result<()> {
        let host = self.ends()?;
        ensure!(host.name == self.from.name, "it is on {}", host.name);
        ensure!(self.cluster.watch.running(VM).is_some_and(|copy| copy.pid == self.pid), "it has another process");
        self.was_not_restarted()
    }

    fn was_not_restarted(&self) -> Result<()> {
        ensure!(self.cluster.lab.boots(VM)? == self.boots, "it was started again");
        Ok(())
    }
}

/// What `virsh` says about the VM on a host.
fn virsh(host: &Host, command: &str) -> Option<String> {
    let output = host.run(&format!("virsh {command} {VM}")).ok()?;
    output.ok().then(|| output.stdout.trim().to_owned())
}

pub(crate) fn migrates(cluster: &Cluster) -> Result<()> {
    add(cluster, Guest::new(VM))?;
    for options in ["--live", "", "--live --p2p", "--live --persistent --undefinesource"] {
        eprintln!("   virsh migrate {options}");
        let migration = Migration::begin(cluster, options)?;
        // Longer than Belay waits before it takes a copy for a second one.
        std::thread::sleep(Duration::from_secs(12));
        let owner = cluster.clustat(migration.to)?.owner_of_started(VM).map(str::to_owned);
        ensure!(owner.as_deref() == Some(&migration.from.name), "during the transfer the owner is {owner:?}");
        migration.hurry()?;
        let host = migration.ends()?;
        ensure!(host.name == migration.to.name, "it is on {}: {}", host.name, migration.said()?);
        migration.was_not_restarted()?;
        until("virsh reports success", PATIENCE, || migration.said().ok().filter(|said| said.contains("status 0")))?;
    }
    for host in cluster.lab.hosts() {
        let found = host.run(&format!("journalctl --unit=belayd BELAY_SERVICE=vm:{VM} --grep='besides its owner'"))?;
        ensure!(!found.ok(), "it was taken for a second copy: {}", found.stdout);
    }
    finish(cluster)
}

pub(crate) fn loses_virsh(cluster: &Cluster) -> Result<()> {
    add(cluster, Guest::new(VM))?;
    let kill = "kill -KILL $(cat /run/virsh.pid)";
    // During the transfer, libvirt itself lets the guest go on.
    let migration = Migration::begin(cluster, "--live")?;
    migration.from.must(kill)?;
    migration.goes_on_at_the_source()?;
    // All memory has arrived, and nothing starts the guest at the target.
    let migration = Migration::begin(cluster, "--live")?;
    migration.from.must("kill -STOP $(cat /run/virsh.pid)")?;
    migration.hurry()?;
    let file = format!("/run/libvirt/qemu/{VM}.xml");
    let transferred = || migration.from.run(&format!("grep perform3_done {file}")).ok().filter(|found| found.ok());
    until("all memory has arrived", PATIENCE, transferred)?;
    migration.from.must(kill)?;
    migration.goes_on_at_the_source()?;
    // The guest may run at the target already, and then the source does not hear of it.
    let migration = Migration::begin(cluster, "--live")?;
    let runs = format!("while virsh domstate {VM} | grep -q running; do :; done");
    migration.from.must(&format!("virsh migrate-setspeed {VM} 1000; {runs}; {kill} || true"))?;
    let host = migration.ends()?;
    eprintln!("   killed at the switch: the guest came from {} and is on {}", migration.from.name, host.name);
    migration.was_not_restarted()?;
    finish(cluster)
}

pub(crate) fn loses_qemu(cluster: &Cluster) -> Result<()> {
    expect::crashes(&[VM]);
    add(cluster, Guest::new(VM))?;
    let kill = format!("kill -KILL $(cat /run/libvirt/qemu/{VM}.pid)");
    for options in ["--live", ""] {
        let migration = Migration::begin(cluster, options)?;
        migration.to.must(&kill)?;
        migration.goes_on_at_the_source()?;
        let migration = Migration::begin(cluster, options)?;
        migration.from.must(&kill)?;
        let again = || cluster.lab.boots(VM).ok().filter(|boots| *boots == migration.boots + 1);
        until("the VM is started again", PATIENCE, again)?;
        migration.ends()?;
    }
    finish(cluster)
}

fn finish(cluster: &Cluster) -> Result<()> {
    ensure!(cluster.fenced() == 0, "a host was fenced");
    remove(cluster, VM)?;
    settled(cluster)
}
