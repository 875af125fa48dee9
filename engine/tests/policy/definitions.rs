//! Definitions of VMs that the cluster keeps.

mod edits;

use crate::cluster::{Cluster, ONE, THREE, TWO, a};
use belay_config::definition::with_known_disks;
use belay_engine::state::State;
use belay_engine::work::{Assigned, AssignedDefinition, WorkKind};
use belay_proto::control::Verdict;
use belay_proto::definition::Choices;
use belay_proto::disks::{DiskFacts, KnownDisk, KnownDisks};
use belay_proto::entry::{ClusterRequest, EntryPayload, ServiceRequest, WorkOutcome};
use belay_proto::local_state::{LocalStateItem, Part};
use belay_proto::{Code, DefinitionText, NodeId, ServiceName, ServiceState, Size};
use std::collections::BTreeMap;

fn xml(memory: u32) -> DefinitionText {
    format!("<domain><name>a</name><memory unit='MiB'>{memory}</memory></domain>").into()
}

fn with_disk(memory: u32) -> DefinitionText {
    let disk = "<devices><disk type='file'><source file='/b'/><target dev='vdb'/></disk></devices></domain>";
    xml(memory).replace("</domain>", disk).into()
}

/// A cluster that keeps the definition of `vm:a`.
fn cluster() -> Cluster {
    let mut cluster = Cluster::new();
    let text = cluster.state.config_text().replace("config_version=\"1\"", "config_version=\"2\"");
    let definitions = BTreeMap::from([(a(), xml(1))]);
    let text = text.replace(" path=\"/vms\"", "");
    let verdict = asks(&mut cluster, ClusterRequest::Configure { text, replaces: 1, definitions });
    assert_eq!(verdict.code, Code::Success, "{}", verdict.reason);
    cluster
}

fn asks(cluster: &mut Cluster, request: ClusterRequest) -> Verdict {
    let id = cluster.ask(request);
    cluster.answer(&id).unwrap()
}

fn define(cluster: &mut Cluster, text: DefinitionText, replaces: u64) -> Verdict {
    asks(cluster, ClusterRequest::Define { vm: a(), text, replaces })
}

fn found(cluster: &mut Cluster, on: NodeId, version: u64, text: Option<DefinitionText>) {
    cluster.apply(on, EntryPayload::FoundDefinition { vm: a(), version, text, outdated: false, live: false });
}

/// The text with which this host is told to start the VM.
fn starts_with(state: &State, node: NodeId) -> Option<DefinitionText> {
    let work = state.assignments(node, state.index()).work.to_vec();
    work.into_iter().find_map(|work| if let WorkKind::Start(service) = work.what { service.definition } else { None })
}

fn told(state: &State, node: NodeId) -> AssignedDefinition {
    let services = state.assignments(node, state.index()).services;
    services.get(&a()).and_then(|assigned: &Assigned| assigned.definition.clone()).unwrap()
}

#[test]
fn a_vm_starts_and_fails_over_with_the_definition_in_force() {
    let mut cluster = cluster();
    assert_eq!(cluster.record().size, Some(Size::new(1, 1)), "placement knows its size at once");
    cluster.ask(ServiceRequest::Enable { service: a(), target: Some(ONE), by_domain: false });
    assert_eq!(starts_with(&cluster.state, ONE), Some(xml(1)));
    // A version that comes during the start counts from the next one, here after the loss of the host.
    assert_eq!(define(&mut cluster, xml(2), 1).code, Code::Success);
    cluster.ends(ONE, WorkOutcome::Started);
    assert_eq!(told(&cluster.state, ONE).started_with, Some(xml(1)));
    cluster.view(&[TWO, THREE]);
    cluster.pass(10).fenced(ONE, 1);
    let starts: Vec<_> = [TWO, THREE].iter().filter_map(|node| starts_with(&cluster.state, *node)).collect();
    assert_eq!(starts, [xml(2)], "{}", cluster.does());
    assert_eq!(told(&cluster.state, TWO).started_with, None);
}

