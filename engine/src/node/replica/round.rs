//! One synchronisation round: who takes part, what each member has answered, and whose state wins.
//!
//! The winner, the protocol, the next term and the `View` are computed only from what the ring has delivered, so all
//! members reach the same result without further messages. See `replica/mod.rs` for the protocol.

use super::survivor;
use crate::mutant::{self, Mutant};
use crate::node::{Now, SILENT_AFTER_MS};
use crate::state::State;
use belay_proto::entry::{Member, View};
use belay_proto::ring::{Hello, Progress, RingId, RoundId};
use belay_proto::{NodeId, Protocol, Term};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// How long the member with the lowest id waits for all `Hello`s before it opens a new round.
///
/// Each further member waits `HELLO_TIMEOUT_STEP_MS` longer, so that it steps in only if those before it hang.
const HELLO_TIMEOUT_MS: u64 = 4000;
const HELLO_TIMEOUT_STEP_MS: u64 = 1000;

/// A round. It exists from the membership change on, but has no id until a member's `Sync` opens it.
#[derive(Debug, Default)]
pub(crate) struct Round {
    /// Its id, once a member has opened it.
    id: Option<RoundId>,
    ring: RingId,
    /// The hosts in the ring, including those without a daemon.
    hosts: Vec<NodeId>,
    ring_members: Vec<NodeId>,
    /// The members of the ring that take part.
    members: Vec<NodeId>,
    /// When this host began to wait for answers, on the monotonic clock.
    opened_ms: u64,
    hellos: BTreeMap<NodeId, Hello>,
    /// The incompatible members: they have answered, but their build does not support the protocol of the winning
    /// state.
    incompatible: BTreeMap<NodeId, Hello>,
    /// When each member was last heard, on the monotonic clock.
    heard: BTreeMap<NodeId, u64>,
}

impl Round {
    /// A round in this ring that is not opened yet.
    pub(super) fn new(now: Now, ring: RingId, ring_members: Vec<NodeId>, hosts: Vec<NodeId>) -> Self {
        let heard = ring_members.iter().map(|id| (*id, now.mono_ms)).collect();
        let members = ring_members.clone();
        Self { ring, ring_members, members, hosts, opened_ms: now.mono_ms, heard, ..Self::default() }
    }

    /// Another round in the same ring, not opened yet.
    pub(super) fn next(&self, now: Now, hosts: Vec<NodeId>) -> Self {
        Self::new(now, self.ring, self.ring_members.clone(), hosts)
    }

    /// Records a `Sync`, which opens the round for all members of the ring except those in `without`.
    pub(super) fn open(&mut self, id: RoundId, without: &[NodeId]) {
        self.id = Some(id);
        self.members.retain(|member| !without.contains(member));
    }

    pub(super) fn id(&self) -> Option<RoundId> {
        self.id
    }

    pub(crate) fn ring(&self) -> RingId {
        self.ring
    }

    pub(crate) fn hosts(&self) -> &[NodeId] {
        &self.hosts
    }

    pub(super) fn is_in_ring(&self, node: NodeId) -> bool {
        self.ring_members.contains(&node)
    }

    pub(super) fn members(&self) -> &[NodeId] {
        &self.members
    }

    /// How many members have a lower id.
    pub(crate) fn rank(&self, node: NodeId) -> u64 {
        self.members.iter().position(|id| *id == node).unwrap_or(0) as u64
    }

    pub(crate) fn hellos(&self) -> &BTreeMap<NodeId, Hello> {
        &self.hellos
    }

    pub(super) fn has_answered(&self, node: NodeId) -> bool {
        self.hellos.contains_key(&node) || self.is_incompatible(node)
    }

    pub(super) fn is_incompatible(&self, node: NodeId) -> bool {
        self.incompatible.contains_key(&node)
    }

    pub(super) fn hear(&mut self, now: Now, node: NodeId) {
        self.heard.insert(node, now.mono_ms);
    }

    pub(crate) fn is_silent(&self, now: Now, node: NodeId) -> bool {
        self.heard.get(&node).is_none_or(|at| now.ms_since(*at) > SILENT_AFTER_MS)
    }

    /// By how much the last message of a member is older than that of this host, which is not the ring's fault.
    pub(super) fn lag_ms(&self, node: NodeId, me: NodeId) -> u64 {
        self.heard.get(&me).zip(self.heard.get(&node)).map_or(0, |(own, its)| own.saturating_sub(*its))
    }

