//! The checks whether VMs can run on each host.

use crate::cluster::{Cluster, ONE, THREE, TWO, a};
use belay_engine::Fate;
use belay_engine::what_if::{Survival, WhatIf};
use belay_proto::check::{Finding, FindingKind, Found};
use belay_proto::disks::{DiskFacts, KnownDisk, KnownDisks};
use belay_proto::entry::{ClusterRequest, EntryPayload, Observation, WorkOutcome};
use belay_proto::health::HealthReport;
use belay_proto::{NodeId, ServiceRequest};

fn missing_bridge() -> Finding {
    Finding::new(FindingKind::Network, "there is no bridge br0")
}

fn found(finding: Finding, vms: &[&str]) -> Found {
    Found::new(finding, vms.iter().map(|vm| (*vm).to_owned()).collect())
}

impl Cluster {
    /// The round that a host has to check.
    fn ordered(&self, node: NodeId) -> Option<u64> {
        self.state.assignments(node, self.state.index()).check.map(|order| order.round)
    }

    fn checked(&mut self, node: NodeId, found: Option<Vec<Found>>) {
        let round = self.ordered(node).unwrap();
        self.apply(node, EntryPayload::Checked { round, found });
    }
}

#[test]
fn hosts_check_after_a_change_at_night_on_request_and_when_they_join() {
    let mut cluster = Cluster::new();
    let all = [ONE, TWO, THREE];
    let check_all = |cluster: &mut Cluster| {
        for node in all {
            cluster.checked(node, Some(Vec::new()));
            assert_eq!(cluster.ordered(node), None, "it reports once");
        }
        assert!(cluster.state.check_results().waiting_for.is_empty());
    };
    check_all(&mut cluster);
    cluster.add_vm("b");
    check_all(&mut cluster);
    let request = cluster.ask(ClusterRequest::CheckVms {});
    assert!(cluster.answer(&request).is_some());
    assert_eq!(cluster.state.check_results().waiting_for, all);
    check_all(&mut cluster);
    cluster.pass(24 * 3600);
    check_all(&mut cluster);
    cluster.view(&[ONE, TWO]);
    cluster.reborn(&[ONE, TWO, THREE]);
    check_all(&mut cluster);
}

#[test]
fn a_report_from_a_discarded_history_does_not_outrank_later_ones() {
    let mut cluster = Cluster::new();
    let round = cluster.ordered(ONE).unwrap();
    cluster.apply(ONE, EntryPayload::Checked { round: round + 2, found: None });
    cluster.reborn(&[ONE, TWO, THREE]);
    cluster.checked(ONE, None);
    assert_eq!(cluster.ordered(ONE), None, "belay patch would wait for this check for ever");
}

#[test]
fn a_vm_whose_unit_is_active_on_one_host_is_unprotected() {
    let mut cluster = Cluster::with("requires_units='dlm'");
    for node in [ONE, TWO, THREE] {
        let units = [("dlm.service".to_owned(), node == ONE)].into();
        cluster.apply(node, EntryPayload::Health(HealthReport { units, ..HealthReport::default() }.into()));
    }
    assert_eq!(cluster.state.check_results().unprotected[0].reason, "node2, node3: dlm.service is not active");
}

#[test]
fn a_vm_that_only_one_host_can_run_is_unprotected() {
    let mut cluster = Cluster::new();
    cluster.checked(ONE, Some(Vec::new()));
    cluster.checked(TWO, Some(vec![found(missing_bridge(), &["a"])]));
    assert_eq!(cluster.alarm_texts(), [""; 0]);
    cluster.checked(THREE, Some(vec![found(missing_bridge(), &["a"])]));
    let results = cluster.state.check_results();
    assert_eq!(results.findings.len(), 1, "the same finding appears once");
    assert_eq!((&results.findings[0].vms, &results.findings[0].hosts), (&vec!["a".to_owned()], &vec![TWO, THREE]));
    assert_eq!(results.unprotected[0].only, Some(ONE));
    let alarm = "vm:a can run on node1 only (node2, node3: there is no bridge br0)";
    assert_eq!(cluster.alarm_texts(), [alarm]);
    assert_eq!(cluster.alarm_data(), ["vm-unprotected [node1] [vm:a] belay vm check"]);

    cluster.ask(ClusterRequest::CheckVms {});
    cluster.checked(TWO, None);
    assert_eq!(cluster.alarm_texts(), [alarm], "nothing has changed there");
    cluster.checked(THREE, Some(Vec::new()));
    assert_eq!(cluster.alarm_texts(), [""; 0]);
}

