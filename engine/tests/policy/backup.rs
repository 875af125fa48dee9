//! A new cluster goes on from the backup of a lost one.

use crate::cluster::{Cluster, ONE, THREE, TWO, a};
use belay_engine::life::Phase;
use belay_engine::state::State;
use belay_engine::work::WorkKind;
use belay_proto::NodeId;
use belay_proto::backup::SavedCluster;
use belay_proto::disks::{DiskFacts, KnownDisk};
use belay_proto::entry::{ClusterRequest, EntryPayload, ServiceRequest, WorkOutcome};
use belay_proto::local_state::{LocalState, LocalStateItem, Part};

fn has_tpm(cluster: &mut Cluster, on: NodeId, files: Result<&str, &str>) {
    let files = files.map(|text| text.to_owned().into()).map_err(str::to_owned);
    let (epoch, carried) = (cluster.record().epoch, Some(LocalStateItem::new(files)));
    cluster.apply(on, EntryPayload::Carried { vm: a(), epoch, part: Part::Tpm, carried });
}

/// A cluster without services, with version 2.
fn empty() -> Cluster {
    let mut cluster = Cluster::new();
    let text = cluster.state.config_text().replace("version=\"1\"", "version=\"2\"");
    let text = format!("{}</rm></cluster>", text.split("<vm ").next().unwrap());
    cluster.apply(ONE, EntryPayload::Config { text });
    cluster
}

fn prepare(cluster: &mut Cluster, backup: &str, saved: &SavedCluster) {
    cluster.ask(ClusterRequest::PrepareRestore { backup: backup.into(), services: saved.services.clone() });
}

/// The file alone would start the VM.
fn finish(cluster: &mut Cluster, saved: &SavedCluster, replaces: u64) {
    let text = saved.config.replace("version=\"1\"", "version=\"9\"").replace("autostart=\"0\"", "");
    cluster.ask(ClusterRequest::Restore { backup: "monday".into(), text, replaces, locked: saved.locked });
    [ONE, TWO, THREE].into_iter().for_each(|node| cluster.inventory(node, &[]));
    cluster.pass(20);
}

fn restored(lost: &Cluster) -> Cluster {
    let (mut new, saved) = (empty(), lost.state.backup());
    prepare(&mut new, "monday", &saved);
    finish(&mut new, &saved, 2);
    new
}

fn start(cluster: &Cluster) -> Option<(NodeId, LocalState)> {
    let owner = cluster.record().phase.owner()?;
    let work = cluster.state.assignments(owner, cluster.state.index()).work.to_vec();
    work.into_iter().find_map(|it| if let WorkKind::Start(vm) = it.what { Some((owner, vm.local_state)) } else { None })
}

#[test]
fn a_vm_starts_with_its_tpm_and_its_newest_disk_whatever_the_new_host_has() {
    let mut lost = Cluster::new().started_on(ONE);
    has_tpm(&mut lost, ONE, Ok("keys"));
    let facts = DiskFacts { storage: Some("lost storage".into()), ..DiskFacts::default() };
    let (was, now) = (Some("file /a".into()), Some("file /a.monday".into()));
    let disk = KnownDisk { target: "vda".into(), was, now, element: None, format: None, facts };
    lost.apply(ONE, EntryPayload::Disks { vm: a(), disks: vec![disk.clone()].into() });

    let mut new = restored(&lost);
    let (host, had) = start(&new).unwrap();
    assert_eq!((had.ran_here, &had.carried[&Part::Tpm].files), (false, &Ok("keys".to_owned().into())));
    assert_eq!(*had.disks, [KnownDisk { facts: DiskFacts::default(), ..disk }]);
    has_tpm(&mut new, host, Ok("left from a trial"));
    assert_eq!(start(&new), Some((host, had)));
    new.ends(host, WorkOutcome::Started);
    has_tpm(&mut new, host, Ok("new keys"));
    assert_eq!(new.state.backup().services[&a()].carried[&Part::Tpm].files, Ok("new keys".to_owned().into()));
}

#[test]
fn an_older_tpm_stays_an_older_one() {
    let mut lost = Cluster::new().started_on(ONE);
    has_tpm(&mut lost, ONE, Ok("keys"));
    has_tpm(&mut lost, ONE, Err("it cannot be read"));
    assert_eq!(restored(&lost).state.backup().services, lost.state.backup().services);
}

#[test]
fn a_vm_stays_off_from_the_moment_at_which_an_administrator_asked_for_that() {
    for request in [ServiceRequest::Disable { service: a() }, ServiceRequest::Stop { service: a() }] {
        let mut lost = Cluster::new().started_on(ONE);
        lost.ask(ServiceRequest::Migrate { service: a(), target: TWO });
        lost.ask(request.clone());
        assert_eq!(restored(&lost).record().phase, Phase::Disabled, "while the request waits");
        for end in [WorkOutcome::Stopped, WorkOutcome::StopFailed { reason: "it hangs".into() }] {
            let mut lost = Cluster::new().started_on(ONE);
            lost.ask(request.clone());
            assert_eq!(restored(&lost).record().phase, Phase::Disabled, "while it stops");
            assert_eq!(restored(lost.ends(ONE, end)).record().phase, Phase::Disabled);
        }
    }
}

#[test]
fn a_vm_of_which_the_cluster_has_lost_the_state_may_have_been_disabled() {
    let mut cluster = Cluster::new();
    cluster.add_vm("b");
    let is_enabled = |state: &State| state.backup().services[&"vm:b".parse().unwrap()].enabled;
    assert!(is_enabled(&cluster.state));
    let lost = cluster.state.snapshot().replace("\"last_owner\":", "\"state_lost\":true,\"last_owner\":");
    assert!(!is_enabled(&State::restore(&lost).unwrap()));
}

#[test]
fn a_freeze_and_the_lock_last_until_an_administrator_ends_them() {
    let mut lost = Cluster::new().started_on(ONE);
    lost.ask(ClusterRequest::Lock {});
    let mut new = restored(&lost);
    assert_eq!(start(&new), None);
    new.ask(ClusterRequest::Unlock {});
    assert!(start(&new).is_some());

    let mut lost = Cluster::new().started_on(ONE);
    lost.ask(ServiceRequest::Freeze { service: a() });
    let mut new = restored(&lost);
    assert_eq!((new.record().frozen, start(&new)), (true, None));
    new.ask(ServiceRequest::Unfreeze { service: a() });
    assert!(start(&new).is_some(), "{}", new.does());
}

#[test]
fn a_restore_that_is_not_whole_changes_nothing_and_shows_no_secret() {
    let mut lost = Cluster::new().started_on(ONE);
    has_tpm(&mut lost, ONE, Ok("secret keys"));
    let saved = lost.state.backup();
    for (backup, replaces) in [("tuesday", 2), ("monday", 1)] {
        let mut new = empty();
        prepare(&mut new, backup, &saved);
        assert!(!State::without_secrets(&new.state.snapshot()).unwrap().contains("secret keys"));
        finish(&mut new, &saved, replaces);
        assert!(new.state.service(&a()).is_none() && !new.state.snapshot().contains("secret keys"));
    }
    prepare(&mut lost, "monday", &saved);
    finish(&mut lost, &saved, 1);
    assert_eq!(lost.state.config_text(), saved.config, "this cluster is not new");
}
