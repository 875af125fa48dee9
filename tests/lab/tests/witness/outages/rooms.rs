//! Two rooms with two hosts each, set up as `docs/how-to/two-rooms.md` says.

use super::{add_watchdog, is_armed, take_over_corosync};
use crate::witness::{PATIENCE, settled};
use anyhow::{Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::guest::SHARED;
use belay_lab::{Guest, Host, expect, lab, until};
use std::time::Duration;

pub(super) fn boot() -> Result<Cluster> {
    let hosts = ["node1", "node2", "node3", "node4"].map(|name| (name, "off"));
    Cluster::boot_after("debug", &hosts, &["db1", "db2"].map(Guest::new), |lab| {
        hosts
            .iter()
            .try_for_each(|(name, _)| lab.with_disk(name, |root| add_watchdog(root, 10, super::Expiry::PowersOff)))
    })
}

fn room_of(cluster: &Cluster, vm: &str) -> Option<usize> {
    Some(cluster.host_of(vm).ok()?.number / 2)
}

pub(super) fn page(cluster: &Cluster) -> Result<()> {
    let first = cluster.host("node1")?;
    take_over_corosync(cluster)?;
    cluster.vms().iter().for_each(|vm| cluster.watch.migrating(vm));
    let page = std::fs::read_to_string(lab::repository().join("docs/how-to/two-rooms.md"))?;
    let blocks = page.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    let mut said = String::new();
    for command in blocks.flat_map(str::lines) {
        // The commands that change something ask first.
        let output = first.must(&format!("echo y | {}", command.replace("/mnt/third-site", SHARED)))?;
        eprint!("# {command}\n{output}");
        said.push_str(&output);
        settled(cluster)?;
    }
    ensure!(said.contains("only if the tie-breaker") && said.contains("survives the loss of any 2 hosts"));
    let are_apart = || (room_of(cluster, "db1")? == 0 && room_of(cluster, "db2")? == 1).then_some(());
    until("each VM is in its room", PATIENCE, are_apart)?;
    let without_quorum = first.run("belay simulate --fail node2 node3 node4")?.stdout;
    ensure!(without_quorum.contains("have no quorum") && !without_quorum.contains("is reset"), "{without_quorum}");
    Ok(())
}

pub(super) fn goes_dark(cluster: &Cluster) -> Result<()> {
    let (west, east) = cluster.lab.hosts().split_at(2);
    // The test hosts have one link. With the two that the page asks for, this time would be the default.
    cluster.configure(&west[0], r#"s/<fence_daemon/& ride_out="1m"/"#)?;
    cluster.lab.hosts().iter().try_for_each(|host| is_armed(host, "1m10s"))?;
    let before = cluster.processes()?[0];
    expect::failovers();
    east.iter().try_for_each(|host| host.silence_bmc(true))?;
    west.iter().try_for_each(|host| host.hang_storage(true))?;
    east.iter().try_for_each(Host::power_cut)?;
    std::thread::sleep(Duration::from_secs(45));
    west.iter().try_for_each(|host| host.hang_storage(false))?;
    cluster.settled(&Vec::from_iter(west), 2 * PATIENCE)?;
    ensure!(cluster.processes()?[0] == before, "the guest of the other room has restarted");
    for host in east {
        host.silence_bmc(false)?;
        host.power_on()?;
    }
    until("db2 returns to its room", 2 * PATIENCE, || room_of(cluster, "db2").filter(|room| *room == 1))?;
    settled(cluster)
}
