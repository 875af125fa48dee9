//! The status while a thousand VMs start.

use crate::support::{Script, TestCluster, alpha, run, run_on_terminal, service, set_alarms};
use belay_proto::ServiceState::{Started, Starting, Stopped};
use belay_proto::alarm::AlarmKind;
use belay_proto::control::{Forecast, ServiceStatus, Status};
use serde_json::{Value, json};

/// 412 run, 16 start, 570 wait for a slot, and the last two have no host. All that do not run are an alarm.
fn storm() -> Status {
    let vm = |number: u32| {
        let (state, owner, waiting) = match number {
            0..412 => (Started, 1 + number % 2, None),
            412..428 => (Starting, 1 + number % 2, None),
            428..998 => (Stopped, 0, Some(format!("waits for its turn: node{} starts 8 at once", 1 + number % 2))),
            _ => (Stopped, 0, Some("no host has 65536 MiB free".to_owned())),
        };
        ServiceStatus { waiting, ..service(&format!("vm:web{number:03}"), state, owner, 0) }
    };
    let services: Vec<ServiceStatus> = (0..1000).map(vm).collect();
    let down = |vm: &ServiceStatus| {
        let reason = vm.waiting.as_deref().unwrap_or("starting");
        AlarmKind::VmDown.alarm(format!("{} has been down for 11m: {reason}", vm.name)).of([&vm.name])
    };
    let alarms: Vec<_> = alpha().alarm_details.into_iter().chain(services[412..].iter().map(down)).collect();
    let coming = services[412..998].iter().map(|vm| vm.name.clone()).collect();
    let forecast = Forecast { running: 412, wanted: 1000, blocked: 2, coming, left_ms: Some(171_000) };
    let mut status = Status { services, forecast: Some(forecast), ..alpha() };
    set_alarms(&mut status, alarms);
    status
}

#[test]
fn a_terminal_shows_the_forecast_and_the_real_problems_on_one_screen() {
    let world = TestCluster::new(Script::new(storm()));
    insta::assert_snapshot!("status_forecast", run_on_terminal(world.socket(), 80, "belay status").to_string());
}

#[test]
fn a_pipe_gets_the_forecast_first_and_then_all_services() {
    let world = TestCluster::new(Script::new(storm()));
    let out = run(world.socket(), 80, "belay status").out;
    let expected = "VMs are starting: 412 of 1,000 running, about 3 minutes left; 2 are blocked";
    assert_eq!(out.lines().nth(2), Some(expected));
    assert_eq!(out.lines().filter(|line| line.starts_with("  vm:web")).count(), 1000);
}

#[test]
fn json_has_the_numbers_and_each_alarm() {
    let status = |status| {
        let world = TestCluster::new(Script::new(status));
        serde_json::from_str::<Value>(&run(world.socket(), 80, "belay status --json").out).unwrap()
    };
    let mut printed = status(storm());
    assert_eq!(printed["alarm_details"].as_array().unwrap().len(), 589);
    assert_eq!(printed["forecast"]["coming"].take().as_array().unwrap().len(), 586);
    let expected = json!({"running": 412, "wanted": 1000, "blocked": 2, "coming": null, "left_ms": 171_000});
    assert_eq!(printed["forecast"], expected);
    assert_eq!(status(alpha()).get("forecast"), None);
}

/// VMs that wait for something other than their turn have no forecast.
#[test]
fn a_terminal_cuts_long_lists_also_without_a_forecast() {
    let world = TestCluster::new(Script::new(Status { forecast: None, ..storm() }));
    let out = run_on_terminal(world.socket(), 80, "belay status").out;
    assert!(out.lines().count() < 70 && !out.contains("VMs start"), "{out}");
    assert!(out.contains("[vm-down] and 583 more") && out.contains("vm:web466 and 265"), "{out}");
    assert_eq!(run(world.socket(), 80, "belay status").out.matches("! [vm-down]").count(), 588);
}
