//! Monitors the networks that guests use, and repairs their tap devices.
//!
//! Each network has three independent probes:
//!
//! * the carrier of the physical ports below its bridge (`links`);
//! * beacons that the hosts send each other (`beacons`);
//! * ARP requests to its gateway (`gateway`).
//!
//! `watched` combines them into a report for each network, and `taps` reattaches tap devices that have dropped out of
//! their bridge. `carrier` checks the ports under corosync's links.
//!
//! A single thread does all this. It wakes when netlink reports a change of a link or route, and for each round of
//! probes. The cost of a round does not depend on the number of VMs.

mod beacons;
mod carrier;
mod gateway;
mod libvirt;
mod links;
mod taps;
#[cfg(test)]
mod tests;
mod watched;
mod wire;

use super::sensor::{SharedReport, set_if_changed, spawn};
use beacons::{Members, Signer};
use belay_proto::NodeId;
use belay_proto::health::{Carrier, Network, NetworksByDomain, Watchlist};
use carrier::CorosyncLinks;
use gateway::Routes;
use libvirt::Libvirt;
use links::Links;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, recv, socket};
use std::collections::BTreeMap;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::Path;
use std::time::{Duration, Instant};
pub(super) use taps::Repairs;
use taps::Taps;
use tokio::sync::watch;
use watched::Watched;

const ROUND: Duration = Duration::from_secs(2);
/// The delay that coalesces a burst of link changes, because each refresh runs `ip`.
const GATHER_FOR: Duration = Duration::from_millis(250);
const KEY: &str = "/etc/corosync/authkey";

/// What the main loop tells the thread.
#[derive(Clone, Default)]
pub(super) struct Orders {
    pub(super) list: Watchlist,
    members: Members,
    views: u64,
}

impl Orders {
    pub(super) fn set_members(&mut self, members: impl Iterator<Item = NodeId>) {
        self.views += 1;
        self.members = members.map(|node| (node, *self.members.get(&node).unwrap_or(&self.views))).collect();
    }
}

struct Watcher {
    orders: Orders,
    libvirt: Libvirt,
    links: Links,
    links_are_stale: bool,
    /// The last error of `ip`, kept so that it is logged only once.
    error: String,
    signer: Signer,
    networks: BTreeMap<Network, Watched>,
    taps: Taps,
    corosync_links: CorosyncLinks,
    domains: watch::Sender<NetworksByDomain>,
    carrier: watch::Sender<Carrier>,
    shared_report: SharedReport,
}

pub(super) fn watch(
    cluster: &str,
    node: NodeId,
    orders: watch::Receiver<Orders>,
    repairs: Repairs,
    domains: watch::Sender<NetworksByDomain>,
    carrier: watch::Sender<Carrier>,
    shared_report: SharedReport,
) {
    let watcher = Watcher {
        orders: Orders::default(),
        libvirt: Libvirt::with_root(Path::new("/")),
        links: Links::default(),
        links_are_stale: true,
        error: String::new(),
        signer: Signer::new(cluster, node),
        networks: BTreeMap::new(),
        taps: Taps::new(repairs),
        corosync_links: CorosyncLinks::default(),
        domains,
        carrier,
        shared_report,
    };
    spawn("networks", move || match subscribe() {
        Ok(kernel) => watcher.run(orders, &kernel),
        Err(error) => tracing::error!("cannot watch the guests' networks: {error}"),
    });
}

