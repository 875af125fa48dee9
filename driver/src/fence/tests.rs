mod proof;
mod rounds;

use super::*;
use crate::Moment;
use belay_config::model::{Device, FenceDevice, Method};
use belay_engine::work::{DeviceOrder, DeviceTarget};
use belay_proto::entry::{DeviceProblem, FenceOutcome, Presence, SignOfLife};
use belay_proto::fence_fault::{DeviceFault, MethodFault};
use proptest::prelude::*;
use std::collections::BTreeSet;

/// A driver whose clock, runs and work the test controls.
struct Host {
    driver: FenceDriver,
    now: Moment,
    /// The agents that run, in order.
    runs: Vec<Run>,
    stopped: Vec<RunId>,
    reports: Vec<(u32, u32, FenceOutcome)>,
    signs: Vec<SignOfLife>,
    told: Vec<String>,
    /// The problems of each report about the devices.
    devices: Vec<Vec<DeviceProblem>>,
}

impl Host {
    fn new() -> Self {
        let driver = FenceDriver::new(Settings::default());
        let (runs, stopped, reports, told) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        Self { driver, now: Moment(7_000), runs, stopped, reports, signs: Vec::new(), told, devices: Vec::new() }
    }

    fn step(&mut self, event: FenceEvent) {
        for action in self.driver.step(self.now, event) {
            match action {
                FenceAction::Run(run) => self.runs.push(run),
                FenceAction::Stop(run) => self.stopped.push(run),
                FenceAction::Report(EntryPayload::FenceOutcome { victim, attempt, outcome }) => {
                    self.reports.push((victim.0, attempt, outcome));
                }
                FenceAction::Report(EntryPayload::DevicesChecked { problems, .. }) => self.devices.push(problems),
                FenceAction::Report(EntryPayload::SignOfLife { sign, .. }) => self.signs.push(sign),
                FenceAction::Report(other) => panic!("{other:?}"),
                FenceAction::Log { text, .. } => self.told.push(text),
            }
        }
    }

    fn list_work(&mut self, works: &[FenceWork]) {
        self.step(FenceEvent::Wanted(works.iter().map(|work| (work.victim, Task::Fence(work.clone()))).collect()));
    }

    /// Lists the work of switching a victim on with these agents.
    fn list_switch_on(&mut self, victim: u32, attempt: u32, agents: &[(&str, &str)]) {
        let on = Task::SwitchOn(switch_on_work(work(victim, attempt, &[agents])));
        self.step(FenceEvent::Wanted([(NodeId(victim), on)].into()));
    }

    fn wait(&mut self, length: Duration) {
        let until = self.now + length;
        while let Some(next) = self.driver.wake_at().map(|at| at.max(self.now)).filter(|at| *at <= until) {
            self.now = next;
            self.step(FenceEvent::Woken);
            assert!(self.driver.wake_at().is_none_or(|at| at > self.now), "the driver wakes without work");
        }
        self.now = until;
    }

    /// Checks the next run, and ends it.
    fn expect(&mut self, run: &str, how: RunEnd) {
        assert!(!self.runs.is_empty(), "no run; reported: {:?}", self.reports);
        let next = self.runs.remove(0);
        assert_eq!(describe(&next), run);
        self.step(FenceEvent::Ended { run: next.id, how });
    }

    fn reported(&mut self) -> Vec<(u32, u32, FenceOutcome)> {
        std::mem::take(&mut self.reports)
    }
}

fn describe(run: &Run) -> String {
    let action = run.arguments.iter().find(|(key, _)| key == "action").map_or("", |(_, value)| value.as_str());
    let quorum = if run.needs_quorum { " with quorum" } else { "" };
    format!("{} {action} of {}{quorum}", run.agent, run.victim_name)
}

