//! The node: one host's part in the cluster, as a pure state machine.
//!
//! It joins, synchronises, proposes, applies, persists and hands out work. Its caller (tokio in the daemon, the event
//! queue in the simulator) passes every event to [`Node::step`] and carries out the returned actions in order. The
//! node never blocks, waits or reads a clock.
//!
//! ```text
//!        RingView              all Hellos in            Quorate in order
//!  out ───────────► syncing ─────────────────► joined ───────────────────► quorate: entries apply
//!   ▲                  ▲                         │ behind: wait for the snapshot first
//!   │ RingDown         └──── RingView ───────────┘
//!   └──── from anywhere
//! ```
//!
//! What must never happen here: the node applies an entry without quorum, hands out work that a majority does not have
//! on disk, or answers a request before a majority has the answer on disk.

mod cached;
mod commit;
mod corosync;
mod file;
mod large;
mod lease;
mod leaving;
mod left_out;
mod lost_state;
mod other_versions;
mod proposals;
mod ring_stop;
mod step;
mod summary;
mod survivor;
mod sync;
#[cfg(test)]
mod tests;
mod transfer;
mod waiting;

use crate::mutant::{self, Mutant};
use crate::state::State;
pub use crate::state::config::FileRefusal;
use crate::work::Assignments;
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::control::{DefinitionReply, Disarmed, FoundDefinition, Phase, Rights, Status};
use belay_proto::entry::{Departure, Entry, What};
use belay_proto::history::Severity;
use belay_proto::ring::{RingId, RingMessage, RoundId};
use belay_proto::{Index, NodeId, Protocol, RequestId, ServiceName, Term, Timestamp};
use cached::Cached;
use commit::Commit;
use corosync::CorosyncDone;
use file::ConfigFile;
pub use large::too_large;
use lease::Lease;
use leaving::HostShutdown;
use proposals::Proposals;
use ring_stop::RingStop;
use std::collections::{BTreeSet, VecDeque};
pub use step::{Action, Event, History, Identity, Now, PersistRecord};
pub use summary::Summary;
use sync::Sync;
use waiting::WaitingRequest;

/// How often a member sends a heartbeat.
pub const HEARTBEAT_MS: u64 = 1000;
/// How often the store is written at least.
const STORE_PROBE_MS: u64 = 5000;
/// After this time without a message, a member of the ring counts as silent.
pub const SILENT_AFTER_MS: u64 = 15_000;
/// How long each member waits for the one with the next lower id to propose a tick.
const TICK_STEP_MS: u64 = 300;
/// In a ring with more members, none repeats a tick that is under way. All of them would, and a slow ring would get slower.
const SMALL_RING_MAX: usize = 8;

/// One host's part in the cluster.
#[derive(Debug)]
pub struct Node {
    identity: Identity,
    state: State,
    cached: Cached,
    sync: Sync,
    commit: Commit,
    proposals: Proposals,
    /// Requests whose clients wait at this host.
    waiters: BTreeSet<RequestId>,
    waiting: VecDeque<WaitingRequest>,
    /// The last message of the quorum service.
    ring_quorum: Option<(RingId, bool)>,
    quorate: bool,
    /// Whether drivers were told that they may act. They are told only after they have the work list of this term,
    /// because an older list may contain work that the new view has cancelled.
    acting: bool,
    file: ConfigFile,
    corosync_done: CorosyncDone,
    /// The last change of the definitions that this host keeps in files.
    kept_definitions: (History, Index),
    /// The version of the configuration in the store when the daemon started.
    found_version: u64,
    disk_trouble: Option<String>,
    /// The store is marked as incomplete, and this host acknowledges entries that it has only in memory. The last one.
    in_memory: Option<Index>,
    /// When the store is written again although there is nothing new.
    probe_due_ms: u64,
    /// The round in which this host was last quorate, if that history lost and no view has said so yet.
    lost_round: Option<RoundId>,
    /// The state was taken over and is not in the store yet.
    unsaved: bool,
    /// Whether this host has lost its state and has not learned it again.
    lost_state: bool,
    /// What to do about a store that only a newer version can read.
    newer_store: Option<String>,
    /// Why this build cannot read the state of the present members.
    unreadable_state: Option<String>,
    /// The highest term that this host promised to help open, and the one on its disk.
    promised: Term,
    promised_on_disk: Term,
    /// Set when the daemon is told to end, with the last moment at which it had quorum since then.
    leaving: Option<(Departure, u64)>,
    left: bool,
    shutdown: HostShutdown,
    /// Corosync waits until this host has announced its absence.
    ring_stop: Option<RingStop>,
    /// The cluster's time at a moment of the monotonic clock.
    anchor: (u64, Timestamp),
    lease: Lease,
    last_ring_ms: u64,
    heartbeat_due_ms: u64,
    tick_due_ms: u64,
    /// Whether the last tick of this host has not come back yet.
    tick_under_way: bool,
    /// The entry that opened the present term.
    opened: Index,
    /// The last change of votes that this host called stored, and the term.
    votes_told: Option<(Term, Index)>,
    assigned: Option<Assignments>,
    assigned_for: Option<(Index, Index)>,
    actions: Vec<Action>,
}

