mod by_hand;
mod pauses;
mod uuids;

use super::*;
use belay_proto::ServiceState;
use belay_proto::agent::{Domain, DomainState, FaultKind, Witness};
use belay_proto::{HostFacts, Size};
use std::time::Duration;

const URI: &str = "test:///default";
const OTHER: &str = "test:///other";

/// A monitor whose clock, lists and events the test controls.
struct Host {
    monitor: DomainMonitor,
    now: Moment,
    assignments: Assignments,
    requested: Vec<(String, u64)>,
}

impl Host {
    fn new() -> Self {
        let boot = "boot-1".parse().unwrap();
        let settings = Arc::new(Settings::new(URI, boot));
        let now = Moment(1_000_000);
        let mut host = Self {
            monitor: DomainMonitor::new(settings, now),
            now,
            assignments: Assignments::default(),
            requested: Vec::new(),
        };
        host.event(AgentEvent::Connected);
        host
    }

    /// A host where web1 is started, and whose lists show these domains.
    fn with_web1(running: &[(&str, u32)]) -> Self {
        let mut host = Self::new();
        host.lists(running);
        host.state("web1", 1, ServiceState::Started, true);
        host.lists(running);
        host.reports();
        host
    }

    fn state(&mut self, domain: &str, epoch: u64, state: ServiceState, mine: bool) {
        let assigned = Assigned::new(ServiceName::vm(domain).unwrap(), OwnershipEpoch(epoch), state, mine);
        self.assignments.services.insert(assigned);
        self.assign();
    }

    fn assign(&mut self) {
        self.monitor.assign(self.now, Arc::new(self.assignments.clone()), Arc::default());
    }

    fn event(&mut self, event: AgentEvent) {
        self.monitor.notice(self.now, URI, NoticeKind::Event(event));
    }

    fn gone(&mut self, domain: &str, pid: Option<u32>) {
        let (name, why) = (domain.to_owned(), GoneReason::Died);
        self.event(AgentEvent::Gone { name, why, pid, witness: Witness::Pidfd });
    }

    fn started(&mut self, domain: &str, pid: u32) {
        self.event(AgentEvent::Started { name: domain.to_owned(), pid: Some(pid) });
    }

    fn wait(&mut self, time: Duration) {
        self.now = self.now + time;
        self.monitor.timers(self.now);
    }

    /// Takes the list requests, without answers yet.
    fn request_lists(&mut self) {
        let requested = self.monitor.due_lists(self.now);
        self.requested.extend(requested);
    }

    fn answer(&mut self, running: &[(&str, u32)]) {
        for (uri, issued) in std::mem::take(&mut self.requested) {
            let domains = if uri == URI { domains(running) } else { Vec::new() };
            self.monitor.listed(self.now, &uri, issued, Ok(Listing { domains, complete: true }));
        }
    }

    /// Answers list requests until the monitor makes no more.
    fn lists(&mut self, running: &[(&str, u32)]) {
        self.request_lists();
        while !self.requested.is_empty() {
            self.answer(running);
            self.request_lists();
        }
    }

    fn job(&mut self, domain: &str, epoch: u64, outcome: Option<WorkOutcome>, pid: Option<u32>) {
        let service = ServiceName::vm(domain).unwrap();
        let (domain, uri, epoch) = (domain.to_owned(), URI.to_owned(), OwnershipEpoch(epoch));
        self.monitor.job_ended(self.now, EndedJob { service, epoch, domain, uri, outcome, pid });
    }

    fn began(&mut self, domain: &str) {
        self.monitor.job_began(&ServiceName::vm(domain).unwrap());
    }

    /// Takes the reports, as text.
    fn reports(&mut self) -> Vec<String> {
        let mut texts = Vec::new();
        while let Some(report) = self.monitor.next_report() {
            texts.push(match report {
                EntryPayload::Outcome { epoch, outcome, .. } => format!("{epoch} {outcome:?}"),
                EntryPayload::Observation { epoch, seen, .. } => format!("{epoch} {seen:?}"),
                EntryPayload::Inventory { running, .. } => format!("inventory {running:?}"),
                EntryPayload::Unresponsive { running, reason, .. } => format!("unresponsive, {running:?}: {reason}"),
                other => panic!("{other:?}"),
            });
        }
        texts
    }
}

