//! A client that was written against 0.3.0. Never change it.

use belay_config::definition::Servers;
use belay_config::edit::{self, Edit};
use belay_proto::local_state::Carried;
use belay_proto::tree::Tree;
use belay_proto::{Protocol, Rule};

const CONF: &str = "<cluster name='shop' config_version='7'><clusternodes><clusternode name='n1' nodeid='1'/></clusternodes>\
    <fencedevices><fencedevice name='bmc' agent='fence_ipmilan'/></fencedevices><rm><vm name='web' path='/vms'/></rm></cluster>";

pub(crate) fn main() {
    let text = edit::apply(CONF, &[Edit::Version(8)]).unwrap();
    let cluster = belay_config::read("cluster.conf", &text).cluster.unwrap();
    let groups: Vec<&Tree> = cluster.trees().map(|(_, group)| group).collect();
    assert_eq!((cluster.version, groups.len()), (8, 0));
    assert!(Protocol::SERVICES.has(Rule::ServicesRun));

    let disk = "<disk><source protocol='nbd'><host name='nas'/></source></disk>";
    let servers = Servers::of_disks(&format!("<domain><devices>{disk}</devices></domain>"));
    assert!(servers[0].have_port(10809) && servers[0].to_string() == "nbd at nas");
    let _: Option<Carried> = None;
}
