//! A client that was written against 0.2.0. Never change it.

use belay_config::definition::VmDefinition;
use belay_config::model::Abilities;
use belay_proto::belongings::{Belongings, Part};
use belay_proto::control::{MemberState, Status, SubmitParameters};
use belay_proto::{Code, NodeId, Protocol, Request, ServiceName, ServiceRequest, ServiceState};

const CONF: &str = "<cluster name='shop' config_version='7'><clusternodes><clusternode name='n1' nodeid='1'/></clusternodes>\
    <fencedevices><fencedevice name='bmc' agent='fence_ipmilan'/></fencedevices><rm><vm name='web' path='/vms'/></rm></cluster>";

/// Reads a status, as a monitor would.
pub(crate) fn summary(status: &Status) -> (usize, usize, usize) {
    let online = status.members.iter().filter(|host| host.state == MemberState::Online).count();
    let started = status.services.iter().filter(|service| service.state == ServiceState::Started).count();
    (online, started, status.all_alarms().len())
}

pub(crate) fn main() {
    let cluster = belay_config::read("cluster.conf", CONF).cluster.unwrap();
    let web = ServiceName::vm("web").unwrap();
    assert_eq!((cluster.version, cluster.node_named("n1").map(|node| node.id)), (7, Some(NodeId(1))));
    assert_eq!(cluster.services[&web].kind.abilities(), Abilities { migrates: true, adoptable: true });
    assert!(cluster.fence_devices["bmc"].is_ipmi() && !cluster.fence_devices["bmc"].lacks_status() && !web.is_tree());
    assert_eq!(VmDefinition::read("<domain><name>web</name></domain>").unwrap().name, "web");

    let request = Request::Service(ServiceRequest::Freeze { service: web });
    let parameters = serde_json::to_value(SubmitParameters { id: "r1".parse().unwrap(), request }).unwrap();
    assert!(parameters.to_string().contains("vm:web") && Code::Success != Code::Again);
    assert!(serde_json::from_str::<Status>("{}").map(|status| summary(&status)).is_err());
    let _: (Option<Belongings>, fn(Part) -> &'static str, Protocol) = (None, Part::words, Protocol::BELONGINGS);
}
