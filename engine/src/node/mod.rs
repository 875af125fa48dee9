//! The node: one host's part in the cluster, as a pure (sans-IO) state machine.
//!
//! Its caller (tokio in the daemon, the event queue in the simulator) passes every event to [`Node::step`] and carries
//! out the returned actions in order. The node never blocks, waits or reads a clock. It has two halves:
//!
//! * The `replica` keeps this host's copy of the state equal to the others, and tracks the commit index.
//!   `replica/mod.rs` describes the replication protocol.
//! * The `tasks` do whatever follows for this host from the state or from the passing of time. They can only read the
//!   replica.
//!
//! The node must never apply an entry without quorum, hand out work that is not committed, or answer a request before
//! the answer is committed.

mod limits;
mod replica;
mod status;
mod step;
mod tasks;
#[cfg(test)]
mod tests;

use crate::state::State;
pub use crate::state::config::FileRefusal;
use belay_proto::ring::{RingId, RingMessage};
use belay_proto::witness::service::News;
use belay_proto::{Index, Span, Term};
pub use limits::too_large;
use replica::{Missed, Replica};
pub use status::Summary;
use step::Step;
pub use step::{Action, Event, HistoryGeneration, Identity, Now, PersistRecord};
use tasks::{ClientRequest, NodeTasks, heartbeat};

/// How often a member sends a heartbeat.
pub const HEARTBEAT_MS: u64 = 1000;
/// A member of the ring that has sent nothing for this long is reported as unresponsive.
pub const SILENT_AFTER_MS: u64 = 15_000;
/// The node takes a step at least once per heartbeat. After this long without one, the daemon has stalled and its work
/// list may be stale, so executors must not act on it.
pub const HUNG_AFTER_MS: u64 = 3 * HEARTBEAT_MS;
/// See [`Node::FRESH_MS`].
const FRESH_MS: u64 = 5000;

/// One host's part in the cluster.
#[derive(Debug)]
pub struct Node {
    replica: Replica,
    tasks: NodeTasks,
}

impl Node {
    /// A status is considered current if the ring has delivered a message within this time. Each member sends a
    /// heartbeat every second.
    pub const FRESH_MS: u64 = FRESH_MS;

    /// Creates the node when the daemon starts. `state` must come from the store, because all its entries count as
    /// stored.
    #[must_use]
    pub fn new(identity: Identity, state: State, now: Now) -> Self {
        Self { tasks: NodeTasks::new(&state, now), replica: Replica::new(identity, state, now) }
    }

    /// Restores the highest promised term from the store.
    #[must_use]
    pub fn having_promised(mut self, term: Term) -> Self {
        self.replica.start_with_promise(term);
        self
    }

    /// Records that the store was damaged or incomplete, so that this host does not vote as if it remembered
    /// everything.
    #[must_use]
    pub fn having_lost_its_state(mut self) -> Self {
        self.replica.start_without_state();
        self
    }

    /// Records that only a newer version can read this host's store.
    ///
    /// The node still answers each round, so that the host is not fenced, but as an incompatible member that neither
    /// votes nor acts.
    #[must_use]
    pub fn having_a_newer_store(mut self, message: String) -> Self {
        self.replica.start_with_newer_store(message);
        self
    }

    /// Handles one event and returns the actions for the caller.
    pub fn step(&mut self, now: Now, event: Event) -> Vec<Action> {
        let mut step = Step::at(now);
        self.tasks.drivers.notice_hang(&mut step);
        self.handle(&mut step, event);
        self.run_tasks(&mut step);
        step.into_actions()
    }

