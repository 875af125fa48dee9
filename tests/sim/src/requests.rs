//! The requests of administrators: sends them, and sends them again when their daemon dies.

use crate::chaos::lasting::LastingFault;
use crate::checks::excuses::Excuse;
use crate::checks::facts::RequestRecord;
use crate::shape::service_of;
use crate::sim::Sim;
use belay_engine::node::Event;
use belay_proto::NodeMode;
use belay_proto::entry::{ClusterRequest, Request, ServiceRequest};
use belay_proto::{NodeId, RequestId, ServiceName};

impl Sim {
    /// Sends a request through a host. A client that lost its daemon sends it again with the same id, perhaps through
    /// another host.
    pub fn ask(&mut self, host: NodeId, id: &RequestId, request: &Request) {
        if self.daemon(host).is_none_or(|daemon| daemon.held_events.is_some())
            || self.hosts.get(&host).is_none_or(|h| h.held_events.is_some())
        {
            return;
        }
        let now = self.now;
        self.trace.fault(now, &format!("asks node{host} ({id}): {request:?}"));
        if let Request::Cluster(ClusterRequest::AcknowledgeFence { node, storage_cut_off, .. }) = request {
            self.believe_administrator(host, *node, *storage_cut_off);
        }
        self.patching.was_asked |= matches!(request, Request::Cluster(ClusterRequest::Patch(_)));
        self.facts.new_request_about(request.service());
        let cluster_time_ms = self.daemon(host).map_or(0, |daemon| daemon.node.state().time().0);
        let asked =
            self.facts.requests.entry(id.clone()).or_insert_with(|| RequestRecord::unsent(request.clone(), now));
        asked.sent += 1;
        if asked.sent == 1 {
            asked.cluster_time_ms = cluster_time_ms;
        }
        if asked.answered_alone {
            // The history with that answer may be lost. The request then takes effect again, after those that were sent
            // since.
            (asked.answer, asked.answered_ms) = (None, u64::MAX);
        }
        asked.at.push(host);
        let event = Event::Submit { id: id.clone(), by: "root".to_owned(), request: request.clone() };
        self.node_event(host, event);
    }

    /// Treats `belay ack-fence` as proof that the host is off, and excuses the second copies that follow if it is not.
    ///
    /// The confirmation is the administrator's responsibility. But if Belay still sees the host in the ring or on the
    /// witness, it must refuse, so nothing is excused.
    pub(crate) fn believe_administrator(&mut self, through: NodeId, node: NodeId, storage_cut_off: bool) {
        if self.hosts.get(&node).is_some_and(|h| h.powered) {
            if !storage_cut_off && self.sees_in_ring(through, node) || self.writes_heartbeats(node) {
                return;
            }
            self.excuse(Excuse::RunningHostConfirmedOff, true);
            self.exempt_from_single_copy(node);
            if !storage_cut_off {
                self.resources_mut(node).into_iter().for_each(|resources| resources.is_exempt = true);
            }
        }
        self.facts.proven_off(node);
    }

    /// Whether the state of this member has the host in the ring.
    pub(crate) fn sees_in_ring(&self, member: NodeId, host: NodeId) -> bool {
        self.daemon(member).and_then(|daemon| daemon.node.state().view()).is_some_and(|view| view.hosts.contains(&host))
    }

    pub(crate) fn forget_client_connections(&mut self, host: NodeId) {
        for asked in self.facts.requests.values_mut() {
            asked.at.retain(|at| *at != host);
        }
    }

    pub(crate) fn ask_with_new_id(&mut self, host: NodeId, request: &Request) {
        self.facts.request_ids += 1;
        if let Ok(id) = format!("r{}", self.facts.request_ids).parse::<RequestId>() {
            self.ask(host, &id, request);
        }
    }

    /// Resends each request that has no answer and that no daemon is working on.
    pub(crate) fn send_unanswered_again(&mut self) {
        // An isolated host cannot tell what became of a request, so its client gives up and asks another host.
        let is_isolated = |host: &NodeId| self.broken.get(host) == Some(&LastingFault::Network);
        self.facts.requests.values_mut().for_each(|asked| asked.at.retain(|host| !is_isolated(host)));
        // Requests about power are abandoned instead: an administrator would check the host before repeating one.
        self.facts.requests.retain(|id, asked| {
            let stays = asked.answer.is_some() || !asked.at.is_empty() || !is_about_power(&asked.request);
            self.facts.abandoned.extend((!stays).then(|| (id.clone(), asked.request.clone())));
            stays
        });
        let open: Vec<(RequestId, Request)> = self
            .facts
            .requests
            .iter()
            .filter(|(_, asked)| asked.answer.is_none() && asked.at.is_empty() && self.may_send_again(asked))
            .map(|(id, asked)| (id.clone(), asked.request.clone()))
            .collect();
        let ids = self.ids();
        for (id, request) in open {
            if let Some(host) = self.rng.pick(&ids) {
                self.ask(host, &id, &request);
            }
        }
    }