#[test]
fn all_hosts_compare_their_storage_when_the_disks_of_a_vm_lie_elsewhere() {
    let mut cluster = Cluster::new().started_on(ONE);
    let disks = |file: &str, storage: &str| {
        let source = Some(format!("file {file}"));
        let facts = DiskFacts { storage: Some(storage.to_owned()), ..DiskFacts::default() };
        let disk = KnownDisk {
            target: "vda".to_owned(),
            was: source.clone(),
            now: source,
            element: None,
            format: None,
            facts,
        };
        KnownDisks::from(vec![disk])
    };
    let mut report = |file: &str, storage: &str| {
        for node in [ONE, TWO, THREE] {
            if cluster.ordered(node).is_some() {
                cluster.checked(node, Some(Vec::new()));
            }
        }
        cluster.apply(ONE, EntryPayload::Disks { vm: a(), disks: disks(file, storage) });
        let order = cluster.state.assignments(TWO, cluster.state.index()).check;
        order.map(|order| order.disks.get(&a()).cloned().unwrap_or_default())
    };
    assert_eq!(report("/vms/a", "nas"), Some(disks("/vms/a", "nas")));
    assert_eq!(report("/vms/a.snapshot", "nas"), None, "snapshots are frequent");
    assert_eq!(report("/vms/a.snapshot", "san"), Some(disks("/vms/a.snapshot", "san")));
}

fn missing_image() -> Vec<Found> {
    vec![found(Finding::new(FindingKind::Storage, "/vms/a does not exist"), &["a"])]
}

impl Cluster {
    fn all_miss_the_image(&mut self) {
        [ONE, TWO, THREE].into_iter().for_each(|node| self.checked(node, Some(missing_image())));
    }

    fn copy_the_disk(&mut self) {
        let (was, now) = (Some("file /vms/a".to_owned()), Some("file /vms/a.copy".to_owned()));
        let disk =
            KnownDisk { target: "vda".to_owned(), was, now, element: None, format: None, facts: DiskFacts::default() };
        self.apply(ONE, EntryPayload::Disks { vm: a(), disks: vec![disk].into() });
    }

    fn has_unprotected_vm(&self) -> bool {
        self.alarm_texts().iter().any(|alarm| alarm.contains("can run on"))
    }
}

#[test]
fn a_round_that_began_before_a_vm_got_other_disks_raises_no_alarm_for_the_former_image() {
    let mut cluster = Cluster::new().started_on(ONE);
    cluster.copy_the_disk();
    cluster.all_miss_the_image();
    assert!(!cluster.has_unprotected_vm());
    assert_eq!(cluster.state.check_results().waiting_for, [ONE, TWO, THREE]);
    cluster.all_miss_the_image();
    assert!(cluster.has_unprotected_vm(), "this round has checked the present disks");
    assert_eq!(cluster.state.check_results().waiting_for, []);
}

#[test]
fn hosts_that_miss_an_image_check_again_at_once_when_its_vm_has_other_disks() {
    let mut cluster = Cluster::new().started_on(ONE);
    cluster.all_miss_the_image();
    cluster.copy_the_disk();
    assert_eq!(cluster.state.check_results().waiting_for, [ONE, TWO, THREE]);
    assert!(cluster.has_unprotected_vm(), "the hosts may lack the whole storage");
}

