//! Real daemons on the stores of releases, on newer stores, and without any store that they can read.

use anyhow::{Result, ensure};
use belay_faults::{Cluster, Configuration, until};
use belay_proto::NodeId;
use belay_proto::control::MemberState;
use belay_proto::service::ServiceState;
use std::fs;
use std::path::Path;

/// The names, states and flags in the output of `belay status`.
fn services(status: &str) -> Vec<String> {
    let lines = status.lines().filter(|line| line.starts_with("  vm:"));
    let facts =
        |line: &str| format!("{:?} {}", line.split_whitespace().take(2).collect::<Vec<_>>(), line.contains("frozen"));
    let mut services: Vec<String> = lines.map(facts).collect();
    services.sort();
    services
}

/// One daemon alone shows the stored state. Then all three go on from it; their VMs ended with their former boots.
fn opens_whole(commit: &str, version: u64, events: usize, [disabled, frozen]: [&str; 2]) -> Result<Cluster> {
    let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("../data/stores").join(commit);
    let cluster = Cluster::build(&Configuration::of(&[]))?;
    for host in cluster.run.hosts() {
        let files = stored.join(format!("node{}", host.id));
        fs::create_dir_all(host.store())?;
        fs::copy(files.join("belay.db"), host.store().join("belay.db"))?;
        fs::copy(files.join("cluster.conf"), host.config())?;
        fs::write(host.stopped(), "")?;
    }
    cluster.supply.switch_on()?;
    cluster.start_daemon(1)?;
    let alone = until("the daemon to answer", || Ok(cluster.status(1).ok()))?;
    let (then, now) =
        (fs::read_to_string(stored.join("status-then.txt"))?, cluster.command(1, &["belay", "status"])?.text);
    ensure!(services(&then).len() == 5 && services(&now) == services(&then), "{now}");
    ensure!(alone.disarmed.is_some_and(|disarmed| disarmed.reason == "new switch"), "{now}");
    let history = cluster.history(1)?;
    ensure!(history.len() == events, "{history:#?}");

    cluster.start_daemon(2)?;
    cluster.start_daemon(3)?;
    for host in 1..=3 {
        let upgraded = || {
            Ok(cluster.history(host)?.iter().any(|event| event.text.contains("all hosts are upgraded")).then_some(()))
        };
        until("the newest protocol", upgraded)?;
        let status = cluster.status(host)?;
        ensure!(status.locked && status.config_version == version, "{status:#?}");
        ensure!(cluster.member(host, 3)?.detail.contains("maintenance (new memory)"), "{status:#?}");
    }
    ensure!(cluster.history(1)?.starts_with(&history), "the history has changed");
    ensure!(cluster.service(disabled)?.state == ServiceState::Disabled && cluster.service(frozen)?.frozen);
    Ok(cluster)
}

#[test]
fn the_stores_of_the_first_release_open_whole_and_can_be_put_back() -> Result<()> {
    let cluster = opens_whole("788ae96", 1, 34, ["web1", "web2"])?;
    let store = cluster.run.host(1).store();
    let (old, folder) = (fs::read(store.join("belay.db.layout-1"))?, store.to_string_lossy());
    let undo = ["belayd", "--undo-conversion", "--state-dir", &folder];
    ensure!(!cluster.command(1, &undo)?.ok(), "its daemon runs");
    cluster.stop_daemon(1)?;
    until("the daemon to end", || Ok(cluster.programs(1, "belayd").is_empty().then_some(())))?;
    cluster.succeeds(1, &undo)?;
    ensure!(fs::read(store.join("belay.db"))? == old, "the old store is not back");
    cluster.finish();
    Ok(())
}

#[test]
fn the_stores_of_the_second_release_open_whole() -> Result<()> {
    let cluster = opens_whole("bfc9dca", 2, 69, ["db1", "mail1"])?;
    let definition = cluster.succeeds(2, &["belay", "vm", "show", "web1"])?;
    ensure!(definition.contains("5108986f-72a3-4b89-b9da-ca3c3aab70a4"), "{definition}");
    cluster.finish();
    Ok(())
}