impl Node {
    /// A node that has just started, with the state from its store. The store has all entries of that state.
    #[must_use]
    pub fn new(identity: Identity, state: State, now: Now) -> Self {
        let anchor = (now.mono_ms, state.time_at(now.wall).max(state.time()));
        let (persisted, promised) = (state.index(), state.term());
        Self {
            promised,
            promised_on_disk: promised,
            commit: Commit::new(persisted),
            proposals: Proposals::default(),
            cached: Cached::default(),
            sync: Sync::Out,
            waiters: BTreeSet::new(),
            waiting: VecDeque::new(),
            ring_quorum: None,
            quorate: false,
            acting: false,
            file: ConfigFile::default(),
            corosync_done: CorosyncDone::default(),
            kept_definitions: (History::default(), Index(0)),
            found_version: state.config().map_or(0, |config| config.version),
            disk_trouble: None,
            in_memory: None,
            probe_due_ms: now.mono_ms + STORE_PROBE_MS,
            lost_round: None,
            unsaved: false,
            lost_state: false,
            newer_store: None,
            unreadable_state: None,
            leaving: None,
            left: false,
            shutdown: HostShutdown::default(),
            ring_stop: None,
            anchor,
            lease: Lease::default(),
            last_ring_ms: now.mono_ms,
            heartbeat_due_ms: now.mono_ms,
            tick_due_ms: now.mono_ms,
            tick_under_way: false,
            opened: Index(0),
            votes_told: None,
            assigned: None,
            assigned_for: None,
            actions: Vec::new(),
            identity,
            state,
        }
    }

    /// Sets the promise that the store contains.
    #[must_use]
    pub fn having_promised(mut self, term: Term) -> Self {
        self.promised = self.promised.max(term);
        self.promised_on_disk = self.promised;
        self
    }

    /// This host's copy of the replicated state.
    #[must_use]
    pub fn state(&self) -> &State {
        &self.state
    }

    /// This host and this run of its daemon.
    #[must_use]
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Whether entries apply.
    #[must_use]
    pub fn quorate(&self) -> bool {
        self.quorate
    }

    /// The current history, to label what the store writes.
    #[must_use]
    pub fn history(&self) -> History {
        self.commit.history
    }

    /// The last entry that a majority has on disk.
    #[must_use]
    pub fn committed(&self) -> Index {
        self.commit.committed
    }