/// The work of fencing a victim with these methods, each a list of agents and their actions.
fn work(victim: u32, attempt: u32, methods: &[&[(&str, &str)]]) -> FenceWork {
    let device = |(agent, action): &(&str, &str)| Device {
        fence_device: (*agent).to_owned(),
        arguments: if action.is_empty() { Vec::new() } else { vec![("action".to_owned(), (*action).to_owned())] },
    };
    let fence_device = |(agent, _): &(&str, &str)| {
        let name = (*agent).to_owned();
        (name.clone(), FenceDevice { name: name.clone(), agent: name, arguments: Vec::new() })
    };
    FenceWork {
        victim: NodeId(victim),
        victim_name: format!("node{victim}"),
        attempt,
        may_be_off: false,
        only_ask: false,
        head_start: None,
        watchdog: None,
        checks: Default::default(),
        methods: (1..)
            .zip(methods)
            .map(|(n, devices)| Method { name: format!("m{n}"), devices: devices.iter().map(device).collect() })
            .collect(),
        devices: methods.iter().flat_map(|devices| devices.iter()).map(fence_device).collect(),
    }
}

/// The work of switching the victim on with the devices of the first method.
fn switch_on_work(work: FenceWork) -> SwitchOnWork {
    let FenceWork { victim, victim_name, attempt, mut methods, devices, .. } = work;
    SwitchOnWork { victim, victim_name, attempt, uses: methods.remove(0).devices, devices }
}

fn succeeded() -> RunEnd {
    RunEnd::Succeeded { output: String::new() }
}

fn failed() -> RunEnd {
    RunEnd::Failed { why: "it ended with exit status 1".into(), fault: Some(DeviceFault::Other) }
}

fn metadata_with_default(default: &str) -> RunEnd {
    let output = format!(
        "<resource-agent><parameters><parameter name=\"action\"><content default=\"{default}\"/></parameter>\
         </parameters></resource-agent>"
    );
    RunEnd::Succeeded { output }
}

fn confirmed(victim: u32, attempt: u32, method: &str) -> (u32, u32, FenceOutcome) {
    confirmed_and_on(victim, attempt, method, &[])
}

/// Fencing confirmed, with these devices to switch the victim on again.
fn confirmed_and_on(victim: u32, attempt: u32, method: &str, on: &[u32]) -> (u32, u32, FenceOutcome) {
    (victim, attempt, FenceOutcome::Confirmed { method: method.to_owned(), switch_on: on.to_vec() })
}

/// The order to check these devices, each for its own host.
fn device_order(agents: &[&str], reported: Option<Vec<DeviceProblem>>) -> FenceEvent {
    let target = |(node, agent): (u32, &&str)| DeviceTarget {
        node: NodeId(node),
        flaw: None,
        addresses: Vec::new(),
        name: format!("node{node}"),
        device: Device { fence_device: (*agent).to_owned(), arguments: vec![("action".into(), "reboot".into())] },
        fence_device: FenceDevice { name: (*agent).to_owned(), agent: (*agent).to_owned(), arguments: Vec::new() },
    };
    let targets = (2..).zip(agents).map(target).collect();
    FenceEvent::Devices(Some(DeviceOrder { targets, reported, ..DeviceOrder::default() }.into()))
}

#[test]
fn a_fence_device_that_fails_three_times_is_reported_until_the_state_has_it() {
    let mut host = Host::new();
    host.step(device_order(&["good", "bad", "other"], None));
    assert!(host.runs.is_empty(), "the members begin one after the other");
    host.wait(Duration::from_secs(3));
    host.expect("good status of node2 with quorum", succeeded());
    for _ in 0..3 {
        host.expect("bad status of node3 with quorum", failed());
        host.wait(Duration::from_secs(5));
    }
    host.expect("bad metadata of node3", metadata_with_default("reboot"));
    host.expect("other status of node4 with quorum", RunEnd::FoundOff);
    host.wait(Duration::from_secs(5));
    let problem = |node, device: &str, says_off: bool, reason: &str| {
        let (device, reason) = (device.to_owned(), reason.to_owned());
        DeviceProblem {
            port: Some(0),
            node: NodeId(node),
            device,
            says_off,
            off_during: None,
            fault: (!says_off).then_some(DeviceFault::Other),
            reason,
            is_unconfirmed: false,
        }
    };
    let problems = vec![
        problem(3, "bad", false, "it ended with exit status 1"),
        problem(4, "other", true, "it says that the host is off"),
    ];
    assert_eq!(host.devices.remove(0), [DeviceProblem { is_unconfirmed: true, ..problems[0].clone() }]);
    assert_eq!(host.devices, [problems.clone(), problems.clone()], "the first report may have been lost");
    host.step(device_order(&["good", "bad", "other"], Some(problems)));
    host.wait(Duration::from_secs(250));
    assert!(host.runs.is_empty() && host.devices.len() == 2);
    host.wait(Duration::from_secs(60));
    host.expect("good status of node2 with quorum", succeeded());
}

