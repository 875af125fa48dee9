//! `belay load`: the measured CPU and memory use of the hosts and their VMs.

use crate::shared::client::status_at;
use crate::shared::console::{Console, Failure, plain};
use crate::shared::daemon::connect_and_warn;
use crate::shared::load::{HostLoad, INTERVAL, Meter};
use crate::shared::tables::{mib, percent, widest};
use clap::Args;
use std::fmt::Write;
use std::path::Path;
use std::sync::mpsc;
use std::time::Instant;

/// Measure the CPU and memory use of the hosts and their VMs
#[derive(Debug, Args)]
#[command(after_help = "\
The command asks libvirt on each online host, through the address that
migrations use. Only root can measure other hosts. The CPU use of a host is a
share of all its CPUs. That of a VM is a share of one CPU, as in top(1), and its
memory is what its QEMU process occupies on the host, without huge pages.

Each host is printed as soon as it has answered, with --json as one line.

Examples:
  belay load
  belay load --follow --json

Exit status: 0 all online hosts were measured; 1 one of them was not.")]
pub(super) struct Load {
    /// Measure again every three seconds
    #[arg(long, short)]
    follow: bool,
}

pub(super) fn run(socket: &Path, options: &Load, console: &mut Console) -> Result<u8, Failure> {
    let (_, mut status) = connect_and_warn(socket, console)?;
    let (mut meter, (sender, loads)) = (Meter::default(), mpsc::channel());
    let report = move |load| drop(sender.send(load));
    if !options.follow {
        meter.measure(socket, &status, &report);
        let mut exit_status = 0;
        for load in loads.iter().take(status.members.iter().filter(|host| host.online).count()) {
            exit_status |= u8::from(load.error.is_some());
            print(&load, console)?;
        }
        return Ok(exit_status);
    }
    loop {
        meter.measure(socket, &status, &report);
        let next = Instant::now() + INTERVAL;
        while let Ok(load) = loads.recv_timeout(next.saturating_duration_since(Instant::now())) {
            print(&load, console)?;
        }
        // libvirt answers while belayd restarts, too.
        status = status_at(socket).unwrap_or(status);
    }
}

fn print(load: &HostLoad, console: &mut Console) -> Result<(), Failure> {
    console.print_result(load, |load, _| plain(&table(load)))?;
    Ok(console.out.flush()?)
}

fn table(load: &HostLoad) -> String {
    let HostLoad { host, error, cpu_percent, used_mib, memory_mib, vms } = load;
    if let Some(error) = error {
        return format!("{host}: not measured: {error}\n");
    }
    let mut out = format!("{host}: CPU {}, memory {} of {}\n", percent(*cpu_percent), mib(*used_mib), mib(*memory_mib));
    let width = widest(vms.keys().map(String::as_str));
    for (name, vm) in vms {
        let _ = writeln!(out, "  {name:width$}  {:>6}  {:>9}", percent(vm.cpu_percent), mib(vm.used_mib));
    }
    out
}