    /// Handles one event and returns the actions for the caller.
    pub fn step(&mut self, now: Now, event: Event) -> Vec<Action> {
        match event {
            Event::RingView { ring, members, hosts } => self.ring_view(now, ring, members, hosts),
            Event::RingMessage { from, message } => self.ring_message(now, from, message),
            Event::Unreadable { from, reason } => self.cannot_read(now, from, &reason),
            Event::RingQuorum { ring, quorate } => self.quorum_reported(now, ring, quorate),
            Event::RingDown { reason } => self.ring_down(&reason),
            Event::Persisted { history, index } => self.persisted(now, history, index),
            Event::MarkedIncomplete => self.marked_incomplete(now),
            Event::Promised(term) => {
                self.promised(now, term);
                self.store_works(now);
            }
            Event::PersistFailed { reason } => self.persist_failed(now, reason),
            Event::Submit { id, by, request } => self.receive(now, id, by, request),
            Event::Report(what) => self.report(now, what),
            Event::ConfigFile { version, text } => self.file_changed(version, text),
            Event::ConfigFileRefused(refusal) => self.file_refused(refusal),
            Event::ConfigFileEdited(edited) => self.file.edited = edited,
            Event::Timer => {}
            Event::RingStops => self.ring_stops(now),
            Event::Leave { how } => self.leaving = Some((how, now.mono_ms)),
        }
        self.end_doubt(now);
        self.offer_config(now);
        self.keep_config();
        self.tell_votes_stored(now);
        self.maintain_corosync();
        self.leave_if_removed(now);
        self.keep_definitions();
        self.review_waiting(now);
        // First, because this host must not leave with an armed watchdog.
        self.guide_watchdog(now);
        self.give_up_if_told();
        self.power_off_if_told();
        self.leave_if_told(now);
        self.release_ring(now);
        self.acknowledge_from_memory();
        #[cfg(feature = "next-protocol")]
        self.greet(now);
        self.keep_time(now);
        self.hand_out();
        std::mem::take(&mut self.actions)
    }

    /// The cluster's time. It follows the monotonic clock and is never behind an applied entry, so a jump of one
    /// host's wall clock does not change it.
    fn clock(&self, now: Now) -> Timestamp {
        let (mono, time) = self.anchor;
        Timestamp(time.0.saturating_add(now.mono_ms.saturating_sub(mono)))
    }

    fn ring_message(&mut self, now: Now, from: NodeId, message: RingMessage) {
        self.last_ring_ms = now.mono_ms;
        if let Some(round) = self.sync.round_mut() {
            round.heard.insert(from, now.mono_ms);
        }
        match message {
            RingMessage::Sync { round, ring, hosts, without } => {
                self.sync_opened(now, from, (round, ring), hosts, &without);
            }
            RingMessage::Hello(hello) => self.hello(now, from, hello),
            RingMessage::Snapshot(part) => self.snapshot_part(now, from, part),
            RingMessage::Alive { sign, heard } => self.sign_arrived(now, from, sign, &heard),
            ordered => self.in_order(now, from, ordered),
        }
    }

    /// While this host waits for a snapshot, messages that depend on the state wait too.
    fn in_order(&mut self, now: Now, from: NodeId, message: RingMessage) {
        let Some(round) = self.sync.joined_mut() else { return };
        if let Some(awaited) = &mut round.awaiting {
            awaited.buffer.push((from, message));
            return;
        }
        match message {
            RingMessage::Quorate { round, term, time } => self.became_quorate(now, from, (round, term), time),
            RingMessage::QuorumLost { round } => self.lost_quorum(now, round),
            RingMessage::Entry(entry) => self.entry(now, from, &entry),
            RingMessage::EntryPart { round, part, parts, data } => {
                self.entry_part(now, from, round, (part, parts), &data)
            }
            RingMessage::Persisted { round, index, on_disk } => self.peer_persisted(from, round, index, on_disk),
            RingMessage::Sync { .. } | RingMessage::Hello(_) | RingMessage::Snapshot(_) | RingMessage::Alive { .. } => {
            }
        }
    }