fn domains(running: &[(&str, u32)]) -> Vec<Domain> {
    let of = |(name, pid): &(&str, u32)| Domain {
        name: (*name).to_owned(),
        uuid: String::new(),
        state: DomainState::Running,
        paused: None,
        pid: Some(*pid),
        size: None,
    };
    running.iter().map(of).collect()
}

const DIED: &str = "1 Gone { why: Died }";
const MISSING: &str = "1 Gone { why: Missing }";

#[test]
fn a_death_with_several_witnesses_is_reported_once() {
    let mut host = Host::with_web1(&[("web1", 10)]);
    host.gone("web1", Some(10));
    assert_eq!(host.reports(), [DIED]);
    host.gone("web1", Some(10));
    host.gone("web1", None);
    host.lists(&[]);
    assert_eq!(host.reports(), [""; 0]);
}

#[test]
fn a_domain_that_returns_after_a_reported_death_is_reported() {
    let mut host = Host::with_web1(&[("web1", 10)]);
    host.gone("web1", Some(10));
    host.started("web1", 11);
    assert_eq!(host.reports(), [DIED, "1 Running"]);
    host.lists(&[("web1", 11)]);
    host.started("web1", 11);
    assert_eq!(host.reports(), [""; 0], "reported once");
    host.gone("web1", Some(11));
    host.wait(Duration::from_secs(30));
    host.lists(&[("web1", 12)]);
    assert_eq!(host.reports(), [DIED, "1 Running"], "there was no event of its start");
}

#[test]
fn the_death_of_an_earlier_process_is_ignored() {
    let mut host = Host::with_web1(&[("web1", 11)]);
    host.gone("web1", Some(10));
    host.lists(&[("web1", 11)]);
    assert_eq!(host.reports(), [""; 0]);
}

#[test]
fn a_death_without_a_pid_is_reported_only_after_a_list() {
    let mut host = Host::with_web1(&[("web1", 11)]);
    host.gone("web1", None);
    assert_eq!(host.reports(), [""; 0]);
    host.lists(&[("web1", 11)]);
    assert_eq!(host.reports(), [""; 0], "it runs");
    host.gone("web1", None);
    host.lists(&[]);
    assert_eq!(host.reports(), [DIED], "with the reason the event gave");
}

#[test]
fn a_domain_that_dies_right_after_its_start_is_reported_after_the_start() {
    let mut host = Host::new();
    host.lists(&[]);
    host.state("web1", 1, ServiceState::Starting, true);
    host.began("web1");
    host.started("web1", 10);
    host.gone("web1", Some(10));
    host.job("web1", 1, Some(WorkOutcome::Started), Some(10));
    assert_eq!(host.reports(), ["1 Started", DIED]);
}

#[test]
fn a_death_between_two_attempts_to_start_is_not_the_death_of_the_one_that_runs() {
    let mut host = Host::new();
    host.lists(&[]);
    host.state("web1", 1, ServiceState::Starting, true);
    host.began("web1");
    for pid in [9, 10] {
        host.started("web1", pid);
        host.gone("web1", Some(pid));
    }
    host.started("web1", 11);
    host.job("web1", 1, Some(WorkOutcome::Started), Some(11));
    host.lists(&[("web1", 11)]);
    assert_eq!(host.reports(), ["1 Started"]);
}

#[test]
fn events_during_a_stop_are_not_reported() {
    let mut host = Host::with_web1(&[("web1", 10)]);
    host.began("web1");
    host.gone("web1", Some(10));
    host.job("web1", 1, Some(WorkOutcome::Stopped), None);
    host.lists(&[]);
    assert_eq!(host.reports(), ["1 Stopped"]);
}

#[test]
fn a_domain_missing_without_an_event_is_reported_when_two_lists_miss_it() {
    let mut host = Host::with_web1(&[("web1", 10)]);
    host.wait(Duration::from_secs(30));
    host.request_lists();
    host.answer(&[]);
    assert_eq!(host.reports(), [""; 0]);
    host.request_lists();
    host.answer(&[]);
    assert_eq!(host.reports(), [MISSING]);
}

