//! Tests of notifications, with events from the real engine.

mod failovers;
mod services;

use super::message::{Kind, Notification};
use super::watch::Notifier;
use belay_engine::state::State;
use belay_engine::what_if::{Played, SimulatedEvent, WhatIf};
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::control::{Phase, Status};
use belay_proto::history::{EventId, EventKind, EventName, HistoryEvent, Severity};
use belay_proto::{ClusterRequest, NodeId, Span, Timestamp};
use jiff::tz::TimeZone;
use std::collections::BTreeSet;

/// Five hosts with ten VMs.
fn cluster() -> WhatIf {
    cluster_with(&(0..10).map(|vm| format!("<vm name='vm{vm}'/>")).collect::<String>())
}

/// Five hosts with these contents of `rm`. The last host has no fence device.
fn cluster_with(rm: &str) -> WhatIf {
    let host = |id: u32| {
        let method = format!("<fence><method name='1'><device name='bmc' port='{id}'/></method></fence>");
        format!("<clusternode name='node{id}' nodeid='{id}'>{}</clusternode>", if id < 5 { &method } else { "" })
    };
    let hosts: String = (1..=5).map(host).collect();
    let text = format!(
        "<cluster name='alpha' config_version='1'><clusternodes>{hosts}</clusternodes><fencedevices>\
         <fencedevice name='bmc' agent='fence_x'/></fencedevices><rm>{rm}</rm></cluster>"
    );
    WhatIf::cold(&text, &BTreeSet::new()).unwrap().0
}

/// The status after these events. It omits `HostMissing`, which appears only because the simulation runs on for an
/// hour.
fn status(of: &WhatIf, me: u32, events: &[HistoryEvent]) -> Status {
    status_of(of.state(), me, events)
}

fn status_of(state: &State, me: u32, events: &[HistoryEvent]) -> Status {
    let me = NodeId(me);
    let mut alarms = state.alarms();
    alarms.retain(|alarm| !alarm.is(AlarmKind::HostMissing));
    Status {
        cluster: "alpha".to_owned(),
        config_version: 1,
        node: me,
        phase: Phase::Working,
        quorate: true,
        term: state.term(),
        index: state.index(),
        committed: state.index(),
        time: events.last().map_or(state.time(), |event| event.time),
        age_ms: 0,
        locked: false,
        disarmed: None,
        members: state.member_statuses(me),
        services: state.service_statuses(),
        quorum_device: None,
        witnesses: Vec::new(),
        rights: belay_proto::control::Rights::Read,
        forecast: None,
        alarms: alarms.iter().map(|alarm| alarm.text.clone()).collect(),
        alarm_details: alarms,
        balance: None,
        patch: None,
    }
}

fn steps(played: Played) -> Vec<HistoryEvent> {
    played.steps.into_iter().map(|step| step.event).collect()
}

fn fail(cluster: &mut WhatIf, hosts: &[u32]) -> Vec<HistoryEvent> {
    let hosts = hosts.iter().copied().map(NodeId).collect();
    steps(cluster.play(&SimulatedEvent::Fail(hosts)).unwrap())
}

/// A host with its own clock.
struct Host {
    id: u32,
    watch: Notifier,
    now: Timestamp,
}

impl Host {
    fn new(id: u32, cluster: &WhatIf) -> Self {
        let now = Timestamp(1_000_000_000);
        Self { id, watch: Notifier::new(&[], &status(cluster, id, &[]), now), now }
    }

    /// Advances the host's clock by this many seconds, and returns the notifications that it then sends.
    fn look(&mut self, seconds: u64, events: &[HistoryEvent], cluster: &WhatIf) -> Vec<Notification> {
        self.now = self.now + Span::seconds(seconds);
        self.watch.poll(events, &status(cluster, self.id, events), self.now, &TimeZone::UTC)
    }
}

