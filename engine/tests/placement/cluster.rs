//! Simulated clusters in which all work succeeds.

use belay_engine::life::Phase;
use belay_engine::what_if::{SimulatedEvent, WhatIf};
use belay_proto::entry::{ClusterRequest, Request, ServiceRequest};
use belay_proto::{Code, NodeId, ServiceName};
use std::collections::BTreeSet;

pub(crate) struct Cluster {
    pub(crate) what_if: WhatIf,
    conf: String,
    /// The texts of the last events.
    pub(crate) said: Vec<String>,
    version: u32,
}

pub(crate) fn vm(name: &str) -> ServiceName {
    ServiceName::vm(name).unwrap()
}

/// A configuration with this number of hosts, the attributes of each, and the content of `<rm>`.
pub(crate) fn conf(hosts: u32, node: &str, rm: &str) -> String {
    let member = |id| {
        format!(
            "<clusternode name='node{id}' nodeid='{id}' {node}><fence><method name='m'><device name='d'/></method>\
             </fence></clusternode>"
        )
    };
    let members: String = (1..=hosts).map(member).collect();
    format!(
        "<cluster name='c' config_version='1'><clusternodes>{members}</clusternodes><fencedevices>\
         <fencedevice name='d' agent='fence_d'/></fencedevices><rm>{rm}</rm></cluster>"
    )
}

impl Cluster {
    /// All hosts are on, and all services that can run are started.
    pub(crate) fn of(conf: String) -> Self {
        Self::without(conf, &[])
    }

    /// The same, without some hosts, which an administrator confirms to be off.
    pub(crate) fn without(conf: String, absent: &[u32]) -> Self {
        let reading = belay_config::read("cluster.conf", &conf);
        assert!(reading.cluster.is_some(), "{:?}", reading.diagnostics);
        let absent = absent.iter().map(|id| NodeId(*id)).collect();
        let (what_if, played) = WhatIf::cold(&conf, &absent).unwrap();
        let said = played.steps.into_iter().map(|step| step.event.text).collect();
        let mut cluster = Self { what_if, conf, said, version: 1 };
        for node in absent {
            cluster.ask(ClusterRequest::AcknowledgeFence { node, storage_cut_off: false, ignore_ping: false });
        }
        cluster
    }

    fn play(&mut self, event: &SimulatedEvent) -> Option<(Code, String)> {
        let played = self.what_if.play(event).unwrap();
        self.said = played.steps.into_iter().map(|step| step.event.text).collect();
        assert_eq!(self.what_if.state().needless_tick_decides(), None);
        played.verdict.map(|verdict| (verdict.code, verdict.reason))
    }

    pub(crate) fn fail(&mut self, hosts: &[u32]) -> &mut Self {
        self.play(&SimulatedEvent::Fail(hosts.iter().map(|id| NodeId(*id)).collect::<BTreeSet<_>>()));
        self
    }

    pub(crate) fn join(&mut self, host: u32) -> &mut Self {
        self.play(&SimulatedEvent::Join(NodeId(host)));
        self
    }

    /// Sends a request and returns the answer.
    pub(crate) fn ask(&mut self, request: impl Into<Request>) -> Code {
        self.answer(request).0
    }

    pub(crate) fn answer(&mut self, request: impl Into<Request>) -> (Code, String) {
        self.play(&SimulatedEvent::Request(request.into())).expect("an answer")
    }

    pub(crate) fn enable(&mut self, name: &str, target: Option<u32>) -> (Code, String) {
        self.answer(ServiceRequest::Enable {
            service: vm(name),
            target: target.map(NodeId),
            by_domain: target.is_none(),
        })
    }

    pub(crate) fn disable(&mut self, name: &str) -> &mut Self {
        assert_eq!(self.ask(ServiceRequest::Disable { service: vm(name) }), Code::Success);
        self
    }

    pub(crate) fn relocate(&mut self, name: &str, target: Option<u32>) -> (Code, String) {
        self.answer(ServiceRequest::Relocate { service: vm(name), target: target.map(NodeId) })
    }

    pub(crate) fn migrate(&mut self, name: &str, target: u32) -> (Code, String) {
        self.answer(ServiceRequest::Migrate { service: vm(name), target: NodeId(target) })
    }

    /// Replaces a part of the configuration.
    pub(crate) fn change(&mut self, from: &str, to: &str) -> &mut Self {
        assert!(self.conf.contains(from), "{from} is not in {}", self.conf);
        let next = self.version + 1;
        let version = |number| format!("config_version='{number}'");
        self.conf = self.conf.replace(from, to).replace(&version(self.version), &version(next));
        self.version = next;
        self.play(&SimulatedEvent::Configure(self.conf.clone()));
        self
    }

    /// The host that runs a VM.
    pub(crate) fn on(&self, name: &str) -> Option<u32> {
        match self.what_if.state().service(&vm(name)).unwrap().phase {
            Phase::Started { owner } => Some(owner.0),
            _ => None,
        }
    }

    pub(crate) fn all_on<const N: usize>(&self, names: [&str; N]) -> [Option<u32>; N] {
        names.map(|name| self.on(name))
    }

    /// What a VM waits for.
    pub(crate) fn waits(&self, name: &str) -> String {
        let state = self.what_if.state();
        state.describe_wait(state.service(&vm(name)).unwrap()).unwrap_or_default()
    }
}