#[test]
fn a_list_requested_before_a_start_does_not_contradict_it() {
    let mut host = Host::with_web1(&[]);
    host.state("web1", 2, ServiceState::Starting, true);
    host.reports();
    host.wait(Duration::from_secs(30));
    host.request_lists();
    host.began("web1");
    host.job("web1", 2, Some(WorkOutcome::Started), Some(10));
    host.state("web1", 2, ServiceState::Started, true);
    host.answer(&[]);
    host.lists(&[("web1", 10)]);
    assert_eq!(host.reports(), ["2 Started"]);
}

#[test]
fn a_list_requested_before_a_migrated_domain_arrived_does_not_count_it_as_missing() {
    let mut host = Host::new();
    host.lists(&[]);
    host.state("web1", 3, ServiceState::Migrating, false);
    host.wait(Duration::from_secs(30));
    host.request_lists();
    host.state("web1", 4, ServiceState::Started, true);
    host.answer(&[]);
    host.lists(&[("web1", 10)]);
    assert_eq!(host.reports(), [""; 0]);
}

#[test]
fn an_incomplete_or_failed_list_does_not_make_a_domain_look_gone() {
    let mut host = Host::with_web1(&[("web1", 10)]);
    host.assignments.inventory_wanted = Some(1);
    host.assign();
    for _ in 0..5 {
        host.wait(Duration::from_secs(5));
        host.request_lists();
        for (uri, issued) in std::mem::take(&mut host.requested) {
            host.monitor.listed(host.now, &uri, issued, Ok(Listing { domains: Vec::new(), complete: false }));
        }
        host.wait(Duration::from_millis(5001));
        host.request_lists();
        for (uri, issued) in std::mem::take(&mut host.requested) {
            let fault = Fault { kind: FaultKind::Deadline, message: "libvirt hangs".into() };
            host.monitor.listed(host.now, &uri, issued, Err(fault));
        }
    }
    // The incomplete list comes first, so it begins the outage and gives the reason.
    let expected =
        ["1 Unknown { reason: \"libvirt does not answer\" }", "unresponsive, [\"web1\"]: libvirt does not answer"];
    assert_eq!(host.reports(), expected, "one report of each, and no other");
}

#[test]
fn a_short_outage_of_a_hypervisor_is_not_reported() {
    let mut host = Host::with_web1(&[("web1", 10)]);
    host.monitor.notice(host.now, URI, NoticeKind::Down { reason: "was killed".into() });
    host.wait(Duration::from_secs(9));
    host.event(AgentEvent::Connected);
    host.lists(&[("web1", 10)]);
    host.wait(Duration::from_secs(60));
    assert_eq!(host.reports(), [""; 0]);
}

#[test]
fn a_death_during_an_outage_of_the_agent_is_found_afterwards() {
    let mut host = Host::with_web1(&[("web1", 10)]);
    host.assignments.inventory_wanted = Some(1);
    host.assign();
    host.lists(&[("web1", 10)]);
    assert_eq!(host.reports(), ["inventory [\"web1\"]"]);
    host.monitor.notice(host.now, URI, NoticeKind::Down { reason: "was killed".into() });
    host.event(AgentEvent::Connected);
    host.lists(&[]);
    assert_eq!(host.reports(), [MISSING, "inventory []"]);
}

#[test]
fn an_inventory_waits_for_every_hypervisor_a_managed_domain_may_be_on() {
    let mut host = Host::new();
    host.state("web1", 1, ServiceState::Started, true);
    let assigned = host.assignments.services.get(&ServiceName::vm("web1").unwrap()).unwrap().clone();
    host.assignments.services.insert(Assigned { agent_uri: Some(OTHER.into()), ..assigned });
    host.assignments.inventory_wanted = Some(7);
    host.assign();
    host.request_lists();
    assert_eq!(host.requested.len(), 2);
    let other = host.requested.iter().position(|(uri, _)| uri == OTHER).unwrap();
    let (_, issued) = host.requested.remove(other);
    // A domain of the same name on the default hypervisor is not the managed one.
    host.lists(&[("web1", 5), ("pet", 6)]);
    assert_eq!(host.reports(), [""; 0]);
    let list = Listing { domains: Vec::new(), complete: true };
    host.monitor.listed(host.now, OTHER, issued, Ok(list));
    host.lists(&[("web1", 5), ("pet", 6)]);
    let reports = host.reports();
    assert_eq!(reports.last().map(String::as_str), Some("inventory [\"pet\"]"), "{reports:?}");
    host.assign();
    host.lists(&[("web1", 5), ("pet", 6)]);
    assert_eq!(host.reports(), [""; 0], "one inventory per request");
}