const PRESENCE: Presence = Presence { since: belay_proto::Timestamp(7), version: 1 };

fn with_node2_as_member(agents: &[&str]) -> FenceEvent {
    let FenceEvent::Devices(Some(order)) = device_order(agents, None) else { unreachable!() };
    let (members, missed_within) = ([(NodeId(2), PRESENCE)].into(), belay_proto::Span::seconds(13));
    FenceEvent::Devices(Some(DeviceOrder { members, missed_within, ..(*order).clone() }.into()))
}

#[test]
fn off_about_a_member_is_reported_as_soon_as_it_lasts_longer_than_corosync_needs() {
    for (again, reported) in [(RunEnd::FoundOff, vec![Some(PRESENCE)]), (succeeded(), vec![])] {
        let mut host = Host::new();
        host.step(with_node2_as_member(&["a", "slow"]));
        host.wait(Duration::from_secs(3));
        host.expect("a status of node2 with quorum", RunEnd::FoundOff);
        host.wait(Duration::from_secs(12));
        assert!(host.runs.is_empty() && host.devices.is_empty());
        host.wait(Duration::from_secs(1));
        host.expect("a status of node2 with quorum", again);
        assert_eq!(Vec::from_iter(host.devices.iter().flatten().map(|it| it.off_during)), reported);
    }
}

#[test]
fn the_device_of_a_host_that_was_off_is_asked_when_that_host_joins() {
    let mut host = Host::new();
    host.step(device_order(&["a"], None));
    host.wait(Duration::from_secs(3));
    host.expect("a status of node2 with quorum", RunEnd::FoundOff);
    host.step(device_order(&["a"], host.devices.first().cloned()));
    host.wait(Duration::from_secs(60));
    assert!(host.runs.is_empty());
    host.step(with_node2_as_member(&["a"]));
    host.wait(Duration::from_secs(3));
    host.expect("a status of node2 with quorum", succeeded());
}

#[test]
fn no_fence_device_is_checked_while_a_host_is_fenced() {
    let mut host = Host::new();
    host.step(device_order(&["a"], None));
    host.wait(Duration::from_secs(3));
    let check = host.runs.remove(0);
    host.step(FenceEvent::Devices(None));
    host.list_work(&[work(2, 1, &[&[("a", "off")]])]);
    assert_eq!((host.stopped.as_slice(), host.runs.len()), ([check.id].as_slice(), 0), "one session at a time");
    host.step(FenceEvent::Ended { run: check.id, how: RunEnd::Cancelled });
    host.expect("a off of node2 with quorum", succeeded());
    assert_eq!(host.reported(), [confirmed(2, 1, "m1")]);
}

#[test]
fn a_device_that_fails_ends_its_method_and_the_first_whose_devices_all_succeed_ends_the_attempt() {
    let mut host = Host::new();
    host.list_work(&[work(2, 1, &[&[("a", "off"), ("b", "off")], &[("c", "off"), ("d", "off")], &[("e", "off")]])]);
    host.expect("a off of node2 with quorum", succeeded());
    host.expect("b off of node2 with quorum", failed());
    host.expect("c off of node2 with quorum", succeeded());
    host.expect("d off of node2 with quorum", succeeded());
    assert_eq!(host.reported(), [confirmed(2, 1, "m2")]);
    assert!(host.runs.is_empty());
}

