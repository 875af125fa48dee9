//! Real hosts whose witness has a vote. `SPLITS=20` separates them that often instead of twice.

mod changes;
mod failures;
mod outdated;
mod rebuild;

use super::{PATIENCE, boot_hosts, refuses, settled};
use anyhow::{Context, Result};
use belay_lab::cluster::Cluster;
use belay_lab::guest::SHARED;
use belay_lab::suite::Suite;
use belay_lab::{Host, expect, released};
pub(super) use changes::upgrade_command;
use libtest_mimic::Trial;
use serde_json::Value;

const QUORUM: &str = "corosync-quorumtool -s";
const TAKE_OVER: &str = "belay witness take-over --yes-i-am-sure";

pub(crate) fn tests() -> Vec<Trial> {
    let suite = |name, boot| Suite::new(name, boot).after_each(|cluster: &Cluster, _| cluster.check_guests());
    let pair = suite("tie_breaker", || boot_hosts("debug", 2))
        .step("the vote replaces two_node without restarting a guest", |cluster| {
            use_two_node(cluster).and_then(|()| changes::turn_on(cluster))
        })
        .scene("each split leaves exactly one host, with its guests untouched", failures::splits)
        .scene("a host that has missed a command starts nothing, and the other one boots alone", outdated::waits)
        .scene("an outdated host takes over, but not beside a host that writes", outdated::takes_over)
        .scene("a host loses power together with its BMC, and then the witness hangs", failures::dead_bmc)
        .scene("the vote of a daemon that was killed does not stay with corosync", failures::killed_winner)
        .scene("a crash of corosync costs no guest", failures::corosync_crashes)
        .scene("two_node returns without restarting a guest", changes::turn_off);
    let upkeep = suite("tie_breaker_changes", || boot_hosts("debug", 2))
        .step("the hosts are split while the vote is turned on and off", changes::splits_meanwhile)
        .scene("belay patch restarts no guest", changes::patch)
        .scene("the vote moves to a LUN, which is overwritten and replaced", changes::lun);
    let four = suite("tie_breaker_of_four", || boot_hosts("debug", 4))
        .step("the vote needs a corosync.conf that Belay writes", |cluster| {
            settled(cluster)?;
            let first = cluster.host("h1")?;
            expect::alarms(&["authkey-missing"]);
            refuses(first, &changes::give_vote(SHARED), "corosync.conf was written by hand")?;
            first.must("belay config corosync --yes")?;
            changes::turn_on(cluster)
        })
        .scene("each split leaves exactly two hosts, with their guests untouched", failures::splits)
        .scene("two hosts are rebuilt after the others and the tie-breaker are lost", rebuild::without_tie_breaker);
    let upgraded = suite("upgrade_of_pair", || boot_hosts(released::BUILD, 2))
        .scene("two hosts are split during their upgrade, and get a tie-breaker only on request", changes::upgrade);
    let upgraded_with_vote = suite("upgrade_of_tie_breaker", || boot_hosts(released::BUILD, 2))
        .scene("an upgraded host and one with the last release share a tie-breaker", changes::upgrade_with_vote);
    [pair, upkeep, four, upgraded, upgraded_with_vote].into_iter().flat_map(Suite::tests).collect()
}

fn hosts(cluster: &Cluster) -> Result<[&Host; 2]> {
    Ok([cluster.host("h1")?, cluster.host("h2")?])
}

/// The id of the witness that has the vote, which is also the name of its file.
fn tie_breaker_id(host: &Host) -> Result<String> {
    // The command fails while a witness does not work, but still lists all of them.
    let status: Value = serde_json::from_str(&host.run("belay witness status --json")?.stdout)?;
    let voting = status["witnesses"].as_array().into_iter().flatten().find(|witness| witness["votes"] == true);
    voting.and_then(|witness| witness["id"].as_str()).map(str::to_owned).context("no witness has a vote")
}

fn split_count() -> Result<u32> {
    Ok(std::env::var("SPLITS").map_or(Ok(2), |count| count.parse())?)
}

fn use_two_node(cluster: &Cluster) -> Result<()> {
    expect::alarms(&["authkey-missing"]);
    let [first, second] = hosts(cluster)?;
    cluster.settled(&[first, second], PATIENCE)?;
    first.must("belay config corosync --yes")?;
    cluster.configure(first, r#"s,<clusternodes>,<cman two_node="1" expected_votes="1"/>&,"#)?;
    super::shows(second, QUORUM, "2Node")
}

fn is_off(host: &Host) -> bool {
    host.leader().is_ok_and(|leader| leader.is_none())
}

/// Separates the first half of the hosts from the second one. All still reach the fence devices and the storage.
fn separate(cluster: &Cluster) -> Result<()> {
    expect::failovers();
    let all = cluster.lab.hosts();
    let is_first = |host: &Host| host.number < all.len() / 2;
    all.iter().try_for_each(|host| {
        let others = all.iter().filter(|other| is_first(other) != is_first(host));
        let routes = others.map(|other| format!("ip route add blackhole 10.77.0.{}/32", 11 + other.number));
        host.must(&Vec::from_iter(routes).join(" && ")).map(drop)
    })
}

/// Repairs the network, and powers on the hosts that were fenced.
fn reunite(cluster: &Cluster) -> Result<()> {
    for host in cluster.lab.hosts() {
        // This fails on a host that is off, which boots without the routes.
        drop(host.run("ip route flush type blackhole"));
    }
    // A fence agent that was started before the repair may still switch a host off.
    let all = Vec::from_iter(cluster.lab.hosts());
    let have_settled = || {
        all.iter().filter(|host| is_off(host)).try_for_each(|host| host.power_on()).ok()?;
        cluster.settled(&all, PATIENCE / 8).ok()
    };
    belay_lab::until("all hosts are back", 2 * PATIENCE, have_settled).map(drop)
}
