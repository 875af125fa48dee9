//! Whether a VM serves, and what an administrator reads if it does not.

use crate::cluster::{Cluster, ONE, THREE, TWO, a};
use belay_proto::entry::{
    ClusterRequest, DeviceProblem, EntryPayload, FenceOutcome, Observation, ServiceRequest, WorkOutcome,
};
use belay_proto::fence_fault::{DeviceFault, MethodFault};
use belay_proto::health::{HealthReport, Network, NetworkReport, Uplink};
use belay_proto::serving::Serving;
use belay_proto::{NodeMode, ServiceName};

const OUTPUT: &str = "DeprecationWarning: 'pipes' is deprecated";

fn serving(cluster: &Cluster) -> Serving {
    cluster.state.service_statuses()[0].serving.unwrap()
}

/// Three hosts with BMCs. These VMs run on node2.
fn with_bmcs(vms: &[&str]) -> Cluster {
    let each = |line: &str| ["1", "2", "3"].map(|id| line.replace('N', id)).concat();
    let nodes = each(
        "<clusternode name='nodeN' nodeid='N'><fence><method name='m'><device name='bN'/></method></fence></clusternode>",
    );
    let devices = each("<fencedevice name='bN' agent='fence_ipmilan' ipaddr='192.0.2.11N'/>");
    let rm: String = vms.iter().map(|vm| format!("<vm name='{vm}' path='/vms'/>")).collect();
    let text = format!(
        "<cluster name='c' config_version='2'><clusternodes>{nodes}</clusternodes><fencedevices>{devices}</fencedevices>\
         <rm>{rm}</rm></cluster>"
    );
    let mut cluster = Cluster::new();
    cluster.apply(ONE, EntryPayload::Config { text });
    for (node, running) in [(TWO, vms), (ONE, &[]), (THREE, &[])] {
        cluster.inventory(node, running);
    }
    for service in cluster.state.service_statuses() {
        for node in [ONE, THREE, TWO] {
            let outcome = WorkOutcome::Looked { running: node == TWO };
            cluster.apply(node, EntryPayload::Outcome { service: service.name.clone(), epoch: service.epoch, outcome });
        }
    }
    assert_eq!(serving(&cluster), Serving::Yes);
    cluster
}

fn bmc_is_silent(cluster: &mut Cluster) {
    let faults = vec![MethodFault::Device { device: "b2".into(), fault: DeviceFault::Silent }];
    let outcome = FenceOutcome::Failed { reason: OUTPUT.into(), faults };
    cluster.pass(40).apply(ONE, EntryPayload::FenceOutcome { victim: TWO, attempt: 1, outcome });
}

#[test]
fn a_lost_host_with_a_dead_bmc_is_one_critical_alarm_before_all_others() {
    let mut cluster = with_bmcs(&["db1", "web1"]);
    let (device, fault, reason) = ("b2".into(), Some(DeviceFault::Silent), OUTPUT.into());
    let problems = vec![DeviceProblem {
        is_unconfirmed: false,
        port: None,
        node: TWO,
        device,
        says_off: false,
        off_during: None,
        fault,
        reason,
    }];
    cluster.apply(ONE, EntryPayload::DevicesChecked { version: None, problems });
    assert_eq!(
        cluster.alarm_texts(),
        ["node1 could not fence node2 with the device b2: its BMC (192.0.2.112) does not answer"]
    );
    assert_eq!(cluster.state.member_statuses(ONE)[1].agent_output, [format!("node1 asked b2: {OUTPUT}")]);

    cluster.ask(ClusterRequest::Lock {});
    cluster.view(&[ONE, THREE]);
    assert_eq!(serving(&cluster), Serving::HostLost);
    bmc_is_silent(&mut cluster);
    let alarms = cluster.pass(3600).state.alarms();
    let rated: Vec<_> = alarms.iter().map(|alarm| (alarm.name.as_str(), alarm.critical)).collect();
    assert_eq!(rated, [("host-not-fenced", true), ("fence-device-fails", false), ("services-locked", false)]);
    assert_eq!(
        alarms[0].text,
        "db1 and web1 are probably down. node2 is lost, and its BMC (192.0.2.112) does not answer. Make sure that node2 is \
         off, then run: belay ack-fence node2"
    );
    let rows = format!("{} {:?}", cluster.state.member_statuses(ONE)[1].detail, cluster.state.service_statuses());
    assert!(["Deprecation", "BMC", "ack-fence"].iter().all(|word| !rows.contains(word)), "{rows}");
    assert_eq!(cluster.said.iter().filter(|text| text.contains(OUTPUT)).collect::<Vec<_>>(), [OUTPUT]);
}

#[test]
fn the_vms_of_a_host_that_has_lost_only_its_daemon_are_not_called_down() {
    let mut cluster = with_bmcs(&["b", "c", "d", "e", "f", "g"]);
    cluster.view_on(&[ONE, THREE], &[ONE, TWO, THREE]);
    bmc_is_silent(&mut cluster);
    assert_eq!(serving(&cluster), Serving::Unknown);
    let text = cluster.alarm_texts().remove(0);
    assert!(text.starts_with("b, c, d, e and 2 more probably still run. belayd on node2 is lost"), "{text}");
}

#[test]
fn the_alarm_offers_ack_fence_only_after_the_host_has_left_the_ring() {
    let offers =
        |cluster: &Cluster| [cluster.alarm_texts(), cluster.alarm_data()].map(|all| all[0].contains("ack-fence"));
    let mut cluster = with_bmcs(&["db1"]);
    cluster.view_on(&[ONE, THREE], &[ONE, TWO, THREE]);
    bmc_is_silent(&mut cluster);
    assert_eq!(offers(&cluster), [false, false]);
    cluster.view(&[ONE, THREE]);
    assert_eq!(offers(&cluster), [true, true]);
}