#[test]
fn an_inventory_contains_a_domain_whose_start_was_reported_before() {
    let mut host = Host::new();
    host.lists(&[]);
    host.state("web1", 1, ServiceState::Starting, true);
    host.assignments.inventory_wanted = Some(1);
    host.assign();
    host.request_lists();
    host.began("web1");
    host.job("web1", 1, Some(WorkOutcome::Started), Some(10));
    host.answer(&[]);
    assert_eq!(host.reports(), ["1 Started", "inventory [\"web1\"]"]);
}

#[test]
fn a_copy_that_must_not_run_here_is_reported_once_after_a_delay() {
    let mut host = Host::with_web1(&[]);
    host.reports();
    host.state("web1", 2, ServiceState::Started, false);
    host.started("web1", 10);
    assert_eq!(host.reports(), [""; 0]);
    host.wait(Duration::from_millis(501));
    assert_eq!(host.reports(), ["2 Running"]);
    host.wait(Duration::from_secs(60));
    host.lists(&[("web1", 10)]);
    assert_eq!(host.reports(), [""; 0]);
    host.state("web1", 3, ServiceState::Started, false);
    host.wait(Duration::from_millis(501));
    assert_eq!(host.reports(), ["3 Running"], "after a new decision the copy is reported again");
}

#[test]
fn an_arriving_migration_and_a_copy_that_is_already_being_stopped_are_no_strays() {
    let mut host = Host::new();
    host.lists(&[]);
    host.state("web1", 2, ServiceState::Migrating, false);
    host.started("web1", 10);
    host.wait(Duration::from_secs(1));
    assert_eq!(host.reports(), [""; 0]);
    host.state("web1", 3, ServiceState::Stopped, false);
    let worked_on = BTreeSet::from([ServiceName::vm("web1").unwrap()]);
    host.monitor.assign(host.now, Arc::new(host.assignments.clone()), Arc::new(worked_on));
    host.wait(Duration::from_secs(1));
    assert_eq!(host.reports(), [""; 0]);
}

#[test]
fn late_events_after_a_death_do_not_mark_the_domain_as_running() {
    let mut host = Host::with_web1(&[("web1", 10)]);
    host.gone("web1", Some(10));
    host.started("web1", 10);
    host.event(AgentEvent::Paused { name: "web1".into(), why: "user".into() });
    host.assignments.inventory_wanted = Some(1);
    host.assign();
    host.lists(&[]);
    assert_eq!(host.reports(), [DIED, "inventory []"]);
}

#[test]
fn a_death_without_a_reaction_is_reported_again_at_growing_intervals() {
    let mut host = Host::with_web1(&[("web1", 10)]);
    host.gone("web1", Some(10));
    host.reports();
    let mut reported = Vec::new();
    for second in 1..400 {
        host.wait(Duration::from_secs(1));
        host.lists(&[]);
        if !host.reports().is_empty() {
            reported.push(second);
        }
    }
    assert_eq!(reported, [30, 90, 210]);
}

#[test]
fn unmanaged_domains_appear_only_in_the_inventory() {
    let mut host = Host::with_web1(&[("web1", 10), ("pet", 20)]);
    host.gone("pet", Some(20));
    host.started("cat", 30);
    host.wait(Duration::from_secs(1));
    assert_eq!(host.reports(), [""; 0]);
    host.assignments.inventory_wanted = Some(1);
    host.assign();
    host.lists(&[("web1", 10), ("cat", 30)]);
    assert_eq!(host.reports(), ["inventory [\"cat\", \"web1\"]"]);
}

