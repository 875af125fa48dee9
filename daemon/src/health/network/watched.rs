//! One watched network: runs its probes, and combines their results into a report.

use super::beacons::{Beacons, Members, Signer};
use super::gateway::{ArpProbe, Gateway, Routes};
use super::links::Links;
use super::wire::{Egress, Mac, PacketSocket};
use crate::health::sensor::set_if_changed;
use belay_proto::health::{Network, NetworkReport, Uplink};
use std::io;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

const REPORT_LOSS_AFTER: Duration = Duration::from_secs(5);

pub(super) struct Watched {
    network: Network,
    uplink: Option<Uplink>,
    /// A degradation of the uplink that is not reported yet, and when it will be.
    loss: Option<(Uplink, Instant)>,
    egress: Option<Egress>,
    beacons: Beacons,
    beacon_socket: Option<PacketSocket>,
    arp_probe: Option<ArpProbe>,
    gateway: Option<(Gateway, PacketSocket)>,
    has_warned: bool,
}

impl Watched {
    pub(super) fn new(network: Network) -> Self {
        Self {
            beacons: Beacons::default(),
            network,
            uplink: None,
            loss: None,
            egress: None,
            beacon_socket: None,
            arp_probe: None,
            gateway: None,
            has_warned: false,
        }
    }

    pub(super) fn review(
        &mut self,
        devices: &[String],
        gateway: Option<Ipv4Addr>,
        links: &Links,
        routes: &Routes,
        now: Instant,
    ) {
        let (uplink, egress, arp_probe) = match devices {
            [] => (Uplink::Absent, None, None),
            [device] => {
                let vlan = self.network.vlan;
                let (egress, own) = (links.egress(device, vlan), links.host_interface(device, vlan));
                let mut arp_probe = routes.arp_probe(own, gateway);
                // The request is sent with another MAC address than the host's own in this network. Ask from 0.0.0.0,
                // or the gateway would learn the host's IP address with the wrong MAC address.
                if own.and_then(|own| links.get(own)?.mac()) != egress.map(|egress| egress.mac) {
                    arp_probe = arp_probe.map(|arp_probe| ArpProbe { sender: Ipv4Addr::UNSPECIFIED, ..arp_probe });
                }
                (links.uplink(device), egress, arp_probe)
            }
            // A pool of macvtap devices, from which libvirt chooses one for each guest, cannot be probed.
            _ => (Uplink::Hidden, None, None),
        };
        self.observe_uplink(uplink, now);
        if set_if_changed(&mut self.egress, egress) {
            (self.beacon_socket, self.gateway) = (None, None);
            self.beacons.listen_again();
        }
        if set_if_changed(&mut self.arp_probe, arp_probe) {
            self.gateway = None;
        }
    }

    /// Debounces the uplink's state: an improvement is reported at once, and a degradation only after it has lasted for
    /// `REPORT_LOSS_AFTER`.
    pub(super) fn observe_uplink(&mut self, uplink: Uplink, now: Instant) {
        let badness = |uplink: &Uplink| match uplink {
            Uplink::Hidden => 0,
            Uplink::Up { lost } => lost.len(),
            Uplink::Absent | Uplink::Down { .. } => usize::MAX,
        };
        if badness(&uplink) <= self.uplink.as_ref().map_or(0, badness) {
            (self.uplink, self.loss) = (Some(uplink), None);
            return;
        }
        let ongoing_loss = self.loss.take().filter(|(before, _)| badness(&uplink) <= badness(before));
        self.loss = Some((uplink, ongoing_loss.map_or(now + REPORT_LOSS_AFTER, |(_, due)| due)));
    }

    /// Whether the uplink is down at present, even if that is not reported yet.
    pub(super) fn has_no_carrier(&self) -> bool {
        let present = self.loss.as_ref().map(|(uplink, _)| uplink).or(self.uplink.as_ref());
        matches!(present, Some(Uplink::Down { .. }))
    }

    pub(super) fn due(&self) -> Option<Instant> {
        self.loss.as_ref().map(|(_, due)| *due)
    }

    pub(super) fn round(&mut self, signer: &Signer, members: &Members, is_guest: impl Fn(Mac) -> bool) {
        let Some(egress) = self.egress else { return };
        let label = signer.label(&self.network);
        if let Err(error) = self.open(egress, label)
            && set_if_changed(&mut self.has_warned, true)
        {
            tracing::warn!("cannot send beacons on {}: {error}", self.network);
        }
        if let Some(wire) = &self.beacon_socket {
            let (beacon, targets) = self.beacons.round(&wire.receive(), signer, label, egress.mac, members);
            targets.into_iter().for_each(|target| wire.send(target, &beacon));
        }
        if let (Some((gateway, wire)), Some(arp_probe)) = (&mut self.gateway, self.arp_probe) {
            wire.send(gateway.round(&wire.receive(), is_guest), &arp_probe.request(egress.mac));
        }
    }

    fn open(&mut self, egress: Egress, label: [u8; 4]) -> io::Result<()> {
        if self.beacon_socket.is_none() {
            self.beacon_socket = Some(Beacons::open(egress, label)?);
        }
        if let (None, Some(arp_probe)) = (&self.gateway, self.arp_probe) {
            self.gateway = Some((Gateway::default(), arp_probe.open(egress)?));
        }
        Ok(())
    }

    pub(super) fn report(&mut self, now: Instant) -> Option<NetworkReport> {
        if let Some((uplink, _)) = self.loss.take_if(|(_, due)| now >= *due) {
            self.uplink = Some(uplink);
        }
        Some(NetworkReport {
            network: self.network.clone(),
            uplink: self.uplink.clone()?,
            hears: self.beacon_socket.as_ref().and(self.beacons.hears()),
            gateway_answers: self.gateway.as_ref().and_then(|(gateway, _)| gateway.answers()),
        })
    }
}