#[test]
fn a_vm_serves_from_its_start_and_through_a_migration() {
    let mut cluster = Cluster::new();
    assert_eq!(serving(&cluster), Serving::NotWanted);
    cluster.ask(ServiceRequest::Enable { service: a(), target: Some(ONE), by_domain: false });
    assert_eq!(serving(&cluster), Serving::Down);
    cluster.ends(ONE, WorkOutcome::Started).ask(ServiceRequest::Migrate { service: a(), target: TWO });
    assert_eq!((cluster.does().as_str(), serving(&cluster)), ("migrating node1 to node2", Serving::Yes));
}

#[test]
fn a_vm_whose_storage_hangs_does_not_serve_and_makes_the_alarm_critical() {
    let mut cluster = Cluster::new().started_on(ONE);
    cluster.apply(
        ONE,
        EntryPayload::StorageHangs {
            kind: "vm".into(),
            domains: [("a".into(), "/vms".into())].into(),
            other_files: [].into(),
        },
    );
    let first = cluster.state.alarms().remove(0);
    assert_eq!(
        (serving(&cluster), first.name.as_str(), first.critical),
        (Serving::StorageHangs, "storage-hangs", true)
    );
}

#[test]
fn a_frozen_vm_that_has_died_does_not_serve() {
    let mut cluster = Cluster::new().started_on(ONE);
    cluster.ask(ServiceRequest::Freeze { service: a() });
    assert_eq!(serving(cluster.dies(ONE)), Serving::Down);
}

#[test]
fn virsh_gets_the_uuid_of_a_vm_whose_name_is_a_number() {
    let (mut cluster, uuid) = (with_bmcs(&["101"]), "6695eb01-f6a4-8304-79aa-97f2502e193f");
    let service = ServiceName::vm("101").unwrap();
    cluster.apply(TWO, EntryPayload::Uuids { vms: [(service.clone(), uuid.to_owned())].into() });
    let epoch = cluster.state.service(&service).unwrap().epoch;
    cluster.apply(TWO, EntryPayload::Observation { service, epoch, seen: Observation::Paused { why: "user".into() } });
    assert_eq!(serving(&cluster), Serving::Paused);
    assert!(cluster.alarm_texts()[0].ends_with(&format!("virsh resume {uuid}")), "{:?}", cluster.alarm_texts());
}

#[test]
fn maintenance_ends_the_alarm_about_a_host_that_stays_off() {
    let mut cluster = with_bmcs(&["db1"]);
    cluster.view(&[ONE, THREE]);
    cluster.ask(ClusterRequest::confirm_off(TWO));
    assert_eq!(cluster.alarm_data(), ["host-stays-off [node2] [] belay switch-on node2; belay why node2"]);
    cluster.ask(ClusterRequest::SetMode { node: TWO, mode: NodeMode::Maintenance, reason: String::new() });
    assert_eq!(cluster.alarm_data(), [""; 0]);
}

#[test]
fn a_vm_does_not_serve_while_its_host_has_no_uplink_for_it() {
    let (mut cluster, network) = (Cluster::new().started_on(TWO), Network::device("br0"));
    cluster.apply(TWO, EntryPayload::Networks([("a".to_owned(), [network.clone()].into())].into()));
    let lost = vec!["eno2".to_owned()];
    for (uplink, expected) in
        [(Uplink::Down { lost: lost.clone() }, Serving::NoNetwork), (Uplink::Up { lost }, Serving::Yes)]
    {
        let networks = vec![NetworkReport { network: network.clone(), uplink, hears: None, gateway_answers: None }];
        cluster.apply(TWO, EntryPayload::Health(HealthReport { networks, ..HealthReport::default() }.into()));
        assert_eq!(serving(cluster.pass(3)), expected);
        // A bond that has lost one port is an alarm too.
        assert!(cluster.alarm_data().iter().any(|alarm| alarm.starts_with("host-network [node2]")));
    }
}

#[test]
fn a_disk_error_that_has_reached_the_guest_is_an_alarm_until_it_reboots() {
    let mut cluster = Cluster::new().started_on(TWO);
    for (seen, expected) in [(Observation::IoError { detail: "vda eio".into() }, true), (Observation::Rebooted, false)]
    {
        cluster.apply(TWO, EntryPayload::Observation { service: a(), epoch: cluster.record().epoch, seen });
        assert_eq!(cluster.alarm_data().iter().any(|alarm| alarm.starts_with("guest-got-disk-error")), expected);
    }
}

#[test]
fn the_end_of_maintenance_counts_only_vms_that_have_left() {
    let mode = |mode| ClusterRequest::SetMode { node: TWO, mode, reason: String::new() };
    for (leaves, reason) in [(false, ""), (true, "1 VM returns")] {
        let mut cluster = Cluster::new().started_on(TWO);
        if !leaves {
            cluster.ask(ServiceRequest::Freeze { service: a() });
        }
        cluster.ask(mode(NodeMode::Maintenance));
        cluster.ask(mode(NodeMode::Maintenance));
        assert!(cluster.said.iter().any(|text| text.contains("node2 stays in maintenance")), "{:?}", cluster.said);
        if leaves {
            cluster.ends(TWO, WorkOutcome::MigrateEnded { ok: true, reason: String::new() });
            cluster.ends(TWO, WorkOutcome::Looked { running: false }).ends(ONE, WorkOutcome::Looked { running: true });
        }
        let id = cluster.ask(mode(NodeMode::Active));
        assert_eq!(cluster.answer(&id).unwrap().reason, reason);
    }
}
