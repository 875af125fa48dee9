//! Storage that hangs on one host, while the others can use it.

use super::{bring_back, run_elsewhere, settled, vms_of};
use anyhow::Result;
use belay_lab::cluster::Cluster;
use std::time::Instant;

pub(crate) fn hangs_on_one_host(cluster: &Cluster) -> Result<()> {
    let (host, witness) = (cluster.host("h5")?, cluster.host("h1")?);
    cluster.configure(witness, "s/<fence_daemon /&storage_timeout=\"5s\" /")?;
    settled(cluster)?;
    let vms = vms_of(cluster, &[host])?;
    let hangs = Instant::now();
    host.hang_storage(true)?;
    run_elsewhere(cluster, &vms, &[host], hangs)?;
    bring_back(cluster, &[host])
}