#[test]
fn a_failed_attempt_reports_the_error_of_each_method() {
    let mut host = Host::new();
    let mut work = work(2, 1, &[&[("a", "off")], &[], &[("gone", "off")]]);
    work.devices.remove("gone");
    host.list_work(&[work]);
    host.expect("a off of node2 with quorum", failed());
    let reports = host.reported();
    let [(2, 1, FenceOutcome::Failed { reason, faults })] = reports.as_slice() else { panic!("{reports:?}") };
    assert!(
        matches!(faults[..], [MethodFault::Device { .. }, MethodFault::Unusable { .. }, MethodFault::Unusable { .. }]),
        "{faults:?}"
    );
    let whys = [
        "method m1: device a (a): it ended with exit status 1",
        "method m2: it names no device",
        "method m3: device gone (no agent): there is no fencedevice",
    ];
    assert!(whys.iter().all(|why| reason.contains(why)), "{reason}");
}

#[test]
fn a_member_that_only_asks_repeats_that_until_all_devices_of_a_method_say_off() {
    let mut host = Host::new();
    host.list_work(&[FenceWork { only_ask: true, ..work(2, 1, &[&[("psu1", "reboot"), ("psu2", "reboot")]]) }]);
    host.expect("psu1 status of node2", RunEnd::FoundOff);
    host.expect("psu2 status of node2", succeeded());
    assert!(host.runs.is_empty() && host.reported().is_empty());
    host.wait(Duration::from_secs(2));
    host.expect("psu1 status of node2", RunEnd::FoundOff);
    host.expect("psu2 status of node2", RunEnd::FoundOff);
    assert_eq!(host.reported(), [confirmed_and_on(2, 1, "m1", &[0, 1])]);
}

#[test]
fn off_on_all_devices_confirms_a_power_cycle_and_on_is_separate_work() {
    let mut host = Host::new();
    host.list_work(&[work(2, 1, &[&[("psu1", ""), ("out", "off"), ("psu2", "reboot")]])]);
    host.expect("psu1 metadata of node2", metadata_with_default("reboot"));
    host.expect("psu1 off of node2 with quorum", succeeded());
    host.expect("out off of node2 with quorum", succeeded());
    assert!(host.reported().is_empty());
    host.expect("psu2 off of node2 with quorum", succeeded());
    assert_eq!(
        host.reported(),
        [confirmed_and_on(2, 1, "m1", &[0, 2])],
        "a device whose action is off is not switched on"
    );
    host.list_work(&[]);
    assert!(host.runs.is_empty(), "{:?}", host.runs);
}

#[test]
fn devices_that_only_switch_on_run_after_the_confirmation_and_cannot_undo_it() {
    let mut host = Host::new();
    host.list_work(&[work(2, 1, &[&[("psu1", "off"), ("psu2", "off"), ("psu1", "on"), ("psu2", "on")]])]);
    host.expect("psu1 off of node2 with quorum", succeeded());
    host.expect("psu2 off of node2 with quorum", succeeded());
    assert_eq!(host.reported(), [confirmed_and_on(2, 1, "m1", &[2, 3])]);
    assert!(host.runs.is_empty(), "{:?}", host.runs);
}

#[test]
fn a_failed_device_does_not_keep_the_next_from_switching_on() {
    let mut host = Host::new();
    host.list_switch_on(2, 4, &[("psu1", "reboot"), ("psu2", "")]);
    host.expect("psu1 on of node2", failed());
    assert!(host.reported().is_empty());
    host.expect("psu2 on of node2", succeeded());
    let reason = "device psu1 (psu1): it ended with exit status 1".to_owned();
    assert_eq!(host.reported(), [(2, 4, FenceOutcome::StaysOff { reason })]);
    host.list_switch_on(2, 5, &[("psu1", "reboot"), ("psu2", "")]);
    host.expect("psu1 on of node2", succeeded());
    host.expect("psu2 on of node2", succeeded());
    assert_eq!(host.reported(), [(2, 5, FenceOutcome::SwitchedOn)]);
}

