use crate::life::{AfterStop, Failure, MigrationStage, Phase, StartWhen};
use crate::reason::{StartBlocker, Stored, VmFault};
use crate::state::State;
use crate::state::services::record::{ExtraCopy, ServiceRecord};
use crate::work::WorkKind;
use belay_proto::entry::{
    Departure, Entry, EntryPayload, FenceOutcome, GoneReason, Member, Observation, View, WorkOutcome,
};
use belay_proto::local_state::{LocalStateItem, Part};
use belay_proto::pause::PauseReason;
use belay_proto::ring::{RingId, RoundId};
use belay_proto::{Incarnation, Index, NodeId, OwnershipEpoch, ServiceName, Span, Term, Timestamp};

const ONE: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);
const THREE: NodeId = NodeId(3);
const ALL: [NodeId; 3] = [ONE, TWO, THREE];
const CONF: &str = r#"<cluster name="c" config_version="1"><clusternodes><clusternode name="one" nodeid="1"/>
<clusternode name="two" nodeid="2"/><clusternode name="three" nodeid="3">
<fence><method name="power"><device name="bmc"/></method></fence></clusternode></clusternodes>
<fencedevices><fencedevice name="bmc" agent="fence_ipmilan" ipaddr="192.0.2.3"/></fencedevices>
<rm><vm name="a" path="/vms"/></rm></cluster>"#;

/// Three members whose inventories are empty, and a service in this phase.
fn cluster(phase: &Phase, frozen: bool) -> State {
    let mut state = State::new();
    apply(&mut state, ONE, EntryPayload::View(view(1)));
    apply(&mut state, ONE, EntryPayload::Config { text: CONF.into() });
    ALL.into_iter().for_each(|node| runs_nothing(&mut state, node));
    state.change(&a(), |service| {
        service.record.phase = phase.clone();
        service.record.frozen = frozen;
    });
    state
}

fn view(serial: u64) -> View {
    let member = |node: NodeId| Member::new(node, format!("boot{node}").parse().unwrap(), Incarnation(1));
    View {
        round: RoundId { initiator: ONE, incarnation: Incarnation(1), serial },
        ring: RingId::default(),
        term: Term(0),
        members: ALL.map(member).to_vec(),
        hosts: ALL.to_vec(),
        cannot_follow: Vec::new(),
        after_outage: false,
    }
}

fn runs_nothing(state: &mut State, node: NodeId) {
    let boot = format!("boot{node}").parse().unwrap();
    apply(state, node, EntryPayload::Inventory { kind: "vm".into(), boot, running: vec![] });
}

fn a() -> ServiceName {
    "vm:a".parse().unwrap()
}

fn apply(state: &mut State, from: NodeId, what: EntryPayload) {
    state.apply(&Entry::new(from, Timestamp(1), what));
}

fn record(state: &State) -> &ServiceRecord {
    state.service(&a()).unwrap()
}

fn sees(state: &mut State, from: NodeId, seen: Observation) {
    let epoch = record(state).epoch;
    apply(state, from, EntryPayload::Observation { service: a(), epoch, seen });
}

fn looked(state: &mut State, from: NodeId, epoch: OwnershipEpoch, running: bool) {
    apply(state, from, EntryPayload::Outcome { service: a(), epoch, outcome: WorkOutcome::Looked { running } });
}

fn is_asked(state: &State, node: NodeId) -> bool {
    let work = state.assignments(node, Index(u64::MAX)).work;
    work.iter().any(|work| matches!(work.what, WorkKind::Probe(_)))
}

/// What happens to a copy that is found on the second host.
#[derive(Debug, PartialEq)]
enum Fate {
    Is(ExtraCopy),
    Adopted,
    AsItShouldBe,
}

fn fate(phase: &Phase, frozen: bool) -> Fate {
    let mut state = cluster(phase, frozen);
    sees(&mut state, TWO, Observation::Running);
    let record = record(&state);
    match record.extra_copies.get(&TWO) {
        Some(copy) => Fate::Is(*copy),
        None if record.phase == *phase => Fate::AsItShouldBe,
        None if record.phase == (Phase::Started { owner: TWO }) => Fate::Adopted,
        None => panic!("{record:?}"),
    }
}

