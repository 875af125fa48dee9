use super::*;
use belay_proto::agent::{Answer, Fault, FaultKind};

const PANICKED: &str = "1 Panicked { restarted: false }";
const FILE: &str = "/vms/web1.qcow2";

impl Host {
    /// Pauses the guest of web1 for this reason, and sends the event.
    fn stands_still(&mut self, why: &str) {
        self.event(AgentEvent::Paused { name: "web1".into(), why: "user".into() });
        self.shows(DomainState::Paused, Some(why));
    }

    fn continues(&mut self) {
        self.event(AgentEvent::Resumed { name: "web1".into() });
        self.shows(DomainState::Running, None);
    }

    /// Answers the list requests.
    fn shows(&mut self, state: DomainState, why: Option<&str>) {
        self.request_lists();
        assert!(!self.requested.is_empty(), "no list was asked for");
        for (uri, issued) in std::mem::take(&mut self.requested) {
            let listed = Domain { state, paused: why.map(str::to_owned), ..domains(&[("web1", 10)]).remove(0) };
            self.monitor.listed(self.now, &uri, issued, Ok(Listing { domains: vec![listed], complete: true }));
        }
    }

    /// Lets time pass, and returns the reports.
    fn after(&mut self, seconds: u64) -> Vec<String> {
        self.wait(Duration::from_secs(seconds));
        self.reports()
    }

    /// What the cluster knows of web1 besides its phase.
    fn known(&mut self, change: impl Fn(&mut Assigned)) {
        let mut all: Vec<Assigned> = self.assignments.services.iter().cloned().collect();
        all.iter_mut().for_each(change);
        self.assignments.services = all.into_iter().collect();
        self.assign();
    }

    /// How long the monitor waits until it tries to resume web1.
    fn next_attempt(&mut self) -> Duration {
        let began = self.now;
        while self.monitor.due_resumes(self.now).is_empty() {
            assert!(self.now < began + Duration::from_secs(3600), "it is not resumed");
            self.wait(Duration::from_secs(1));
        }
        self.now.since(began)
    }

    fn attempted(&mut self, answer: Answer) {
        self.monitor.resume_answered(self.now, URI, "web1", Ok(answer));
    }
}

fn full() -> Answer {
    Answer::StorageFull { file: FILE.into() }
}

#[test]
fn a_pause_is_reported_with_the_reason_of_the_list_and_so_is_its_end() {
    let mut host = Host::with_web1(&[("web1", 10)]);
    host.event(AgentEvent::Resumed { name: "web1".into() });
    host.stands_still("watchdog");
    assert_eq!(host.after(2), ["1 Paused { why: Watchdog }"]);
    assert_eq!(host.after(60), [""; 0], "it is reported once");
    host.continues();
    assert_eq!(host.reports(), ["1 Resumed"]);
    host.event(AgentEvent::Rebooted { name: "web1".into() });
    assert_eq!(host.reports(), ["1 Rebooted"]);
}

#[test]
fn a_pause_for_a_moment_is_not_reported() {
    let mut host = Host::with_web1(&[("web1", 10)]);
    host.stands_still("user");
    host.wait(Duration::from_secs(1));
    host.continues();
    assert_eq!(host.after(60), [""; 0]);
}

#[test]
fn an_operation_of_libvirt_is_reported_only_if_it_lasts() {
    let mut host = Host::with_web1(&[("web1", 10)]);
    host.stands_still("save");
    assert_eq!(host.after(599), [""; 0]);
    assert_eq!(host.after(1), ["1 Paused { why: Other(\"save\") }"]);
}

#[test]
fn the_agent_keeps_looking_whether_libvirt_has_abandoned_its_operation() {
    let mut host = Host::with_web1(&[("web1", 10)]);
    host.stands_still("save");
    for pause in [10, 10, 20] {
        assert_eq!(host.next_attempt(), Duration::from_secs(pause));
        let has_job = Fault { kind: FaultKind::Failed, message: String::new() };
        host.monitor.resume_answered(host.now, URI, "web1", Err(has_job));
        host.shows(DomainState::Paused, Some("save"));
    }
    assert_eq!(host.reports(), [""; 0]);
    host.event(AgentEvent::Connected);
    assert_eq!(host.next_attempt(), Duration::ZERO);
    host.attempted(Answer::LeftPaused);
    assert_eq!(host.after(0), ["1 Paused { why: Unknown }"]);
}

#[test]
fn a_pause_without_an_event_is_found_in_a_list() {
    let mut host = Host::with_web1(&[("web1", 10)]);
    host.wait(Duration::from_secs(30));
    host.shows(DomainState::Suspended, None);
    assert_eq!(host.after(2), ["1 Paused { why: Sleeps }"]);
    host.wait(Duration::from_secs(30));
    host.lists(&[("web1", 10)]);
    assert_eq!(host.reports(), ["1 Resumed"]);
}

#[test]
fn a_daemon_that_has_just_started_reports_the_end_of_a_pause_that_the_cluster_knows() {
    let mut host = Host::with_web1(&[("web1", 10)]);
    host.known(|assigned| assigned.paused = true);
    host.wait(Duration::from_secs(30));
    host.lists(&[("web1", 10)]);
    assert_eq!(host.reports(), ["1 Resumed"]);
}

