//! Finds out how well each witness works for this host, and reports that for the status and the alarms.
//!
//! Shared storage stalls now and then, so a problem is reported only when it has lasted.

use super::tracks::Tracks;
use super::{order, send};
use crate::node::{Now, Replica, Step};
use belay_proto::NodeId;
use belay_proto::witness::service::Order;
use belay_proto::witness::vote::Call;
use belay_proto::witness::{Access, Fault, Report, WitnessId};
use std::collections::BTreeMap;

/// For how long a witness must fail, or for four token timeouts if that is longer.
const FAILS_FOR_MS: u64 = 15_000;
/// The same for the tie-breaker, without which two hosts must disarm their watchdogs.
const TIE_BREAKER_FAILS_FOR_MS: u64 = 5000;
/// How often a member checks that the ballots and claims are intact. It must not find that out only in a tie.
const CHECK_VOTES_EVERY_MS: u64 = 2000;
/// The id of that read, which no attempt to claim the witness uses.
const CHECK: u64 = 0;

#[derive(Debug, Default)]
struct Observed {
    /// When a read last returned.
    read_ms: Option<u64>,
    /// The error of the last read, if it failed.
    read_fault: Option<Fault>,
    /// The error of the last write that failed, and when that was.
    write_fault: Option<(Fault, u64)>,
    /// The members that should write to the witness, and since when they should.
    expected: BTreeMap<NodeId, u64>,
}

#[derive(Debug, Default)]
pub(super) struct AccessMonitor {
    observed: BTreeMap<WitnessId, Observed>,
    votes: VoteCheck,
}

#[derive(Debug, Default)]
struct VoteCheck {
    due_ms: u64,
    is_open: bool,
    /// The faults of the last two checks, the newest first. A single one may have met a write in progress.
    faults: [Option<Fault>; 2],
}

impl AccessMonitor {
    pub(super) fn note_read(&mut self, witness: WitnessId, now: Now) {
        let observed = self.observed.entry(witness).or_default();
        (observed.read_ms, observed.read_fault) = (Some(now.mono_ms), None);
    }

    pub(super) fn note_read_failure(&mut self, witness: WitnessId, fault: Fault) {
        self.observed.entry(witness).or_default().read_fault = Some(fault);
    }

    pub(super) fn note_write_failure(&mut self, witness: WitnessId, fault: Fault, now: Now) {
        self.observed.entry(witness).or_default().write_fault = Some((fault, now.mono_ms));
    }

    pub(super) fn reconnect(&mut self) {
        self.votes.is_open = false;
    }

    pub(super) fn check_votes(&mut self, replica: &Replica, step: &mut Step) {
        let (me, overview) = (replica.me(), replica.state().overview());
        let is_wanted = overview.context.tie_breaker().is_some() && !overview.needs_no_heartbeat(me);
        // An answer can be lost, so an open check is repeated too, but rarely.
        let due_ms = self.votes.due_ms + if self.votes.is_open { FAILS_FOR_MS } else { 0 };
        if !is_wanted {
            self.votes = VoteCheck::default();
        } else if due_ms <= step.now.mono_ms
            && let Some(place) = replica.state().place_of_vote(me)
        {
            (self.votes.due_ms, self.votes.is_open) = (step.now.mono_ms + CHECK_VOTES_EVERY_MS, true);
            order(step, Order::Vote { id: CHECK, place: Box::new(place), call: Call::Read });
        }
    }

    pub(super) fn note_votes(&mut self, id: u64, fault: Option<Fault>) {
        if id == CHECK {
            (self.votes.faults, self.votes.is_open) = ([fault, self.votes.faults[0].take()], false);
        }
    }

    /// This host is not a member, so it does not know who should be writing.
    pub(super) fn pause(&mut self) {
        self.observed.clear();
    }

    pub(super) fn report(&mut self, replica: &Replica, step: &mut Step, tracks: &Tracks, is_connected: bool) {
        let (me, overview, now) = (replica.me(), replica.state().overview(), step.now);
        let (context, known) = (overview.context, &overview.context.witnesses.access);
        let takes_part = context.has_witness() && !overview.needs_no_heartbeat(me);
        let witnesses =
            if takes_part { context.witness_list().map(|witness| witness.id).collect() } else { Vec::new() };
        self.observed.retain(|id, _| witnesses.contains(id));
        let four_tokens_ms = context.cluster().map_or(0, |config| 4 * u64::from(config.totem.token_ms));
        let mut report = BTreeMap::new();
        for id in witnesses {
            let breaks_ties = context.tie_breaker().is_some_and(|witness| witness.id == id);
            let limit_ms = four_tokens_ms.max(if breaks_ties { TIE_BREAKER_FAILS_FOR_MS } else { FAILS_FOR_MS });
            let is_old = |ms: u64| now.ms_since(ms) >= limit_ms;
            let observed = self.observed.entry(id).or_default();
            // A member that reports a fault of its own has already explained why its heartbeat is missing.
            let works =
                |member: &NodeId| known.get(member).and_then(|it| it.get(&id)).is_some_and(|it| it.fault.is_none());
            let writers = replica.state().online().filter(|member| *member == me || works(member));
            let since = |member| observed.expected.get(&member).copied().unwrap_or(now.mono_ms);
            observed.expected = writers.map(|member| (member, since(member))).collect();
            let is_missed = |member: &NodeId| {
                observed.expected.get(member).copied().max(tracks.advanced_ms(id, *member)).is_some_and(is_old)
            };
            let fault = if observed.read_ms.or(observed.expected.get(&me).copied()).is_some_and(is_old) {
                Some(if is_connected { observed.read_fault.clone().unwrap_or(Fault::Hangs) } else { Fault::NoService })
            } else if is_missed(&me) {
                observed.write_fault.clone().filter(|(_, at)| !is_old(*at)).map(|(fault, _)| fault)
            } else if breaks_ties && self.votes.faults[1].is_some() {
                self.votes.faults[0].clone()
            } else {
                None
            };
            // Until the first read has returned or is overdue, nothing is known.
            if fault.is_some() || observed.read_ms.is_some() {
                // A witness that has begun to hang would make all members appear to be missing, just before this host
                // reports its own fault. So blame others only while reads return.
                let is_readable = fault.is_none() && observed.read_ms.is_some_and(|at| now.ms_since(at) < limit_ms / 2);
                let misses = observed.expected.keys().copied().filter(|it| is_readable && is_missed(it)).collect();
                let is_shared = replica.state().online().any(|it| it != me && tracks.advanced_ms(id, it).is_some());
                report.insert(
                    id,
                    Access { fault, is_shared: is_shared || context.witnesses.shared.contains(&id), misses },
                );
            }
        }
        if known.get(&me).map_or(!report.is_empty(), |known| *known != report) {
            send(replica, step, Report::Access(report));
        }
    }
}
