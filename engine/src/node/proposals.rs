//! Proposals of this host that have not come back through the ring.
//!
//! A proposal may be lost with its ring. Each is kept, in order, until the ring delivers it, and is proposed again in
//! every new quorate view. Duplicates do no harm: requests have ids, and reports have epochs.

use super::{Action, HEARTBEAT_MS, Identity, Node, Now, SMALL_RING_MAX, STORE_PROBE_MS, TICK_STEP_MS, too_large};
use crate::mutant::{self, Mutant};
use crate::state::membership::record::{NodeRecord, Standing};
use belay_proto::control::Verdict;
use belay_proto::entry::{ClusterRequest, Entry, GoneReason, Request, Seen, SignOfLife, What, WorkOutcome};
use belay_proto::ring::RoundId;
use belay_proto::{Code, Index, OwnershipEpoch, Protocol, RequestId, ServiceName, Since};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The oldest proposals beyond this number are dropped. Drivers report again what the state still lacks.
const UNCONFIRMED_MAX: usize = 20_000;

/// A request about the power of hosts that the ring has not delivered in this time is not proposed again.
const POWER_REQUESTS_LAST_MS: u64 = 60_000;

/// The answer to a request that members with an older build of Belay could not read.
const UNREADABLE: &str = "Belay is older on some hosts, and cannot read this: upgrade it there first";

/// Proposals that the ring has not delivered yet.
#[derive(Debug, Default)]
pub(super) struct Proposals {
    unconfirmed: VecDeque<What>,
    /// Those that were delivered, and that a majority may not have yet. They are lost if another history wins.
    uncommitted: VecDeque<(Index, What)>,
    rounds_opened: u64,
    /// When this host proposed each such request among the unconfirmed ones.
    about_power: BTreeMap<RequestId, u64>,
}

impl Proposals {
    pub(super) fn next_round(&mut self, identity: &Identity) -> RoundId {
        self.rounds_opened += 1;
        RoundId { initiator: identity.node, incarnation: identity.incarnation, serial: self.rounds_opened }
    }

    /// Whether a report that this service's copy is gone is still waiting.
    fn end_is_unconfirmed(&self, service: &ServiceName) -> bool {
        let end = |what: &What| matches!(what, What::Observation { service: of, seen: Seen::Gone { .. }, .. } if of == service);
        self.unconfirmed.iter().any(end)
    }

    /// The stops that have ended since the quorum was lost, and whether each service is gone.
    pub(super) fn stops(&self) -> BTreeMap<(ServiceName, OwnershipEpoch), bool> {
        let stops = self.unconfirmed.iter().filter_map(|what| {
            let What::Outcome { service, epoch, outcome } = what else { return None };
            let gone = matches!(outcome, WorkOutcome::Stopped | WorkOutcome::Killed | WorkOutcome::NothingToStop);
            (gone || matches!(outcome, WorkOutcome::StopFailed { .. })).then(|| ((service.clone(), *epoch), gone))
        });
        stops.collect()
    }

    /// How many requests are proposed and not committed.
    pub(super) fn requests_under_way(&self) -> usize {
        let all = self.unconfirmed.iter().chain(self.uncommitted.iter().map(|(_, what)| what));
        all.filter(|what| matches!(what, What::Request { .. })).count()
    }

    /// The ring delivered one of this host's proposals, as this entry.
    pub(super) fn delivered(&mut self, index: Index, what: &What) {
        if let What::Request { id, .. } = what {
            self.about_power.remove(id);
        }
        // The ring keeps the order of each sender, so this is the first proposal, unless it is a duplicate.
        if let Some(position) = self.unconfirmed.iter().position(|waiting| waiting == what) {
            self.uncommitted.extend(self.unconfirmed.remove(position).map(|what| (index, what)));
        }
    }

