//! This host's part in the witnesses: it directs `belay-witness.service`, and reports what that has read.
//!
//! All reporting is level-triggered. The task compares what it knows with what the state has recorded from this member,
//! and sends the difference, so a report that is lost with a term is repeated.
//!
//! * `tracks.rs` remembers the reads, and judges the heartbeat of an absent host.
//! * `messages.rs` exchanges the requests and answers of hand-overs.
//! * `renewals.rs` renews this host's lease with its reads, and `revocations.rs` ends the leases of lost hosts.
//! * `missed_requests.rs` tells one host of a pair that its state is outdated.
//! * `access.rs` finds out how well each witness works.
//! * `upkeep.rs` creates and retires witnesses, and offers keys.

mod access;
mod messages;
mod missed_requests;
mod renewals;
mod revocations;
mod tracks;
mod upkeep;

use super::lease::Lease;
use crate::node::replica::Missed;
use crate::node::{Action, HEARTBEAT_MS, Now, Replica, Step};
use crate::state::fencing::checks::silent_within;
use crate::state::witness::Absence;
use belay_proto::entry::EntryPayload;
use belay_proto::witness::hand_over::{Answer, Request};
use belay_proto::witness::service::{News, Order, Pace, Scan, Setup};
use belay_proto::witness::{Pulse, Reading, Report};
use belay_proto::{NodeId, Span, Timestamp};
use renewals::{Holder, Verdict};
use std::collections::BTreeMap;
use tracks::{Question, Tracks};

#[derive(Debug, Default)]
pub(crate) struct WitnessTask {
    is_connected: bool,
    /// The last `Order::Use` and `Order::Read` on this connection.
    setup: Option<Option<Setup>>,
    pace: Pace,
    tracks: Tracks,
    access: access::AccessMonitor,
    upkeep: upkeep::Upkeep,
    messages: messages::Messages,
    missed_requests: missed_requests::MissedRequests,
    renewals: renewals::Renewals,
    revocations: revocations::Revocations,
    /// The absent hosts, each with the moment at which this node learned of its absence.
    absent: BTreeMap<NodeId, (Absence, u64)>,
    term_opened_ms: u64,
    /// When this member sent a reading that it has not applied yet.
    sent_ms: Option<u64>,
    /// When a read becomes overdue, which changes a reading although nothing arrives.
    overdue_ms: Option<u64>,
}

impl WitnessTask {
    pub(crate) fn receive(&mut self, replica: &Replica, step: &mut Step, lease: &mut Lease, news: News) {
        match news {
            News::Connected(is_connected) => {
                (self.is_connected, self.setup, self.pace) = (is_connected, None, Pace::Never);
                self.messages.reconnect();
                self.revocations.reconnect();
                self.access.reconnect();
            }
            News::Scan(scan) => {
                self.access.note_read(scan.witness, step.now);
                self.tracks.note(&scan);
                self.missed_requests.note(&scan);
                self.renew(replica, step, lease, &scan);
            }
            News::Wrote(written) => self.revocations.note(replica, step, written),
            News::ReadFailed(witness, fault) => {
                self.access.note_read_failure(witness, fault);
                self.missed_requests.note_failure();
            }
            News::WriteFailed(witness, fault) => self.access.note_write_failure(witness, fault, step.now),
            News::Vote { id, result } => self.access.note_votes(id, result.err()),
            News::Key(key) => send(replica, step, Report::Key(key)),
            News::Created(witness) => self.upkeep.offer(replica, step, witness),
        }
    }

    fn renew(&mut self, replica: &Replica, step: &mut Step, lease: &mut Lease, scan: &Scan) {
        let Some((sources, config)) = lease.sources().zip(replica.state().config()) else { return };
        let holder = Holder {
            me: replica.me(),
            sources,
            echoed_ms: lease.echoed_ms(),
            token_ms: config.totem.token_ms.into(),
            writers: &replica.state().expected_writers(scan.witness),
        };
        match self.renewals.judge(scan, &self.tracks, &holder) {
            Verdict::RenewedFrom(read_ms) => lease.renew_by_witness(step, read_ms),
            Verdict::RevokedBy(member) => lease.note_revocation(replica, step, member),
            Verdict::NotRenewed => {}
        }
    }

