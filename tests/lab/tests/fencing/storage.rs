//! Storage that hangs or fails on one host, while the others can use it.

use super::{bring_back, causes, run_elsewhere, shorten, vms_of};
use anyhow::{Result, ensure};
use belay_lab::cluster::Cluster;
use std::time::Instant;

pub(crate) fn fails_on_one_host(cluster: &Cluster) -> Result<()> {
    let (host, witness) = (cluster.host("h4")?, cluster.host("h1")?);
    shorten(cluster, witness, "storage_timeout", "5s")?;
    let vms = vms_of(cluster, &[host])?;
    let fails = Instant::now();
    let reason = causes(witness, "h4 gives up its VMs", || host.fail_storage())?;
    ensure!(reason.contains("Transport endpoint is not connected") || reason.contains("connection abort"), "{reason}");
    run_elsewhere(cluster, &vms, &[host], fails)?;
    bring_back(cluster, &[host])
}

pub(crate) fn hangs_on_one_host(cluster: &Cluster) -> Result<()> {
    let (host, witness) = (cluster.host("h5")?, cluster.host("h1")?);
    shorten(cluster, witness, "storage_timeout", "5s")?;
    let vms = vms_of(cluster, &[host])?;
    let hangs = Instant::now();
    host.hang_storage(true)?;
    run_elsewhere(cluster, &vms, &[host], hangs)?;
    bring_back(cluster, &[host])
}
