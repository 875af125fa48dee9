use crate::host::{Host, assert_fails, eventually};
use crate::trees::{ip, ocf, tree};
use belay_proto::resources::{Answer, Condition, Presence};

#[test]
fn an_address_is_announced_and_leaves_with_the_stop() {
    for address in ["192.0.2.50", "2001:db8::50"] {
        let host = Host::new();
        host.must(&format!("ip -n peer neighbour add {address} lladdr 02:00:00:00:00:99 dev eth0 nud stale"));
        let mut client = host.started(&tree([ip(address)]));
        assert!(host.has_address(address));
        let mac = host.must("ip -brief link show eth0 | awk '{ print $3 }'");
        eventually("the neighbour knows", || host.must(&format!("ip -n peer neighbour show {address}")).contains(&mac));
        assert_eq!(client.stop("web"), Answer::Done);
        assert!(!host.has_address(address) && host.has_address("192.0.2.1"));
        assert_eq!(client.condition(), &Condition::default());
        assert!(client.seen["web"].iter().all(|condition| condition.unmanaged.is_none()));
    }
}

#[test]
fn the_address_of_another_machine_or_network_is_refused() {
    let host = Host::new();
    for (address, cause) in
        [("192.0.2.2", "MAC address"), ("2001:db8::2", "MAC address"), ("198.51.100.1", "no interface")]
    {
        let tree = tree([ip(address)]);
        let mut client = host.watch(&tree);
        assert_fails(client.start("web", &tree), cause);
        assert_eq!((client.presence(), host.has_address(address)), (&Presence::Absent, false));
    }
}

#[test]
fn a_lost_link_and_a_removed_address_are_failures_until_they_return() {
    let host = Host::new();
    let mut client = host.started(&tree([ip("192.0.2.50")]));
    for (harm, repair) in [
        ("ip -n peer link set eth0 down", "ip -n peer link set eth0 up"),
        ("ip address del 192.0.2.50/24 dev eth0", "ip address add 192.0.2.50/24 dev eth0"),
    ] {
        host.must(harm);
        client.until_failed(&["ip:192.0.2.50"]);
        host.must(repair);
        client.until_failed(&[]);
    }
    host.must("ip link set eth0 down");
    assert_eq!(client.stop("web"), Answer::Done);
    assert!(!host.has_address("192.0.2.50"));
}

#[test]
fn the_stop_of_a_primary_address_leaves_the_others() {
    let host = Host::new();
    let mut client = host.started(&tree([ip("192.0.2.50")]));
    host.must(
        "cd /proc/sys/net/ipv4/conf; echo 1 >eth0/promote_secondaries; ip address del 192.0.2.1/24 dev eth0
        ip address add 192.0.2.1/24 dev eth0; echo 0 | tee {eth0,all}/promote_secondaries",
    );
    assert_eq!(client.stop("web"), Answer::Done);
    assert!(host.has_address("192.0.2.1") && !host.has_address("192.0.2.50"));
}

#[test]
fn an_address_that_belay_did_not_add_is_reported_and_never_removed() {
    let (host, own) = (Host::new(), tree([ip("192.0.2.1")]));
    let mut client = host.watch(&own);
    assert_eq!(client.condition().unmanaged.as_deref(), Some("192.0.2.1 is on eth0"));
    assert_fails(client.start("web", &own), "192.0.2.1 is on eth0");
    assert_eq!(client.stop("web"), Answer::Done);
    assert!(host.has_address("192.0.2.1") && client.seen["web"].iter().all(|it| it.presence == Presence::Absent));

    client.watch(&[("web", &tree([ip("192.0.2.50")]))]);
    assert_eq!(client.condition().unmanaged, None);
    host.must("ip address add 192.0.2.50/32 dev lo label lo:1");
    client.until(|it| it.unmanaged.as_deref() == Some("192.0.2.50 is on lo"));
    host.must("ip address del 192.0.2.50/32 dev lo");
    client.until(|it| it.unmanaged.is_none());
}

#[test]
fn ipaddr2_is_not_believed_when_its_interface_is_down() {
    let host = Host::new();
    let mut client = host.started(&tree([ocf("heartbeat", "IPaddr2", &[("ip", "192.0.2.50")])]));
    host.must("ip link set eth0 down");
    assert_fails(client.stop("web"), "192.0.2.50 is still on eth0");
    assert!(client.remains().contains("ip address del 192.0.2.50/24 dev eth0"));
}

#[test]
fn the_record_goes_when_the_administrator_removes_what_a_lying_agent_has_left() {
    let host = Host::new();
    host.write_agent(
        "IPaddr2",
        "case $1 in start) ip address add $OCF_RESKEY_ip/24 dev eth0; touch /run/t/on;; stop) rm /run/t/on;;
        monitor) [ -e /run/t/on ] || exit 7;; esac",
    );
    let mut client = host.started(&tree([ip("192.0.2.51"), ocf("test", "IPaddr2", &[("ip", "192.0.2.50")])]));
    assert_fails(client.stop("web"), "ocf:IPaddr2 did not stop: 192.0.2.50 is still on eth0");
    assert!(!host.has_address("192.0.2.51") && host.is("test -e $D/agent/services/web"));
    host.must("ip address del 192.0.2.50/24 dev eth0");
    client.until(|it| *it == Condition::default());
    assert_eq!(host.must("ls -A $D/agent/services"), "");
}
