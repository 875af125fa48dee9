//! Tests how events from the real engine are grouped into failovers and notifications. The console's tests use the same
//! failovers.

use super::{Host, cluster_with, status_of, steps};
use crate::belay::notify::message::Notification;
use belay_engine::state::State;
use belay_engine::what_if::{SimulatedEvent, WhatIf};
use belay_proto::control::Status;
use belay_proto::entry::{Entry, EntryPayload, FenceOutcome, GoneReason, Observation, View, WorkOutcome};
use belay_proto::fence_fault::{DeviceFault, MethodFault};
use belay_proto::history::failover::{Failover, failovers};
use belay_proto::history::{EventId, EventKind, EventName, HistoryEvent, Severity};
use belay_proto::{ClusterRequest, NodeId, NodeMode, ServiceName, ServiceRequest, ServiceState, Span};
use jiff::tz::TimeZone;
use std::collections::BTreeMap;

/// The engine, to which the test reports what the hosts do. `db1`, `web1` and `service:web1` run on node2, `mail1` on
/// node3.
struct Scene {
    state: State,
    events: Vec<HistoryEvent>,
    sender: Host,
}

impl Scene {
    fn new() -> Self {
        let domain = |host| {
            format!(
                "<failoverdomain name='on{host}' ordered='1' nofailback='1'>\
                 <failoverdomainnode name='node{host}' priority='1'/></failoverdomain>"
            )
        };
        let cluster = cluster_with(&format!(
            "<failoverdomains>{}{}</failoverdomains><vm name='db1' domain='on2'/><vm name='web1' domain='on2'/>\
             <service name='web1' domain='on2'><ip address='10.0.0.5'/></service><vm name='mail1' domain='on3'/>",
            domain(2),
            domain(3)
        ));
        Self { state: cluster.state().clone(), events: Vec::new(), sender: Host::new(1, &cluster) }
    }

    /// A host proposes an entry, 100 ms after the last one.
    fn apply(&mut self, host: NodeId, what: EntryPayload) {
        self.events.extend(self.state.apply(&Entry::new(host, self.state.time() + Span(100), what)));
    }

    fn wait(&mut self, seconds: u64) {
        let time = self.state.time() + Span::seconds(seconds);
        self.events.extend(self.state.apply(&Entry::new(NodeId(1), time, EntryPayload::Tick)));
    }

    fn play(&mut self, event: &SimulatedEvent) {
        let mut what_if = WhatIf::of(self.state.clone()).unwrap();
        self.events.extend(steps(what_if.play(event).unwrap()));
        self.state = what_if.state().clone();
    }

    fn ask(&mut self, request: ClusterRequest) {
        let id = format!("test-{}", self.state.index()).parse().unwrap();
        self.apply(NodeId(1), EntryPayload::Request { id, by: "root".into(), request: request.into() });
    }

    /// The VMs move at once, and the events of their moves are left out.
    fn set_mode(&mut self, node: NodeId, mode: NodeMode) {
        self.ask(ClusterRequest::SetMode { node, mode, reason: <_>::default() });
        self.state = WhatIf::of(self.state.clone()).unwrap().state().clone();
    }

    /// Removes these hosts from the view, and returns the previous view.
    fn lose(&mut self, hosts: &[u32]) -> View {
        let before = self.state.view().unwrap().clone();
        let mut view = before.clone();
        view.members.retain(|member| !hosts.contains(&member.node.0));
        view.hosts.retain(|host| !hosts.contains(&host.0));
        self.apply(NodeId(1), EntryPayload::View(view));
        before
    }

    /// Completes the next attempt to fence a host, with success if `works`.
    fn fence(&mut self, host: u32, works: bool) {
        let victim = NodeId(host);
        let attempt = |state: &State| state.victims().find(|(node, _)| *node == victim).unwrap().1.attempt.clone();
        while attempt(&self.state).is_none() {
            self.wait(1);
        }
        let attempt = attempt(&self.state).unwrap();
        let outcome = match works {
            true => FenceOutcome::Confirmed { method: "1".into(), switch_on: Vec::new() },
            false => FenceOutcome::Failed {
                reason: "DeprecationWarning".into(),
                faults: vec![MethodFault::Device { device: "bmc".into(), fault: DeviceFault::Silent }],
            },
        };
        self.apply(attempt.by, EntryPayload::FenceOutcome { victim, attempt: attempt.number, outcome });
    }

