//! Tests of the driver. Each test plays the agent and the state.

use super::*;
use crate::Moment;
use belay_engine::work::{Assigned, AssignedResourceGroup, ResourceGroups, ServiceWork, Work, WorkKind};
use belay_proto::resources::{Answer, Condition, Failure, Presence, Running};
use belay_proto::{Index, OwnershipEpoch, ServiceName, ServiceState};
use std::sync::Arc;
use std::time::Duration;

const CONF: &str = "<cluster name='c' config_version='1'><clusternodes><clusternode name='a' nodeid='1'/></clusternodes><rm>\
    <service name='web'><ip address='10.0.0.5'/>\
    <script name='app' file='/app' __independent_subtree='1' __max_restarts='2' __restart_expire_time='600'>\
    <script name='cache' file='/cache'/></script>\
    <script name='log' file='/log' __independent_subtree='2'/></service></rm></cluster>";

struct Host {
    driver: ResourceDriver,
    now: Moment,
    assignments: Assignments,
    last_call: u64,
}

fn web() -> ServiceName {
    "web".parse().unwrap()
}

fn failing(id: &str) -> Presence {
    let failed = vec![Failure { resource: id.to_owned(), reason: "it ended".to_owned() }];
    Presence::Running(Running { failed, ..Running::default() })
}

fn running() -> Presence {
    Presence::Running(Running::default())
}

impl Host {
    /// A host whose agent has not answered. The service is stopped.
    fn without_agent() -> Self {
        let config = Arc::new(belay_config::read("cluster.conf", CONF).cluster.unwrap());
        let trees = Some(ResourceGroups { config, settled: true, agent_is_dead: false });
        let assignments = Assignments { resource_groups: trees, inventory_wanted: Some(1), ..Assignments::default() };
        let mut host =
            Self { driver: ResourceDriver::new("b".parse().unwrap()), now: Moment(0), assignments, last_call: 0 };
        assert_eq!(host.assign(1, ServiceState::Stopped, None), ["connect"]);
        host
    }

    fn new() -> Self {
        let mut host = Self::without_agent();
        assert_eq!(host.step(ResourceEvent::Said(Message::Hello { version: 1 })), ["watch"]);
        assert_eq!(host.answer(Answer::Done), ["inventory []"]);
        host
    }

    fn started() -> Self {
        let mut host = Self::new();
        assert_eq!(host.assign(2, ServiceState::Starting, Some(WorkKind::Start)), ["start with quorum"]);
        assert_eq!(host.ends(running(), Answer::Done), ["2 Started"]);
        assert!(host.assign(2, ServiceState::Started, None).is_empty());
        host.now = host.now + Duration::from_secs(60);
        host
    }

    fn step(&mut self, event: ResourceEvent) -> Vec<String> {
        let words = |action| match action {
            ResourceAction::Connect => "connect".to_owned(),
            ResourceAction::Call { id, what, needs_quorum } => {
                self.last_call = id;
                let verb = format!("{what:?}").split(' ').next().unwrap().to_lowercase();
                let part = match what {
                    Order::Restart { resource, .. } | Order::LeaveStopped { resource, .. } => format!(" {resource}"),
                    _ => String::new(),
                };
                format!("{verb}{part}{}", if needs_quorum { " with quorum" } else { "" })
            }
            ResourceAction::Report(EntryPayload::Outcome { epoch, outcome, .. }) => format!("{epoch} {outcome:?}"),
            ResourceAction::Report(EntryPayload::Observation { seen, .. }) => format!("{seen:?}"),
            ResourceAction::Report(EntryPayload::Inventory { running, .. }) => format!("inventory {running:?}"),
            ResourceAction::Report(other) => unreachable!("{other:?}"),
        };
        let is_about_agent =
            |action: &ResourceAction| matches!(action, ResourceAction::Report(EntryPayload::ResourceAgent { .. }));
        self.driver.step(self.now, event).into_iter().filter(|action| !is_about_agent(action)).map(words).collect()
    }

    fn assign(&mut self, epoch: u64, state: ServiceState, work: Option<fn(ServiceWork) -> WorkKind>) -> Vec<String> {
        let (epoch, config) = (OwnershipEpoch(epoch), &self.assignments.resource_groups.as_ref().unwrap().config);
        let service = config.services[&web()].clone();
        let of = ServiceWork { name: web(), epoch, service, definition: None, local_state: Default::default() };
        self.assignments.work = Vec::from_iter(work.map(|kind| Work { decided: Index(1), what: kind(of) })).into();
        let tree = Some(AssignedResourceGroup { is_clear: true, ..AssignedResourceGroup::default() });
        self.assignments.services.insert(Assigned { tree, ..Assigned::new(web(), epoch, state, state.has_owner()) });
        self.step(ResourceEvent::Assigned(self.assignments.clone()))
    }