#[test]
fn of_two_administrators_who_change_a_definition_the_second_learns_of_the_first() {
    let mut cluster = cluster();
    assert_eq!(define(&mut cluster, xml(2), 1).reason, "version 2 is in force");
    let second = define(&mut cluster, xml(3), 1);
    assert_eq!(second.code, Code::Again);
    assert!(second.reason.contains("belay vm diff a 1 2"), "{}", second.reason);
    assert_eq!(cluster.state.definition(&a()).unwrap().text, Some(xml(2)));
}

#[test]
fn a_definition_that_cannot_work_is_refused_with_the_reason() {
    let mut cluster = cluster();
    let with_uuid = |digit: &str| -> DefinitionText {
        xml(1).replace("<memory", &format!("<uuid>{}</uuid><memory", digit.repeat(32))).into()
    };
    assert_eq!(define(&mut cluster, with_uuid("1"), 1).code, Code::Success);
    for (text, reason) in [
        (xml(1).replace("<name>a", "<name>b").into(), "line 1, column 9"),
        (with_uuid("2"), "its UUID is 11111111-"),
        (DefinitionText::from("x".repeat(300_000)), "262144 are allowed"),
    ] {
        let verdict = define(&mut cluster, text, 2);
        assert_eq!(verdict.code, Code::Invalid);
        assert!(verdict.reason.contains(reason), "{}", verdict.reason);
    }
    let mut with_path = Cluster::new();
    assert!(define(&mut with_path, xml(1), 0).reason.contains("path or xmlfile"));
    let vm = ServiceName::vm("unknown").unwrap();
    let verdict = asks(&mut cluster, ClusterRequest::Define { vm, text: xml(1), replaces: 0 });
    assert_eq!(verdict.code, Code::NoService);
}

const UUID: &str = "be1a0000-0000-4000-8000-00000000000a";

fn with_the_uuid(name: &str) -> DefinitionText {
    format!("<domain><name>{name}</name><uuid>{}</uuid></domain>", UUID.replace('-', "").to_uppercase()).into()
}

fn runs_as_shop(cluster: &mut Cluster, on: NodeId) {
    cluster.apply(
        on,
        EntryPayload::Unprotected {
            domains: BTreeMap::from([(
                UUID.to_owned(),
                belay_proto::UnmanagedVm { name: "shop".to_owned(), size: None },
            )])
            .into(),
        },
    );
}

/// Replaces a part of the configuration.
fn configure(cluster: &mut Cluster, (old, new): (&str, &str), definition: Option<DefinitionText>) -> Verdict {
    let text = cluster.state.config_text().replace("config_version=\"2\"", "config_version=\"3\"").replace(old, new);
    let definitions = definition.map(|text| (ServiceName::vm("shop").unwrap(), text)).into_iter().collect();
    asks(cluster, ClusterRequest::Configure { text, replaces: 2, definitions })
}

#[test]
fn a_vm_that_runs_under_another_name_can_start_on_no_host() {
    let mut cluster = cluster();
    define(&mut cluster, with_the_uuid("a"), 1);
    cluster.apply(TWO, EntryPayload::Uuids { vms: BTreeMap::from([(a(), "another".to_owned())]) });
    runs_as_shop(&mut cluster, ONE);
    assert_eq!(cluster.alarm_data(), ["vm-renamed [node1] [vm:a] belay why vm:a"]);
    let unprotected = cluster.state.check_results().unprotected;
    assert_eq!((unprotected[0].only, unprotected[0].reason.as_str()), (None, "it runs on node1 under the name shop"));
    let id = cluster.ask(ServiceRequest::Enable { service: a(), target: Some(TWO), by_domain: false });
    cluster.ends(ONE, WorkOutcome::Looked { running: false });
    assert_eq!(cluster.answer(&id).unwrap().code, Code::Depend);
    assert_eq!(starts_with(&cluster.state, TWO), None);
}

#[test]
fn a_host_that_outlives_its_watchdog_does_not_spare_a_renamed_vm() {
    let mut cluster = cluster();
    runs_as_shop(&mut cluster, ONE);
    assert_eq!(cluster.state.domains_that_may_outlive_watchdog(ONE), ["shop".to_owned()].into());
    define(&mut cluster, with_the_uuid("a"), 1);
    assert_eq!(cluster.state.domains_that_may_outlive_watchdog(ONE), [].into());
}