#[test]
fn hosts_check_again_soon_while_one_lacks_something() {
    let mut cluster = Cluster::new();
    for (node, lacks) in [(ONE, false), (TWO, true), (THREE, false)] {
        cluster.checked(node, Some(if lacks { vec![found(missing_bridge(), &["a"])] } else { Vec::new() }));
    }
    cluster.pass(20);
    assert_eq!(cluster.ordered(TWO), None);
    cluster.pass(600);
    for node in [ONE, TWO, THREE] {
        cluster.checked(node, Some(Vec::new()));
    }
    cluster.pass(1200);
    assert_eq!(cluster.ordered(TWO), None, "nothing is missing any more");
}

#[test]
fn hosts_from_which_vms_cannot_migrate_are_an_alarm_and_check_again_soon() {
    let mut cluster = Cluster::new();
    let broken = found(Finding::new(FindingKind::Migration, "VMs cannot migrate to node2: no route"), &[]);
    cluster.checked(ONE, Some(vec![broken]));
    cluster.checked(TWO, Some(Vec::new()));
    assert_eq!(
        cluster.alarm_texts(),
        ["VMs cannot migrate from node1 to at least one other host; to see why, run: belay doctor"]
    );
    cluster.pass(1000);
    cluster.checked(ONE, Some(Vec::new()));
    assert_eq!(cluster.alarm_texts(), [""; 0]);
}

#[test]
fn a_host_whose_hypervisor_does_not_answer_is_not_waited_for() {
    let mut cluster = Cluster::new();
    cluster.inventory(TWO, &[]);
    let (kind, boot) = ("vm".to_owned(), format!("boot{TWO}").parse().unwrap());
    cluster.apply(TWO, EntryPayload::Unresponsive { kind, boot, running: Vec::new(), reason: "hangs".into() });
    assert_eq!(cluster.state.check_results().waiting_for, [ONE, THREE]);
    cluster.inventory(TWO, &[]);
    assert_eq!(cluster.state.check_results().waiting_for, [ONE, TWO, THREE], "it checks when it answers again");
}

#[test]
fn a_host_that_could_not_check_a_vm_is_no_second_host() {
    let mut cluster = Cluster::with("domain=\"low\"");
    cluster.view(&[ONE, THREE]);
    cluster.ask(ClusterRequest::CheckVms {});
    cluster.checked(ONE, Some(Vec::new()));
    cluster.checked(THREE, Some(Vec::new()));
    let unprotected = cluster.state.check_results().unprotected;
    assert_eq!((unprotected[0].only, unprotected[0].reason.as_str()), (Some(ONE), "node2: it is not in the cluster"));
    assert!(
        cluster.alarm_texts().iter().all(|alarm| !alarm.contains("can run on")),
        "an absent host has its own alarm"
    );
}

#[test]
fn a_failover_domain_with_one_host_is_reported_but_no_alarm() {
    let mut cluster = Cluster::with("domain=\"low\"");
    cluster.checked(TWO, Some(vec![found(missing_bridge(), &["a"])]));
    assert!(cluster.alarm_texts()[0].starts_with("vm:a can run on node1 only"));
    let text = cluster.state.config_text().replace("config_version=\"1\"", "config_version=\"2\"");
    let text = text.replace("<failoverdomainnode name=\"node2\"/>", "");
    cluster.apply(ONE, EntryPayload::Config { text });
    cluster.checked(TWO, Some(Vec::new()));
    let unprotected = &cluster.state.check_results().unprotected;
    assert_eq!(unprotected[0].reason, "its failover domain low allows no other host");
    assert_eq!(cluster.alarm_texts(), [""; 0]);
}

#[test]
fn a_disk_in_two_definitions_is_an_alarm() {
    let mut cluster = Cluster::new();
    let conflict = Finding::new(FindingKind::Conflict, "they write to the same disk /a.img");
    for node in [ONE, TWO] {
        cluster.checked(node, Some(vec![found(conflict.clone(), &["b", "a"])]));
    }
    assert_eq!(cluster.alarm_texts(), ["a and b: they write to the same disk /a.img"]);
    assert_eq!(cluster.alarm_data(), ["vms-conflict [] [vm:a vm:b] belay vm check"]);
}

