//! Stores from the simulator of the first release. Each comes with states that its own engine had after some of the entries.

use super::*;
use belay_proto::entry::{self, Member, View};
use belay_proto::{Incarnation, Span};
use serde_json::Value;

#[derive(serde::Deserialize)]
struct Sample {
    snapshot: Option<String>,
    entries: Vec<Value>,
    events: Vec<HistoryEvent>,
    states: Vec<String>,
}

impl Sample {
    fn converted(&self, last: Index) -> Result<State, ConversionError> {
        let first = self.snapshot.as_ref().map_or(0, |text| Stored::read(text).unwrap().index.0);
        let entries: Vec<String> = (first..last.0).zip(&self.entries).map(|(_, entry)| entry.to_string()).collect();
        State::from_first_format(self.snapshot.as_deref(), &entries, &self.events, None)
    }
}

/// What a conversion keeps.
fn facts(state: &State) -> Vec<String> {
    let mut facts = vec![format!("{:?}", (state.term(), state.index(), state.quorate_round(), state.time()))];
    facts.push(format!("{:?}", (state.locked(), state.disarmed(), state.config_text())));
    for (id, host) in state.membership.iter() {
        let NodeRecord { standing, boot, ended, mode, mode_reason, left_behind, .. } = host;
        facts.push(format!("{id} {standing:?} {boot:?} {ended} {mode:?} {mode_reason} {left_behind:?}"));
    }
    for (name, service) in state.services() {
        let ServiceRecord { phase, frozen, last_owner, restarts, home, suspects, extra_copies, .. } = service;
        facts.push(format!(
            "{name} {phase:?} {frozen} {last_owner:?} {restarts:?} {home:?} {suspects:?} {extra_copies:?}"
        ));
    }
    facts
}

/// The hosts that were there return with today's build, and say what they run. Returns the events.
fn go_on(state: &mut State) -> Vec<HistoryEvent> {
    let member = |id| Member::new(id, state.node(id).unwrap().boot.clone().unwrap(), Incarnation(u64::MAX));
    let members: Vec<Member> = state.online().map(member).collect();
    let view = View { members: members.clone(), hosts: state.online().collect(), ..View::default() };
    let mut entries = vec![(NodeId(1), entry::What::View(view))];
    for Member { node, boot, .. } in members {
        let running = state.services.on(node).map(|(name, _)| name.name().to_owned()).collect();
        entries.push((node, entry::What::Inventory { kind: "vm".to_owned(), boot, running }));
    }
    let time = state.time() + Span::seconds(60);
    entries.into_iter().flat_map(|(from, what)| state.apply(&entry::Entry::new(from, time, what))).collect()
}

fn samples() -> impl Iterator<Item = Sample> {
    let lines = include_str!("../../../../tests/data/stores/788ae96/simulated.jsonl").lines();
    lines.map(|line| serde_json::from_str(line).unwrap())
}

#[test]
fn the_events_lead_to_the_state_that_the_old_engine_had_and_no_guard_objects_to_it() {
    for sample in samples() {
        for snapshot in &sample.states {
            let wanted = State::from_first_format(Some(snapshot), &[], &[], None).unwrap();
            let mut state = sample.converted(wanted.index()).unwrap();
            assert_eq!(facts(&state), facts(&wanted));
            let events = go_on(&mut state);
            assert!(events.iter().all(|event| event.kind != EventKind::Guard), "{events:#?}");
        }
    }
}

#[test]
fn a_snapshot_keeps_the_state_and_the_flag_of_each_service() {
    for snapshot in samples().flat_map(|sample| sample.states) {
        let state = State::from_first_format(Some(&snapshot), &[], &[], None).unwrap();
        let old: Value = serde_json::from_str(&snapshot).unwrap();
        for (name, old) in old["state"]["services"].as_object().unwrap() {
            let new = state.service(&name.parse().unwrap()).unwrap();
            assert!(old["phase"].to_string().contains(&format!("\"{:?}\"", new.phase.shown())), "{old} {new:?}");
            assert_eq!(old["frozen"], new.frozen);
        }
    }
}

#[test]
fn events_of_a_history_that_the_host_gave_up_have_no_effect() {
    for mut sample in samples() {
        let wanted = sample.converted(Index(u64::MAX)).unwrap();
        let mut locked = sample.events.last().unwrap().clone();
        (locked.id.part, locked.kind, locked.severity) = (999, EventKind::Request, Severity::Warning);
        (locked.node, locked.service) = (None, None);
        sample.events.insert(0, locked);
        assert_eq!(sample.converted(Index(u64::MAX)).unwrap(), wanted);
    }
}
