//! Synchronisation: after every change of membership, members compare their states before they apply another entry.
//!
//! The member with the lowest id opens a round, each member reports how far its state is, and the most advanced state
//! wins. The others take the winner's snapshot, and messages wait meanwhile. Each round has its own id, so that late
//! answers to an earlier round have no effect.

use super::cached::CachedState;
use super::clock::Clock;
use super::election::Election;
use super::large::PartialEntries;
use super::left_out::FOLLOWS_NONE;
use super::round::Round;
use super::transfer::{Incoming, Outgoing};
use super::{Observer, Replica};
use crate::node::{Now, Step};
use crate::state::State;
use belay_proto::entry::Member;
use belay_proto::history::Severity;
use belay_proto::ring::{Hello, RingId, RingMessage, RoundId, SnapshotPart};
use belay_proto::{NodeId, Protocol, Rule};

/// The stage of synchronisation.
#[derive(Debug)]
#[allow(clippy::large_enum_variant)] // There is only one, and it is nearly always the largest variant.
pub(super) enum Stage {
    /// This host is in no ring.
    Out,
    /// Some members of the ring have not answered yet.
    Syncing(Round),
    /// All members have answered.
    Joined(Joined),
    /// All members have answered, and this host cannot follow them. It says why, unless it has asked for another round.
    LeftOut { round: Round, why: Option<String> },
}

/// A round that all members have answered, with all that ends with it.
#[derive(Debug)]
pub(super) struct Joined {
    pub(super) id: RoundId,
    pub(super) round: Round,
    pub(super) election: Election,
    /// The snapshot that this host waits for, if it is behind.
    pub(super) incoming: Option<Incoming>,
    /// The snapshot that this host sends, if its state has won.
    outgoing: Option<Outgoing>,
    pub(super) partial_entries: PartialEntries,
}

impl Stage {
    pub(super) fn round(&self) -> Option<&Round> {
        match self {
            Self::Out => None,
            Self::Syncing(round) | Self::Joined(Joined { round, .. }) | Self::LeftOut { round, .. } => Some(round),
        }
    }

    fn round_mut(&mut self) -> Option<&mut Round> {
        match self {
            Self::Out => None,
            Self::Syncing(round) | Self::Joined(Joined { round, .. }) | Self::LeftOut { round, .. } => Some(round),
        }
    }

    pub(super) fn round_id(&self) -> Option<RoundId> {
        self.round()?.id()
    }

    /// The round, once this host has the state that won it.
    pub(super) fn synced(&self) -> Option<&Round> {
        match self {
            Self::Joined(Joined { round, incoming: None, .. }) => Some(round),
            _ => None,
        }
    }

    /// The round with this id, if this host has joined it. Messages of other rounds have no effect.
    pub(super) fn joined(&mut self, id: RoundId) -> Option<&mut Joined> {
        match self {
            Self::Joined(joined) if joined.id == id => Some(joined),
            _ => None,
        }
    }
}

impl Replica {
    /// Only a newer version can read this host's store, so it follows no protocol.
    pub(crate) fn start_with_newer_store(&mut self, advice: String) {
        self.identity.software.oldest = FOLLOWS_NONE;
        self.unreadable.note_store(advice);
    }

    pub(crate) fn ring_changed(
        &mut self,
        step: &mut Step,
        ring: RingId,
        mut members: Vec<NodeId>,
        mut hosts: Vec<NodeId>,
    ) {
        members.sort_unstable();
        hosts.sort_unstable();
        self.close_term(step);
        self.ring.delivered(step.now);
        self.unreadable.forget_state();
        let initiator = members.first() == Some(&self.me());
        self.stage = Stage::Syncing(Round::new(step.now, ring, members, hosts));
        if initiator {
            self.open_round(step, Vec::new());
        }
    }

    pub(crate) fn ring_down(&mut self, step: &mut Step, reason: &str) {
        self.close_term(step);
        self.stage = Stage::Out;
        self.ring.forget_quorum();
        step.log(Severity::Warning, format!("the ring is down, waiting for it: {reason}"));
    }

