//! Storage fencing with two real daemons and Debian's `fence_sanbox2`, `fence_node`, and the program for the DLM.

use crate::hosts::{CONF, Hosts};
use crate::sanbox::Sanbox;
use crate::support::CommandOutput;
use std::time::{SystemTime, UNIX_EPOCH};

/// Each host has a port of the switch. node2 opens its port by itself. By default the agent waits only 3 s for the
/// switch.
fn conf(switch: &Sanbox) -> String {
    let method = |port: u32| {
        let unfence = format!("<unfence><device name=\"san\" port=\"{port}\" action=\"on\"/></unfence>");
        format!("<fence><method name=\"san\"><device name=\"san\" port=\"{port}\"/></method></fence>{unfence}")
    };
    let device = format!(
        "<fencedevice name=\"san\" agent=\"fence_sanbox2\" ipaddr=\"127.0.0.1\" ipport=\"{}\" login=\"admin\" \
         passwd=\"s3cret\" login_timeout=\"30\" shell_timeout=\"30\"/>",
        switch.port
    );
    let bmc = |host: u32| format!("<fence><method name=\"bmc\"><device name=\"b{host}\"/></method></fence>");
    let text = CONF.replace(&bmc(1), &method(4)).replace(&bmc(2), &method(5));
    let (before, rest) = text.split_once("<fencedevices>").unwrap();
    let (_, after) = rest.split_once("</fencedevices>").unwrap();
    format!("{before}<fencedevices>{device}</fencedevices>{after}")
        .replace("<clusternodes>", "<fence_daemon post_join_delay=\"0\" daemon_grace=\"5s\"/><clusternodes>")
}

/// A port is online before the agent that opens it has ended.
fn until_both_are_unfenced(hosts: &Hosts) {
    hosts.until("both hosts to be unfenced", || {
        let events = hosts.run(1, "belay events").out;
        events.contains("node1 is unfenced") && events.contains("node2 is unfenced")
    });
}

#[test]
#[ignore = "needs fence_sanbox2 and telnet"]
fn a_sanbox2_switch_cuts_a_lost_host_off_and_opens_its_port_after_a_restart() {
    let switch = Sanbox::start(&[4, 5]);
    let mut hosts = Hosts::with(&conf(&switch));
    hosts.until("both hosts to open their ports", || switch.is_online(4) && switch.is_online(5));
    assert_eq!(switch.ports().refused, 0, "the hosts take turns, because the switch allows one session");
    until_both_are_unfenced(&hosts);

    hosts.kill(2);
    hosts.until("the switch to close the port of the lost host", || !switch.is_online(5));
    assert!(switch.is_online(4));
    hosts.until("the proof", || hosts.run(1, "belay events").out.contains("node2 is fenced: node1 has run"));

    hosts.boot(2, "boot2");
    let without_restart =
        "node2 was fenced and is back without a restart, so it is cut off from its storage: restart it";
    hosts.until("the alarm", || hosts.run(1, "belay status").out.contains(without_restart));
    let refused = hosts.run(2, "fence_node -U");
    assert_eq!((refused.status, refused.err), (1, format!("unfence node2 failed\n{without_restart}\n")));
    assert!(!switch.is_online(5));

    hosts.kill(2);
    hosts.boot(2, "boot2-again");
    hosts.until("the restarted host to open its port", || switch.is_online(5));
}

#[test]
#[ignore = "needs the package fence-agents"]
fn fence_node_opens_the_port_again_and_says_how_that_went() {
    let switch = Sanbox::start(&[4, 5]);
    let hosts = Hosts::with(&conf(&switch));
    until_both_are_unfenced(&hosts);
    switch.ports().online.insert(4, false);
    let opened = hosts.run(1, "fence_node -U");
    assert_eq!((opened.status, opened.err.as_str()), (0, "unfence node1 success\n"));
    assert!(switch.is_online(4));

    switch.ports().online.remove(&5);
    let failed = hosts.run(1, "fence_node -U node2");
    assert!(
        failed.status == 1 && failed.err.starts_with("unfence node2 failed\ndevice san (fence_sanbox2)"),
        "{failed}"
    );
    assert!(hosts.run(1, "belay status").out.contains("to try at once: fence_node -U node2"));
}

#[test]
fn fence_node_ends_with_2_if_there_is_nothing_to_open() {
    let hosts = Hosts::start();
    let undefined = hosts.run(1, "fence_node -U");
    assert!(undefined.status == 2 && undefined.err.starts_with("unfence node1 undefined\n"), "{undefined}");
}

/// Runs the program with the standard input that `dlm_controld` gives it.
fn dlm_fence(hosts: &Hosts, node: u32) -> CommandOutput {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    hosts.run_answering(&mut hosts.command(1, "dlm-fence"), &format!("node={node}\nfail_time={now}\n"))
}

#[test]
#[ignore = "needs the package fence-agents"]
fn the_lock_manager_is_told_that_a_host_is_fenced_when_that_is_proven() {
    let switch = Sanbox::start(&[4, 5]);
    let mut hosts = Hosts::with(&conf(&switch));
    until_both_are_unfenced(&hosts);
    hosts.kill(2);
    let fenced = dlm_fence(&hosts, 2);
    assert_eq!((fenced.status, fenced.err.as_str()), (0, ""), "{fenced}");
    assert!(!switch.is_online(5));
    let unknown = dlm_fence(&hosts, 9);
    assert_eq!((unknown.status, unknown.out.as_str()), (1, ""));
    assert!(unknown.err.contains("there is no member"), "{unknown}");
}
