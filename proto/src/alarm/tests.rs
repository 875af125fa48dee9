use super::*;

fn command(words: &[&str], on: Option<&str>) -> Command {
    Command { words: words.iter().map(|word| (*word).to_owned()).collect(), on: on.map(str::to_owned) }
}

#[test]
fn commands_have_the_hosts_and_services_as_whole_words() {
    let vm = ServiceName::vm("HOST's VM").unwrap();
    let paused = AlarmKind::GuestPaused.alarm("").on(["node2"]).of([&vm]);
    assert_eq!(paused.commands, [command(&["virsh", "resume", "--domain", "HOST's VM"], Some("node2"))]);
    let disabled = AlarmKind::DisabledVmRuns.alarm("").of([&vm]).on(["node2"]);
    assert_eq!(disabled.commands, [command(&["belay", "enable", "vm:HOST's VM"], None)]);
}

#[test]
fn there_is_no_command_that_would_act_on_something_else() {
    for host in ["test", "help", "--yes"] {
        assert_eq!(AlarmKind::StorageHangs.alarm("").on([host]).commands, [], "{host}");
    }
    for (vm, commands) in [("101", 0), ("6695eb01-f6a4-8304-79aa-97f2502e193f", 0), ("101a", 1), ("cafe", 1)] {
        let alarm = AlarmKind::FailedVmHasCopy.alarm("").on(["test"]).of([&ServiceName::vm(vm).unwrap()]);
        assert_eq!(alarm.commands.len(), commands, "{vm}");
    }
}

#[test]
fn a_command_is_there_once_for_each_host_that_it_needs() {
    let start = |host| command(&["systemctl", "start", "belayd"], Some(host));
    assert_eq!(AlarmKind::TooFewDaemons.alarm("").on(["a", "b"]).commands, [start("a"), start("b")]);
    assert_eq!(AlarmKind::TooFewDaemons.alarm("").commands, []);
    assert_eq!(AlarmKind::MigrationBroken.alarm("").on(["a", "b"]).commands, [command(&["belay", "doctor"], None)]);
}

#[test]
fn an_alarm_of_a_newer_daemon_is_read_and_keeps_its_commands() {
    let text =
        r#"{"name":"moon-is-full","hosts":[],"services":[],"commands":[{"words":["howl"]}],"text":"t","more":1}"#;
    let alarm: Alarm = serde_json::from_str(text).unwrap();
    assert_eq!((alarm.kind(), alarm.commands), (None, vec![command(&["howl"], None)]));
}

/// Scripts and rules for alerts use these names. Add each new one, and never change one.
const NAMES: &str = "
    authkey-differs authkey-missing cluster-disarmed cluster-shuts-down config-edited config-not-written config-refused
    corosync-conf-differs corosync-conf-not-used corosync-conf-outdated decision-refused definition-differs
    definition-missing disabled-vm-runs disk-locked failed-vm-has-copy failover-at-risk fence-device-fails fence-method-wrong fenced-host-writes
    fencing-announced fencing-unproven
    frozen-guest-stands-still frozen-vm-has-copy guest-disk-failed guest-disk-full guest-got-disk-error guest-hangs
    guest-held guest-panicked guest-paused guest-sleeps host-cut-off host-handed-over host-hardware
    host-is-older host-left-out host-lost-state host-missing host-needs-upgrade host-network host-not-fenced
    host-not-unfenced host-stays-off host-unprotected host-unstable hypervisor-silent image-unknown-to-libvirt
    lock-manager-failed
    lock-manager-problem many-vms-unprotected migration-broken migration-waits no-fence-method no-quorum patch-paused
    program-unmanaged qemu-hangs
    removed-host-runs renewal-failed resource-agent-silent resource-unmanaged ring-silent ring-stalls second-host-awaited
    service-down service-flawed service-has-copy service-keeps-failing service-not-stopped service-partial service-state-lost
    service-unprotected services-locked snapshots-refused state-is-outdated state-lost status-program-fails stopped-vm-runs storage-hangs
    storage-needs-host store-not-writable store-too-new tap-loose too-few-daemons unit-inactive vm-breaks-rule vm-down vm-files-on-one-host
    vm-frozen-by-belay vm-keeps-crashing vm-left-cluster vm-not-stopped vm-ran-twice vm-renamed vm-runs-twice vm-unprotected
    vms-conflict witness-fails witness-refuses";

#[test]
fn no_name_changes_and_none_is_there_twice() {
    let mut names: Vec<&str> = AlarmKind::ALL.iter().map(|kind| kind.row().name).collect();
    names.sort_unstable();
    assert_eq!(names, NAMES.split_whitespace().collect::<Vec<_>>());
    assert!(names.iter().all(|name| name.chars().all(|c| c.is_ascii_lowercase() || c == '-')));
}
