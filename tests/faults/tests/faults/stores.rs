//! Real daemons on the stores of releases, on newer stores, and without any store that they can read.

use anyhow::{Context, Result, ensure};
use belay_engine::state::State;
use belay_faults::{Cluster, Configuration, until};
use belay_proto::NodeId;
use belay_proto::control::MemberState;
use belay_proto::entry::EntryPayload;
use belay_proto::service::ServiceState;
use nix::sched::{CloneFlags, unshare};
use std::fs;
use std::path::{Path, PathBuf};

/// The lines of the services in the output of `belay status`, without their ages.
fn services(status: &str) -> Vec<Vec<&str>> {
    let lines = status.lines().filter(|line| line.starts_with("  vm:") || line.starts_with("  service:"));
    let words = lines.map(|line| line.split_whitespace().enumerate().filter(|(at, _)| *at != 3).map(|(_, word)| word));
    let mut services: Vec<Vec<&str>> = words.map(Iterator::collect).collect();
    services.sort();
    services
}

fn stored(commit: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../data/stores").join(commit)
}

fn copy_folder(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() { copy_folder(&from, &to)? } else { fs::copy(from, to).map(drop)? }
    }
    Ok(())
}

/// Removes the newest entries from a store, and their events, as if its host had lost power that much earlier.
fn shorten_tail(store: &Path, entries: u32) -> Result<()> {
    let conn = rusqlite::Connection::open(store.join("belay.db"))?;
    let last: i64 = conn.query_row("SELECT max(idx) - ? FROM entries", [entries], |row| row.get(0))?;
    ensure!(conn.execute("DELETE FROM entries WHERE idx > ?", [last])? == entries as usize, "its tail is too short");
    Ok(conn.execute("DELETE FROM events WHERE idx > ?", [last]).map(drop)?)
}

