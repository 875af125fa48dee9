//! Tests of when an agent's success proves that the victim is down, and of agents that do not switch the power.

use super::*;
use belay_engine::work::FenceChecks;
use belay_proto::Span;

fn in_ring(methods: &[&[(&str, &str)]]) -> FenceWork {
    let checks = FenceChecks { in_ring: true, silent_within: Span::seconds(13), ..FenceChecks::default() };
    FenceWork { checks, ..work(2, 1, methods) }
}

#[test]
fn a_refused_method_runs_no_agent_and_a_flaw_is_reported_without_one() {
    let mut host = Host::new();
    let FenceEvent::Devices(Some(mut order)) = device_order(&["shared"], None) else { unreachable!() };
    std::sync::Arc::make_mut(&mut order).targets[0].flaw = Some("copied".into());
    host.step(FenceEvent::Devices(Some(order)));
    host.wait(Duration::from_secs(3));
    assert_eq!(host.devices[0][0].reason, "copied");
    let mut work = work(2, 1, &[&[("shared", "off")], &[("own", "off")]]);
    work.checks.refused.insert(0, "copied".into());
    host.list_work(&[work]);
    host.expect("own off of node2 with quorum", succeeded());
    assert_eq!(host.reported(), [confirmed(2, 1, "m2")]);
}

#[test]
fn a_victim_must_be_silent_after_its_last_supply_but_not_after_storage_fencing() {
    let mut host = Host::new();
    let mut work = in_ring(&[&[("a", "off"), ("b", "off"), ("a", "on")], &[("fence_scsi", "off"), ("san", "off")]]);
    work.checks.storage_devices.push("san".into());
    host.list_work(&[work]);
    for agent in ["a", "b", "fence_scsi", "san"] {
        assert_eq!(host.runs[0].silence.is_some(), agent == "b");
        let how = if agent == "b" { RunEnd::StillAnswers { place: "to ping".into() } } else { succeeded() };
        host.expect(&format!("{agent} off of node2 with quorum"), how);
    }
    assert_eq!(host.signs, [SignOfLife::Outlived { method: "m1".into() }]);
    assert_eq!(host.reported(), [confirmed(2, 1, "m2")]);
}

#[test]
fn a_victim_in_the_ring_is_fenced_as_soon_as_it_has_left_it() {
    let mut host = Host::new();
    host.list_work(&[in_ring(&[&[("a", "reboot")]])]);
    host.expect("a off of node2 with quorum", succeeded());
    host.wait(Duration::from_secs(12));
    assert_eq!(host.reported(), []);
    host.list_work(&[work(2, 1, &[&[("a", "reboot")]])]);
    assert_eq!(host.reported(), [confirmed_and_on(2, 1, "m1", &[0])]);
}

#[test]
fn only_a_victim_that_answers_spares_the_default_wait_of_ipmi() {
    for (how, written, waits) in [
        (RunEnd::FoundAnswering, None, Some("0")),
        (RunEnd::FoundAnswering, Some("9"), Some("9")),
        (succeeded(), None, None),
    ] {
        let mut host = Host::new();
        let mut work = FenceWork { may_be_off: true, ..work(2, 1, &[&[("fence_ipmilan", "off")]]) };
        work.methods[0].devices[0].arguments.extend(written.map(|wait| ("power-wait".into(), wait.into())));
        host.list_work(&[work]);
        host.expect("fence_ipmilan status of node2", how);
        let last = host.runs[0].arguments.iter().rfind(|(key, _)| key.starts_with("power"));
        assert_eq!(last.map(|(_, wait)| wait.as_str()), waits);
        assert_eq!(host.runs[0].silence.as_ref().unwrap().unseen_wait.is_zero(), waits != Some("0"));
    }
}

#[test]
fn a_crash_kernel_gets_its_time_and_no_device_follows_it() {
    let mut host = Host::new();
    let mut work = FenceWork { may_be_off: true, ..work(2, 1, &[&[("fence_kdump", "reboot"), ("bmc", "reboot")]]) };
    work.methods[0].devices[0].arguments.push(("timeout".into(), "600".into()));
    host.list_work(&[work]);
    assert!(host.runs[0].within > Duration::from_secs(600) && host.runs[0].silence.is_none());
    host.expect("fence_kdump off of node2 with quorum", succeeded());
    assert_eq!((host.reported(), host.runs.len()), (vec![confirmed(2, 1, "m1")], 0));
}

