//! State machine replication: keeps this host's copy of the cluster state equal to the copies on the other members.
//!
//! This comment describes the whole protocol, and the other modules add only their details. In short, corosync orders
//! the entries, and Belay adds terms, durable majority commit and joint consensus much as Raft has them, but without a
//! leader.
//!
//! # Ordering
//!
//! The *ring* is corosync's process group (CPG), used with agreed ordering. Any member may broadcast an entry. The ring
//! delivers it to all members, including the sender, in one total order, and reports each membership change at a
//! definite place in that order. A member applies an entry as soon as it is delivered, and `State::apply` is
//! deterministic, so members that start from the same state stay equal.
//!
//! That leaves three problems. The ring stores nothing, so a daemon that restarts has missed entries. Around a network
//! partition, the two sides may have received different last entries. And corosync reports quorum on a separate
//! channel, so members learn of it at different places in the order.
//!
//! ```text
//!        RingView            every Hello has arrived            a majority has sent Quorate
//!  Out ────────────► Syncing ───────────────────────► Joined ───────────────────────────────► Joined, term open:
//!                       │       (a member that is behind installs a snapshot first)           entries are applied
//!                       └──► Incompatible: this build is incompatible with the cluster
//!
//!  From any stage, RingView leads to Syncing and RingDown to Out. QuorumLost closes the term, but stays in Joined.
//! ```
//!
//! # Synchronisation after a membership change (`sync`, `round`, `transfer`)
//!
//! Every membership change closes the current term, and entries are discarded until the next one opens.
//!
//! 1. The member with the lowest id starts a *round* by broadcasting `Sync`.
//! 2. Every member answers with a `Hello`, which has the term, index and hash of its state, and the highest term that
//!    it has promised. A member that does not answer within some seconds is excluded from a new round.
//! 3. All members see the same `Hello`s, so each picks the same winner: the state with the highest term, and among
//!    those the one with the highest index.
//! 4. The winner broadcasts a snapshot if any member's state differs from its own. Those members install it in place of
//!    their state, and buffer other messages until then.
//!
//! # Terms (`term`, `term_votes`, `voter`)
//!
//! A term is a period in which one set of members has quorum and applies entries.
//!
//! 1. Each member derives the same next term from the `Hello`s: one more than the highest term that any of them has
//!    promised, or that the winning state has. It writes that number to disk as its *promise*.
//! 2. Once the promise is on disk and corosync reports quorum, the member votes by broadcasting `Quorate`. It votes
//!    only if the daemons in the round are a majority too: corosync also counts hosts on which no daemon runs.
//! 3. When the ring has delivered the votes of a majority, every member builds the same `View` entry and applies it.
//!    That opens the term, at the same place in the order on all members.
//!
//! A loss of quorum without a membership change goes through the ring too (`QuorumLost`), and closes the term.
//!
//! # Commit (`entries`, `proposals`, `persist`, `commit`, `disk`)
//!
//! Each member writes an applied entry to its store, and then broadcasts `Persisted`. From these acknowledgements each
//! member computes the *commit index* for itself: the highest index that a majority has stored, provided that it is not
//! below the `View` of the current term.
//!
//! The applied state therefore runs ahead of the commit index, and its newest entries can still be lost if another
//! state wins the next round. So the node hands out work and answers clients only for committed entries. A proposer
//! keeps its proposals, and sends those that the ring has not delivered again in the next term.
//!
//! # Why no committed entry is lost
//!
//! Any two majorities share a host. That gives two guarantees:
//!
//! * Term numbers are unique, and grow. A term opens only after a majority has stored its promise, so every later round
//!   that can open a term includes a member that reports this promise, and picks a higher number.
//! * The winner of such a round has every committed entry. An entry that was committed in term T is stored on a
//!   majority together with T's `View`, so some member of the round reports at least term T and that index. A state
//!   that beats this member's is either a longer one of term T, or one of a later term, which began with the winner of
//!   an earlier round and so has the entry by the same argument.
//!
//! Both depend on hosts remembering what they have acknowledged. A host whose store was damaged therefore does not vote
//! until it has the state again (`voter`), and a host with a full disk marks its store as incomplete before it
//! acknowledges entries from memory (`disk`).
//!
//! # Changes of the voter set (`state/voter_set.rs`)
//!
//! A majority means a majority of the votes in `cluster.conf`. Majorities of two different voter sets need not share a
//! host, so a change uses joint consensus: from the entry that changes the votes until the entry `VotesStored`, opening
//! a term and committing an entry need a majority of both the old and the new set.
//!
//! # Cluster time (`clock`, `term_votes`, `state/wall_clock.rs`)
//!
//! Timeouts must expire at the same entry on all members, so the state reads no clock. Every entry carries its
//! proposer's cluster time, and the time of the state is the highest one so far. Between entries, each host advances
//! its cluster clock with its monotonic clock, and proposes a `Tick` when a timeout is due. A new term continues with
//! the clock of a member of the previous term. Wall clocks set the time only if there is no such member, as after a
//! power failure.
//!
//! # Two-node clusters (`survivor`, `state/split.rs`, `state/view.rs`)
//!
//! With `two_node`, each host is a majority alone, so the argument above does not hold, and fencing has to prevent
//! split brain. While both hosts are members, a term needs both votes and an entry both acknowledgements. After a
//! partition, each host may open terms and commit entries by itself. If one of them has proof of the other one's end
//! when they meet again, its state wins, whatever the terms are. What the losing host committed alone is lost, even if
//! a client got an answer (`docs/how-to/two-hosts.md`).
//!
//! # The tie-breaker (`claim`)
//!
//! If a witness has a vote, a round with exactly half of the votes can open a term too, after it has won a claim on the
//! shared storage. It then commits only what all its voters have stored. Both guarantees above still hold.
//!
//! # Differences from Raft
//!
//! | | Raft | Belay |
//! |---|---|---|
//! | order of entries | chosen by the leader | chosen by corosync; every member proposes |
//! | a vote | elects a leader | agrees to open a term; the winner of a round only supplies the snapshot |
//! | a new term | after an election timeout | after a membership change, or when quorum returns |
//! | a member that is behind | gets the missing entries, or a snapshot | always gets a whole snapshot |
//! | an entry is applied | after commit | on delivery; only its effects wait for commit |
//! | the commit index | computed by the leader | computed by every member |
//! | older terms' entries commit | with an entry of the leader's term | likewise, with the term's `View` |
//!
//! # Layout
//!
//! Only `sync`, `term`, `claim`, `entries` and `persist` change a `Replica`. Most other modules define one of its parts, with
//! private fields. This file has the read-only queries that the tasks use.

