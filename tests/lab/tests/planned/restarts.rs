//! Restarts of daemons. They must not touch any VM.

use super::{PATIENCE, settled};
use anyhow::{Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::{Host, until};

pub(crate) fn corosync_on_one_host(cluster: &Cluster) -> Result<()> {
    let host = &cluster.lab.hosts()[0];
    let daemon = Cluster::daemon(host)?;
    restart(cluster, &[host], &["corosync"])?;
    ensure!(Cluster::daemon(host)? == daemon, "belayd was restarted with corosync");
    Ok(())
}

pub(crate) fn everywhere(cluster: &Cluster, units: &[&str]) -> Result<()> {
    restart(cluster, &cluster.lab.hosts().iter().collect::<Vec<_>>(), units)
}

pub(crate) fn agents(cluster: &Cluster) -> Result<()> {
    let before = cluster.processes()?;
    for host in cluster.lab.hosts() {
        host.must("pkill -KILL -f ^/usr/libexec/belay/belay-agent-libvirt")?;
    }
    settled(cluster)?;
    ensure!(cluster.processes()? == before, "a VM was moved or started again");
    Ok(())
}

fn restart(cluster: &Cluster, hosts: &[&Host], units: &[&str]) -> Result<()> {
    let before = cluster.processes()?;
    let mut expected = Vec::new();
    for host in hosts {
        for unit in units {
            expected.push((*host, *unit, main_pid(host, unit)?));
        }
    }
    for host in hosts {
        host.must(&format!("systemctl --no-block restart {}", units.join(" ")))?;
    }
    for (host, unit, old) in expected {
        let restarted = || main_pid(host, unit).ok().filter(|pid| *pid != old && pid != "0");
        until(&format!("{unit} is restarted on {}", host.name), PATIENCE, restarted)?;
    }
    settled(cluster)?;
    ensure!(cluster.processes()? == before, "a VM was moved or started again");
    Ok(())
}

fn main_pid(host: &Host, unit: &str) -> Result<String> {
    Ok(host.must(&format!("systemctl show --property=MainPID --value {unit}"))?.trim().to_owned())
}
