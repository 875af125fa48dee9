//! What belongs to a VM follows it: TPM, UEFI variables, snapshots and checkpoints.

use crate::cluster::{Cluster, ONE, THREE, TWO, a};
use belay_engine::work::{AssignedLocalState, WorkKind};
use belay_proto::NodeId;
use belay_proto::entry::{ClusterRequest, EntryPayload, GoneReason, Observation, ServiceRequest, WorkOutcome};
use belay_proto::local_state::{LocalState, LocalStateItem, Part};
use std::collections::BTreeMap;

fn part(text: &str) -> LocalStateItem {
    LocalStateItem::new(Ok(text.to_owned().into()))
}

fn reports(cluster: &mut Cluster, from: NodeId, part: Part, carried: Option<LocalStateItem>) {
    let epoch = cluster.record().epoch;
    cluster.apply(from, EntryPayload::Carried { vm: a(), epoch, part, carried });
}

/// What the drivers of this host know; none unless it had the VM last.
fn told(cluster: &Cluster, node: NodeId) -> Option<AssignedLocalState> {
    cluster.state.assignments(node, cluster.state.index()).services.get(&a()).unwrap().local_state.clone()
}

/// With what this host has to start the VM.
fn starts_with(cluster: &Cluster, node: NodeId) -> Option<LocalState> {
    let work = cluster.state.assignments(node, cluster.state.index()).work.to_vec();
    work.into_iter().find_map(|work| if let WorkKind::Start(vm) = work.what { Some(vm.local_state) } else { None })
}

fn fails_over(cluster: &mut Cluster) -> NodeId {
    cluster.view(&[TWO, THREE]);
    cluster.pass(10).fenced(ONE, 1);
    [TWO, THREE].into_iter().find(|node| starts_with(cluster, *node).is_some()).unwrap()
}

#[test]
fn after_a_failover_the_vm_has_its_tpm_and_an_old_copy_on_a_host_that_returns_changes_nothing() {
    let mut cluster = Cluster::new().started_on(ONE);
    reports(&mut cluster, ONE, Part::Tpm, Some(part("keys")));
    reports(&mut cluster, TWO, Part::Tpm, Some(part("old keys")));
    assert_eq!(told(&cluster, TWO), None);
    let next = fails_over(&mut cluster);
    let had = starts_with(&cluster, next).unwrap();
    let carried = BTreeMap::from([(Part::Tpm, part("keys"))]);
    let claims = Some(Default::default());
    assert_eq!(had, LocalState { ran_on: Some("node1".into()), carried, claims, ..LocalState::default() });

    reports(&mut cluster, next, Part::Tpm, Some(part("left over")));
    assert_eq!(starts_with(&cluster, next), Some(had), "it has not started yet, so its own file is an old one");
    cluster.ends(next, WorkOutcome::Started);
    reports(&mut cluster, next, Part::Tpm, Some(part("new keys")));
    cluster.view(&[ONE, TWO, THREE]);
    reports(&mut cluster, ONE, Part::Tpm, Some(part("keys")));
    assert_eq!(told(&cluster, next).unwrap().carried[&Part::Tpm], part("new keys"));
}

#[test]
fn a_restart_in_place_uses_what_the_host_has() {
    let mut cluster = Cluster::new().started_on(ONE);
    reports(&mut cluster, ONE, Part::Tpm, Some(part("keys")));
    cluster.dies(ONE);
    assert!(starts_with(&cluster, ONE).unwrap().ran_here);
}

