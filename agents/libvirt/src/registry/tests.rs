//! Tests which events the registry emits for each order in which observations can arrive.

use super::*;

const UUID: &str = "be1a0000-0000-4000-8000-000000000001";

struct Scenario {
    registry: Registry,
    now: Instant,
}

impl Scenario {
    /// web1 runs in process 1.
    fn new() -> Self {
        let mut scenario = Self { registry: Registry::default(), now: Instant::now() };
        assert_eq!(scenario.runs(Some(1)), [AgentEvent::Started { name: "web1".into(), pid: Some(1) }]);
        scenario
    }

    fn runs(&mut self, pid: Option<u32>) -> Vec<AgentEvent> {
        self.is_listed(pid, DomainState::Running)
    }

    fn is_listed(&mut self, pid: Option<u32>, state: DomainState) -> Vec<AgentEvent> {
        self.registry.seen(&SeenDomain { name: "web1", uuid: UUID, pid, state }, self.now)
    }

    fn libvirt(&mut self, change: Change, alive: bool) -> Vec<AgentEvent> {
        self.registry.libvirt_event(UUID, &change, alive, self.now)
    }

    fn dies(&mut self, pid: u32) -> Vec<AgentEvent> {
        self.registry.process_died(pid, |_| false, self.now)
    }

    fn later(&mut self) -> Vec<AgentEvent> {
        self.registry.flushed(self.now);
        self.now += REASON_WAIT;
        self.registry.report_deaths(self.now)
    }
}

fn gone(why: GoneReason, pid: Option<u32>, witness: Witness) -> [AgentEvent; 1] {
    [AgentEvent::Gone { name: "web1".into(), why, pid, witness }]
}

const STOPPED: Change = Change::Stopped { why: Stopped::Otherwise };

#[test]
fn a_death_that_the_kernel_and_libvirt_report_is_one_event() {
    let mut scenario = Scenario::new();
    assert_eq!(scenario.dies(1), [], "the reason may still arrive");
    assert!(scenario.registry.next_report().is_some());
    assert_eq!(scenario.later(), gone(GoneReason::Died, Some(1), Witness::Pidfd));
    assert_eq!(scenario.libvirt(STOPPED, false), []);
    assert_eq!(scenario.dies(1), []);
    assert_eq!(scenario.later(), []);
}

#[test]
fn a_shutdown_by_the_guest_is_recognised_from_an_event_before_or_just_after_the_death() {
    let announcement = Change::ShuttingDown { by_guest: true };
    let shutting_down = AgentEvent::ShuttingDown { name: "web1".into() };
    let [end] = gone(GoneReason::GuestShutdown, Some(1), Witness::Pidfd);

    let mut before = Scenario::new();
    assert_eq!(before.libvirt(announcement.clone(), true), std::slice::from_ref(&shutting_down));
    assert_eq!(before.dies(1), std::slice::from_ref(&end));

    let mut after = Scenario::new();
    assert_eq!(after.dies(1), []);
    assert_eq!(after.libvirt(announcement, false), [shutting_down, end]);
    assert_eq!(after.later(), []);
}

#[test]
fn the_report_of_an_end_that_libvirt_has_noted_waits_for_its_event() {
    let dies = || {
        let mut scenario = Scenario::new();
        assert_eq!(scenario.registry.process_died(1, |name| name == "web1", scenario.now), []);
        scenario.now += REASON_WAIT_MAX;
        assert_eq!(scenario.later(), [], "libvirt has not sent its event yet");
        assert!(scenario.registry.waits_for_reason(UUID));
        scenario
    };
    let end = dies().libvirt(Change::ShuttingDown { by_guest: true }, false);
    assert_eq!(end[1..], gone(GoneReason::GuestShutdown, Some(1), Witness::Pidfd));

    let mut silent = dies();
    silent.now += STOPPED_WAIT;
    assert_eq!(silent.later(), gone(GoneReason::Missing, Some(1), Witness::Pidfd), "it may have been migrated");
}

/// Plays libvirt's `events` with the exit of the process before each of them, and after the last. Returns the reports
/// of the exit for each of these orders.
fn reports_in_each_order(events: &[Change]) -> Vec<Vec<GoneReason>> {
    let play = |exit: usize| {
        let (mut scenario, mut sent) = (Scenario::new(), Vec::new());
        for (position, change) in events.iter().enumerate() {
            if position == exit {
                // libvirt's status file is ahead of its events, and has long shown the first one.
                sent.extend(scenario.registry.process_died(1, |_| true, scenario.now));
            }
            sent.extend(scenario.later());
            // libvirt reports the stop only after the exit, but the agent may handle that event before the pidfd.
            let alive = position < exit && !matches!(change, Change::Stopped { .. });
            sent.extend(scenario.libvirt(change.clone(), alive));
        }
        sent.extend([scenario.dies(1), scenario.later()].concat());
        let reason = |event| if let AgentEvent::Gone { why, .. } = event { Some(why) } else { None };
        sent.into_iter().filter_map(reason).collect()
    };
    (0..=events.len()).map(play).collect()
}