#[test]
fn what_a_service_lacks_does_not_concern_a_vm_of_the_same_name() {
    let mut cluster = Cluster::new();
    let text = cluster.state.config_text().replace("config_version=\"1\"", "config_version=\"2\"");
    let text = text.replace("</rm>", "<service name='a' autostart='0'><systemd name='nginx'/></service></rm>");
    cluster.apply(ONE, EntryPayload::Config { text });
    let lacks = Found { services: vec!["a".to_owned()], ..found(Finding::new(FindingKind::Resource, "no nginx"), &[]) };
    cluster.checked(ONE, Some(Vec::new()));
    for node in [TWO, THREE] {
        cluster.checked(node, Some(vec![lacks.clone()]));
    }
    let results = cluster.state.check_results();
    let [report] = &results.findings[..] else { panic!("{results:?}") };
    assert_eq!((report.vms.len(), &report.services, &report.hosts), (0, &lacks.services, &vec![TWO, THREE]));
    assert_eq!(cluster.alarm_texts(), ["service:a can run on node1 only (node2, node3: no nginx)"]);
    assert_eq!(cluster.alarm_data(), ["service-unprotected [node1] [service:a] belay service check"]);
    let lacking = |name| cluster.state.why(&name).unwrap().hosts.iter().filter(|host| host.lacks.is_some()).count();
    assert_eq!((lacking("service:a".parse().unwrap()), lacking(a())), (2, 0));
}

#[test]
fn checks_that_find_a_problem_are_repeated_with_exponential_backoff() {
    let mut cluster = Cluster::new();
    for pause in [30, 60, 120, 240, 480, 900, 900] {
        for node in [ONE, TWO, THREE] {
            cluster.checked(node, Some(vec![found(missing_bridge(), &["a"])]));
        }
        assert_eq!(cluster.pass(pause - 5).ordered(ONE), None, "{pause}");
        assert!(cluster.pass(5).ordered(ONE).is_some(), "{pause}");
    }
}

impl Cluster {
    /// The VM's owner reports that libvirt could not start QEMU.
    fn qemu_fails(&mut self, owner: NodeId, error: &str) -> &mut Self {
        let seen = Observation::QemuDidNotStart { error: error.to_owned() };
        self.apply(owner, EntryPayload::Observation { service: a(), epoch: self.record().epoch, seen });
        self
    }

    fn migration_fails(&mut self, to: NodeId, error: &str) {
        self.ask(ServiceRequest::Migrate { service: a(), target: to });
        self.qemu_fails(ONE, error).ends(ONE, WorkOutcome::MigrateEnded { ok: false, reason: error.to_owned() });
        self.ends(ONE, WorkOutcome::Looked { running: true }).ends(to, WorkOutcome::Looked { running: false });
    }

    /// Whether `vm check`, the alarm, `check --survives` and the forecast of a drain let the VM leave the first host.
    fn verdicts(&self) -> [bool; 4] {
        let what_if = WhatIf::of(self.state.clone()).unwrap();
        let loss = Survival::before(&what_if).play(&what_if, &[ONE].into()).unwrap();
        [
            self.state.check_results().unprotected.is_empty(),
            self.alarm_texts().is_empty(),
            loss.without_a_place.is_empty(),
            !matches!(self.state.drain_forecast(ONE).services[&a()], Fate::Stays(_)),
        ]
    }

    fn checked_everywhere() -> Self {
        let mut cluster = Self::new().started_on(ONE);
        [ONE, TWO, THREE].into_iter().for_each(|node| cluster.checked(node, Some(Vec::new())));
        cluster
    }
}