#[test]
fn a_vm_gets_a_new_name_only_when_it_loses_the_old_one() {
    let mut cluster = cluster();
    define(&mut cluster, with_the_uuid("a"), 1);
    let added = configure(&mut cluster, ("</rm>", "<vm name=\"shop\"/></rm>"), Some(with_the_uuid("shop")));
    assert!(added.reason.ends_with("belay vm remove a"), "{}", added.reason);
    runs_as_shop(&mut cluster, ONE);
    let in_file = configure(&mut cluster, ("</rm>", "<vm name=\"shop\" path=\"/vms\"/></rm>"), None);
    assert!(in_file.reason.ends_with("belay vm remove a"), "{}", in_file.reason);
    let renamed = configure(&mut cluster, ("<vm name=\"a\"", "<vm name=\"shop\""), Some(with_the_uuid("shop")));
    assert_eq!(renamed.code, Code::Success, "{}", renamed.reason);
    assert_eq!(cluster.alarm_data(), [""; 0]);
}

#[test]
fn a_change_in_libvirt_is_an_alarm_until_it_is_adopted_or_reverted() {
    let mut cluster = cluster().started_on(ONE);
    found(&mut cluster, ONE, 1, Some(with_disk(1)));
    let alarms = cluster.alarm_texts();
    assert!(alarms.iter().any(|alarm| alarm.contains("disk vdb (/b) is new. Run belay vm diff a")), "{alarms:?}");
    assert_eq!(told(&cluster.state, ONE).found, Some(with_disk(1)));

    let mut adopted = cluster.state.clone();
    assert_eq!(asks(&mut cluster, ClusterRequest::RevertDefinition { vm: a() }).code, Code::Success);
    assert!(told(&cluster.state, ONE).reverted);
    assert_eq!(cluster.alarm_texts(), Vec::<String>::new());
    found(&mut cluster, ONE, 1, None);
    assert_eq!(told(&cluster.state, ONE).found, None);

    std::mem::swap(&mut cluster.state, &mut adopted);
    assert_eq!(define(&mut cluster, with_disk(1), 1).reason, "version 2 is in force");
    assert_eq!(cluster.alarm_texts(), Vec::<String>::new());
    assert_eq!(told(&cluster.state, ONE).started_with, Some(xml(1)), "it may be the definition for the next start");
    found(&mut cluster, ONE, 1, Some(xml(9)));
    assert_eq!(told(&cluster.state, ONE).found, None, "a report about an old version has no effect");
}

#[test]
fn the_definition_of_a_running_vm_is_taken_if_the_cluster_has_none_and_that_of_a_stopped_one_is_offered() {
    let mut cluster = Cluster::new();
    let text = cluster.state.config_text().replace("config_version=\"1\"", "config_version=\"2\"");
    cluster.apply(ONE, EntryPayload::Config { text: text.replace(" path=\"/vms\"", "") });
    found(&mut cluster, TWO, 0, Some(xml(2)));
    let alarms = cluster.alarm_texts();
    assert!(alarms.iter().any(|alarm| alarm.contains("libvirt on node2 has one")), "{alarms:?}");
    let mut cluster = cluster.started_on(ONE);
    found(&mut cluster, ONE, 0, Some(xml(1)));
    let definition = cluster.state.definition(&a()).unwrap();
    assert_eq!((definition.version, &definition.text, definition.by.as_str()), (1, &Some(xml(1)), "node1"));
}

#[test]
fn a_removed_vm_loses_its_definition_and_its_versions_continue_when_it_returns() {
    let mut cluster = cluster();
    let with = cluster.state.config_text().to_owned();
    let version =
        |text: &str, version: u64| text.replace("config_version=\"2\"", &format!("config_version=\"{version}\""));
    cluster.apply(ONE, EntryPayload::Config { text: version(&with.replace("<vm name=\"a\"", "<vm name=\"b\""), 3) });
    assert_eq!(cluster.state.definition(&a()).unwrap().text, None);
    let (text, definitions) = (version(&with, 4), BTreeMap::from([(a(), xml(4))]));
    asks(&mut cluster, ClusterRequest::Configure { text, replaces: 3, definitions });
    assert_eq!(cluster.state.definition(&a()).unwrap().version, 2);
}

