//! Attempts that go through their methods more than once: during a grace period, and while they wait for a watchdog.

use super::*;
use belay_engine::work::RevocationStage;
use belay_proto::Span;

const BMC_AND_PDU: &[&[(&str, &str)]] = &[&[("fence_ipmilan", "off")], &[("fence_apc", "off")]];

fn in_grace(methods: &[&[(&str, &str)]], only_reads: bool) -> FenceWork {
    let mut work = FenceWork { may_be_off: true, ..work(3, 1, methods) };
    work.checks.only_reads = only_reads;
    work
}

#[test]
fn all_methods_are_polled_during_a_grace_period() {
    let mut host = Host::new();
    host.list_work(&[in_grace(BMC_AND_PDU, true)]);
    for (pdu, pause) in [(succeeded(), 5), (succeeded(), 10), (RunEnd::FoundOff, 1)] {
        host.expect("fence_ipmilan status of node3", failed());
        host.expect("fence_apc status of node3", pdu);
        host.wait(Duration::from_secs(pause - 1));
        assert!(host.runs.is_empty(), "a device that refuses the login gets longer and longer pauses");
        host.wait(Duration::from_secs(1));
    }
    assert_eq!(host.reported()[0], (3, 1, FenceOutcome::FoundOff { method: "m2".into() }));
    assert_eq!(host.signs.len(), 1, "each device reports \"on\" once");
}

#[test]
fn the_first_method_switches_even_if_the_grace_period_ends_during_a_later_one() {
    let mut host = Host::new();
    host.list_work(&[in_grace(BMC_AND_PDU, true)]);
    host.expect("fence_ipmilan status of node3", succeeded());
    host.list_work(&[in_grace(BMC_AND_PDU, false)]);
    assert_eq!(host.stopped, [host.runs[0].id], "the first method does not wait for that query");
    host.expect("fence_apc status of node3", RunEnd::Cancelled);
    host.expect("fence_ipmilan status of node3", succeeded());
    host.expect("fence_ipmilan off of node3 with quorum", succeeded());
}

#[test]
fn a_condition_that_was_skipped_is_checked_before_anything_is_switched() {
    let methods: &[&[_]] = &[&[("fence_heuristics_ping", ""), ("fence_ipmilan", "off")]];
    let mut host = Host::new();
    host.list_work(&[in_grace(methods, true)]);
    host.list_work(&[in_grace(methods, false)]);
    host.expect("fence_ipmilan status of node3", succeeded());
    assert!(describe(&host.runs[0]).starts_with("fence_heuristics_ping"), "{:?}", host.runs);
}

#[test]
fn devices_are_retried_while_a_watchdog_runs_and_only_read_while_the_victim_writes() {
    let waiting = |still_writes| {
        let mut work = FenceWork { watchdog: Some(Span::seconds(300)), ..work(3, 1, &BMC_AND_PDU[..1]) };
        work.checks.still_writes = still_writes;
        work
    };
    let mut host = Host::new();
    host.list_work(&[waiting(true)]);
    host.expect("fence_ipmilan off of node3 with quorum", failed());
    host.wait(Duration::from_secs(5));
    host.expect("fence_ipmilan status of node3", succeeded());
    assert!(host.runs.is_empty());
    host.list_work(&[waiting(false)]);
    host.expect("fence_ipmilan off of node3 with quorum", succeeded());
    assert!(matches!(host.reported()[..], [(3, 1, FenceOutcome::Confirmed { .. })]));
}

fn with_lease(revocation: RevocationStage) -> FenceWork {
    let mut work = FenceWork { watchdog: Some(Span::seconds(7)), ..work(3, 1, &[]) };
    work.checks.only_reads = revocation == RevocationStage::Postponed;
    (work.checks.revocation, work.checks.silent_within) = (revocation, Span::seconds(13));
    work
}

#[test]
fn only_a_complete_revocation_proves_the_reset_of_a_host_that_reads_the_witness() {
    let mut host = Host::new();
    for (stage, seconds) in [(RevocationStage::Postponed, 60), (RevocationStage::Ordered, 19)] {
        host.list_work(&[with_lease(stage)]);
        (0..seconds).for_each(|_| host.wait(Duration::from_secs(1)));
        assert_eq!(host.reported(), []);
    }
    host.list_work(&[with_lease(RevocationStage::Complete)]);
    assert_eq!(host.reported(), [(3, 1, FenceOutcome::WatchdogFired)]);

    let mut later = Host::new();
    later.list_work(&[with_lease(RevocationStage::Complete)]);
    assert_eq!(later.reported(), [(3, 1, FenceOutcome::WatchdogFired)]);
}

#[test]
fn an_attempt_fails_if_the_revocation_is_overdue() {
    let mut host = Host::new();
    host.list_work(&[with_lease(RevocationStage::Ordered)]);
    (0..23).for_each(|_| host.wait(Duration::from_secs(1)));
    assert!(
        matches!(&host.reported()[0], (3, 1, FenceOutcome::Failed { reason, .. }) if reason.contains("revocation"))
    );
}
