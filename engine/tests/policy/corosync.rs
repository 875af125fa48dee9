//! Three hosts that keep their `corosync.conf` up to date, as their daemons would.

use crate::cluster::{Cluster, ONE, THREE, TWO};
use belay_config::corosync::is_encrypted;
use belay_engine::work::CorosyncWork;
use belay_proto::entry::{ClusterRequest, EntryPayload};
use belay_proto::renewal::{Progress, RenewalStep};
use belay_proto::{Code, CorosyncFile, NodeId, RequestId, hash};
use std::collections::BTreeMap;

/// The files of the hosts.
struct Files {
    cluster: Cluster,
    texts: BTreeMap<NodeId, String>,
    keys: BTreeMap<NodeId, u64>,
    by_hand: bool,
    /// How often corosync has read the files.
    read: usize,
    /// Why corosync refuses them.
    trouble: Option<String>,
}

impl Files {
    /// Hosts whose files Belay wrote, without encryption.
    fn new() -> Self {
        let texts = [ONE, TWO, THREE].map(|id| (id, "# old".to_owned())).into();
        let mut files =
            Self { cluster: Cluster::new(), texts, keys: BTreeMap::new(), by_hand: false, read: 0, trouble: None };
        files.settle(&[ONE, TWO, THREE]);
        files
    }

    fn report(&mut self, id: NodeId) {
        let text = &self.texts[&id];
        let file = CorosyncFile {
            text: hash::of(text.as_bytes()),
            key: self.keys.get(&id).copied(),
            encrypted: is_encrypted(text),
            by_hand: self.by_hand.then(|| vec!["it is old".to_owned()]),
            trouble: None,
            migration_keys: false,
            wants_migration_keys: false,
        };
        if self.cluster.state.corosync_file(id) != Some(&file) {
            self.cluster.apply(id, EntryPayload::CorosyncFile(file));
        }
    }

    /// One host does its work.
    fn work(&mut self, id: NodeId) {
        let CorosyncWork { text, replace, read, .. } = self.cluster.state.corosync_work(id);
        if let Some(text) = text
            && (replace || !self.by_hand)
        {
            self.texts.insert(id, text);
        }
        self.report(id);
        if let Some(text) = read {
            let ring = self.cluster.state.view().unwrap().hosts.clone();
            let files: Vec<u64> = ring.iter().map(|id| hash::of(self.texts[id].as_bytes())).collect();
            assert!(files.iter().all(|file| *file == text), "corosync reads the file on all hosts of the ring at once");
            self.read += 1;
            self.cluster.apply(id, EntryPayload::CorosyncRead { text, trouble: self.trouble.clone() });
        }
    }

    fn settle(&mut self, hosts: &[NodeId]) {
        (0..6).for_each(|_| hosts.iter().for_each(|id| self.work(*id)));
    }

    fn configure(&mut self, change: impl Fn(&str) -> String) -> Code {
        let version = self.cluster.state.config().unwrap().version;
        let text = change(self.cluster.state.config_in_force().0);
        let text =
            text.replace(&format!("config_version=\"{version}\""), &format!("config_version=\"{}\"", version + 1));
        self.ask(ClusterRequest::Configure { text, replaces: version, definitions: BTreeMap::new() })
    }

    fn ask(&mut self, request: ClusterRequest) -> Code {
        let id: RequestId = format!("r{}", self.cluster.state.index().0).parse().unwrap();
        self.cluster.apply(ONE, EntryPayload::Request { id: id.clone(), by: "root".into(), request: request.into() });
        self.cluster.answer(&id).unwrap().code
    }

    fn alarm(&self, text: &str) -> bool {
        self.cluster.alarm_texts().iter().any(|alarm| alarm.contains(text))
    }
}

fn faster(text: &str) -> String {
    text.replace("<clusternodes>", "<totem token=\"800\"/><clusternodes>")
}

#[test]
fn corosync_reads_a_new_file_once_after_all_hosts_have_written_it() {
    let mut files = Files::new();
    let before = files.read;
    assert_eq!(files.configure(faster), Code::Success);
    files.work(ONE);
    files.work(TWO);
    files.work(ONE);
    assert_eq!(files.read, before, "the third host has the old file");
    files.settle(&[ONE, TWO, THREE]);
    assert_eq!(files.read, before + 1);
    assert!(files.texts.values().all(|text| text.contains("token: 800")));
}

#[test]
fn a_host_that_was_off_gets_the_file_when_it_is_back_and_corosync_reads_it_there() {
    let mut files = Files::new();
    files.cluster.view(&[ONE, TWO]);
    files.configure(faster);
    files.settle(&[ONE, TWO]);
    let before = files.read;
    files.cluster.view(&[ONE, TWO, THREE]);
    files.settle(&[ONE, TWO, THREE]);
    assert_eq!(files.read, before + 1);
    assert!(files.texts[&THREE].contains("token: 800"));
}