#[test]
fn a_vm_that_gets_a_path_has_its_definition_only_there() {
    let mut cluster = cluster();
    let text = cluster.state.config_text().replace("config_version=\"2\"", "config_version=\"3\"");
    cluster.apply(ONE, EntryPayload::Config { text: text.replace("<vm name=\"a\"", "<vm name=\"a\" path=\"/vms\"") });
    cluster.ask(ServiceRequest::Enable { service: a(), target: Some(ONE), by_domain: false });
    assert_eq!(cluster.does(), "starting node1");
    assert_eq!(starts_with(&cluster.state, ONE), None, "the host reads the file");
    assert_eq!(cluster.state.definition(&a()).unwrap().text, None);
}

#[test]
fn no_host_is_told_to_remove_a_definition_that_is_libvirts_own_file() {
    let mut cluster = Cluster::new().started_on(ONE);
    let definition = |state: &State| {
        let services = state.assignments(TWO, state.index()).services;
        services.get(&a()).and_then(|assigned: &Assigned| assigned.definition.clone())
    };
    assert!(definition(&cluster.state).is_some_and(|told| told.in_file && !told.define), "a copy there is old");
    let text = cluster.state.config_text().replace("config_version=\"1\"", "config_version=\"2\"");
    cluster.apply(ONE, EntryPayload::Config { text: text.replace("path=\"/vms\"", "path=\"/etc/libvirt/qemu\"") });
    assert!(definition(&cluster.state).is_some_and(|told| told.define), "the VM could not start there without it");
}

#[test]
fn definitions_are_part_of_snapshots_but_not_of_those_for_simulations() {
    let mut cluster = cluster().started_on(ONE);
    define(&mut cluster, xml(7), 1);
    let snapshot = cluster.state.snapshot();
    assert_eq!(State::restore(&snapshot).unwrap().definition(&a()).unwrap().text, Some(xml(7)));
    let cleared = State::without_secrets(&snapshot).unwrap();
    assert!(!cleared.contains("<domain>"), "{cleared}");
    assert!(State::restore(&cleared).is_ok());
}

/// The disk `vda` had one source when the VM started, and has another one now.
fn disk(was: &str, now: &str) -> KnownDisks {
    let [was, now] = [was, now].map(|file| Some(format!("file {file}")));
    let changed = was != now;
    let element = |now: &String| {
        let file = now.trim_start_matches("file ");
        format!("<disk type='file'><source file='{file}'/><target dev='vda'/></disk>").into()
    };
    let element = if changed { now.as_ref().map(element) } else { None };
    vec![KnownDisk { target: "vda".to_owned(), was, now, element, format: None, facts: DiskFacts::default() }].into()
}

fn on(file: &str) -> DefinitionText {
    let disk =
        format!("<devices><disk type='file'><source file='{file}'/><target dev='vda'/></disk></devices></domain>");
    xml(1).replace("</domain>", &disk).into()
}

#[test]
fn a_snapshot_that_nobody_reported_to_belay_is_used_after_a_failover() {
    let mut cluster = cluster();
    assert_eq!(define(&mut cluster, on("/a"), 1).code, Code::Success);
    cluster.ask(ServiceRequest::Enable { service: a(), target: Some(ONE), by_domain: false });
    cluster.ends(ONE, WorkOutcome::Started);
    cluster.apply(ONE, EntryPayload::Disks { vm: a(), disks: disk("/a", "/a") });
    let edited: DefinitionText = on("/a").replace("'MiB'>1<", "'MiB'>2<").into();
    assert_eq!(define(&mut cluster, edited, 2).code, Code::Success);

    cluster.apply(ONE, EntryPayload::Disks { vm: a(), disks: disk("/a", "/a.snap") });
    let own = told(&cluster.state, ONE);
    assert_eq!((own.version, own.started_with), (4, Some(on("/a.snap"))), "the edit waits for the next start");
    assert_eq!(own.disks, Some(disk("/a.snap", "/a.snap")), "the host has nothing more to report");
    cluster.apply(TWO, EntryPayload::Disks { vm: a(), disks: disk("/a.snap", "/old") });
    assert_eq!(told(&cluster.state, ONE).version, 4, "it does not run there");

    cluster.view(&[TWO, THREE]);
    cluster.pass(10).fenced(ONE, 1);
    let starts: Vec<_> = [TWO, THREE].iter().filter_map(|node| starts_with(&cluster.state, *node)).collect();
    let newest: DefinitionText = on("/a.snap").replace("'MiB'>1<", "'MiB'>2<").into();
    assert_eq!(starts, [newest], "{}", cluster.does());
}

