//! The witness as a tie-breaker: what the state knows about its vote. `node/replica/claim` has the protocol.

use crate::overview::Overview;
use crate::state::State;
use crate::state::context::Context;
use belay_config::Cluster;
use belay_proto::witness::vote::Place;
use belay_proto::witness::{Key, Witness};
use belay_proto::{NodeId, ReplayRule};
use serde::{Deserialize, Serialize};

/// The witness that has a vote, or had one last, and the key of its ballots and claims.
///
/// A claim never expires, so its key must outlast `belay renew`. It is the heartbeats' key from the time at which this
/// witness first got its vote.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Vote {
    witness: Witness,
    key: Key,
}

impl Context {
    /// The witness that lets one half of the cluster go on.
    pub(crate) fn tie_breaker(&self) -> Option<&Witness> {
        if self.has(ReplayRule::WitnessesVote) { self.cluster()?.tie_breaker() } else { None }
    }

    pub(super) fn review_vote(&mut self) {
        let Some((witness, key)) = self.tie_breaker().zip(self.witnesses.key.as_ref()) else { return };
        let known = self.witnesses.vote.as_ref().filter(|vote| vote.witness.id == witness.id);
        if known.is_none_or(|vote| vote.witness != *witness) {
            let key = known.map_or(key, |vote| &vote.key).clone();
            self.witnesses.vote = Some(Vote { witness: witness.clone(), key });
            self.witnesses.changed = self.index;
        }
    }
}

impl State {
    /// Where a host reads and writes ballots and claims, if the cluster has a tie-breaker.
    #[must_use]
    pub fn place_of_vote(&self, host: NodeId) -> Option<Place> {
        let witnesses = &self.context.witnesses;
        let Vote { witness, key } = if self.has_tie_breaker() { witnesses.vote.clone() } else { None }?;
        Some(Place { witness, key, slots: witnesses.slots_used, slot: *witnesses.slots.get(&host)? })
    }
}

impl Overview<'_> {
    /// Whether members may be using different copies of the tie-breaker, as after its share was copied to a new server.
    /// Both halves could then win.
    ///
    /// That is so if two members miss each other's heartbeat, although each reads its own back without a fault. A member
    /// whose storage merely hangs or fails does not count, because it could not win. Nor does one that hangs itself: it
    /// reports no miss, and its watchdog must stay armed, because that may be the only way to fence it.
    pub(crate) fn tie_breaker_may_be_split(self) -> bool {
        let Some(witness) = self.context.tie_breaker() else { return false };
        let reports = &self.context.witnesses.access;
        let missed_by = |host: NodeId| {
            let access = reports.get(&host).and_then(|report| report.get(&witness.id));
            access.into_iter().flat_map(|it| it.misses.iter().copied())
        };
        let is_apart = |host: NodeId| {
            missed_by(host).any(|other| self.uses_tie_breaker(other) && missed_by(other).any(|back| back == host))
        };
        self.context.has(ReplayRule::SplitTieBreakersDisarm)
            && reports.keys().any(|host| self.uses_tie_breaker(*host) && is_apart(*host))
    }

    fn uses_tie_breaker(self, host: NodeId) -> bool {
        self.context.tie_breaker().is_some_and(|it| self.context.witnesses.works_for(host, it.id) == Some(true))
    }

    /// Whether nothing is known that would keep these members from winning a claim, and from being the only winner.
    pub(crate) fn could_claim(self, hosts: &[NodeId]) -> bool {
        if self.context.tie_breaker().is_none() || self.tie_breaker_may_be_split() {
            return false;
        }
        // A drained host has closed its witnesses, and opens this one only to claim it.
        let works = |host: &NodeId| self.needs_no_heartbeat(*host) || self.uses_tie_breaker(*host);
        hosts.iter().all(|host| works(host) && self.membership.get(*host).is_some_and(|it| it.store_trouble.is_none()))
    }

    /// Refuses to give a witness a vote, or to take it, while a host is absent. No half could commit that change, and the
    /// absent host would return with an outdated `corosync.conf`.
    pub(in crate::state) fn vote_refusal(self, present: &Cluster, new: &Cluster) -> Option<String> {
        let id = |config: &Cluster| config.voting_witness().map(|witness| witness.id);
        if !self.context.has(ReplayRule::WitnessesVote) || id(present) == id(new) {
            return None;
        }
        let hosts = present.nodes.keys().copied().filter(|host| new.nodes.contains_key(host));
        let absent = Vec::from_iter(hosts.filter(|host| !self.membership.is_present(*host)));
        (!absent.is_empty()).then(|| {
            format!(
                "the witness's vote can change only while all hosts are online: first start {}",
                self.context.node_names(&absent)
            )
        })
    }
}

belay_proto::since! {
    struct Vote { V0_4: witness, key; }
}
