//! Checks each start, stop, migration and fencing at the moment when an executor begins it.
//!
//! A decision that was right when it was made may be wrong by then, for example because the host has lost quorum. And
//! the check for S2 is stricter than "the VM runs nowhere else": it requires that the cluster has *proof* of that
//! (`GroundTruth::possible_hosts`), so a start that is harmless only by luck fails too.

use crate::checks::excuses::Excuse;
use crate::shape::domain_of;
use crate::sim::Sim;
use crate::world::hypervisor::SimDomain;
use belay_engine::node::HUNG_AFTER_MS;
use belay_engine::state::State;
use belay_engine::state::membership::record::NodeState;
use belay_proto::entry::{ClusterRequest, Request, ServiceRequest};
use belay_proto::{NodeId, OwnershipEpoch, ServiceName};
use std::collections::BTreeMap;

impl Sim {
    pub(crate) fn check_quorum(&mut self, host: NodeId, what: &str) {
        let quorate = self.daemon(host).is_some_and(|daemon| daemon.node.quorate());
        if !quorate || !self.may_act(host) {
            self.report_violation("S3", format!("node{host} {what} without quorum"));
        }
    }

    pub(crate) fn check_start(&mut self, host: NodeId, service: &ServiceName, epoch: OwnershipEpoch) {
        self.facts.starts += 1;
        self.trace.decided(self.now, "start", Some(service), Some(host));
        self.trace.note(self.now, host, || format!("begins to start {service} (epoch {epoch})"));
        self.check_quorum(host, "starts");
        let elsewhere = self
            .facts
            .possible_hosts
            .get(service)
            .and_then(|possible_hosts| possible_hosts.iter().find(|other| **other != host))
            .copied();
        // Excused: with `two_node`, a restart on the host where the domain has just died adds no copy that did not
        // exist before. An administrator may have started that one by hand, while this host had not heard from the
        // other.
        let again = self.shape.two_node && self.facts.died.get(domain_of(service)) == Some(&host);
        if let Some(other) = elsewhere
            && !self.excuse(Excuse::PairRestartsInPlace, again)
        {
            self.report_violation(
                "S2",
                format!("{service} is started on node{host}; nothing proves that it does not run on node{other}"),
            );
        }
        self.check_disabled_and_frozen(host, service, "started", true);
        self.check_work_epoch(host, service, epoch);
        self.check_host_mode(host, service);
        self.check_restart_limit(host, service, epoch);
        self.facts.possible_hosts.entry(service.clone()).or_default().insert(host);
    }

    /// Checks that no work begins in an older epoch after work has begun in a newer one (S9).
    ///
    /// A host of a two-node cluster that decides alone is excused, because its epochs may belong to a history that is
    /// lost.
    fn check_work_epoch(&mut self, host: NodeId, service: &ServiceName, epoch: OwnershipEpoch) {
        if self.decides_alone(host) {
            self.excuse(Excuse::PairHasOwnEpochs, self.facts.epochs.get(service).is_some_and(|newest| epoch < *newest));
            return;
        }
        let newest = self.facts.epochs.entry(service.clone()).or_default();
        let before = std::mem::replace(newest, epoch.max(*newest));
        if epoch < before {
            let what = format!("node{host} begins in epoch {epoch} on {service}, which is in epoch {before}");
            self.report_violation("S9", what);
        }
    }

    /// Checks that a VM is not restarted in place more than `max_restarts` times within `restart_expire_time` (S6).
    fn check_restart_limit(&mut self, host: NodeId, service: &ServiceName, epoch: OwnershipEpoch) {
        let Some(state) = self.daemon(host).map(|daemon| daemon.node.state()) else { return };
        let Some(policy) = state.config().and_then(|config| config.policy(service)) else { return };
        // The window applies to the time of the decision, since the start itself may be queued on the host.
        let Some(decided) = state.service(service).and_then(|record| record.transition) else { return };
        let (allowed, window) = (policy.max_restarts as usize, policy.restart_expire_time);
        let died_here = self.facts.died.remove(domain_of(service)) == Some(host);
        let (at, last, restarts) =
            self.facts.restarts_in_place.entry(service.clone()).or_insert((host, epoch, BTreeMap::new()));
        // A restart in place advances the epoch by one. A larger step means that the engine has placed the service
        // anew, which resets the count even if it chose the same host.
        let moved_on = *at != host || epoch > last.next();
        if moved_on {
            (*at, *restarts) = (host, BTreeMap::new());
        }
        let begun_again = *last == epoch && !moved_on;
        *last = epoch;
        // If a daemon dies before it reports the outcome, its successor repeats the start. That is the same restart.
        if moved_on || begun_again || !died_here {
            return;
        }
        restarts.insert(epoch, decided);
        let recent = restarts.values().filter(|at| window.is_zero() || decided.since(**at) < window).count();
        if allowed > 0 && recent > allowed && !self.facts.clock_jumped && self.facts.moved_by_hand == 0 {
            self.report_violation(
                "S6",
                format!("{service} is restarted in place for the {recent}. time; {allowed} are allowed"),
            );
        }
    }