#[test]
fn the_phase_of_a_service_decides_about_its_extra_copy() {
    let moving = |from, to| Phase::Migrating { from, to, stage: MigrationStage::Moving };
    let stopping = |owner| Phase::Stopping { owner, then: AfterStop::Stop };
    let left = || Fate::Is(ExtraCopy::Tolerated);
    for (phase, thawed, frozen) in [
        (Phase::Started { owner: ONE }, Fate::Is(ExtraCopy::AskingOwner), Fate::Is(ExtraCopy::AskingOwner)),
        (Phase::Started { owner: TWO }, Fate::AsItShouldBe, Fate::AsItShouldBe),
        (Phase::Stopped { wanted: StartWhen::Now }, Fate::Adopted, left()),
        (Phase::Stopped { wanted: StartWhen::AtNextView }, Fate::Adopted, left()),
        (Phase::Disabled, left(), left()),
        (Phase::Failed { at: ONE, why: Failure::NotStopped { then: AfterStop::Stop } }, left(), left()),
        (
            Phase::Failed { at: TWO, why: Failure::NotStopped { then: AfterStop::Stop } },
            Fate::AsItShouldBe,
            Fate::AsItShouldBe,
        ),
        (Phase::Starting { owner: ONE }, Fate::Is(ExtraCopy::AskingOwner), left()),
        (Phase::Starting { owner: TWO }, Fate::AsItShouldBe, Fate::AsItShouldBe),
        (stopping(ONE), left(), left()),
        (stopping(TWO), Fate::AsItShouldBe, Fate::AsItShouldBe),
        (moving(ONE, THREE), left(), left()),
        (moving(ONE, TWO), Fate::AsItShouldBe, Fate::AsItShouldBe),
    ] {
        assert_eq!(fate(&phase, false), thawed, "{phase:?}");
        assert_eq!(fate(&phase, true), frozen, "{phase:?}, frozen");
    }
}

/// A driver answers each epoch only once, so a probe that stayed open in the same epoch would never be answered, and
/// both copies would keep running.
#[test]
fn an_owner_that_has_its_missing_vm_after_all_is_asked_again_about_an_extra_copy() {
    let mut state = cluster(&Phase::Locating { owner: ONE, left: GoneReason::Missing, then: None }, false);
    state.change(&a(), |service| {
        service.record.unanswered = [ONE, THREE].into();
        service.record.extra_copies.insert(TWO, ExtraCopy::AskingOwner);
    });
    let answered = record(&state).epoch;
    looked(&mut state, ONE, answered, true);
    assert_eq!(record(&state).phase, Phase::Started { owner: ONE });

    let epoch = record(&state).epoch;
    assert!(epoch > answered && is_asked(&state, ONE));
    looked(&mut state, ONE, epoch, true);
    assert_eq!(record(&state).extra_copies.get(&TWO), Some(&ExtraCopy::BeingStopped));
}

/// The third host has returned from a split brain and has not sent its inventory. The VM is disabled.
fn with_unverified_member() -> State {
    let mut state = cluster(&Phase::Disabled, false);
    let mut after_split = view(2);
    after_split.members.iter_mut().for_each(|member| member.diverged = member.node == THREE);
    apply(&mut state, ONE, EntryPayload::View(after_split));
    state
}

/// Requests the VM's start, and returns whether it still waits after the other two hosts have denied running it.
fn start_waits(state: &mut State) -> bool {
    if record(state).phase == Phase::Disabled {
        state.change(&a(), |service| service.record.phase = Phase::Stopped { wanted: StartWhen::Now });
    }
    [ONE, TWO].into_iter().for_each(|node| runs_nothing(state, node));
    record(state).phase == Phase::Stopped { wanted: StartWhen::Now }
}

fn view_without_three() -> View {
    let mut without = view(3);
    without.members.retain(|member| member.node != THREE);
    without
}

fn three_falls_silent(state: &mut State) {
    apply(state, ONE, EntryPayload::Silent { node: THREE, incarnation: Incarnation(1) });
}