    fn entry(&mut self, now: Now, from: NodeId, entry: &Entry) {
        let applies = self.quorate || mutant::is(Mutant::ApplyInquorate);
        if !applies || entry.from != from {
            return;
        }
        self.apply(now, entry);
        // A daemon that hung reads this late, and its grace may end before its next heartbeat.
        let counts_as_silent = matches!(entry.what, What::Silent { node, .. } if node == self.identity.node);
        if counts_as_silent && self.state.protocol() >= Protocol::V0_3 {
            self.propose_sign_of_life(now);
        }
        if from == self.identity.node {
            self.tick_under_way &= entry.what != What::Tick;
            self.note_announcement(&entry.what);
            self.proposals.delivered(self.state.index(), &entry.what);
        }
    }

    fn apply(&mut self, now: Now, entry: &Entry) {
        let events = self.state.apply(entry);
        self.cached = Cached::default();
        if self.state.time() > self.clock(now) {
            self.anchor = (now.mono_ms, self.state.time());
        }
        let record = PersistRecord {
            history: self.commit.history,
            index: self.state.index(),
            term: self.state.term(),
            chain: self.state.chain(),
            entry: entry.clone(),
            events: events.clone(),
        };
        self.actions.push(Action::Persist(vec![record]));
        if !events.is_empty() {
            self.actions.push(Action::Publish(events));
        }
    }

    /// The cluster has decided that this host gives up its VMs.
    fn give_up_if_told(&mut self) {
        let record = self.state.node(self.identity.node).filter(|_| self.quorate);
        let decided = record.and_then(|record| record.hanging_storage.gives_up());
        if decided.is_some_and(|decided| decided <= self.commit.committed) {
            self.actions.push(Action::GiveUp);
        }
    }

    /// Gives clients the answers that are committed.
    fn answer_waiters(&mut self) {
        let committed = self.commit.committed;
        self.waiters.retain(|id| {
            let answer = self.state.answer_to(id);
            let safe = answer.filter(|(_, at)| *at <= committed || mutant::is(Mutant::AnswerBeforeMajority));
            self.actions.extend(safe.map(|(verdict, _)| Action::Reply { id: id.clone(), verdict: verdict.clone() }));
            safe.is_none()
        });
        self.answer_forgotten();
    }

    /// Gives drivers the changes to their work, and clients their answers.
    fn hand_out(&mut self) {
        if !self.waiters.is_empty() {
            self.answer_waiters();
        }
        let committed = self.commit.committed;
        // After taking over a snapshot, nothing counts as committed until a majority has this term's view. A list made
        // now would lack the work that drivers are doing, and they would begin it again when it returns.
        if !self.quorate || committed < self.opened && !mutant::is(Mutant::FormerTermCounts) {
            return;
        }
        let key = (self.state.index(), committed);
        if self.assigned_for != Some(key) {
            self.assigned_for = Some(key);
            let first = self.assigned.is_none();
            let assigned = self.assigned.get_or_insert_default();
            let changed = self.state.assign(self.identity.node, committed, assigned);
            if changed || first {
                self.actions.push(Action::Assign(assigned.clone()));
            }
        }
        let withdrawn = self.sync.round().is_some_and(|round| self.ring_quorum == Some((round.ring, false)));
        if !self.acting && !withdrawn {
            self.acting = true;
            self.actions.push(Action::Quorate(true));
        }
    }

    /// Entries stop applying. Drivers keep their list, so that a change of membership does not cancel work, such as
    /// fencing the lost host. They begin nothing new, because they ask for quorum right before they act.
    fn stop_working(&mut self) {
        self.assigned_for = None;
        (self.acting, self.tick_under_way) = (false, false);
        if self.quorate {
            self.quorate = false;
            self.actions.push(Action::Quorate(false));
        }
    }

    fn log(&mut self, severity: Severity, text: impl Into<String>) {
        self.actions.push(Action::Log(severity, text.into()));
    }

    fn phase(&self) -> Phase {
        match &self.sync {
            _ if self.leaving.is_some() => Phase::Leaving,
            Sync::Out | Sync::LeftOut(_) => Phase::Joining,
            Sync::Syncing(_) => Phase::Synchronising,
            Sync::Joined(round) if round.awaiting.is_some() => Phase::Synchronising,
            Sync::Joined(_) => Phase::Working,
        }
    }

