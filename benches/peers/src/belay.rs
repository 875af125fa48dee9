//! Belay on the hosts, as its guide says.

use crate::site::{Fencing, HOSTS, PATIENCE};
use anyhow::{Result, ensure};
use belay_lab::clustat::Report;
use belay_lab::{Guest, Host, cluster, disk, until};
use std::path::Path;

/// `belayd` and everything that it starts.
pub(crate) const SERVICE: &str = "belayd";

/// The lab's `cluster.conf`. All VMs prefer the first host.
pub(crate) fn configuration(guests: &[Guest], fencing: Fencing) -> Result<String> {
    let guests: Vec<Guest> = guests.iter().map(|guest| Guest { attributes: "domain=\"home\"", ..*guest }).collect();
    let mut text = cluster::configuration(&HOSTS.map(|host| (host, "off")), &guests)?;
    if fencing == Fencing::Watchdog {
        for name in ["fence", "fencedevices"] {
            text = text.replace(&format!("<{name}>"), "<!--").replace(&format!("</{name}>"), "-->");
        }
    }
    let domain = format!(
        "  <rm>\n    <failoverdomains><failoverdomain name=\"home\" ordered=\"1\">\n      \
         <failoverdomainnode name=\"{}\" priority=\"1\"/></failoverdomain></failoverdomains>\n",
        HOSTS[0]
    );
    let changed = text.replace("  <rm>\n", &domain);
    ensure!(changed != text, "the lab's configuration has no <rm>");
    Ok(changed)
}

/// Installs a build on a host's disk.
pub(crate) fn install(root: &Path, build: &str, settings: &str) -> Result<()> {
    // systemd opens the device for a reboot, and would wait for ever for a pipe without a reader.
    let device = "[Unit]\nBefore=belayd.service\n[Service]\nExecStartPre=/usr/bin/mkfifo /dev/watchdog\n\
                  ExecStart=/bin/sh -c 'exec cat <>/dev/watchdog >/dev/null'\nExecStopPost=/bin/rm /dev/watchdog\n";
    disk::put(root, "usr/lib/systemd/system/stand-in.service", device)?;
    disk::enable(root, "stand-in.service", "multi-user.target")?;
    cluster::set_up(root, build, settings)
}

/// Waits until the others rely on the watchdog of the first host.
pub(crate) fn wait_until_armed(host: &Host) -> Result<()> {
    let says = format!("{} resets itself", HOSTS[0]);
    until(&says, PATIENCE, || host.run("belay events --last 1000").ok()?.stdout.contains(&says).then_some(())).map(drop)
}

/// A round of checks follows the first start of the VMs. The doctor ends after it, with or without a problem.
pub(crate) fn wait_for_checks(host: &Host) -> Result<()> {
    host.run_within("belay doctor --wait 5m", PATIENCE).map(drop)
}

/// Resets the counts of restarts and crashes, so that Belay neither moves nor delays VMs that a benchmark kills again
/// and again.
pub(crate) fn forget_crashes(host: &Host, vms: &[String]) -> Result<()> {
    let cycle = |vm| host.must(&format!("belay disable vm:{vm} && belay enable vm:{vm}")).map(drop);
    vms.iter().try_for_each(cycle)
}

/// Whether all hosts are members and all VMs are started.
pub(crate) fn rests(host: &Host, vms: &[String]) -> bool {
    let Ok(output) = host.run("clustat") else { return false };
    let report = Report::read(&output.stdout);
    report.online.len() == HOSTS.len() && vms.iter().all(|vm| report.owner_of_started(vm) == Some(HOSTS[0]))
}