type Mishap = fn(&mut State);

/// What can happen to the third host before it has sent its inventory, and whether it must then be fenced.
const MISHAPS: [(&str, bool, Mishap); 7] = [
    ("fenced for a fault", true, |state| {
        let event = state.membership.last_event(THREE).unwrap();
        state.fence_for_fault(THREE, event);
    }),
    ("daemon hangs", true, three_falls_silent),
    ("leaves the ring", true, |state| {
        apply(state, ONE, EntryPayload::View(View { hosts: vec![ONE, TWO], ..view_without_three() }));
    }),
    ("daemon is stopped", false, |state| {
        apply(state, THREE, EntryPayload::Leave { how: Departure::Keep });
        apply(state, ONE, EntryPayload::View(view_without_three()));
    }),
    ("daemon is incompatible", false, |state| {
        let cannot_follow = view(3).members.split_off(2);
        apply(state, ONE, EntryPayload::View(View { cannot_follow, ..view_without_three() }));
    }),
    ("daemon hangs and answers again", false, |state| {
        three_falls_silent(state);
        apply(state, THREE, EntryPayload::Tick);
    }),
    ("daemon restarts and libvirt hangs", false, |state| {
        let mut restarted = view(3);
        restarted.members[2].incarnation = Incarnation(2);
        let boot = restarted.members[2].boot.clone();
        apply(state, ONE, EntryPayload::View(restarted));
        let (kind, reason) = ("vm".into(), "timeout".into());
        apply(state, THREE, EntryPayload::Unresponsive { kind, boot, running: vec![], reason });
    }),
];

#[test]
fn a_vm_that_an_unverified_host_may_run_waits_until_that_host_reports_or_is_proven_down() {
    let mut started_too_early = Vec::new();
    for (mishap, is_fenced, happen) in MISHAPS {
        for waited_before in [true, false] {
            let mut state = with_unverified_member();
            assert!(!waited_before || start_waits(&mut state));
            happen(&mut state);
            if !start_waits(&mut state) {
                started_too_early.push((mishap, waited_before));
                continue;
            }
            assert_eq!(state.victims().any(|(id, _)| id == THREE), is_fenced, "{mishap}");

            // A new boot id proves that all that ran there has ended.
            let mut rebooted = view(4);
            rebooted.members[2] = Member::new(THREE, "again".parse().unwrap(), Incarnation(3));
            apply(&mut state, ONE, EntryPayload::View(rebooted));
            let boot = "again".parse().unwrap();
            apply(&mut state, THREE, EntryPayload::Inventory { kind: "vm".into(), boot, running: vec![] });
            assert!(matches!(record(&state).phase, Phase::Starting { .. }), "{mishap}: {:?}", record(&state));
        }
    }
    assert_eq!(started_too_early, []);
}

#[test]
fn a_lost_unverified_host_is_fenced_only_for_a_waiting_vm_which_then_starts() {
    let mut state = with_unverified_member();
    apply(&mut state, ONE, EntryPayload::View(View { hosts: vec![ONE, TWO], ..view_without_three() }));
    assert_eq!(state.victims().count(), 0);
    assert!(start_waits(&mut state));

    let mut now = Timestamp(1);
    let mut attempt_ends = |state: &mut State, outcome| {
        now = now + Span::seconds(60);
        state.apply(&Entry::new(ONE, now, EntryPayload::Tick));
        let attempt = state.fencing.victim(THREE).unwrap().attempt.clone().unwrap();
        let report = EntryPayload::FenceOutcome { victim: THREE, attempt: attempt.number, outcome };
        state.apply(&Entry::new(attempt.by, now, report));
    };
    attempt_ends(&mut state, FenceOutcome::Failed { reason: "no answer".into(), faults: Vec::new() });
    assert_eq!(record(&state).blocker(), Some(&StartBlocker::AskedAbsent(THREE)));
    attempt_ends(&mut state, FenceOutcome::Confirmed { method: "power".into(), switch_on: Vec::new() });
    assert!(matches!(record(&state).phase, Phase::Starting { .. }), "{:?}", record(&state));
}