#[test]
fn the_hosts_encrypt_as_soon_as_all_are_there_with_the_same_key() {
    let mut files = Files::new();
    assert!(files.alarm("they have no key"));
    files.keys = BTreeMap::from([(ONE, 7), (TWO, 7), (THREE, 8)]);
    files.settle(&[ONE, TWO, THREE]);
    assert!(files.alarm("on node3 is missing or differs from the one on node1") && !is_encrypted(&files.texts[&ONE]));
    files.keys.insert(THREE, 7);
    files.cluster.view(&[ONE, TWO]);
    files.settle(&[ONE, TWO]);
    assert!(!is_encrypted(&files.texts[&ONE]), "node3 could not join again");
    files.cluster.view(&[ONE, TWO, THREE]);
    files.settle(&[ONE, TWO, THREE]);
    assert!(files.texts.values().all(|text| is_encrypted(text)));
    // From now on they encrypt, also while a host is away.
    files.cluster.view(&[ONE, TWO]);
    files.configure(faster);
    files.settle(&[ONE, TWO]);
    assert!(is_encrypted(&files.texts[&ONE]) && !files.alarm("key"));
}

#[test]
fn the_key_alarm_never_advises_overwriting_the_key_of_the_majority() {
    for (keys, advice) in [
        (vec![(ONE, 8), (TWO, 7), (THREE, 7)], "copy it from node2 to node1 with"),
        (vec![(ONE, 7), (TWO, 8), (THREE, 7)], "copy it from node1 to node2 with"),
        (vec![(THREE, 7)], "copy it from node3 to node1, node2 with"),
        (vec![(ONE, 7), (TWO, 8), (THREE, 9)], "no key has a majority"),
    ] {
        let mut files = Files::new();
        files.keys = BTreeMap::from_iter(keys);
        files.settle(&[ONE, TWO, THREE]);
        assert!(files.alarm(advice), "{:?}", files.cluster.alarm_texts());
    }
}

#[test]
fn a_file_that_was_written_by_hand_stays_until_the_administrator_agrees() {
    let mut files = Files::new();
    files.by_hand = true;
    files.texts.values_mut().for_each(|text| "# mine".clone_into(text));
    files.configure(faster);
    files.settle(&[ONE, TWO, THREE]);
    assert!(files.texts.values().all(|text| text == "# mine"));
    assert!(files.alarm("corosync.conf on node1, node2, node3 was written by hand and differs"));
    files.cluster.view(&[ONE, TWO]);
    assert_eq!(files.ask(ClusterRequest::WriteCorosync {}), Code::Again, "a host is off");
    files.cluster.view(&[ONE, TWO, THREE]);
    assert_eq!(files.ask(ClusterRequest::WriteCorosync {}), Code::Success);
    let replaces = |id| files.cluster.state.corosync_work(id).replace;
    assert!([ONE, TWO, THREE].into_iter().all(replaces));
    files.by_hand = false;
    files.settle(&[ONE, TWO, THREE]);
    assert!(files.texts.values().all(|text| text.contains("token: 800")) && !files.alarm("by hand"));
    // The administrator takes the file back.
    files.by_hand = true;
    files.work(ONE);
    assert!(!files.cluster.state.corosync_work(ONE).replace);
}

#[test]
fn a_file_that_corosync_refuses_is_an_alarm_until_corosync_was_restarted() {
    let mut files = Files::new();
    let before = files.read;
    files.trouble = Some("another address".to_owned());
    files.configure(faster);
    files.settle(&[ONE, TWO, THREE]);
    assert_eq!(files.read, before + 1, "it is not asked again and again");
    assert!(files.alarm("another address") && files.alarm("on all hosts at the same time"));
    files.trouble = None;
    files.cluster.view(&[ONE, TWO, THREE]);
    files.settle(&[ONE, TWO, THREE]);
    assert!(files.read == before + 2 && !files.alarm("another address"));
}

#[test]
fn corosync_forgets_a_removed_host_after_it_has_left_the_ring() {
    let node3 = |text: &str| {
        let start = text.find("<clusternode name=\"node3\"").unwrap();
        let end = text.find("</clusternodes>").unwrap();
        format!("{}{}", &text[..start], &text[end..])
    };
    let mut files = Files::new();
    let before = files.read;
    assert_eq!(files.configure(node3), Code::Success);
    files.settle(&[ONE, TWO]);
    assert_eq!(files.read, before);
    assert!(files.cluster.state.corosync_work(THREE).stop);
    files.cluster.view_on(&[ONE, TWO], &[ONE, TWO, THREE]);
    files.settle(&[ONE, TWO]);
    assert!(files.read == before && files.alarm("node 3 was removed from the cluster, but corosync"));
    files.cluster.view(&[ONE, TWO]);
    files.settle(&[ONE, TWO]);
    assert_eq!(files.read, before + 1);
    assert!(
        files.cluster.state.node(THREE).is_none() && files.cluster.alarm_texts().iter().all(|a| !a.contains("node 3"))
    );
}