    pub(crate) fn check_migration(&mut self, host: NodeId, service: &ServiceName, to: NodeId) {
        self.trace.decided(self.now, "migrate", Some(service), Some(host));
        self.trace.note(self.now, host, || format!("begins to migrate {service} to node{to}"));
        self.check_quorum(host, "migrates");
        self.check_disabled_and_frozen(host, service, "migrated", false);
        self.check_cpu(domain_of(service), to);
        // The source may not know yet that the target is off. No copy can arrive there, so do not count that host.
        if self.pid_of(host, domain_of(service)).is_some() && self.hosts.get(&to).is_some_and(|h| h.powered) {
            self.facts.possible_hosts.entry(service.clone()).or_default().insert(to);
        }
    }

    pub(crate) fn check_stop(&mut self, host: NodeId, service: &ServiceName) {
        self.trace.decided(self.now, "stop", Some(service), Some(host));
        self.trace.note(self.now, host, || format!("begins to stop {service}"));
        self.check_disabled_and_frozen(host, service, "stopped", false);
    }

    /// Checks that a disabled service is not started, and that a frozen one is not touched at all (S7).
    fn check_disabled_and_frozen(&mut self, host: NodeId, service: &ServiceName, done: &str, starts: bool) {
        let forbidden = match self.facts.settled(service).map(|asked| &asked.request) {
            Some(Request::Service(ServiceRequest::Disable { .. })) => starts,
            Some(Request::Service(ServiceRequest::Freeze { .. })) => true,
            _ => false,
        };
        // A stop is excused during a partition or a hang, when this host may not have learned of the request yet.
        if forbidden && !self.excuse(Excuse::StopDuringPartition, !starts && self.is_partitioned()) {
            self.report_violation("S7", format!("{service} is {done} on node{host} though it is disabled or frozen"));
        }
    }

    fn is_partitioned(&self) -> bool {
        let mut groups = self.hosts.values().map(|host| (host.group, host.held_events.is_some()));
        let first = groups.next();
        groups.any(|group| Some(group) != first)
    }

    pub(crate) fn check_fencing(&mut self, host: NodeId, victim: NodeId) {
        self.trace.decided(self.now, "fence", None, Some(victim));
        self.trace.note(self.now, host, || format!("begins to fence node{victim}"));
        self.check_quorum(host, "fences");
        self.check_armed(host, victim);
        if host == victim {
            self.report_violation("S11", format!("node{host} fences itself"));
        }
        // After a clean shutdown, only fabric fencing is excused: a storage switch cannot tell that the host is off, so
        // its port may be closed. A power device would have reported "off", and no fencing would be needed.
        let is_off = self.hosts.get(&victim).is_some_and(|h| h.shut_down_cleanly);
        if is_off
            && !self.is_to_be_fenced_on_request(victim)
            && !self.excuse(Excuse::PortClosedAfterShutdown, self.shape.fabric_fencing)
        {
            self.report_violation("S14", format!("node{host} fences node{victim}, which was shut down in order"));
        }
        self.check_fencing_member(host, victim);
        if !self.is_to_be_fenced_on_request(victim) {
            self.check_health_of_victim(host, victim);
        }
        let (Some(fence_executor), Some(other)) = (self.hosts.get(&host), self.hosts.get(&victim)) else { return };
        let same = fence_executor.group.is_some() && fence_executor.group == other.group && other.held_events.is_none();
        let now = self.now;
        let answers = other.daemon.as_ref().is_some_and(|daemon| {
            daemon.held_events.is_none()
                && daemon.node.quorate()
                && daemon.quorate_since.is_some_and(|since| now - since > 2000)
                && Some(daemon.node.state().quorate_round())
                    == fence_executor.daemon.as_ref().map(|daemon| daemon.node.state().quorate_round())
        });
        // Excused: a member that the cluster has decided to fence, for example for hung storage, keeps answering until
        // then, because the others may need its vote.
        let gives_up = self
            .daemon(host)
            .and_then(|daemon| daemon.node.state().node(victim)?.hanging_storage.fencing_decided())
            .is_some();
        if same
            && answers
            && !self.is_to_be_fenced_on_request(victim)
            && !self.excuse(Excuse::MemberFencedForFault, gives_up)
        {
            self.report_violation("S11", format!("node{host} fences node{victim}, a member that answers"));
        }
    }

