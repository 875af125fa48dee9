//! Templates, and whether two texts mean the same.

use belay_config::template::{complete, with_secrets};
use belay_config::{means_the_same, read};

const IN_FORCE: &str = r#"<cluster name="alpha" config_version="7">
  <cman two_node="1" expected_votes="1"/>
  <clusternodes>
    <clusternode name="n1" nodeid="1" address="192.0.2.1"><fence><method name="a"><device name="b1"/></method><method name="b"><device name="b3"/></method></fence></clusternode>
    <clusternode name="n2" nodeid="5" address="192.0.2.2"><fence><method name="a"><device name="b2"/></method></fence></clusternode>
  </clusternodes>
  <fencedevices>
    <fencedevice name="b1" agent="fence_ipmilan" ipaddr="192.0.2.11" passwd="s3cret"/>
    <fencedevice name="b2" agent="fence_ipmilan" ipaddr="192.0.2.12"/>
    <fencedevice name="b3" agent="fence_ipmilan" ipaddr="192.0.2.13"/>
    <fencedevice name="unused" agent="fence_ipmilan"/>
  </fencedevices>
  <notifications mail="root"/>
  <rm migration_uri="qemu+tls://%s/system">
    <placement><affinity name="pair" vms="a b"/></placement>
    <vm name="a" memory="1G"/>
    <vm name="b"/>
    <service name="web"><systemd name="one"/><systemd name="two"/></service>
  </rm>
</cluster>"#;

/// The result, which is valid, and which a second run does not change.
fn completed(template: &str, prune: bool) -> String {
    let first = complete(template, IN_FORCE, prune).unwrap();
    assert_eq!(read("", &first.text).refusal(), None, "{}", first.text);
    assert!(means_the_same(&first.text, &complete(template, &first.text, prune).unwrap().text), "{template}");
    assert!(means_the_same(&first.text, &first.in_its_lines));
    assert_eq!(first.in_its_lines.lines().count(), template.lines().count());
    first.text
}

#[test]
fn what_a_template_lacks_stays() {
    for template in [
        "<cluster/>",
        "<cluster config_version='1'></cluster>",
        "<cluster><cman/><rm /><fencedevices></fencedevices></cluster>",
        "<cluster><rm><vm name='b'/></rm><rm><placement/><vm name='a' memory='1G'/></rm></cluster>",
        "<cluster><clusternodes><clusternode name='n2'/></clusternodes></cluster>",
    ] {
        let text = completed(template, false);
        assert!(
            text.contains("config_version=\"7\"") && read("", &text).cluster == read("", IN_FORCE).cluster,
            "{text}"
        );
    }
    assert_eq!(completed("<cluster>\n  <rm>\n    <vm name=\"b\"/>\n  </rm>\n</cluster>", false), IN_FORCE);
    assert_eq!(
        complete("<cluster/>", IN_FORCE, false).unwrap().kept,
        ["fencedevice:unused", "notifications", "rule:pair", "service:web", "vm:a", "vm:b"]
    );
}

#[test]
fn an_element_of_a_template_replaces_the_one_in_force() {
    let text = completed(
        "<cluster><rm><vm name='a'/><placement><anti-affinity name='pair' vms='a b'/></placement></rm></cluster>",
        false,
    );
    assert!(!text.contains("1G") && !text.contains("<affinity"), "{text}");
}

#[test]
fn pruning_leaves_the_hosts_with_their_fencing_and_their_way_to_migrate() {
    let (old, new) = (read("", IN_FORCE).cluster.unwrap(), read("", &completed("<cluster/>", true)).cluster.unwrap());
    assert_eq!((&new.nodes, new.two_node, &new.migration_uri), (&old.nodes, true, &old.migration_uri));
    assert_eq!(Vec::from_iter(new.fence_devices.keys()), ["b1", "b2", "b3"]);
    assert!(new.services.is_empty() && new.placement.affinities.is_empty() && new.notifications.mail.is_empty());
}

#[test]
fn settings_that_no_command_has_chosen_can_be_removed_in_one_run() {
    let witness = format!("<witness path='/vms' id='{}' vote='1'/>", "1".repeat(32));
    for (active, template, stays) in [
        ("<fence_daemon watchdog='always' watchdog_timeout='20'/>".to_owned(), "", ""),
        ("<fence_daemon watchdog='never' post_fail_delay='9'/>".to_owned(), "", ""),
        (format!("<fence_daemon watchdog='always' watchdog_timeout='20'/>{witness}"), "", "watchdog"),
        (format!("<fence_daemon watchdog='always'/>{witness}"), "<witness vote='0'/>", ""),
        (
            "<fence_daemon watchdog='fallback' watchdog_timeout='30'/>".to_owned(),
            "<fence_daemon watchdog='auto'/>",
            "watchdog",
        ),
    ] {
        let active = IN_FORCE.replace("<cman two_node=\"1\" expected_votes=\"1\"/>", &active);
        let template = format!("<cluster>{template}</cluster>");
        let text = complete(&template, &active, true).unwrap().text;
        let found = ["watchdog", "watchdog_timeout", "post_fail_delay"].into_iter();
        assert_eq!(found.filter(|name| text.contains(&format!("{name}="))).collect::<String>(), stays, "{text}");
        assert!(means_the_same(&text, &complete(&template, &text, true).unwrap().text), "{text}");
    }
}

#[test]
fn layout_and_notation_are_no_difference_but_values_and_the_order_of_steps_are() {
    for (old, new, is_same) in [
        ("\"7\"", "'8'", true),
        ("\n", "<!-- a -->", true),
        ("name=\"a\" memory=\"1G\"", "memory='1024' autostart='1' name='a'", true),
        ("vms=\"a b\"", "vms='b,a'", true),
        ("1G", "2G", false),
        ("s3cret", "other", false),
        ("<vm name=\"b\"", "<vm name='b' note='mine'", false),
        ("\"one\"/><systemd name=\"two\"", "'two'/><systemd name='one'", false),
        ("<placement>", "<resources><ip address='192.0.2.9'/></resources><placement>", false),
    ] {
        assert_eq!(means_the_same(IN_FORCE, &IN_FORCE.replace(old, new)), is_same, "{new}");
    }
    let deep = format!("<cluster>{}{}</cluster>", "<rm>".repeat(20_000), "</rm>".repeat(20_000));
    assert!(!means_the_same(&deep, &deep));
}

#[test]
fn only_values_that_belay_hides_come_from_files() {
    let filled = |text| with_secrets(text, |_, agent, _| agent == Some("fence_own"), |_| Ok("a\"<b".to_owned()));
    assert_eq!(
        filled("<d passwd_from_file='f' token_file='t'/>").unwrap(),
        "<d passwd=\"a&quot;&lt;b\" token_file='t'/>"
    );
    assert!(filled("<parameter name='db_password' value_from_file='f'/>").is_ok());
    for text in [
        "<d login_from_file='f'/>",
        "<parameter name='user' value_from_file='f'/>",
        "<c><device name='a' key_from_file='f'/><fencedevice name='a' agent='fence_own' token_from_file='f'/></c>",
    ] {
        assert_eq!(filled(text).unwrap(), text);
    }
    assert!(filled("<d passwd='a' passwd_from_file='f'/>").is_err());
}
