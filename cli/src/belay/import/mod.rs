//! `belay import`: writes a `cluster.conf` from the configuration of another cluster manager.

mod cib;
mod constraints;
mod element;
mod fencing;
mod not_imported;
mod operations;
mod pacemaker;
mod resources;
mod services;

use crate::shared::client::describe;
use crate::shared::config::corosync::{present, with_present_addresses};
use crate::shared::console::{Console, Failure};
use belay_config::corosync;
use clap::Subcommand;
use std::path::PathBuf;

/// Write a cluster.conf from the configuration of another cluster manager
#[derive(Debug, Subcommand)]
pub(super) enum ImportCommand {
    /// Write a cluster.conf from the configuration of Pacemaker
    #[command(after_help = "\
Nothing is changed. The new file goes to standard output, with the passwords of the
fence devices and resources. What has no equivalent goes to standard error, with the
reason. Run this on a host of the cluster, where corosync.conf and the definitions of
the VMs are.

Groups and other resources become services. Belay adopts running VMs, but no running
services: after the import, stop those in Pacemaker.

Example:
  cibadmin --query > cib.xml && belay import pacemaker cib.xml > cluster.conf.new

Exit status: 0 Belay accepts the new file, 1 it has an error.")]
    Pacemaker {
        /// The output of cibadmin --query or pcs cluster cib
        file: PathBuf,
    },
}

pub(super) fn run(command: &ImportCommand, console: &mut Console) -> Result<u8, Failure> {
    let ImportCommand::Pacemaker { file } = command;
    let failed = |error: &str| Failure::of(format!("cannot import {}: {error}", file.display()));
    let bytes = std::fs::read(file).map_err(|error| failed(&describe(&error)))?;
    let text = belay_config::decode(&bytes).map_err(|error| failed(&error.to_string()))?;
    let pacemaker::Imported { conf, mut left_out, advice } =
        pacemaker::import(&text).map_err(|error| failed(&error))?;
    let (conf, present) = (with_present_addresses(&conf)?, present());
    let mut reading = belay_config::read("cluster.conf", &conf);
    reading.check_fencing(&conf, None);
    reading.refuse_new_mistakes(|| None);
    if corosync::links(&present).is_empty() {
        left_out.push("the addresses of the hosts: this machine does not have the cluster's corosync.conf".to_owned());
    } else if let Some(cluster) = &reading.cluster {
        left_out.extend(corosync::losses(cluster, &present, &belay_system::addresses));
    }
    console.print(&conf)?;
    for what in left_out {
        console.print_error(&format!("not taken over: {what}"));
    }
    console.print_error(reading.render(false).trim_end());
    if let Some(advice) = advice {
        console.print_error(&advice);
    }
    Ok(u8::from(reading.has_errors()))
}
