//! The replica: this host's copy of the state, and what keeps it equal to the copies of the other members.
//!
//! ```text
//!        RingView              all Hellos in            Quorate in order
//!  out ───────────► syncing ─────────────────► joined ───────────────────► quorate: entries apply
//!   ▲                  ▲                         │ behind: wait for the snapshot first
//!   │ RingDown         └──── RingView ───────────┘
//!   └──── from anywhere
//! ```
//!
//! Each part of the replica has a file and private fields. Four files let the parts work together, and only they change the replica:
//!
//! | file | job |
//! |---|---|
//! | `sync` | after a change of membership, members compare their states, and take over the most advanced one |
//! | `term` | with quorum and the promises of a majority, a term opens |
//! | `entries` | entries are proposed, and applied in the ring's order |
//! | `persist` | members acknowledge what they have stored, and entries become committed |
//!
//! This file has what the chores can ask.

mod alarms;
mod cached;
mod clock;
mod commit;
mod disk;
mod election;
mod entries;
mod large;
mod left_out;
mod persist;
mod proposals;
mod ring;
mod round;
mod survivor;
mod sync;
mod term;
mod transfer;
mod voter;

use super::{History, Identity, Now, Step};
use crate::mutant::{self, Mutant};
use crate::state::membership::record::NodeRecord;
use crate::state::{Electorate, State};
use belay_config::Validated;
use belay_proto::control::Phase;
use belay_proto::entry::Entry;
use belay_proto::ring::{RingId, RoundId};
use belay_proto::{Index, NodeId, Protocol, Rule, Timestamp};
use cached::CachedState;
use clock::Clock;
use commit::Commit;
use disk::Disk;
use left_out::Unreadable;
use proposals::Proposals;
use ring::Ring;
use round::Round;
use sync::Stage;
#[cfg(test)]
pub(super) use transfer::PARTS_UNDER_WAY;
use voter::Voter;

/// This host's copy of the state, and its part in the replication.
#[derive(Debug)]
pub(super) struct Replica {
    identity: Identity,
    state: CachedState,
    clock: Clock,
    ring: Ring,
    stage: Stage,
    /// Whether a term is open, so that entries apply.
    quorate: bool,
    voter: Voter,
    disk: Disk,
    commit: Commit,
    proposals: Proposals,
    unreadable: Unreadable,
    /// The round in which this host was last quorate, if that history lost and no view has said so yet.
    lost_round: Option<RoundId>,
}

/// Learns of each change of the state at once. After the step would be too late: the last part of a snapshot also releases all
/// messages that have waited for it.
pub(super) trait Observer {
    /// A peer's state has replaced this host's.
    fn state_replaced(&mut self);
    /// The view that opens a term was applied.
    fn term_opened(&mut self, replica: &Replica, step: &mut Step);
    /// An entry from the ring was applied.
    fn entry_applied(&mut self, replica: &Replica, step: &mut Step, entry: &Entry);
}

impl Replica {
    /// The store has all entries of this state.
    pub(super) fn new(identity: Identity, state: State, now: Now) -> Self {
        Self {
            identity,
            clock: Clock::showing(now, state.time_at(now.wall).max(state.time())),
            ring: Ring::new(now),
            stage: Stage::Out,
            quorate: false,
            voter: Voter::default(),
            disk: Disk::new(now, state.index(), state.term()),
            commit: Commit::default(),
            proposals: Proposals::default(),
            unreadable: Unreadable::default(),
            lost_round: None,
            state: CachedState::new(state),
        }
    }

    pub(super) fn identity(&self) -> &Identity {
        &self.identity
    }

    pub(super) fn me(&self) -> NodeId {
        self.identity.node
    }

    pub(super) fn state(&self) -> &State {
        &self.state
    }

    /// What the state says about this host.
    pub(super) fn own_record(&self) -> Option<&NodeRecord> {
        self.state.node(self.me())
    }

    /// The last valid `cluster.conf` of this host.
    pub(super) fn own_file(&self) -> Option<&Validated> {
        self.voter.file()
    }

    /// The configuration in force. Without a state, this host has only its file.
    pub(super) fn config_or_file(&self) -> Option<&Validated> {
        self.state.config().or(self.own_file())
    }

    pub(super) fn uses_watchdogs(&self) -> bool {
        self.state.uses_watchdogs()
    }

    /// When the state needs the next tick.
    pub(super) fn next_tick(&self) -> Option<Timestamp> {
        self.state.next_tick()
    }