#[test]
fn snapshots_count_on_a_new_host_only_when_libvirt_there_knows_them() {
    let mut cluster = Cluster::new().started_on(ONE);
    reports(&mut cluster, ONE, Part::Snapshots, Some(part("monday")));
    cluster.ask(ServiceRequest::Migrate { service: a(), target: TWO });
    reports(&mut cluster, ONE, Part::Snapshots, None);
    cluster.ends(ONE, WorkOutcome::MigrateEnded { ok: true, reason: String::new() });
    cluster.ends(ONE, WorkOutcome::Looked { running: false }).ends(TWO, WorkOutcome::Looked { running: true });
    let has = |cluster: &Cluster| {
        told(cluster, TWO).map(|own| (own.carried.contains_key(&Part::Snapshots), own.has_snapshots))
    };
    assert_eq!(has(&cluster), Some((true, false)), "{}", cluster.does());
    reports(&mut cluster, TWO, Part::Snapshots, None);
    assert_eq!(has(&cluster), Some((true, false)), "libvirt there never had them");

    let epoch = cluster.record().epoch;
    let alarm = |cluster: &Cluster| cluster.alarm_texts().iter().any(|alarm| alarm.contains("no such disk"));
    cluster.apply(TWO, EntryPayload::PutBack { vm: a(), epoch, trouble: Some("no such disk".into()) });
    assert!(alarm(&cluster) && has(&cluster) == Some((true, false)));
    cluster.apply(TWO, EntryPayload::PutBack { vm: a(), epoch, trouble: None });
    assert!(!alarm(&cluster) && has(&cluster) == Some((true, true)));
    reports(&mut cluster, TWO, Part::Snapshots, None);
    assert_eq!(has(&cluster), Some((false, true)), "an administrator deleted them");
}

#[test]
fn a_checkpoint_that_is_reported_when_the_migration_has_begun_follows_the_vm() {
    let mut cluster = Cluster::new().started_on(ONE);
    cluster.ask(ServiceRequest::Migrate { service: a(), target: TWO });
    reports(&mut cluster, ONE, Part::Checkpoints, Some(part("monday")));
    reports(&mut cluster, ONE, Part::Checkpoints, None);
    cluster.ends(ONE, WorkOutcome::MigrateEnded { ok: true, reason: String::new() });
    cluster.ends(ONE, WorkOutcome::Looked { running: false }).ends(TWO, WorkOutcome::Looked { running: true });
    let own = told(&cluster, TWO).unwrap();
    assert_eq!((own.carried.get(&Part::Checkpoints), own.has_snapshots), (Some(&part("monday")), false));
}

#[test]
fn what_cannot_follow_is_an_alarm_until_it_can() {
    let mut cluster = Cluster::new().started_on(ONE);
    let too_large = LocalStateItem::new(Err("it is too large".to_owned()));
    let alarm = "vm:a cannot start without node1, the only host that has its TPM's state: it is too large";
    reports(&mut cluster, ONE, Part::Tpm, Some(too_large.clone()));
    assert!(cluster.alarm_texts().contains(&alarm.to_owned()), "{:?}", cluster.alarm_texts());
    reports(&mut cluster, ONE, Part::Tpm, Some(LocalStateItem { storage: Some("nfs".to_owned()), ..too_large }));
    assert!(!cluster.alarm_texts().contains(&alarm.to_owned()), "other hosts have the same storage");
}

#[test]
fn the_cluster_keeps_its_copy_of_a_tpm_that_the_host_cannot_read_any_more() {
    let mut cluster = Cluster::new().started_on(ONE);
    reports(&mut cluster, ONE, Part::Tpm, Some(part("keys")));
    for why in ["its storage does not answer", "it cannot be read"] {
        reports(&mut cluster, ONE, Part::Tpm, Some(LocalStateItem::new(Err(why.to_owned()))));
    }
    cluster.ask(ServiceRequest::Relocate { service: a(), target: Some(TWO) });
    cluster.ends(ONE, WorkOutcome::Stopped);
    assert_eq!(starts_with(&cluster, TWO).unwrap().older[&Part::Tpm].text(), "keys");
}

#[test]
fn a_vm_that_is_off_when_it_is_added_keeps_the_tpm_of_the_host_where_it_was_added() {
    let mut cluster = Cluster::new();
    let text = cluster.state.config_text().replace("config_version=\"1\"", "config_version=\"2\"");
    let text = text.replace(" path=\"/vms\"", "");
    let definitions = BTreeMap::from([(a(), "<domain><name>a</name></domain>".into())]);
    cluster.ask_on(TWO, ClusterRequest::Configure { text, replaces: 1, definitions });
    reports(&mut cluster, ONE, Part::Tpm, Some(part("of an old copy")));
    reports(&mut cluster, TWO, Part::Tpm, Some(part("keys")));
    cluster.ask(ServiceRequest::Enable { service: a(), target: Some(ONE), by_domain: false });
    cluster.ends(TWO, WorkOutcome::Looked { running: false });
    let had = starts_with(&cluster, ONE).unwrap();
    assert_eq!((had.ran_here, had.carried.get(&Part::Tpm)), (false, Some(&part("keys"))));
}