/// Hosts that encrypt, and have begun to renew their secrets.
fn renewing() -> Files {
    let mut files = Files::new();
    files.keys = [ONE, TWO, THREE].map(|id| (id, 7)).into();
    files.settle(&[ONE, TWO, THREE]);
    assert_eq!(files.ask(ClusterRequest::Renew {}), Code::Success);
    files
}

impl Files {
    /// Hosts report a step, and the test learns which one all have reached.
    fn step(&mut self, hosts: &[NodeId], step: RenewalStep, trouble: Option<&str>) -> RenewalStep {
        let round = self.cluster.state.renewal().renewal.round;
        for host in hosts {
            let progress = Progress { step, trouble: trouble.map(str::to_owned), ..Progress::default() };
            self.cluster.ask_on(*host, ClusterRequest::ReportRenewal { round, progress });
        }
        self.cluster.state.renewal().renewal.reached
    }
}

#[test]
fn a_renewal_ends_when_corosync_uses_the_new_key_on_all_hosts() {
    let mut files = renewing();
    assert_eq!(files.cluster.state.corosync_work(TWO).renew, Some(1));
    assert_eq!(files.step(&[ONE, TWO], RenewalStep::Uses, None), RenewalStep::Asked);
    assert_eq!(files.ask(ClusterRequest::Renew {}), Code::Success);
    assert_eq!(files.cluster.state.corosync_work(TWO).renew, None, "a second request begins nothing");
    assert_eq!(files.step(&[THREE], RenewalStep::Uses, None), RenewalStep::Uses);
    let before = files.read;
    files.keys.insert(ONE, 8);
    files.settle(&[ONE, TWO, THREE]);
    assert!(files.read == before && !files.alarm("authkey"));
    files.keys.extend([(TWO, 8), (THREE, 8)]);
    assert_eq!(files.step(&[ONE, TWO, THREE], RenewalStep::Done, None), RenewalStep::Done);
    assert!(files.cluster.state.renewal().runs);
    files.settle(&[ONE, TWO, THREE]);
    assert!(files.read == before + 1 && !files.cluster.state.renewal().runs && !files.alarm("renewal"));
}

#[test]
fn no_host_drops_old_secrets_after_another_one_has_given_up() {
    let mut files = renewing();
    files.step(&[ONE, TWO, THREE], RenewalStep::Trusts, None);
    files.step(&[ONE], RenewalStep::Uses, Some("node3 did not go on"));
    assert_eq!(files.step(&[TWO, THREE], RenewalStep::Uses, None), RenewalStep::Trusts);
    assert!(files.alarm("did not finish, so old ones may still count (node1: node3 did not go on)"));
    assert_eq!(files.ask(ClusterRequest::Renew {}), Code::Success);
    let late = ClusterRequest::ReportRenewal { round: 1, progress: Progress::default() };
    assert_eq!(files.ask(late), Code::Invalid);
    assert!(!files.alarm("renewal"));
    files.cluster.pass(601);
    assert!(files.alarm("the hosts were interrupted"));
}

#[test]
fn a_renewal_has_not_succeeded_while_corosync_refuses_the_key() {
    let mut files = renewing();
    files.keys = [ONE, TWO, THREE].map(|id| (id, 8)).into();
    files.step(&[ONE, TWO, THREE], RenewalStep::Done, None);
    files.trouble = Some("no answer".to_owned());
    files.settle(&[ONE, TWO, THREE]);
    assert!(files.alarm("(corosync has not taken the new key: no answer)") && !files.cluster.state.renewal().runs);
    files.trouble = None;
    files.cluster.view(&[ONE, TWO, THREE]);
    files.settle(&[ONE, TWO, THREE]);
    files.cluster.pass(601);
    files.configure(faster);
    files.work(ONE);
    assert!(!files.alarm("renewal"), "a later change is no part of it");
}

#[test]
fn a_renewal_locks_no_host_out() {
    let mut files = Files::new();
    files.cluster.view(&[ONE, TWO]);
    assert_eq!(files.ask(ClusterRequest::Renew {}), Code::Again);

    let mut files = renewing();
    let fourth =
        |text: &str| text.replace("</clusternodes>", "<clusternode name=\"node4\" nodeid=\"4\"/></clusternodes>");
    assert_eq!(files.configure(fourth), Code::Success);
    assert_eq!(files.ask(ClusterRequest::Renew {}), Code::Again, "the secrets of this one go to other hosts");
    assert_eq!(files.step(&[ONE, TWO, THREE], RenewalStep::Uses, None), RenewalStep::Asked);
    assert!(files.alarm("a host was added or removed"));
}