    /// Records a `Hello`, unless it belongs to another round. Returns whether all members have now answered.
    pub(super) fn answer(&mut self, from: NodeId, hello: Hello) -> bool {
        if self.id != Some(hello.round) || !self.members.contains(&from) {
            return false;
        }
        self.hellos.insert(from, hello);
        self.members.iter().all(|member| self.hellos.contains_key(member))
    }

    /// If the round has timed out, restarts the timeout and returns the members that have not answered.
    ///
    /// The list is empty if the round was never opened, because then no member has been asked.
    pub(super) fn time_out(&mut self, now: Now, me: NodeId) -> Option<Vec<NodeId>> {
        if now.ms_since(self.opened_ms) < HELLO_TIMEOUT_MS + self.rank(me) * HELLO_TIMEOUT_STEP_MS {
            return None;
        }
        self.opened_ms = now.mono_ms;
        let silent = |id: &&NodeId| self.id.is_some() && !self.hellos.contains_key(*id);
        Some(self.ring_members.iter().filter(silent).copied().collect())
    }

    /// The member whose state all others adopt: the one with the highest term, and then the highest index.
    ///
    /// States can be equal in both and still differ in their hash. Then the state that most members have wins, and
    /// after that the lowest node id. In a two-node cluster, a host that the other one has outlived is ruled out first
    /// (`survivor`).
    pub(super) fn winner(&self) -> Option<(NodeId, Progress)> {
        let count = |progress: &Progress| self.hellos.values().filter(|h| h.progress == *progress).count();
        self.hellos
            .iter()
            .filter(|(id, _)| !survivor::is_outlived(**id, &self.hellos))
            .max_by_key(|(id, h)| {
                let progress = (h.progress.term, h.progress.index, count(&h.progress), Reverse(**id));
                let oldest_wins = mutant::is(Mutant::OldestStateWins);
                (oldest_wins.then_some(Reverse(progress)), progress)
            })
            .map(|(id, hello)| (*id, hello.progress))
    }

    /// Whether this member needs the snapshot. Any difference from the winning state counts, even one only in the hash.
    pub(super) fn is_behind(&self, node: NodeId, best: Progress) -> bool {
        self.hellos.get(&node).is_some_and(|hello| hello.progress != best)
    }

    /// The protocol that members must support: that of the winner's state or, in a new cluster, the newest that all
    /// members know.
    pub(super) fn protocol(&self, winner: NodeId) -> Protocol {
        let in_force = self.hellos.get(&winner).map_or(Protocol::default(), |hello| hello.protocol);
        let common = self.hellos.values().map(|hello| hello.software.newest).min();
        if in_force == Protocol::default() { common.unwrap_or_default() } else { in_force }
    }

    /// Excludes the members whose build does not support this protocol.
    pub(super) fn mark_incompatible(&mut self, protocol: Protocol) {
        let hellos = std::mem::take(&mut self.hellos).into_iter();
        (self.hellos, self.incompatible) = hellos.partition(|(_, hello)| hello.software.follows(protocol));
        self.members.retain(|id| !self.incompatible.contains_key(id));
    }

    /// The number of the next term: higher than the winning state's term, and than every promise in this round.
    ///
    /// The winner's term plus one would not be safe. Suppose that an absent host opened term 8, and lost power before
    /// any other member had stored the `View`. If the others now opened a term 8 of their own, that host's state could
    /// later look more advanced than their committed entries. But it needed promises for term 8 from a majority, so one
    /// member of this round reports such a promise, and the next term is 9.
    pub(super) fn next_term(&self, best: Progress) -> Term {
        let promised = self.hellos.values().map(|hello| hello.promised).max().unwrap_or_default();
        let promised = if mutant::is(Mutant::LostTermWins) { Term::default() } else { promised };
        Term(promised.max(best.term).0.saturating_add(1))
    }

    /// Builds the `View` that opens the term. `state` is the winning state, from which members may have diverged.
    pub(super) fn view(&self, id: RoundId, term: Term, state: &State) -> View {
        let member = |(node, hello): (&NodeId, &Hello)| Member {
            diverged: state.diverged(hello.progress.term, hello.quorate_round),
            ..hello.member(*node)
        };
        let members = self.hellos.iter().map(member).collect();
        let cannot_follow = self.incompatible.iter().map(|(node, hello)| hello.member(*node)).collect();
        View {
            round: id,
            ring: self.ring,
            term,
            members,
            hosts: self.hosts.clone(),
            cannot_follow,
            after_outage: false,
        }
    }
}
