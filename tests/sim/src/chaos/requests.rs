//! Random requests of administrators.

use crate::rng::Rng;
use crate::shape::service_of;
use crate::sim::{Sim, SimEvent, WorldEvent};
use belay_proto::entry::{ClusterRequest, Request, ServiceRequest};
use belay_proto::{NodeId, NodeMode, RequestId, Span};

impl Sim {
    pub(crate) fn request_by_chance(&mut self) {
        let Some(chaos) = &mut self.chaos else { return };
        let mut injection = chaos.next_request();
        self.after(injection.next_ms, SimEvent::World(WorldEvent::RandomRequest));
        if injection.kept {
            self.ask_by_chance(&mut injection.rng);
        }
    }

    pub(crate) fn ask_many_by_chance(&mut self, rng: &mut Rng) {
        for _ in 0..rng.range(5, 40) {
            self.ask_by_chance(rng);
        }
    }

    fn ask_by_chance(&mut self, rng: &mut Rng) {
        let ids = self.ids();
        let Some(host) = rng.pick(&ids) else { return };
        if rng.chance(20) {
            let old: Vec<(RequestId, Request)> =
                self.facts.requests.iter().map(|(id, asked)| (id.clone(), asked.request.clone())).collect();
            if let Some((id, request)) = rng.pick(&old).filter(|(_, request)| request.service().is_some()) {
                return self.ask(host, &id, &request);
            }
        }
        if rng.chance(15) {
            let request = self.draw_mode_request(rng);
            return self.ask_with_new_id(host, &request);
        }
        if let Some(request) = self.draw_service_request(rng) {
            self.ask_with_new_id(host, &request);
        }
    }

    /// Draws a request about a service.
    pub(crate) fn draw_service_request(&self, rng: &mut Rng) -> Option<Request> {
        let ids = self.ids();
        let names: Vec<String> = self.shape.all().map(|vm| vm.name.clone()).collect();
        let service = service_of(&rng.pick(&names)?).ok()?;
        let some_host = rng.maybe_pick(&ids, 60);
        let request = match rng.range(0, 12) {
            0..=2 => {
                let by_domain = some_host.is_none() && rng.chance(50);
                ServiceRequest::Enable { service, target: some_host, by_domain }
            }
            3 => ServiceRequest::Disable { service },
            4 => ServiceRequest::Stop { service },
            5 => ServiceRequest::Restart { service },
            6 | 7 => ServiceRequest::Relocate { service, target: some_host },
            9 if service.is_resource_group() => {
                ServiceRequest::Test { service, target: rng.pick(&ids).unwrap_or_default() }
            }
            8 | 9 => ServiceRequest::Migrate { service, target: rng.pick(&ids).unwrap_or_default() },
            10 => ServiceRequest::Freeze { service },
            11 => ServiceRequest::Convalesce { service },
            _ => ServiceRequest::Unfreeze { service },
        };
        Some(request.into())
    }

    /// Sends a request about a host's power, through another host.
    ///
    /// If the host is off and the cluster is waiting to fence it, the administrator confirms that it is off. Otherwise
    /// they sometimes ask to fence it, or to power it on.
    pub(crate) fn confirm_off(&mut self, host: NodeId, rng: &mut Rng) {
        let others: Vec<NodeId> = self.ids().into_iter().filter(|other| *other != host).collect();
        let waits = self
            .hosts
            .values()
            .filter_map(|h| h.daemon.as_ref())
            .any(|daemon| daemon.node.quorate() && daemon.node.state().victims().any(|(victim, _)| victim == host));
        if self.hosts.get(&host).is_some_and(|h| !h.powered)
            && waits
            && let Some(through) = rng.pick(&others)
        {
            self.ask_with_new_id(through, &ClusterRequest::confirm_off(host).into());
        } else if rng.chance(30)
            && let Some(through) = rng.pick(&others)
        {
            let request = match self.hosts.get(&host) {
                Some(h) if !h.powered => ClusterRequest::SwitchOn { node: host, method: None },
                _ => ClusterRequest::Fence { node: host },
            };
            self.ask_with_new_id(through, &request.into());
        }
    }

    /// Draws a request about a host or the whole cluster.
    pub(crate) fn draw_mode_request(&self, rng: &mut Rng) -> Request {
        let ids = self.ids();
        let node = rng.pick(&ids).unwrap_or_default();
        match rng.range(0, 12) {
            0..=2 => ClusterRequest::SetMode { node, mode: NodeMode::Maintenance, reason: "memory".into() }.into(),
            3 => ClusterRequest::SetMode { node, mode: NodeMode::Standby, reason: String::new() }.into(),
            4..=7 => ClusterRequest::SetMode { node, mode: NodeMode::Active, reason: String::new() }.into(),
            8 => ClusterRequest::Disarm { span: Span::seconds(rng.range(5, 90)), reason: "new switch".into() }.into(),
            9 => ClusterRequest::Arm {}.into(),
            10 => ClusterRequest::Lock {}.into(),
            _ => ClusterRequest::Unlock {}.into(),
        }
    }
}
