//! Agents of the package fence-agents that differ from a power switch.

use super::*;
use belay_engine::work::DeviceTarget;

fn with(mut work: FenceWork, agent: &str, arguments: &[(&str, &str)]) -> FenceWork {
    work.devices.get_mut(agent).unwrap().arguments = pairs(arguments);
    FenceWork { victim_name: "127.0.0.1".into(), ..work }
}

#[tokio::test]
#[ignore = "needs the package fence-agents"]
async fn the_power_is_cut_only_if_no_crash_kernel_reports() {
    let agents = Agents::new();
    agents.add("fence_power", "");
    let port = std::net::UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port().to_string();
    let cascade = |timeout| {
        with(work(&[&["fence_kdump"], &["fence_power"]]), "fence_kdump", &[("ipport", &port), ("timeout", timeout)])
    };
    // The crash kernel reports after the normal time limit.
    let send = format!("sleep 1; exec /usr/libexec/fence-agents/fence_kdump_send -i 1 -p {port} 127.0.0.1");
    let mut sender = tokio::process::Command::new("sh").args(["-c", &send]).kill_on_drop(true).spawn().unwrap();
    let settings = FenceSettings { driver: limit(Duration::from_millis(100)), ..agents.settings() };
    assert_eq!(outcome_with(&agents, settings, cascade("120")).await, confirmed("m1"));
    assert_eq!(agents.runs("fence_power"), 0);
    sender.kill().await.unwrap();
    assert_eq!(outcome(&agents, cascade("1")).await, confirmed("m2"));
}

#[tokio::test]
#[ignore = "needs the package fence-agents"]
async fn a_heuristic_decides_whether_the_next_device_runs() {
    let agents = Agents::new();
    agents.add("fence_power", "");
    // It fails without targets. With `ping_maxfail` it succeeds also where ping is not installed.
    for (targets, runs) in [("", 0), ("127.0.0.1", 1)] {
        let arguments = [("ping_targets", targets), ("ping_count", "1"), ("ping_maxfail", "1")];
        let work = with(work(&[&["fence_heuristics_ping", "fence_power"]]), "fence_heuristics_ping", &arguments);
        let outcome = outcome(&agents, work).await;
        assert_eq!((outcome == confirmed("m1"), agents.runs("fence_power")), (runs == 1, runs), "{outcome:?}");
    }
}

#[tokio::test]
#[ignore = "needs the package fence-agents"]
async fn agents_without_status_are_no_problem() {
    let agents = Agents::new();
    let target = |fence_device: FenceDevice| {
        let device = Device { fence_device: fence_device.name.clone(), arguments: Vec::new() };
        let fence_device = FenceDevice { arguments: Vec::new(), ..fence_device };
        DeviceTarget {
            node: NodeId(2),
            name: "127.0.0.1".into(),
            device,
            fence_device,
            flaw: None,
            addresses: Vec::new(),
        }
    };
    let targets = work(&[&["fence_kdump", "fence_heuristics_ping"]]).devices.into_values().map(target).collect();
    let devices = Some(DeviceOrder { targets, version: 1, ..DeviceOrder::default() }.into());
    let (executor, mut reports) = agents.executor(agents.settings());
    executor.assign(&Assignments { devices, ..Assignments::default() });
    assert_eq!(reports.recv().await, Some(EntryPayload::DevicesChecked { problems: Vec::new(), version: Some(1) }));
}

#[tokio::test]
#[ignore = "needs the package fence-agents"]
async fn a_host_with_the_old_option_off_stays_off() {
    let agents = Agents::new();
    let power = agents.0.path().join("power");
    fs::write(&power, "on").unwrap();
    let arguments = [("option", "Off"), ("status_file", power.to_str().unwrap())];
    let work = with(work(&[&["fence_dummy"]]), "fence_dummy", &arguments);
    assert_eq!(outcome(&agents, work).await, confirmed("m1"));
    assert_eq!(agents.file("power").as_deref(), Some("off"));
}

/// Work for `fence_ipmilan` with an `ipmitool` that first runs `before`, and then says that the host is off.
fn with_host_off(agents: &Agents, before: &str) -> FenceWork {
    let ipmitool = agents.0.path().join("ipmitool");
    agents.install(&ipmitool, &format!("#!/bin/sh\n{before}\necho Chassis Power is off\n"));
    let arguments = [("ip", "127.0.0.1"), ("ipmitool_path", ipmitool.to_str().unwrap()), ("action", "reboot")];
    FenceWork { may_be_off: true, ..with(work(&[&["fence_ipmilan"]]), "fence_ipmilan", &arguments) }
}

/// Without a `cipher`, `ipmitool` loses several seconds in each call on some BMCs.
#[tokio::test]
#[ignore = "needs the package fence-agents"]
async fn a_slow_bmc_that_says_off_has_not_switched_anything() {
    let agents = Agents::new();
    let usual = with_host_off(&agents, "sleep 6");
    let (mut unverified, mut read_only) = (usual.clone(), usual.clone());
    unverified.checks.unverified.insert(0);
    read_only.checks.refused.insert(0, "it may be swapped".into());
    read_only.checks.readable.insert(0);
    let all = tokio::join!(outcome(&agents, usual), outcome(&agents, unverified), outcome(&agents, read_only));
    let found_off = FenceOutcome::FoundOff { method: "m1".into() };
    assert!(all.0 == found_off && matches!(all.1, FenceOutcome::Failed { .. }) && all.2 == found_off, "{all:?}");
}

#[tokio::test]
#[ignore = "needs the package fence-agents"]
async fn an_agent_says_when_it_had_nothing_to_switch_off() {
    let agents = Agents::new();
    let work = FenceWork { may_be_off: false, ..with_host_off(&agents, "") };
    assert_eq!(outcome(&agents, work).await, FenceOutcome::FoundOff { method: "m1".into() });
}
