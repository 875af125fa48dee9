//! The lease for self-fencing: this host feeds its watchdog only while a majority acknowledges its heartbeats, or while
//! it finds no revocation on the witnesses (`witness/renewals.rs`).
//!
//! ```text
//!   this host:  alive at 10.0 ─┐                      ┌─► a majority has echoed 10.0: feed until 10.0 + 1.5 s
//!   each member:               └─► heard 10.0 ────────┘
//! ```
//!
//! Each member regularly broadcasts an `Alive` message with a timestamp of its own monotonic clock (a `LifeSign`), and
//! echoes the last timestamp of every host in its view. A host may feed its watchdog until `FED_WITHIN` after the
//! newest of its timestamps that a majority has echoed.
//!
//! Any majority that declares this host lost contains one of the members that echoed the timestamp. That member stopped
//! echoing when it applied the loss, so the decision is later than the timestamp, and the last feeding is at most
//! `FED_WITHIN` after the decision. `state/fencing/watchdog.rs` derives from this when the host must have reset. The
//! argument needs no synchronised clocks and no assumption about message delays: an echo that arrives seconds late
//! carries an old timestamp, and extends nothing.
//!
//! A member resumes echoing a host only when that host's return is committed. Otherwise the return could still be lost,
//! and an attempt to fence the host would continue while it feeds its watchdog.
//!
//! A host arms its watchdog only while it holds a lease from a majority. If the hosts are too slow to obtain one, for
//! example after a power failure, their watchdogs would otherwise reset all of them again and again.
//!
//! # The ride-out time
//!
//! A host cannot tell a switch that reboots from its own pulled cable. So it may go on feeding for a time R after its
//! lease has ended, and reports R + W to the others, where W is the time that its device needs for the reset. They know
//! only that sum, and wait for it as they would for W. Two rules keep that safe:
//!
//! * R is the reported time less W, and never the configured time, which the others may not know. A change of the setting
//!   goes through the handshake for an outdated timeout.
//! * R counts from an echoed timestamp, or from a read of the witnesses.
//!
//! A daemon that starts during an outage does not feed. It has no echoed timestamp, and its store may lack the arming
//! that names its witnesses.

use crate::mutant::{self, Mutant};
use crate::node::{Action, Now, Replica, Step};
use crate::state::fencing::revocation::LeaseSources;
use crate::state::fencing::watchdog::FED_WITHIN;
use belay_proto::entry::EntryPayload;
use belay_proto::history::Severity;
use belay_proto::ring::{LifeSign, RingMessage};
use belay_proto::{Index, NodeId, Span, Term};
use std::collections::{BTreeMap, BTreeSet};

/// The interval between `Alive` messages, while any member uses its watchdog.
const SIGN_MS: u64 = 500;
/// Every change of the membership interrupts the lease for a few seconds, which is not worth a warning.
const WARN_AFTER: Span = Span::seconds(10);

/// What this host's log says once in each outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Warning {
    ReadsWitness,
    Revoked,
    RidesOut,
}

/// This host's lease, and the timestamps that it echoes for the others.
#[derive(Debug, Default)]
pub(crate) struct Lease {
    due_ms: u64,
    /// The last term whose members this host has echoed.
    echoed_term: Term,
    /// The last timestamp from each member.
    heard: BTreeMap<NodeId, LifeSign>,
    /// The newest timestamp of this host that each member has echoed.
    repeated: BTreeMap<NodeId, u64>,
    /// The newest timestamp of this host that a majority has echoed. The lease runs from then.
    proven_ms: u64,
    /// When the last reads of the witnesses began that have renewed the lease.
    read_ms: u64,
    /// The index of the last request to arm or disarm the watchdog that was passed on to the daemon.
    passed_on: Option<Index>,
    /// W, once the daemon has armed the device for that request.
    device: Option<Span>,
    /// R, which is never longer than a time that the others may rely on.
    ride_out: Span,
    /// Where that request lets this host renew its lease without a majority.
    sources: Option<LeaseSources>,
    warned: BTreeSet<Warning>,
}

impl Lease {
    /// Whether this host holds a lease from a majority.
    fn is_proven(&self, now: Now) -> bool {
        self.proven_ms > now.mono_ms.saturating_sub(FED_WITHIN.0)
    }