/// The notifications that these hosts send, each with its sender, while they poll with the same events for this many
/// seconds.
fn all(hosts: &mut [Host], seconds: u64, events: &[HistoryEvent], cluster: &WhatIf) -> Vec<(u32, Notification)> {
    let mut messages = Vec::new();
    for step in 0..=seconds / 5 {
        for host in &mut *hosts {
            let sent = host.look(if step > 0 { 5 } else { 0 }, events, cluster);
            messages.extend(sent.into_iter().map(|message| (host.id, message)));
        }
    }
    messages
}

#[test]
fn a_message_tells_a_host_that_was_cut_off_from_one_that_was_silent() {
    for (name, words) in [
        (EventName::HostStillWrites, "node1 was cut off, and still wrote to the storage."),
        (EventName::HostIsSilent, "node1 was silent everywhere, also on the storage."),
    ] {
        let mut cluster = cluster();
        let mut hosts = [2, 3].map(|id| Host::new(id, &cluster));
        let mut events = fail(&mut cluster, &[1]);
        // The prediction has no witness, so the event of the heartbeat is added to it.
        let lost = events.iter().find(|event| event.name == Some(EventName::HostLost)).unwrap().clone();
        let id = EventId { part: u32::MAX, ..events.last().unwrap().id };
        events.push(HistoryEvent { id, name: Some(name), cause: Some(lost.id), ..lost });
        let messages = all(&mut hosts, 600, &events, &cluster);
        assert!(messages[0].1.text.contains(words), "{messages:#?}");
    }
}

#[test]
fn the_loss_of_a_host_with_its_vms_is_one_message_from_one_host() {
    let mut cluster = cluster();
    let mut hosts = [1, 2, 3, 4, 5].map(|id| Host::new(id, &cluster));
    let events = fail(&mut cluster, &[1]);
    let messages = all(&mut hosts[1..], 600, &events, &cluster);
    let [(2, message)] = messages.as_slice() else { panic!("{messages:#?}") };
    assert_eq!((message.kind, message.hosts.len(), message.services.len()), (Kind::Failed, 1, 2));
    assert_eq!(message.to_do, ["node1 stays off. To power it on, run: belay switch-on node1"]);
    insta::assert_snapshot!(message.text);

    // The host that failed returns, and becomes the one with the lowest id. All know the same events as before.
    let returned = steps(cluster.play(&SimulatedEvent::Join(NodeId(1))).unwrap());
    let past = [events, returned.clone()].concat();
    hosts[0].watch = Notifier::new(&past, &status(&cluster, 1, &past), hosts[0].now);
    let messages = all(&mut hosts, 600, &past, &cluster);
    let [(2, message)] = messages.as_slice() else { panic!("{messages:#?}") };
    assert_eq!((message.kind, message.summary.as_str()), (Kind::Back, "node1 is back"));
}

#[test]
fn if_the_host_that_has_to_send_fails_first_the_next_one_sends() {
    let mut cluster = cluster();
    let mut others = [3, 4, 5].map(|id| Host::new(id, &cluster));
    let first = fail(&mut cluster, &[1]);
    assert_eq!(all(&mut others, 10, &first, &cluster), [], "node2 has to send");
    let second = fail(&mut cluster, &[2]);
    let mut messages = all(&mut others, 0, &second, &cluster);
    // Both hosts are back soon, but have rebooted, and so know nothing of the incidents.
    for node in [1, 2] {
        let back = steps(cluster.play(&SimulatedEvent::Join(NodeId(node))).unwrap());
        messages.extend(all(&mut others, 600, &back, &cluster));
    }
    let summary = |(sender, message): &(u32, Notification)| (*sender, message.hosts.join(" "), message.kind);
    let sent: Vec<_> = messages.iter().map(summary).filter(|(.., kind)| *kind != Kind::Back).collect();
    assert_eq!(sent, [(3, "node1".to_owned(), Kind::Failed), (3, "node2".to_owned(), Kind::Failed)]);
}

