//! A libvirt that hangs on one host.

use super::{PATIENCE, bring_back, causes, run_elsewhere, shorten, vms_of};
use anyhow::{Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::{expect, until};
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

/// libvirt hangs while it restarts a killed VM. It could still complete that start, so only fencing lets the VM run
/// elsewhere.
///
/// A hook of libvirt stops libvirtd in the middle of the start. If libvirtd hung earlier, Belay might notice that
/// first, start the VM on another host, and have no reason to fence.
pub(crate) fn stays_dead(cluster: &Cluster) -> Result<()> {
    let (host, witness) = (cluster.host("h3")?, cluster.host("h1")?);
    shorten(cluster, witness, "hypervisor_timeout", "20s")?;
    let vms = vms_of(cluster, &[host])?;
    let hook =
        format!(r#"case "$1 $2" in web*prepare) rm -f "$0"; kill -STOP {} ;; esac"#, host.must(MAIN_PID)?.trim());
    host.must(&format!("printf '%s\\n' '#!/bin/sh' '{hook}' | install /dev/stdin /etc/libvirt/hooks/qemu.d/hang"))?;
    host.must("systemctl mask --runtime libvirtd.service")?;
    expect::crashes(&vms);
    let dies = Instant::now();
    let kill = "kill -KILL $(awk 1 /run/libvirt/qemu/web*.pid)";
    causes(witness, "h3 gives up, and has to be fenced", || host.must(kill).map(drop))?;
    run_elsewhere(cluster, &vms, &[host], dies)?;
    let was_fenced = cluster.lab.bmc(&host.name).iter().any(|call| call.at > dies && call.request == "set power 0");
    ensure!(was_fenced && host.leader()?.is_none(), "its VMs run elsewhere, but h3 was not fenced");
    bring_back(cluster, &[host])
}
