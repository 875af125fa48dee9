//! Tests of one node with events given by hand: quorum, promises, and a peer's history that replaces its own.

mod corosync;
mod file;
mod in_flight;
mod incompatible;
mod large;
mod names;
mod outdated;
mod requests;
mod transfer;
mod watchdog;

use super::{Action, Event, FileRefusal, HistoryGeneration, Identity, Node, Now};
use crate::state::State;
use crate::state::membership::record::NodeState;
use belay_proto::alarm::AlarmKind;
use belay_proto::entry::{Entry, EntryPayload, GoneReason, Member, Observation, ServiceRequest, View};
use belay_proto::ring::{Hello, LifeSign, RingId, RingMessage, RoundId, SnapshotPart};
use belay_proto::{Code, Incarnation, Index, NodeId, OwnershipEpoch, Protocol, RequestId, Software, Term, Timestamp};
use std::collections::VecDeque;

const ME: NodeId = NodeId(1);
const PEER: NodeId = NodeId(2);
const CONF: &str = r#"<cluster name="c" config_version="1"><clusternodes><clusternode name="one" nodeid="1"/></clusternodes>
<rm><vm name="a" path="/vms"/></rm></cluster>"#;

fn ring(sequence: u64) -> RingId {
    RingId { representative: ME, sequence }
}

/// A node whose ring delivers messages when the test says so.
struct TestHost {
    node: Node,
    sent: VecDeque<RingMessage>,
    persists: bool,
    promises: bool,
    now_ms: u64,
}

impl TestHost {
    /// A node that is quorate alone, with a configuration and everything on disk.
    fn quorate() -> Self {
        let mut host = Self::with(CONF);
        host.step(Event::RingView { ring: ring(1), members: vec![ME], hosts: vec![ME] });
        host.step(Event::RingQuorum { ring: ring(1), quorate: true });
        host.deliver();
        assert!(host.node.quorate() && host.node.state().config().is_some());
        host
    }

    /// A node in no ring, with this file.
    fn with(conf: &str) -> Self {
        let mut host = Self::blank();
        host.step(Event::ConfigFile { version: 1, text: conf.into() });
        host
    }

    /// A node in no ring and without a file.
    fn blank() -> Self {
        let boot = "boot".parse().unwrap();
        let identity = Identity { node: ME, boot, incarnation: Incarnation(1), software: Software::this_build() };
        let now = Now { mono_ms: 0, wall: Timestamp(1000) };
        let node = Node::new(identity, State::new(), now);
        Self { node, sent: VecDeque::new(), persists: true, promises: true, now_ms: 0 }
    }

    fn step(&mut self, event: Event) -> Vec<Action> {
        let now = Now { mono_ms: self.now_ms, wall: Timestamp(1000) };
        let mut actions = self.node.step(now, event);
        for action in &actions {
            if let Action::Broadcast(message) = action {
                self.sent.push_back(message.clone());
            }
        }
        let last = actions.iter().find_map(|action| match action {
            Action::Persist(records) => records.last().map(|record| (record.history, record.index)),
            _ => None,
        });
        if self.persists
            && let Some((history, index)) = last
        {
            actions.extend(self.step(Event::Persisted { history, index }));
        }
        let promise = actions.iter().find_map(|action| match action {
            Action::Promise(term) => Some(*term),
            _ => None,
        });
        if self.promises
            && let Some(term) = promise
        {
            actions.extend(self.step(Event::Promised(term)));
        }
        actions
    }

    /// Delivers all messages that were sent, and those that follow from them.
    fn deliver(&mut self) -> Vec<Action> {
        let mut actions = Vec::new();
        while let Some(message) = self.sent.pop_front() {
            actions.extend(self.hear(ME, message));
        }
        actions
    }

    fn hear(&mut self, from: NodeId, message: RingMessage) -> Vec<Action> {
        self.step(Event::RingMessage { from, message })
    }

    /// A peer with a more advanced history joins.
    fn meets_a_peer_that_is_ahead(&mut self) -> Vec<Action> {
        self.meets_a_peer_whose_last_view_had(Vec::new())
    }

