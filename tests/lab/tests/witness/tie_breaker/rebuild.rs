//! Half of the hosts and the tie-breaker are lost for good. The others are rebuilt as
//! `docs/how-to/disaster-recovery.md` describes.

use super::{TAKE_OVER, hosts, tie_breaker_id};
use crate::witness::{PATIENCE, refuses, settled, shows};
use anyhow::{Context, Result, ensure};
use belay_lab::cluster::{Cluster, configuration};
use belay_lab::guest::SHARED;
use belay_lab::{Host, until};

/// The remaining hosts write heartbeats to the automatic witness until their daemons restart. The restore must not take
/// them for hosts of the old cluster.
pub(super) fn without_tie_breaker(cluster: &Cluster) -> Result<()> {
    settled(cluster)?;
    let (remaining @ [first, second], lost) = (hosts(cluster)?, &cluster.lab.hosts()[2..]);
    let guests = || Vec::from_iter(remaining.iter().flat_map(|host| cluster.watch.on(&host.name)).map(|copy| copy.pid));
    let before = guests();
    let tie_breaker = format!("{SHARED}/.belay-witness/{}", tie_breaker_id(first)?);
    first.must(&format!("dd if=/dev/zero of={tie_breaker} bs=1M count=5 conv=notrunc"))?;
    shows(first, "belay status", "witness-fails")?;
    lost.iter().try_for_each(Host::power_cut)?;
    shows(first, "belay status", "witness-refuses")?;
    refuses(first, TAKE_OVER, "it has been overwritten or replaced")?;

    refuses(first, "belay backup /root/last.backup", "had no quorum")?;
    for host in remaining {
        host.must("systemctl stop belayd && mv /var/lib/belay/belay.db* /root")?;
    }
    start_pair(first, second)?;
    until("the new cluster is complete", PATIENCE, || cluster.clustat(first).ok().filter(|it| it.online.len() == 2))?;
    first.must("belay restore /root/last.backup --yes")?;

    cluster.settled(&remaining, PATIENCE)?;
    let after = guests();
    ensure!(!before.is_empty() && before.iter().all(|pid| after.contains(pid)), "a guest was restarted");
    shows(first, "belay witness status", "heartbeats from h1, h2")
}

/// Configures a cluster of these two hosts without VMs, and runs the commands that `belay config corosync` prints.
fn start_pair(first: &Host, second: &Host) -> Result<()> {
    let text = configuration(&[(&first.name, "off"), (&second.name, "off")], &[])?
        .replace(r#"config_version="1">"#, r#"config_version="100"><cman two_node="1" expected_votes="1"/>"#);
    first.must(&format!("echo '{text}' >/etc/cluster/cluster.conf"))?;
    let printed = first.must("belay config corosync --yes")?;
    // The hosts have no ssh, so the archive travels through the shared storage.
    let ssh = format!(" | ssh {} ", second.name);
    let (pack, unpack) = printed.lines().find_map(|line| line.split_once(&ssh)).context("no files are copied")?;
    first.must(&format!("{pack} >{SHARED}/files.tar"))?;
    second.must(&format!("sh -c {unpack} <{SHARED}/files.tar"))?;
    first.must(printed.lines().last().context("nothing is printed")?).map(drop)
}
