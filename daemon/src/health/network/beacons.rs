//! Beacons tell which hosts this one hears on a network.
//!
//! | bytes | |
//! |---|---|
//! | 4 | the label: a hash of the format, the cluster's name and the network |
//! | 4 | the sender's node id |
//! | 8 | its counter |
//! | 1 | 1 if it hears no host, and asks for broadcasts |
//! | 16 | HMAC-SHA256 of its MAC address and the bytes above |
//!
//! A broadcast wakes every guest. So hosts that know each other's addresses send to those.

use super::wire::{BROADCAST, Mac, Received, Way, Wire};
use super::{Members, SILENT_ROUNDS};
use belay_proto::NodeId;
use belay_proto::health::{Network, NetworkKind};
use hmac::{Hmac, KeyInit, Mac as _};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::UNIX_EPOCH;

/// IEEE 802 keeps this type for local use.
const ETHER_TYPE: u16 = 0x88b5;
const FORMAT: &str = "belay beacon 1";
const SIGNED: usize = 17;
const SIGNATURE: usize = 16;
/// After so many rounds without any beacon, a host asks for broadcasts. The answer comes before the silence counts.
const ASK_AFTER: u32 = 2;
/// In each such round, a host looks for the members that it does not hear.
const SEARCH_EVERY: u64 = 15;

pub(super) struct Signer {
    cluster: String,
    node: NodeId,
    counter: u64,
    key: [u8; 64],
    has_secret: bool,
}

impl Signer {
    pub(super) fn new(cluster: &str, node: NodeId) -> Self {
        // The clock is faster than the counter, so the beacons of earlier daemons are old.
        let counter = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
        Self { cluster: cluster.to_owned(), node, counter, key: [0; 64], has_secret: false }
    }

    /// The secret is empty in a cluster without a key.
    pub(super) fn begin_round(&mut self, secret: &[u8]) {
        self.counter += 1;
        self.has_secret = !secret.is_empty();
        self.key[..32].copy_from_slice(&Sha256::new().chain_update(FORMAT).chain_update(secret).finalize());
    }

    pub(super) fn label(&self, Network { kind, name, vlan }: &Network) -> [u8; 4] {
        let (kind, vlan) = (u8::from(*kind == NetworkKind::Libvirt), vlan.unwrap_or(0));
        let hash = Sha256::digest(format!("{FORMAT}\0{}\0{kind}\0{name}\0{vlan}", self.cluster));
        [hash[0], hash[1], hash[2], hash[3]]
    }

    fn signature(&self, sender: Mac, signed: &[u8]) -> Hmac<Sha256> {
        Hmac::<Sha256>::new(&self.key.into()).chain_update(sender).chain_update(signed)
    }

    fn write(&self, label: [u8; 4], mac: Mac, asks: bool) -> Vec<u8> {
        let signed = [&label[..], &self.node.0.to_be_bytes(), &self.counter.to_be_bytes(), &[asks.into()]].concat();
        [&signed[..], &self.signature(mac, &signed).finalize().into_bytes()[..SIGNATURE]].concat()
    }

    fn read(&self, sender: Mac, payload: &[u8]) -> Option<Beacon> {
        let (signed, rest) = payload.split_first_chunk::<SIGNED>()?;
        Some(Beacon {
            node: NodeId(u32::from_be_bytes(*signed[4..].first_chunk()?)),
            counter: u64::from_be_bytes(*signed[8..].first_chunk()?),
            asks: signed[16] == 1,
            is_signed: self.signature(sender, signed).verify_truncated_left(rest.get(..SIGNATURE)?).is_ok(),
        })
    }
}

struct Beacon {
    node: NodeId,
    counter: u64,
    asks: bool,
    is_signed: bool,
}

struct Peer {
    joined: u64,
    mac: Mac,
    counter: u64,
    silent_rounds: u32,
}

#[derive(Default)]
pub(super) struct Beacons {
    peers: BTreeMap<NodeId, Peer>,
    /// The rounds in which nothing has arrived, although it could have.
    silent_rounds: u32,
}

impl Beacons {
    pub(super) fn open(way: Way, label: [u8; 4]) -> io::Result<Wire> {
        Wire::open(way, ETHER_TYPE, &[(0, label)])
    }

    /// After a change of the link. The counters stay.
    pub(super) fn listen_again(&mut self) {
        self.silent_rounds = 0;
        self.peers.values_mut().for_each(|peer| peer.silent_rounds = SILENT_ROUNDS);
    }

    /// Returns this host's beacon, and where to send it.
    pub(super) fn round(
        &mut self,
        received: &Received,
        signer: &Signer,
        label: [u8; 4],
        mac: Mac,
        members: &Members,
    ) -> (Vec<u8>, Vec<Mac>) {
        // A host that joins again may have set its clock back, and with it its counter.
        self.peers.retain(|node, peer| members.get(node) == Some(&peer.joined));
        self.peers.values_mut().for_each(|peer| peer.silent_rounds = peer.silent_rounds.saturating_add(1));
        let others = members.keys().filter(|node| **node != signer.node).count();
        self.silent_rounds = if received.is_flooded || others == 0 { 0 } else { self.silent_rounds.saturating_add(1) };
        let mut is_asked = false;
        for (sender, payload) in &received.frames {
            let Some(beacon) = signer.read(*sender, payload).filter(|it| it.node != signer.node) else { continue };
            let Some(&joined) = members.get(&beacon.node) else { continue };
            let is_new = self.peers.get(&beacon.node).is_none_or(|peer| beacon.counter > peer.counter);
            if beacon.is_signed && is_new {
                self.peers
                    .insert(beacon.node, Peer { joined, mac: *sender, counter: beacon.counter, silent_rounds: 0 });
            }
            // Only a replay says nothing. Another key, as during a renewal, is no fault of the network. Without a key, the
            // counter that makes this beacon old may have been forged.
            if is_new || !beacon.is_signed || !signer.has_secret {
                self.silent_rounds = 0;
                is_asked |= beacon.asks;
            }
        }
        let known = self.peers.values().map(|peer| peer.mac).collect();
        let asks = others > 0 && self.heard_within(ASK_AFTER).next().is_none();
        let searches = self.heard_within(SILENT_ROUNDS).count() < others && signer.counter.is_multiple_of(SEARCH_EVERY);
        (signer.write(label, mac, asks), if asks || is_asked || searches { vec![BROADCAST] } else { known })
    }

    fn heard_within(&self, rounds: u32) -> impl Iterator<Item = (&NodeId, &Peer)> {
        self.peers.iter().filter(move |(_, peer)| peer.silent_rounds < rounds)
    }

    pub(super) fn hears(&self) -> Option<BTreeSet<NodeId>> {
        let heard: BTreeSet<_> = self.heard_within(SILENT_ROUNDS).map(|(node, _)| *node).collect();
        (!heard.is_empty() || self.silent_rounds >= SILENT_ROUNDS).then_some(heard)
    }
}