#[test]
fn a_host_tries_all_devices_of_its_storage_and_each_only_with_quorum() {
    let mut host = Host::new();
    let unfence = |attempt| {
        let work = switch_on_work(work(1, attempt, &[&[("san1", "on"), ("san2", "on")]]));
        FenceEvent::Wanted([(NodeId(1), Task::Unfence(work))].into())
    };
    host.step(unfence(7));
    host.expect("san1 on of node1 with quorum", RunEnd::NotQuorate);
    assert!(host.runs.is_empty() && host.reported().is_empty());
    host.wait(Duration::from_millis(100));
    host.expect("san1 on of node1 with quorum", failed());
    host.expect("san2 on of node1 with quorum", succeeded());
    let reason = "device san1 (san1): it ended with exit status 1".to_owned();
    assert_eq!(host.reported(), [(1, 7, FenceOutcome::StaysOff { reason })]);
    host.step(unfence(8));
    host.expect("san1 on of node1 with quorum", succeeded());
    host.expect("san2 on of node1 with quorum", succeeded());
    assert_eq!(host.reported(), [(1, 8, FenceOutcome::SwitchedOn)]);
    // It waits for quorum, and the cluster no longer asks for it.
    host.step(unfence(9));
    host.expect("san1 on of node1 with quorum", RunEnd::NotQuorate);
    host.step(FenceEvent::Wanted(Wanted::new()));
    host.wait(Duration::from_secs(1));
    assert!(host.runs.is_empty() && host.reported().is_empty());
}

#[test]
fn a_victim_that_is_lost_again_is_not_fenced_before_the_agent_that_switches_it_on_has_ended() {
    let mut host = Host::new();
    host.list_switch_on(2, 2, &[("psu1", ""), ("psu2", "")]);
    host.list_work(&[work(2, 3, &[&[("psu1", "off")]])]);
    assert_eq!((host.stopped.len(), host.runs.len()), (1, 1), "the agent is stopped once");
    host.expect("psu1 on of node2", RunEnd::Cancelled);
    host.expect("psu1 off of node2 with quorum", succeeded());
    assert_eq!(host.reported(), [confirmed(2, 3, "m1")]);
}

#[test]
fn a_device_of_a_failed_method_is_not_switched_on_again() {
    let mut host = Host::new();
    host.list_work(&[work(2, 1, &[&[("psu1", "reboot"), ("psu2", "reboot")], &[("switch", "off")]])]);
    host.expect("psu1 off of node2 with quorum", succeeded());
    host.expect("psu2 off of node2 with quorum", failed());
    host.expect("switch off of node2 with quorum", succeeded());
    assert_eq!(host.reported(), [confirmed(2, 1, "m2")]);
    assert!(host.runs.is_empty(), "{:?}", host.runs);
}

#[test]
fn metadata_is_read_once_per_agent_and_an_agent_without_metadata_runs_as_configured() {
    let mut host = Host::new();
    host.list_work(&[work(2, 1, &[&[("a", "")]]), work(3, 1, &[&[("a", "")]]), work(4, 1, &[&[("b", "")]])]);
    assert_eq!(host.runs.len(), 2, "{:?}", host.runs);
    host.expect("a metadata of node2", metadata_with_default("off"));
    host.expect("b metadata of node4", failed());
    host.expect("a  of node2 with quorum", succeeded());
    host.expect("b  of node4 with quorum", succeeded());
    host.expect("a  of node3 with quorum", succeeded());
    assert_eq!(host.reported(), [confirmed(2, 1, "m1"), confirmed(4, 1, "m1"), confirmed(3, 1, "m1")]);
}

#[test]
fn an_attempt_reads_the_metadata_itself_when_the_attempt_it_waits_for_is_cancelled() {
    let mut host = Host::new();
    let (two, three) = (work(2, 1, &[&[("a", "")]]), work(3, 1, &[&[("a", "")]]));
    host.list_work(&[two, three.clone()]);
    host.list_work(&[three]);
    host.expect("a metadata of node2", RunEnd::Cancelled);
    host.expect("a metadata of node3", metadata_with_default("off"));
    host.expect("a  of node3 with quorum", succeeded());
    assert_eq!(host.reported(), [confirmed(3, 1, "m1")]);
}