impl Watcher {
    fn run(mut self, mut orders: watch::Receiver<Orders>, kernel: &OwnedFd) {
        let mut round = Instant::now();
        self.libvirt.refresh();
        self.domains.send_replace(self.libvirt.networks());
        while let Ok(has_orders) = orders.has_changed() {
            if has_orders {
                self.orders = orders.borrow_and_update().clone();
            }
            self.corosync_links.watch(&self.orders.list.corosync_links);
            // `|` does not short-circuit, so both refreshes always run.
            if has_orders | self.libvirt.refresh() | self.refresh_links() {
                self.review(Instant::now());
            }
            let now = Instant::now();
            if now >= round {
                round = now + ROUND;
                self.round();
            }
            let networks = self.networks.values_mut().filter_map(|watched| watched.report(now)).collect();
            self.shared_report.set(|report| &mut report.networks, networks);
            self.shared_report.set(|report| &mut report.loose_taps, self.taps.repair(now));
            let due = self.networks.values().filter_map(Watched::due).chain(self.taps.due(now));
            self.links_are_stale |= wait(kernel, due.fold(round, Instant::min));
        }
    }

    /// Rereads the links if they are stale and any network is watched, and returns whether it did. After an error, the
    /// previous links are kept.
    fn refresh_links(&mut self) -> bool {
        let list = &self.orders.list;
        if !self.links_are_stale || list.networks.is_empty() && list.corosync_links.is_empty() {
            return false;
        }
        match Links::read() {
            Ok(links) => (self.links, self.links_are_stale) = (links, false),
            Err(error) if set_if_changed(&mut self.error, error.to_string()) => {
                tracing::warn!("cannot list the network devices: {error}");
            }
            Err(_) => {}
        }
        !self.links_are_stale
    }

    fn review(&mut self, now: Instant) {
        let (list, domains) = (&self.orders.list, self.libvirt.networks());
        self.domains.send_if_modified(|told| set_if_changed(told, domains));
        self.networks.retain(|network, _| list.networks.contains_key(network));
        let may_touch = |domain: &str| !self.links_are_stale && list.guests.contains(domain);
        self.taps.review(self.libvirt.interfaces(), may_touch, &self.links, now);
        if self.links_are_stale {
            return;
        }
        let routes = Routes::read();
        for (network, gateway) in &list.networks {
            let watched = self.networks.entry(network.clone()).or_insert_with(|| Watched::new(network.clone()));
            watched.review(&self.libvirt.devices(network), *gateway, &self.links, &routes, now);
        }
        let own = Vec::from_iter(belay_system::address::on_interfaces());
        let carrier = match self.corosync_links.are_down(&own, &self.links) {
            _ if self.networks.values().any(Watched::has_no_carrier) => Carrier::LostForGuests,
            true => Carrier::LostForCorosync,
            false => Carrier::Present,
        };
        self.carrier.send_if_modified(|told| set_if_changed(told, carrier));
    }

    fn round(&mut self) {
        if self.networks.is_empty() {
            return;
        }
        // Read the key in each round, because `belay renew` can replace it at any time.
        self.signer.begin_round(&std::fs::read(KEY).unwrap_or_default());
        for watched in self.networks.values_mut() {
            watched.round(&self.signer, &self.orders.members, |mac| {
                self.libvirt.interfaces().any(|(_, it)| it.mac == mac)
            });
        }
    }
}

fn subscribe() -> nix::Result<OwnedFd> {
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let kernel = socket(AddressFamily::Netlink, SockType::Raw, flags, SockProtocol::NetlinkRoute)?;
    bind(kernel.as_raw_fd(), &NetlinkAddr::new(0, (libc::RTMGRP_LINK | libc::RTMGRP_IPV4_ROUTE) as u32))?;
    Ok(kernel)
}

/// Waits for a netlink notification or the deadline, and returns whether a link or route has changed.
fn wait(kernel: &OwnedFd, until: Instant) -> bool {
    let left = until.saturating_duration_since(Instant::now()) + Duration::from_millis(1);
    let timeout = PollTimeout::try_from(left).unwrap_or(PollTimeout::MAX);
    let has_changed = poll(&mut [PollFd::new(kernel.as_fd(), PollFlags::POLLIN)], timeout) == Ok(1);
    if has_changed {
        std::thread::sleep(GATHER_FOR);
        while matches!(recv(kernel.as_raw_fd(), &mut [0; 16], MsgFlags::empty()), Ok(_) | Err(nix::Error::ENOBUFS)) {}
    }
    has_changed
}