#[test]
fn a_guest_that_is_paused_before_and_after_an_outage_is_reported_again() {
    let mut host = Host::with_web1(&[("web1", 10)]);
    host.stands_still("user");
    assert_eq!(host.after(2), ["1 Paused { why: User }"]);
    host.event(AgentEvent::Disconnected { reason: "end of file".into() });
    assert_eq!(host.after(10), ["1 Unknown { reason: \"libvirt does not answer: end of file\" }"]);
    host.event(AgentEvent::Connected);
    host.shows(DomainState::Paused, Some("user"));
    assert_eq!(host.after(0), ["1 Paused { why: User }"]);
}

#[test]
fn a_guest_on_a_full_disk_is_resumed_when_there_is_room() {
    let mut host = Host::with_web1(&[("web1", 10)]);
    host.event(AgentEvent::IoError { name: "web1".into(), detail: "vda enospc paused".into() });
    host.stands_still("ioerror");
    assert_eq!(host.reports(), ["1 IoError { detail: DiskError { error: \"vda enospc\", paused: true } }"]);
    assert_eq!(host.next_attempt(), Duration::ZERO);
    host.attempted(full());
    assert_eq!(host.after(0), [format!("1 Paused {{ why: DiskFull(\"{FILE}\") }}")]);
    host.known(|assigned| assigned.paused = true);
    for _ in 0..20 {
        assert_eq!(host.next_attempt(), Duration::from_secs(10), "it looks at the same intervals");
        host.attempted(full());
    }
    assert_eq!(host.reports(), [""; 0]);
    host.next_attempt();
    host.attempted(Answer::Resumed);
    host.shows(DomainState::Running, None);
    assert_eq!(host.after(4), [""; 0], "it may stop again");
    assert_eq!(host.after(1), ["1 Resumed"]);
    assert_eq!(host.after(3600), [""; 0]);
}

#[test]
fn a_guest_whose_disk_fails_again_is_resumed_less_and_less_often() {
    let mut host = Host::with_web1(&[("web1", 10)]);
    let fails = |host: &mut Host| {
        host.event(AgentEvent::IoError { name: "web1".into(), detail: "vda eio paused".into() });
        host.stands_still("ioerror");
    };
    fails(&mut host);
    let mut intervals = Vec::new();
    for _ in 0..8 {
        intervals.push(host.next_attempt().as_secs());
        host.attempted(Answer::Resumed);
        host.shows(DomainState::Running, None);
        fails(&mut host);
    }
    assert_eq!(intervals, [0, 10, 20, 40, 80, 160, 300, 300]);
    let reports = host.reports();
    assert!(
        reports.iter().all(|report| report == "1 IoError { detail: DiskError { error: \"vda eio\", paused: true } }"),
        "{reports:?}"
    );
    assert!(reports.len() <= 2, "{reports:?}");
}

#[test]
fn a_frozen_guest_and_one_that_an_administrator_paused_are_not_resumed() {
    let mut host = Host::with_web1(&[("web1", 10)]);
    host.stands_still("user");
    host.wait(Duration::from_secs(60));
    assert!(host.monitor.due_resumes(host.now).is_empty());
    let mut host = Host::with_web1(&[("web1", 10)]);
    host.known(|assigned| assigned.frozen = true);
    host.stands_still("ioerror");
    host.wait(Duration::from_secs(60));
    assert!(host.monitor.due_resumes(host.now).is_empty());
    host.known(|assigned| assigned.frozen = false);
    assert_eq!(host.next_attempt(), Duration::ZERO);
}

#[test]
fn a_panic_is_reported_if_libvirt_keeps_the_guest() {
    let mut host = Host::with_web1(&[("web1", 10)]);
    host.event(AgentEvent::Panicked { name: "web1".into() });
    host.event(AgentEvent::Paused { name: "web1".into(), why: "crashed".into() });
    host.shows(DomainState::Crashed, None);
    assert_eq!(host.reports(), [""; 0], "libvirt may restart it");
    assert_eq!(host.after(2), [PANICKED]);
}

#[test]
fn a_panic_is_reported_once_if_the_guest_starts_again() {
    let mut host = Host::with_web1(&[("web1", 10)]);
    host.event(AgentEvent::Panicked { name: "web1".into() });
    host.event(AgentEvent::Paused { name: "web1".into(), why: "crashed".into() });
    host.shows(DomainState::Crashed, None);
    host.event(AgentEvent::Rebooted { name: "web1".into() });
    assert_eq!(host.after(60), ["1 Panicked { restarted: true }"]);
    host.event(AgentEvent::Rebooted { name: "web1".into() });
    assert_eq!(host.reports(), ["1 Rebooted"], "the next time it rebooted by itself");
}

#[test]
fn a_panic_says_nothing_about_the_next_process() {
    let mut host = Host::with_web1(&[("web1", 10)]);
    host.event(AgentEvent::Panicked { name: "web1".into() });
    host.began("web1");
    host.job("web1", 1, Some(WorkOutcome::Started), Some(11));
    host.reports();
    host.event(AgentEvent::Rebooted { name: "web1".into() });
    assert_eq!(host.reports(), ["1 Rebooted"]);
}
