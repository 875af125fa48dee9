//! Tests of the driver. Each test plays the hypervisor.

use super::*;
use crate::Moment;
use belay_config::model::{Policy, Service, ServiceKind, Vm};
use belay_engine::work::{Assigned, ServiceWork, Work, WorkKind};
use belay_proto::entry::WorkOutcome;
use belay_proto::local_state::{LocalState, LocalStateItem, Part};
use belay_proto::{Index, NodeId, OwnershipEpoch, ServiceState, Span};
use std::collections::BTreeMap;

mod any_events;
mod checks;
mod pauses;
mod starts;
mod stops_and_migrations;

const URI: &str = "test:///default";

/// A driver whose clock, answers and work the test controls.
struct Host {
    driver: VmDriver,
    now: Moment,
    /// The jobs' calls without an answer, in order.
    calls: Vec<Call>,
    reports: Vec<String>,
    assignments: Assignments,
}

impl Host {
    /// A host with an agent that takes calls. The monitor's own lists are incomplete.
    fn new() -> Self {
        let mut host = Self::without_agent();
        host.up();
        host
    }

    fn without_agent() -> Self {
        let settings = Settings { starts_at_once: 2, ..Settings::new(URI, "boot-1".parse().unwrap()) };
        let now = Moment(5_000);
        let driver = VmDriver::new(settings, now);
        let assignments = Assignments::default();
        let mut host = Self { driver, now, calls: Vec::new(), reports: Vec::new(), assignments };
        host.step(VmEvent::Woken);
        host
    }

    fn step(&mut self, event: VmEvent) {
        for action in self.driver.step(self.now, event) {
            match action {
                VmAction::Call(call) if call.work.is_none() => {
                    let nothing = Listing { domains: Vec::new(), complete: false };
                    self.answer_to(call.id, Reply::List(Ok(nothing)));
                }
                VmAction::Call(call) => self.calls.push(call),
                VmAction::Report(EntryPayload::Outcome { service, epoch, outcome }) => {
                    self.reports.push(format!("{} {epoch} {outcome:?}", service.name()));
                }
                VmAction::Report(EntryPayload::Observation { service, seen, .. }) => {
                    self.reports.push(format!("{} {seen:?}", service.name()));
                }
                VmAction::Report(EntryPayload::Unprotected { domains }) => {
                    let names: std::collections::BTreeMap<_, _> =
                        domains.iter().map(|(uuid, vm)| (uuid, &vm.name)).collect();
                    self.reports.push(format!("{names:?}"));
                }
                VmAction::Report(_) | VmAction::EnsureAgent(_) | VmAction::Warn { .. } => {}
            }
        }
    }

    fn notice(&mut self, what: NoticeKind) {
        self.step(VmEvent::Notice { uri: URI.to_owned(), what });
    }

    fn up(&mut self) {
        self.notice(NoticeKind::Up);
    }

    fn down(&mut self) {
        self.notice(NoticeKind::Down { reason: "was killed".into() });
    }

    /// Advances the clock and wakes the driver whenever it asks for it.
    fn wait(&mut self, length: Duration) {
        let until = self.now + length;
        loop {
            let next = self.driver.wake_at().max(self.now);
            if next > until {
                break;
            }
            self.now = next;
            self.step(VmEvent::Woken);
            assert!(self.driver.wake_at() > self.now, "the driver wakes without work");
        }
        self.now = until;
    }

    fn list(&mut self, work: Vec<WorkKind>) {
        self.assignments.work =
            work.into_iter().map(|what| Work { decided: Index(1), what }).collect::<Vec<_>>().into();
        self.step(VmEvent::Assigned(self.assignments.clone()));
    }

    fn state(&mut self, domain: &str, state: ServiceState, mine: bool) {
        let service = ServiceName::vm(domain).unwrap();
        let assigned = Assigned::new(service, OwnershipEpoch(1), state, mine);
        self.assignments.services.insert(assigned);
    }

    /// Removes the next call, and describes it in words.
    fn called(&mut self) -> (CallId, String) {
        assert!(!self.calls.is_empty(), "no call; reported: {:?}", self.reports);
        let call = self.calls.remove(0);
        (call.id, describe(&call))
    }

    fn answer_to(&mut self, call: CallId, reply: Reply) {
        self.step(VmEvent::Answered { call, reply });
    }

    /// Checks the next call, and answers it.
    fn expect(&mut self, call: &str, reply: Reply) {
        let (id, what) = self.called();
        assert_eq!(what, call);
        self.answer_to(id, reply);
    }

    fn reported(&mut self) -> Vec<String> {
        std::mem::take(&mut self.reports)
    }
}