mod alarms;
mod cached;
mod claim;
mod clock;
mod commit;
mod disk;
mod entries;
mod incompatible;
mod large;
mod persist;
mod proposals;
mod ring;
mod round;
mod survivor;
mod sync;
mod term;
mod term_votes;
mod transfer;
mod voter;

use super::{HistoryGeneration, Identity, Now, Step};
use crate::mutant::{self, Mutant};
use crate::state::membership::record::NodeRecord;
use crate::state::{State, VoterSet};
use belay_config::Validated;
use belay_proto::control::Phase;
use belay_proto::entry::Entry;
use belay_proto::ring::{RingId, RoundId};
use belay_proto::{Index, NodeId, Term, Timestamp};
use cached::CachedState;
use clock::Clock;
use commit::Commit;
use disk::Disk;
use incompatible::Unreadable;
use proposals::Proposals;
use ring::Ring;
use round::Round;
use sync::Stage;
#[cfg(test)]
pub(super) use transfer::PARTS_UNDER_WAY;
pub(super) use voter::Missed;
use voter::VoteEligibility;

/// This host's copy of the state, and its part in the replication.
#[derive(Debug)]
pub(super) struct Replica {
    identity: Identity,
    state: CachedState,
    clock: Clock,
    ring: Ring,
    stage: Stage,
    /// Whether a term is open, so that entries are applied. Corosync's quorum is only one of the conditions for that.
    term_is_open: bool,
    voter: VoteEligibility,
    disk: Disk,
    commit: Commit,
    proposals: Proposals,
    unreadable: Unreadable,
    /// After this host has installed a snapshot from a diverged history: the last round in which it was quorate in its
    /// own. It reports that round in each `Hello` until a `View` has recorded the divergence.
    lost_round: Option<RoundId>,
    /// The id of the last call about ballots and claims.
    last_call: u64,
    /// When a member last asked for a claim, and the last term before that.
    claim_asked: Option<(u64, Term)>,
    /// Corosync has been given the witness's vote, and no majority has opened a term since.
    has_voted_in_ring: bool,
}

/// Is notified of each change of the state as it happens.
///
/// Inspecting the state after the step would miss changes: the last part of a snapshot also releases all buffered
/// messages, so one step can replace the state, open a term and apply many entries.
pub(super) trait Observer {
    /// This host has installed a peer's snapshot.
    fn state_replaced(&mut self);
    /// The view that opens a term was applied.
    fn term_opened(&mut self, replica: &Replica, step: &mut Step);
    /// An entry from the ring was applied.
    fn entry_applied(&mut self, replica: &Replica, step: &mut Step, entry: &Entry);
}

