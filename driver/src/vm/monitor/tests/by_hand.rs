//! Migrations that an administrator orders with `virsh`, as the monitors of both hosts see them.

use super::*;

impl Host {
    /// Answers all due lists. Each shows web1 in this state.
    fn lists_web1(&mut self, state: DomainState) {
        self.request_lists();
        for (uri, issued) in std::mem::take(&mut self.requested) {
            let domains = domains(&[("web1", 10)]).into_iter().map(|domain| Domain { state, ..domain }).collect();
            self.monitor.listed(self.now, &uri, issued, Ok(Listing { domains, complete: true }));
        }
    }

    fn received(&mut self, runs: bool) {
        self.event(AgentEvent::Received { name: "web1".into(), runs });
    }

    /// The cluster asks whether web1 runs here, and it does not.
    fn is_asked(&mut self, epoch: u64) -> Vec<String> {
        self.began("web1");
        self.job("web1", epoch, Some(WorkOutcome::Looked { running: false }), None);
        self.reports()
    }
}

/// A host that does not run web1, which is started elsewhere.
fn target() -> Host {
    let mut host = Host::with_web1(&[]);
    host.state("web1", 1, ServiceState::Started, false);
    host.reports();
    host
}

#[test]
fn a_domain_that_a_migration_brings_is_no_copy_before_its_guest_runs() {
    let mut host = target();
    host.assignments.inventory_wanted = Some(1);
    host.assign();
    host.lists_web1(DomainState::Incoming);
    assert_eq!(host.reports(), ["inventory []"]);
    for _ in 0..10 {
        host.wait(Duration::from_secs(60));
        host.lists_web1(DomainState::Incoming);
    }
    assert_eq!(host.reports(), [""; 0]);
    host.started("web1", 10);
    host.received(true);
    host.wait(Duration::from_secs(9));
    assert_eq!(host.reports(), [""; 0], "its owner reports that it has left");
    host.wait(Duration::from_secs(2));
    assert_eq!(host.reports(), ["1 Running"]);
}

#[test]
fn the_target_says_whether_a_guest_ran_there_that_is_gone() {
    for ran in [false, true] {
        let mut host = target();
        if ran {
            host.started("web1", 10);
        }
        host.received(ran);
        if ran {
            assert_eq!(host.is_asked(2), ["2 Looked { running: false }"], "nothing says that it has ended");
            host.gone("web1", Some(10));
        }
        host.state("web1", 2, ServiceState::Started, false);
        assert_eq!(host.is_asked(2), [format!("2 Received {{ ran: {ran} }}")]);
    }
}

#[test]
fn the_end_of_another_migration_says_nothing_about_this_one() {
    let mut host = target();
    host.received(false);
    assert_eq!(host.is_asked(3), ["3 Looked { running: false }"], "there was another decision since");
    host.wait(Duration::from_secs(31));
    assert_eq!(host.is_asked(2), ["2 Looked { running: false }"], "it was long ago");

    let mut host = target();
    host.received(false);
    host.event(AgentEvent::Disconnected { reason: "end of file".into() });
    host.event(AgentEvent::Connected);
    assert_eq!(host.is_asked(2), ["2 Looked { running: false }"], "there may have been one without an event");

    let mut host = target();
    host.started("web1", 10);
    host.gone("web1", Some(10));
    assert_eq!(host.is_asked(2), ["2 Looked { running: false }"], "an administrator started a copy by hand");
}

#[test]
fn a_guest_that_a_migration_left_paused_is_reported_and_so_is_its_return() {
    let mut host = Host::with_web1(&[("web1", 10)]);
    host.event(AgentEvent::Paused { name: "web1".into(), why: "migration".into() });
    for _ in 0..10 {
        host.wait(Duration::from_secs(2));
        assert!(host.monitor.wake_at() <= host.now, "libvirt does not report when it gives the migration up");
        host.lists_web1(DomainState::Outgoing);
    }
    assert_eq!(host.reports(), [""; 0]);
    host.wait(Duration::from_secs(2));
    host.lists_web1(DomainState::Halted);
    host.lists_web1(DomainState::Halted);
    assert_eq!(host.reports(), ["1 Gone { why: Halted }"]);
    host.wait(Duration::from_secs(30));
    host.lists(&[("web1", 10)]);
    assert_eq!(host.reports(), ["1 Running"]);
}

#[test]
fn what_a_migration_left_behind_is_a_copy_to_destroy_once_the_service_runs_elsewhere() {
    for (state, reported) in [(ServiceState::Failed, &[][..]), (ServiceState::Started, &["2 HaltedCopy"][..])] {
        let mut host = Host::with_web1(&[("web1", 10)]);
        host.event(AgentEvent::Paused { name: "web1".into(), why: "migration".into() });
        host.reports();
        host.state("web1", 2, state, false);
        host.wait(Duration::from_secs(30));
        host.lists_web1(DomainState::Outgoing);
        host.wait(Duration::from_secs(2));
        assert_eq!(host.reports(), [""; 0], "its migration ends it");
        host.lists_web1(DomainState::Halted);
        host.wait(Duration::from_secs(1));
        assert_eq!(host.reports(), reported, "{state}");
    }
}
