//! When "off" about a member shows that a fence method is wrong.

use crate::cluster::{Cluster, ONE, TWO};
use belay_proto::Timestamp;
use belay_proto::alarm::AlarmKind;
use belay_proto::entry::{DeviceProblem, EntryPayload, Presence};

const TWO_SUPPLIES: &str = "<cluster name='c' config_version='2'><clusternodes><clusternode name='node1' nodeid='1'/>\
    <clusternode name='node2' nodeid='2'><fence><method name='m'>\
    <device name='pdu' port='1' action='off'/><device name='pdu' port='2' action='off'/>\
    <device name='pdu' port='1' action='on'/><device name='pdu' port='2' action='on'/>\
    </method></fence></clusternode><clusternode name='node3' nodeid='3'/></clusternodes>\
    <fencedevices><fencedevice name='pdu' agent='fence_apc' ipaddr='192.0.2.9'/></fencedevices></cluster>";

fn is_barred(ports: usize, asked: fn(Presence) -> Option<Presence>) -> bool {
    let mut cluster = Cluster::new();
    cluster.apply(ONE, EntryPayload::Config { text: TWO_SUPPLIES.to_owned() });
    let order = cluster.state.assignments(ONE, cluster.state.index()).devices.unwrap();
    assert_eq!(order.targets.len(), 2);
    let (device, off_during) = ("pdu".to_owned(), asked(order.members[&TWO]));
    let problem = DeviceProblem {
        is_unconfirmed: false,
        port: None,
        node: TWO,
        device,
        says_off: true,
        off_during,
        fault: None,
        reason: String::new(),
    };
    cluster.apply(ONE, EntryPayload::DevicesChecked { version: None, problems: vec![problem; ports] });
    // The administrator corrects only one port, and the other machine is switched on.
    cluster.apply(
        ONE,
        EntryPayload::Config {
            text: TWO_SUPPLIES.replace("version='2'", "version='3'").replace("port='2'", "port='7'"),
        },
    );
    cluster.apply(ONE, EntryPayload::DevicesChecked { version: None, problems: Vec::new() });
    cluster.state.alarms().iter().any(|alarm| alarm.is(AlarmKind::FenceMethodWrong))
}

#[test]
fn a_method_stays_barred_after_all_of_its_supplies_were_off() {
    assert_eq!([is_barred(2, Some), is_barred(1, Some)], [true, false]);
}

#[test]
fn an_answer_from_before_the_host_joined_or_from_former_devices_bars_nothing() {
    assert!(!is_barred(2, |_| None));
    assert!(!is_barred(2, |now| Some(Presence { since: Timestamp(1), ..now })));
    assert!(!is_barred(2, |now| Some(Presence { version: 1, ..now })));
}
