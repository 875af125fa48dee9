//! Checks what executors do at the moment they do it: each start, stop, migration and fencing.

use crate::shape::domain_of;
use crate::sim::Sim;
use crate::world::hypervisor::SimDomain;
use belay_engine::state::membership::record::Standing;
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
        // A domain that died on this host makes no second copy when it starts here again. With two hosts, an
        // administrator may have started it by hand on the one that had not heard of the other.
        let again = self.shape.two_node && self.facts.died.get(domain_of(service)) == Some(&host);
        if !again && let Some(other) = elsewhere {
            self.excuse_forgotten_split(host, other);
            self.report_violation(
                "S2",
                format!("{service} is started on node{host}; nothing proves that it does not run on node{other}"),
            );
        }
        self.check_disabled_and_frozen(host, service, "started", true);
        self.check_work_epoch(host, service, epoch);
        self.check_host_mode(host, service);
        self.restarts(host, service, epoch);
        self.facts.possible_hosts.entry(service.clone()).or_default().insert(host);
    }

    /// Work of an older epoch does not begin after work of a newer one (S9).
    fn check_work_epoch(&mut self, host: NodeId, service: &ServiceName, epoch: OwnershipEpoch) {
        if self.decides_alone(host) {
            return;
        }
        let newest = self.facts.epochs.entry(service.clone()).or_default();
        let before = std::mem::replace(newest, epoch.max(*newest));
        if epoch < before {
            let what = format!("node{host} begins in epoch {epoch} on {service}, which is in epoch {before}");
            self.report_violation("S9", what);
        }
    }

    /// A VM has no more restarts in place within the window than allowed (S6).
    fn restarts(&mut self, host: NodeId, service: &ServiceName, epoch: OwnershipEpoch) {
        let Some(state) = self.daemon(host).map(|daemon| daemon.node.state()) else { return };
        let Some(policy) = state.config().and_then(|config| config.policy(service)) else { return };
        // The window is about decisions. The start itself may wait for its turn on the host.
        let Some(decided) = state.service(service).and_then(|record| record.transition) else { return };
        let (allowed, window) = (policy.max_restarts as usize, policy.restart_expire_time);
        let is_first_release = state.protocol() == belay_proto::Protocol::FIRST;
        let died_here = self.facts.died.remove(domain_of(service)) == Some(host);
        let (at, last, restarts) =
            self.facts.restarts_in_place.entry(service.clone()).or_insert((host, epoch, BTreeMap::new()));
        // If all hosts go back to the release 0.1.0, it sets their stores aside, and begins again with the first epoch. No later
        // version runs then that could keep the count.
        let begins_anew = is_first_release && epoch < *last;
        // A restart in place takes one epoch. After more epochs the policy has moved on, even if it chose the same host
        // again.
        let moved_on = *at != host || epoch > last.next() || begins_anew;
        if moved_on {
            (*at, *restarts) = (host, BTreeMap::new());
        }
        let begun_again = *last == epoch && !moved_on;
        *last = epoch;
        // A daemon that died before it could report begins the same restart again.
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
        // Its source may have yet to read that the target is off.
        if self.pid_of(host, domain_of(service)).is_some() && self.hosts.get(&to).is_some_and(|h| h.powered) {
            self.facts.possible_hosts.entry(service.clone()).or_default().insert(to);
        }
    }

    pub(crate) fn check_stop(&mut self, host: NodeId, service: &ServiceName) {
        self.trace.decided(self.now, "stop", Some(service), Some(host));
        self.trace.note(self.now, host, || format!("begins to stop {service}"));
        if !self.apart() {
            self.check_disabled_and_frozen(host, service, "stopped", false);
        }
    }

    /// A disabled VM is not started, and a frozen one is not touched (S7).
    fn check_disabled_and_frozen(&mut self, host: NodeId, service: &ServiceName, done: &str, starts: bool) {
        let forbidden = match self.facts.settled(service).map(|asked| &asked.request) {
            Some(Request::Service(ServiceRequest::Disable { .. })) => starts,
            Some(Request::Service(ServiceRequest::Freeze { .. })) => true,
            _ => false,
        };
        if forbidden {
            self.report_violation("S7", format!("{service} is {done} on node{host} though it is disabled or frozen"));
        }
    }

    fn apart(&self) -> bool {
        let mut groups = self.hosts.values().map(|host| (host.group, host.frozen.is_some()));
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
        // The port of a host that is off may be closed. A fence device for the power would have said that the host is off.
        let is_off = self.hosts.get(&victim).is_some_and(|h| h.off_in_order);
        if is_off && !self.shape.switch && !self.is_to_be_fenced_on_request(victim) {
            self.report_violation("S14", format!("node{host} fences node{victim}, which was shut down in order"));
        }
        self.check_fencing_member(host, victim);
        if !self.is_to_be_fenced_on_request(victim) {
            self.check_health_of_victim(host, victim);
        }
        let (Some(fence_executor), Some(other)) = (self.hosts.get(&host), self.hosts.get(&victim)) else { return };
        let same = fence_executor.group.is_some() && fence_executor.group == other.group && other.frozen.is_none();
        let now = self.now;
        let answers = other.daemon.as_ref().is_some_and(|daemon| {
            daemon.frozen.is_none()
                && daemon.node.quorate()
                && daemon.quorate_since.is_some_and(|since| now - since > 2000)
                && Some(daemon.node.state().quorate_round())
                    == fence_executor.daemon.as_ref().map(|daemon| daemon.node.state().quorate_round())
        });
        // A host that gives up answers until it is fenced, because the others may need its vote until then.
        let gives_up =
            self.daemon(host).and_then(|daemon| daemon.node.state().node(victim)?.hanging_storage.gives_up()).is_some();
        if same && answers && !gives_up && !self.is_to_be_fenced_on_request(victim) {
            self.report_violation("S11", format!("node{host} fences node{victim}, a member that answers"));
        }
    }

    /// A host that shuts down in order leaves no VM behind that its shutdown would kill (S14).
    pub(crate) fn check_left_behind(&mut self, host: NodeId, in_order: bool) {
        if !in_order {
            return;
        }
        let Some(h) = self.hosts.get(&host) else { return };
        let Some(state) = h.daemon.as_ref().map(|daemon| daemon.node.state()) else { return };
        let ours = state.services().filter(|(_, record)| !record.frozen && record.phase.owner() == Some(host));
        let ours = ours.filter(|(_, record)| !self.leaves_during_search(host, &record.phase));
        // Belay needs a moment to notice what was started by hand.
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

    /// One member at a time switches a fenced host on, and never the host itself.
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
        // `belay switch-on` also takes a host that has shut down in order. Belay never does that by itself.
        let down = record.is_some_and(|record| {
            matches!(record.standing, Standing::Down(_)) || asked && record.standing == Standing::Left { stopped: true }
        });
        if host == victim || by != Some(host) || !down {
            self.report_violation("power", format!("node{host} switches node{victim} on, which is up to {by:?}"));
        }
    }

    /// A request that was refused or lost does not count.
    pub(crate) fn is_to_be_fenced_on_request(&self, victim: NodeId) -> bool {
        let wanted = Request::Cluster(ClusterRequest::Fence { node: victim });
        let states = || self.hosts.values().filter_map(|h| Some(h.daemon.as_ref()?.node.state()));
        let open = self.facts.requests.iter().filter(|(_, asked)| asked.request == wanted && asked.answer.is_none());
        let mut abandoned = self.facts.abandoned.iter().filter(|(_, request)| **request == wanted);
        open.into_iter().any(|(id, _)| states().any(|state| state.knows_request(id)))
            || abandoned.any(|(id, _)| states().any(|state| state.knows_request(id) && state.answer_to(id).is_none()))
    }

    /// One member at a time fences a host. The daemon of a living host has its grace first, and so has a host that announced
    /// its absence, unless it gave up its VMs (S11).
    fn check_fencing_member(&mut self, host: NodeId, victim: NodeId) {
        let Some(state) = self.daemon(host).map(|daemon| daemon.node.state()) else { return };
        let by = state.victims().find(|(id, _)| *id == victim).and_then(|(_, v)| Some(v.attempt.as_ref()?.by));
        if let Some(by) = by.filter(|by| *by != host) {
            return self.report_violation("S11", format!("node{host} fences node{victim} while node{by} is at it"));
        }
        let since = state.node(victim).and_then(|node| match node.standing {
            Standing::Lost { host_alive: true } => Some(node.since),
            _ => node.announced,
        });
        let Some(away) = since.map(|since| state.time().since(since)) else { return };
        if let Some(grace) = state.config().map(|config| config.fence_daemon.daemon_grace)
            && away < grace
            && !self.has_lost_its_grace(host, victim, grace)
            && !self.is_to_be_fenced_on_request(victim)
            && state.node(victim).is_none_or(|node| node.hanging_storage.gives_up().is_none())
        {
            let what = format!("node{victim} lives and its daemon is away for {away} only, but node{host} fences it");
            self.report_violation("S11", what);
        }
    }
}