#[test]
fn a_vm_that_waits_starts_with_the_disk_that_an_administrator_chose() {
    for in_file in [true, false] {
        let mut cluster = if in_file { Cluster::new() } else { cluster() };
        let choose = |cluster: &mut Cluster, target: &str| {
            let (file, format) = ("/a".to_owned(), None);
            asks(cluster, ClusterRequest::UseDisk { vm: a(), target: target.to_owned(), file, format })
        };
        if !in_file {
            assert_eq!(define(&mut cluster, on("/a"), 1).code, Code::Success);
        }
        cluster.ask(ServiceRequest::Enable { service: a(), target: Some(ONE), by_domain: false });
        cluster.ends(ONE, WorkOutcome::Started);
        cluster.apply(ONE, EntryPayload::Disks { vm: a(), disks: disk("/a", "/a.snap") });
        assert_eq!(choose(&mut cluster, "vda").code, Code::Running);
        cluster.ask(ServiceRequest::Disable { service: a() });
        cluster.ends(ONE, WorkOutcome::Stopped);
        assert!(choose(&mut cluster, "vdb").reason.ends_with("but these: vda"));
        assert_eq!(choose(&mut cluster, "vda").code, Code::Success);
        cluster.ask(ServiceRequest::Enable { service: a(), target: Some(TWO), by_domain: false });
        cluster.ends(ONE, WorkOutcome::Looked { running: false });
        let work = cluster.state.assignments(TWO, cluster.state.index()).work;
        let start = work.iter().find_map(|work| if let WorkKind::Start(vm) = &work.what { Some(vm) } else { None });
        let start = start.unwrap();
        let text = start.definition.clone().unwrap_or_else(|| on("/a"));
        let text = with_known_disks(&text, &start.local_state.disks).map_or(text, DefinitionText::from);
        assert!(text.contains("file='/a'"), "{}", &*text);
        assert!(start.local_state.disks[0].facts.chosen, "its host need not ask again");
    }
}

#[test]
fn a_host_that_reads_a_file_learns_which_disks_the_vm_had_last() {
    let mut cluster = Cluster::new();
    cluster.ask(ServiceRequest::Enable { service: a(), target: Some(ONE), by_domain: false });
    cluster.ends(ONE, WorkOutcome::Started);
    cluster.apply(ONE, EntryPayload::Disks { vm: a(), disks: disk("/a", "/a.snap") });
    cluster.view(&[TWO, THREE]);
    cluster.pass(10).fenced(ONE, 1);
    let work = [TWO, THREE].map(|node| cluster.state.assignments(node, cluster.state.index()).work.to_vec()).concat();
    let start = work.iter().find_map(|work| if let WorkKind::Start(vm) = &work.what { Some(vm) } else { None });
    let had = &start.unwrap().local_state;
    assert_eq!((had.ran_here, &had.disks), (false, &disk("/a", "/a.snap")));
}

fn undecided(cluster: &Cluster) -> Vec<DefinitionText> {
    cluster.state.definition(&a()).unwrap().undecided().map(|(_, found)| found.text.clone()).collect()
}

#[test]
fn a_change_that_libvirt_has_lost_is_an_alarm_until_it_is_adopted_or_reverted() {
    for mut cluster in [cluster().started_on(ONE), Cluster::new().started_on(ONE)] {
        let version = told(&cluster.state, ONE).version;
        found(&mut cluster, ONE, version, Some(xml(2)));
        cluster.apply(ONE, EntryPayload::SetAside { vm: a(), text: None });
        assert!(cluster.alarm_texts()[0].starts_with("vm:a starts without a change"), "{:?}", cluster.alarm_texts());
        cluster.apply(ONE, EntryPayload::SetAside { vm: a(), text: Some(xml(3)) });
        assert_eq!(undecided(&cluster), [xml(3), xml(2)]);
        if version > 0 {
            define(&mut cluster, xml(3), version);
            assert_eq!(undecided(&cluster), [xml(2)]);
        }
        found(&mut cluster, ONE, version * 2, Some(xml(4)));
        asks(&mut cluster, ClusterRequest::RevertDefinition { vm: a() });
        cluster.apply(ONE, EntryPayload::SetAside { vm: a(), text: None });
        assert_eq!(cluster.alarm_texts(), [""; 0], "also if the report crosses the decision");
    }
}