    /// Dispatches an event to the replica or to a task.
    fn handle(&mut self, step: &mut Step, event: Event) {
        let Self { replica, tasks } = self;
        match event {
            Event::RingView { ring, members, hosts } => replica.ring_changed(step, ring, members, hosts),
            Event::RingMessage { from, message: RingMessage::Alive { sign, heard } } => {
                replica.note_alive(step.now, from);
                if from == replica.me() {
                    tasks.drivers.own_sign_arrived(sign.at_ms);
                }
                tasks.lease.sign_arrived(replica, step, from, sign, &heard);
            }
            Event::RingMessage { from, message } => replica.receive(step, from, message, tasks),
            Event::Unreadable { from, reason } => replica.cannot_read(step, from, &reason),
            Event::RingQuorum { ring, quorate } => {
                if tasks.false_quorum.trusts(replica, step, ring, quorate) {
                    self.rely_on_quorum(step, ring, quorate);
                }
            }
            Event::RingDown { reason } => {
                replica.ring_down(step, &reason);
                tasks.ring_stop.end();
            }
            Event::Persisted { history, index } => replica.persisted(step, history, index),
            Event::MarkedIncomplete => replica.marked_incomplete(step),
            Event::Promised(term) => replica.promised(step, term),
            Event::PersistFailed { reason } => replica.persist_failed(step, reason),
            Event::Submit { id, by, request } => {
                let request = ClientRequest { id, by, request };
                if let Some(what) = tasks.requests.receive(replica, step, request, tasks.leaving.has_begun()) {
                    replica.propose(step, what);
                }
            }
            Event::Report(what) => {
                if tasks.hand_over.note(&what) {
                    replica.report(step, what);
                }
            }
            Event::Health(report) => tasks.health.set_report(replica, step, report),
            Event::Carrier(carrier) => tasks.health.carrier = carrier,
            Event::WatchdogIsArmed { asked, resets_within } => {
                if let Some(what) = tasks.lease.device_is_armed(replica, asked, resets_within) {
                    replica.report(step, what);
                }
            }
            Event::Addresses(addresses) => tasks.health.set_addresses(addresses),
            Event::Nfs(client) => tasks.health.set_nfs_client(client),
            Event::Networks(networks) => tasks.health.set_networks(networks),
            Event::Witness(news) => {
                match &news {
                    News::Connected(_) => replica.witness_reconnects(step),
                    News::Vote { id, result } => replica.witness_answered(step, *id, result.clone()),
                    _ => {}
                }
                tasks.witness.receive(replica, step, &mut tasks.lease, news);
            }
            Event::ConfigFile { version, text } => match tasks.file.read(replica, version, text) {
                Ok(config) => replica.set_own_file(config),
                Err(refusal) => tasks.file.refuse(replica, step, refusal),
            },
            Event::ConfigFileRefused(refusal) => tasks.file.refuse(replica, step, refusal),
            Event::ConfigFileEdited(edited) => tasks.file.set_edited(edited),
            Event::ConfigKept(outcome) => tasks.file.was_kept(step, outcome),
            Event::Timer => {}
            Event::RingStops => tasks.ring_stop.begin(step.now),
            Event::Leave { how } => tasks.leaving.begin(step.now, how),
        }
    }