    fn finish_starts(&mut self) {
        let starting = |it: &belay_proto::control::ServiceStatus| it.state == ServiceState::Starting;
        while let Some(service) = self.state.service_statuses().into_iter().find(starting) {
            let what =
                EntryPayload::Outcome { service: service.name, epoch: service.epoch, outcome: WorkOutcome::Started };
            self.apply(service.owner.unwrap(), what);
        }
    }

    fn dies(&mut self, vm: &str) {
        let service = ServiceName::vm(vm).unwrap();
        let epoch = self.state.service(&service).unwrap().epoch;
        self.apply(
            NodeId(2),
            EntryPayload::Observation { service, epoch, seen: Observation::Gone { why: GoneReason::Died } },
        );
    }

    fn status(&self) -> Status {
        status_of(&self.state, 1, &self.events)
    }

    fn failovers(&self) -> Vec<Failover> {
        failovers(&self.events, &self.status())
    }

    /// The messages of the next 100 seconds, by a host that has seen each event when it was new.
    fn messages(&mut self) -> Vec<Notification> {
        let status = Status { time: self.events[0].time, ..self.status() };
        let look = |_| {
            self.sender.now = self.sender.now + Span::seconds(5);
            self.sender.watch.poll(&self.events, &status, self.sender.now, &TimeZone::UTC)
        };
        (0..20).flat_map(look).collect()
    }
}

/// node2 hangs, and its BMC does not answer.
fn dead_bmc() -> Scene {
    let mut scene = Scene::new();
    scene.lose(&[2]);
    (0..3).for_each(|_| scene.fence(2, false));
    scene
}

fn fenced_late() -> Scene {
    let mut scene = dead_bmc();
    scene.wait(40);
    scene.fence(2, true);
    scene.finish_starts();
    scene
}

fn away_for_a_moment() -> Scene {
    let mut scene = Scene::new();
    let all = scene.lose(&[2]);
    scene.apply(NodeId(1), EntryPayload::View(all));
    scene
}

/// What `belay fence test` does with three hosts.
fn fence_tests() -> Scene {
    let mut scene = Scene::new();
    for node in [2, 3, 4].map(NodeId) {
        scene.set_mode(node, NodeMode::Maintenance);
        scene.ask(ClusterRequest::Fence { node });
        scene.fence(node.0, true);
        scene.lose(&[node.0]);
        scene.play(&SimulatedEvent::Join(node));
        scene.set_mode(node, NodeMode::Active);
    }
    scene
}

fn fenced_on_request() -> Scene {
    let mut scene = Scene::new();
    scene.ask(ClusterRequest::Fence { node: NodeId(3) });
    scene.fence(3, true);
    scene.lose(&[3]);
    scene.finish_starts();
    scene
}

fn crash_loop() -> Scene {
    let mut scene = Scene::new();
    for _ in 0..3 {
        scene.dies("web1");
        scene.finish_starts();
    }
    scene
}

fn names(failover: &Failover) -> Vec<&str> {
    failover.services.iter().map(|service| service.name.as_str()).collect()
}

const OF_NODE2: [&str; 3] = ["service:web1", "vm:db1", "vm:web1"];

#[test]
fn a_failover_has_the_vms_of_a_lost_host_while_fencing_fails() {
    let found = dead_bmc().failovers();
    let [failover] = found.as_slice() else { panic!("{found:#?}") };
    assert_eq!((names(failover), failover.ended), (OF_NODE2.to_vec(), None));
    assert!(failover.services.iter().all(|service| service.waits_for_fencing && service.since == failover.began));

    let found = fenced_late().failovers();
    let [later] = found.as_slice() else { panic!("{found:#?}") };
    assert_eq!((later.id, later.began, names(later)), (failover.id, failover.began, OF_NODE2.to_vec()));
    assert!(later.services.iter().all(|service| !service.waits_for_fencing && service.runs_on.is_some()));
    assert_eq!(later.ended, later.events.last().map(|event| event.time));
}

#[test]
fn the_message_names_the_vms_of_a_lost_host_while_fencing_fails() {
    let messages = dead_bmc().messages();
    let [message] = messages.as_slice() else { panic!("{messages:#?}") };
    assert_eq!(message.services, OF_NODE2);
    assert_eq!(message.summary, "node2 failed, and service:web1, db1 and web1 are probably down");
    let count = |words| message.text.matches(words).count();
    assert_eq!(["does not answer", "belay ack-fence node2", "Deprecation"].map(count), [1, 1, 0], "{}", message.text);
    assert!(message.text.contains("waiting for failover: 3 (service:web1, db1, web1)."), "{}", message.text);
}