#[test]
fn findings_and_failed_starts_give_one_verdict_everywhere() {
    let mut cluster = Cluster::checked_everywhere();
    cluster.migration_fails(TWO, "no such filter");
    assert_eq!(cluster.verdicts(), [true; 4]);
    cluster.ask(ClusterRequest::CheckVms {});
    cluster.checked(TWO, None);
    cluster.checked(THREE, Some(vec![found(missing_bridge(), &["a"])]));
    assert_eq!(cluster.verdicts(), [false; 4]);
    let reason = "node2: its QEMU did not start for a migration: no such filter; node3: there is no bridge br0";
    assert_eq!(cluster.state.check_results().unprotected[0].reason, reason);
    cluster.ask(ClusterRequest::ClearAlarm { vm: a() });
    assert_eq!(cluster.verdicts(), [true; 4]);
}

#[test]
fn a_host_with_a_failed_start_is_the_last_resort() {
    let mut cluster = Cluster::checked_everywhere();
    cluster.migration_fails(TWO, "no such filter");
    cluster.view(&[TWO, THREE]);
    cluster.fenced(ONE, 1);
    assert_eq!(cluster.record().phase.owner(), Some(THREE));
    cluster.start_fails(THREE);
    assert_eq!(cluster.record().phase.owner(), Some(TWO));
    cluster.ends(TWO, WorkOutcome::Started);
    assert_eq!(cluster.state.check_results().findings, []);
}

#[test]
fn a_failed_start_is_forgotten_once_the_checks_follow_its_cause() {
    let mut cluster = Cluster::checked_everywhere();
    cluster.migration_fails(TWO, "no bridge");
    cluster.pass(31).checked(TWO, Some(vec![found(missing_bridge(), &["a"])]));
    cluster.ask(ClusterRequest::CheckVms {});
    cluster.checked(TWO, Some(Vec::new()));
    assert_eq!(cluster.state.check_results().findings, []);
}

#[test]
fn a_cause_that_all_hosts_shared_is_gone_once_one_of_them_starts_the_vm() {
    let mut cluster = Cluster::checked_everywhere();
    cluster.dies(ONE);
    for node in [ONE, TWO, THREE] {
        cluster.qemu_fails(node, &format!("10:0{node} the storage server is down")).start_fails(node);
    }
    assert_eq!(cluster.state.check_results().unprotected[0].only, None);
    let owner = cluster.pass(60).record().phase.owner().unwrap();
    cluster.ends(owner, WorkOutcome::Started);
    assert_eq!(cluster.state.check_results().findings, []);
}

#[test]
fn what_cannot_be_checked_is_named_and_raises_no_alarm() {
    let mut cluster = Cluster::new().started_on(ONE);
    let private = vec![found(Finding::new(FindingKind::Unverifiable, "the secret is private"), &["a"])];
    [ONE, TWO, THREE].into_iter().for_each(|node| cluster.checked(node, Some(private.clone())));
    assert_eq!(cluster.verdicts(), [true; 4]);
    let what_if = WhatIf::of(cluster.state.clone()).unwrap();
    let loss = Survival::before(&what_if).play(&what_if, &[ONE].into()).unwrap();
    assert_eq!(loss.not_checked[&a()], "node2: the secret is private");
}

#[test]
fn a_vm_cannot_go_to_a_host_on_which_another_one_has_its_port() {
    let mut cluster = Cluster::new().started_on(ONE);
    cluster.add_vm("b");
    cluster.inventory(ONE, &["a"]);
    cluster.inventory(TWO, &["b"]);
    cluster.inventory(THREE, &[]);
    let port = found(Finding::new(FindingKind::SharedPort, "port 5950"), &["a", "b"]);
    [ONE, TWO, THREE].into_iter().for_each(|node| cluster.checked(node, Some(vec![port.clone()])));
    assert_eq!(cluster.verdicts(), [true; 4]);
    cluster.ask(ClusterRequest::CheckVms {});
    cluster.checked(THREE, Some(vec![port, found(missing_bridge(), &["a"])]));
    assert_eq!(cluster.verdicts(), [false; 4]);
}
