//! Commands that act while other hosts are absent, and what they check or say first. The hosts have loopback addresses
//! as names, so that no packet leaves the machine. The lab has hosts that answer ping.

use crate::support::{
    CommandOutput, NOW, Script, TestCluster, alpha, binary, member, run, run_answering, said, set_alarms,
};
use belay_engine::what_if::WhatIf;
use belay_proto::alarm::AlarmKind;
use belay_proto::control::{MemberState, MemberStatus, Status};
use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

const OTHER: &str = "127.0.0.2";
const CONF: &str = r#"<cluster name="alpha" config_version="7">
  <cman two_node="1" expected_votes="1"/>
  <clusternodes>
    <clusternode name="127.0.0.1" nodeid="1"><fence><method name="m"><device name="pdu" port="1"/></method></fence></clusternode>
    <clusternode name="127.0.0.2" nodeid="2"><fence><method name="m"><device name="pdu" port="2" action="off"/></method></fence></clusternode>
  </clusternodes>
  <fencedevices><fencedevice name="pdu" agent="fence_mock" passwd="s3cret"/></fencedevices>
</cluster>"#;

fn pair(state: MemberState) -> Status {
    let other = MemberStatus { state, ..member(2, OTHER, state == MemberState::Online) };
    Status { members: vec![member(1, "127.0.0.1", true), other], ..alpha() }
}

fn with_alarm(mut status: Status, kind: AlarmKind) -> Status {
    set_alarms(&mut status, [kind.alarm("the alarm's text").on([OTHER])]);
    status
}

fn booted_alone(other: MemberState) -> Status {
    with_alarm(Status { quorate: false, ..pair(other) }, AlarmKind::SecondHostAwaited)
}

fn world(status: Status) -> TestCluster {
    let snapshot = WhatIf::cold(CONF, &BTreeSet::new()).unwrap().0.state().snapshot();
    let world = TestCluster::new(Script { snapshot, ..Script::new(status) });
    fs::create_dir(world.folder.path().join("configurations")).unwrap();
    fs::write(world.folder.path().join("configurations/7"), CONF).unwrap();
    world
}

/// Runs `belay` with a fence agent that ends with these commands. Also returns what the agent and corosync were told.
fn with_programs(status: Status, conf: &str, agent: &str, line: &str) -> (CommandOutput, String) {
    let world = world(status);
    let folder = world.folder.path();
    for (name, body) in
        [("fence_mock", &*format!("/bin/cat >>calls; {agent}")), ("corosync-cmapctl", "echo $* >>calls")]
    {
        fs::write(folder.join(name), format!("#!/bin/sh\n{body}\n")).unwrap();
        fs::set_permissions(folder.join(name), Permissions::from_mode(0o755)).unwrap();
    }
    fs::write(folder.join("cluster.conf"), conf).unwrap();
    fs::set_permissions(folder.join("cluster.conf"), Permissions::from_mode(0o600)).unwrap();
    let mut belay = binary(folder, "belay");
    belay.current_dir(folder).env("PATH", folder).env("BELAY_CONFIG", folder.join("cluster.conf"));
    let output = belay.env("BELAY_STATE_DIR", folder).args(line.split(' ')).output().unwrap();
    (said(&output), fs::read_to_string(folder.join("calls")).unwrap_or_default())
}

const OFF: &str = "echo Status: OFF; exit 2";

#[test]
fn a_permit_shows_what_the_fence_devices_say_and_switches_nothing() {
    for (agent, shown) in [
        ("exit 0", "is ON according to pdu"),
        (OFF, "is off according to pdu"),
        ("eval 'case in off) esac'", "cannot read its fence device pdu"),
        ("exit 2", "cannot read its fence device pdu"),
        ("echo s3cret is wrong >&2; exit 1", "cannot read its fence device pdu: ******** is wrong"),
    ] {
        let (said, calls) =
            with_programs(booted_alone(MemberState::Lost), CONF, agent, "vm permit guest1 --yes-i-am-sure");
        assert!(said.status == 0 && said.out.contains(shown), "{said}");
        assert_eq!(calls, "action=status\nport=2\nnodename=127.0.0.2\npasswd=s3cret\n");
    }
}

#[test]
fn a_permit_is_refused_while_the_host_of_the_vm_answers() {
    for (owner, option, status) in [(2, "", 1), (2, " --ignore-running-hosts", 0), (3, "", 0)] {
        let line = format!("vm permit guest1 --yes-i-am-sure{option}");
        let mut cluster = booted_alone(MemberState::Online);
        cluster.services.iter_mut().for_each(|service| service.owner = Some(belay_proto::NodeId(owner)));
        let (said, _) = with_programs(cluster, CONF, "exit 0", &line);
        assert_eq!((said.status, said.err.contains("still answer: 127.0.0.2")), (status, status == 1), "{said}");
    }
}