/// Stops the daemons, changes their stores, and starts them. Returns the new contents.
fn change_stores(cluster: &Cluster, hosts: &[u32], change: fn(&mut Vec<u8>)) -> Result<Vec<Vec<u8>>> {
    let mut changed = Vec::new();
    for host in hosts {
        cluster.stop_daemon(*host)?;
        until("the daemon to end", || Ok(cluster.programs(*host, "belayd").is_empty().then_some(())))?;
        // This moves SQLite's log into the file, unless the store is newer.
        drop(belayd::store::Store::open(&cluster.run.host(*host).store()));
        let file = cluster.run.host(*host).store().join("belay.db");
        let mut bytes = fs::read(&file)?;
        change(&mut bytes);
        fs::write(file, &bytes)?;
        changed.push(bytes);
    }
    hosts.iter().try_for_each(|host| cluster.start_daemon(*host))?;
    Ok(changed)
}

fn alarm(cluster: &Cluster, host: u32, words: &str) -> Result<()> {
    until(words, || Ok(cluster.status(host)?.alarms.iter().any(|alarm| alarm.contains(words)).then_some(())))
}

#[test]
fn hosts_with_newer_stores_take_no_part_and_lose_nothing() -> Result<()> {
    /// The last byte of the layout's number in SQLite's header.
    const LAYOUT: usize = 63;
    let cluster = Cluster::start(&Configuration::of(&["one", "two"]))?;
    cluster.succeeds(2, &["clusvcadm", "-d", "vm:one"])?;
    let runs = cluster.runs("two")?;
    let other = runs.host % 3 + 1;
    change_stores(&cluster, &[runs.host], |file| file[LAYOUT] |= 64)?;
    alarm(&cluster, other, "cannot take part")?;
    ensure!(cluster.member(other, runs.host)?.state == MemberState::Left, "it would be fenced");
    ensure!(cluster.service("two")?.owner == Some(NodeId(runs.host)));

    let newer = change_stores(&cluster, &[1, 2, 3], |file| file[LAYOUT] |= 64)?;
    for (host, file) in (1..).zip(newer) {
        alarm(&cluster, host, "is left unchanged: install Belay ")?;
        cluster.logs(host, "takes no part")?;
        ensure!(!cluster.status(host)?.quorate && fs::read(cluster.run.host(host).store().join("belay.db"))? == file);
    }
    change_stores(&cluster, &[1, 2, 3], |file| file[LAYOUT] &= !64)?;
    cluster.whole()?;
    ensure!(cluster.service("one")?.state == ServiceState::Disabled && cluster.runs("two")?.pid == runs.pid);
    cluster.end()
}

#[test]
fn if_no_host_can_read_its_store_all_say_so_and_a_vm_that_does_not_run_waits_until_it_is_enabled() -> Result<()> {
    let cluster = Cluster::start(&Configuration::of(&["one", "two"]))?;
    cluster.succeeds(2, &["clusvcadm", "-d", "vm:one"])?;
    let runs = cluster.runs("two")?;
    change_stores(&cluster, &[1, 2, 3], |file| file.fill(7))?;
    cluster.whole()?;
    ensure!(cluster.runs("two")?.pid == runs.pid, "the VM was not adopted");
    cluster.kill_daemon(1)?;
    cluster.whole()?;
    for host in 1..=3 {
        alarm(&cluster, host, "Lost: which services were disabled")?;
        alarm(&cluster, host, "vm:one is not started")?;
    }
    ensure!(cluster.service("one")?.state == ServiceState::Stopped && cluster.look()?.running("one").is_empty());
    cluster.succeeds(2, &["clusvcadm", "-e", "vm:one"])?;
    cluster.runs("one")?;
    cluster.end()
}