    fn meets_a_peer_whose_last_view_had(&mut self, members: Vec<Member>) -> Vec<Action> {
        let mut ahead = self.node.state().clone();
        let round = RoundId { initiator: PEER, incarnation: Incarnation(1), serial: 1 };
        let view = View { round, ring: ring(2), term: Term(0), members, hosts: vec![PEER], ..View::default() };
        for what in [EntryPayload::View(view), EntryPayload::Tick, EntryPayload::Tick] {
            ahead.apply(&Entry::new(PEER, Timestamp(2000), what));
        }
        self.takes_over(&ahead)
    }

    /// A peer joins, and its state wins.
    fn takes_over(&mut self, ahead: &State) -> Vec<Action> {
        let round = self.sees_a_peer(3).round;
        self.hear(PEER, RingMessage::Hello(hello_of_peer(round, ahead, ahead.term())));
        let part = SnapshotPart { round, part: 0, parts: 1, data: ahead.snapshot(), compressed: false };
        self.hear(PEER, RingMessage::Snapshot(part))
    }

    /// A peer is in the new ring. Returns what this host tells it.
    fn sees_a_peer(&mut self, sequence: u64) -> Hello {
        self.step(Event::RingView { ring: ring(sequence), members: vec![ME, PEER], hosts: vec![ME, PEER] });
        self.tells()
    }

    /// This host's answer to the round that it has opened.
    fn tells(&mut self) -> Hello {
        let told = self.deliver().into_iter().find_map(|action| match action {
            Action::Broadcast(RingMessage::Hello(hello)) => Some(hello),
            _ => None,
        });
        told.unwrap()
    }
}

/// The hello of a peer that has this state.
fn hello_of_peer(round: RoundId, state: &State, promised: Term) -> Hello {
    Hello {
        round,
        boot: "other".parse().unwrap(),
        incarnation: Incarnation(1),
        progress: state.progress(),
        quorate_round: state.quorate_round(),
        promised,
        stalls: false,
        outlived: None,
        protocol: state.protocol(),
        software: Software::this_build(),
    }
}

/// A host with a file for two hosts that need each other. Both have answered, and the peer has promised a term.
fn met_a_peer_that_promised(term: u64, promises: bool) -> (TestHost, Vec<Action>) {
    let mut host = TestHost::quorate();
    host.promises = promises;
    host.step(Event::RingView { ring: ring(3), members: vec![ME, PEER], hosts: vec![ME, PEER] });
    host.step(Event::RingQuorum { ring: ring(3), quorate: true });
    let opened = host.sent.iter().find_map(|message| match message {
        RingMessage::Sync { round, .. } => Some(*round),
        _ => None,
    });
    let round = opened.unwrap();
    host.deliver();
    let hello = hello_of_peer(round, host.node.state(), Term(term));
    let actions = host.hear(PEER, RingMessage::Hello(hello));
    (host, actions)
}

fn proposes_to_open(actions: &[Action]) -> Option<Term> {
    actions.iter().find_map(|action| match action {
        Action::Broadcast(RingMessage::Quorate { term, .. }) => Some(*term),
        _ => None,
    })
}

#[test]
fn a_new_term_has_a_higher_number_than_any_promised_term() {
    let (_, actions) = met_a_peer_that_promised(41, true);
    assert_eq!(proposes_to_open(&actions), Some(Term(42)));
}

#[test]
fn no_term_is_opened_before_the_promise_is_on_disk() {
    let (mut host, actions) = met_a_peer_that_promised(41, false);
    assert!(actions.contains(&Action::Promise(Term(42))));
    assert_eq!(proposes_to_open(&actions), None);
    assert_eq!(proposes_to_open(&host.step(Event::Promised(Term(42)))), Some(Term(42)));
    host.deliver();
    assert_eq!(host.node.state().term(), Term(42));
}