/// libvirt 11 reports the signal with which it ends QEMU itself, and libvirt 9 does not.
#[test]
fn an_exit_has_libvirts_reason_in_any_order_of_events_and_with_or_without_a_signal() {
    const SIGNAL: Change = Change::ShuttingDown { by_guest: false };
    let exits = [
        (Some("migration"), Stopped::Migrated, Some(GoneReason::Migrated)),
        (Some("postcopy"), Stopped::Migrated, Some(GoneReason::Migrated)),
        (Some("user"), Stopped::Migrated, Some(GoneReason::Migrated)),
        (Some("user"), Stopped::Saved, Some(GoneReason::Saved)),
        (Some("migration"), Stopped::Otherwise, Some(GoneReason::Interrupted)),
        (None, Stopped::Otherwise, Some(GoneReason::Died)),
        (None, Stopped::Reverted, None),
    ];
    for (pause, why, reported) in exits {
        for signal in [None, Some(SIGNAL)] {
            let events = [pause.map(|why| Change::Paused { why }), signal, Some(Change::Stopped { why })];
            let events: Vec<Change> = events.into_iter().flatten().collect();
            for (exit, reports) in reports_in_each_order(&events).into_iter().enumerate() {
                assert_eq!(reports, Vec::from_iter(reported), "the process exits after {exit} of {events:?}");
            }
        }
    }
    let terminated = reports_in_each_order(&[SIGNAL, Change::Stopped { why: Stopped::Shutdown }]);
    assert_eq!(terminated, [[GoneReason::Died]; 3]);
}

#[test]
fn a_signal_to_the_emulator_is_no_shutdown_by_the_guest() {
    let mut scenario = Scenario::new();
    assert_eq!(scenario.libvirt(Change::ShuttingDown { by_guest: false }, true), []);
    let end = scenario.libvirt(Change::Stopped { why: Stopped::Shutdown }, false);
    assert_eq!(end, gone(GoneReason::Died, Some(1), Witness::Libvirt));
}

#[test]
fn a_late_event_about_an_earlier_process_does_not_end_the_present_one() {
    let mut scenario = Scenario::new();
    scenario.dies(1);
    scenario.later();
    assert_eq!(scenario.runs(Some(2)), [AgentEvent::Started { name: "web1".into(), pid: Some(2) }]);
    assert_eq!(scenario.libvirt(STOPPED, true), []);
    assert_eq!(scenario.registry.get(UUID).and_then(|r| r.pid), Some(2));
}

#[test]
fn before_a_new_process_the_end_of_the_old_one_is_reported() {
    let mut scenario = Scenario::new();
    scenario.dies(1);
    let [end] = gone(GoneReason::Died, Some(1), Witness::Pidfd);
    assert_eq!(scenario.runs(Some(2)), [end, AgentEvent::Started { name: "web1".into(), pid: Some(2) }]);
    assert_eq!(scenario.later(), []);
}

#[test]
fn a_revert_is_no_death_unless_no_process_follows() {
    let reverts = || {
        let mut scenario = Scenario::new();
        scenario.registry.suspect_revert(1, |_| true);
        assert_eq!([scenario.dies(1), scenario.later()], [[], []]);
        assert_eq!(scenario.libvirt(Change::Stopped { why: Stopped::Reverted }, false), []);
        let mut list = Vec::new();
        scenario.registry.add_reverting(&mut list);
        assert_eq!(list.len(), 1);
        scenario
    };
    assert_eq!(reverts().runs(Some(2)), [AgentEvent::Started { name: "web1".into(), pid: Some(2) }]);
    let failed = reverts().libvirt(Change::Started { arriving: false }, false);
    assert_eq!(failed, gone(GoneReason::Died, Some(1), Witness::Libvirt));
    let mut silent = reverts();
    silent.now += REVERT_WAIT;
    assert_eq!(silent.later(), gone(GoneReason::Died, Some(1), Witness::Pidfd));
}

const MIGRATED: Change = Change::Stopped { why: Stopped::Migrated };

#[test]
fn a_migration_is_no_death_in_any_order_of_events() {
    let mut scenario = Scenario::new();
    assert_eq!(scenario.libvirt(MIGRATED, false), gone(GoneReason::Migrated, Some(1), Witness::Libvirt));

    // An administrator had paused the guest before, so libvirt does not report a pause for the migration.
    for why in ["migration", "user"] {
        let mut scenario = Scenario::new();
        scenario.libvirt(Change::Paused { why }, true);
        assert_eq!(scenario.dies(1), []);
        assert_eq!(scenario.later(), [], "libvirt has not said how it ended");
        assert_eq!(scenario.libvirt(MIGRATED, false), gone(GoneReason::Migrated, Some(1), Witness::Pidfd));
    }

    let mut scenario = Scenario::new();
    scenario.registry.set_migrating(UUID, true);
    assert_eq!(scenario.dies(1), []);
    scenario.now += STOPPED_WAIT;
    assert_eq!(scenario.later(), gone(GoneReason::Migrated, Some(1), Witness::Pidfd), "libvirt says nothing");
}

