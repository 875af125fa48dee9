//! One round: who takes part, what each member has answered, and whose state wins.

use super::survivor;
use crate::mutant::{self, Mutant};
use crate::node::{Now, SILENT_AFTER_MS};
use crate::state::State;
use belay_proto::entry::{Member, View};
use belay_proto::ring::{Hello, Progress, RingId, RoundId};
use belay_proto::{NodeId, Protocol, Term};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// How long the member with the lowest id waits for the answers of all others. Each further member waits a little longer.
const HELLO_TIMEOUT_MS: u64 = 4000;
const HELLO_TIMEOUT_STEP_MS: u64 = 1000;

/// One round, or the wait for it.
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
    /// Since when this host waits for answers, on the monotonic clock.
    opened_ms: u64,
    hellos: BTreeMap<NodeId, Hello>,
    /// Those that answered, but cannot follow the protocol of the others.
    cannot_follow: BTreeMap<NodeId, Hello>,
    /// When each member was last heard, on the monotonic clock.
    heard: BTreeMap<NodeId, u64>,
}

impl Round {
    /// The wait for a round in this ring.
    pub(super) fn new(now: Now, ring: RingId, ring_members: Vec<NodeId>, hosts: Vec<NodeId>) -> Self {
        let heard = ring_members.iter().map(|id| (*id, now.mono_ms)).collect();
        let members = ring_members.clone();
        Self { ring, ring_members, members, hosts, opened_ms: now.mono_ms, heard, ..Self::default() }
    }

    /// The wait for another round in the same ring.
    pub(super) fn next(&self, now: Now, hosts: Vec<NodeId>) -> Self {
        Self::new(now, self.ring, self.ring_members.clone(), hosts)
    }

    /// A member has opened the round for all members of the ring, except these.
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

    pub(super) fn hosts(&self) -> &[NodeId] {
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
        self.hellos.contains_key(&node) || self.cannot_follow(node)
    }

    pub(super) fn cannot_follow(&self, node: NodeId) -> bool {
        self.cannot_follow.contains_key(&node)
    }

    pub(super) fn hear(&mut self, now: Now, node: NodeId) {
        self.heard.insert(node, now.mono_ms);
    }

    /// Counts these members as heard, although they say nothing.
    pub(super) fn excuse(&mut self, now: Now, is_excused: impl Fn(NodeId, &Hello) -> bool) {
        let excused = self.hellos.iter().filter(|(id, hello)| is_excused(**id, hello));
        self.heard.extend(excused.map(|(id, _)| (*id, now.mono_ms)));
    }

    pub(crate) fn is_silent(&self, now: Now, node: NodeId) -> bool {
        self.heard.get(&node).is_none_or(|at| now.ms_since(*at) > SILENT_AFTER_MS)
    }

    /// Notes an answer. Returns whether it completes the round.
    pub(super) fn answer(&mut self, from: NodeId, hello: Hello) -> bool {
        if self.id != Some(hello.round) || !self.members.contains(&from) {
            return false;
        }
        self.hellos.insert(from, hello);
        self.members.iter().all(|member| self.hellos.contains_key(member))
    }

    /// If this host has waited long enough, returns the members that have not answered, and begins to wait again.
    pub(super) fn time_out(&mut self, now: Now, me: NodeId) -> Option<Vec<NodeId>> {
        if now.ms_since(self.opened_ms) < HELLO_TIMEOUT_MS + self.rank(me) * HELLO_TIMEOUT_STEP_MS {
            return None;
        }
        self.opened_ms = now.mono_ms;
        let silent = |id: &&NodeId| self.id.is_some() && !self.hellos.contains_key(*id);
        Some(self.ring_members.iter().filter(silent).copied().collect())
    }

    /// The most advanced state wins. Between equal states, the one that most members have wins, then the one of the
    /// lowest member. Of two separated hosts, the one that outlived the other wins.
    pub(super) fn winner(&self) -> Option<(NodeId, Progress)> {
        let count = |progress: &Progress| self.hellos.values().filter(|h| h.progress == *progress).count();
        self.hellos
            .iter()
            .filter(|(id, _)| !survivor::is_outlived(**id, &self.hellos))
            .max_by_key(|(id, h)| {
                let progress = (h.progress.term, h.progress.index, count(&h.progress), Reverse(**id));
                let youngest = mutant::is(Mutant::OldestStateWins);
                (youngest.then_some(Reverse(progress)), progress)
            })
            .map(|(id, hello)| (*id, hello.progress))
    }

    pub(super) fn is_behind(&self, node: NodeId, best: Progress) -> bool {
        self.hellos.get(&node).is_some_and(|hello| hello.progress != best)
    }

    /// The protocol that the members follow: that of the winner's state, or the newest that all know if no state has one.
    pub(super) fn protocol(&self, winner: NodeId) -> Protocol {
        let in_force = self.hellos.get(&winner).map_or(Protocol::default(), |hello| hello.protocol);
        let common = self.hellos.values().map(|hello| hello.software.newest).min();
        if in_force == Protocol::default() { common.unwrap_or_default() } else { in_force }
    }

    /// Takes the members out of the round that cannot follow this protocol.
    pub(super) fn leave_out(&mut self, protocol: Protocol) {
        let hellos = std::mem::take(&mut self.hellos).into_iter();
        (self.hellos, self.cannot_follow) = hellos.partition(|(_, hello)| hello.software.follows(protocol));
        self.members.retain(|id| !self.cannot_follow.contains_key(id));
    }

    /// A number that no term has had, not even a term that was opened by one member and then lost. Otherwise that lost
    /// term could look more advanced than entries that a majority has. The member that opened it had promises of a
    /// majority, so one member of this round has promised it.
    pub(super) fn next_term(&self, best: Progress) -> Term {
        let promised = self.hellos.values().map(|hello| hello.promised).max().unwrap_or_default();
        let promised = if mutant::is(Mutant::LostTermWins) { Term::default() } else { promised };
        Term(promised.max(best.term).0.saturating_add(1))
    }

    /// The entry with which this round opens a term in this state.
    pub(super) fn view(&self, id: RoundId, term: Term, state: &State) -> View {
        let member = |(node, hello): (&NodeId, &Hello)| Member {
            diverged: state.diverged(hello.progress.term, hello.quorate_round),
            ..hello.member(*node)
        };
        let members = self.hellos.iter().map(member).collect();
        let cannot_follow = self.cannot_follow.iter().map(|(node, hello)| hello.member(*node)).collect();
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