fn describe(call: &Call) -> String {
    let quorum = if call.needs_quorum { " with quorum" } else { "" };
    let what = match &call.question {
        Request::Definition { name, .. } => format!("define {name}"),
        Request::Resources(tree) => format!("check {}", tree.resources[0].id),
        Request::Agent(CallKind::List) => "list".to_owned(),
        Request::Agent(CallKind::Start { name, .. }) => format!("start {name}"),
        Request::Agent(CallKind::Stop { name, grace_ms: 0, destroy: false, .. }) => format!("kill {name}"),
        Request::Agent(CallKind::Stop { name, grace_ms, .. }) => format!("stop {name} in {grace_ms}"),
        Request::Agent(CallKind::Resume { name }) => format!("resume {name}"),
        Request::Agent(CallKind::Vitals { .. }) => "vitals".to_owned(),
        Request::Agent(
            CallKind::AskGuestAgent { name } | CallKind::Screenshot { name, .. } | CallKind::StatusProgram { name, .. },
        ) => format!("examine {name}"),
        Request::Agent(CallKind::Migrate { name, snapshots: Some(_), .. }) => {
            format!("migrate {name} without its snapshots")
        }
        Request::Agent(CallKind::Migrate { name, .. }) => format!("migrate {name}"),
        Request::Agent(CallKind::SteerMigration { name, .. }) => format!("steer {name}"),
        Request::Agent(CallKind::AbortJob { name }) => format!("abort {name}"),
        Request::Agent(CallKind::CancelMigration { name }) => format!("cancel {name}"),
        Request::Agent(CallKind::Definition { name }) => format!("look at {name}"),
        Request::Agent(CallKind::Define { name, .. }) => format!("keep {name} defined"),
        Request::Agent(CallKind::Rename { name, .. }) => format!("rename {name}"),
        Request::Agent(CallKind::Undefine { name, .. }) => format!("undefine {name}"),
        Request::Agent(CallKind::PutBack { name, .. }) => format!("put back what belongs to {name}"),
        Request::Agent(CallKind::CheckHost { .. }) => "check host".to_owned(),
        Request::Agent(CallKind::DisksInUse { names }) => format!("disks of {}", names.join(" ")),
        Request::Agent(CallKind::Validate { name, .. }) => format!("validate {name}"),
        Request::Agent(CallKind::Check { name, kept_by_libvirt: false, .. }) => format!("check {name}"),
        Request::Agent(CallKind::Check { name, .. }) => format!("check {name}, which libvirt keeps"),
    };
    what + quorum
}

fn service_work(name: &str, epoch: u64) -> ServiceWork {
    let policy = Policy { start_timeout: Span::seconds(20), stop_timeout: Span::seconds(10), ..Policy::default() };
    let service = Service { policy, kind: ServiceKind::Vm(Vm::default()) };
    ServiceWork {
        name: ServiceName::vm(name).unwrap(),
        epoch: OwnershipEpoch(epoch),
        service,
        definition: None,
        local_state: LocalState::default(),
    }
}

fn start(name: &str, epoch: u64) -> WorkKind {
    WorkKind::Start(service_work(name, epoch))
}

fn stop(name: &str, epoch: u64) -> WorkKind {
    WorkKind::Stop(service_work(name, epoch))
}

fn migration(name: &str, epoch: u64) -> WorkKind {
    WorkKind::Migrate {
        service: service_work(name, epoch),
        to: NodeId(2),
        to_name: "node2".into(),
        to_address: "node2".into(),
        encrypted: false,
    }
}

fn defined() -> Reply {
    Reply::Definition(Ok("<domain/>".into()))
}

fn ok(answer: Answer) -> Reply {
    Reply::Answer(Ok(answer))
}

fn runs() -> Reply {
    ok(Answer::Started { pid: Some(7), already: false })
}

fn fails(kind: FaultKind) -> Reply {
    Reply::Answer(Err(Fault { kind, message: "it went wrong".into() }))
}

fn seen(names: &[&str]) -> Reply {
    let domain = |name: &&str| Domain {
        name: (*name).to_owned(),
        uuid: String::new(),
        state: belay_proto::agent::DomainState::Running,
        paused: None,
        pid: Some(7),
        size: None,
    };
    Reply::List(Ok(Listing { domains: names.iter().map(domain).collect(), complete: true }))
}

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

#[test]
fn a_reason_is_kept_short_enough_for_the_history() {
    let mut host = Host::new();
    host.list(vec![start("web1", 1)]);
    host.expect("define web1", Reply::Definition(Err("x".repeat(100_000))));
    let (id, _) = host.called();
    let actions = host.driver.step(host.now, VmEvent::Answered { call: id, reply: seen(&[]) });
    let reason = actions.iter().find_map(|action| match action {
        VmAction::Report(EntryPayload::Outcome { outcome: WorkOutcome::StartFailed { reason }, .. }) => {
            Some(reason.len())
        }
        _ => None,
    });
    assert!(reason.is_some_and(|length| length < 3000), "{reason:?}");
}

#[test]
fn work_on_services_of_another_kind_is_left_to_their_driver() {
    let mut host = Host::new();
    let process = ServiceWork { name: "process:web1".parse().unwrap(), ..service_work("web1", 1) };
    host.list(vec![WorkKind::Start(process), stop("web1", 4)]);
    host.expect("stop web1 in 10000", ok(Answer::NothingToStop));
    assert_eq!(host.reported(), ["web1 4 NothingToStop"]);
    assert!(host.calls.is_empty());
}
