//! Pings other hosts and reads their power status from their fence devices, before an administrator overrides quorum.
//!
//! The command does this itself, because the daemon runs no fence agent without quorum, and may be stopped. It never
//! changes a host's power. An answer shows that a host is running, but silence proves nothing: the host may be on the
//! other side of a network partition.

use super::config::fence_agents::{self, NoStatus};
use super::config::{findings, host_file};
use super::console::{Console, Failure};
use belay_config::fence_call::Power;
use belay_config::model::{Device, Node};
use belay_config::{Cluster, Validated};
use belay_system::ping::{Echo, first_to_answer};
use belay_system::{addresses_in_time, in_parallel};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::{Duration, Instant};

/// The timeout for a fence device. It is short because VMs are down while the administrator waits, and a BMC that has
/// lost power together with its host never answers.
const DEVICE_WITHIN: Duration = Duration::from_secs(30);

enum Ping {
    Answers(IpAddr),
    Silent,
    Impossible(String),
}

/// This host's `cluster.conf`. The file is used because a cluster that has never had quorum has no active
/// configuration.
pub(crate) fn configuration(socket: &Path) -> Result<Validated, Failure> {
    let (file, text) = host_file::cluster_conf(socket)?;
    findings::valid(&file.to_string_lossy(), &text)
}

/// Pings all hosts at once and prints the results. Returns the names of those that answer.
pub(crate) fn ping(cluster: &Cluster, hosts: &[&Node], console: &mut Console) -> Result<Vec<String>, Failure> {
    let mut answering = Vec::new();
    for (name, result) in in_parallel(hosts, |host| [(host.name.clone(), ping_one(cluster, host))]) {
        console.print_now(&match &result {
            Ping::Answers(address) => format!("{name} answers ping at {address}\n"),
            Ping::Silent => format!("{name} does not answer ping\n"),
            Ping::Impossible(why) => format!("{name} cannot be pinged: {why}\n"),
        })?;
        if matches!(result, Ping::Answers(_)) {
            answering.push(name);
        }
    }
    Ok(answering)
}

fn ping_one(cluster: &Cluster, host: &Node) -> Ping {
    let names = cluster.addresses_to_ping(host);
    if names.is_empty() {
        return Ping::Impossible("its BMC may answer at the same address".to_owned());
    }
    let (mut echoes, mut obstacle) = (Vec::new(), "its name cannot be resolved".to_owned());
    for address in in_parallel(&names, |name| addresses_in_time(name)) {
        match Echo::open(SocketAddr::new(address, 0)) {
            Ok(echo) if echo.is_this_host() => obstacle = format!("{address} is an address of this host"),
            Ok(echo) => echoes.push(echo),
            Err(error) => obstacle = belay_system::describe(&error),
        }
    }
    if echoes.is_empty() {
        return Ping::Impossible(obstacle);
    }
    first_to_answer(&echoes).map_or(Ping::Silent, Ping::Answers)
}

/// Prints the power status of the hosts according to their fence devices. Returns true if each host has a fence method
/// in which all power switches report "off".
pub(crate) fn read_devices(cluster: &Cluster, hosts: &[&Node], console: &mut Console) -> Result<bool, Failure> {
    // A device may allow only one session at a time. So use one thread per device, which queries its hosts in turn.
    let devices = Vec::from_iter(
        cluster.fence_devices.values().filter(|device| device.known().has_status && !device.known().unconfirmed),
    );
    let readings = in_parallel(&devices, |device| {
        let began = Instant::now();
        let all = hosts.iter().flat_map(|host| switches(cluster, host).map(move |used| (*host, used)));
        Vec::from_iter(all.filter(|(_, used)| used.fence_device == device.name).map(|(host, used)| {
            let power = if began.elapsed() < DEVICE_WITHIN {
                fence_agents::power(device, used, &host.name, DEVICE_WITHIN)
            } else {
                Err(NoStatus::because("it took too long to answer about other hosts"))
            };
            (host.id, used, power)
        }))
    });
    let mut all_are_off = true;
    for host in hosts {
        let (name, own) = (&host.name, Vec::from_iter(readings.iter().filter(|(id, ..)| *id == host.id)));
        if own.is_empty() {
            console.print_plain(&format!("{name} has no fence device that reports its power state\n"))?;
        }
        for (_, Device { fence_device, .. }, power) in &own {
            console.print_plain(&match power {
                Ok(Power::On) => format!("{name} is ON according to {fence_device}, so it may be running VMs\n"),
                Ok(Power::Off) => format!("{name} is off according to {fence_device}\n"),
                Err(why) => format!("{name}: cannot read its fence device {fence_device}: {why}\n"),
            })?;
        }
        all_are_off &= host.methods.iter().any(|method| {
            let mut of_method = own.iter().filter(|(_, used, _)| method.devices.contains(used)).peekable();
            of_method.peek().is_some() && of_method.all(|(.., power)| *power == Ok(Power::Off))
        });
    }
    Ok(all_are_off)
}

/// The power switches in a host's fence methods. Entries with `action="on"` are skipped, because a method for two power
/// supplies may list each outlet a second time to power it on again.
fn switches<'a>(cluster: &'a Cluster, host: &'a Node) -> impl Iterator<Item = &'a Device> {
    let switches_on = |used: &Device| used.arguments.iter().any(|(key, value)| key == "action" && value == "on");
    let all = host.methods.iter().flat_map(|method| &method.devices);
    all.filter(move |used| cluster.is_power_switch(host, used) && !switches_on(used))
}