    /// Runs the tasks in order. They run after every event, and each checks for itself whether it has anything to do.
    fn run_tasks(&mut self, step: &mut Step) {
        // Quorum comes first, because nearly all tasks depend on it.
        if let Some(ring) = self.tasks.false_quorum.has_lasted(&self.replica, step.now) {
            self.rely_on_quorum(step, ring, true);
        }
        let Self { replica, tasks } = self;
        let now = step.now;
        if tasks.request_needs_claim(replica, now) {
            replica.ask_for_claim(step);
        }
        let missed = tasks.witness.missed(replica, now);
        if let Missed::Request(host, term) = missed
            && tasks.requests.awaits_fencing_of(host)
        {
            replica.go_on_without(step, host, term);
        }
        replica.note_missed(step, missed);
        tasks.preference.observe(replica, tasks.health.carrier, now);
        replica.contest(step, |replica, half| tasks.claim_delay_ms(replica, half, now));

        // The configuration. A host that was removed begins to leave here, before it takes another request.
        tasks.file.offer(replica, step);
        tasks.file.keep_config(replica, step);
        tasks.votes.tell_stored(replica, step);
        tasks.corosync_conf.maintain(replica, step);
        tasks.leaving.begin_if_removed(replica, step, tasks.file.version());
        tasks.definitions.keep(replica, step);

        // Requests are proposed one by one, because each proposal counts towards the limit that admits the next.
        while let Some(what) = tasks.requests.next_proposal(replica, step, tasks.leaving.has_begun()) {
            replica.propose(step, what);
        }

        // A host that is leaving may be stopping its services already, and must not get a second list of stops.
        tasks.hand_over.end_if_joined(replica);
        if !tasks.leaving.has_begun() {
            let request = tasks.witness.request_to_this_host(replica, step.now);
            tasks.hand_over.advance(replica, step, &mut tasks.drivers, request);
        }

        // A drained host closes its witnesses before it leaves, and a host writes its heartbeat before it gets work.
        tasks.witness.advance(replica, step, &tasks.lease, tasks.hand_over.answer());

        // Shutdown and departure. The watchdog comes first, because this host must not leave while it is armed.
        tasks.lease.arm_or_disarm_watchdog(replica, step);
        tasks.power_off.obey(replica, step);
        tasks.leaving.advance(replica, step, &mut tasks.drivers, tasks.ring_stop.has_begun());
        if tasks.leaving.has_left() {
            replica.stop_voting();
        }
        tasks.ring_stop.advance(replica, step, &tasks.leaving);

        // Periodic messages to the other members.
        replica.acknowledge_from_memory(step);
        if tasks.heartbeat.beats(step.now) {
            replica.acknowledge(step);
            heartbeat::report_silent_members(replica, step, &mut tasks.in_flight);
            replica.leave_out_silent_members(step);
            replica.review_voters(step);
            heartbeat::send_sign_of_life(replica, step, &mut tasks.in_flight);
            tasks.ring_stop.tell_that_ring_runs(replica, step);
            heartbeat::report_wall_clock(replica, step);
            replica.probe_store(step);
            tasks.lease.review_arming(replica, step);
            tasks.health.compare(replica, step);
            tasks.witness.maintain(replica, step);
            tasks.hypervisor.restart_if_due(replica, step);
            tasks.patch.start_if_due(replica, step);
            tasks.cut_off.restart_if_due(replica, step);
        }
        tasks.lease.ride_out(replica, step);
        tasks.lease.send_alive(replica, step, tasks.drivers.is_catching_up());
        tasks.ticks.send_if_due(replica, step, &mut tasks.in_flight);

        // The timer is set last, after every task that may have changed a deadline.
        step.push(Action::WakeAt(tasks.due_ms(replica).max(step.now.mono_ms + 1)));

        // Committed answers go to clients, and committed work goes to drivers.
        tasks.requests.answer(replica, step);
        if !tasks.hand_over.holds_work() && !tasks.file.waits_for_first_host(replica, step) {
            tasks.drivers.hand_out(replica, step);
        }
    }

    fn rely_on_quorum(&mut self, step: &mut Step, ring: RingId, quorate: bool) {
        self.replica.quorum_reported(step, ring, quorate);
        self.tasks.drivers.note_possibly_suspended();
    }

    /// This host's copy of the replicated state.
    #[must_use]
    pub fn state(&self) -> &State {
        self.replica.state()
    }

    /// This host and this run of its daemon.
    #[must_use]
    pub fn identity(&self) -> &Identity {
        self.replica.identity()
    }

    /// Whether a term is open, so that entries are applied.
    #[must_use]
    pub fn quorate(&self) -> bool {
        self.replica.term_is_open()
    }

    /// The current history, with which writes to the store are labelled.
    #[must_use]
    pub fn history(&self) -> HistoryGeneration {
        self.replica.history()
    }

    /// The commit index: the last entry that a majority has stored.
    #[must_use]
    pub fn committed(&self) -> Index {
        self.replica.committed()
    }

    /// Whether this host is an incompatible member. The others do not probe such a host when they locate a VM.
    #[must_use]
    pub fn is_incompatible(&self) -> bool {
        self.replica.is_incompatible() || self.replica.has_newer_store()
    }

    /// The last valid text of this host's `cluster.conf`.
    #[must_use]
    pub fn config_file(&self) -> &str {
        self.tasks.file.text()
    }

    /// Whether the latest event about this host, such as its announcement that it is leaving, is committed.
    #[must_use]
    pub fn has_announced(&self) -> bool {
        self.replica.has_announced()
    }

    /// For how long no majority has acknowledged this host's heartbeats. `None` if none ever has.
    #[must_use]
    pub fn unacknowledged_for(&self, now: Now) -> Option<Span> {
        self.tasks.lease.age(now)
    }

    /// The services of the cluster that may still run on this host.
    #[must_use]
    pub fn left_here(&self) -> Vec<&str> {
        self.tasks.leaving.services_here(&self.replica)
    }

    /// Checks the incrementally maintained indexes and work list, and describes the first inconsistency.
    ///
    /// Debug builds assert the same. The simulator calls this instead, because debug builds are slow.
    #[must_use]
    pub fn inconsistency(&self) -> Option<&'static str> {
        self.state().inconsistency(self.replica.me(), self.tasks.drivers.current_list(&self.replica))
    }
}
