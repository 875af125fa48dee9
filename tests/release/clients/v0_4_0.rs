//! A client that was written against 0.4.0. Never change it.

use belay_config::definition::{Drive, Location};
use belay_config::template;
use belay_proto::witness::{Witness, WitnessId};
use belay_proto::{ClusterRequest, FeatureGate, NodeId, Protocol, ServiceName};

const CONF: &str = "<cluster name='shop' config_version='7'><clusternodes><clusternode name='n1' nodeid='1'/></clusternodes>\
    <fencedevices><fencedevice name='bmc' agent='fence_ipmilan'/></fencedevices><rm><vm name='web' path='/vms'/></rm></cluster>";

pub(crate) fn main() {
    let text = template::with_secrets(CONF, |_, _, _| false, |_| Ok("secret".to_owned())).unwrap();
    let cluster = belay_config::read("cluster.conf", &text).cluster.unwrap();
    assert!(cluster.tie_breaker().is_none() && cluster.fence_devices["bmc"].known().has_status);
    assert!(Protocol::V0_4.has(FeatureGate::WitnessesVote) && !ServiceName::vm("web").unwrap().is_resource_group());

    let drives = Drive::all("<domain><devices><disk><source file='/vms/web'/></disk></devices></domain>");
    assert_eq!(drives[0].location, Location::Path("/vms/web".to_owned()));
    let request = ClusterRequest::AcknowledgeFence { node: NodeId(1), storage_cut_off: false, ignore_ping: true };
    let witness = Witness { id: WitnessId([1; 16]), path: "/vms".to_owned(), mount: None };
    assert!(serde_json::to_string(&(request, witness)).unwrap().contains("ignore_ping"));
}