    /// Checks that a host that shuts down cleanly leaves no service behind that the shutdown would kill (S14).
    ///
    /// Frozen services are excused, because Belay must not touch them.
    pub(crate) fn check_left_behind(&mut self, host: NodeId, in_order: bool) {
        if !in_order {
            return;
        }
        let Some(h) = self.hosts.get(&host) else { return };
        let Some(state) = h.daemon.as_ref().map(|daemon| daemon.node.state()) else { return };
        let ours = state.services().filter(|(_, record)| !record.frozen && record.phase.owner() == Some(host));
        // Excused: a VM that was started by hand so recently that Belay cannot have noticed it.
        let quorate_since = h.daemon.as_ref().and_then(|daemon| daemon.quorate_since).unwrap_or(self.now);
        let known = |domain: &SimDomain| !domain.by_hand || domain.since.max(quorate_since) + 2000 < self.now;
        let runs = |name: &ServiceName| {
            h.hypervisor.domains.get(domain_of(name)).is_some_and(known) || h.resources.has(name.as_str())
        };
        let killed = ours.map(|(name, _)| name.clone()).find(runs);
        if let Some(name) = killed {
            self.report_violation("S14", format!("the shutdown of node{host} kills {name}"));
        }
    }

    /// Checks that a host is powered on only if it is down, and only by the one other member that was assigned to it.
    pub(crate) fn check_switching_on(&mut self, host: NodeId, victim: NodeId) {
        self.trace.decided(self.now, "switch on", None, Some(victim));
        self.trace.note(self.now, host, || format!("begins to switch node{victim} on"));
        let Some(state) = self.daemon(host).map(|daemon| daemon.node.state()) else { return };
        let record = state.node(victim);
        let by = state.switch_on_attempt(victim).map(|attempt| attempt.by);
        let requests = self.facts.requests.values().map(|asked| &asked.request).chain(self.facts.abandoned.values());
        let asked = requests
            .into_iter()
            .any(|it| matches!(it, Request::Cluster(ClusterRequest::SwitchOn { node, .. }) if *node == victim));
        // `belay switch-on` also powers on a host that has shut down cleanly. Belay never does that unasked.
        let down = record.is_some_and(|record| {
            matches!(record.node_state, NodeState::Down(_))
                || asked && record.node_state == NodeState::Left { stopped: true }
        });
        if host == victim || by != Some(host) || !down {
            self.report_violation("power", format!("node{host} switches node{victim} on, which is up to {by:?}"));
        }
    }

    /// Whether an administrator's request to fence this host is pending. A request that was refused or lost does not
    /// count.
    pub(crate) fn is_to_be_fenced_on_request(&self, victim: NodeId) -> bool {
        let wanted = Request::Cluster(ClusterRequest::Fence { node: victim });
        let states = || self.hosts.values().filter_map(|h| Some(h.daemon.as_ref()?.node.state()));
        let open = self.facts.requests.iter().filter(|(_, asked)| asked.request == wanted && asked.answer.is_none());
        let mut abandoned = self.facts.abandoned.iter().filter(|(_, request)| **request == wanted);
        open.into_iter().any(|(id, _)| states().any(|state| state.knows_request(id)))
            || abandoned.any(|(id, _)| states().any(|state| state.knows_request(id) && state.answer_to(id).is_none()))
    }

    /// Whether a request to fence the victim is still open in this state, although other members have answered it.
    ///
    /// A member that has stalled for a moment learns only from corosync that the others have gone on without it. Until then
    /// no program could tell that from a ring that works, so it may still run an agent for the request.
    fn has_missed_answer(&self, state: &State, victim: NodeId) -> bool {
        let wanted = Request::Cluster(ClusterRequest::Fence { node: victim });
        let mut requests = self.facts.requests.iter().filter(|(_, asked)| asked.request == wanted);
        requests.any(|(id, asked)| {
            state.knows_request(id) && state.answer_to(id).is_none() && asked.answered_ms + HUNG_AFTER_MS > self.now
        })
    }

    /// Checks that only the assigned member fences a host, and not before `daemon_grace` has passed (S11).
    ///
    /// The grace period applies to a host that is alive without its daemon, or has announced its absence. It does not
    /// apply if an administrator asked for the fencing, or the cluster has decided to fence the host to free its
    /// services.
    fn check_fencing_member(&mut self, host: NodeId, victim: NodeId) {
        let Some(state) = self.daemon(host).map(|daemon| daemon.node.state()) else { return };
        let by = state.victims().find(|(id, _)| *id == victim).and_then(|(_, v)| Some(v.attempt.as_ref()?.by));
        if let Some(by) = by.filter(|by| *by != host) {
            return self.report_violation("S11", format!("node{host} fences node{victim} while node{by} is at it"));
        }
        let since = state.node(victim).and_then(|node| match node.node_state {
            NodeState::Lost { host_alive: true } => Some(node.since),
            _ => node.announced,
        });
        let Some(away) = since.map(|since| state.time().since(since)) else { return };
        if let Some(grace) = state.config().map(|config| config.fence_daemon.daemon_grace)
            && away < grace
            && !self.is_to_be_fenced_on_request(victim)
            && state.node(victim).is_none_or(|node| node.hanging_storage.fencing_decided().is_none())
            && !self.excuse(Excuse::FencerMissedAnswer, self.has_missed_answer(state, victim))
        {
            let what = format!("node{victim} lives and its daemon is away for {away} only, but node{host} fences it");
            self.report_violation("S11", what);
        }
    }
}
