//! Synchronisation: after every membership change, the members agree on one state before they apply another entry.
//!
//! This module moves the replica through the stages of a round (`Sync`, `Hello`, snapshot transfer), as described in
//! `replica/mod.rs`. Each round has a unique id, so that late answers to an earlier round are ignored.

use super::cached::CachedState;
use super::claim::Contest;
use super::clock::Clock;
use super::incompatible::SUPPORTS_NONE;
use super::large::PartialEntries;
use super::round::Round;
use super::term_votes::TermVotes;
use super::transfer::{Incoming, Outgoing};
use super::{Observer, Replica};
use crate::node::{Now, Step};
use crate::state::State;
use belay_proto::entry::Member;
use belay_proto::history::Severity;
use belay_proto::ring::{Hello, RingId, RingMessage, RoundId, SnapshotPart};
use belay_proto::{NodeId, Protocol};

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
    /// All members have answered, and this host is incompatible with them. `why` is the text of the alarm; it is `None`
    /// if this host has already asked for another round.
    Incompatible { round: Round, why: Option<String> },
}

/// A completed round, together with everything that must be discarded when the next round begins.
#[derive(Debug)]
pub(super) struct Joined {
    pub(super) id: RoundId,
    pub(super) round: Round,
    pub(super) term_votes: TermVotes,
    pub(super) contest: Contest,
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
            Self::Syncing(round) | Self::Joined(Joined { round, .. }) | Self::Incompatible { round, .. } => Some(round),
        }
    }

    fn round_mut(&mut self) -> Option<&mut Round> {
        match self {
            Self::Out => None,
            Self::Syncing(round) | Self::Joined(Joined { round, .. }) | Self::Incompatible { round, .. } => Some(round),
        }
    }

    pub(super) fn round_id(&self) -> Option<RoundId> {
        self.round()?.id()
    }

    /// The round, once it is complete and this host has the winning state.
    pub(super) fn synced(&self) -> Option<&Round> {
        match self {
            Self::Joined(Joined { round, incoming: None, .. }) => Some(round),
            _ => None,
        }
    }

    /// The completed round, if it has this id. Callers use this to ignore messages of other rounds.
    pub(super) fn joined(&mut self, id: RoundId) -> Option<&mut Joined> {
        match self {
            Self::Joined(joined) if joined.id == id => Some(joined),
            _ => None,
        }
    }
}

impl Replica {
    /// Starts as an incompatible member, because a newer version of Belay wrote the store and this build cannot read
    /// it.
    pub(crate) fn start_with_newer_store(&mut self, advice: String) {
        self.identity.software.oldest = SUPPORTS_NONE;
        self.unreadable.note_store(advice);
    }