    /// The power failure may be over by now, and a host that was off may run again. [`Node::answer_forgotten`] tells the clients.
    fn drop_late_requests(&mut self, now: Now) {
        let is_late = |at: &u64| now.mono_ms.saturating_sub(*at) > POWER_REQUESTS_LAST_MS;
        let asked = &self.about_power;
        self.unconfirmed.retain(|what| !matches!(what, What::Request { id, .. } if asked.get(id).is_some_and(is_late)));
        self.about_power.retain(|_, at| !is_late(at));
    }

    /// A majority has all entries up to this one.
    pub(super) fn committed(&mut self, index: Index) {
        while self.uncommitted.front().is_some_and(|(of, _)| *of <= index) {
            self.uncommitted.pop_front();
        }
    }

    /// A peer's history replaced this host's, perhaps without its last proposals. Reports are sent again. The clients of lost
    /// requests are told to repeat them ([`Node::answer_forgotten`]).
    pub(super) fn taken_over(&mut self) {
        let reports = self.uncommitted.drain(..).map(|(_, what)| what);
        let mut again: VecDeque<What> = reports.filter(|what| !matches!(what, What::Request { .. })).collect();
        again.append(&mut self.unconfirmed);
        self.unconfirmed = again;
    }
}

/// Whether a request switches hosts off, or says that one is off.
fn is_about_power(request: &Request) -> bool {
    let Request::Cluster(request) = request else { return false };
    matches!(
        request,
        ClusterRequest::ShutDown {} | ClusterRequest::Fence { .. } | ClusterRequest::AcknowledgeFence { .. }
    )
}

impl Node {
    /// Keeps a proposal, and sends it if possible.
    fn propose(&mut self, now: Now, what: What) {
        if let What::Carried { vm, part, .. } = &what {
            // Only the newest content counts, and a guest may change it often while there is no quorum.
            let older = |old: &What| matches!(old, What::Carried { vm: of, part: its, .. } if of == vm && its == part);
            self.proposals.unconfirmed.retain(|waiting| !older(waiting));
        }
        if self.proposals.unconfirmed.len() >= UNCONFIRMED_MAX {
            self.proposals.unconfirmed.pop_front();
        }
        self.proposals.unconfirmed.push_back(what.clone());
        if self.quorate {
            self.send(now, what);
        }
    }

    /// Sends a message that is out of date if it gets lost. Members with an older build could not read an entry whose
    /// protocol is not in force. This host may have reported it in another history, where it was.
    pub(super) fn send(&mut self, now: Now, what: What) {
        if what.since() > self.state.protocol() {
            return;
        }
        self.send_entry(Entry::new(self.identity.node, self.clock(now), what));
    }

    /// A new quorate view: proposals on their way may be lost, so send them again.
    pub(super) fn repropose(&mut self, now: Now) {
        // The new view asks for another inventory. A VM that has started since is missing from an old one.
        // It also asks corosync again, which may have been restarted since it refused its file.
        let is_old = |what: &What| {
            matches!(what, What::Inventory { .. } | What::CorosyncRead { trouble: Some(_), .. })
                || matches!(what, What::Observation { seen: Seen::Unmanaged { .. }, .. })
        };
        self.proposals.unconfirmed.retain(|what| !is_old(what));
        self.proposals.drop_late_requests(now);
        let waiting: Vec<What> = self.proposals.unconfirmed.iter().cloned().collect();
        if mutant::is(Mutant::ProposalsLost) {
            return;
        }
        for what in waiting {
            self.send(now, what);
        }
    }