#[test]
fn a_promise_is_kept_after_a_restart_of_the_daemon() {
    let boot = "boot".parse().unwrap();
    let identity = Identity { node: ME, boot, incarnation: Incarnation(2), software: Software::this_build() };
    let now = Now { mono_ms: 0, wall: Timestamp(1000) };
    let node = Node::new(identity, State::new(), now).having_promised(Term(7));
    let mut host = TestHost { node, sent: VecDeque::new(), persists: true, promises: true, now_ms: 0 };
    host.step(Event::RingView { ring: ring(1), members: vec![ME], hosts: vec![ME] });
    host.step(Event::RingQuorum { ring: ring(1), quorate: true });
    host.deliver();
    assert_eq!(host.node.state().term(), Term(8));
}

fn acknowledged(actions: &[Action]) -> Option<Index> {
    actions.iter().rev().find_map(|action| match action {
        Action::Broadcast(RingMessage::Persisted { index, .. }) => Some(*index),
        _ => None,
    })
}

fn two_hosts() -> String {
    CONF.replace("</clusternodes>", r#"<clusternode name="two" nodeid="2"/></clusternodes>"#)
}

#[test]
fn a_member_without_a_state_counts_the_votes_of_its_own_file() {
    let mut host = TestHost::with(&two_hosts());
    host.step(Event::RingView { ring: ring(2), members: vec![ME], hosts: vec![ME, PEER] });
    host.step(Event::RingQuorum { ring: ring(2), quorate: true });
    host.deliver();
    assert!(!host.node.quorate());
}

#[test]
fn a_host_that_has_never_been_a_member_does_not_count_for_the_quorum() {
    let mut host = TestHost::quorate();
    host.step(Event::ConfigFile {
        version: 2,
        text: two_hosts().replace(r#"config_version="1""#, r#"config_version="2""#),
    });
    host.deliver();
    host.step(Event::RingView { ring: ring(2), members: vec![ME], hosts: vec![ME, PEER] });
    host.step(Event::RingQuorum { ring: ring(2), quorate: true });
    host.deliver();
    assert!(host.node.quorate());
}

#[test]
fn the_journal_tells_how_long_an_outage_lasted() {
    for (outage_ms, told) in [(90_000, "this host had no quorum for 1m30s"), (100, "")] {
        let mut host = TestHost::quorate();
        host.step(Event::RingView { ring: ring(2), members: vec![ME], hosts: vec![ME] });
        host.step(Event::RingQuorum { ring: ring(2), quorate: false });
        host.deliver();
        host.now_ms += outage_ms;
        host.step(Event::RingView { ring: ring(3), members: vec![ME], hosts: vec![ME] });
        host.step(Event::RingQuorum { ring: ring(3), quorate: true });
        assert_eq!(logged(&host.deliver()), told);
    }
}

#[test]
fn quorum_that_returns_before_its_loss_was_delivered_makes_the_view_quorate_again() {
    let mut host = TestHost::quorate();
    host.step(Event::RingQuorum { ring: ring(1), quorate: false });
    host.step(Event::RingQuorum { ring: ring(1), quorate: true });
    host.deliver();
    assert!(host.node.quorate());
}

#[test]
fn a_late_quorum_report_about_a_former_ring_does_not_stop_drivers_for_ever() {
    let mut host = TestHost::quorate();
    let actions = host.step(Event::RingQuorum { ring: ring(0), quorate: false });
    assert!(actions.contains(&Action::DriversMayAct(true)));
    let actions = host.step(Event::RingQuorum { ring: ring(1), quorate: true });
    assert!(actions.contains(&Action::DriversMayAct(true)));
}

#[test]
fn late_writes_of_a_replaced_history_do_not_count() {
    let mut host = TestHost::quorate();
    host.persists = false;
    let saves = |action: &Action| matches!(action, Action::PersistSnapshot { .. });
    assert!(!host.meets_a_peer_that_is_ahead().iter().any(saves), "its daemon may still return with its own history");
    host.step(Event::RingQuorum { ring: ring(3), quorate: true });
    let actions = host.deliver();
    let taken = actions.iter().find_map(|action| match action {
        Action::PersistSnapshot { history, index, .. } => Some((*history, *index)),
        _ => None,
    });
    let (history, index) = taken.unwrap();
    let late = host.step(Event::Persisted { history: HistoryGeneration(history.0 - 1), index });
    assert_eq!(acknowledged(&late), Some(Index(0)));
    let written = host.step(Event::Persisted { history, index });
    assert_eq!(acknowledged(&written), Some(index));
}

#[test]
fn a_host_whose_history_lost_says_so_in_each_round_until_it_is_quorate() {
    let mut host = TestHost::quorate();
    let mut other_side = host.node.state().clone();
    let goes_on = |state: &mut State, round| {
        let view =
            View { round, ring: ring(2), term: Term(0), members: Vec::new(), hosts: vec![PEER], ..View::default() };
        state.apply(&Entry::new(PEER, Timestamp(2000), EntryPayload::View(view)));
    };
    for serial in 1..=2 {
        goes_on(&mut other_side, RoundId { initiator: PEER, incarnation: Incarnation(1), serial });
    }
    host.step(Event::RingView { ring: ring(2), members: vec![ME], hosts: vec![ME] });
    host.step(Event::RingQuorum { ring: ring(2), quorate: true });
    host.deliver();
    host.takes_over(&other_side);
    assert_eq!(host.node.state().log_hash(), other_side.log_hash());
    let diverged = |told: Hello, state: &State| state.diverged(told.progress.term, told.quorate_round);
    assert!(diverged(host.sees_a_peer(4), &other_side), "the ring changed before that round was quorate");
    host.step(Event::RingView { ring: ring(5), members: vec![ME], hosts: vec![ME] });
    host.step(Event::RingQuorum { ring: ring(5), quorate: true });
    host.deliver();
    let state = host.node.state().clone();
    assert!(host.node.quorate() && !diverged(host.sees_a_peer(6), &state));
}

#[test]
fn after_a_history_was_taken_over_no_work_is_handed_out_before_its_term_is_committed() {
    let mut host = TestHost::quorate();
    host.meets_a_peer_that_is_ahead();
    host.persists = false;
    host.step(Event::RingQuorum { ring: ring(3), quorate: true });
    let actions = host.deliver();
    assert!(host.node.quorate());
    assert!(!actions.iter().any(|action| matches!(action, Action::Assign(_))), "{actions:?}");
    host.step(Event::Persisted { history: host.node.history(), index: host.node.state().index() });
    assert!(host.deliver().iter().any(|action| matches!(action, Action::Assign(_))));
}

#[test]
fn a_client_whose_request_was_in_a_lost_history_is_told_to_repeat_it() {
    let mut host = TestHost::quorate();
    host.persists = false;
    let id: RequestId = "r".parse().unwrap();
    let request = ServiceRequest::Disable { service: "vm:a".parse().unwrap() };
    // The peer's snapshot was taken earlier, so it does not contain this.
    let before = host.node.state().clone();
    host.step(Event::Submit { id: id.clone(), by: "root".into(), request: request.into() });
    host.deliver();
    assert!(host.node.state().knows_request(&id));
    host.node.replica.replace_state(before);
    host.meets_a_peer_that_is_ahead();
    host.step(Event::RingQuorum { ring: ring(3), quorate: true });
    let told = host.deliver().into_iter().find_map(|action| match action {
        Action::Reply { id, verdict } => Some((id, verdict.code)),
        _ => None,
    });
    assert_eq!(told, Some((id, Code::Again)));
}

/// What the cluster learns when a host that had no quorum has it again.
fn told_later(reports: &[Observation]) -> Vec<Observation> {
    let mut host = TestHost::quorate();
    host.step(Event::RingQuorum { ring: ring(1), quorate: false });
    host.deliver();
    assert!(!host.node.quorate());
    for seen in reports {
        let (service, epoch) = ("vm:a".parse().unwrap(), OwnershipEpoch(1));
        host.step(Event::Report(EntryPayload::Observation { service, epoch, seen: seen.clone() }));
    }
    host.step(Event::RingQuorum { ring: ring(1), quorate: true });
    let told = host.deliver().into_iter().filter_map(|action| match action {
        Action::Broadcast(RingMessage::Entry(Entry { what: EntryPayload::Observation { seen, .. }, .. })) => Some(seen),
        _ => None,
    });
    told.collect()
}

#[test]
fn a_waiting_report_that_a_vm_went_is_followed_by_the_report_that_it_is_back() {
    let moved = Observation::Gone { why: GoneReason::Migrated };
    assert_eq!(told_later(&[moved.clone(), Observation::Running]), [moved, Observation::Running]);
    assert_eq!(told_later(&[Observation::Running]), [], "an inventory reports it later");
}

#[test]
fn a_guest_that_was_paused_while_its_host_had_no_quorum_is_reported_later() {
    let reports = [
        Observation::Paused { why: "ioerror".into() },
        Observation::IoError { detail: "vda".into() },
        Observation::Resumed,
    ];
    assert_eq!(told_later(&reports), reports, "no inventory shows it");
}

#[test]
fn who_missed_the_last_view_sets_its_clock_by_it_only_if_that_had_it() {
    let now = Now { mono_ms: 0, wall: Timestamp(1000) };
    let wall_clock = Timestamp(5_000_000);
    let me = Member::new(ME, "boot".parse().unwrap(), Incarnation(1));
    for (members, clock) in [(vec![me], Timestamp(2000)), (Vec::new(), wall_clock)] {
        let mut host = TestHost::quorate();
        host.node.replica.set_time(now, wall_clock);
        host.meets_a_peer_whose_last_view_had(members);
        assert_eq!(host.node.replica.time(now), clock);
    }
}

#[test]
fn drivers_may_act_only_after_they_have_the_work_list_of_the_present_term() {
    let mut host = TestHost::quorate();
    host.persists = false;
    host.step(Event::RingView { ring: ring(2), members: vec![ME], hosts: vec![ME] });
    host.step(Event::RingQuorum { ring: ring(2), quorate: true });
    let told = |actions: &[Action]| actions.contains(&Action::DriversMayAct(true));
    let actions = host.deliver();
    assert!(host.node.quorate() && !told(&actions), "the view is not on disk, so drivers get no list: {actions:?}");
    host.step(Event::Persisted { history: host.node.history(), index: host.node.state().index() });
    assert!(told(&host.deliver()));
}

fn logged(actions: &[Action]) -> String {
    let text = |action: &Action| match action {
        Action::Log(_, text) => Some(text.clone()),
        _ => None,
    };
    actions.iter().filter_map(text).collect::<Vec<_>>().join("\n")
}

#[test]
fn a_host_without_its_state_begins_again_only_if_all_hosts_are_there() {
    for (conf, begins) in [
        (CONF.to_owned(), true),
        (two_hosts().replace("<clusternodes>", r#"<cman two_node="1" expected_votes="1"/><clusternodes>"#), false),
    ] {
        let mut host = TestHost::blank();
        host.node = host.node.having_lost_its_state();
        host.step(Event::ConfigFile { version: 1, text: conf });
        host.step(Event::RingView { ring: ring(1), members: vec![ME], hosts: vec![ME] });
        host.step(Event::RingQuorum { ring: ring(1), quorate: true });
        let actions = host.deliver();
        assert_eq!(host.node.quorate(), begins);
        assert_eq!(logged(&actions).contains("no host has the cluster's state any more"), begins);
        let alarms = host.node.status(Now { mono_ms: 0, wall: Timestamp(1000) }).alarms;
        assert_eq!(alarms.iter().any(|alarm| alarm.contains("absent: two")), !begins, "{alarms:?}");
    }
}

#[test]
fn corosync_may_stop_when_a_majority_has_the_announcement_on_disk() {
    for on_disk in [true, false] {
        let mut host = TestHost::quorate();
        host.persists = on_disk;
        assert!(!host.step(Event::RingStops).contains(&Action::ReleaseRing));
        assert_eq!(host.deliver().contains(&Action::ReleaseRing), on_disk);
    }
}

#[test]
fn a_host_takes_services_as_soon_as_its_corosync_is_back_and_not_while_it_may_still_stop() {
    let leaves = |host: &TestHost| matches!(host.node.state().node(ME).unwrap().node_state, NodeState::Leaving { .. });
    for stops in [true, false] {
        let mut host = TestHost::quorate();
        host.step(Event::RingStops);
        assert!(host.deliver().contains(&Action::ReleaseRing));
        if stops {
            host.step(Event::RingDown { reason: "corosync has ended".into() });
            host.step(Event::RingView { ring: ring(2), members: vec![ME], hosts: vec![ME] });
            host.step(Event::RingQuorum { ring: ring(2), quorate: true });
            host.deliver();
        } else {
            host.now_ms += 1000;
            host.step(Event::Timer);
            host.deliver();
        }
        assert_eq!(leaves(&host), !stops);
        host.now_ms += 6000;
        host.step(Event::Timer);
        host.deliver();
        assert!(!leaves(&host), "corosync did not stop after all");
    }
}

#[test]
fn a_store_that_works_again_before_it_is_marked_as_incomplete_does_not_stay_marked() {
    let mut host = TestHost::quorate();
    let failed = host.step(Event::PersistFailed { reason: "full".into() });
    assert!(failed.contains(&Action::MarkIncomplete(true)));
    host.step(Event::Promised(Term(1)));
    assert!(host.step(Event::MarkedIncomplete).contains(&Action::MarkIncomplete(false)));
}

#[test]
fn a_refusal_of_corosync_that_was_not_delivered_raises_no_alarm_in_the_next_view() {
    let mut host = TestHost::quorate();
    host.step(Event::Report(EntryPayload::CorosyncRead { text: 1, trouble: Some("refused".into()) }));
    host.sent.clear();
    host.step(Event::RingView { ring: ring(2), members: vec![ME], hosts: vec![ME] });
    host.step(Event::RingQuorum { ring: ring(2), quorate: true });
    host.deliver();
    assert!(
        host.node.quorate() && !host.node.state().alarms().iter().any(|alarm| alarm.is(AlarmKind::CorosyncConfNotUsed))
    );
}

#[test]
fn an_inventory_that_was_not_delivered_is_not_repeated_in_the_next_view() {
    let mut host = TestHost::quorate();
    let inventory = EntryPayload::Inventory { kind: "vm".into(), boot: "boot".parse().unwrap(), running: vec![] };
    host.step(Event::Report(inventory.clone()));
    host.sent.clear();
    host.step(Event::RingView { ring: ring(2), members: vec![ME], hosts: vec![ME] });
    host.step(Event::RingQuorum { ring: ring(2), quorate: true });
    let repeats =
        |action: &Action| matches!(action, Action::Broadcast(RingMessage::Entry(entry)) if entry.what == inventory);
    assert!(!host.deliver().iter().any(repeats), "a VM may have started since");
    assert!(host.node.quorate());
}

#[test]
fn an_idle_cluster_gets_an_entry_for_the_checks_of_the_night() {
    let mut host = TestHost::quorate();
    let ordered = |host: &TestHost| host.node.state().assignments(ME, Index(u64::MAX)).check.map(|order| order.round);
    let before = ordered(&host);
    host.now_ms = 3600 * 1000;
    host.step(Event::Timer);
    host.deliver();
    assert_eq!(ordered(&host), before, "an hour later it is not night");
    host.now_ms = 24 * 3600 * 1000;
    host.step(Event::Timer);
    host.deliver();
    assert_eq!(ordered(&host), before.map(|round| round + 1));
}

#[test]
fn the_summary_has_the_numbers_of_the_status() {
    let mut host = TestHost::quorate();
    let boot = host.node.identity().boot.clone();
    let inventory = EntryPayload::Inventory { kind: "vm".into(), boot, running: vec!["a".parse().unwrap()] };
    for (event, online) in [(Event::Report(inventory), 1), (Event::RingDown { reason: "it ended".into() }, 0)] {
        host.step(event);
        host.deliver();
        let status = host.node.status(Now { mono_ms: 0, wall: Timestamp(1000) });
        assert_eq!((status.members[0].online, status.services[0].owner), (online == 1, Some(ME)));
        let expected =
            super::Summary { phase: status.phase, quorate: status.quorate, members: 1, online, services_here: 1 };
        assert_eq!(host.node.summary(), expected);
    }
}