#[test]
fn no_copy_of_the_state_for_administrators_contains_a_tpm() {
    let mut cluster = Cluster::new().started_on(ONE);
    reports(&mut cluster, ONE, Part::Tpm, Some(part("secret keys")));
    let snapshot = cluster.state.snapshot();
    assert!(snapshot.contains("secret keys"));
    let shown = belay_engine::state::State::without_secrets(&snapshot).unwrap();
    assert!(!shown.contains("secret keys"));
    assert!(!format!("{:?}", cluster.state).contains("secret keys"), "logs may have debug output");
    assert!(!cluster.said.join("\n").contains("secret keys"));
    cluster.apply(
        ONE,
        EntryPayload::Config {
            text: cluster
                .state
                .config_text()
                .replace("config_version=\"1\"", "config_version=\"2\"")
                .replace("<vm name=\"a\" path=\"/vms\" autostart=\"0\" />", ""),
        },
    );
    assert!(!cluster.state.snapshot().contains("secret keys"), "it goes with the VM");
}

#[test]
fn a_saved_vm_stays_off_and_its_memory_is_loaded_only_if_it_has_not_run_since() {
    let mut cluster = Cluster::new().started_on(TWO);
    let saved = |cluster: &mut Cluster| {
        let (epoch, seen) = (cluster.record().epoch, Observation::Gone { why: GoneReason::Saved });
        cluster.apply(TWO, EntryPayload::Observation { service: a(), epoch, seen });
        cluster.view(&[ONE, TWO, THREE]);
        assert_eq!(cluster.does(), "disabled");
    };
    let enable = |cluster: &mut Cluster, target| {
        cluster.ask(ServiceRequest::Enable { service: a(), target, by_domain: target.is_none() });
        // Until now, libvirt could start it by hand where it ran last.
        for node in [ONE, TWO].into_iter().filter(|node| Some(*node) != target) {
            cluster.ends(node, WorkOutcome::Looked { running: false });
        }
    };
    saved(&mut cluster);
    enable(&mut cluster, None);
    assert!(starts_with(&cluster, TWO).unwrap().resumes, "{}", cluster.does());
    cluster.ends(TWO, WorkOutcome::Started);

    saved(&mut cluster);
    enable(&mut cluster, Some(ONE));
    assert!(!starts_with(&cluster, ONE).unwrap().resumes);
    cluster.ends(ONE, WorkOutcome::Started);
    cluster.ask(ServiceRequest::Disable { service: a() });
    cluster.ends(ONE, WorkOutcome::Stopped);
    enable(&mut cluster, Some(TWO));
    assert!(!starts_with(&cluster, TWO).unwrap().resumes, "the disks are newer");
}

#[test]
fn a_start_in_libvirt_undoes_a_save_but_no_disable() {
    for (starts_on, is_disabled, is_adopted) in [(TWO, false, true), (ONE, false, false), (TWO, true, false)] {
        let mut cluster = Cluster::new().started_on(TWO);
        let observe = |cluster: &mut Cluster, node, seen| {
            cluster.apply(node, EntryPayload::Observation { service: a(), epoch: cluster.record().epoch, seen });
        };
        observe(&mut cluster, TWO, Observation::Gone { why: GoneReason::Saved });
        if is_disabled {
            cluster.ask(ServiceRequest::Disable { service: a() });
        }
        observe(&mut cluster, starts_on, Observation::Running);
        assert_eq!(cluster.record().phase.owner(), is_adopted.then_some(TWO), "{}", cluster.does());
    }
}

#[test]
fn a_vm_with_a_tpm_starts_on_its_old_host_if_that_boots_before_another_start() {
    let mut cluster = Cluster::new().started_on(THREE);
    reports(&mut cluster, THREE, Part::Tpm, Some(part("keys")));
    cluster.reborn(&[ONE, TWO, THREE]);
    for node in [THREE, ONE, TWO] {
        let boot = format!("reborn{node}").parse().unwrap();
        cluster.apply(node, EntryPayload::Inventory { kind: "vm".into(), boot, running: Vec::new() });
    }
    assert!(starts_with(&cluster, THREE).is_some(), "{}", cluster.does());
}