    /// Whether it holds one from the witnesses.
    pub(crate) fn is_renewed_by_witness(&self, now: Now) -> bool {
        self.read_ms > now.mono_ms.saturating_sub(FED_WITHIN.0)
    }

    fn is_held(&self, now: Now) -> bool {
        self.is_proven(now) || self.is_renewed_by_witness(now)
    }

    fn renewed_ms(&self) -> u64 {
        self.proven_ms.max(self.read_ms)
    }

    pub(super) fn echoed_ms(&self) -> u64 {
        self.proven_ms
    }

    /// `None` also while the device is not armed, because there is nothing to feed then.
    pub(super) fn sources(&self) -> Option<&LeaseSources> {
        self.device.and(self.sources.as_ref())
    }

    /// Whether only the witnesses can renew the lease at present.
    pub(super) fn depends_on_witness(&self, now: Now) -> bool {
        self.sources().is_some() && !self.is_proven(now)
    }

    /// All witnesses have been read since `read_ms`, without a revocation. The watchdog is fed no more often than with a
    /// majority, because that is slow with some devices.
    pub(super) fn renew_by_witness(&mut self, step: &mut Step, read_ms: u64) {
        if self.is_proven(step.now) || read_ms < self.renewed_ms().saturating_add(SIGN_MS) {
            return;
        }
        self.read_ms = read_ms;
        step.push(Action::FeedWatchdog { until_ms: self.feeds_until_ms() });
        if self.age(step.now) > Some(WARN_AFTER) && self.warned.insert(Warning::ReadsWitness) {
            let text = "no majority acknowledges this host. Its VMs keep running for as long as it can read the witness, \
                        unless a majority revokes its lease there";
            step.log(Severity::Warning, text);
        }
    }

    pub(super) fn note_revocation(&mut self, replica: &Replica, step: &mut Step, by: NodeId) {
        if self.age(step.now) > Some(FED_WITHIN) && self.warned.insert(Warning::Revoked) {
            let by = replica.state().node_name(by);
            step.log(Severity::Warning, format!("{by} has revoked the lease of this host on the witness"));
        }
    }

    /// How old the newest echoed timestamp is, if there is any.
    pub(crate) fn age(&self, now: Now) -> Option<Span> {
        (self.proven_ms > 0).then(|| Span(now.ms_since(self.proven_ms)))
    }

    fn feeds_until_ms(&self) -> u64 {
        self.renewed_ms().saturating_add(FED_WITHIN.0).saturating_add(self.ride_out.0)
    }

    /// Whether this host may still feed its watchdog, under its lease or in the ride-out time after it.
    pub(super) fn may_feed(&self, now: Now) -> bool {
        self.age(now).is_some() && now.mono_ms < self.feeds_until_ms()
    }

    /// The time until the watchdog resets this host at the latest, while it has no lease.
    pub(crate) fn reset_in(&self, now: Now) -> Option<Span> {
        let reset_ms = self.feeds_until_ms().saturating_add(self.device?.0);
        let is_due = self.age(now).is_some() && !self.is_held(now) && reset_ms > now.mono_ms;
        is_due.then(|| Span(reset_ms - now.mono_ms).rounded_up())
    }

    /// Feeds the watchdog during the ride-out time, as often as a lease would.
    pub(crate) fn ride_out(&mut self, replica: &Replica, step: &mut Step) {
        let now = step.now;
        if mutant::is(Mutant::RideOutNeedsNoEcho) && self.proven_ms == 0 && has_watchdog(replica) {
            (self.proven_ms, self.ride_out) = (now.mono_ms, configured_ride_out(replica));
        }
        if self.is_proven(now) && !std::mem::take(&mut self.warned).is_empty() {
            step.log(Severity::Notice, "a majority acknowledges this host again, so its watchdog will not reset it");
        }
        if now.mono_ms < self.due_ms || self.is_held(now) || !self.may_feed(now) {
            return;
        }
        step.push(Action::FeedWatchdog { until_ms: self.feeds_until_ms() });
        if let Some(left) = self.reset_in(now)
            && now.ms_since(self.renewed_ms()) > WARN_AFTER.0
            && self.warned.insert(Warning::RidesOut)
        {
            let text = format!(
                "no majority acknowledges this host. Its VMs keep running, but its watchdog resets it within {left} \
                 unless it rejoins"
            );
            step.log(Severity::Warning, text);
        }
    }

