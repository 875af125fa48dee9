//! Faults of programs on living hosts. None of them may stop a VM or fence a host.

use super::PATIENCE;
use super::narration::{seconds, took};
use anyhow::{Context, Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::{Host, expect, until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::time::Instant;

pub(crate) fn killed_guest(cluster: &Cluster) -> Result<()> {
    kill_and_wait(cluster, "web1")
}

pub(crate) fn killed_daemon(cluster: &Cluster) -> Result<()> {
    let host = &cluster.lab.hosts()[0];
    keeps_vms_and_hosts(cluster, || {
        let before = Cluster::daemon(host)?.context("belayd does not run")?;
        host.must(&format!("kill -KILL {before}"))?;
        comes_back(host, before)?;
        everything_settles(cluster)
    })
}

pub(crate) fn killed_agent(cluster: &Cluster) -> Result<()> {
    let vm = "mail1";
    let host = cluster.host_of(vm)?;
    keeps_vms_and_hosts(cluster, || {
        // This matches the path, since the kernel cuts process names to 15 bytes.
        host.must("pkill -KILL -f ^/usr/libexec/belay/belay-agent-libvirt")?;
        std::thread::sleep(seconds(2));
        everything_settles(cluster)
    })?;
    kill_and_wait(cluster, vm)
}

pub(crate) fn restarted_libvirtd(cluster: &Cluster) -> Result<()> {
    let host = cluster.host_of("web2")?;
    keeps_vms_and_hosts(cluster, || {
        host.must("systemctl restart libvirtd")?;
        // Long enough for the daemon to draw a wrong conclusion from the broken connection.
        std::thread::sleep(seconds(3));
        everything_settles(cluster)
    })?;
    kill_and_wait(cluster, "web2")
}

pub(crate) fn live_migration(cluster: &Cluster) -> Result<()> {
    let vm = "db1";
    let from = cluster.host_of(vm)?;
    let hosts = cluster.lab.hosts();
    let to = &hosts[(from.number + 1) % hosts.len()];
    let boots = cluster.lab.boots(vm)?;
    cluster.watch.migrating(vm);
    let moved = from.run_within(&format!("clusvcadm -M vm:{vm} -m {}", to.name), PATIENCE)?;
    ensure!(moved.ok(), "clusvcadm -M ended with {:?}: {}{}", moved.code, moved.stdout, moved.stderr);
    took("clusvcadm -M", moved.took);
    until("only the target runs it", PATIENCE, || cluster.watch.running(vm).filter(|copy| copy.host == to.name))?;
    cluster.watch.migrated(vm);
    ensure!(cluster.lab.boots(vm)? == boots, "{vm} was restarted, not migrated");
    everything_settles(cluster)
}

/// The daemon of the source or of the target dies at different moments of a migration. The guest must go on in one
/// place, and the request must get an answer.
pub(crate) fn killed_daemon_during_migration(cluster: &Cluster) -> Result<()> {
    let vm = "db1";
    let hosts = cluster.lab.hosts();
    let boots = cluster.lab.boots(vm)?;
    for (end, after_ms) in [("source", 60), ("source", 250), ("source", 450), ("target", 60), ("target", 300)] {
        let from = cluster.host_of(vm)?;
        let to = &hosts[(from.number + 1) % hosts.len()];
        let asked = &hosts[(from.number + 2) % hosts.len()];
        let victim = if end == "source" { from } else { to };
        let before = Cluster::daemon(victim)?.context("belayd does not run")?;
        cluster.watch.migrating(vm);
        // The command runs in the background of that host, so that this thread can kill the daemon meanwhile.
        let order = format!("(clusvcadm -M vm:{vm} -m {}; echo status $?) > /run/moving 2>&1", to.name);
        asked
            .must(&format!("rm -f /run/moved; setsid sh -c '{order}; mv /run/moving /run/moved' >/dev/null 2>&1 &"))?;
        // The time counts from when the cluster has accepted the request. A host that is lost before that is a reason
        // to refuse it.
        until("the migration begins", PATIENCE, || {
            asked
                .run(&format!("clustat -s vm:{vm}; cat /run/moved"))
                .ok()
                .filter(|output| output.stdout.contains("migrating") || output.stdout.contains("status "))
        })?;
        std::thread::sleep(std::time::Duration::from_millis(after_ms));
        victim.must(&format!("kill -KILL {before}"))?;
        let answered = || asked.run("cat /run/moved").ok().filter(belay_lab::command::Output::ok);
        let (moved, _) = until("the request is answered", PATIENCE, answered)?;
        // Both results are right: the VM has moved, or it has stayed.
        let answers = ["status 0", "status 239"].iter().any(|answer| moved.stdout.contains(answer));
        ensure!(answers, "killed at the {end} after {after_ms} ms: {}", moved.stdout);
        comes_back(victim, before)?;
        everything_settles(cluster)?;
        cluster.watch.migrated(vm);
        ensure!(cluster.lab.boots(vm)? == boots, "{vm} was started again after a kill at the {end} at {after_ms} ms");
    }
    Ok(())
}

pub(crate) fn stopped_daemon(cluster: &Cluster) -> Result<()> {
    let host = &cluster.lab.hosts()[1];
    keeps_vms_and_hosts(cluster, || {
        let stop = host.run_within("systemctl stop belayd", PATIENCE)?;
        ensure!(stop.ok(), "systemctl stop belayd: {}", stop.stderr);
        took("systemctl stop belayd", stop.took);
        std::thread::sleep(seconds(5));
        ensure!(Cluster::daemon(host)?.is_none(), "belayd did not stay stopped");
        host.must("systemctl start belayd")?;
        everything_settles(cluster)
    })
}

pub(crate) fn frozen_daemon(cluster: &Cluster) -> Result<()> {
    let host = &cluster.lab.hosts()[2];
    keeps_vms_and_hosts(cluster, || {
        let before = Cluster::daemon(host)?.context("belayd does not run")?;
        host.must(&format!("kill -STOP {before}"))?;
        comes_back(host, before)?;
        everything_settles(cluster)
    })
}

/// Runs `action`, which must not end, restart or move a VM, and must not fence a host.
fn keeps_vms_and_hosts(cluster: &Cluster, action: impl FnOnce() -> Result<()>) -> Result<()> {
    let before = (cluster.processes()?, cluster.boots()?, cluster.fenced());
    action()?;
    let after = (cluster.processes()?, cluster.boots()?, cluster.fenced());
    ensure!(before == after, "processes, boots, fenced hosts: {before:?} became {after:?}");
    Ok(())
}

fn everything_settles(cluster: &Cluster) -> Result<()> {
    let all: Vec<&Host> = cluster.lab.hosts().iter().collect();
    took("settled", cluster.settled(&all, PATIENCE)?);
    Ok(())
}

fn comes_back(host: &Host, before: i32) -> Result<()> {
    let another = || Cluster::daemon(host).ok().flatten().filter(|&pid| pid != before);
    let (_, time) = until("systemd restarts belayd", PATIENCE, another)?;
    took("belayd restarted", time);
    Ok(())
}

fn kill_and_wait(cluster: &Cluster, vm: &str) -> Result<()> {
    expect::crashes(&[vm]);
    let before = cluster.watch.running(vm).with_context(|| format!("{vm} does not run"))?;
    let boots = cluster.lab.boots(vm)?;
    let start = Instant::now();
    kill(Pid::from_raw(before.pid), Signal::SIGKILL)?;
    let another = || cluster.watch.running(vm).filter(|copy| copy.pid != before.pid);
    let (after, _) = until("the VM has a new process", PATIENCE, another)?;
    took("from kill -9 to the new QEMU process", after.first.duration_since(start));
    ensure!(after.host == before.host, "{vm} was moved to {} by its first death", after.host);
    until("the VM boots", PATIENCE, || (cluster.lab.boots(vm).ok()? == boots + 1).then_some(()))?;
    everything_settles(cluster)
}
