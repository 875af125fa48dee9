//! `belayd.service` raises the priority of the main loop, which renews the watchdog's lease, and of nothing else.

use anyhow::{Result, ensure};
use belay_lab::cluster::Cluster;
use std::collections::BTreeSet;

pub(crate) fn only_of_the_main_loop(cluster: &Cluster) -> Result<()> {
    let host = &cluster.lab.hosts()[0];
    let pid = host.must("systemctl show --value --property MainPID belayd")?;
    let pid = pid.trim();
    // The id of the main thread is that of its process.
    let threads = "ps -L -o tid=,ni= -p";
    for (whose, command, expected) in [
        ("the main thread", format!("{threads} {pid} | awk '$1 == {pid} {{ print $2 }}'"), "-10"),
        ("the other threads", format!("{threads} {pid} | awk '$1 != {pid} {{ print $2 }}'"), "0"),
        ("the child processes", format!("ps -o ni= --ppid {pid}"), "0"),
    ] {
        let printed = host.must(&command)?;
        let values = BTreeSet::from_iter(printed.split_whitespace());
        ensure!(values == BTreeSet::from([expected]), "the nice values of {whose} of belayd are {values:?}");
    }
    Ok(())
}