    /// The ring has delivered a message of this member, whatever it says.
    pub(crate) fn note_alive(&mut self, now: Now, from: NodeId) {
        self.ring.delivered(now);
        if let Some(round) = self.stage.round_mut() {
            round.hear(now, from);
        }
    }

    /// The ring delivers a message.
    pub(crate) fn receive(
        &mut self,
        step: &mut Step,
        from: NodeId,
        message: RingMessage,
        observer: &mut impl Observer,
    ) {
        self.note_alive(step.now, from);
        match message {
            RingMessage::Sync { round, ring, hosts, without } => {
                self.round_opened(step, from, (round, ring), hosts, &without);
            }
            RingMessage::Hello(hello) => self.hello(step, from, hello),
            RingMessage::Snapshot(part) => self.snapshot_part(step, from, part, observer),
            ordered => self.in_order(step, from, ordered, observer),
        }
    }

    /// This build cannot read a message. It may have been an entry, so this host stops until the members have compared
    /// their states again.
    pub(crate) fn cannot_read(&mut self, step: &mut Step, from: NodeId, reason: &str) {
        let Stage::Joined(Joined { round, .. }) = &self.stage else { return };
        self.stage = Stage::Syncing(round.next(step.now, round.hosts().to_vec()));
        let name = self.state.node_name(from);
        step.log(Severity::Critical, format!("a message of {name} is not readable, so this host waits: {reason}"));
        self.close_term(step);
    }

    /// A daemon that hangs is still a member of the ring. The others wait for it only for some seconds: they leave it
    /// out if they have quorum without it. It joins again when it answers.
    pub(crate) fn leave_out_silent_members(&mut self, step: &mut Step) {
        let me = self.me();
        let Stage::Syncing(round) = &mut self.stage else { return };
        // If not even this host's own message came back, the ring is slow, not the members.
        if let Some(silent) = round.time_out(step.now, me)
            && !silent.contains(&me)
        {
            self.open_round(step, silent);
        }
    }

    /// Asks all members of the ring, except these, to compare their states.
    fn open_round(&mut self, step: &mut Step, without: Vec<NodeId>) {
        let Some(present) = self.stage.round() else { return };
        let round = self.ring.next_round(&self.identity);
        step.broadcast(RingMessage::Sync { round, ring: present.ring(), hosts: present.hosts().to_vec(), without });
    }

    fn round_opened(
        &mut self,
        step: &mut Step,
        from: NodeId,
        (id, ring): (RoundId, RingId),
        hosts: Vec<NodeId>,
        without: &[NodeId],
    ) {
        let Some(old) = self.round() else { return };
        if !old.is_in_ring(from) || id.initiator != from || ring != old.ring() {
            return;
        }
        let mut round = old.next(step.now, hosts);
        self.close_term(step);
        if without.contains(&self.me()) {
            // The others go on without this host, which can answer again. It takes no part until the next round.
            self.stage = Stage::Syncing(round);
            return self.open_round(step, Vec::new());
        }
        round.open(id, without);
        self.stage = Stage::Syncing(round);
        step.broadcast(RingMessage::Hello(Hello {
            round: id,
            boot: self.identity.boot.clone(),
            incarnation: self.identity.incarnation,
            progress: self.state.progress(),
            quorate_round: self.lost_round.or_else(|| self.state.quorate_round()),
            promised: self.disk.promised(),
            outlived: self.state.outlived(self.me()),
            protocol: self.state.protocol(),
            software: self.unreadable.software_told(&self.identity.software),
        }));
    }

    fn hello(&mut self, step: &mut Step, from: NodeId, hello: Hello) {
        if let Stage::Syncing(round) = &mut self.stage
            && round.answer(from, hello)
        {
            self.complete_round(step);
        }
    }