    /// The migration for which `belay balance` is worth it.
    pub(super) fn balance_hint(&self) -> Option<belay_proto::migration::BalanceMove> {
        self.state.balance_hint()
    }

    /// The cluster's time.
    pub(super) fn time(&self, now: Now) -> Timestamp {
        self.clock.read(now)
    }

    pub(super) fn quorate(&self) -> bool {
        self.quorate
    }

    pub(super) fn history(&self) -> History {
        self.disk.history()
    }

    /// The last entry that a majority has on disk.
    pub(super) fn committed(&self) -> Index {
        self.commit.committed()
    }

    pub(super) fn is_committed(&self, index: Index) -> bool {
        index <= self.committed()
    }

    /// Whether a majority has the view that opened the last term.
    pub(super) fn term_is_committed(&self) -> bool {
        self.commit.has_term()
    }

    /// Whether a majority has the last event about this host.
    pub(super) fn has_announced(&self) -> bool {
        self.own_record().and_then(|record| record.last_event).is_some_and(|event| self.is_committed(event.index))
    }

    /// Why this host acknowledges no entry.
    pub(super) fn cannot_store(&self) -> Option<&str> {
        self.disk.blocked_by()
    }

    pub(super) fn proposals(&self) -> &Proposals {
        &self.proposals
    }

    /// The present round, or the wait for it.
    pub(super) fn round(&self) -> Option<&Round> {
        self.stage.round()
    }

    /// The round, once this host has the state that won it.
    pub(super) fn synced_round(&self) -> Option<&Round> {
        self.stage.synced()
    }

    /// The members of the present round.
    pub(super) fn members(&self) -> &[NodeId] {
        self.round().map_or(&[], Round::members)
    }

    pub(super) fn phase(&self) -> Phase {
        match self.stage {
            Stage::Out | Stage::LeftOut { .. } => Phase::Joining,
            _ if self.synced_round().is_some() => Phase::Working,
            _ => Phase::Synchronising,
        }
    }

    /// Whether the others go on without this host, because it cannot follow them.
    pub(super) fn is_left_out(&self) -> bool {
        matches!(self.stage, Stage::LeftOut { .. })
    }

    pub(super) fn has_newer_store(&self) -> bool {
        self.unreadable.store().is_some()
    }

    /// Builds with only the first protocol do not say that they cannot read the state. They answer the round, and fall silent.
    pub(super) fn may_be_unable_to_read(&self, node: NodeId) -> bool {
        let newest = self.round().and_then(|round| round.hellos().get(&node)).map(|hello| hello.software.newest);
        let says = |newest: Protocol| newest.has(Rule::MembersSayWhatTheyCannotRead);
        let is_older = newest.is_some_and(|newest| !says(newest)) && says(self.identity.software.newest);
        is_older && !self.commit.has_acknowledged(node)
    }

    /// For how long the ring has delivered nothing.
    pub(super) fn ring_silent_ms(&self, now: Now) -> u64 {
        self.ring.silent_ms(now)
    }

    /// Whether the last report of the quorum service says that this ring has no quorum.
    pub(super) fn quorum_denied(&self, ring: RingId) -> bool {
        self.ring.quorum_of(ring) == Some(false)
    }

    /// The electorates whose majorities decide.
    pub(super) fn deciding(&self) -> Vec<Electorate> {
        if mutant::is(Mutant::HostsVoteForDaemons) { Vec::new() } else { self.state.electorates() }
    }

    /// Whether every later quorate view must contain one of these members.
    pub(super) fn enough(&self, electorates: &[Electorate], nodes: &[NodeId]) -> bool {
        let members = self.members();
        if electorates.is_empty() {
            members.iter().all(|id| nodes.contains(id))
        } else {
            electorates.iter().all(|electorate| electorate.binds(nodes, members))
        }
    }
}

/// Shortcuts to situations that need several hosts.
#[cfg(test)]
impl Replica {
    pub(super) fn replace_state(&mut self, state: State) {
        self.state = CachedState::new(state);
    }

    pub(super) fn set_time(&mut self, now: Now, time: Timestamp) {
        self.clock = Clock::showing(now, time);
    }

    pub(super) fn identity_mut(&mut self) -> &mut Identity {
        &mut self.identity
    }

    pub(super) fn could_read_state(&self) -> bool {
        self.unreadable.state().is_none()
    }
}