#[test]
fn an_idle_host_wakes_only_for_its_regular_list() {
    let mut host = Host::with_web1(&[("web1", 10)]);
    assert_eq!(host.monitor.wake_at(), host.now + Duration::from_secs(30));
    host.wait(Duration::from_secs(30));
    assert!(host.monitor.wake_at() <= host.now, "a list is due");
}

#[test]
fn the_end_of_a_reported_copy_is_reported() {
    let mut host = Host::new();
    host.lists(&[]);
    host.state("web1", 1, ServiceState::Disabled, false);
    host.started("web1", 10);
    host.wait(Duration::from_secs(1));
    assert_eq!(host.reports(), ["1 Running"]);
    host.gone("web1", Some(10));
    assert_eq!(host.reports(), [DIED]);
    // Without an event, a list shows the end.
    host.started("web1", 11);
    host.wait(Duration::from_secs(1));
    assert_eq!(host.reports(), ["1 Running"]);
    host.wait(Duration::from_secs(60));
    host.lists(&[]);
    host.wait(Duration::from_secs(1));
    host.lists(&[]);
    assert_eq!(host.reports(), [MISSING]);
    host.wait(Duration::from_secs(60));
    host.lists(&[]);
    assert_eq!(host.reports(), [""; 0]);
}

#[test]
fn the_end_of_a_copy_is_reported_with_its_reason_although_a_list_came_first() {
    let mut host = Host::new();
    host.lists(&[]);
    host.state("web1", 1, ServiceState::Disabled, false);
    host.started("web1", 10);
    host.wait(Duration::from_secs(60));
    assert_eq!(host.reports(), ["1 Running"]);
    host.lists(&[]);
    host.gone("web1", Some(10));
    assert_eq!(host.reports(), [DIED]);
}

#[test]
fn the_late_event_of_an_ordered_stop_is_not_taken_for_the_guests_wish() {
    let mut host = Host::with_web1(&[("web1", 10)]);
    host.state("web1", 1, ServiceState::Stopping, true);
    host.began("web1");
    host.job("web1", 1, Some(WorkOutcome::Stopped), None);
    let (name, why) = ("web1".to_owned(), GoneReason::GuestShutdown);
    host.event(AgentEvent::Gone { name, why, pid: Some(10), witness: Witness::Pidfd });
    host.reports();
    // The cluster has lost the stop, as after a split.
    host.state("web1", 1, ServiceState::Started, true);
    host.lists(&[]);
    assert_eq!(host.reports(), [MISSING]);
}

#[test]
fn a_copy_that_ends_before_it_was_reported_is_never_reported() {
    let mut host = Host::new();
    host.lists(&[]);
    host.state("web1", 1, ServiceState::Disabled, false);
    host.started("web1", 10);
    host.gone("web1", Some(10));
    host.wait(Duration::from_secs(1));
    assert_eq!(host.reports(), [""; 0]);
}

#[test]
fn a_copy_that_became_the_services_own_domain_ends_as_a_death_of_the_service() {
    let mut host = Host::new();
    host.lists(&[]);
    host.state("web1", 1, ServiceState::Stopped, false);
    host.started("web1", 10);
    host.wait(Duration::from_secs(1));
    host.state("web1", 2, ServiceState::Started, true);
    host.reports();
    host.gone("web1", Some(10));
    assert_eq!(host.reports(), ["2 Gone { why: Died }"]);
}