#[test]
fn a_failover_that_waits_for_an_administrator_is_two_messages() {
    let mut cluster = cluster();
    let mut hosts = [Host::new(1, &cluster)];
    let lost = fail(&mut cluster, &[5]);
    let messages = all(&mut hosts, 600, &lost, &cluster);
    let [(1, message)] = messages.as_slice() else { panic!("{messages:#?}") };
    assert_eq!(message.kind, Kind::Failing);
    insta::assert_snapshot!(message.text);

    // A restart of the program loses and repeats nothing.
    let memory = serde_json::to_string(&hosts[0].watch).unwrap();
    hosts[0].watch = serde_json::from_str(&memory).unwrap();
    let confirm = SimulatedEvent::Request(ClusterRequest::confirm_off(NodeId(5)).into());
    let confirmed = [lost, steps(cluster.play(&confirm).unwrap())].concat();
    let messages = all(&mut hosts, 600, &confirmed, &cluster);
    let [(1, end)] = messages.as_slice() else { panic!("{messages:#?}") };
    assert_eq!((end.kind, end.to_do.len()), (Kind::Failed, 1));
    assert_ne!(end.id, message.id);
}

fn death(cluster: &WhatIf, number: u32) -> HistoryEvent {
    HistoryEvent {
        id: EventId { index: cluster.state().index(), part: 1000 + number },
        time: cluster.state().time(),
        kind: EventKind::Observation,
        name: Some(EventName::Died),
        severity: Severity::Warning,
        node: Some(NodeId(1)),
        service: Some("vm:vm0".parse().unwrap()),
        state: None,
        text: "died on node1: it was killed".to_owned(),
        cause: None,
    }
}

#[test]
fn a_message_that_is_held_back_leaves_before_all_hosts_have_rebooted() {
    let cluster = cluster();
    let mut hosts = [Host::new(1, &cluster)];
    assert_eq!([1, 2].map(|number| all(&mut hosts, 20, &[death(&cluster, number)], &cluster).len()), [1, 0]);
    let ([mut host], mut meanwhile) = (hosts, status(&cluster, 1, &[]));
    meanwhile.members[1].online = false;
    assert_eq!(host.watch.poll(&[], &meanwhile, host.now, &TimeZone::UTC), []);
    let messages = host.look(5, &[], &cluster);
    assert_eq!(Vec::from_iter(messages.iter().map(|it| it.summary.as_str())), ["vm:vm0 died on node1: it was killed"]);
}

#[test]
#[ignore = "slow"]
fn a_vm_that_dies_again_and_again_does_not_fill_a_mailbox() {
    let mut cluster = cluster();
    let mut host = Host::new(1, &cluster);
    let mut messages = Vec::new();
    for number in 1..=360 {
        messages.extend(host.look(10, &[death(&cluster, number)], &cluster));
        messages.extend(host.look(10, &[], &cluster));
    }
    assert_eq!(messages[0].summary, "vm:vm0 died on node1: it was killed");
    assert!((10..=13).contains(&messages.len()), "{} messages in two hours", messages.len());

    // The rate limit does not apply to a host that fails meanwhile: it is reported at once, and only once.
    let lost = fail(&mut cluster, &[2]);
    let messages = all(&mut [host], 100, &lost, &cluster);
    let [(1, message)] = messages.as_slice() else { panic!("{messages:#?}") };
    assert_eq!((message.kind, message.hosts.join(" ")), (Kind::Failed, "node2".to_owned()));
}

#[test]
fn a_problem_that_stays_is_told_once() {
    let cluster = cluster();
    let mut host = Host::new(1, &cluster);
    let mut look = |seconds: u64, alarm: Option<&str>| {
        host.now = host.now + Span::seconds(seconds);
        let alarm_details = Vec::from_iter(alarm.map(|text| AlarmKind::FenceDeviceFails.alarm(text)));
        let status = Status { alarm_details, ..status(&cluster, 1, &[]) };
        let messages = host.watch.poll(&[], &status, host.now, &TimeZone::UTC);
        messages.into_iter().map(|message| message.summary).collect::<Vec<_>>()
    };
    assert_eq!(look(0, Some("it rains")), [""; 0]);
    assert_eq!(look(60, None), [""; 0]);
    assert_eq!(look(100, Some("vm:a has been down for 10m")), [""; 0]);
    assert_eq!(look(130, Some("vm:a has been down for 12m")), ["vm:a has been down for 12m"]);
    assert_eq!(look(500, Some("vm:a has been down for 20m")), [""; 0]);
}