    /// The status of the cluster, from this host's copy of the state.
    #[must_use]
    pub fn status(&self, now: Now) -> Status {
        let state = &self.state;
        let alarms = self.alarms(now);
        let mut members = state.member_statuses(self.identity.node);
        for member in &mut members {
            // The state contains the members of the last quorate view. Without quorum, only the ring knows the present
            // ones.
            if !self.quorate {
                member.online = self.sync.members().contains(&member.id);
            }
            if let Some(words) = self.shutdown.words().filter(|_| member.local) {
                member.detail = words;
            }
        }
        Status {
            cluster: state.config().map(|config| config.name.clone()).unwrap_or_default(),
            config_version: state.config().map_or(0, |config| config.version),
            node: self.identity.node,
            phase: self.phase(),
            quorate: self.quorate,
            term: state.term(),
            index: state.index(),
            committed: self.commit.committed,
            time: state.date(self.clock(now)),
            age_ms: now.mono_ms.saturating_sub(self.last_ring_ms),
            locked: state.locked(),
            disarmed: state.disarmed().map(|it| Disarmed { until: state.date(it.until), ..it.clone() }),
            members,
            quorum_device: state.quorum_device(),
            services: state.service_statuses(),
            // Without quorum, no turn passes on.
            forecast: self.quorate.then(|| crate::show::forecast(state.overview(), self.clock(now))).flatten(),
            alarms: alarms.iter().map(|alarm| alarm.text.clone()).collect(),
            alarm_details: alarms,
            rights: Rights::Read,
        }
    }

    /// What needs an administrator: first what only this host knows, then what the state says.
    fn alarms(&self, now: Now) -> Vec<Alarm> {
        let left_out = self.sync.round().and_then(|round| round.trouble.clone());
        let disk_trouble = self.disk_trouble.as_ref().filter(|_| self.in_memory.is_none());
        let unwritten =
            disk_trouble.map(|why| format!("this host cannot write its store, so it acknowledges nothing: {why}"));
        let own = [
            self.newer_store.clone().map(|text| self.own_alarm(AlarmKind::StoreTooNew, text)),
            self.ring_alarm(now),
            left_out.map(|text| self.own_alarm(AlarmKind::HostLeftOut, text)),
            unwritten.map(|text| self.own_alarm(AlarmKind::StoreNotWritable, text)),
            self.upgrade_alarm().or_else(|| self.lost_state_alarm()).or_else(|| self.votes_alarm()),
            self.file_alarm(),
        ];
        // The first host of the morning still has the state of the night.
        let shutdown = self.state.shutdown_alarm().filter(|_| self.quorate);
        own.into_iter()
            .flatten()
            .chain(self.state.alarms())
            .chain(shutdown)
            .chain(self.unable_to_read_alarms(now))
            .collect()
    }

    /// An alarm about this host. Without a state, only its file has its name.
    fn own_alarm(&self, kind: AlarmKind, text: String) -> Alarm {
        let (me, config) = (self.identity.node, self.state.config().or(self.file.config.as_ref()));
        kind.alarm(text).on([config.map_or_else(|| self.state.node_name(me), |config| config.node_name(me))])
    }

    /// The definition of a VM; none if there is no such service.
    #[must_use]
    pub fn definition(&self, vm: &ServiceName) -> Option<DefinitionReply> {
        let vm = &self.state.called(vm);
        self.state.service(vm)?;
        let Some(definition) = self.state.definition(vm) else { return Some(DefinitionReply::default()) };
        let found = definition.found.iter().map(|(node, found)| FoundDefinition {
            node: *node,
            text: found.text.clone(),
            reverted: found.reverted,
        });
        let (version, text) = (definition.version, definition.text.clone());
        Some(DefinitionReply { version, text, found: found.collect() })
    }
}
