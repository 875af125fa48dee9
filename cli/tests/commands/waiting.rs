//! The commands with which scripts and monitors judge the cluster: `wait`, `status --monitor`, and the end of
//! maintenance.

use crate::support::{Daemon, Script, TestCluster, alpha, member, run, service, set_alarms, verdict};
use belay_proto::alarm::AlarmKind;
use belay_proto::control::{MemberState, Status};
use belay_proto::migration::MigrationStatus;
use belay_proto::serving::Serving;
use belay_proto::{Code, NodeId, NodeMode, ServiceState};
use std::path::Path;

fn healthy() -> Status {
    let members = (1..=3).map(|id| member(id, &format!("n{id}"), true)).collect();
    let services = vec![service("vm:a", ServiceState::Started, 1, 0), service("vm:b", ServiceState::Disabled, 0, 0)];
    Status { members, services, alarms: Vec::new(), alarm_details: Vec::new(), ..alpha() }
}

#[test]
fn wait_and_the_monitor_judge_each_state() {
    // The statuses of `wait`, of `wait --all-hosts` and of the monitor, and a part of what they say.
    type Case = (fn(&mut Status), [u8; 3], &'static str);
    let cases: [Case; 14] = [
        (|_| {}, [0, 0, 0], "BELAY OK - 1 of 1 VM running | hosts=3;;;0;3 running=1;;;0;1 alarms=0;;;0\n"),
        (|it| it.quorate = false, [124, 124, 2], "CRITICAL - no quorum"),
        (|it| it.age_ms = 600_000, [124, 124, 2], "is stalled"),
        (|it| it.members[2] = member(3, "n3", false), [124, 124, 2], "n3 is lost"),
        (|it| (it.members[2].online, it.members[2].state) = (false, MemberState::Down), [0, 124, 1], "n3 down"),
        (|it| it.members[2].unprotected = Some(String::new()), [0, 0, 1], "WARNING - n3 unprotected"),
        (|it| it.members[2].mode = NodeMode::Maintenance, [0, 0, 0], "BELAY OK"),
        (|it| it.members[2].mode = NodeMode::Standby, [0, 0, 0], "BELAY OK"),
        (|it| it.services[0].state = ServiceState::Starting, [124, 124, 1], "vm:a is starting"),
        (|it| it.services[0].state = ServiceState::Stopped, [124, 124, 2], "CRITICAL - vm:a"),
        (|it| it.services[0].state = ServiceState::Migrating, [124, 124, 0], "vm:a is migrating"),
        (|it| it.services[0].home = Some(NodeId(2)), [124, 124, 0], "vm:a is not back on n2"),
        (|it| it.services[0].serving = Some(Serving::GuestHangs), [124, 124, 2], "vm:a hung"),
        (|it| set_alarms(it, [AlarmKind::HostNotFenced.alarm("")]), [0, 0, 2], "alarm host-not-fenced"),
    ];
    let lines = ["belay wait --timeout 0", "belay wait --timeout 0 --all-hosts", "belay status --monitor"];
    for (change, statuses, part) in cases {
        let mut status = healthy();
        change(&mut status);
        let world = TestCluster::new(Script::new(status));
        let said = lines.map(|line| run(world.socket(), 80, line));
        assert_eq!(said.each_ref().map(|it| it.status), statuses, "{said:?}");
        assert!(said.iter().any(|it| it.to_string().contains(part)), "{part}: {said:?}");
        assert_eq!(run(world.socket(), 80, "belay status").status, 0);
    }
    let dead = run(&tempfile::tempdir().unwrap().path().join("control.sock"), 80, lines[2]);
    assert!(dead.status == 2 && dead.out.starts_with("BELAY CRITICAL - cannot reach"), "{dead}");
}

#[test]
fn wait_and_the_end_of_maintenance_last_as_long_as_the_migration_back() {
    let mut status = healthy();
    let vm = &mut status.services[0];
    (vm.state, vm.home) = (ServiceState::Migrating, Some(NodeId(2)));
    vm.migration = Some(MigrationStatus { to: NodeId(2), transfer: None });
    let TestCluster { folder: _folder, daemon } = TestCluster::new(Script::new(status));
    let socket = daemon.socket.clone();
    assert_eq!(run(&socket, 80, "belay maintenance n2 --off --no-wait").status, 0);
    let commands = ["belay wait", "belay maintenance n2 --off"].map(|line| {
        let socket = socket.clone();
        std::thread::spawn(move || run(&socket, 80, line))
    });
    let has_request = |_: &_| daemon.submitted.lock().unwrap().len() == 2;
    assert_eq!(crate::support::repeated(|| run(&socket, 80, "belay wait --timeout 1"), has_request).status, 124);
    assert!(commands.iter().all(|command| !command.is_finished()));
    drop(daemon);
    let _daemon = Daemon::start(&socket, Script::new(healthy()));
    assert_eq!(commands.map(|command| command.join().unwrap().status), [0, 0]);
}

#[test]
fn the_status_says_how_long_a_stop_lasts_and_start_ends_it() {
    let mut status = healthy();
    (status.services[0].state, status.services[0].serving) = (ServiceState::Stopped, Some(Serving::NotWanted));
    let world = TestCluster::new(Script::new(status));
    assert!(run(world.socket(), 80, "belay status").out.contains("until a host joins or leaves"));
    assert_eq!(run(world.socket(), 80, "belay start a").out, "enable vm:a: done; it runs on n1\n");
}

#[test]
fn a_rule_in_the_way_is_not_called_a_dependency() {
    let world = TestCluster::new(Script { verdict: verdict(Code::Depend, "rule apart", 1), ..Script::new(healthy()) });
    let said = run(world.socket(), 80, "belay migrate a --to n2");
    assert!(said.status == 249 && said.err.contains(": Not possible (rule apart)"), "{said}");
}

#[test]
fn help_wraps_whole_paragraphs() {
    let help = run(Path::new("/nowhere"), 60, "belay config apply --help").out;
    let paragraph = help.split("\n\n").find(|it| it.starts_with("The command checks")).unwrap();
    assert!(paragraph.lines().rev().skip(1).all(|line| line.len() > 40), "{help}");
}
