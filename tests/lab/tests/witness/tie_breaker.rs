//! Two real hosts whose witness has a vote. `SPLITS=20` separates them that often instead of twice.

use super::{EVENTS, PATIENCE, bring_back, guest_on, refuses, runs_elsewhere, settled, shows};
use crate::watchdog;
use anyhow::{Context, Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::guest::SHARED;
use belay_lab::suite::Suite;
use belay_lab::{Guest, Host, until};
use libtest_mimic::Trial;
use std::time::{Duration, Instant};

const QUORUM: &str = "corosync-quorumtool -s";

pub(crate) fn tests() -> Vec<Trial> {
    Suite::new("tie_breaker", || Cluster::boot(&[("h1", "off"), ("h2", "off")], &["web1", "web2"].map(Guest::new)))
        .after_each(|cluster, _| cluster.check_guests())
        .step("the vote replaces two_node without restarting a guest", turn_on)
        .scene("each split leaves exactly one host, with its guests untouched", splits)
        .scene("a host that has missed a command starts nothing, and the other one boots alone", outdated_host)
        .scene("an outdated host takes over", take_over)
        .scene("a host loses power together with its BMC, and then the witness hangs", dead_bmc)
        .scene("two_node returns without restarting a guest", turn_off)
        .tests()
}

fn hosts(cluster: &Cluster) -> Result<[&Host; 2]> {
    Ok([cluster.host("h1")?, cluster.host("h2")?])
}

fn turn_on(cluster: &Cluster) -> Result<()> {
    let [first, second] = hosts(cluster)?;
    settled(cluster)?;
    first.must("belay config corosync --yes")?;
    cluster.configure(first, r#"s,<clusternodes>,<cman two_node="1" expected_votes="1"/>&,"#)?;
    shows(second, QUORUM, "2Node")?;
    let before = cluster.processes()?;
    eprint!("{}", first.must(&format!("belay witness init --vote {SHARED} --yes"))?);
    for host in [first, second] {
        let has_changed = || host.must(QUORUM).ok().filter(|said| !said.contains("2Node"));
        until("corosync has left two_node", PATIENCE, has_changed)?;
    }
    settled(cluster)?;
    eprint!("{}", second.must("belay witness status")?);
    ensure!(cluster.processes()? == before, "a guest was touched");
    Ok(())
}

fn splits(cluster: &Cluster) -> Result<()> {
    let both = hosts(cluster)?;
    let count = std::env::var("SPLITS").map_or(Ok(2), |count| count.parse())?;
    // Without a preference, both hosts claim the witness at the same moment.
    cluster.configure(both[0], "s/<fence_daemon/& survivor=\"none\"/")?;
    for _ in 0..count {
        let before = both.map(|host| cluster.watch.on(&host.name));
        let fenced = cluster.fenced();
        // Both still reach the fence devices.
        let route = |verb, to: usize| both[1 - to].must(&format!("ip route {verb} blackhole 10.77.0.{}/32", 11 + to));
        route("add", 0).and(route("add", 1))?;
        let off = || both.iter().position(|host| host.leader().is_ok_and(|leader| leader.is_none()));
        let (loser, _) = until("one host is fenced", PATIENCE, off)?;
        let winner = both[1 - loser];
        eprintln!("   {} has won", winner.name);
        cluster.settled(&[winner], PATIENCE)?;
        ensure!(winner.must(QUORUM)?.contains("Qdevice"));
        for copy in &before[1 - loser] {
            ensure!(cluster.watch.running(&copy.vm).is_some_and(|now| now.pid == copy.pid), "{} restarted", copy.vm);
        }
        route("del", loser)?;
        bring_back(cluster, both[loser])?;
        ensure!(cluster.fenced() == fenced + 1, "both hosts were fenced");
        guest_on(cluster, both[loser])?;
    }
    cluster.configure(both[0], "s/ survivor=\"none\"//")
}

/// h1 disables web1 while h2 is off, and then dies. h2 boots alone.
fn leave_second_behind(cluster: &Cluster) -> Result<()> {
    let [first, second] = hosts(cluster)?;
    second.power_cut()?;
    cluster.settled(&[first], PATIENCE)?;
    first.must("belay disable vm:web1")?;
    first.power_cut()?;
    second.power_on()?;
    second.wait_booted(PATIENCE)?;
    shows(second, "belay status", "the witness shows that h1 went on alone")
}

fn outdated_host(cluster: &Cluster) -> Result<()> {
    let [first, second] = hosts(cluster)?;
    leave_second_behind(cluster)?;
    eprint!("{}", second.run("belay status")?.stdout);
    std::thread::sleep(Duration::from_secs(20));
    ensure!(cluster.watch.on("h2").is_empty() && !second.run(QUORUM)?.ok(), "h2 has gone on");
    second.power_cut()?;
    first.power_on()?;
    runs_elsewhere(cluster, "web2", second)?;
    ensure!(cluster.watch.running("web1").is_none(), "the command was lost");
    first.must("belay enable vm:web1")?;
    bring_back(cluster, second)
}

fn take_over(cluster: &Cluster) -> Result<()> {
    let [first, second] = hosts(cluster)?;
    refuses(second, "belay witness take-over --yes-i-am-sure", "this host has quorum")?;
    leave_second_behind(cluster)?;
    eprint!("{}", second.must("belay witness take-over --yes-i-am-sure")?);
    // The command that disabled it is lost, as the help says.
    runs_elsewhere(cluster, "web1", first)?;
    bring_back(cluster, first)
}

fn dead_bmc(cluster: &Cluster) -> Result<()> {
    let [first, second] = hosts(cluster)?;
    let vm = guest_on(cluster, second)?;
    [first, second].into_iter().try_for_each(|host| watchdog::add_device(host, 10))?;
    eprint!("{}", first.must(&format!("belay witness init --vote --watchdog {SHARED} --yes"))?);
    shows(first, EVENTS, "h1 resets itself")?;
    shows(first, EVENTS, "h2 resets itself")?;
    second.silence_bmc(true)?;
    let cut = Instant::now();
    second.power_cut()?;
    runs_elsewhere(cluster, &vm, second)?;
    let copy = cluster.watch.running(&vm).context("the guest has gone")?;
    eprintln!("   with a watchdog of 10 s, {vm} runs after {:.2} s", (copy.first - cut).as_secs_f64());
    first.must("belay events | grep 'h2 has been reset by its own watchdog'")?;
    cluster.settled(&[first], PATIENCE)?;

    let before = cluster.processes()?;
    first.hang_storage(true)?;
    let alarm = shows(first, "belay status", "witness-fails");
    let quorum = first.must(QUORUM);
    first.hang_storage(false)?;
    alarm.and(quorum)?;
    ensure!(cluster.processes()? == before, "a guest was touched");
    first.must("test ! -e /run/fired").context("the winner's watchdog has fired")?;
    bring_back(cluster, second)?;
    cluster.configure(first, "s/ watchdog=\"always\"//")
}

fn turn_off(cluster: &Cluster) -> Result<()> {
    let [first, second] = hosts(cluster)?;
    let before = cluster.processes()?;
    eprint!("{}", first.must("belay witness remove --vote --yes")?);
    [first, second].into_iter().try_for_each(|host| shows(host, QUORUM, "2Node"))?;
    settled(cluster)?;
    ensure!(cluster.processes()? == before, "a guest was touched");
    Ok(())
}