    /// Notes what the daemon says about the device. Returns the report for the others, unless they have one.
    pub(crate) fn device_is_armed(&mut self, replica: &Replica, asked: Index, device: Span) -> Option<EntryPayload> {
        let watchdog = &replica.own_record()?.watchdog;
        if self.passed_on != Some(asked) || watchdog.asked != asked {
            return None;
        }
        self.device = Some(device);
        if watchdog.timeout.is_some() {
            return None;
        }
        // The others may rely on this report before this host learns that they have it.
        let ride_out = configured_ride_out(replica);
        self.ride_out = self.ride_out.min(ride_out);
        Some(EntryPayload::Watchdog { asked, timeout: Span(device.0.saturating_add(ride_out.0)) })
    }

    /// Asks for a new handshake if the ride-out time or the witnesses have changed since the last one.
    pub(crate) fn review_arming(&self, replica: &Replica, step: &mut Step) {
        if let Some((asked, reported)) = self.reported_ride_out(replica)
            && replica.term_is_open()
            && (reported != configured_ride_out(replica) || self.sources != replica.state().lease_sources(replica.me()))
            && !mutant::is(Mutant::ConfiguredRideOutCounts)
        {
            replica.send(step, EntryPayload::WatchdogOutdated { asked });
        }
    }

    /// The present request, and the ride-out time that the state has recorded for it.
    fn reported_ride_out(&self, replica: &Replica) -> Option<(Index, Span)> {
        let watchdog = &replica.own_record()?.watchdog;
        let reported = Span(watchdog.timeout?.0.saturating_sub(self.device?.0));
        (self.passed_on == Some(watchdog.asked)).then_some((watchdog.asked, reported))
    }

    /// Tells the daemon to arm or disarm the watchdog, once the state's request for that is committed.
    ///
    /// Arming waits until this host holds a lease, and is repeated until the state has recorded the result.
    pub(crate) fn arm_or_disarm_watchdog(&mut self, replica: &Replica, step: &mut Step) {
        let Some(record) = replica.own_record() else { return };
        // The former time stays until a new request is committed, because the others may rely on it for that long.
        if let Some((_, reported)) = self.reported_ride_out(replica) {
            self.ride_out = reported;
        }
        if mutant::is(Mutant::ConfiguredRideOutCounts) {
            self.ride_out = configured_ride_out(replica);
        }
        let (asked, wanted, armed) = (record.watchdog.asked, record.watchdog.wanted, record.watchdog.timeout.is_some());
        let is_committed = replica.is_committed(asked);
        let is_retry_due = wanted && !armed && step.now.mono_ms >= self.due_ms;
        let lacks_lease = wanted && !self.is_proven(step.now);
        if asked == Index(0) || !is_committed || lacks_lease || self.passed_on == Some(asked) && !is_retry_due {
            return;
        }
        // The ride-out time stays, because a witness that fails causes a new request, and the network may be next.
        (self.passed_on, self.device) = (Some(asked), None);
        self.sources.clone_from(&record.watchdog.sources);
        if let Some(resets_within) = record.watchdog.timeout {
            self.ride_out = Span::ZERO;
            return step.push(Action::KeepWatchdog { asked, resets_within });
        }
        step.push(match replica.state().config() {
            Some(config) if wanted => Action::ArmWatchdog { asked, timeout: config.fence_daemon.watchdog_timeout },
            _ => Action::DisarmWatchdog,
        });
    }

    pub(super) fn due_ms(&self, replica: &Replica) -> Option<u64> {
        gives_signs(replica).then_some(self.due_ms)
    }