    /// Whether the last reads of the tie-breaker have shown this host's heartbeat advance.
    ///
    /// Reads are one token timeout apart, and the loss of a host is noticed after more than two. So the last change of
    /// a dead host is older than the limit.
    pub(super) fn has_just_written(&self, replica: &Replica, host: NodeId, now: Now) -> bool {
        let context = replica.state().overview().context;
        let Some((witness, config)) = context.tie_breaker().zip(context.cluster()) else { return false };
        let limit_ms = u64::from(config.totem.token_ms) * 11 / 10;
        self.tracks.advanced_ms(witness.id, host).is_some_and(|at| now.ms_since(at) <= limit_ms)
    }

    /// Whether this host is reading the tie-breaker, and finds no new heartbeat of another host there. Reads that have not
    /// begun, hang or fail show nothing.
    pub(super) fn sees_no_writes(&self, replica: &Replica, host: NodeId, absent_ms: u64, now: Now) -> bool {
        let context = replica.state().overview().context;
        let Some((witness, config)) = context.tie_breaker().zip(context.cluster()) else { return false };
        let limit_ms = 2 * u64::from(config.totem.token_ms);
        self.tracks.read_ms(witness.id, host).is_some_and(|at| now.ms_since(at) <= limit_ms)
            && self.has_stopped(replica, host, absent_ms)
    }

    /// Whether reads of the tie-breaker have shown that the heartbeat of a host has stopped. That host has been absent
    /// since `absent_ms`.
    pub(super) fn has_stopped(&self, replica: &Replica, host: NodeId, absent_ms: u64) -> bool {
        let context = replica.state().overview().context;
        let Some((witness, config)) = context.tie_breaker().zip(context.cluster()) else { return true };
        self.tracks.has_stopped(witness.id, host, absent_ms, config.totem.token_ms.into())
    }

    /// The request for a hand-over that a member is making to this host at present.
    pub(crate) fn request_to_this_host(&self, replica: &Replica, now: Now) -> Option<Request> {
        if replica.term_is_open() { None } else { messages::request_to_this_host(replica, &self.tracks, now) }
    }

    pub(crate) fn missed(&mut self, replica: &Replica, now: Now) -> Missed {
        self.missed_requests.judge(replica, now)
    }

    /// Runs after every event. `answer` is what this host has to say about its own hand-over.
    pub(crate) fn advance(&mut self, replica: &Replica, step: &mut Step, lease: &Lease, answer: Option<Answer>) {
        self.overdue_ms = None;
        // A host without a state does not know its witnesses, and must leave the service to write to those that it has.
        if replica.state().config().is_none() {
            return;
        }
        if is_member(replica) && replica.state().overview().context.has_witness() {
            self.note_absences(replica, step);
            self.report_readings(replica, step);
            self.messages.report_answers(replica, step, &self.tracks);
        } else if replica.term_is_open() {
            self.absent.clear();
        }
        if self.is_connected {
            self.direct_service(replica, step, lease);
            self.revocations.say(replica, step);
            self.messages.say(replica, step, answer);
        }
    }

    /// Runs with each heartbeat of the node.
    pub(crate) fn maintain(&mut self, replica: &Replica, step: &mut Step) {
        if !is_member(replica) {
            return self.access.pause();
        }
        let context = replica.state().overview().context;
        self.tracks.retain(|witness, host| {
            context.witness_list().any(|known| known.id == witness) && context.host(host).is_some()
        });
        self.access.report(replica, step, &self.tracks, self.is_connected);
        if self.is_connected {
            self.access.check_votes(replica, step);
            self.upkeep.run(replica, step);
        }
    }

    pub(super) fn term_opened(&mut self, step: &Step) {
        (self.term_opened_ms, self.sent_ms) = (step.now.mono_ms, None);
    }

    pub(super) fn own_reading_applied(&mut self) {
        self.sent_ms = None;
    }

    pub(super) fn due_ms(&self) -> Option<u64> {
        self.overdue_ms
    }

    fn note_absences(&mut self, replica: &Replica, step: &Step) {
        let since = |host, absence| self.absent.get(&host).copied().filter(|(known, _)| *known == absence);
        let absent = replica.state().overview().absent_hosts();
        self.absent = absent.map(|(host, it)| (host, since(host, it).unwrap_or((it, step.now.mono_ms)))).collect();
    }