/// One daemon alone shows the stored state. Then all three go on from it, although the others have shorter tails.
/// Their VMs ended with their former boots.
fn opens_whole(commit: &str, version: u64, events: usize, [disabled, frozen]: [&str; 2]) -> Result<Cluster> {
    let cluster = Cluster::build(&Configuration::of(&[]))?;
    for host in cluster.run.hosts() {
        copy_folder(&stored(commit).join(format!("node{}", host.id)), &host.store())?;
        fs::rename(host.store().join("cluster.conf"), host.config())?;
        if host.id > 1 {
            shorten_tail(&host.store(), 3 * host.id)?;
        }
        fs::write(host.stopped(), "")?;
        // The resource agent of this machine must get no orders for the stored services.
        let options = fs::read_to_string(host.options())?;
        fs::write(host.options(), format!("{options}--resources={}\n", host.dir.join("resources").display()))?;
    }
    cluster.supply.switch_on()?;
    cluster.start_daemon(1)?;
    let alone = until("the daemon to answer", || Ok(cluster.status(1).ok()))?;
    let (then, now) =
        (fs::read_to_string(stored(commit).join("status-then.txt"))?, cluster.command(1, &["belay", "status"])?.text);
    // A host without quorum does not know whether a started VM serves.
    let started = alone.services.iter().filter(|service| service.state == ServiceState::Started).count();
    ensure!(started == services(&then).iter().filter(|words| words[1] == "started").count(), "{alone:#?}");
    let then = then.replace(" started ", " unknown ");
    let now = now.replace("until a host joins or leaves; ", "");
    ensure!(services(&then).len() >= 5 && services(&now) == services(&then), "{now}");
    let disarmed = alone.disarmed.map(|disarmed| disarmed.reason);
    ensure!(disarmed.as_deref() == then.contains("DISARMED").then_some("new switch"), "{now}");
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
fn the_stores_of_the_first_release_open_whole() -> Result<()> {
    let cluster = opens_whole("788ae96", 1, 34, ["web1", "web2"])?;
    ensure!(cluster.run.host(1).store().join("belay.db.layout-1").exists(), "the old store was not kept");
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

#[test]
fn the_stores_of_the_release_0_2_open_whole_after_a_power_cut() -> Result<()> {
    opens_whole_after_a_power_cut("2dcd898", 10, 57)
}

#[test]
fn the_stores_of_the_release_0_3_open_whole_after_a_power_cut() -> Result<()> {
    opens_whole_after_a_power_cut("885c742", 9, 59)
}

#[test]
fn the_stores_of_the_release_0_4_open_whole_after_a_power_cut() -> Result<()> {
    opens_whole_after_a_power_cut("f2beb3b", 9, 60)
}

#[test]
fn the_stores_of_the_release_0_5_open_whole_after_a_power_cut() -> Result<()> {
    opens_whole_after_a_power_cut("2d70453", 9, 60)
}

/// A power cut left these stores, so most of their contents are only in SQLite's write-ahead logs.
fn opens_whole_after_a_power_cut(commit: &'static str, version: u64, events: usize) -> Result<()> {
    // Their fence devices have addresses, and the daemons check them. A thread without a network keeps that from real
    // machines.
    let test = std::thread::spawn(move || {
        unshare(CloneFlags::CLONE_NEWNET)?;
        let (cluster, stored) = (opens_whole(commit, version, events, ["tpm1", "web2"])?, stored(commit));
        let then = fs::read_to_string(stored.join("status-then.txt"))?;
        for host in 1..=3 {
            let now = cluster.command(host, &["belay", "status"])?.text;
            for lasting in ["Cluster alpha: quorate, 3 of 3 members online", "[services-locked]"] {
                ensure!(then.contains(lasting) && now.contains(lasting), "`{lasting}` is missing: {now}");
            }
            let disabled = |status| services(status).into_iter().filter(|words| words[1] == "disabled");
            ensure!(disabled(&now).eq(disabled(&then)), "{now}");
            keeps_versions(&cluster, host, &stored.join(format!("node{host}")), version)?;
        }
        cluster.finish();
        Ok(())
    });
    test.join().unwrap()
}

/// The host shows each stored configuration and definition, and the newest ones are in force.
fn keeps_versions(cluster: &Cluster, host: u32, stored: &Path, config_version: u64) -> Result<()> {
    let shows = |words: &[&str], folder: &str, newest: u64| {
        let versions = (1..=newest).map(|version| (version, Some(version.to_string()))).chain([(newest, None)]);
        for (version, argument) in versions {
            let words: Vec<&str> =
                words.iter().copied().chain(argument.as_deref()).chain(["--with-passwords"]).collect();
            let text = fs::read_to_string(stored.join(format!("{folder}/{version}")))?;
            let shown = cluster.succeeds(host, &words)?;
            ensure!(shown.trim() == text.trim(), "{words:?} on node{host}: {shown}");
        }
        Ok(())
    };
    shows(&["belay", "config", "show"], "configurations", config_version)?;
    [("tpm1", 1), ("web1", 1), ("web2", 1), ("web3", 2)]
        .into_iter()
        .try_for_each(|(vm, newest)| shows(&["belay", "vm", "show", vm], &format!("definitions/{vm}"), newest))
}

/// Without daemons: they show these to no client, and node1 would report that its new libvirt has no snapshot.
#[test]
fn the_stores_of_the_releases_have_the_tpm_the_snapshot_and_its_disk() -> Result<()> {
    has_local_state("2dcd898", "web3.s1").context("0.2.0")?;
    has_local_state("885c742", "web3.before").context("0.3.0")?;
    has_local_state("f2beb3b", "web3.before").context("0.4.0")?;
    has_local_state("2d70453", "web3.before").context("0.5.0")
}

fn has_local_state(commit: &str, overlay: &str) -> Result<()> {
    let open = |host: &str| {
        let copy = tempfile::tempdir()?;
        copy_folder(&stored(commit).join(host), copy.path())?;
        anyhow::Ok(belayd::store::Store::open(copy.path())?.1)
    };
    let all_entries = open("node1")?.entries;
    for host in ["node1", "node2", "node3"] {
        let loaded = open(host)?;
        let mut state = loaded.snapshot.map_or_else(|| Ok(State::new()), |snapshot| State::restore(&snapshot.json))?;
        for record in &loaded.entries {
            state.apply(&record.entry);
        }
        state.raise();
        let state = state.snapshot();
        for (name, part) in [("vm:tpm1", "tpm"), ("vm:web3", "snapshots")] {
            let files = all_entries.iter().find_map(|record| match &record.entry.what {
                EntryPayload::Carried { vm, carried, .. } if vm.as_str() == name => {
                    carried.as_ref()?.files.as_ref().ok()
                }
                _ => None,
            });
            let files = files.with_context(|| format!("no entry has the {part} of {name}"))?.text();
            let kept = format!(r#""{name}":{{"{part}":{{"files":{{"Ok":"{files}""#);
            ensure!(state.contains(&kept), "{host} lacks the {part} of {name}");
        }
        ensure!(
            state.contains(&format!(r#""now":"file /var/lib/libvirt/images/{overlay}""#)),
            "{host} has the old disk of web3"
        );
    }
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