#[test]
fn without_quorum_each_host_sends() {
    let cluster = cluster();
    for mut host in [1, 2, 3].map(|id| Host::new(id, &cluster)) {
        let status = Status { quorate: false, ..status(&cluster, host.id, &[]) };
        let mut look = |seconds| host.watch.poll(&[], &status, host.now + Span::seconds(seconds), &TimeZone::UTC);
        assert_eq!(look(0), []);
        let sent = look(130);
        assert!(sent[0].summary.starts_with(&format!("node{} has no quorum", host.id)), "{sent:?}");
    }
}

impl Host {
    /// The notifications that the host sends while these alarms last for five minutes.
    fn sees(&mut self, cluster: &WhatIf, alarms: &[Alarm]) -> Vec<Notification> {
        let texts = alarms.iter().map(|alarm| alarm.text.clone()).collect();
        let status = Status { alarms: texts, alarm_details: alarms.to_vec(), ..status(cluster, self.id, &[]) };
        let look = |_| {
            self.now = self.now + Span::seconds(30);
            self.watch.poll(&[], &status, self.now, &TimeZone::UTC)
        };
        (0..10).flat_map(look).collect()
    }
}

fn down(vm: &str, why: &str) -> Alarm {
    AlarmKind::VmDown.alarm(format!("{vm} is down: {why}")).on(["node2"]).of([&vm.parse().unwrap()])
}

#[test]
fn an_alarm_is_the_same_while_its_name_and_subject_are() {
    let cluster = cluster();
    let mut host = Host::new(1, &cluster);
    let sent = host.sees(&cluster, &[down("vm:a", "no room")]);
    let [message] = sent.as_slice() else { panic!("{sent:#?}") };
    assert_eq!((message.hosts.join(" "), message.services.join(" ")), ("node2".to_owned(), "vm:a".to_owned()));
    assert_eq!((&message.alarms, &message.to_do), (&vec![down("vm:a", "no room")], &vec![message.summary.clone()]));
    assert!(message.text.contains("* [vm-down] vm:a is down: no room\nMore about an alarm: belay help vm-down\n"));
    assert_eq!(host.sees(&cluster, &[down("vm:a", "its disk is gone")]), []);
    let sent = host.sees(&cluster, &[down("vm:a", "no room"), down("vm:b", "no room")]);
    assert!(sent.len() == 1 && sent[0].services == ["vm:b"], "{sent:#?}");
}

#[test]
fn a_second_device_of_a_host_that_fails_later_gets_a_message_too() {
    let cluster = cluster();
    let mut host = Host::new(1, &cluster);
    let alarms = ["bmc", "pdu"].map(|device| AlarmKind::FenceDeviceFails.alarm(device).on(["node2"]));
    assert_eq!(host.sees(&cluster, &alarms[..1]).len(), 1);
    let sent = host.sees(&cluster, &alarms);
    assert!(sent.len() == 1 && sent[0].to_do == ["pdu"], "{sent:#?}");
}

#[test]
fn one_more_of_many_unprotected_vms_is_no_new_message() {
    let cluster = cluster();
    let mut host = Host::new(1, &cluster);
    let many = |count: u32| {
        let vms: Vec<_> = (0..count).map(|number| format!("vm:v{number}").parse().unwrap()).collect();
        [AlarmKind::ManyVmsUnprotected.alarm(format!("{count} VMs")).of(&vms)]
    };
    assert_eq!(host.sees(&cluster, &many(4)).len(), 1);
    assert_eq!(host.sees(&cluster, &many(5)), []);
}