#[test]
fn the_change_of_a_lost_host_stays_an_alarm_and_gets_the_newer_disks() {
    let changed = |file| DefinitionText::from(on(file).replace("'MiB'>1<", "'MiB'>2<"));
    let mut cluster = cluster();
    define(&mut cluster, on("/a"), 1);
    let mut cluster = cluster.started_on(ONE);
    found(&mut cluster, ONE, 2, Some(changed("/a")));
    cluster.view(&[TWO, THREE]);
    cluster.pass(10).fenced(ONE, 1);
    let owner = cluster.record().phase.owner().unwrap();
    cluster.ends(owner, WorkOutcome::Started);
    assert!(cluster.alarm_texts().iter().any(|alarm| alarm.contains("2 MiB of memory instead of 1")));
    cluster.apply(owner, EntryPayload::Disks { vm: a(), disks: disk("/a", "/a.snap") });
    assert_eq!(undecided(&cluster), [changed("/a.snap")]);
    define(&mut cluster, on("/moved"), 3);
    assert_eq!(undecided(&cluster), [changed("/moved")]);
}

#[test]
fn a_renamed_vm_stays_disabled_and_keeps_what_the_cluster_knows_of_it() {
    let mut cluster = cluster();
    define(&mut cluster, with_the_uuid("a"), 1);
    let mut cluster = cluster.started_on(ONE);
    let choices = Choices::new([("machine pc".to_owned(), "pc-i440fx-7.2".to_owned())].into());
    cluster.apply(ONE, EntryPayload::Choices { vm: a(), choices: choices.clone() });
    cluster.apply(TWO, EntryPayload::Choices { vm: a(), choices: Choices::default() });
    let carried = Some(LocalStateItem {
        files: Ok("keys".to_owned().into()),
        storage: Some("shared".to_owned()),
        changed: None,
        deleted: false,
    });
    assert!(!told(&cluster.state, THREE).define);
    let epoch = cluster.record().epoch;
    cluster.apply(ONE, EntryPayload::Carried { vm: a(), epoch, part: Part::Tpm, carried: carried.clone() });
    assert!(told(&cluster.state, THREE).define, "a failed migration to that host would delete the TPM");
    cluster.ask(ServiceRequest::Disable { service: a() });
    cluster.ends(ONE, WorkOutcome::Stopped);

    configure(&mut cluster, ("<vm name=\"a\"", "<vm name=\"shop\""), Some(with_the_uuid("shop")));
    let services = cluster.state.assignments(ONE, cluster.state.index()).services;
    let shop = services.get(&ServiceName::vm("shop").unwrap()).unwrap().clone();
    let own = shop.definition.unwrap();
    assert_eq!((shop.state, own.choices, own.former_name), (ServiceState::Disabled, choices, Some(a())));
    assert_eq!(shop.local_state.unwrap().carried.get(&Part::Tpm), carried.as_ref());
    assert_eq!(cluster.alarm_texts(), [""; 0]);
}

/// A cluster whose VM runs on node1 with the image `/a`, which an edit in libvirt there replaces by `/new`.
fn with_a_moved_disk() -> Cluster {
    let mut cluster = cluster();
    define(&mut cluster, on("/a"), 1);
    let mut cluster = cluster.started_on(ONE);
    cluster.apply(ONE, EntryPayload::Disks { vm: a(), disks: disk("/a", "/a") });
    found(&mut cluster, ONE, 2, Some(on("/new")));
    cluster
}

/// For each undecided change, whether it has missed a version, and whether it has missed a start.
fn missed(cluster: &Cluster) -> Vec<(bool, bool)> {
    let changes = cluster.state.definition(&a()).unwrap().undecided();
    changes.map(|(_, change)| (change.missed.version, change.missed.start)).collect()
}

