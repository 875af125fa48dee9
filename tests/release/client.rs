//! A client that was written against 0.5.0. Change it only for the next release.

use belay_config::definition::{disks_without_flushes, fixed_ports};
use belay_config::fence_call::{self, Power};
use belay_config::model::LibvirtEdits;
use belay_proto::control::ShareReport;
use belay_proto::{NodeId, Protocol};

const CONF: &str = "<cluster name='shop' config_version='7'><clusternodes><clusternode name='n1' nodeid='1'/></clusternodes>\
    <rm libvirt_edits='adopt'><vm name='web' path='/vms'/></rm></cluster>";

const DOMAIN: &str = "<domain><devices><graphics type='vnc' port='5950'/>\
    <disk type='file'><driver cache='unsafe'/><source file='/vms/web'/><target dev='vda'/></disk></devices></domain>";

pub(crate) fn main() {
    let cluster = belay_config::read("cluster.conf", CONF).cluster.unwrap();
    assert_eq!(cluster.libvirt_edits, LibvirtEdits::Adopt);
    assert!(Protocol::V0_5.includes(Protocol::V0_4));
    assert_eq!(disks_without_flushes(DOMAIN), ["vda"]);
    assert_eq!(fixed_ports(DOMAIN), ["5950"]);
    assert!(matches!(fence_call::power(Some(2), "Status: OFF"), Some(Power::Off)));

    let share: ShareReport = serde_json::from_str(r#"{"share":"nas:/vms","hosts":[1],"vms":["web"]}"#).unwrap();
    assert_eq!((share.hosts, share.waits), (vec![NodeId(1)], None));
}