#[test]
fn start_alone_ends_the_wait_of_corosync_only_where_that_is_safe() {
    let clean_start = CONF.replace("<clusternodes>", "<fence_daemon clean_start='1'/><clusternodes>");
    let yes = "start-alone --yes --wait 1";
    for (status, conf, agent, line, cancels) in [
        (booted_alone(MemberState::Lost), CONF, OFF, yes, true),
        (booted_alone(MemberState::Lost), CONF, OFF, "start-alone", false),
        (booted_alone(MemberState::Online), CONF, "exit 0", yes, false),
        (Status { quorate: false, ..pair(MemberState::Lost) }, CONF, OFF, yes, false),
        (booted_alone(MemberState::Unknown), &clean_start, "exit 1", yes, false),
        (booted_alone(MemberState::Unknown), &clean_start, OFF, yes, true),
    ] {
        // This daemon never gets quorum.
        let (said, calls) = with_programs(status, conf, agent, line);
        assert_eq!(said.status, if cancels { 124 } else { 1 }, "{said}");
        assert_eq!(calls.contains("-s quorum.cancel_wait_for_all u8 1"), cancels, "{said}");
    }
}

#[test]
fn start_alone_succeeds_only_when_the_other_host_is_down() {
    for (status, exit, text) in [
        (pair(MemberState::Down), 0, "is down"),
        (pair(MemberState::Lost), 124, "is not fenced yet"),
        (with_alarm(pair(MemberState::Lost), AlarmKind::HostNotFenced), 243, "the alarm's text"),
        (pair(MemberState::Unknown), 243, "belay ack-fence 127.0.0.2"),
    ] {
        let (said, calls) = with_programs(status, CONF, "exit 1", "start-alone --wait 1");
        assert!(said.status == exit && said.to_string().contains(text) && calls.is_empty(), "{said}");
    }
}

#[test]
fn a_change_that_one_of_two_hosts_accepts_alone_comes_with_a_warning() {
    for (status, warns) in [(pair(MemberState::Left), true), (pair(MemberState::Online), false), (alpha(), false)] {
        let world = world(status);
        for line in [
            "belay disable guest1",
            "belay arm",
            "belay standby 2 --off --no-wait",
            "clusvcadm -d vm:guest1",
            "clusvcadm -l",
        ] {
            let said = run(world.socket(), 80, line);
            assert_eq!((said.status, said.err.contains("has this change")), (0, warns), "{line}: {said}");
        }
    }
    assert_eq!(run(world(pair(MemberState::Lost)).socket(), 80, "belay ack-fence 2 --yes-i-am-sure").err, "");
}

#[test]
fn a_script_removes_a_lost_host_with_one_answer() {
    let empty = Status { services: Vec::new(), ..pair(MemberState::Lost) };
    for (status, option, typed, exit, requests) in [
        (pair(MemberState::Lost), "", "n\n", 1, 0),
        (pair(MemberState::Lost), "", "y\n", 0, 1),
        (pair(MemberState::Lost), "--yes", "", 0, 1),
        (pair(MemberState::Lost), "--dry-run", "", 0, 0),
        (empty, "", "y\n", 0, 1),
    ] {
        let world = world(status);
        let said = run_answering(world.socket(), 80, &format!("belay node remove {OTHER} {option}"), typed);
        assert_eq!((said.status, world.daemon.submitted.lock().unwrap().len()), (exit, requests), "{said}");
    }
}

#[test]
fn on_a_terminal_a_lost_host_with_services_is_removed_only_after_its_name_was_typed() {
    for (typed, exit, requests) in [("y\ny", 1, 0), ("127.0.0.2\ny", 0, 1)] {
        let world = world(pair(MemberState::Lost));
        let line = format!("echo '{typed}' | script -qec '\"$BELAY\" node remove {OTHER}' /dev/null");
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", &line]).env("BELAY", env!("CARGO_BIN_EXE_belay")).env("BELAY_SOCKET", world.socket());
        let said = said(&shell.output().unwrap());
        assert_eq!((said.status, world.daemon.submitted.lock().unwrap().len()), (exit, requests), "{said}");
    }
}

#[test]
fn fencing_fails_if_the_host_returns_without_a_reboot() {
    // If the fencing counts, the alarm is about another method of the host.
    for (fenced, exit) in [(None, 255), (Some(NOW), 0)] {
        let mut status =
            with_alarm(Status { services: Vec::new(), ..pair(MemberState::Online) }, AlarmKind::FenceMethodWrong);
        status.members[1].fenced = fenced;
        let world = world(status);
        for line in ["belay fence 2 --yes", "belay fence test 2 --yes --ignore-storage"] {
            let said = run(world.socket(), 80, line);
            let told = (said.out.contains("is back after"), said.err.contains("the alarm's text"));
            assert_eq!((said.status, told), (exit, (exit == 0, exit != 0)), "{said}");
        }
    }
}