#[test]
fn the_owner_is_asked_once_even_if_the_copy_is_reported_again() {
    let mut state = cluster(&Phase::Started { owner: ONE }, false);
    sees(&mut state, TWO, Observation::Running);
    let epoch = record(&state).epoch;
    assert!(is_asked(&state, ONE) && !is_asked(&state, TWO));
    sees(&mut state, TWO, Observation::Running);
    assert_eq!(record(&state).epoch, epoch);
}

#[test]
fn an_answer_to_an_earlier_question_destroys_nothing() {
    let mut state = cluster(&Phase::Started { owner: ONE }, false);
    let before = record(&state).epoch;
    sees(&mut state, TWO, Observation::Running);
    looked(&mut state, ONE, before, true);
    assert_eq!(record(&state).extra_copies.get(&TWO), Some(&ExtraCopy::AskingOwner));
    let asked = record(&state).epoch;
    looked(&mut state, ONE, asked, true);
    assert_eq!(record(&state).extra_copies.get(&TWO), Some(&ExtraCopy::BeingStopped));
}

#[test]
fn a_missing_service_is_recovered_only_after_every_member_has_probed() {
    let mut state = cluster(&Phase::Started { owner: ONE }, false);
    let before = record(&state).epoch;
    sees(&mut state, ONE, Observation::Gone { why: GoneReason::Missing });
    assert!(is_asked(&state, TWO) && is_asked(&state, THREE) && !is_asked(&state, ONE));
    let asked = record(&state).epoch;
    looked(&mut state, TWO, before, false);
    looked(&mut state, THREE, asked, false);
    // An inventory that was sent before the service left its owner does not count.
    apply(
        &mut state,
        TWO,
        EntryPayload::Inventory { kind: "vm".into(), boot: "boot2".parse().unwrap(), running: vec![] },
    );
    assert!(matches!(record(&state).phase, Phase::Locating { owner: ONE, .. }));
    looked(&mut state, TWO, asked, false);
    assert!(is_asked(&state, ONE), "it may have been started there again");
    let last = record(&state).epoch;
    looked(&mut state, ONE, last, false);
    assert_eq!(record(&state).phase, Phase::Starting { owner: ONE });
}

#[test]
fn a_missing_service_is_recovered_at_once_when_its_owner_learns_that_it_died() {
    let (restarts, stays_off) = (Some(Phase::Starting { owner: ONE }), Some(Phase::Disabled));
    for (why, then) in
        [(GoneReason::Died, restarts), (GoneReason::GuestShutdown, stays_off), (GoneReason::Migrated, None)]
    {
        let mut state = cluster(&Phase::Started { owner: ONE }, false);
        sees(&mut state, ONE, Observation::Gone { why: GoneReason::Missing });
        sees(&mut state, TWO, Observation::Gone { why });
        assert!(matches!(record(&state).phase, Phase::Locating { .. }), "only its owner knows");
        sees(&mut state, ONE, Observation::Gone { why });
        let decided = Some(record(&state).phase.clone()).filter(|phase| !matches!(phase, Phase::Locating { .. }));
        assert_eq!(decided, then, "{why:?}");
    }
}

#[test]
fn a_missing_service_waits_for_every_answer_but_that_of_a_host_whose_hypervisor_is_dead() {
    let silent = || EntryPayload::Unresponsive {
        kind: "vm".into(),
        boot: "boot2".parse().unwrap(),
        running: vec![],
        reason: "it hangs".into(),
    };
    for silent_before in [true, false] {
        let mut state = cluster(&Phase::Started { owner: ONE }, false);
        if silent_before {
            apply(&mut state, TWO, silent());
        }
        sees(&mut state, ONE, Observation::Gone { why: GoneReason::Missing });
        let asked = record(&state).epoch;
        looked(&mut state, THREE, asked, false);
        if !silent_before {
            state.apply(&Entry::new(ONE, Timestamp(86_400_000), EntryPayload::Tick));
            assert!(matches!(record(&state).phase, Phase::Locating { .. }), "it may run there");
            apply(&mut state, TWO, silent());
        }
        let last = record(&state).epoch;
        looked(&mut state, ONE, last, false);
        assert_eq!(record(&state).phase, Phase::Starting { owner: ONE });
    }
}