    fn change(&mut self, change: impl FnOnce(&mut Assigned)) -> Vec<String> {
        let mut assigned = self.assignments.services.get(&web()).unwrap().clone();
        change(&mut assigned);
        self.assignments.services.insert(assigned);
        self.step(ResourceEvent::Assigned(self.assignments.clone()))
    }

    fn sees(&mut self, presence: Presence) -> Vec<String> {
        let condition = Condition { presence, ..Condition::default() };
        self.step(ResourceEvent::Said(Message::Condition { name: "web".to_owned(), condition }))
    }

    fn answer(&mut self, answer: Answer) -> Vec<String> {
        self.step(ResourceEvent::Said(Message::Answer { id: self.last_call, answer }))
    }

    fn ends(&mut self, presence: Presence, answer: Answer) -> Vec<String> {
        assert_eq!(self.sees(presence), [""; 0]);
        self.answer(answer)
    }

    fn away(&mut self, seconds: u64, records: &[&str]) -> Vec<String> {
        self.now = self.now + Duration::from_secs(seconds);
        let records = Some(records.iter().map(|name| (*name).to_owned()).collect());
        self.step(ResourceEvent::Down { reason: "it has ended".to_owned(), records })
    }
}

#[track_caller]
fn begin_with(actions: &[String], expected: &[&str]) {
    let same = actions.len() == expected.len() && actions.iter().zip(expected).all(|(is, begin)| is.starts_with(begin));
    assert!(same, "{actions:?}");
}

#[test]
fn a_stop_has_failed_if_anything_is_left_whatever_the_agent_answers() {
    for (presence, answer, outcome) in [
        (Presence::Remains("the address is there".into()), Answer::Done, "3 StopFailed"),
        (running(), Answer::Done, "3 StopFailed"),
        (Presence::Absent, Answer::Failed("it ended with 1".into()), "3 Stopped"),
    ] {
        let mut host = Host::started();
        assert_eq!(host.assign(3, ServiceState::Stopping, Some(WorkKind::Stop)), ["stop"]);
        begin_with(&host.ends(presence, answer), &[outcome]);
    }
}

#[test]
fn a_start_has_only_failed_if_nothing_is_left() {
    for (presence, outcome) in [(Presence::Absent, "2 StartFailed"), (Presence::Remains("fs".into()), "2 StopFailed")] {
        let mut host = Host::new();
        host.assign(2, ServiceState::Starting, Some(WorkKind::Start));
        begin_with(&host.ends(presence, Answer::Failed("no".into())), &[outcome]);
        assert!(host.assign(2, ServiceState::Starting, None).is_empty());
        assert!(host.assign(2, ServiceState::Starting, Some(WorkKind::Start)).is_empty(), "it is not done twice");
    }
}

#[test]
fn a_start_without_quorum_is_tried_again_later() {
    let mut host = Host::new();
    host.assign(2, ServiceState::Starting, Some(WorkKind::Start));
    assert!(host.step(ResourceEvent::NotQuorate(host.last_call)).is_empty());
    host.now = host.driver.wake_at().unwrap();
    assert_eq!(host.step(ResourceEvent::Woken), ["start with quorum"]);
}

#[test]
fn an_independent_subtree_restarts_until_its_restarts_are_used_up() {
    let mut host = Host::started();
    for _ in 0..2 {
        assert_eq!(host.sees(failing("script:cache")), ["restart script:app with quorum"]);
        begin_with(&host.ends(running(), Answer::Done), &["ResourcesTouched"]);
    }
    begin_with(&host.sees(failing("script:cache")), &["ResourceFailed"]);
    assert!(host.sees(failing("script:log")).is_empty(), "the whole service recovers now");
}

#[test]
fn a_resource_that_is_not_critical_stays_stopped() {
    let mut host = Host::started();
    assert_eq!(host.sees(failing("script:log")), ["leavestopped script:log with quorum"]);
    let without = Running { stopped: ["script:log".to_owned()].into(), ..Running::default() };
    begin_with(&host.ends(Presence::Running(without), Answer::Done), &["ResourcesTouched", "ResourcesStopped"]);
}

