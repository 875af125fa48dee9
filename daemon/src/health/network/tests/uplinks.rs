use super::links;
use crate::health::network::carrier::CorosyncLinks;
use crate::health::network::watched::Watched;
use belay_proto::health::{Network, Uplink};
use std::time::{Duration, Instant};

fn up(lost: &str) -> Uplink {
    Uplink::Up { lost: lost.split_whitespace().map(str::to_owned).collect() }
}

fn down(lost: &str) -> Uplink {
    Uplink::Down { lost: lost.split_whitespace().map(str::to_owned).collect() }
}

#[test]
fn a_network_is_followed_down_to_its_physical_ports() {
    let [bridge, vlan] = ["br0 bridge", "bond0.7 vlan in=br0 on=bond0"];
    for (devices, expected) in [
        (&[][..], Uplink::Absent),
        (&[bridge, "vnet0 tun in=br0", "veth12 veth in=br0", "nic dummy in=br0"], Uplink::Absent),
        (&[bridge, "vnet0 tun in=br0", "veth12 veth in=br0", "eno1 card in=br0 pulled"], down("eno1")),
        (&[bridge, "eno1 card in=br0 pulled", "eno2 veth in=br0"], up("")),
        (&["br0 bridge off", "eno1 card in=br0"], down("br0")),
        (&[bridge, vlan, "bond0 bond", "a card in=bond0", "b card in=bond0 pulled"], up("b")),
        (&[bridge, vlan, "bond0 bond pulled", "a card in=bond0 off", "b card in=bond0 pulled"], down("a b")),
        (&[bridge, vlan, "bond0 bond pulled", "a card in=bond0"], down("bond0")),
        (&["br0 openvswitch off"], Uplink::Hidden),
        (&[bridge, "circle vlan in=br0 on=br0"], Uplink::Hidden),
    ] {
        assert_eq!(links(devices).uplink("br0"), expected, "{devices:?}");
    }
}

#[test]
fn the_beacons_of_a_vlan_leave_by_a_port_that_forwards() {
    let links = links(&["br0 bridge filters", "a card in=br0 state=blocking", "b card in=br0", "own vlan on=br0"]);
    assert_eq!([None, Some(7)].map(|vlan| links.egress("br0", vlan).unwrap().index), [1, 3]);
    assert_eq!(
        [None, Some(7), Some(8)].map(|vlan| links.host_interface("br0", vlan)),
        [Some("br0"), Some("own"), None]
    );
}

#[test]
fn a_loss_counts_after_five_seconds_and_a_return_at_once() {
    let (mut watched, start) = (Watched::new(Network::device("br0")), Instant::now());
    for (second, seen, reported) in [
        (0, down("a b"), None),
        (1, up(""), Some(up(""))),
        (10, up("a"), Some(up(""))),
        (14, down("a b"), Some(up(""))),
        (18, Uplink::Absent, Some(up(""))),
        (19, down("a b"), Some(down("a b"))),
        (20, up("a"), Some(up("a"))),
    ] {
        let now = start + Duration::from_secs(second);
        watched.observe_uplink(seen, now);
        assert_eq!(watched.report(now).map(|report| report.uplink), reported, "{second}");
    }
}

#[test]
fn a_loss_of_carrier_is_known_before_it_is_reported() {
    let (mut watched, now) = (Watched::new(Network::device("br0")), Instant::now());
    watched.observe_uplink(up(""), now);
    watched.observe_uplink(down("eno1"), now);
    assert!(watched.has_no_carrier() && watched.report(now).unwrap().uplink == up(""));
    watched.observe_uplink(up(""), now);
    assert!(!watched.has_no_carrier());
}

#[test]
fn corosync_has_no_carrier_only_if_all_its_links_are_known_to_be_down() {
    let own =
        [("eno1:1".to_owned(), "192.0.2.1".parse().unwrap()), ("eno2".to_owned(), "198.51.100.1".parse().unwrap())];
    let (one_pulled, both_pulled) =
        (links(&["eno1 card pulled", "eno2 card"]), links(&["eno1 card pulled", "eno2 card pulled"]));
    let mut corosync = CorosyncLinks::default();
    assert!(!corosync.are_down(&own, &both_pulled), "no link is watched");
    corosync.watch(&["192.0.2.1".to_owned(), "198.51.100.1".to_owned()]);
    assert!(!corosync.are_down(&[], &both_pulled), "their devices are unknown");
    assert!(!corosync.are_down(&own, &one_pulled));
    assert!(corosync.are_down(&[], &both_pulled), "the addresses have gone with the carrier");
}