#[test]
fn a_reported_death_is_recovered_without_asking_other_hosts() {
    let mut state = cluster(&Phase::Started { owner: ONE }, false);
    sees(&mut state, ONE, Observation::Gone { why: GoneReason::Died });
    assert_eq!(record(&state).phase, Phase::Starting { owner: ONE });
}

#[test]
fn a_search_ends_when_the_owner_runs_the_service_again() {
    let mut state = cluster(&Phase::Started { owner: ONE }, false);
    sees(&mut state, ONE, Observation::Gone { why: GoneReason::Migrated });
    apply(
        &mut state,
        ONE,
        EntryPayload::Inventory { kind: "vm".into(), boot: "boot1".parse().unwrap(), running: vec!["a".into()] },
    );
    let epoch = record(&state).epoch;
    looked(&mut state, TWO, epoch, false);
    looked(&mut state, THREE, epoch, false);
    assert_eq!(record(&state).phase, Phase::Started { owner: ONE });
    assert_eq!(record(&state).fault, None);
}

#[test]
fn a_state_that_was_unknown_is_known_when_the_owner_lists_the_service() {
    let mut state = cluster(&Phase::Started { owner: ONE }, false);
    sees(&mut state, ONE, Observation::Unknown { reason: "libvirt hangs".into() });
    assert!(record(&state).fault.is_some());
    let boot = "boot1".parse().unwrap();
    apply(&mut state, ONE, EntryPayload::Inventory { kind: "vm".into(), boot, running: vec!["a".into()] });
    assert_eq!(record(&state).fault, None);
}

#[test]
fn a_copy_whose_host_says_that_it_is_gone_is_not_shown_any_more() {
    let mut state = cluster(&Phase::Disabled, false);
    sees(&mut state, TWO, Observation::Running);
    assert_eq!(state.alarms().len(), 1);
    sees(&mut state, TWO, Observation::Gone { why: GoneReason::Died });
    assert_eq!(state.alarms(), []);
}

#[test]
fn such_a_state_can_be_stored_and_read_again() {
    let mut state = cluster(&Phase::Started { owner: ONE }, true);
    sees(&mut state, ONE, Observation::Gone { why: GoneReason::Migrated });
    sees(&mut state, TWO, Observation::Running);
    let restored = State::restore(&state.snapshot()).unwrap();
    assert_eq!(restored.snapshot(), state.snapshot());
    assert_eq!(restored.service_statuses(), state.service_statuses());
}

#[test]
fn a_start_ordered_by_an_old_state_ends_on_the_host_that_already_runs_the_service() {
    let waiting = |owner_runs_it: bool, suspect: NodeId| {
        let mut state = cluster(&Phase::Starting { owner: ONE }, false);
        state.change(&a(), |service| {
            service.record.suspects.insert(suspect);
        });
        if owner_runs_it {
            // The start had succeeded before the daemon died.
            let boot = "boot1".parse().unwrap();
            apply(
                &mut state,
                ONE,
                EntryPayload::Inventory { kind: "vm".into(), boot, running: vec!["a".parse().unwrap()] },
            );
        }
        let epoch = record(&state).epoch;
        sees(&mut state, TWO, Observation::Running);
        (record(&state).clone(), epoch)
    };
    let (record, epoch) = waiting(false, TWO);
    assert_eq!(record.phase, Phase::Started { owner: TWO });
    assert!(record.epoch > epoch && record.suspects.is_empty() && record.extra_copies.is_empty(), "{record:?}");
    let (record, _) = waiting(false, THREE);
    assert_eq!(record.phase, Phase::Starting { owner: ONE }, "the start did not wait for this host");
    assert_eq!(record.extra_copies.get(&TWO), Some(&ExtraCopy::AskingOwner));
    let (record, _) = waiting(true, TWO);
    assert_eq!(record.phase, Phase::Starting { owner: ONE }, "the owner has its own copy, which stays");
    assert_eq!(record.extra_copies.get(&TWO), Some(&ExtraCopy::AskingOwner));
}

