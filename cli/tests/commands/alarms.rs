//! Alarms as data: in the status, the doctor and the metrics, from a newer daemon, and in `belay help`.

use crate::support::{CommandOutput, Script, TestCluster, alpha, run, run_on_terminal, set_alarms};
use belay_proto::alarm::{Alarm, AlarmKind};
use serde_json::{Value, json};
use std::path::Path;

fn help(line: &str) -> CommandOutput {
    run(Path::new("/nowhere/control.sock"), 80, line)
}

fn details(world: &TestCluster) -> Value {
    serde_json::from_str::<Value>(&run(world.socket(), 80, "belay status --json").out).unwrap()["alarm_details"].take()
}

#[test]
fn json_has_the_name_the_hosts_and_the_commands() {
    let status = alpha();
    let expected = json!([{
        "name": "host-not-fenced",
        "hosts": ["node3.example.com"],
        "services": [],
        "commands": [{"words": ["belay", "ack-fence", "node3.example.com"], "on": null}, {"words": ["belay", "why", "node3.example.com"], "on": null}],
        "critical": true,
        "text": status.alarms[0],
    }]);
    assert_eq!(details(&TestCluster::new(Script::new(status))), expected);
}

#[test]
fn an_alarm_of_a_newer_daemon_is_shown_and_counted() {
    let mut status = alpha();
    set_alarms(&mut status, [Alarm { name: "moon-is-full".into(), text: "it shines".into(), ..Alarm::default() }]);
    let world = TestCluster::new(Script::new(status));
    assert!(run(world.socket(), 80, "belay status").out.contains("  ! [moon-is-full] it shines\n"));
    assert!(run(world.socket(), 80, "belay metrics").out.contains("belay_alarms_by_name{name=\"moon-is-full\"} 1\n"));
}

#[test]
fn help_prints_the_section_of_each_alarm_and_lists_all() {
    let list = help("belay help alarms").out;
    for row in AlarmKind::ALL.iter().map(|kind| kind.row()) {
        assert!(list.lines().any(|line| line.starts_with(&format!("  {} ", row.name)) && line.ends_with(row.title)));
        let said = help(&format!("belay help {}", row.name));
        assert!(said.status == 0 && said.out.starts_with(&format!("{}: {}\n", row.name, row.title)), "{said}");
        assert!(!said.out.contains("](") && !said.out.contains("**"), "{said}");
    }
    insta::assert_snapshot!("help_alarm", run_on_terminal(Path::new("/nowhere"), 80, "belay help guest-paused").out);
    assert_eq!(help("belay help vm-down --json").out, help("belay help vm-down").out);
    assert_eq!(help("belay help status --json").out, help("belay help status").out);
    assert_eq!(help("belay --json help vm-down").out, help("belay help vm-down").out);
}

#[test]
fn help_about_a_command_is_its_own_help() {
    assert_eq!(help("belay help").out, help("belay --help").out);
    assert_eq!(help("belay help status").out, help("belay status --help").out);
    for line in ["belay help vm add", "belay vm help add"] {
        assert_eq!(help(line).out, help("belay vm add --help").out);
    }
    assert_eq!(help("belay help vm nosuch").status, 2);
}

#[test]
fn help_about_an_unknown_name_suggests_the_nearest() {
    for (name, advice) in [
        ("host-not-fence", "did you mean host-not-fenced?"),
        ("staus", "did you mean status?"),
        ("alarm", "did you mean alarms?"),
        ("weather", "belay help alarms"),
    ] {
        let said = help(&format!("belay help {name}"));
        assert!(said.status == 2 && said.out.is_empty() && said.err.trim_end().ends_with(advice), "{said}");
    }
}

#[test]
fn a_host_that_is_off_has_one_alarm_for_people_and_both_for_programs() {
    let mut status = alpha();
    let alarms = [(AlarmKind::HostMissing, "a"), (AlarmKind::HostMissing, "b"), (AlarmKind::HostStaysOff, "b")];
    set_alarms(&mut status, alarms.map(|(kind, host)| kind.alarm(host).on([host])));
    let world = TestCluster::new(Script::new(status));
    let text = run(world.socket(), 80, "belay status").out;
    assert!(text.contains("attention\n  ! [host-missing] a\n  ! [host-stays-off] b\n  More"), "{text}");
    let status: Value = serde_json::from_str(&run(world.socket(), 80, "belay status --json").out).unwrap();
    assert_eq!(status["alarms"], json!(["a", "b", "b"]));
    assert!(run(world.socket(), 80, "belay metrics").out.contains("belay_alarms_by_name{name=\"host-missing\"} 2"));
}
