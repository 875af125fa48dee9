//! A libvirt that hangs on one host.

use super::{PATIENCE, bring_back, run_elsewhere, shorten, vms_of};
use anyhow::{Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::until;
use std::time::Instant;

const MAIN_PID: &str = "systemctl show --value --property=MainPID libvirtd";

/// No VM waits, so the host keeps its power however long the restart takes.
pub(crate) fn is_restarted(cluster: &Cluster) -> Result<()> {
    let (host, witness) = (cluster.host("h3")?, cluster.host("h1")?);
    shorten(cluster, witness, "hypervisor_timeout", "20s")?;
    vms_of(cluster, &[host])?;
    let (guests, hung) = (cluster.processes()?, host.must(MAIN_PID)?);
    host.must(&format!("kill -STOP {hung}"))?;
    let is_new = |pid: &String| *pid != hung && pid.trim() != "0";
    until("belayd restarts libvirtd", PATIENCE * 2, || host.must(MAIN_PID).ok().filter(is_new))?;
    let answers = |status: &String| !status.contains("hypervisor-silent");
    until("the alarm ends", PATIENCE, || witness.must("belay status --json || true").ok().filter(answers))?;
    ensure!(cluster.processes()? == guests, "a guest has ended");
    Ok(())
}

/// The VMs die before Belay has noticed that, so their restarts go to the libvirt that hangs.
pub(crate) fn stays_dead(cluster: &Cluster) -> Result<()> {
    let (host, witness) = (cluster.host("h3")?, cluster.host("h1")?);
    shorten(cluster, witness, "hypervisor_timeout", "20s")?;
    let vms = vms_of(cluster, &[host])?;
    let dies = Instant::now();
    host.must(&format!(
        "pid=$({MAIN_PID}) && systemctl mask --runtime libvirtd.service && kill -STOP $pid && \
         for file in /run/libvirt/qemu/*.pid; do [ $file = /run/libvirt/qemu/driver.pid ] || kill -KILL $(cat $file); done"
    ))?;
    run_elsewhere(cluster, &vms, &[host], dies)?;
    // On a slow machine, Belay may have noticed the hang first, and had no reason to fence the host.
    if host.leader()?.is_some() {
        host.power_cut()?;
    }
    bring_back(cluster, &[host])
}