#[test]
fn the_tpm_of_a_first_start_whose_host_was_lost_is_not_replaced_by_a_leftover() {
    let tpm = |text: &str| LocalStateItem::new(Ok(text.to_owned().into()));
    let reports = |state: &mut State, from: NodeId, text: &str| {
        let epoch = record(state).epoch;
        apply(state, from, EntryPayload::Carried { vm: a(), epoch, part: Part::Tpm, carried: Some(tpm(text)) });
    };
    let starts_on = |state: &mut State, owner: NodeId| {
        state.change(&a(), |service| service.record.phase = Phase::Starting { owner });
    };
    let mut state = cluster(&Phase::Starting { owner: TWO }, false);
    let mut view = state.membership.view().unwrap().clone();
    view.members[1] = Member::new(TWO, "later".parse().unwrap(), Incarnation(2));
    apply(&mut state, ONE, EntryPayload::View(view));
    starts_on(&mut state, TWO);
    reports(&mut state, TWO, "keys");
    starts_on(&mut state, ONE);
    reports(&mut state, ONE, "left over");
    let work = state.assignments(ONE, Index(u64::MAX)).work;
    let had =
        work.iter().find_map(|work| if let WorkKind::Start(vm) = &work.what { Some(&vm.local_state) } else { None });
    assert_eq!(had.unwrap().carried.get(&Part::Tpm), Some(&tpm("keys")));

    let epoch = record(&state).epoch;
    apply(&mut state, ONE, EntryPayload::Outcome { service: a(), epoch, outcome: WorkOutcome::Started });
    assert_eq!(record(&state).kept_on(), Some(ONE));
}

#[test]
fn the_commands_in_alarms_and_refusals_quote_the_name() {
    let name = "R&amp;D;$(id)";
    let tree = format!(r#"<service name="{name}"><script name="s" file="/s" __independent_subtree="2"/></service>"#);
    let conf = |version: &str, tree: &str| {
        let text = CONF.replace(r#"version="1""#, &format!(r#"version="{version}""#));
        EntryPayload::Config { text: text.replace("</rm>", &format!(r#"<vm name="{name}" path="/vms"/>{tree}</rm>"#)) }
    };
    let mut state = cluster(&Phase::Disabled, false);
    apply(&mut state, ONE, conf("2", &tree));
    let (service, vm) = ("service:R&D;$(id)".parse().unwrap(), "vm:R&D;$(id)".parse().unwrap());
    let mut raises = |name: &ServiceName, change: &dyn Fn(&mut ServiceRecord), command: &str| {
        state.change(name, |service| {
            service.record.phase = Phase::Started { owner: ONE };
            change(service.record);
        });
        let alarms = state.alarms();
        assert!(alarms.iter().any(|alarm| alarm.text.contains(command)), "{command}: {alarms:#?}");
    };
    let paused = |why: PauseReason| {
        move |record: &mut ServiceRecord| {
            record.fault = Some(Stored::Data { data: VmFault::Paused(why.clone()) }.into())
        }
    };
    raises(&vm, &paused(PauseReason::Crashed), "belay restart 'vm:R&D;$(id)'");
    raises(&vm, &paused(PauseReason::Watchdog), "virsh resume 'R&D;$(id)'");
    raises(
        &service,
        &|record| record.resource_group.stopped = ["script:s".to_owned()].into(),
        "clusvcadm -c 'service:R&D;$(id)'",
    );
    let failed = Phase::Failed { at: ONE, why: Failure::NotStopped { then: AfterStop::Stop } };
    raises(&service, &|record| record.phase = failed.clone(), "belay why 'service:R&D;$(id)'");

    state.change(&service, |service| service.record.phase = Phase::Started { owner: ONE });
    let events = state.apply(&Entry::new(ONE, Timestamp(1), conf("3", "")));
    assert!(events.iter().any(|event| event.text.ends_with("belay disable 'service:R&D;$(id)'")), "{events:#?}");
}