    fn report_readings(&mut self, replica: &Replica, step: &mut Step) {
        // The state orders a member's readings by the entry that the member had applied, so send one at a time.
        if self.absent.is_empty() || self.sent_ms.is_some_and(|at| step.now.ms_since(at) < HEARTBEAT_MS) {
            return;
        }
        let (state, context) = (replica.state(), replica.state().overview().context);
        let Some(config) = context.cluster() else { return };
        let witnesses: Vec<_> = context.witness_list().map(|witness| witness.id).collect();
        let mut changes = BTreeMap::new();
        for (&host, &(absence, absent_ms)) in &self.absent {
            let question = Question {
                host,
                absent_ms,
                asked_ms: absent_ms.max(self.term_opened_ms),
                now_ms: step.now.mono_ms,
                token_ms: config.totem.token_ms.into(),
                patience_ms: silent_within(config).0,
            };
            let answer = self.tracks.judge(&witnesses, &question);
            let pulse = match absence {
                Absence::Unproven => answer.pulse,
                // A single write may have been on its way since before the host lost power.
                Absence::ProvenDown => answer.pulse.filter(|it| *it == Pulse::Writes && answer.wrote_twice),
            };
            self.overdue_ms = self.overdue_ms.into_iter().chain(answer.overdue_ms).min();
            let cluster_time = |ms| Timestamp(replica.time(step.now).0.saturating_sub(step.now.ms_since(ms)));
            let wrote_after = answer.wrote_after_ms.map(cluster_time);
            let refutes = state.held_claims().any(|(node, until)| node == host && wrote_after >= Some(until));
            if refutes || context.witnesses.reading(host, replica.me()).and_then(|known| known.pulse) != pulse {
                changes.insert(host, Reading { pulse, wrote_after, as_of: state.index() });
            }
        }
        if !changes.is_empty() {
            self.sent_ms = Some(step.now.mono_ms);
            send(replica, step, Report::Read(changes));
        }
    }

    fn direct_service(&mut self, replica: &Replica, step: &mut Step, lease: &Lease) {
        let (state, overview) = (replica.state(), replica.state().overview());
        let context = overview.context;
        // Without quorum the service keeps its setup, because the stored state may be outdated or lost. A change that
        // is not committed may be lost too, and the others would then not recognise this host's heartbeats.
        let is_current = replica.term_is_open()
            && replica.term_is_committed()
            && replica.is_committed(context.witnesses.changed.max(context.configured));
        if is_current {
            let setup = setup(replica);
            if self.setup.as_ref() != Some(&setup) {
                self.setup = Some(setup.clone());
                order(step, Order::Use(setup));
            }
        }
        let is_unproven = |(_, absence): (NodeId, Absence)| absence == Absence::Unproven;
        let is_awaited = || state.victims().next().is_some() || state.held_claims().next().is_some();
        // A drained host must see whether the other half is alive before it claims the tie-breaker.
        let watches =
            || overview.absent_hosts().any(is_unproven) || replica.is_tied() || missed_requests::applies(replica);
        let pace = if !context.has_witness() {
            Pace::Never
        } else if lease.depends_on_witness(step.now)
            || replica.term_is_open() && (is_awaited() || overview.awaits_readings())
        {
            Pace::Urgent
        } else if overview.needs_no_heartbeat(replica.me()) && !watches() {
            Pace::Never
        } else {
            Pace::Routine
        };
        if std::mem::replace(&mut self.pace, pace) != pace {
            order(step, Order::Read(pace));
        }
    }
}

fn setup(replica: &Replica) -> Option<Setup> {
    let (me, overview) = (replica.me(), replica.state().overview());
    let context = overview.context;
    if !context.has_witness() || context.host(me).is_none() {
        return None;
    }
    Some(Setup {
        witnesses: context.witness_list().cloned().collect(),
        key: context.witnesses.key.clone()?,
        slots: context.witnesses.slots.clone(),
        me,
        token: Span(context.cluster()?.totem.token_ms.into()),
        writes: !overview.needs_no_heartbeat(me),
        vote: replica.state().place_of_vote(me),
        last_request: context.last_request,
    })
}

fn is_member(replica: &Replica) -> bool {
    replica.term_is_open() && replica.own_record().is_some_and(|record| record.in_view())
}

fn send(replica: &Replica, step: &mut Step, report: Report) {
    if is_member(replica) {
        replica.send(step, EntryPayload::Witness(report));
    }
}

fn order(step: &mut Step, order: Order) {
    step.push(Action::Witness(order));
}