    fn complete_round(&mut self, step: &mut Step) {
        let Stage::Syncing(mut round) = std::mem::replace(&mut self.stage, Stage::Out) else { return };
        let (Some((winner, best)), Some(id)) = (round.winner(), round.id()) else { return };
        let (me, protocol) = (self.me(), round.protocol(winner));
        round.leave_out(protocol);
        if round.cannot_follow(me) {
            return self.left_out(step, round, protocol, winner);
        }
        self.commit.new_round(round.members());
        let term = round.next_term(best);
        let sends = winner == me && round.members().iter().any(|member| round.is_behind(*member, best));
        self.stage = Stage::Joined(Joined {
            id,
            election: Election::of(term),
            incoming: round.is_behind(me, best).then(|| Incoming::from(winner)),
            outgoing: sends.then(|| Outgoing::begin(step, id, &self.state)),
            partial_entries: PartialEntries::default(),
            round,
        });
        self.acknowledge(step);
        self.promise(step, term);
    }

    /// The others go on without this host.
    fn left_out(&mut self, step: &mut Step, round: Round, protocol: Protocol, winner: NodeId) {
        if winner == self.me() && self.unreadable.state().is_some() {
            // The members with the unreadable state do not answer any more, and the others wait for this host's.
            self.unreadable.forget_state();
            self.stage = Stage::LeftOut { round, why: None };
            return self.open_round(step, Vec::new());
        }
        let why = self.unreadable.words(&self.identity.software, protocol);
        step.log(Severity::Critical, why.clone());
        self.stage = Stage::LeftOut { round, why: Some(why) };
    }

    /// The ring delivers the parts in the order in which the winner sent them, also to the winner itself.
    fn snapshot_part(&mut self, step: &mut Step, from: NodeId, part: SnapshotPart, observer: &mut impl Observer) {
        let Some(joined) = self.stage.joined(part.round) else { return };
        if part.parts > 1 {
            // An older build says nothing while it waits for a snapshot, and must not count as silent for that.
            let waits = |id, hello: &Hello| {
                !hello.software.newest.has(Rule::SnapshotsAreCompressed) && !self.commit.has_acknowledged(id)
            };
            joined.round.excuse(step.now, waits);
        }
        if let Some(outgoing) = &mut joined.outgoing {
            outgoing.send_next_part(step);
        }
        let Some(incoming) = &mut joined.incoming else { return };
        let Some(snapshot) = incoming.add(step, from, part).transpose() else { return };
        match snapshot.and_then(|text| self.state.restore_other(&text)) {
            Ok(state) => {
                let held = joined.incoming.take().map(Incoming::into_held).unwrap_or_default();
                self.take_over(step.now, state);
                observer.state_replaced();
                for (from, message) in held {
                    self.in_order(step, from, message, observer);
                }
                self.vote(step);
            }
            // The others would take this host for silent, and fence it. So it asks for another round, in which they leave it
            // out. It tries again at the next change of membership.
            Err(error) => {
                self.unreadable.note_state(&error);
                self.open_round(step, Vec::new());
            }
        }
    }

    fn take_over(&mut self, now: Now, state: State) {
        // The next view says that this host comes from another history. If this round ends before that, the next round
        // must learn it from this host, because its state does not show it any more.
        let last = self.state.quorate_round();
        if state.diverged(self.state.term(), last) {
            self.lost_round = last;
        }
        self.state = CachedState::new(state);
        // If this host is in the last view without having applied it, the next round trusts its clock, so set it now.
        // The clock of another host counts only if no member goes on, as after a power failure. Setting it back to the
        // state's time would then lose the time of the failure.
        let me = Member::new(self.me(), self.identity.boot.clone(), self.identity.incarnation);
        if self.state.stays(&me) {
            self.clock = Clock::showing(now, self.state.time());
        } else {
            self.clock.catch_up(now, self.state.time());
        }
        self.disk.taken_over();
        self.commit.taken_over();
        self.proposals.taken_over();
    }
}
