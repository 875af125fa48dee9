//! Clusters whose release is too old for a rolling upgrade get this build. No host may be fenced or reset, and no guest
//! may be touched, even if the administrator goes from host to host all the same.

use super::{Lives, PATIENCE, boot, is_armed, shows};
use crate::witness::tie_breaker::upgrade_command;
use anyhow::{Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::suite::Suite;
use belay_lab::{Host, expect, released};
use libtest_mimic::Trial;
use std::time::Duration;

/// Longer than `daemon_grace` and the watchdog's timeout in these clusters.
const LONG: Duration = Duration::from_secs(20);

pub(super) fn tests() -> Vec<Trial> {
    let suite = |name, boot| Suite::new(name, boot).ignored().after_each(|it: &Cluster, _| it.check_guests());
    let suites = [
        suite("outdated_cluster", || boot(released::OUTDATED, 3, 10))
            .scene("all daemons are stopped, upgraded and started", documented),
        suite("outdated_rolling", || boot(released::OUTDATED, 3, 10))
            .scene("one host after the other is upgraded", |cluster| rolling(cluster, arm)),
        suite("outdated_pair", || boot(released::OUTDATED, 2, 10))
            .scene("one host of two_node after the other is upgraded", |cluster| rolling(cluster, use_two_node)),
    ];
    suites.into_iter().flat_map(Suite::tests).collect()
}

fn settled(cluster: &Cluster) -> Result<()> {
    cluster.settled(&Vec::from_iter(cluster.lab.hosts()), PATIENCE).map(drop)
}

fn arm(cluster: &Cluster) -> Result<()> {
    settled(cluster)?;
    let settings = r#"s/<fence_daemon/& watchdog="always" watchdog_timeout="10" daemon_grace="5"/"#;
    cluster.configure(cluster.host("h1")?, settings)?;
    cluster.lab.hosts().iter().try_for_each(|host| is_armed(host, "10s"))
}

fn use_two_node(cluster: &Cluster) -> Result<()> {
    super::take_over_corosync(cluster)?;
    let settings = r#"s,<clusternodes>,<cman two_node="1" expected_votes="1"/>&,; s/<fence_daemon/& daemon_grace="5"/"#;
    cluster.configure(cluster.host("h1")?, settings)?;
    shows(cluster.host("h2")?, "corosync-quorumtool -s", "2Node")
}

fn alarms(host: &Host, text: &str) -> Result<()> {
    shows(host, "belay status; true", text)
}

/// The steps of `UPGRADING.md`. The daemon that stopped last, without quorum, starts long after the others.
fn documented(cluster: &Cluster) -> Result<()> {
    expect::alarms(&["host-needs-upgrade", "no-quorum", "too-few-daemons"]);
    arm(cluster)?;
    let (hosts, install) = (cluster.lab.hosts(), upgrade_command(cluster)?);
    hosts[0].must("belay freeze vm:web2")?;
    let before = Lives::of(cluster)?;
    for command in ["systemctl stop belayd", &install] {
        hosts.iter().try_for_each(|host| host.must(command).map(drop))?;
    }
    hosts[..2].iter().try_for_each(|host| host.must("systemctl start belayd").map(drop))?;
    alarms(&hosts[0], "install this version and start belayd on h3")?;
    std::thread::sleep(LONG);
    hosts[2].must("systemctl start belayd")?;
    is_upgraded(cluster, &before)?;
    shows(&hosts[2], "belay vm list", "frozen")
}

fn rolling(cluster: &Cluster, set_up: fn(&Cluster) -> Result<()>) -> Result<()> {
    expect::alarms(&["host-left-out", "host-needs-upgrade", "no-quorum", "too-few-daemons"]);
    set_up(cluster)?;
    let (before, install) = (Lives::of(cluster)?, upgrade_command(cluster)?);
    let Some((last, others)) = cluster.lab.hosts().split_last() else { return Ok(()) };
    others[0].must(&install)?;
    alarms(&others[0], "Upgrade the other hosts too")?;
    // The cluster would lose sight of a VM that migrated there. The hook learns this with the daemon's next heartbeat.
    shows(&others[0], "belay-libvirt-hook web2 migrate 2>&1; true", "takes no part")?;
    std::thread::sleep(LONG);
    // From here on, a round may leave out either the old hosts or the new ones.
    for host in &others[1..] {
        host.must(&install)?;
        std::thread::sleep(LONG);
    }
    last.must("systemctl stop belayd")?;
    if let [first] = others {
        alarms(first, &format!("start belayd on {}", last.name))?;
    }
    std::thread::sleep(LONG);
    last.must(&format!("{install} && systemctl start belayd"))?;
    is_upgraded(cluster, &before)
}

fn is_upgraded(cluster: &Cluster, before: &Lives) -> Result<()> {
    for host in cluster.lab.hosts() {
        shows(host, super::EVENTS, "all hosts are upgraded")?;
        host.must("test -s /var/lib/belay/belay.db.protocol-12")?;
    }
    settled(cluster)?;
    let now = Lives::of(cluster)?;
    ensure!(now == *before, "a host or a guest has restarted: {before:?}, now {now:?}");
    ensure!(cluster.fenced() == 0, "a host was fenced");
    Ok(())
}
