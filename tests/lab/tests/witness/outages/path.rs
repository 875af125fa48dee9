//! The network half works: one path between two hosts is broken, or one host loses packets.

use super::{Lives, take_over_corosync};
use crate::witness::{PATIENCE, guest_on, settled, shows};
use anyhow::{Context, Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::{Host, disk, expect, until};
use std::time::Instant;

const HAS_STOPPED: &str = "has stopped its corosync";

pub(super) fn set_up(cluster: &Cluster) -> Result<()> {
    take_over_corosync(cluster)?;
    settled(cluster)
}

/// Waits until one of these hosts has stepped aside and the others accept a request. Returns that host.
fn one_steps_aside<'a>(cluster: &'a Cluster, ends: &[&'a Host], fault: &str) -> Result<&'a Host> {
    let began = Instant::now();
    let is_aside = |host: &&Host| host.run("belay status").is_ok_and(|it| it.stdout.contains(HAS_STOPPED));
    let (aside, _) = until("a host steps aside", PATIENCE, || cluster.lab.hosts().iter().find(is_aside))?;
    ensure!(ends.iter().any(|end| end.name == aside.name), "{} has stepped aside", aside.name);
    let other = cluster.lab.hosts().iter().find(|host| host.name != aside.name).context("no other host")?;
    until("the others decide", PATIENCE, || other.must("clusvcadm -l && clusvcadm -u").ok())?;
    eprintln!("   {fault}: {} has stepped aside, and the others decide after {:.1?}", aside.name, began.elapsed());
    eprint!("{}", aside.run("belay status")?.stdout);
    Ok(aside)
}

/// The fault is repaired before the host that has stepped aside is fenced.
pub(super) fn passes(cluster: &Cluster) -> Result<()> {
    let [first, second, third] = cluster.lab.hosts() else { anyhow::bail!("this scene needs three hosts") };
    cluster.configure(first, r#"s/<fence_daemon/& quorum_grace="10m"/"#)?;
    let from = |host: &Host| format!("--source {}", disk::address(host.number));
    let lossy = "! --in-interface lo --protocol udp --match statistic --mode random --probability 0.35".to_owned();
    for (fault, rule, ends, cause) in [
        ("a broken path", from(second), [second, third], "do not reach each other"),
        ("lost packets", lossy, [third, third], "of its packets"),
    ] {
        let before = Lives::of(cluster)?;
        third.must(&format!("iptables --append INPUT {rule} --jump DROP"))?;
        let aside = one_steps_aside(cluster, &ends, fault)?;
        shows(aside, "belay doctor | tr -s ' \\n' ' '", cause)?;
        third.must("iptables --flush INPUT")?;
        before.go_on(cluster)?;
    }
    cluster.configure(first, r#"s/ quorum_grace="10m"//"#)?;
    cluster.lab.hosts().iter().try_for_each(|host| first.run(&format!("belay node trust {}", host.name)).map(drop))
}

/// How often a host has stepped aside since it booted.
fn absences(host: &Host) -> Result<usize> {
    Ok(host.must("journalctl -b -u belayd")?.matches(HAS_STOPPED).count())
}

/// The host that has stepped aside is fenced. After its boot, it must not push the other end out.
pub(super) fn lasts(cluster: &Cluster) -> Result<()> {
    let [first, second, _] = cluster.lab.hosts() else { anyhow::bail!("this scene needs three hosts") };
    let guests = [guest_on(cluster, first)?, guest_on(cluster, second)?];
    let drop_from =
        |host: &Host| format!("iptables --append INPUT --source {} --jump DROP", disk::address(host.number));
    expect::failovers();
    expect::alarms(&["host-unstable"]);
    // Both ends get a rule, because one of them loses its own when it is fenced.
    first.must(&drop_from(second))?;
    second.must(&drop_from(first))?;
    let aside = one_steps_aside(cluster, &[first, second], "a broken path that lasts")?;
    let (vm, stays) = (&guests[aside.number], if aside.name == first.name { second } else { first });
    let earlier = absences(stays)?;
    expect::boots(&[vm]);
    let elsewhere = || cluster.watch.running(vm).filter(|copy| copy.host != aside.name);
    until("its guest runs elsewhere", 3 * PATIENCE, elsewhere)?;
    aside.power_on()?;
    aside.wait_booted(PATIENCE)?;
    until("it has tried twice since its boot", PATIENCE, || absences(aside).ok().filter(|count| *count >= 2))?;
    ensure!(absences(stays)? == earlier && cluster.fenced() == 1, "{} is affected too", stays.name);
    stays.must("iptables --flush INPUT")?;
    aside.must("systemctl start corosync")?;
    settled(cluster)
}
