//! `belay import`: writes a `cluster.conf` from the configuration of another cluster manager.

mod cib;
mod clones;
mod constraints;
mod depend;
mod element;
mod fencing;
mod hosts;
mod locations;
mod losses;
mod not_imported;
mod operations;
pub(crate) mod pacemaker;
mod policy;
mod relations;
mod resources;
mod rules;
mod services;
mod toposort;
mod vms;

use crate::shared::config::corosync::{present, with_present_addresses};
use crate::shared::console::{Console, Failure};
use belay_config::corosync;
use belay_system::describe;
use clap::Subcommand;
use std::collections::HashSet;
use std::fs::File;
use std::io::Read;
use std::path::PathBuf;

/// The size limit of the input. It is higher than for `cluster.conf`, because a CIB also has the status of each
/// resource on each host.
const MIB_MAX: u64 = 64;

/// Convert another cluster manager's configuration to a cluster.conf
#[derive(Debug, Subcommand)]
pub(super) enum ImportCommand {
    /// Convert a Pacemaker configuration (CIB) to a cluster.conf
    #[command(after_help = "\
The command changes nothing. It prints the new file to standard output,
including the passwords of fence devices and resources. Whatever has no
equivalent in Belay is listed on standard error, with the reason. Run the
command on a host of the cluster, because it reads corosync.conf and the
definitions of the VMs.

If a mandatory constraint or setting of a VM or service cannot be converted,
that VM or service gets autostart=\"0\". It does not start until you enable it,
and neither does anything that depends on it.

Groups, and resources other than VMs, become services. Belay adopts running VMs,
but not running services, so stop those in Pacemaker after the import.

Example:
  cibadmin --query > cib.xml && belay import pacemaker cib.xml > cluster.conf.new

Exit status: 0 the new file is valid, 1 it has an error.")]
    Pacemaker {
        /// The output of cibadmin --query or pcs cluster cib
        file: PathBuf,
    },
}

pub(super) fn run(command: &ImportCommand, console: &mut Console) -> Result<u8, Failure> {
    let ImportCommand::Pacemaker { file } = command;
    let failed = |error: &str| Failure::of(format!("cannot import {}: {error}", file.display()));
    let mut bytes = Vec::new();
    let read = File::open(file).and_then(|file| file.take((MIB_MAX << 20) + 1).read_to_end(&mut bytes));
    if read.map_err(|error| failed(&describe(&error)))? as u64 > MIB_MAX << 20 {
        return Err(failed(&format!("it is larger than {MIB_MAX} MiB. Use cibadmin --query --scope configuration")));
    }
    let text = belay_config::decode(&bytes).map_err(|error| failed(&error.to_string()))?;
    let pacemaker::Imported { conf, mut notes, resources, steps, held } =
        pacemaker::import(&text).map_err(|error| failed(&error))?;
    let (conf, present) = (with_present_addresses(&conf)?, present());
    let mut reading = belay_config::read("cluster.conf", &conf);
    reading.check_fencing(&conf, None);
    reading.refuse_new_mistakes(|| None);
    if corosync::links(&present).is_empty() {
        notes.push("the addresses of the hosts: this machine does not have the cluster's corosync.conf".to_owned());
    } else if let Some(cluster) = &reading.cluster {
        notes.extend(corosync::losses(cluster, &present, &belay_system::addresses));
    }
    console.print(&conf)?;
    print_list("not taken over", &notes, console);
    console.print_error(reading.render(false).trim_end());
    // The most important lines come last, where they stay on the screen.
    for (label, lines) in [("to do", steps), ("left behind", resources), ("does not start by itself", held)] {
        if !lines.is_empty() {
            console.print_error("");
            print_list(label, &lines, console);
        }
    }
    Ok(u8::from(reading.has_errors()))
}

/// Prints the lines without duplicates, which are common because the members of a group often lose the same setting.
fn print_list(label: &str, lines: &[String], console: &mut Console) {
    let mut seen = HashSet::new();
    for line in lines.iter().filter(|line| seen.insert(*line)) {
        console.print_error(&format!("{label}: {line}"));
    }
}