#[test]
fn a_host_that_is_back_at_once_does_not_tell_of_its_own_failure() {
    let mut scene = Scene::new();
    let mut view = scene.state.view().unwrap().clone();
    let mut without = view.clone();
    without.members.remove(0);
    without.hosts.remove(0);
    scene.play(&SimulatedEvent::Request(
        ServiceRequest::Migrate { service: ServiceName::vm("db1").unwrap(), target: NodeId(1) }.into(),
    ));
    scene.events.clear();
    scene.apply(NodeId(2), EntryPayload::View(without));
    scene.fence(1, true);
    scene.finish_starts();
    view.members[0].boot = "another".parse().unwrap();
    view.members[0].incarnation.0 += 1;
    scene.apply(NodeId(2), EntryPayload::View(view));
    assert_eq!(names(&scene.failovers()[0]), ["vm:db1"]);
    assert_eq!(scene.messages(), []);
}

#[test]
fn fence_tests_are_no_failover_and_get_no_message() {
    let mut scene = fence_tests();
    assert_eq!(scene.status().members.iter().filter(|member| member.fenced.is_some()).count(), 3);
    assert_eq!(scene.messages(), []);
    for first in 0..scene.events.len() {
        assert_eq!(failovers(&scene.events[first..], &scene.status()), [], "from event {first} on");
    }
}

#[test]
fn only_a_loss_that_nobody_asked_for_is_an_error() {
    let serious = |scene: Scene| {
        let events = scene.events.into_iter().filter(|it| !matches!(it.severity, Severity::Notice | Severity::Info));
        Vec::from_iter(events.filter_map(|event| event.name))
    };
    assert_eq!(serious(fence_tests()), []);
    assert_eq!(serious(fenced_on_request()), [EventName::EndedWithHost]);
    assert!(serious(fenced_late()).starts_with(&[EventName::HostLost, EventName::FencingDecided]));
}

#[test]
fn fencing_on_request_is_a_failover_if_the_host_has_vms() {
    let mut scene = fenced_on_request();
    let found = scene.failovers();
    let [failover] = found.as_slice() else { panic!("{found:#?}") };
    assert!(failover.requested && failover.ended.is_some() && names(failover) == ["vm:mail1"], "{failover:#?}");
    assert_eq!(scene.messages()[0].summary, "root asked to fence node3, and its VM is running again");
}

#[test]
fn a_migration_that_an_administrator_cancels_gets_no_message() {
    let mut scene = Scene::new();
    scene.ask(ClusterRequest::SetMode { node: NodeId(3), mode: NodeMode::Maintenance, reason: <_>::default() });
    scene.ask(ClusterRequest::CancelMigration { vm: ServiceName::vm("mail1").unwrap() });
    assert!(scene.events.iter().any(|event| event.name == Some(EventName::MigrationCancelled)));
    assert_eq!(scene.messages(), []);
}

#[test]
fn a_host_that_is_back_without_a_restart_has_lost_no_vm() {
    let mut scene = away_for_a_moment();
    let found = scene.failovers();
    assert!(found.len() == 1 && found[0].ended.is_some() && found[0].services.is_empty(), "{found:#?}");
    assert_eq!(scene.messages(), []);
}

#[test]
fn a_host_that_boots_before_its_loss_is_noticed_has_lost_its_vms() {
    let mut scene = Scene::new();
    let mut view = scene.state.view().unwrap().clone();
    view.members[1].boot = "another".parse().unwrap();
    view.members[1].incarnation.0 += 1;
    scene.apply(NodeId(1), EntryPayload::View(view));
    let found = scene.failovers();
    assert!(found.len() == 1 && !found[0].partial && names(&found[0]) == OF_NODE2, "{found:#?}");
}

#[test]
fn only_hosts_that_are_lost_at_the_same_moment_share_a_failover() {
    let hosts = |losses: &[&[u32]]| {
        let mut scene = Scene::new();
        losses.iter().for_each(|hosts| drop(scene.lose(hosts)));
        scene.failovers().iter().map(|failover| (failover.hosts.len(), failover.services.len())).collect::<Vec<_>>()
    };
    assert_eq!(hosts(&[&[2, 3]]), [(2, 4)]);
    assert_eq!(hosts(&[&[2], &[3]]), [(1, 3), (1, 1)]);
}