impl Replica {
    /// Creates a replica from the state that was loaded from the store, so all its entries are known to be on disk.
    pub(super) fn new(identity: Identity, state: State, now: Now) -> Self {
        Self {
            identity,
            clock: Clock::showing(now, state.time_at(now.wall).max(state.time())),
            ring: Ring::new(now),
            stage: Stage::Out,
            term_is_open: false,
            voter: VoteEligibility::default(),
            disk: Disk::new(now, state.index(), state.term()),
            commit: Commit::default(),
            proposals: Proposals::default(),
            unreadable: Unreadable::default(),
            lost_round: None,
            last_call: 0,
            claim_asked: None,
            has_voted_in_ring: false,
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

    /// The active configuration, or this host's own `cluster.conf` if the state has none yet.
    pub(super) fn config_or_file(&self) -> Option<&Validated> {
        self.state.config().or(self.own_file())
    }

    pub(super) fn uses_watchdogs(&self) -> bool {
        self.state.uses_watchdogs()
    }

    /// The cluster time at which the next timeout in the state is due.
    pub(super) fn next_tick(&self) -> Option<Timestamp> {
        self.state.next_tick()
    }

    /// The migration that `belay balance` would make, if the load is uneven enough to suggest it.
    pub(super) fn balance_hint(&self) -> Option<belay_proto::migration::BalanceMove> {
        self.state.balance_hint()
    }

    /// The current cluster time.
    pub(super) fn time(&self, now: Now) -> Timestamp {
        self.clock.read(now)
    }

    pub(super) fn term_is_open(&self) -> bool {
        self.term_is_open
    }

    pub(super) fn history(&self) -> HistoryGeneration {
        self.disk.history()
    }

    /// The commit index: the last entry that a majority has stored.
    pub(super) fn committed(&self) -> Index {
        self.commit.committed()
    }

    pub(super) fn is_committed(&self, index: Index) -> bool {
        index <= self.committed()
    }

    /// Whether the `View` that opened the latest term is committed.
    pub(super) fn term_is_committed(&self) -> bool {
        self.commit.has_term()
    }

    /// Whether the latest event about this host, such as its announcement that it is leaving, is committed.
    pub(super) fn has_announced(&self) -> bool {
        self.own_record().and_then(|record| record.last_event).is_some_and(|event| self.is_committed(event.index))
    }

    /// The store error that keeps this host from acknowledging entries, if there is one.
    pub(super) fn cannot_store(&self) -> Option<&str> {
        self.disk.blocked_by()
    }

    pub(super) fn proposals(&self) -> &Proposals {
        &self.proposals
    }

    /// The current round, which may not have been opened yet. `None` while this host is in no ring.
    pub(super) fn round(&self) -> Option<&Round> {
        self.stage.round()
    }

    /// The current round, once it is complete and this host has the winning state.
    pub(super) fn synced_round(&self) -> Option<&Round> {
        self.stage.synced()
    }

    /// The members of the current round.
    pub(super) fn members(&self) -> &[NodeId] {
        self.round().map_or(&[], Round::members)
    }

    pub(super) fn phase(&self) -> Phase {
        match self.stage {
            Stage::Out | Stage::Incompatible { .. } => Phase::Joining,
            _ if self.synced_round().is_some() => Phase::Working,
            _ => Phase::Synchronising,
        }
    }

    /// Whether this host is an incompatible member, which the others have excluded.
    pub(super) fn is_incompatible(&self) -> bool {
        matches!(self.stage, Stage::Incompatible { .. })
    }

    /// Whether this host has lost its state, and has not been in a term since.
    pub(super) fn has_lost_state(&self) -> bool {
        self.voter.has_lost_state()
    }

    pub(super) fn has_newer_store(&self) -> bool {
        self.unreadable.store().is_some()
    }

    /// For how long the ring has delivered nothing.
    pub(super) fn ring_silent_ms(&self, now: Now) -> u64 {
        self.ring.silent_ms(now)
    }

    /// Whether the last report of the quorum service says that this ring has no quorum.
    pub(super) fn quorum_denied(&self, ring: RingId) -> bool {
        self.ring.quorum_of(ring) == Some(false)
    }

    /// The voter sets of which a majority is needed: one normally, several during a change of votes, and none before
    /// the cluster has a configuration.
    pub(super) fn voter_sets(&self) -> Vec<VoterSet> {
        if mutant::is(Mutant::HostsVoteForDaemons) { Vec::new() } else { self.state.voter_sets() }
    }

    /// Whether `nodes` are enough to open a term or to grant a watchdog lease: a majority of each voter set.
    ///
    /// With `two_node`, or before there is a voter set, all members of the round are needed instead.
    pub(super) fn is_sufficient_majority(&self, voter_sets: &[VoterSet], nodes: &[NodeId]) -> bool {
        let members = self.members();
        if voter_sets.is_empty() {
            members.iter().all(|id| nodes.contains(id))
        } else {
            voter_sets.iter().all(|voter_set| voter_set.intersects_every_quorum(nodes, members))
        }
    }
}

/// Lets tests set up situations that would otherwise need several hosts.
#[cfg(test)]
impl Replica {
    pub(super) fn replace_state(&mut self, state: State) {
        self.state = CachedState::new(state);
    }

    pub(super) fn set_time(&mut self, now: Now, time: Timestamp) {
        self.clock = Clock::showing(now, time);
    }

    pub(super) fn could_read_state(&self) -> bool {
        self.unreadable.state().is_none()
    }
}