    /// Handles a membership change: closes the term, and opens a round if this host has the lowest id.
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
        step.log(Severity::Warning, format!("the connection to corosync is down, waiting for it to return: {reason}"));
    }

    /// Records that the ring has delivered a message from this member. Any message shows that its daemon is alive.
    pub(crate) fn note_alive(&mut self, now: Now, from: NodeId) {
        self.ring.delivered(now);
        if let Some(round) = self.stage.round_mut() {
            round.hear(now, from);
        }
    }

    /// Handles a message that the ring has delivered.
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
            ordered => self.handle_ordered(step, from, ordered, observer),
        }
    }

    /// Handles a message that this build cannot decode.
    ///
    /// It may have been an entry that the others have applied, so continuing would let this host's state diverge. The
    /// host closes its term instead, and opens a new round when the wait for one times out.
    pub(crate) fn cannot_read(&mut self, step: &mut Step, from: NodeId, reason: &str) {
        let Stage::Joined(Joined { round, .. }) = &self.stage else { return };
        self.stage = Stage::Syncing(round.next(step.now, round.hosts().to_vec()));
        let name = self.state.node_name(from);
        step.log(
            Severity::Critical,
            format!(
                "cannot decode a message from {name}, so this host suspends its work until it has resynchronised with \
                 the cluster: {reason}"
            ),
        );
        self.close_term(step);
    }

    /// If the round has timed out, opens a new one without the members that have not answered.
    ///
    /// A hung daemon stays a member of the ring, and would otherwise block synchronisation for ever. The others can
    /// open a term if they are a majority without it. When it recovers, it opens a round itself and so rejoins.
    pub(crate) fn leave_out_silent_members(&mut self, step: &mut Step) {
        let me = self.me();
        let Stage::Syncing(round) = &mut self.stage else { return };
        // If this host's own `Hello` has not come back either, the ring is slow, and the members are not to blame.
        if let Some(silent) = round.time_out(step.now, me)
            && !silent.contains(&me)
        {
            self.open_round(step, silent);
        }
    }

    /// Broadcasts a `Sync` that opens a round for all members of the ring, except those in `without`.
    pub(super) fn open_round(&mut self, step: &mut Step, without: Vec<NodeId>) {
        let Some(present) = self.stage.round() else { return };
        let round = self.ring.next_round(&self.identity);
        step.broadcast(RingMessage::Sync { round, ring: present.ring(), hosts: present.hosts().to_vec(), without });
    }

    /// Handles a `Sync`: abandons the current round and term, and answers with a `Hello`.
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
            // The others have excluded this host because it did not answer in time. It is evidently running again, so
            // it asks for a new round that includes it.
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
            outlived: self.state.survivor_evidence(self.me()),
            protocol: self.state.protocol(),
            software: self.unreadable.reported_software(&self.identity.software),
            stalls: self.stalls(),
        }));
    }

    fn hello(&mut self, step: &mut Step, from: NodeId, hello: Hello) {
        if let Stage::Syncing(round) = &mut self.stage
            && round.answer(from, hello)
        {
            self.complete_round(step);
        }
    }

    /// All `Hello`s have arrived: picks the winner, starts the snapshot transfer if one is needed, and promises the
    /// next term.
    fn complete_round(&mut self, step: &mut Step) {
        let Stage::Syncing(mut round) = std::mem::replace(&mut self.stage, Stage::Out) else { return };
        let (Some((winner, best)), Some(id)) = (round.winner(), round.id()) else { return };
        let (me, protocol) = (self.me(), round.protocol(winner));
        round.mark_incompatible(protocol);
        if round.is_incompatible(me) {
            return self.become_incompatible(step, round, protocol, winner);
        }
        self.commit.new_round(round.members());
        let term = round.next_term(best);
        let sends = winner == me && round.members().iter().any(|member| round.is_behind(*member, best));
        self.stage = Stage::Joined(Joined {
            id,
            term_votes: TermVotes::of(term),
            contest: Contest::default(),
            incoming: round.is_behind(me, best).then(|| Incoming::from(winner)),
            outgoing: sends.then(|| Outgoing::begin(step, id, &self.state)),
            partial_entries: PartialEntries::default(),
            round,
        });
        self.acknowledge(step);
        self.promise(step, term);
    }

    /// This host is incompatible with the cluster, so it stays passive until the next round.
    fn become_incompatible(&mut self, step: &mut Step, round: Round, protocol: Protocol, winner: NodeId) {
        if winner == self.me() && self.unreadable.state().is_some() {
            // This host declared itself incompatible because it could not read another member's snapshot. That member
            // is not in this round, and now this host's own state has won, so the others are waiting for its snapshot.
            // Withdraw the declaration, and start again.
            self.unreadable.forget_state();
            self.stage = Stage::Incompatible { round, why: None };
            return self.open_round(step, Vec::new());
        }
        let why = self.unreadable.describe(&self.identity.software, protocol);
        step.log(Severity::Critical, why.clone());
        self.stage = Stage::Incompatible { round, why: Some(why) };
    }

    /// Handles a part of the snapshot. The ring delivers the parts in order, also to the winner, which uses each
    /// delivery as the signal to send another part.
    fn snapshot_part(&mut self, step: &mut Step, from: NodeId, part: SnapshotPart, observer: &mut impl Observer) {
        let Some(joined) = self.stage.joined(part.round) else { return };
        if let Some(outgoing) = &mut joined.outgoing {
            outgoing.send_next_part(step);
        }
        let Some(incoming) = &mut joined.incoming else { return };
        let Some(snapshot) = incoming.add(step, from, part).transpose() else { return };
        match snapshot.and_then(|text| self.state.restore_reusing_config(&text)) {
            Ok(state) => {
                let held = joined.incoming.take().map(Incoming::into_held).unwrap_or_default();
                self.install_snapshot(step.now, state);
                observer.state_replaced();
                for (from, message) in held {
                    self.handle_ordered(step, from, message, observer);
                }
                self.vote(step);
            }
            // This host cannot read the snapshot. If it just stopped here, the others would consider it unresponsive
            // and fence it. So it opens another round, in which it declares itself incompatible. It tries again after
            // the next membership change.
            Err(error) => {
                self.unreadable.note_state(&error);
                self.open_round(step, Vec::new());
            }
        }
    }

    /// Installs the winner's snapshot in memory. It is written to the store only when the term opens.
    fn install_snapshot(&mut self, now: Now, state: State) {
        // If this host's history has diverged from the winner's, a `View` must record that, so that epochs move past
        // those that both sides have used (`state/split.rs`). The round may end before its term opens, and the
        // installed state does not show the divergence, so remember it for the next `Hello`.
        let last = self.state.quorate_round();
        if state.diverged(self.state.term(), last) {
            self.lost_round = last;
        }
        self.state = CachedState::new(state);
        // The installed state may already list this daemon as a member, although it never applied that `View`. The next
        // term would then trust its clock as that of a continuing member (`TermVotes::time`), so set the clock to the
        // state's time now.
        //
        // Otherwise only move the clock forward. It is then used only if no member continues, as after a power failure,
        // and setting it back to the state's time would lose the duration of the outage.
        let me = Member::new(self.me(), self.identity.boot.clone(), self.identity.incarnation);
        if self.state.stays(&me) {
            self.clock = Clock::showing(now, self.state.time());
        } else {
            self.clock.catch_up(now, self.state.time());
        }
        self.disk.snapshot_installed();
        self.commit.snapshot_installed();
        self.proposals.snapshot_installed();
    }
}