#[test]
fn two_crash_kernels_are_awaited_in_turn_because_they_send_to_one_port() {
    let mut host = Host::new();
    let mut other = work(3, 1, &[&[("other", "")]]);
    other.devices.get_mut("other").unwrap().agent = "fence_kdump".into();
    host.list_work(&[work(2, 1, &[&[("fence_kdump", "")]]), other]);
    assert_eq!(host.runs.len(), 1);
    host.expect("fence_kdump off of node2 with quorum", succeeded());
    host.expect("fence_kdump off of node3 with quorum", succeeded());
}

#[test]
fn a_member_that_only_asks_passes_over_agents_without_status() {
    let mut host = Host::new();
    let work = work(2, 1, &[&[("fence_kdump", "")], &[("fence_heuristics_ping", ""), ("bmc", "off")]]);
    host.list_work(&[FenceWork { only_ask: true, ..work }]);
    host.expect("bmc status of node2", RunEnd::FoundAnswering);
    host.wait(Duration::from_secs(2));
    host.expect("bmc status of node2", RunEnd::FoundOff);
    assert_eq!(host.reported(), [confirmed(2, 1, "m2")]);
}

#[test]
fn an_unknown_agent_is_no_problem_if_its_metadata_has_no_status() {
    let mut host = Host::new();
    host.step(device_order(&["mine"], None));
    for _ in 0..3 {
        host.wait(Duration::from_secs(5));
        host.expect("mine status of node2 with quorum", failed());
    }
    let output = "<resource-agent><actions><action name='off'/></actions></resource-agent>".to_owned();
    host.expect("mine metadata of node2", RunEnd::Succeeded { output });
    assert!(matches!(&host.devices[..], [first, last] if first[0].is_unconfirmed && last.is_empty()));
}

#[test]
fn the_status_of_sbd_is_no_proof() {
    let mut host = Host::new();
    host.list_work(&[FenceWork { may_be_off: true, ..work(2, 1, &[&[("fence_sbd", "off")]]) }]);
    host.expect("fence_sbd reboot of node2 with quorum", succeeded());
    assert_eq!(host.reported(), [confirmed(2, 1, "m1")]);
}

#[test]
fn a_device_that_is_only_read_gets_its_full_time_once_the_other_methods_have_had_their_turn() {
    let mut host = Host::new();
    host.list_work(&[FenceWork { only_ask: true, ..work(2, 1, &[&[("bmc", "off")], &[("pdu", "off")]]) }]);
    for (agent, seconds, pause) in [("bmc", 5, 0), ("pdu", 60, 5), ("bmc", 60, 0)] {
        assert_eq!(host.runs[0].within, Duration::from_secs(seconds));
        host.expect(&format!("{agent} status of node2"), failed());
        host.wait(Duration::from_secs(pause));
    }
}

#[test]
fn on_from_one_supply_lets_an_unverified_method_switch_the_others_but_off_does_not() {
    for first in [succeeded(), RunEnd::FoundOff] {
        let mut host = Host::new();
        let mut work = work(2, 1, &[&[("psu1", "reboot"), ("psu2", "reboot")]]);
        work.checks.unverified.insert(0);
        work.checks.was_on = true;
        host.list_work(&[work]);
        host.expect("psu1 status of node2", first.clone());
        if first == RunEnd::FoundOff {
            host.expect("psu2 status of node2", failed());
            assert!(host.runs.is_empty() && matches!(host.reported()[..], [(2, 1, FenceOutcome::Failed { .. })]));
        } else {
            host.expect("psu1 off of node2 with quorum", succeeded());
            host.expect("psu2 status of node2", failed());
            host.expect("psu2 off of node2 with quorum", succeeded());
            assert_eq!(host.reported(), [confirmed_and_on(2, 1, "m1", &[0, 1])]);
        }
    }
}

#[test]
fn a_supply_that_was_off_already_is_not_switched_on_with_the_other_one() {
    let mut host = Host::new();
    let mut work = FenceWork { may_be_off: true, ..work(2, 1, &[&[("psu1", "reboot"), ("psu2", "reboot")]]) };
    host.list_work(std::slice::from_ref(&work));
    host.expect("psu1 status of node2", succeeded());
    work.checks.was_on = true;
    host.list_work(&[work]);
    host.expect("psu1 off of node2 with quorum", succeeded());
    host.expect("psu2 status of node2", RunEnd::FoundOff);
    assert_eq!(host.reported(), [confirmed_and_on(2, 1, "m1", &[0])]);
}