#[test]
fn a_start_after_a_rest_learns_of_undecided_changes_and_is_repeated_after_a_revert() {
    let mut cluster = with_a_moved_disk();
    for request in [ServiceRequest::Restart { service: a() }, ServiceRequest::Relocate { service: a(), target: None }] {
        let id = cluster.ask(request);
        assert!(cluster.answer(&id).is_some_and(|it| it.reason.contains("image /a of disk vda by /new")));
    }
    cluster.ask(ServiceRequest::Disable { service: a() });
    cluster.ends(ONE, WorkOutcome::Stopped);
    cluster.ask(ServiceRequest::Enable { service: a(), target: Some(TWO), by_domain: false });
    cluster.ends(ONE, WorkOutcome::Looked { running: false });
    for _ in 0..3 {
        let host = cluster.record().phase.owner().unwrap();
        assert_eq!(told(&cluster.state, host).undecided, [on("/new")]);
        cluster.ends(host, WorkOutcome::StartFailed { reason: "replaced".into() });
    }
    assert_eq!(missed(&cluster), [(false, false)], "it can still be adopted");
    asks(&mut cluster, ClusterRequest::RevertDefinition { vm: a() });
    let host = cluster.record().phase.owner().expect("a start without backoff");
    assert_eq!(told(&cluster.state, host).undecided, []);
    cluster.ends(host, WorkOutcome::Started);
    assert!(!told(&cluster.state, host).has_rested);
}

#[test]
fn a_failover_ignores_a_replaced_image_and_marks_the_change() {
    let mut cluster = with_a_moved_disk();
    cluster.view(&[TWO, THREE]);
    cluster.pass(10).fenced(ONE, 1);
    let owner = cluster.record().phase.owner().unwrap();
    assert_eq!((starts_with(&cluster.state, owner), told(&cluster.state, owner).has_rested), (Some(on("/a")), false));
    assert_eq!(missed(&cluster), [(false, false)]);
    cluster.ends(owner, WorkOutcome::Started);
    assert_eq!(missed(&cluster), [(false, true)]);
}

#[test]
fn a_change_stays_older_than_a_later_version_until_it_is_reverted() {
    let mut cluster = cluster().started_on(ONE);
    found(&mut cluster, ONE, 1, Some(xml(2)));
    define(&mut cluster, xml(3), 1);
    found(&mut cluster, ONE, 2, Some(xml(4)));
    assert_eq!(missed(&cluster), [(true, false)], "the second edit builds on the first");
    cluster.apply(ONE, EntryPayload::SetAside { vm: a(), text: None });
    assert!(missed(&cluster)[0].0);
    asks(&mut cluster, ClusterRequest::RevertDefinition { vm: a() });
    found(&mut cluster, ONE, 2, Some(xml(1)));
    assert_eq!(missed(&cluster), [(false, false)], "going back on purpose undoes nothing silently");
}

#[test]
fn a_change_from_before_a_disk_was_moved_holds_no_start() {
    let mut cluster = cluster();
    define(&mut cluster, on("/a"), 1);
    let mut cluster = cluster.started_on(ONE);
    cluster.apply(ONE, EntryPayload::Disks { vm: a(), disks: disk("/a", "/a") });
    found(&mut cluster, ONE, 2, Some(on("/a").replace("<devices>", "<title>shop</title><devices>").as_str().into()));
    cluster.ask(ServiceRequest::Disable { service: a() });
    cluster.ends(ONE, WorkOutcome::Stopped);
    define(&mut cluster, on("/b"), 2);
    cluster.ask(ServiceRequest::Enable { service: a(), target: Some(ONE), by_domain: false });
    cluster.ends(ONE, WorkOutcome::Started);
    cluster.apply(ONE, EntryPayload::Disks { vm: a(), disks: disk("/b", "/b") });
    assert_eq!(missed(&cluster), [(true, true)]);
    let id = cluster.ask(ServiceRequest::Restart { service: a() });
    assert_eq!(cluster.answer(&id).map(|it| it.reason.clone()), None, "the restart is in progress");
}
