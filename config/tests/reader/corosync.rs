//! The `corosync.conf` that follows from a `cluster.conf`, and its differences from a hand-written one.

use super::consistency::rolls;
use super::written::{Dice, file};
use super::{model, said, with};
use belay_config::corosync::{differences, is_encrypted, is_example, is_ours, keeping, losses, unusable, write};
use belay_config::{Cluster, edit, read, read_bytes};
use std::net::IpAddr;
use std::path::Path;
use std::process::Command;

/// Two hosts with a second network.
const PAIR: &str = r#"<cluster name="pair" config_version="3">
<cman two_node="1" expected_votes="1"/>
<totem token="600"/>
<clusternodes>
<clusternode name="node1" nodeid="1" address="192.0.2.1"><altname name="node1-storage"/></clusternode>
<clusternode name="node2" nodeid="2" address="2001:db8::2"><altname name="node2-storage"/></clusternode>
</clusternodes>
</cluster>"#;

#[test]
fn corosync_conf_follows_from_cluster_conf() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/data/conf/rhel5.conf");
    let rhel5 = read_bytes("", &std::fs::read(file).unwrap()).cluster.unwrap();
    insta::assert_snapshot!("rhel5", write(&rhel5, false));
    insta::assert_snapshot!("two_networks", write(&model(PAIR), true));
    let device = model(&PAIR.replace("<totem", "<qdevice host=\"arbiter\"/><totem"));
    let text = write(&device, true);
    insta::assert_snapshot!(
        "quorum_device",
        text.lines().skip_while(|line| *line != "quorum {").take(11).collect::<Vec<_>>().join("\n")
    );
    assert_eq!(differences(&device, &text), Vec::<String>::new());
    assert_eq!(
        differences(&model(PAIR), &text).join("; "),
        "it does not have two_node, and cluster.conf has it; its quorum device is arbiter, not none"
    );
}

