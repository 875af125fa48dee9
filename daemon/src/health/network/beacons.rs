//! Beacons: layer 2 heartbeats that tell which other hosts this one can hear on a guest network.
//!
//! They detect a failure beyond the local port, such as a VLAN that is missing on the switch, and need no IP address in
//! the network. Each host sends one in each round:
//!
//! | bytes | content |
//! |---|---|
//! | 4 | the label: a hash of the format, the cluster's name and the network |
//! | 4 | the sender's node id |
//! | 8 | its counter, which increases with each round, against replays |
//! | 1 | 1 if the sender hears no host and asks for broadcasts |
//! | 16 | HMAC-SHA256, truncated, of the sender's MAC address and the bytes above |
//!
//! Guests can see and send these frames too, so the signature uses a key derived from corosync's.
//!
//! A broadcast wakes every guest, so beacons are normally unicast to the MAC addresses learned from earlier ones. A
//! host broadcasts only if it hears nobody, if a peer asks for it, and occasionally while a member is missing.

use super::wire::{BROADCAST, Egress, Mac, PacketSocket, Received, SILENT_ROUNDS};
use belay_proto::NodeId;
use belay_proto::health::{Network, NetworkKind};
use hmac::{Hmac, KeyInit, Mac as _};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::UNIX_EPOCH;

/// IEEE 802 reserves this type for local experimental use.
const ETHER_TYPE: u16 = 0x88b5;
const FORMAT: &str = "belay beacon 1";
const SIGNED: usize = 17;
const SIGNATURE: usize = 16;
/// After this many rounds without a valid beacon, a host asks for broadcasts. It is less than `SILENT_ROUNDS`, so that
/// the answers arrive before the silence is reported.
const ASK_AFTER: u32 = 2;
/// While a member is not heard, a host broadcasts once in this many rounds to find it.
const SEARCH_EVERY: u64 = 15;

/// The members of the ring, each with the number of the view in which it joined, so that a rejoin can be detected.
pub(super) type Members = BTreeMap<NodeId, u64>;

pub(super) struct Signer {
    cluster: String,
    node: NodeId,
    counter: u64,
    key: [u8; 64],
    has_secret: bool,
}

impl Signer {
    pub(super) fn new(cluster: &str, node: NodeId) -> Self {
        // Start the counter at the time in milliseconds. That grows faster than one per round, so the counter is above
        // those of earlier daemons.
        let counter = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
        Self { cluster: cluster.to_owned(), node, counter, key: [0; 64], has_secret: false }
    }

    /// Advances the counter and derives the signing key. `secret` is empty in a cluster without a corosync key.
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
    /// The consecutive rounds in which no beacon has arrived, although one could have.
    silent_rounds: u32,
}

impl Beacons {
    pub(super) fn open(egress: Egress, label: [u8; 4]) -> io::Result<PacketSocket> {
        PacketSocket::open(egress, ETHER_TYPE, &[(0, label)])
    }

    /// Restarts the observation after the link has changed. The peers' counters are kept, so that replays are still
    /// detected.
    pub(super) fn listen_again(&mut self) {
        self.silent_rounds = 0;
        self.peers.values_mut().for_each(|peer| peer.silent_rounds = SILENT_ROUNDS);
    }

    /// Processes the beacons that have arrived, and returns this host's beacon and the addresses to send it to.
    pub(super) fn round(
        &mut self,
        received: &Received,
        signer: &Signer,
        label: [u8; 4],
        mac: Mac,
        members: &Members,
    ) -> (Vec<u8>, Vec<Mac>) {
        // Forget a peer that has left or rejoined, because its clock, and so its counter, may have been set back.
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
            // Any beacon except a replay shows that the network works. A wrong signature may be due to a key rotation,
            // which is no fault of the network. And without a key, the higher counter that makes this beacon look like
            // a replay may have been forged.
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

    /// The members that were heard recently, or `None` if none was heard but it is too early to report silence.
    pub(super) fn hears(&self) -> Option<BTreeSet<NodeId>> {
        let heard: BTreeSet<_> = self.heard_within(SILENT_ROUNDS).map(|(node, _)| *node).collect();
        (!heard.is_empty() || self.silent_rounds >= SILENT_ROUNDS).then_some(heard)
    }
}