    pub(super) fn report(&mut self, now: Now, what: What) {
        let what = what.for_members_with(self.state.protocol().max(Protocol::FIRST));
        if matches!(what, What::SignOfLife { .. } | What::Unprotected { .. } | What::Uuids { .. })
            && what.since() > self.state.protocol()
        {
            return;
        }
        // Without quorum, observations are dropped, because an inventory replaces them later. These are kept: results
        // of work; and reports that a VM was migrated away or that its guest switched it off, which an inventory would
        // show only as missing. Reports that are made only once are kept too, such as those of paused guests.
        let lasting = match &what {
            What::Outcome { .. }
            | What::FenceOutcome { .. }
            | What::Facts { .. }
            | What::FoundDefinition { .. }
            | What::Disks { .. }
            | What::Carried { .. }
            | What::PutBack { .. }
            | What::Checked { .. }
            | What::CorosyncFile(_)
            | What::CorosyncRead { .. }
            | What::Store { .. }
            | What::SignOfLife { sign: SignOfLife::AfterOff | SignOfLife::Outlived { .. }, .. }
            | What::WasReset { .. } => true,
            What::Observation { seen: Seen::Gone { why }, .. } => {
                matches!(why, GoneReason::GuestShutdown | GoneReason::Saved) || why.may_run_elsewhere()
            }
            What::Observation {
                seen: Seen::Paused { .. } | Seen::Panicked { .. } | Seen::IoError { .. } | Seen::Resumed,
                ..
            } => true,
            // Keep the report that a copy is back if the report of its end is still waiting.
            What::Observation { seen: Seen::Running, service, .. } => self.proposals.end_is_unconfirmed(service),
            _ => false,
        };
        if lasting || self.quorate {
            self.propose(now, what);
        }
    }

    pub(super) fn submit(&mut self, now: Now, id: RequestId, by: String, mut request: Request) {
        if self.state.knows_request(&id) && !mutant::is(Mutant::RepeatedRequestRunsAgain) {
            self.waiters.insert(id);
            return;
        }
        // The next quorate view may have a newer protocol.
        let protocol = if self.quorate { self.state.protocol() } else { Protocol::TRUST };
        if let Some(reason) = too_large(&request, protocol) {
            return self.refuse(id, Code::Invalid, reason);
        }
        if !self.quorate {
            return self.wait_for_quorum(now, id, by, request);
        }
        if let Some(reason) = self.disk_trouble.as_ref().filter(|_| self.in_memory.is_none()) {
            let reason = format!("this host cannot write its store, so it takes no requests: {reason}");
            return self.refuse(id, Code::Failure, reason);
        }
        if self.leaving.is_some() {
            return self.refuse(id, Code::Again, "this host is leaving; ask another one");
        }
        if request.since() > protocol {
            return match request.service().filter(|service| service.since() > protocol) {
                // The configuration cannot have it either.
                Some(service) => self.refuse(id, Code::NoService, format!("there is no service {service}")),
                None => self.refuse(id, Code::Invalid, UNREADABLE),
            };
        }
        if let Some(service) = request.service_mut() {
            *service = self.state.called(service);
        }
        self.waiters.insert(id.clone());
        if is_about_power(&request) {
            self.proposals.about_power.insert(id.clone(), now.mono_ms);
        }
        self.propose(now, What::Request { id, by, request });
    }

    /// Answers a request that has no effect.
    pub(super) fn refuse(&mut self, id: RequestId, code: Code, reason: impl Into<String>) {
        self.actions.push(Action::Reply { id, verdict: Verdict { code, reason: reason.into(), owner: None } });
    }

    /// Answers requests that were applied in a history that did not win. No state contains them any more, so their
    /// clients would wait for ever.
    pub(super) fn answer_forgotten(&mut self) {
        if !self.quorate {
            return;
        }
        let unknown: Vec<&RequestId> = self.waiters.iter().filter(|id| !self.state.knows_request(id)).collect();
        if unknown.is_empty() {
            return;
        }
        // Collect the ids first, because thousands of requests may wait, and this runs after every step.
        let proposed = self.proposals.unconfirmed.iter().filter_map(|what| match what {
            What::Request { id, .. } => Some(id),
            _ => None,
        });
        let on_its_way: BTreeSet<&RequestId> = proposed.collect();
        let forgotten: Vec<RequestId> = unknown.into_iter().filter(|id| !on_its_way.contains(*id)).cloned().collect();
        for id in forgotten {
            self.waiters.remove(&id);
            let reason = "the cluster lost it when two separated sides met again; repeat it if it still applies";
            self.refuse(id, Code::Again, reason);
        }
    }