#[test]
fn a_tie_breaker_is_a_device_with_one_vote() {
    let witness = format!(r#"<witness path="/srv/vm" id="{}" vote="1"/>"#, "01".repeat(16));
    let cluster = model(&PAIR.replace(r#"<cman two_node="1" expected_votes="1"/>"#, &witness));
    let text = write(&cluster, true);
    assert!(text.contains("model: belay\n    votes: 1\n") && !text.contains("two_node"), "{text}");
    assert_eq!(differences(&cluster, &text), Vec::<String>::new());
    let by_hand = text.replace("belay\n    votes: 1", "belay").replace("  device {", "  wait_for_all: 1\n  device {");
    assert_eq!(
        differences(&cluster, &by_hand).join("; "),
        "its quorum device does not have exactly 1 vote; it has wait_for_all, which does not work with the witness's vote"
    );
    assert!(differences(&model(PAIR), &text).join("; ").ends_with("but no witness has a vote"));
    assert!(differences(&cluster, &write(&model(PAIR), true)).join("; ").ends_with("which the witness's vote needs"));
}

#[test]
fn a_file_of_belay_is_known_and_does_not_differ() {
    for more in ["", "<totem token='500'/>", "<cman expected_votes='4'/>"] {
        let cluster = model(&with(more));
        for encrypted in [true, false] {
            let text = write(&cluster, encrypted);
            assert!(is_ours(&text) && !is_example(&text));
            assert_eq!(is_encrypted(&text), encrypted);
            assert_eq!(differences(&cluster, &text), Vec::<String>::new());
        }
    }
}

#[test]
fn a_profile_sets_the_token_unless_the_file_has_one() {
    let token = |totem: &str| model(&with(totem)).totem.token_ms;
    assert_eq!(token(""), token("<totem profile='normal'/>"));
    assert_eq!([token("<totem profile='fast'/>"), token("<totem profile='Patient'/>")], [500, 3000]);
    assert_eq!(token("<totem profile='fast' token='800'/>"), 800);
    for quiet in ["<totem profile='fast'/>", "<totem profile='patient'/>"] {
        assert_eq!(said(&with(quiet)), [""; 0]);
    }
    let both = "warning: token is used, and profile has no effect";
    assert_eq!(said(&with("<totem profile='fast' token='800'/>")), [both]);
    assert_eq!(said(&with("<totem profile='quick'/>")), ["error: profile='quick' is not known"]);
}

#[test]
fn the_differences_of_a_hand_written_file_are_named() {
    let by_hand = "
        # The old cluster.
        totem {
            version: 2
            cluster_name: other
            secauth: on
        }
        quorum {
            provider: corosync_votequorum
            two_node: 1
        }
        nodelist {
            node {
                ring0_addr: 10.0.0.1
                nodeid: 1
                quorum_votes: 2
            }
            node {
                ring0_addr: n2.example
                name: n5
                nodeid: 2
            }
            node {
                ring0_addr: 10.0.0.9
                nodeid: 9
            }
        }";
    assert!(!is_ours(by_hand) && is_encrypted(by_hand));
    assert_eq!(
        differences(&model(&with("")), by_hand),
        [
            "it names the cluster 'other', not 'alpha'",
            "it has two_node, and cluster.conf does not have it",
            "it has a node 9 (10.0.0.9), which cluster.conf does not have",
            "it gives n1 2 votes, not 1",
            "its node 2 is n5, not n2",
            "it has the address n2.example for n2, not n2",
            "it does not have n3 (nodeid 3)",
        ]
    );
}

#[test]
fn the_example_of_a_distribution_is_known() {
    let example = "totem {\n version: 2\n}\nnodelist {\n node {\n  ring0_addr: 127.0.0.1\n nodeid: 1\n }\n}\n";
    assert!(is_example(example) && !is_example(&example.replace("127.0.0.1", "10.0.0.1")));
}

#[test]
fn a_long_token_is_no_mistake_with_many_hosts() {
    let hosts: String = (1..=9).map(|id| format!("<clusternode name='n{id}' nodeid='{id}'/>")).collect();
    let text = format!(
        "<cluster name='c' config_version='1'><totem token='7000'/><clusternodes>{hosts}</clusternodes></cluster>"
    );
    let said = said(&text);
    assert!(said.iter().all(|finding| !finding.contains("token") && !finding.starts_with("error")), "{said:?}");
}

#[test]
fn settings_that_corosync_refuses_are_errors() {
    for (more, finding) in [
        ("<totem token='100'/>", "error: token='100' is not a whole number from 127 to 600000"),
        ("<totem token='300'/>", "warning: with token=300, a busy host may be considered lost and be fenced"),
        ("<qdevice host='q'/>", "warning: <qdevice> is not used: it is for two hosts"),
        ("<totem token='10000'/>", "warning: with token=10000, a lost host is noticed only after 22 seconds"),
    ] {
        assert_eq!(said(&with(more)), [finding]);
    }
    let text = with("").replace("nodeid=\"1\"", "nodeid=\"1\" address=\"a {\"");
    assert_eq!(said(&text), ["error: 'a {' is neither a host name nor an IP address"]);
    let text = with("").replacen("<fence>", "<altname name=\"b1\"/><fence>", 1);
    assert_eq!(said(&text), ["warning: the second network is not used: 'n2' has no altname"]);
}

#[test]
#[ignore = "needs corosync"]
fn corosync_accepts_the_file_of_each_valid_configuration() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("corosync.conf");
    let accepted = (0..400).filter_map(|seed| read("f", &file(&mut Dice::new(&rolls(seed)), 1)).cluster);
    let mut tested = 0;
    for cluster in accepted.take(25) {
        let mut cluster = Cluster::clone(&cluster);
        // Corosync resolves the names, and one of them must belong to this machine.
        for (index, node) in cluster.nodes.values_mut().enumerate() {
            node.address = Some(format!("127.0.0.{}", index + 1));
        }
        std::fs::write(&path, write(&cluster, false)).unwrap();
        let output = Command::new("corosync").arg("-t").arg("-c").arg(&path).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{said}\n{}", write(&cluster, false));
        tested += 1;
    }
    assert_eq!(tested, 25);
}

#[test]
fn each_link_has_a_ping_timeout_that_libknet_takes() {
    let timeouts = |conf: &str, token: &str| {
        let text = write(&model(&conf.replace("600", token)), false);
        text.lines().filter_map(|line| line.trim().strip_prefix("knet_ping_timeout: ")).collect::<Vec<_>>().join(" ")
    };
    assert_eq!([timeouts(PAIR, "3000"), timeouts(PAIR, "500")], ["1500 1500", "250 250"]);
    assert_eq!(timeouts(PAIR, "399"), "250 250");
}

fn resolve(name: &str) -> Vec<IpAddr> {
    let known = [("a", "10.78.0.1"), ("b", "10.78.0.2"), ("both", "10.77.0.1"), ("both", "fd00::1")];
    known.iter().filter(|(known, _)| *known == name).map(|(_, ip)| ip.parse().unwrap()).collect()
}

const NAMES_ONLY: &str = "<cluster name='c' config_version='1'><cman two_node='1' expected_votes='1'/><clusternodes>\
    <clusternode name='a' nodeid='1'/><clusternode name='b' nodeid='2'/></clusternodes>\
    <rm><vm name='web' migration_mapping='b:b-fast'/></rm></cluster>";

fn by_hand(totem: &str, a: &str, b: &str) -> String {
    let node = |name, id, address| format!("node {{\nname: {name}\nnodeid: {id}\nring0_addr: {address}\n}}\n");
    format!("totem {{\n{totem}\n}}\nnodelist {{\n{}{}}}\n", node("a", 1, a), node("b", 2, b))
}

#[test]
fn addresses_that_work_stay() {
    let kept = |old: &str| {
        assert!(!losses(&model(NAMES_ONLY), old, &resolve).is_empty());
        let text = edit::apply(NAMES_ONLY, &keeping(&model(NAMES_ONLY), old, &resolve)).unwrap();
        assert_eq!(losses(&model(&text), old, &resolve), [""; 0]);
        text
    };
    let networks = by_hand("", "10.77.0.1\nring1_addr: 10.79.0.1", "10.77.0.2\nring1_addr: 10.79.0.2");
    let text = kept(&format!("{networks}quorum {{\ndevice {{\nnet {{\nhost: arbiter\n}}\n}}\n}}\n"));
    assert!(text.contains("b:b-fast,a:a"), "the VM migrates as before: {text}");
    let new = write(&model(&text), false);
    assert!(new.contains("ring0_addr: 10.77.0.2\n    ring1_addr: 10.79.0.2") && new.contains("host: arbiter"), "{new}");
    assert!(kept(&by_hand("ip_version: ipv4", "both", "b")).contains("10.77.0.1"), "Belay's file would prefer IPv6");
    assert!(keeping(&model(NAMES_ONLY), &by_hand("", "10.78.0.1", "b"), &resolve).is_empty());
}

#[test]
fn what_cluster_conf_cannot_keep_is_named() {
    for (old, loss) in [
        (by_hand("cluster_name: other", "a", "b"), "calls the cluster other"),
        (by_hand("transport: udpu", "a", "b"), "totem.transport"),
        (
            by_hand("interface {\nmcastport: 5415\n}\ninterface {\nlinknumber: 1\nmcastport: 5406\n}", "a", "b"),
            "mcastport",
        ),
        (by_hand("", "a\nring2_addr: 10.80.0.1", "b"), "on link 2"),
        (by_hand("", "a", "b").replace("nodeid: 2", "nodeid: 3"), "does not have b with nodeid 3"),
    ] {
        let found = losses(&model(NAMES_ONLY), &old, &resolve);
        assert!(found.len() == 1 && found[0].contains(loss), "{found:?}");
    }
}

#[test]
fn addresses_that_would_cost_a_host_are_found() {
    for (second, why) in [("10.78.0.1", "the same address"), ("both", "only IPv4"), ("0.0.0.0", "cannot be")] {
        assert!(unusable(&by_hand("", "a", second), &resolve).unwrap().contains(why));
    }
    assert_eq!(unusable(&by_hand("", "a", "b"), &resolve), None);
}

#[test]
fn the_order_of_the_hosts_matters_with_fence_scsi() {
    let old = "nodelist {\nnode {\nnodeid: 2\nring0_addr: b\n}\nnode {\nnodeid: 1\nring0_addr: a\n}\n}\n";
    let device = "<fencedevices><fencedevice name='s' agent='fence_scsi'/></fencedevices><rm>";
    assert_eq!(losses(&model(NAMES_ONLY), old, &resolve), [""; 0]);
    assert!(losses(&model(&NAMES_ONLY.replace("<rm>", device)), old, &resolve).concat().contains("fence_scsi"));
}

#[test]
fn a_longer_token_timeout_stays() {
    let token_after = |totem| {
        let edits = keeping(&model(NAMES_ONLY), &by_hand(totem, "10.78.0.1", "b"), &resolve);
        model(&edit::apply(NAMES_ONLY, &edits).unwrap()).totem.token_ms
    };
    assert_eq!(["token: 10000", "token: 500", ""].map(token_after), [10_000, 1000, 1000]);
}
