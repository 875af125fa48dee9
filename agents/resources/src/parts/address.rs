//! A virtual IP address on an interface.

use super::actions::{Actions, StopContext};
use crate::host::events::Topic;
use crate::host::neighbours;
use crate::host::network::{Assigned, Network};
use crate::host::program::Runner;
use crate::log;
use crate::step::StepResult;
use belay_proto::text::command;
use belay_proto::tree::{self, Claim};
use serde::{Deserialize, Serialize};
use std::fs;
use std::net::IpAddr;

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Address {
    address: IpAddr,
    prefix: u8,
    interface: String,
    monitor_link: bool,
}

impl Address {
    /// Chooses the interface for an address. Among those whose subnet contains it, prefers one with a link, and then
    /// the longest prefix.
    pub(crate) fn place(wanted: &tree::Address) -> StepResult<Self> {
        Self::place_in(wanted, &Network::read()?)
    }

    fn place_in(wanted: &tree::Address, network: &Network) -> StepResult<Self> {
        let tree::Address { address, monitor_link, .. } = *wanted;
        let is_allowed = |name: &String| wanted.interface.as_ref().is_none_or(|wanted| wanted == name);
        let has_link = |name: &str| network.interface(name).is_some_and(|interface| interface.has_link);
        let fitting = network.addresses.iter().filter(|it| it.contains(address) && is_allowed(&it.interface));
        // `max_by_key` returns the last of equal candidates, so reverse them to get the first.
        let best = fitting.rev().max_by_key(|it| (has_link(&it.interface), it.prefix));
        let interface = wanted.interface.clone().or_else(|| best.map(|it| it.interface.clone())).ok_or_else(|| {
            format!("no interface is in the network of {address}; give one an address there, or name the interface")
        })?;
        if network.interface(&interface).is_none() {
            return Err(format!("the interface {interface} for {address} does not exist; create it, or name another"));
        }
        let host_prefix = if address.is_ipv4() { 32 } else { 128 };
        let prefix = wanted.prefix.or(best.map(|it| it.prefix)).unwrap_or(host_prefix);
        Ok(Self { address, prefix, interface, monitor_link })
    }

    fn ensure_link(&self, network: &Network) -> StepResult {
        if self.monitor_link && !network.interface(&self.interface).is_some_and(|interface| interface.has_link) {
            return Err(format!("{} has no link; check its cable and its switch", self.interface));
        }
        Ok(())
    }
}

impl Actions for Address {
    fn identity(&self) -> String {
        format!("address {}", self.address)
    }

    fn ensure_startable(&self, _runner: &Runner) -> StepResult {
        let (address, network) = (self.address, Network::read()?);
        if let Some(found) = network.find(address).next() {
            return Err(format!("{address} is on {} already, and Belay did not add it; remove it", found.interface));
        }
        self.ensure_link(&network)?;
        let Some(interface) = network.interface(&self.interface) else { return Ok(()) };
        match neighbours::owner(interface, address) {
            Ok(None) => Ok(()),
            Ok(Some(mac)) => Err(format!(
                "the machine with the MAC address {mac} is already using {address}; remove the address from that \
                 machine"
            )),
            Err(error) => {
                Err(format!("cannot check on {} whether another machine is using {address}: {error}", self.interface))
            }
        }
    }

    fn start(&self, runner: &Runner) -> StepResult {
        let with_prefix = format!("{}/{}", self.address, self.prefix);
        let mut words = vec!["ip", "address", "add", &with_prefix, "dev", &self.interface];
        if self.address.is_ipv6() {
            // `nodad`, because `ensure_startable` has already checked for duplicates. `preferred_lft 0` marks the
            // address as deprecated, so that the host's own connections do not use a source address that can move away.
            words.extend(["nodad", "preferred_lft", "0"]);
        }
        runner.output(&words)?;
        if let Some(Err(error)) =
            Network::read()?.interface(&self.interface).map(|it| neighbours::announce(it, self.address))
        {
            log::warn(format_args!("cannot announce {} on {}: {error}", self.address, self.interface));
        }
        Ok(())
    }

    fn stop(&self, runner: &Runner, _context: StopContext) -> StepResult {
        let network = Network::read()?;
        network.find(self.address).try_for_each(|assigned| remove(assigned, &network, runner))
    }

    fn ensure_gone(&self, _runner: &Runner, _context: StopContext) -> StepResult {
        ensure_absent(self.address)
    }

    fn quick_check(&self, _runner: &Runner) -> StepResult {
        let network = Network::read()?;
        if !network.find(self.address).any(|found| found.interface == self.interface) {
            return Err(format!("{} is no longer on {}", self.address, self.interface));
        }
        self.ensure_link(&network)
    }

    fn topic(&self) -> Option<Topic> {
        Some(Topic::Network)
    }

    fn claim(&self) -> Option<Claim> {
        Some(Claim::Address(self.address))
    }
}

/// Whether the address has no usable interface. That includes the case that no interface is in its subnet, because a
/// network manager may remove the host's own address when the link goes down.
pub(crate) fn lacks_link(wanted: &tree::Address, network: &Network) -> bool {
    Address::place_in(wanted, network).and_then(|address| address.ensure_link(network)).is_err()
}

pub(super) fn ensure_absent(address: IpAddr) -> StepResult {
    match Network::read()?.find(address).next() {
        Some(Assigned { prefix, interface, .. }) => {
            let fix = command(&["ip", "address", "del", &format!("{address}/{prefix}"), "dev", interface]);
            Err(format!("{address} is still on {interface}; run: {fix}"))
        }
        None => Ok(()),
    }
}

fn remove(assigned: &Assigned, network: &Network, runner: &Runner) -> StepResult {
    let Assigned { address, prefix, interface } = assigned;
    let is_alike = |it: &&Assigned| it.interface == *interface && it.prefix == *prefix && assigned.contains(it.address);
    let alike: Vec<_> = network.addresses.iter().filter(is_alike).collect();
    // Removing the primary IPv4 address of a subnet also removes all secondary ones, unless `promote_secondaries` is
    // set. The setting is not restored afterwards, since another service may be removing its address at the same time.
    if address.is_ipv4() && alike.len() > 1 {
        let setting = format!("/proc/sys/net/ipv4/conf/{interface}/promote_secondaries");
        let promotes =
            fs::read_to_string(&setting).is_ok_and(|it| it.trim() == "1") || fs::write(&setting, "1").is_ok();
        if !promotes && alike.first().is_some_and(|first| first.address == *address) {
            return Err(format!(
                "removing {address} would also remove other addresses, because {setting} cannot be set"
            ));
        }
    }
    runner.output(&["ip", "address", "del", &format!("{address}/{prefix}"), "dev", interface]).map(drop)
}