#[test]
fn without_quorum_an_attempt_waits_and_logs_this_once() {
    let mut host = Host::new();
    host.list_work(&[work(2, 1, &[&[("a", "off")]])]);
    for _ in 0..5 {
        host.expect("a off of node2 with quorum", RunEnd::NotQuorate);
        assert!(host.runs.is_empty());
        host.wait(Duration::from_millis(100));
    }
    assert_eq!(host.told, ["fencing node2 waits for quorum"]);
    host.expect("a off of node2 with quorum", succeeded());
    assert_eq!(host.reported(), [confirmed(2, 1, "m1")]);
}

#[test]
fn an_attempt_that_waits_for_quorum_can_be_cancelled_at_once() {
    let mut host = Host::new();
    host.list_work(&[work(2, 1, &[&[("a", "off")]])]);
    host.expect("a off of node2 with quorum", RunEnd::NotQuorate);
    host.list_work(&[]);
    host.wait(Duration::from_secs(60));
    assert!(host.runs.is_empty() && host.reported().is_empty());
}

#[test]
fn the_next_attempt_begins_when_the_agent_of_the_last_has_ended() {
    let mut host = Host::new();
    host.list_work(&[work(2, 1, &[&[("a", "off")]])]);
    host.list_work(&[work(2, 2, &[&[("b", "off")]])]);
    host.list_work(&[work(2, 3, &[&[("c", "off")]])]);
    assert_eq!((host.stopped.len(), host.runs.len()), (1, 1), "the agent is stopped once");
    host.expect("a off of node2 with quorum", RunEnd::Cancelled);
    host.expect("c off of node2 with quorum", succeeded());
    assert_eq!(host.reported(), [confirmed(2, 3, "m1")]);
}

#[test]
fn an_agent_that_succeeds_before_it_is_stopped_confirms_the_fencing() {
    let mut host = Host::new();
    host.list_work(&[work(2, 1, &[&[("a", "off"), ("b", "off")]])]);
    host.list_work(&[]);
    host.expect("a off of node2 with quorum", succeeded());
    assert!(host.runs.is_empty(), "no new run begins");
    host.list_work(&[work(2, 2, &[&[("a", "off")]])]);
    host.list_work(&[]);
    host.expect("a off of node2 with quorum", succeeded());
    assert_eq!(host.reported(), [confirmed(2, 2, "m1")]);
}

#[test]
fn an_outcome_is_reported_again_while_its_work_is_listed() {
    let mut host = Host::new();
    let work = work(2, 1, &[&[("a", "off")]]);
    host.list_work(std::slice::from_ref(&work));
    host.expect("a off of node2 with quorum", succeeded());
    assert_eq!(host.reported().len(), 1);
    host.wait(Duration::from_secs(16));
    assert_eq!(host.reported().len(), 3);
    host.list_work(&[]);
    host.wait(Duration::from_secs(60));
    assert!(host.reported().is_empty() && host.driver.wake_at().is_none());
}

#[test]
fn the_debug_text_of_a_run_hides_its_arguments() {
    let mut host = Host::new();
    let mut work = work(2, 1, &[&[("a", "off")]]);
    work.devices.get_mut("a").unwrap().arguments = vec![("passwd".to_owned(), "hunter2".to_owned())];
    host.list_work(&[work]);
    let run = &host.runs[0];
    assert!(
        belay_config::fence_call::text(&run.arguments).contains("passwd=hunter2")
            && !format!("{run:?}").contains("hunter2")
    );
}

#[derive(Clone, Debug)]
enum Any {
    Want(Vec<(u32, u32, u8)>),
    End(u8, u8),
    Wait(u16),
}

