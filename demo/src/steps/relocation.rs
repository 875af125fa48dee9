//! Step five: an administrator moves a VM.

use super::Demo;
use crate::report::millis;
use crate::screen::seconds;
use crate::waiting::until;
use anyhow::{Context, Result};
use belay_proto::NodeId;
use std::time::Instant;

pub(super) const ABOUT: &str = "An administrator moves web1 to another host: belayd stops it here and starts it there. (A \
    live migration does not stop the guest, but needs a libvirtd on each host, which the demo does not have.)";

const VM: &str = "web1";

pub(super) fn on_request(demo: &mut Demo) -> Result<()> {
    let from = super::start::owner(demo, 1, VM)?;
    let seen = demo.sampler.seen();
    let hosts = demo.run.hosts();
    // The target is the other host with the fewest VMs, which is the one that just came back.
    let to = hosts.iter().filter(|host| host.id != from).min_by_key(|host| seen.on_host(host.id).len());
    let to = to.context("no other host")?;
    let epoch = demo.epoch(1, VM)?;
    demo.screen.event(&format!("{VM} runs on node{from}"));
    let start = Instant::now();
    demo.show_success(1, &["clusvcadm", "-r", &format!("vm:{VM}"), "-m", &to.name])?;
    until("web1 to run on the other host", || {
        Ok(demo.running(1, VM, epoch)?.filter(|copy| NodeId(copy.host) == NodeId(to.id)))
    })?;
    let took = start.elapsed();
    demo.report.relocation_ms = millis(took);
    demo.screen.event(&format!("{VM} runs on {}, {} after the request", to.name, seconds(took)));
    Ok(())
}
