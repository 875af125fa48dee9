use super::*;

/// Scripts, alerts and stores have these names. Add each new one, and never change one.
const NAMES: &str = "
    adopted agent-output answers-after-off armed avoids-host back-from-split balances config-changed config-ignored
    config-in-force confirmed-off copy-found copy-gone corosync-conf-in-use corosync-conf-not-read
    corosync-conf-not-written corosync-conf-taken-over corosync-stopped daemon-answers daemon-left daemon-lost
    date-adjusted decision-refused definition-differs definition-in-force definition-kept definition-reverted
    definition-set-aside dependency-gone died disabled disabled-by-upgrade disarmed disk-chosen disk-locked
    disks-changed drain-blocked enabled ended-for-hang ended-with-host fails-back fencing-attempted fencing-averted
    fencing-decided fencing-failed fencing-requested frozen frozen-by-guard hand-over-requested
    handed-over hangs heartbeat-unchecked host-assumed-off
    host-emptied-for-fencing host-empty host-excluded host-fenced host-gives-up host-healthy host-is-silent
    host-joined host-leaves host-left host-left-out host-lost host-may-be-back host-stays host-stays-off
    host-still-writes host-trusted host-unhealthy hosts-power-off hypervisor-answers hypervisor-restarts
    hypervisor-silent job-aborted killed lease-revoked
    left-with-locks links-down links-up lock-manager-waits lock-not-removed
    lock-removed locked lost-host-is-on lost-host-removed lost-in-migration makes-room may-be-cut-off migrated
    migrating migration-cancelled migration-failed migration-postponed migration-switched missing mode-changed
    moved-away name-changed nfs-locks-kept no-fence-method no-host-could-start nothing-to-stop
    panicked panicked-and-restarted
    partly-switched-on patch-ended patch-paused patch-requested patch-step paused powered-off proof-vetoed
    protocol-in-force quorate rebooted recovery-decided relocates remains-ended-with-host remains-gone renewal-failed
    renewal-requested request-refused requested requested-fencing-failed reset-by-watchdog resource-failed
    resource-in-the-way resource-released resources-changed resources-not-changed restart-paused restored runs-in-part
    runs-normally runs-twice runs-whole saved secrets-renewed service-added service-removed shutdown-over
    shutdown-requested snapshots-refused start-failed start-waits started starting state-cannot-follow state-lost
    stays stays-failed stop-failed stop-withdrawn stopped stopped-for-restart stopping stops-before-dependency
    stops-for-patch stops-for-shutdown storage-answers storage-hangs store-not-writable store-writable
    switch-on-failed switch-on-given-up switch-on-requested switched-on switching-on tap-put-back troubled undo-failed
    unfenced unfencing unfencing-failed unfencing-requested unfrozen unlocked watchdog-armed witness-created
    witness-retired wrong-fence-device";

#[test]
fn no_name_changes_and_none_is_there_twice() {
    let mut names: Vec<&str> = EventName::ALL.iter().map(|name| name.word()).collect();
    names.sort_unstable();
    assert_eq!(names, NAMES.split_whitespace().collect::<Vec<_>>());
    assert!(names.iter().all(|name| name.chars().all(|c| c.is_ascii_lowercase() || c == '-')));
}

#[test]
fn an_event_of_a_newer_daemon_is_read_without_its_name() {
    let text =
        r#"{"id":{"index":1,"part":0},"time":1,"kind":"member","name":"moon-is-full","severity":"info","text":""}"#;
    assert_eq!(serde_json::from_str::<HistoryEvent>(text).unwrap().name, None);
}
