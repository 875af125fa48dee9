//! The ground truth of the simulated world, which no single daemon knows, and the checks that run after every event and
//! every entry.
//!
//! These checks cover the replication protocol (S3, S4, S5, S16) and the central promise that a VM runs at most once
//! (S1). Histories are compared by their log hash (`chain`), which covers an entry and all entries before it.

use crate::checks::stability::LateCause;
use crate::shape::{domain_of, service_of};
use crate::sim::{Daemon, Host, Sim};
use crate::world::hypervisor::Origin;
use belay_engine::life::{Failure, Phase};
use belay_engine::node::PersistRecord;
use belay_engine::state::State;
use belay_proto::agent::DomainState;
use belay_proto::control::Verdict;
use belay_proto::entry::{EntryPayload, GoneReason, Observation, Request, WorkOutcome};
use belay_proto::history::{EventKind, EventName};
use belay_proto::{
    Code, Incarnation, Index, NodeId, OwnershipEpoch, Protocol, RequestId, ServiceName, Since, Term, Timestamp,
};
use std::collections::{BTreeMap, BTreeSet};

/// A request of an administrator.
#[derive(Clone, Debug)]
pub(crate) struct RequestRecord {
    pub(crate) request: Request,
    /// The hosts whose daemons have a client waiting for the answer.
    pub(crate) at: Vec<NodeId>,
    pub(crate) answer: Option<Verdict>,
    pub(crate) sent: u32,
    pub(crate) cluster_time_ms: u64,
    pub(crate) answered_index: Index,
    pub(crate) asked_ms: u64,
    pub(crate) answered_ms: u64,
    /// A daemon refused the request by itself, so it never became an entry.
    pub(crate) refused: bool,
    /// A host of a two-node cluster answered it alone, so the answer is lost if the other host's state wins.
    pub(crate) answered_alone: bool,
    /// The answer that came with the refusal.
    pub(crate) refusal: Option<Verdict>,
}