fn any_event() -> impl Strategy<Value = Any> {
    prop_oneof![
        prop::collection::vec((2u32..4, 1u32..4, 0u8..4), 0..3).prop_map(Any::Want),
        (0u8..4, 0u8..6).prop_map(|(run, how)| Any::End(run, how)),
        (0u8..4, 0u8..6).prop_map(|(run, how)| Any::End(run, how)),
        (0u16..12_000).prop_map(Any::Wait),
    ]
}

fn any_methods(kind: u8) -> &'static [&'static [(&'static str, &'static str)]] {
    match kind {
        0 => &[&[("a", "off")]],
        1 => &[&[("d", ""), ("b", "")], &[("c", "off")]],
        2 => &[&[("e", "reboot"), ("f", "off")]],
        _ => &[],
    }
}

proptest! {
    /// The driver runs one agent per victim at a time, asks for quorum before each run that may switch a host off, and
    /// confirms only if all devices of the method succeeded.
    #[test]
    fn any_order_of_events_confirms_only_successful_fencing(events in prop::collection::vec(any_event(), 0..60)) {
        let mut host = Host::new();
        let mut successes: BTreeSet<(u32, u32, String, String)> = BTreeSet::new();
        for event in events {
            match event {
                Any::Want(list) => {
                    let task = |(victim, attempt, kind): &(u32, u32, u8)| {
                        let work = work(*victim, *attempt, any_methods(*kind));
                        let on = *attempt == 2 && !work.methods.is_empty();
                        let task = if on { Task::SwitchOn(switch_on_work(work)) } else { Task::Fence(work) };
                        (NodeId(*victim), task)
                    };
                    host.step(FenceEvent::Wanted(list.iter().map(task).collect()));
                }
                Any::End(run, how) if !host.runs.is_empty() => {
                    let run = host.runs.remove(usize::from(run) % host.runs.len());
                    let stopped = host.stopped.contains(&run.id);
                    let how = match how {
                        0 => metadata_with_default("reboot"),
                        1 => failed(),
                        2 if run.needs_quorum => RunEnd::NotQuorate,
                        3 if stopped => RunEnd::Cancelled,
                        _ => succeeded(),
                    };
                    if let (Purpose::Fence { method, device }, RunEnd::Succeeded { .. }) = (run.purpose, &how) {
                        successes.insert((run.victim.0, run.attempt, method, device));
                    }
                    host.step(FenceEvent::Ended { run: run.id, how });
                }
                Any::End(..) => {}
                Any::Wait(millis) => host.wait(Duration::from_millis(millis.into())),
            }
            let mut busy: Vec<NodeId> = host.runs.iter().map(|run| run.victim).collect();
            busy.sort();
            busy.dedup();
            prop_assert_eq!(busy.len(), host.runs.len(), "two agents on one victim");
            for run in &host.runs {
                prop_assert_eq!(run.needs_quorum, matches!(run.purpose, Purpose::Fence { .. }));
            }
            for (victim, attempt, outcome) in host.reported() {
                let FenceOutcome::Confirmed { method, .. } = outcome else { continue };
                let worked = |device: &str| successes.contains(&(victim, attempt, method.clone(), device.to_owned()));
                let all: &[&[&str]] = if method == "m1" { &[&["a"], &["d", "b"], &["e", "f"]] } else { &[&["c"]] };
                prop_assert!(all.iter().any(|devices| devices.iter().all(|device| worked(device))), "{successes:?}");
            }
        }
    }
}

#[test]
fn a_device_of_several_victims_gets_one_agent_at_a_time() {
    let mut host = Host::new();
    let pdu: &[(&str, &str)] = &[("pdu", "off")];
    host.list_work(&[work(2, 1, &[pdu]), work(3, 1, &[pdu]), work(4, 1, &[pdu]), work(5, 1, &[&[("bmc", "off")]])]);
    assert_eq!(
        host.runs.iter().map(describe).collect::<Vec<_>>(),
        ["pdu off of node2 with quorum", "bmc off of node5 with quorum"]
    );
    // A victim that waits for the device returns, and another one gets its turn.
    host.list_work(&[work(2, 1, &[pdu]), work(4, 1, &[pdu]), work(5, 1, &[&[("bmc", "off")]])]);
    host.expect("pdu off of node2 with quorum", succeeded());
    host.expect("bmc off of node5 with quorum", succeeded());
    host.expect("pdu off of node4 with quorum", succeeded());
    assert_eq!(host.reported(), [confirmed(2, 1, "m1"), confirmed(5, 1, "m1"), confirmed(4, 1, "m1")]);
}