    /// Sends heartbeats and ticks, and reports silent members.
    pub(super) fn keep_time(&mut self, now: Now) {
        if now.mono_ms >= self.heartbeat_due_ms {
            self.heartbeat_due_ms = now.mono_ms + HEARTBEAT_MS;
            self.acknowledge();
            self.look_for_silent(now);
            self.leave_out_silent_members(now);
            self.propose_sign_of_life(now);
            self.propose_that_ring_runs(now);
            self.report_wall_clock(now);
            self.probe_store(now);
        }
        self.give_sign(now);
        let refusal = self.refusal_due_ms().filter(|_| !self.quorate);
        let mut wake = refusal.map_or(self.heartbeat_due_ms, |due| due.min(self.heartbeat_due_ms));
        if self.gives_signs() {
            wake = wake.min(self.lease.due_ms);
        }
        if self.quorate
            && let Some(at) = self.wake_of_state()
        {
            let clock = self.clock(now);
            if at <= clock {
                if now.mono_ms >= self.tick_due_ms {
                    if !std::mem::replace(&mut self.tick_under_way, true) || self.sync.members().len() <= SMALL_RING_MAX
                    {
                        self.send(now, What::Tick);
                    }
                    self.tick_due_ms = now.mono_ms + TICK_STEP_MS;
                }
                wake = wake.min(self.tick_due_ms);
            } else {
                // The member with the lowest id ticks. The others do so only if it does not.
                let rank = self.sync.members().iter().position(|id| *id == self.identity.node).unwrap_or(0);
                let due = now.mono_ms.saturating_add(at.since(clock).0).saturating_add(rank as u64 * TICK_STEP_MS);
                self.tick_due_ms = due;
                wake = wake.min(due);
            }
        }
        self.actions.push(Action::WakeAt(wake.max(now.mono_ms + 1)));
    }

    fn report_wall_clock(&mut self, now: Now) {
        let ahead = now.wall.0.wrapping_sub(self.clock(now).0).cast_signed();
        let is_member = self.quorate && self.state.node(self.identity.node).is_some();
        if is_member && !self.state.knows_wall_clock(self.identity.node, ahead) {
            self.send(now, What::WallClock { ahead });
        }
    }

    /// Writes the promise again, which changes nothing. So a disk that is full is found before a write matters.
    fn probe_store(&mut self, now: Now) {
        if now.mono_ms >= self.probe_due_ms {
            self.probe_due_ms = now.mono_ms + STORE_PROBE_MS;
            self.actions.push(Action::Promise(self.promised));
        }
    }

    /// If this member counts as silent, it proposes an entry. Heartbeats do not reach the state, so it would be fenced
    /// after its grace period although it answers. The checks of the night need an entry too.
    pub(super) fn propose_sign_of_life(&mut self, now: Now) {
        let absent = |record: &NodeRecord| matches!(record.standing, Standing::Lost { .. });
        let checks = crate::plan::checks::is_due(&self.state, self.clock(now));
        if self.quorate && (checks || self.state.node(self.identity.node).is_some_and(absent)) {
            self.send(now, What::Tick);
        }
    }

    fn look_for_silent(&mut self, now: Now) {
        let me = self.identity.node;
        let Some(round) = self.sync.joined().filter(|_| self.quorate) else { return };
        if round.is_silent(now, me) {
            // This host's own messages do not come back either, so the ring has failed, not the other members.
            return;
        }
        let silent: Vec<What> = round
            .hellos
            .iter()
            .filter(|(id, _)| **id != me && round.is_silent(now, **id) && !self.may_be_unable_to_read(**id))
            .filter(|(id, _)| self.state.node(**id).is_some_and(NodeRecord::in_view))
            .map(|(id, hello)| What::Silent { node: *id, incarnation: hello.incarnation })
            .collect();
        for what in silent {
            self.send(now, what);
        }
    }
}
