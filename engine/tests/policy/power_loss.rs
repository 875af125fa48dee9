//! What the status says about a host whose BMC would lose power with it.

use crate::cluster::{Cluster, ONE, THREE, TWO};
use belay_proto::Span;
use belay_proto::entry::{DeviceProblem, EntryPayload};

/// Three hosts with a BMC each, followed by these methods. node3 has been fenced once.
fn cluster(settings: &str, methods: &str) -> Cluster {
    let mut cluster = Cluster::new().started_on(THREE);
    let devices = "fence_ipmilan\"/><fencedevice name='pdu' agent='fence_apc'/><fencedevice name='dump' agent='fence_kdump'/>\
         <fencedevice name='sbd' agent='fence_sbd'/>";
    let text =
        cluster.state.config_text().replace("version=\"1\">", &format!("version=\"2\"><fence_daemon {settings}/>"));
    let text = text.replace("fence_d\"/>", devices).replace("</fence>", &format!("{methods}</fence>"));
    cluster.apply(ONE, EntryPayload::Config { text });
    cluster.view(&[ONE, TWO]);
    cluster.pass(1).fenced(THREE, 1).reborn(&[ONE, TWO, THREE]);
    cluster
}

fn reasons(cluster: &Cluster) -> Vec<String> {
    cluster.state.member_statuses(ONE).into_iter().map(|host| host.unprotected.unwrap_or_default()).collect()
}

#[test]
fn a_host_with_only_a_bmc_is_unprotected_until_that_is_corrected_or_accepted() {
    for (settings, methods, is_protected) in [
        ("", "", false),
        ("", "<method name='2'><device name='dump'/></method>", false),
        ("", "<method name='2'><device name='pdu'/><device name='d'/></method>", false),
        ("", "<method name='2'><device name='pdu'/></method>", true),
        ("bmc_only='accept'", "", true),
        ("", "<method name='2'><device name='sbd'/></method>", false),
        ("unproven_fencing='acept'", "<method name='2'><device name='sbd'/></method>", false),
        ("unproven_fencing='refuse'", "<method name='2'><device name='sbd'/></method>", false),
        ("unproven_fencing='accept'", "<method name='2'><device name='sbd'/></method>", true),
    ] {
        let cluster = cluster(settings, methods);
        let reasons = reasons(&cluster);
        assert_eq!(reasons[2].is_empty(), is_protected, "{reasons:?}");
        assert!(reasons.iter().all(|reason| reason.contains("loss of power") != is_protected), "{reasons:?}");
        assert!(!cluster.state.node(THREE).unwrap().watchdog.wanted);
    }
}

#[test]
fn a_watchdog_behind_a_bmc_counts_once_it_is_armed_and_does_not_replace_the_fence_test() {
    let mut cluster = cluster("watchdog='fallback'", "");
    assert!(reasons(&cluster)[2].contains("its watchdog is not armed"));
    for node in [TWO, THREE] {
        let asked = cluster.state.node(node).unwrap().watchdog.asked;
        cluster.apply(node, EntryPayload::Watchdog { asked, timeout: Span::seconds(30) });
    }
    let untested =
        "it was never fenced so far with these devices; to test them, run on another host: belay fence test node2";
    assert_eq!(reasons(&cluster)[1..], [untested, ""]);
}

#[test]
fn a_second_device_that_no_member_can_use_does_not_cover_a_loss_of_power() {
    let mut cluster = cluster("", "<method name='2'><device name='pdu'/></method>");
    let (device, reason) = ("pdu".into(), "no answer".into());
    let problem = DeviceProblem {
        is_unconfirmed: false,
        port: None,
        node: THREE,
        device,
        says_off: false,
        off_during: None,
        fault: None,
        reason,
    };
    for member in [ONE, TWO] {
        assert_eq!(reasons(&cluster)[2], "");
        cluster.apply(member, EntryPayload::DevicesChecked { version: None, problems: vec![problem.clone()] });
    }
    assert!(reasons(&cluster)[2].ends_with("no member can use the fence device pdu"));
}