#[test]
fn sizes_of_the_host_and_its_domains_are_reported_once() {
    let mut host = Host::with_web1(&[("web1", 10)]);
    host.assignments.inventory_wanted = Some(1);
    host.assign();
    let facts = HostFacts::new(64_000, 16);
    let listed = |host: &mut Host, memory_mib| {
        host.wait(Duration::from_secs(60));
        host.request_lists();
        for (uri, issued) in std::mem::take(&mut host.requested) {
            let size = Some(Size::new(memory_mib, 2));
            let domains = domains(&[("web1", 10), ("foreign", 11)]).into_iter();
            let domains = domains.map(|domain| Domain { size, ..domain }).collect();
            host.monitor.listed(host.now, &uri, issued, Ok(Listing { domains, complete: true }));
        }
        std::iter::from_fn(|| host.monitor.next_report())
            .filter(|what| matches!(what, EntryPayload::Facts { .. }))
            .collect()
    };
    host.event(AgentEvent::Host(facts.clone()));
    let reported: Vec<EntryPayload> = listed(&mut host, 2048);
    let of = |names: &[&str], memory_mib| {
        let size = Size::new(memory_mib, 2);
        EntryPayload::Facts {
            kind: "vm".into(),
            host: facts.clone(),
            domains: names.iter().map(|name| ((*name).to_owned(), size)).collect(),
        }
    };
    assert_eq!(reported, [of(&[], 0), of(&["web1"], 2048)], "the host's size at once, then the managed domain's");
    host.event(AgentEvent::Host(facts.clone()));
    assert_eq!(listed(&mut host, 2048), Vec::<EntryPayload>::new());
    assert_eq!(listed(&mut host, 4096), [of(&["web1"], 4096)]);
    let web1 = ServiceName::vm("web1").unwrap();
    host.monitor
        .note_definition(&web1, "<domain><name>web1</name><memory unit='GiB'>8</memory><vcpu>2</vcpu></domain>");
    assert_eq!(host.monitor.next_report(), Some(of(&["web1"], 8192)));
    // A new term without these sizes: this host's history did not prevail.
    host.assignments.inventory_wanted = Some(2);
    host.assign();
    assert_eq!(std::iter::from_fn(|| host.monitor.next_report()).next(), Some(of(&["web1"], 8192)));
}

#[test]
fn a_start_reports_the_size_only_if_the_cluster_has_another() {
    let mut host = Host::new();
    let web1 = Assigned::new(ServiceName::vm("web1").unwrap(), OwnershipEpoch(1), ServiceState::Starting, true);
    host.assignments.services.insert(Assigned { size: Some(Size::new(8192, 2)), ..web1.clone() });
    host.assignments.inventory_wanted = Some(1);
    host.assign();
    host.event(AgentEvent::Host(HostFacts::new(64_000, 16)));
    while host.monitor.next_report().is_some() {}
    for (gib, is_reported) in [(8, false), (4, true)] {
        let text = format!("<domain><name>web1</name><memory unit='GiB'>{gib}</memory><vcpu>2</vcpu></domain>");
        host.monitor.note_definition(&web1.service, &text);
        assert_eq!(host.monitor.next_report().is_some(), is_reported, "{gib} GiB");
    }
}

#[test]
fn a_domain_counts_for_the_service_of_the_drivers_own_kind_only() {
    let mut host = Host::with_web1(&[("web1", 7)]);
    let process = Assigned::new("process:web1".parse().unwrap(), OwnershipEpoch(9), ServiceState::Disabled, false);
    host.assignments.services.insert(process);
    host.assign();
    host.lists(&[("web1", 7)]);
    host.wait(Duration::from_secs(60));
    assert_eq!(host.reports(), [""; 0], "the VM is not taken for a copy of the process");
    host.gone("web1", Some(7));
    assert_eq!(host.reports(), [DIED]);
}

#[test]
fn the_mark_unknown_disappears_when_libvirt_answers_again() {
    let mut host = Host::with_web1(&[("web1", 10)]);
    host.event(AgentEvent::Disconnected { reason: "libvirt does not answer".into() });
    host.wait(Duration::from_secs(10));
    assert_eq!(host.reports(), ["1 Unknown { reason: \"libvirt does not answer\" }"], "the sentence is there once");
    host.event(AgentEvent::Connected);
    host.lists(&[("web1", 10)]);
    assert_eq!(host.reports(), ["1 Resumed"]);
    host.wait(Duration::from_secs(30));
    host.lists(&[("web1", 10)]);
    assert_eq!(host.reports(), [""; 0]);
}

#[test]
fn the_mark_of_a_job_that_could_not_probe_disappears_with_the_next_list() {
    let mut host = Host::with_web1(&[("web1", 10)]);
    host.began("web1");
    host.monitor.report_unknown(ServiceName::vm("web1").unwrap(), OwnershipEpoch(1), "libvirt hangs".into());
    host.job("web1", 1, Some(WorkOutcome::Looked { running: true }), Some(10));
    host.reports();
    host.lists(&[("web1", 10)]);
    assert_eq!(host.reports(), ["1 Resumed"]);
}
