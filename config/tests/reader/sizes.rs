use super::{found, model, said, with, with_rm};
use belay_config::model::{FenceDaemon, GuestShutdown};
use belay_proto::{NodeId, ServiceName, Span};

fn vm(attributes: &str) -> String {
    with_rm(&format!("<vm name='web' path='/vms' {attributes}/>"))
}

/// The valid cluster with these attributes of its first node.
fn node(attributes: &str) -> String {
    with("").replace("name=\"n1\" nodeid", &format!("name=\"n1\" {attributes} nodeid"))
}

#[test]
fn sizes_of_vms_and_hosts_are_read_and_missing_ones_stay_open() {
    let cluster = model(&vm("memory='2G' vcpus='4'"));
    let web = &cluster.services[&ServiceName::vm("web").unwrap()].policy;
    assert_eq!((web.memory_mib, web.vcpus), (Some(2048), Some(4)));
    assert_eq!((cluster.nodes[&NodeId(1)].memory_mib, cluster.nodes[&NodeId(1)].cpus), (None, None));
    let cluster = model(&node("memory='512' cpus='64'"));
    assert_eq!((cluster.nodes[&NodeId(1)].memory_mib, cluster.nodes[&NodeId(1)].cpus), (Some(512), Some(64)));
    let web = &model(&vm("memory='' vcpus=''")).services[&ServiceName::vm("web").unwrap()].policy.clone();
    assert_eq!((web.memory_mib, web.vcpus), (None, None), "an empty attribute is none");
}

#[test]
fn an_invalid_size_is_an_error() {
    assert_eq!(found(&vm("memory='lots'")), ["8:32: error: memory='lots' is not an amount of memory"]);
    assert_eq!(found(&node("memory='0'")), ["3:24: error: memory='0' is not an amount of memory"]);
    for (attributes, finding) in [
        ("memory='99999999999T'", "error: memory='99999999999T' is not an amount of memory"),
        ("memory='2097152T'", "error: memory='2097152T' is not an amount of memory"),
        ("vcpus='0'", "error: vcpus='0' is not a whole number from 1 to 65536"),
        ("vcpus='-1'", "error: vcpus='-1' is not a whole number from 1 to 65536"),
    ] {
        assert_eq!(said(&vm(attributes)), [finding]);
    }
    assert_eq!(said(&node("cpus='x'")), ["error: cpus='x' is not a whole number from 1 to 65536"]);
}

#[test]
fn a_vms_priority_is_any_whole_number() {
    let priority = |text: &str| model(&vm(text)).services[&ServiceName::vm("web").unwrap()].policy.priority;
    assert_eq!((priority(""), priority("priority='0'"), priority("priority='101'")), (0, 0, 101));
    assert_eq!(said(&vm("priority='first'")), ["error: priority='first' is not a whole number from 0 to 4294967295"]);
}

#[test]
fn settings_about_hangs_that_would_surprise_are_named() {
    assert_eq!(said(&vm("hang_timeout='0'")), ["error: hang_timeout is 0s"]);
    assert_eq!(said(&vm("guest_hang='reboot'")), ["error: guest_hang='reboot' is not known"]);
    assert_eq!(said(&vm("status_program='x'")), ["warning: a failure of status_program only raises an alarm"]);
    let ignored = said(&vm("status_program='x' guest_hang='ignore'"));
    assert_eq!(ignored, ["warning: status_program is not run, because guest_hang is ignore"]);
}

#[test]
fn guest_shutdown_is_stop_or_restart() {
    let read = |text: &str| model(&vm(text)).services[&ServiceName::vm("web").unwrap()].policy.guest_shutdown;
    assert_eq!(read(""), GuestShutdown::Stop);
    assert_eq!(read("guest_shutdown='restart'"), GuestShutdown::Recover);
    assert_eq!(read("guest_shutdown='recover'"), GuestShutdown::Recover);
    assert_eq!(read("guest_shutdown='Stop'"), GuestShutdown::Stop);
    assert_eq!(said(&vm("guest_shutdown='accept'")), ["error: guest_shutdown='accept' is not known"]);
}

#[test]
fn daemon_grace_is_a_duration_and_not_too_short() {
    let grace = |text: &str| with(&format!("<fence_daemon daemon_grace='{text}'/>"));
    assert_eq!(model(&grace("2m")).fence_daemon.daemon_grace, Span::seconds(120));
    assert_eq!(model(&grace("")).fence_daemon.daemon_grace, FenceDaemon::default().daemon_grace);
    assert_eq!(said(&grace("2m")), Vec::<String>::new());
    assert_eq!(
        found(&grace("0")),
        ["8:15: warning: a daemon_grace of 0s is shorter than a restart of belayd may take"]
    );
    assert_eq!(model(&grace("0")).fence_daemon.daemon_grace, Span::ZERO, "it is what was asked for");
    assert_eq!(said(&grace("soon")), ["error: daemon_grace='soon' is not a length of time"]);
}

#[test]
fn a_percentage_may_have_its_sign_once_all_hosts_accept_that() {
    let text = "<cluster name='c' config_version='1'><clusternodes><clusternode name='n' nodeid='1'/></clusternodes>\
                <rm reserve_percent='10 %'/></cluster>";
    assert_eq!(model(text).reserve_percent, Some(10));
    assert_eq!(belay_config::read("cluster.conf", text).protocol, belay_proto::Protocol::V0_5);
}