#[test]
fn a_service_that_fails_after_each_start_recovers_with_pauses() {
    let mut host = Host::started();
    let mut pauses = Vec::new();
    for epoch in 3..12 {
        let began = host.now;
        if host.sees(failing("ip:10.0.0.5")).is_empty() {
            host.now = host.driver.wake_at().unwrap();
            begin_with(&host.step(ResourceEvent::Woken), &["ResourceFailed"]);
        }
        pauses.push(host.now.since(began).as_secs());
        host.assign(epoch, ServiceState::Starting, Some(WorkKind::Start));
        host.ends(running(), Answer::Done);
        host.assign(epoch, ServiceState::Started, None);
    }
    assert_eq!(pauses, [0, 0, 0, 1, 2, 4, 8, 16, 30]);
}

#[test]
fn a_frozen_service_is_left_alone_and_checked_anew_afterwards() {
    let mut host = Host::started();
    host.change(|assigned| assigned.frozen = true);
    assert!(host.sees(failing("script:app")).is_empty());
    assert_eq!(host.change(|assigned| assigned.frozen = false), ["look"]);
    assert!(host.ends(running(), Answer::Done).is_empty());
}

#[test]
fn a_change_waits_until_no_other_host_has_what_it_brings() {
    let mut host = Host::started();
    host.change(|assigned| assigned.tree.as_mut().unwrap().is_clear = false);
    assert!(host.sees(Presence::Running(Running { outdated: true, ..Running::default() })).is_empty());
    assert_eq!(host.change(|assigned| assigned.tree.as_mut().unwrap().is_clear = true), ["change with quorum"]);
}

#[test]
fn without_the_agent_a_host_goes_by_the_records_and_never_calls_them_stopped() {
    let mut host = Host::without_agent();
    host.assign(2, ServiceState::Starting, Some(WorkKind::Start));
    assert!(host.away(9, &[]).is_empty());
    begin_with(&host.away(1, &[]), &["2 StartFailed", "inventory []"]);

    let mut host = Host::started();
    host.away(0, &["web"]);
    begin_with(&host.away(10, &["web"]), &["Unknown"]);
    assert!(host.assign(3, ServiceState::Stopping, Some(WorkKind::Stop)).is_empty());
    begin_with(&host.away(50, &["web"]), &["3 StopFailed"]);
}

#[test]
fn checks_that_cannot_be_launched_are_an_alarm_that_outlasts_an_inventory() {
    let mut host = Host::started();
    let full = Running { unchecked: Some("/run is full".to_owned()), ..Running::default() };
    let unknown = r#"Unknown { reason: "/run is full" }"#;
    assert_eq!(host.sees(Presence::Running(full)), [unknown]);
    assert!(host.step(ResourceEvent::Woken).is_empty());
    host.assignments.inventory_wanted = Some(2);
    assert_eq!(host.change(|_| {}), [unknown, r#"inventory ["web"]"#, unknown]);
    assert_eq!(host.sees(running()), ["Resumed"]);
}

#[test]
fn a_refused_change_is_tried_each_minute_and_reported_once() {
    let (mut host, missing) = (Host::started(), || Answer::Failed("the unit does not exist".into()));
    assert_eq!(host.sees(Presence::Running(Running { outdated: true, ..Running::default() })), ["change with quorum"]);
    for reported in [&["ResourcesTouched"][..], &[]] {
        begin_with(&host.answer(missing()), reported);
        host.now = host.now + Duration::from_secs(59);
        assert!(host.step(ResourceEvent::Woken).is_empty());
        host.now = host.driver.wake_at().unwrap();
        assert_eq!(host.step(ResourceEvent::Woken), ["change with quorum"]);
    }
    assert!(host.ends(running(), Answer::Done)[0].contains("its resources were updated to"));
}

#[test]
fn the_return_of_a_link_is_reported_after_the_start_that_has_failed_for_it() {
    let mut host = Host::new();
    let condition = Condition { lacks_link: true, ..Condition::default() };
    host.step(ResourceEvent::Said(Message::Condition { name: "web".to_owned(), condition }));
    host.assign(2, ServiceState::Starting, Some(WorkKind::Start));
    begin_with(&host.ends(Presence::Absent, Answer::Failed("no link".into())), &["2 StartFailed", "LinkIsBack"]);
    assert!(host.step(ResourceEvent::Woken).is_empty());
}

#[test]
fn the_cluster_hears_of_a_failed_stop_that_left_nothing_of_a_tested_service() {
    let mut host = Host::started();
    host.assign(3, ServiceState::Stopping, Some(WorkKind::Stop));
    host.change(|assigned| assigned.tree.as_mut().unwrap().is_tested = true);
    begin_with(&host.ends(Presence::Absent, Answer::Failed("it ended with 1".into())), &["UncleanStop", "3 Stopped"]);
}