/// The work for a victim whose watchdog must have reset it 7 s after the attempt begins.
fn with_watchdog(methods: &[&[(&str, &str)]]) -> FenceWork {
    FenceWork { watchdog: Some(belay_proto::Span::seconds(7)), ..work(2, 1, methods) }
}

#[test]
fn a_victim_with_a_watchdog_is_down_when_that_must_have_reset_it_and_not_before() {
    let mut host = Host::new();
    host.list_work(&[with_watchdog(&[])]);
    host.wait(Duration::from_millis(6999));
    assert!(host.runs.is_empty() && host.reported().is_empty());
    host.wait(Duration::from_millis(1));
    assert_eq!(host.reported(), [(2, 1, FenceOutcome::WatchdogFired)]);
}

#[test]
fn the_time_of_the_watchdog_counts_while_devices_fail_and_hang() {
    let mut host = Host::new();
    host.list_work(&[with_watchdog(&[&[("a", "off")], &[("b", "off")]])]);
    host.wait(Duration::from_secs(2));
    host.expect("a off of node2 with quorum", failed());
    host.wait(Duration::from_secs(5));
    let hangs = host.runs.remove(0).id;
    assert_eq!(host.stopped, [hangs]);
    assert_eq!(host.reported(), [], "the agent still runs");
    host.step(FenceEvent::Ended { run: hangs, how: RunEnd::Cancelled });
    assert_eq!(host.reported(), [(2, 1, FenceOutcome::WatchdogFired)]);
    // A device that answers in time needs no watchdog.
    let mut host = Host::new();
    host.list_work(&[with_watchdog(&[&[("a", "off")]])]);
    host.expect("a off of node2 with quorum", succeeded());
    host.wait(Duration::from_secs(8));
    assert_eq!(host.reported().first(), Some(&confirmed(2, 1, "m1")));
}

#[test]
fn a_victim_that_is_to_survive_is_switched_off_after_its_head_start_unless_it_is_off_already() {
    let yields = FenceWork {
        may_be_off: true,
        head_start: Some(belay_proto::Span::seconds(5)),
        ..work(2, 1, &[&[("psu1", "off"), ("psu2", "off")]])
    };
    let mut host = Host::new();
    host.list_work(std::slice::from_ref(&yields));
    host.expect("psu1 status of node2", RunEnd::FoundOff);
    host.expect("psu2 status of node2", RunEnd::FoundOff);
    assert_eq!(host.reported(), [(2, 1, FenceOutcome::FoundOff { method: "m1".into() })]);

    let mut host = Host::new();
    host.list_work(std::slice::from_ref(&yields));
    host.expect("psu1 status of node2", succeeded());
    assert_eq!(host.signs, [SignOfLife::PoweredOn { device: "psu1".into() }]);
    host.wait(Duration::from_millis(4999));
    assert!(host.runs.is_empty() && host.reported().is_empty());
    host.wait(Duration::from_millis(1));
    host.expect("psu1 off of node2 with quorum", succeeded());
    host.expect("psu2 status of node2", succeeded());
    host.expect("psu2 off of node2 with quorum", succeeded());
    assert_eq!(host.reported(), [confirmed(2, 1, "m1")]);

    // It comes back in the meantime.
    let mut host = Host::new();
    host.list_work(&[yields]);
    host.expect("psu1 status of node2", succeeded());
    host.list_work(&[]);
    host.wait(Duration::from_secs(60));
    assert!(host.runs.is_empty() && host.reported().is_empty());
}