    /// Broadcasts `Alive` if any member uses its watchdog, or if this host needs the message as a barrier after a stall
    /// (`is_awaited`).
    pub(crate) fn send_alive(&mut self, replica: &Replica, step: &mut Step, is_awaited: bool) {
        // Before a term, the hosts may have had no majority, so their watchdogs may be about to fire. Echo the members
        // as soon as the term is committed, instead of up to `SIGN_MS` later.
        if replica.term_is_open() && replica.term_is_committed() && self.echoed_term != replica.state().term() {
            (self.echoed_term, self.due_ms) = (replica.state().term(), step.now.mono_ms);
        }
        if step.now.mono_ms < self.due_ms {
            return;
        }
        self.due_ms = step.now.mono_ms + SIGN_MS;
        if !is_awaited && !gives_signs(replica) {
            return;
        }
        let committed = replica.committed();
        let counted_on = |(node, sign): &(&NodeId, &LifeSign)| {
            replica.state().node(**node).is_some_and(|record| {
                let is_committed = record.last_event.is_some_and(|event| event.index <= committed);
                (record.in_view() || replica.state().spares_watchdog_of(**node))
                    && record.boot.as_ref() == Some(&sign.boot)
                    && is_committed
            })
        };
        let heard = self.heard.iter().filter(counted_on).map(|(node, sign)| (*node, sign.clone())).collect();
        let sign = LifeSign { boot: replica.identity().boot.clone(), at_ms: step.now.mono_ms };
        step.broadcast(RingMessage::Alive { sign, heard });
    }

    /// Handles a member's `Alive` message, and extends the lease if a majority has now echoed a newer timestamp.
    pub(crate) fn sign_arrived(
        &mut self,
        replica: &Replica,
        step: &mut Step,
        from: NodeId,
        sign: LifeSign,
        heard: &BTreeMap<NodeId, LifeSign>,
    ) {
        // A daemon that has just started may have had nothing to echo to this member when the term opened.
        if self.heard.insert(from, sign).is_none() && replica.term_is_open() {
            self.due_ms = step.now.mono_ms;
        }
        let me = replica.me();
        let mine = heard.get(&me).filter(|sign| sign.boot == replica.identity().boot && sign.at_ms <= step.now.mono_ms);
        if let Some(sign) = mine {
            let newest = self.repeated.entry(from).or_default();
            *newest = sign.at_ms.max(*newest);
        }
        // This host always counts for itself, because it is never part of a majority that declares it lost.
        self.repeated.insert(me, step.now.mono_ms);
        // Take the echoes from the newest down until their senders are a majority. The last one taken is the newest
        // timestamp that a whole majority has reached.
        let newer = self.repeated.iter().filter(|(_, at)| **at > self.proven_ms);
        let mut repeated: Vec<(u64, NodeId)> = newer.map(|(node, at)| (*at, *node)).collect();
        repeated.sort_unstable_by(|one, other| other.cmp(one));
        let nodes: Vec<NodeId> = repeated.iter().map(|(_, node)| *node).collect();
        let voter_sets = replica.voter_sets();
        // Without a voter set, this host cannot know that it is a majority alone, so it needs at least one other
        // member.
        let min_members = if voter_sets.is_empty() { 2 } else { 1 };
        let majority =
            (min_members..=nodes.len()).find(|count| replica.is_sufficient_majority(&voter_sets, &nodes[..*count]));
        let proven = majority.and_then(|count| repeated.get(count - 1)).map_or(0, |(at, _)| *at);
        let proven = if mutant::is(Mutant::FedWithoutProof) { step.now.mono_ms } else { proven };
        if proven > self.proven_ms {
            self.proven_ms = proven;
            step.push(Action::FeedWatchdog { until_ms: self.feeds_until_ms() });
        }
    }
}

fn configured_ride_out(replica: &Replica) -> Span {
    replica.state().config().and_then(|config| config.fence_daemon.ride_out).unwrap_or_default()
}

/// Whether this host sends `Alive` messages. An incompatible member always does, because its stale state may not show
/// that its watchdog is armed.
fn gives_signs(replica: &Replica) -> bool {
    replica.is_incompatible() || replica.uses_watchdogs()
}

/// Whether others may still rely on this host's watchdog.
pub(super) fn has_watchdog(replica: &Replica) -> bool {
    replica.own_record().is_some_and(|record| record.watchdog.wanted || !replica.is_committed(record.watchdog.asked))
}