    /// After the faults, administrators end all maintenance and standby, arm and unlock the cluster, and unfreeze about
    /// half of the services.
    pub(crate) fn end_modes(&mut self) {
        let active =
            |node: NodeId| ClusterRequest::SetMode { node, mode: NodeMode::Active, reason: String::new() }.into();
        let mut ends: Vec<(String, Request)> = self
            .ids()
            .into_iter()
            .enumerate()
            .map(|(number, node)| (format!("active{number}"), active(node)))
            .collect();
        ends.push(("arm".to_owned(), ClusterRequest::Arm {}.into()));
        ends.push(("unlock".to_owned(), ClusterRequest::Unlock {}.into()));
        // A VM that died while it was frozen is then recovered. One that stays frozen stays as it is.
        let services: Vec<ServiceName> = self.shape.all().filter_map(|vm| service_of(&vm.name).ok()).collect();
        for (number, service) in services.into_iter().enumerate() {
            if self.rng.chance(50) {
                ends.push((format!("unfreeze{number}"), ServiceRequest::Unfreeze { service }.into()));
            }
        }
        for (name, request) in ends {
            if let Ok(id) = format!("{name}-{}", self.now).parse::<RequestId>() {
                self.ask_later(&id, request);
            }
        }
    }

    /// Repeats `end_modes` if its effect was lost. With `two_node`, both hosts may have been quorate alone, and the
    /// requests of one side are then discarded.
    pub(crate) fn repeat_lost_mode_requests(&mut self) {
        let open = self.facts.requests.values().any(|asked| about_modes(&asked.request) && asked.answer.is_none());
        let is_wanted = self.in_maintenance.is_some();
        if !self.after_faults || !self.shape.two_node || open || is_wanted || !self.all_in_one_view() {
            return;
        }
        let Some((_, state)) = self.member() else { return };
        let out_of_use = |id: &NodeId| state.node(*id).is_some_and(|node| node.mode.current != NodeMode::Active);
        if state.locked() || state.disarmed().is_some() || self.hosts.keys().any(out_of_use) {
            self.end_modes();
        }
    }

    /// Whether all hosts are in one quorate view.
    pub(crate) fn all_in_one_view(&self) -> bool {
        let round = |host: &crate::sim::Host| {
            let node = &host.daemon.as_ref()?.node;
            node.quorate().then(|| node.state().quorate_round())
        };
        let mut rounds = self.hosts.values().filter(|h| self.has_working_daemon(h.id)).map(round);
        let first = rounds.next().flatten();
        first.is_some() && rounds.all(|other| other == first)
    }

    /// Queues a request that is sent as soon as a daemon can take it.
    fn ask_later(&mut self, id: &RequestId, request: Request) {
        let now = self.now;
        self.facts.requests.insert(id.clone(), RequestRecord::unsent(request, now));
    }

    /// Whether a request may be sent now.
    ///
    /// A request about power is never repeated, because the host may have booted meanwhile. The requests of `end_modes`
    /// wait until earlier requests about modes have reached the cluster, which would otherwise undo them.
    pub(crate) fn may_send_again(&self, asked: &RequestRecord) -> bool {
        let known = |id: &RequestId| {
            self.hosts
                .values()
                .filter_map(|h| h.daemon.as_ref())
                .any(|daemon| daemon.node.quorate() && daemon.node.state().knows_request(id))
        };
        let others = || {
            self.facts.requests.iter().any(|(id, other)| {
                about_modes(&other.request) && other.sent > 0 && other.answer.is_none() && !known(id)
            })
        };
        let last = asked.sent == 0 && about_modes(&asked.request);
        !(is_about_power(&asked.request) || last && others())
    }
}

pub(crate) fn is_about_power(request: &Request) -> bool {
    matches!(
        request,
        Request::Cluster(
            ClusterRequest::AcknowledgeFence { .. }
                | ClusterRequest::Fence { .. }
                | ClusterRequest::ShutDown {}
                | ClusterRequest::SwitchOn { .. }
        )
    )
}

fn about_modes(request: &Request) -> bool {
    match request {
        Request::Service(_) => false,
        Request::Cluster(request) => !matches!(
            request,
            ClusterRequest::AcknowledgeFence { .. }
                | ClusterRequest::Fence { .. }
                | ClusterRequest::ShutDown {}
                | ClusterRequest::Trust { .. }
                | ClusterRequest::Unfence { .. }
                | ClusterRequest::SwitchOn { .. }
                | ClusterRequest::AwaitDown { .. }
                | ClusterRequest::Define { .. }
                | ClusterRequest::Configure { .. }
                | ClusterRequest::RevertDefinition { .. }
                | ClusterRequest::UseDisk { .. }
        ),
    }
}