impl RequestRecord {
    /// A request that no daemon has received yet.
    pub(crate) fn unsent(request: Request, now: u64) -> Self {
        Self {
            request,
            at: Vec::new(),
            answer: None,
            sent: 0,
            cluster_time_ms: 0,
            answered_index: Index(u64::MAX),
            asked_ms: now,
            answered_ms: u64::MAX,
            refused: false,
            answered_alone: false,
            refusal: None,
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct GroundTruth {
    pub(crate) violation: Option<(String, String)>,
    pub(crate) requests: BTreeMap<RequestId, RequestRecord>,
    /// The hosts that may be running each service, as far as the cluster can prove (S2).
    ///
    /// A start or a migration adds a host. Only its own report that the service is gone, or proof that the host is
    /// down, removes it again.
    pub(crate) possible_hosts: BTreeMap<ServiceName, BTreeSet<NodeId>>,
    /// The index and log hash of each entry that any member has applied (S4).
    pub(crate) applied: BTreeSet<(Index, u64)>,
    /// The log hash at each commit index that a member has reached (S4).
    pub(crate) committed: BTreeMap<Index, u64>,
    /// Events that justify moving a service after the cluster has converged, such as a duplicate of a request (L2).
    pub(crate) late_causes: Vec<LateCause>,
    /// The VMs that have really hung at some time.
    pub(crate) have_hung: BTreeSet<String>,
    /// The requests whose clients have given up. The cluster may still carry them out.
    pub(crate) abandoned: BTreeMap<RequestId, Request>,
    /// The host that the administrator has switched off by hand, and will confirm as off once it has left the ring.
    pub(crate) to_confirm: Option<NodeId>,
    /// When a fence device last switched each host off.
    pub(crate) fenced_at: BTreeMap<NodeId, u64>,
    /// The last committed entry of each term (S5).
    pub(crate) last_committed: BTreeMap<Term, Index>,
    /// The boots of hosts that the cluster has proven down.
    pub(crate) fenced_boots: BTreeSet<String>,
    /// The daemons that can carry the cluster clock into the next view. `clock_ahead` is the largest lead that cluster
    /// time has had over simulated time.
    pub(crate) last_members: BTreeSet<(NodeId, Incarnation)>,
    pub(crate) clock_ahead: i64,
    /// The hosts that have lost power, and whose daemon has not joined the ring since.
    pub(crate) off: BTreeSet<NodeId>,
    /// The host where each domain last died by itself.
    pub(crate) died: BTreeMap<String, NodeId>,
    /// The restarts in place of a service since it last moved or got a request (S6).
    pub(crate) restarts_in_place: BTreeMap<ServiceName, (NodeId, OwnershipEpoch, BTreeMap<OwnershipEpoch, Timestamp>)>,
    /// The same for resource groups, whose restarts begin with a stop.
    pub(crate) restarts_of_resource_groups: BTreeMap<ServiceName, BTreeMap<OwnershipEpoch, Timestamp>>,
    /// A wall clock has jumped, so restart windows, which are measured in cluster time, cannot be checked.
    pub(crate) clock_jumped: bool,
    /// A host of a two-node cluster has decided alone at some time in this run.
    pub(crate) were_apart: bool,
    /// Storage has failed in this run. Only then are the daemons' checks of VMs answered, which speeds up other runs.
    pub(crate) storage_has_hung: bool,
    /// When each host was last unhealthy. `next_look_ms` is the time of the next sample.
    pub(crate) troubled_ms: BTreeMap<NodeId, u64>,
    pub(crate) next_look_ms: u64,
    /// The broken hosts whose watchdogs the cluster could rely on when they broke.
    pub(crate) guarded: BTreeSet<NodeId>,
    /// When the last port of a rebooting switch comes up.
    pub(crate) last_port_up_ms: u64,
    pub(crate) moved_by_hand: u64,
    /// The number of the last request id. It cannot be derived from `requests`, from which some are removed.
    pub(crate) request_ids: u64,
    /// The newest epoch in which a driver began to start or move each service (S9).
    pub(crate) epochs: BTreeMap<ServiceName, OwnershipEpoch>,
    /// Where each daemon's state had each service after its last entry (S13).
    pub(crate) placed: BTreeMap<NodeId, crate::checks::placement::Before>,
    pub(crate) fenced: u64,
    /// How often each domain was started. A migration does not count.
    pub(crate) starts_of: BTreeMap<String, u64>,
    pub(crate) starts: u64,
}

impl GroundTruth {
    /// Records that a host is proven down, so that its services may start elsewhere.
    pub(crate) fn proven_off(&mut self, host: NodeId) {
        self.fenced += 1;
        self.possible_hosts.values_mut().for_each(|hosts| {
            hosts.remove(&host);
        });
    }

    pub(crate) fn host_off(&mut self, host: NodeId) {
        self.off.insert(host);
        self.died.retain(|_, at| *at != host);
    }

    /// A daemon that joins with a new boot id proves that nothing from the previous boot is running.
    pub(crate) fn joins(&mut self, host: NodeId) {
        if self.off.remove(&host) {
            self.possible_hosts.values_mut().for_each(|hosts| {
                hosts.remove(&host);
            });
        }
    }

    pub(crate) fn domain_died(&mut self, host: NodeId, name: &str) {
        self.died.insert(name.to_owned(), host);
    }

    /// A new configuration may allow another number of restarts.
    pub(crate) fn limits_changed(&mut self) {
        self.restarts_in_place.clear();
    }

    /// Each request about a service begins a new count of restarts.
    pub(crate) fn new_request_about(&mut self, service: Option<&ServiceName>) {
        if let Some(service) = service {
            self.restarts_in_place.remove(service);
            self.died.remove(domain_of(service));
        }
    }

    /// The last request about a service, if it succeeded and the service must therefore obey it.
    ///
    /// `None` if another request is pending or overlapped with it, because their order is then unknown, or if the
    /// answer may be lost with `two_node`.
    pub(crate) fn settled(&self, service: &ServiceName) -> Option<&RequestRecord> {
        let about =
            |asked: &&RequestRecord| asked.request.service() == Some(service) && !(asked.refused && asked.sent == 1);
        if self.requests.values().filter(about).any(|asked| asked.answer.is_none()) {
            return None;
        }
        let last = self.requests.values().filter(about).max_by_key(|asked| asked.answered_ms)?;
        let overlaps =
            self.requests.values().filter(about).filter(|asked| asked.answered_ms >= last.asked_ms).count() > 1;
        (!overlaps && !last.answered_alone && last.answer.as_ref().is_some_and(|verdict| verdict.code == Code::Success))
            .then_some(last)
    }
}

impl Sim {
    pub(crate) fn report_violation(&mut self, invariant: &str, what: String) {
        self.trace.fault(self.now, &format!("VIOLATED {invariant}: {what}"));
        self.facts.violation.get_or_insert((invariant.to_owned(), what));
    }

    /// Whether this host of a two-node cluster is making decisions that may never reach the other host's disk.
    ///
    /// That is so while it is alone or inquorate, and while either store is hung or incomplete. The checks excuse the
    /// loss of these decisions only.
    ///
    /// The same holds for a half while some hosts use a clone of the tie-breaker. Each half then wins on its own storage,
    /// and sees exactly what it would see if the other half were dead, so no program could go on in only one of them.
    pub(crate) fn decides_alone(&self, host: NodeId) -> bool {
        let is_together = |daemon: &Daemon| daemon.node.quorate() && daemon.node.state().online().count() > 1;
        let is_half = |daemon: &Daemon| {
            let state = daemon.node.state();
            !state.are_majority(&Vec::from_iter(state.online()))
        };
        self.witness.is_cloned() && self.daemon(host).is_some_and(is_half)
            || self.shape.two_node
                && (!self.daemon(host).is_some_and(is_together)
                    || self.hosts.values().any(|h| h.disk.has_hung || h.disk.incomplete))
    }

    /// The first invariant violation, if there was one.
    #[must_use]
    pub fn violation(&self) -> Option<String> {
        self.facts.violation.as_ref().map(|(invariant, what)| format!("{invariant}: {what}"))
    }

    /// The hosts on which a domain, a service or a resource really runs.
    #[must_use]
    pub fn places(&self, name: &str) -> Vec<u32> {
        let hosts = self.hosts.values().filter(|host| host.hypervisor.may_run(name) || host.resources.has(name));
        hosts.map(|host| host.id.0).collect()
    }

    /// How often a domain was started. A migration does not count.
    #[must_use]
    pub fn start_count(&self, name: &str) -> u64 {
        self.facts.starts_of.get(name).copied().unwrap_or(0)
    }

    /// Checks that no VM runs on two hosts (S1).
    ///
    /// Only copies that Belay has started or adopted count. It cannot prevent an administrator from starting a second
    /// one with virsh.
    pub(crate) fn check_single_copy(&mut self) {
        let mut changed = false;
        self.hosts.values_mut().for_each(|host| changed |= host.hypervisor.domains.take_change());
        if !changed {
            return;
        }
        let mut double = None;
        let mut seen: BTreeMap<&str, NodeId> = BTreeMap::new();
        for (id, host) in self.hosts.iter() {
            for (name, domain) in host.hypervisor.domains.iter() {
                if domain.origin == Origin::Belay
                    && domain.state != DomainState::Halted
                    && let Some(other) = seen.insert(name, *id)
                {
                    double = Some(format!("{name} runs on node{other} and on node{id}"));
                }
            }
        }
        if let Some(what) = double {
            self.report_violation("S1", what);
        }
    }

    /// Runs the checks of an entry that a member has just applied.
    pub(crate) fn check_applied_entry(&mut self, host: NodeId, quorate: bool, record: &PersistRecord) {
        self.note_fenced_boots(host);
        self.note_disarmed_watchdogs();
        if let EntryPayload::Carried { vm, .. } = &record.entry.what {
            self.local_state.reported.insert(domain_of(vm).to_owned(), record.index);
        }
        // The history in which the request was first seen may be lost, and its clock may have been hours ahead of the
        // one that expires the answer. Keep the earliest time, so that the answer is not expected for too long.
        if let EntryPayload::Request { id, .. } = &record.entry.what
            && let Some(asked) = self.facts.requests.get_mut(id)
        {
            asked.cluster_time_ms = asked.cluster_time_ms.min(record.entry.time.0);
        }
        let Some(daemon) = self.daemon(host) else { return };
        let opens_term = matches!(record.entry.what, EntryPayload::View(_));
        if !quorate && !daemon.node.quorate() {
            return self.report_violation("S3", format!("node{host} applies entry {} without quorum", record.index));
        }
        let state = daemon.node.state();
        // One step can apply several entries. The state is only available after the last of them.
        if state.index() != record.index {
            return;
        }
        if opens_term {
            self.check_answers_kept(host);
        }
        self.check_guards(host, record);
        self.check_protocol_of_state(host);
        self.check_removals(host, record);
        self.check_placement(host);
        let first = self.facts.applied.insert((record.index, record.chain));
        if first && opens_term {
            self.check_term_start(host, record);
        }
        self.check_decisions(host, &record.entry, first);
        if first {
            self.check_plans(host);
        } else {
            self.check_same_state(host);
        }
        if record.index.0.is_multiple_of(8) {
            self.mark_adopted_domains();
        }
    }

    /// Checks that no service record names a host that was removed from the state, because the service would wait for
    /// that host for ever (L1).
    fn check_removals(&mut self, host: NodeId, record: &PersistRecord) {
        let removed = record.events.iter().filter(|event| event.name == Some(EventName::LostHostRemoved));
        for node in removed.filter_map(|event| event.node) {
            if self.facts.off.contains(&node) {
                self.facts.proven_off(node);
            }
        }
        let Some(state) = self.daemon(host).map(|daemon| daemon.node.state()) else { return };
        let stranded = state.services().find_map(|(name, it)| {
            let others = it
                .suspects
                .iter()
                .chain(&it.unanswered)
                .chain(it.extra_copies.keys())
                .chain(&it.resource_group.unchecked)
                .copied();
            // A frozen VM whose process has exited waits for the administrator, not for its last host. Its phase only
            // records where it exited, and placement chooses another host when it is unfrozen.
            let has_exited = matches!(it.phase, Phase::EndedFrozen { how, .. } if how != GoneReason::Halted);
            // The same holds for a VM that was migrated out of the cluster.
            let has_left = matches!(it.phase, Phase::Failed { why: Failure::MovedAway, .. });
            let awaited = if has_exited || has_left { [None, None] } else { it.phase.hosts() };
            let forgotten = awaited.into_iter().flatten().chain(others).find(|id| state.node(*id).is_none())?;
            Some(format!("the record of {name} names node{forgotten}, which the state has forgotten"))
        });
        if let Some(what) = stranded {
            self.report_violation("L1", what);
        }
    }

    /// Checks that the plans have left nothing undecided: a `Tick` at which nothing is due must decide nothing.
    fn check_plans(&mut self, host: NodeId) {
        let state = self.daemon(host).map(|daemon| daemon.node.state());
        if let Some(what) = state.and_then(State::needless_tick_decides) {
            self.report_violation("plans", what);
        }
    }

    /// Checks that the state contains nothing that members with the active protocol could not read (S16).
    fn check_protocol_of_state(&mut self, host: NodeId) {
        let Some(state) = self.daemon(host).map(|daemon| daemon.node.state()) else { return };
        if state.protocol() == Protocol::RELEASED && !Protocol::RELEASED.carries(state) {
            self.report_violation("S16", format!("the state of node{host} needs protocol {}", state.since()));
        }
    }

    /// Fails the run if a guard has found a violation. The guard has rolled the wrong decision back, but making it is
    /// still a bug.
    fn check_guards(&mut self, host: NodeId, record: &PersistRecord) {
        let Some(event) = record.events.iter().find(|event| event.kind == EventKind::Guard) else { return };
        let Some(state) = self.daemon(host).map(|daemon| daemon.node.state()) else { return };
        let of_service = event.service.as_ref().and_then(|service| state.service(service)?.violation.as_ref());
        let of_host = event.node.and_then(|node| state.node(node)?.refused.as_ref());
        let invariant = of_service.or(of_host).map(|violation| violation.invariant.to_string()).unwrap_or_default();
        let about = event.service.as_ref().map(|service| format!("{service} ")).unwrap_or_default();
        self.report_violation(&format!("guard {invariant}"), format!("{about}{}", event.text));
    }

    /// A request that was under way when a host broke, such as one for maintenance, can still tell it to disarm its
    /// watchdog. The cluster cannot know that the host never did, so it needs the administrator's confirmation after
    /// all.
    fn note_disarmed_watchdogs(&mut self) {
        let is_disarmed = |id: &NodeId| {
            let record = self.newest_state().and_then(|state| state.node(*id));
            record.is_some_and(|it| it.in_view() && it.watchdog.timeout.is_none())
        };
        self.facts.guarded = self.facts.guarded.iter().copied().filter(|id| !is_disarmed(id)).collect();
    }

    /// The state of the quorate member that has applied the most. A member that has hung may still have an older one.
    pub(crate) fn newest_state(&self) -> Option<&State> {
        let members = self.hosts.values().filter_map(|h| h.daemon.as_ref()).filter(|daemon| daemon.node.quorate());
        members.map(|daemon| daemon.node.state()).max_by_key(|state| (state.term(), state.index()))
    }

    /// Checks that members that applied the same entries have the same state, and, at every 64th entry, that a snapshot
    /// restores to that state (S4).
    fn check_same_state(&mut self, host: NodeId) {
        let Some(state) = self.daemon(host).map(|daemon| daemon.node.state()) else { return };
        let (index, chain) = (state.index(), state.log_hash());
        let peers = self.hosts.values().filter(|h| h.id != host);
        let states = peers.filter_map(|h| Some((h.id, h.daemon.as_ref()?.node.state())));
        let mut alike = states.filter(|(_, other)| other.index() == index && other.log_hash() == chain);
        let differs = alike.find(|(_, other)| *other != state).map(|(id, _)| id);
        if let Some(other) = differs {
            return self
                .report_violation("S4", format!("node{host} and node{other} differ in their state at entry {index}"));
        }
        if !index.0.is_multiple_of(64) {
            return;
        }
        let (text, alarms) = (state.snapshot(), state.alarms());
        let read = State::restore(&text).map(|state| state.snapshot());
        self.trace.mix_text(&text);
        alarms.iter().for_each(|alarm| self.trace.mix_text(&alarm.text));
        if read.as_ref().ok() != Some(&text) {
            let reason = read.err().map_or_else(|| "it reads otherwise".to_owned(), |e| e.to_string());
            self.report_violation("S4", format!("the snapshot of node{host} at entry {index}: {reason}"));
        }
    }

    /// Checks that an entry that a member acknowledges is really on its disk, and is the one that it applied (S5).
    pub(crate) fn check_stored_entry(&mut self, host: NodeId, index: Index) {
        // Excused: a host with a full disk acknowledges from memory. That is safe because it has first marked its store
        // as incomplete. With `two_node`, a host whose disk hangs does so without the mark, but S5 is not promised
        // there.
        let is_unmarked = |h: &Host| self.shape.two_node && h.disk.has_hung;
        let Some(h) = self.hosts.get(&host).filter(|h| !h.disk.incomplete && !is_unmarked(h)) else { return };
        let applied = h.daemon.as_ref().and_then(|daemon| daemon.chains.get(&index));
        let differs = h.disk.chain(index).zip(applied.copied()).is_some_and(|(written, applied)| written != applied);
        if differs || index > h.disk.last() {
            let last = h.disk.last();
            let what = format!(
                "node{host} says that entry {index} is on its disk, which has another history or ends at {last}"
            );
            self.report_violation("S5", what);
        }
    }

    /// Checks that a new term's first entry comes after all entries that were committed in earlier terms (S5).
    fn check_term_start(&mut self, host: NodeId, record: &PersistRecord) {
        let earlier = self.facts.last_committed.range(..record.term).map(|(_, index)| *index).max();
        if let Some(had) = earlier.filter(|had| *had >= record.index) {
            let (term, index) = (record.term, record.index);
            let what =
                format!("term {term} begins with entry {index} on node{host}; a majority had entry {had} before");
            self.report_violation("S5", what);
        }
    }

    /// Records a member's new commit index, and checks that a committed entry is never replaced (S4, S5).
    ///
    /// Uncommitted entries may differ: a member that was cut off may have received its own last messages but not those
    /// of the others.
    pub(crate) fn check_commit_index(&mut self, host: NodeId) {
        let is_alone = self.decides_alone(host);
        self.facts.were_apart |= is_alone && self.daemon(host).is_some_and(|it| it.node.quorate());
        let Some(daemon) = self.daemon_mut(host) else { return };
        let committed = daemon.node.committed();
        if committed <= daemon.committed {
            return;
        }
        daemon.committed = committed;
        if is_alone {
            return;
        }
        let term = daemon.node.state().term();
        let chain = daemon.chains.get(&committed).copied();
        daemon.chains.retain(|index, _| *index >= committed);
        let last_committed = self.facts.last_committed.entry(term).or_default();
        *last_committed = committed.max(*last_committed);
        let Some(chain) = chain else { return };
        let known = *self.facts.committed.entry(committed).or_insert(chain);
        if known != chain {
            let what = format!("entry {committed}, which a majority had on disk, is another one on node{host}");
            self.report_violation("S4", what);
        }
    }

    /// Marks a domain that an administrator started as Belay's own, once it is the only copy and its adoption is
    /// committed. From then on, S1 applies to it.
    fn mark_adopted_domains(&mut self) {
        if self.hosts.keys().any(|host| self.decides_alone(*host)) {
            return;
        }
        let mut adopted = Vec::new();
        for (id, host) in self.hosts.iter() {
            for (name, _) in host.hypervisor.domains.iter().filter(|(_, domain)| domain.origin == Origin::Other) {
                let alone = self.places(name).len() == 1;
                let Ok(service) = service_of(name) else { continue };
                // Ignore stale states, through which a daemon passes when it catches up after a hang, and decisions
                // that are not committed, because they may be lost.
                let newest = self.facts.last_committed.values().max().copied().unwrap_or_default();
                let daemons = self.hosts.values().filter_map(|h| h.daemon.as_ref());
                let owned = daemons.filter(|daemon| daemon.node.state().index() >= newest).any(|daemon| {
                    let record =
                        daemon.node.state().service(&service).filter(|it| it.decided <= daemon.node.committed());
                    let cared_for = daemon.node.state().node(*id).is_some_and(|node| node.takes_services());
                    cared_for
                        && daemon.node.quorate()
                        && record.is_some_and(|r| r.phase.counts_as_started() && r.phase.owner() == Some(*id))
                });
                if alone && owned {
                    adopted.push((*id, name.clone()));
                }
            }
        }
        for (id, name) in adopted {
            if let Some(domain) = self.hosts.get_mut(&id).and_then(|host| host.hypervisor.domains.get_mut(&name)) {
                domain.origin = Origin::Belay;
            }
        }
    }

    /// Updates the ground truth from an executor's report. Above all, a report that a service is gone is proof for S2.
    pub(crate) fn note_report(&mut self, host: NodeId, what: &EntryPayload) {
        self.facts.late_causes.extend(match what {
            // No event announces that storage is back on a host where no VM uses it. The next check of the VMs finds
            // that, and may cause a failback.
            EntryPayload::Checked { found: Some(_), .. } => Some(LateCause::Host(host)),
            // If the event about a resumed guest was lost, Belay learns of it only from the next list of domains.
            EntryPayload::Observation { service, seen: Observation::Resumed, .. } => {
                Some(LateCause::of_service(service))
            }
            _ => None,
        });
        // After a failed start, the next attempt does not count as a restart. That includes a guest that died while it
        // was starting.
        if let EntryPayload::Outcome {
            service,
            outcome: WorkOutcome::StartFailed { .. } | WorkOutcome::DiskLocked(_),
            ..
        } = what
        {
            self.facts.restarts_in_place.remove(service);
        }
        let free = match what {
            EntryPayload::Outcome {
                service,
                outcome:
                    WorkOutcome::StartFailed { .. }
                    | WorkOutcome::DiskLocked(_)
                    | WorkOutcome::Stopped
                    | WorkOutcome::Killed
                    | WorkOutcome::NothingToStop
                    | WorkOutcome::StrayStopped
                    | WorkOutcome::Received { .. }
                    | WorkOutcome::Looked { running: false },
                ..
            } => Some(service.clone()),
            EntryPayload::Observation { service, seen: Observation::Gone { .. }, .. } => Some(service.clone()),
            EntryPayload::Inventory { kind, running, .. } => {
                let of_kind = self.facts.possible_hosts.iter_mut().filter(|(service, _)| service.kind() == kind);
                for (service, possible_hosts) in of_kind {
                    if !running.iter().any(|name| name == service.name()) {
                        possible_hosts.remove(&host);
                    }
                }
                None
            }
            _ => None,
        };
        if let Some(possible_hosts) = free.and_then(|service| self.facts.possible_hosts.get_mut(&service)) {
            possible_hosts.remove(&host);
        }
    }
}