#[test]
fn a_guest_that_dies_while_it_is_paused_for_a_migration_may_run_at_the_target() {
    let mut scenario = Scenario::new();
    scenario.libvirt(Change::Paused { why: "migration" }, true);
    scenario.dies(1);
    assert_eq!(scenario.libvirt(STOPPED, false), gone(GoneReason::Interrupted, Some(1), Witness::Pidfd));
}

#[test]
fn a_domain_that_a_migration_brings_starts_when_its_guest_runs_here() {
    let arrives = || {
        let mut scenario = Scenario { registry: Registry::default(), now: Instant::now() };
        assert_eq!(scenario.is_listed(Some(1), DomainState::Incoming), []);
        assert_eq!(scenario.libvirt(Change::Paused { why: "migration" }, true), []);
        scenario
    };
    let started = AgentEvent::Started { name: "web1".into(), pid: Some(1) };
    let received = |runs| AgentEvent::Received { name: "web1".into(), runs };

    let mut scenario = arrives();
    assert_eq!(scenario.is_listed(None, DomainState::Alive), [], "libvirt does not answer");
    assert_eq!(scenario.libvirt(Change::Resumed, true), [started.clone(), received(true)]);
    scenario.dies(1);
    assert_eq!(scenario.later(), gone(GoneReason::Died, Some(1), Witness::Pidfd));

    let mut scenario = arrives();
    assert_eq!(scenario.is_listed(Some(1), DomainState::Running), std::slice::from_ref(&started), "no event came");

    let mut scenario = arrives();
    assert_eq!(scenario.dies(1), []);
    assert_eq!(scenario.later(), [], "libvirt may not have said yet that it ran");
    assert_eq!(scenario.libvirt(STOPPED, false), [received(false)]);

    let mut scenario = arrives();
    scenario.dies(1);
    scenario.now += STOPPED_WAIT;
    assert_eq!(scenario.later(), [], "it may have run");
    assert_eq!(scenario.registry.next_report(), None);

    // At first only its process is seen, because libvirt is busy with it.
    let mut scenario = Scenario { registry: Registry::default(), now: Instant::now() };
    scenario.is_listed(Some(1), DomainState::Alive);
    assert_eq!(scenario.is_listed(Some(1), DomainState::Incoming), []);
    scenario.dies(1);
    assert_eq!(scenario.libvirt(STOPPED, false), [received(false)]);
}

#[test]
fn a_death_after_a_failed_migration_or_a_reboot_is_a_death() {
    for cure in [Change::Resumed, Change::Rebooted] {
        let mut scenario = Scenario::new();
        scenario.libvirt(Change::Paused { why: "migration" }, true);
        scenario.libvirt(cure, true);
        scenario.dies(1);
        let mut end = scenario.later();
        // After a reboot, the guest may still be paused.
        end.extend(scenario.libvirt(STOPPED, false));
        assert_eq!(end, gone(GoneReason::Died, Some(1), Witness::Pidfd));
    }
}

#[test]
fn a_resume_is_reported_only_after_a_pause() {
    let mut scenario = Scenario::new();
    assert_eq!(scenario.libvirt(Change::Resumed, true), [], "libvirt sends it at each start");
    scenario.libvirt(Change::Paused { why: "user" }, true);
    assert_eq!(scenario.libvirt(Change::Resumed, true), [AgentEvent::Resumed { name: "web1".into() }]);
}

#[test]
fn the_report_of_a_death_waits_for_libvirts_event_loop_for_a_limited_time() {
    let mut scenario = Scenario::new();
    assert_eq!(scenario.dies(1), []);
    scenario.now += REASON_WAIT;
    assert_eq!(scenario.registry.report_deaths(scenario.now), [], "libvirt's event loop has not delivered the reason");
    scenario.now += REASON_WAIT_MAX;
    let end = scenario.registry.report_deaths(scenario.now);
    assert_eq!(end, gone(GoneReason::Missing, Some(1), Witness::Pidfd), "it may have been migrated");
}

#[test]
fn a_list_says_nothing_about_events_after_its_start() {
    let mut scenario = Scenario { registry: Registry::default(), now: Instant::now() };
    let asked = scenario.now;
    scenario.now += REASON_WAIT;
    scenario.runs(None);
    assert_eq!(scenario.registry.missing(UUID, asked, scenario.now), [], "it started after that");
    let asked = scenario.now + REASON_WAIT;
    scenario.now = asked + REASON_WAIT;
    assert_eq!(scenario.registry.missing(UUID, asked, scenario.now), gone(GoneReason::Missing, None, Witness::List));
    assert!(
        scenario.registry.gone_since(UUID, asked) && !scenario.registry.gone_since(UUID, scenario.now + REASON_WAIT)
    );
}
