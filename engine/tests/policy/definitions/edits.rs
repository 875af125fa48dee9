//! Edits in libvirt.

use super::*;
use belay_proto::disk_claims::{DiskClaim, DiskClaims, DomainClaims};
use belay_proto::entry::{Observation, ServiceRequest};

/// `vm:a` runs on node1.
fn adopting() -> Cluster {
    let cluster = cluster().started_on(ONE);
    assert!(told(&cluster.state, ONE).adopts_edits);
    cluster
}

fn edit(cluster: &mut Cluster, on: NodeId, text: DefinitionText) {
    let version = told(&cluster.state, on).version;
    cluster.apply(on, EntryPayload::Edited { vm: a(), version, text, claims: None });
}

fn revert(cluster: &mut Cluster) -> DefinitionText {
    assert_eq!(asks(cluster, ClusterRequest::RevertDefinition { vm: a() }).code, Code::Success);
    active(cluster)
}

fn active(cluster: &Cluster) -> DefinitionText {
    told(&cluster.state, ONE).text.unwrap()
}

fn restart(cluster: &mut Cluster) {
    cluster.dies(ONE).ends(ONE, WorkOutcome::Started);
}

fn has_alarm(cluster: &Cluster) -> bool {
    cluster.alarm_texts().iter().any(|alarm| alarm.contains("belay vm adopt a"))
}

#[test]
fn the_next_start_has_the_edit() {
    let mut cluster = adopting();
    edit(&mut cluster, ONE, xml(2));
    assert_eq!(cluster.alarm_texts(), [""; 0]);
    assert_eq!(cluster.state.definition(&a()).unwrap().by, "libvirt on node1");
    cluster.dies(ONE);
    assert_eq!(starts_with(&cluster.state, ONE), Some(xml(2)));
}

#[test]
fn a_revert_takes_back_the_edits_since_the_last_decision_or_start() {
    let adopt = |cluster: &mut Cluster| drop(define(cluster, xml(2), 2));
    for (between, kept) in [((|_| ()) as fn(&mut Cluster), 1), (adopt, 2), (restart, 2)] {
        let mut cluster = adopting();
        edit(&mut cluster, ONE, xml(2));
        between(&mut cluster);
        edit(&mut cluster, ONE, xml(3));
        assert_eq!([revert(&mut cluster), revert(&mut cluster)], [xml(kept), xml(kept)]);
    }
}

#[test]
fn a_revert_never_goes_back_to_an_image_that_the_vm_has_left() {
    let on = |memory, file: &str| DefinitionText::from(with_disk(memory).replace("/b", file));
    let runs_on = |cluster: &mut Cluster, was: &str, now: &str| {
        let [was, now] = [was, now].map(|file| Some(format!("file {file}")));
        let disk =
            KnownDisk { target: "vdb".into(), was, now, element: None, format: None, facts: DiskFacts::default() };
        cluster.apply(ONE, EntryPayload::Disks { vm: a(), disks: vec![disk].into() });
    };
    for (edited, was, expected) in [("/old", "/old", on(1, "/new")), ("/new", "/new", on(2, "/new"))] {
        let mut cluster = adopting();
        define(&mut cluster, on(1, "/old"), 1);
        cluster.ask(ServiceRequest::Disable { service: a() });
        cluster.ends(ONE, WorkOutcome::Stopped);
        edit(&mut cluster, ONE, on(2, edited));
        cluster.apply(
            ONE,
            EntryPayload::Observation { service: a(), epoch: cluster.record().epoch, seen: Observation::Running },
        );
        runs_on(&mut cluster, was, "/new");
        assert_eq!(&*revert(&mut cluster), &*expected);
    }
}

#[test]
fn an_edit_that_conflicts_is_an_alarm() {
    let mut elsewhere = adopting();
    edit(&mut elsewhere, TWO, xml(2));
    assert!(has_alarm(&elsewhere) && active(&elsewhere) == xml(1));

    let mut cluster = adopting();
    let claim = DiskClaim { id: "lun".into(), writes: true, path: "/b".into() };
    let claims = DomainClaims::new([(claim.clone(), "other".to_owned())].into());
    cluster.apply(TWO, EntryPayload::UnprotectedDisks { claims });
    let claims = Some(DiskClaims::new([claim].into()));
    cluster.apply(ONE, EntryPayload::Edited { vm: a(), version: 1, text: with_disk(1), claims });
    assert!(has_alarm(&cluster) && active(&cluster) == xml(1));
    edit(&mut cluster, ONE, xml(2));
    assert!(!has_alarm(&cluster) && active(&cluster) == xml(2), "the administrator has corrected it");
}

#[test]
fn another_image_for_a_running_vm_is_an_alarm_whose_revert_keeps_earlier_edits() {
    let mut cluster = adopting();
    edit(&mut cluster, ONE, with_disk(1));
    edit(&mut cluster, ONE, with_disk(1).replace("/b", "/copy").into());
    assert!(has_alarm(&cluster) && active(&cluster) == with_disk(1));
    assert_eq!(revert(&mut cluster), with_disk(1));
}

#[test]
fn a_change_of_the_running_domain_is_no_alarm_and_ends_with_it() {
    let mut cluster = adopting();
    let live = EntryPayload::FoundDefinition { vm: a(), version: 1, text: Some(xml(2)), outdated: false, live: true };
    for end in [restart, |cluster: &mut Cluster| cluster.apply(ONE, EntryPayload::SetAside { vm: a(), text: None })] {
        cluster.apply(ONE, live.clone());
        assert!(!has_alarm(&cluster) && told(&cluster.state, ONE).found == Some(xml(2)));
        end(&mut cluster);
        assert!(!has_alarm(&cluster) && told(&cluster.state, ONE).found.is_none());
    }
}

#[test]
fn an_edit_of_a_vm_with_a_file_lasts_until_the_file_changes_and_its_disks_last_longer() {
    let mut cluster = Cluster::new().started_on(ONE);
    let file_is = |cluster: &mut Cluster, text| {
        cluster.apply(ONE, EntryPayload::FileRead { vm: a(), text });
    };
    assert!(told(&cluster.state, ONE).in_file);
    file_is(&mut cluster, xml(1).replace("</domain>", "<devices><emulator>/q</emulator></devices></domain>").into());
    edit(&mut cluster, ONE, with_disk(2));
    assert_eq!(cluster.alarm_texts(), [""; 0]);
    let text = cluster.state.config_text().replace("config_version=\"1\"", "config_version=\"2\"");
    cluster.apply(ONE, EntryPayload::Config { text });
    cluster.dies(ONE);
    assert_eq!(starts_with(&cluster.state, ONE), Some(with_disk(2)));
    file_is(&mut cluster, xml(3).replace("</domain>", "<devices><emulator>/q</emulator></devices></domain>").into());
    let next = starts_with(&cluster.state, ONE).unwrap();
    assert!(next.contains(">3<") && next.contains("'/b'"), "{}", &*next);
    let alarms = cluster.alarm_texts().join("\n");
    assert!(alarms.contains("starts without a change") && alarms.contains("instead of"), "{alarms}");
}