#[test]
fn a_failover_that_is_older_than_the_events_still_has_its_vms_and_its_beginning() {
    let scene = dead_bmc();
    let found = failovers(&scene.events[scene.events.len() - 2..], &scene.status());
    let [failover] = found.as_slice() else { panic!("{found:#?}") };
    assert!(failover.partial && names(failover) == OF_NODE2, "{failover:#?}");
    assert_eq!(failover.began, scene.failovers()[0].began);
}

#[test]
fn a_failover_whose_last_events_are_missing_ends_as_the_status_says() {
    let scene = fenced_late();
    for known in [dead_bmc().events.len(), scene.events.len() - 1] {
        let found = failovers(&scene.events[..known], &scene.status());
        assert!(found.len() == 1 && found[0].ended.is_some(), "{found:#?}");
    }
}

#[test]
fn a_storage_fault_is_one_failover_from_its_first_symptom() {
    let mut scene = Scene::new();
    // The grouping reads only the names of events, so this test makes them up, and does not depend on when the engine
    // decides to fence a member.
    let note = |scene: &mut Scene, name| {
        scene.wait(30);
        let (id, time) = (EventId { index: scene.state.index(), part: 1000 }, scene.state.time());
        scene.events.push(HistoryEvent { id, time, name: Some(name), state: None, ..about_node2() });
        time
    };
    let began = note(&mut scene, EventName::StorageHangs);
    scene.dies("web1");
    note(&mut scene, EventName::HostGivesUp);
    scene.lose(&[2]);
    let while_fencing = scene.failovers();
    scene.fence(2, true);
    scene.finish_starts();
    for found in [while_fencing, scene.failovers()] {
        let [failover] = found.as_slice() else { panic!("{found:#?}") };
        assert_eq!((failover.began, names(failover)), (began, OF_NODE2.to_vec()));
        let vms: Vec<_> = failover.services[1..].iter().map(|it| (it.since, it.failures)).collect();
        assert_eq!(vms, [(began, 0), (began, 1)]);
    }
    assert!(scene.failovers()[0].ended.is_some());
}

fn about_node2() -> HistoryEvent {
    away_for_a_moment().events.into_iter().find(|event| event.name == Some(EventName::HostLost)).unwrap()
}

fn scenes() -> BTreeMap<&'static str, Scene> {
    BTreeMap::from([
        ("deadBmc", dead_bmc()),
        ("fencedLate", fenced_late()),
        ("awayForAMoment", away_for_a_moment()),
        ("fenceTests", fence_tests()),
        ("fencedOnRequest", fenced_on_request()),
        ("crashLoop", crash_loop()),
    ])
}

/// The failovers, computed from events without their texts and severities, on which the grouping must not depend.
fn without_wording(events: &[HistoryEvent], status: &Status) -> Vec<Failover> {
    let plain = |event: &HistoryEvent| HistoryEvent { severity: Severity::Info, text: String::new(), ..event.clone() };
    failovers(&events.iter().map(plain).collect::<Vec<_>>(), status)
}

#[test]
fn failovers_depend_on_no_severity_and_no_text() {
    let outline = |found: Vec<Failover>| found.into_iter().map(|it| Failover { events: Vec::new(), ..it }).collect();
    for (name, scene) in scenes() {
        let [one, other]: [Vec<_>; 2] =
            [scene.failovers(), without_wording(&scene.events, &scene.status())].map(outline);
        assert_eq!(one, other, "{name}");
    }
}

#[test]
fn the_generated_page_of_failovers_for_the_console_has_what_the_engine_does() {
    let line = |(name, scene): (&str, Scene)| {
        let mut found = without_wording(&scene.events, &scene.status());
        for failover in &mut found {
            failover.events.retain(|event| event.kind != EventKind::Blocked);
            failover.events.iter_mut().for_each(|event| event.cause = None);
        }
        format!("export const {name}: Failover[] = {};\n", serde_json::to_string(&found).unwrap())
    };
    let head = format!("// `make pages` writes this file from {}. Change it there.\n", file!());
    let lines: String = scenes().into_iter().map(line).collect();
    let text = format!("{head}\nimport type {{ Failover }} from \"../src/interface\";\n\n{lines}");
    belay_tidy::generated_file("console/tests/engine-failovers.ts", &text);
}
