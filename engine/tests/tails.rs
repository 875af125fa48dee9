//! Replays the logs in `tests/data/tails`, and compares the result with the state that their release has computed.

#![allow(clippy::unwrap_used)] // The tests' own functions stop a test that cannot go on.

#[path = "../../tests/release/states.rs"]
mod states;

use belay_engine::state::State;
use belay_proto::entry::{Entry, EntryPayload, Member, View};
use belay_proto::history::EventKind;
use belay_proto::{Incarnation, Protocol, ReplayRule, Software};
use serde::Deserialize;
use serde_json::Value;
use states::{difference, without_wording};
use std::path::Path;

#[derive(Deserialize)]
struct Tail {
    /// The rules whose old behaviour it needs.
    rules: Vec<String>,
    /// Whether its host had lost its store before the first entry.
    #[serde(default)]
    after_loss: bool,
    entries: Vec<Entry>,
    state: Value,
}

impl Tail {
    fn all() -> Vec<Self> {
        let files = std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/data/tails")).unwrap();
        let logs = files.map(|file| file.unwrap().path()).filter(|path| path.extension().unwrap() == "jsonl");
        let text: String = logs.map(|path| std::fs::read_to_string(path).unwrap()).collect();
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    fn replay(&self) -> State {
        let mut state = if self.after_loss { State::after_loss() } else { State::new() };
        self.entries.iter().for_each(|entry| drop(state.apply(entry)));
        state
    }

    fn difference(&self) -> Option<String> {
        difference(&without_wording(serde_json::from_str(&self.replay().snapshot()).unwrap()), &self.state)
    }
}

#[test]
fn each_tail_leads_to_the_state_of_its_release() {
    let differences = Tail::all().into_iter().filter_map(|tail| Some((tail.difference()?, tail.rules)));
    assert_eq!(Vec::from_iter(differences), []);
}

#[cfg(debug_assertions)]
#[test]
fn each_rule_has_a_tail_that_fails_if_it_is_forced_open() {
    let tails = Tail::all();
    let is_needed = |rule: &&ReplayRule| {
        let mut own = tails.iter().filter(|tail| tail.rules.contains(&format!("{rule:?}")));
        own.any(|tail| rule.forced_open(|| tail.difference()).is_some())
    };
    let others = Vec::from_iter(ReplayRule::ALL.iter().filter(|rule| !is_needed(rule)));
    assert!(others.is_empty(), "record a tail for these, or delete them with their old behaviour: {others:?}");
}

#[test]
fn a_raised_state_keeps_its_position_and_its_services_and_opens_a_term() {
    for tail in Tail::all() {
        let (old, rules) = (tail.replay(), &tail.rules);
        let mut state = old.clone();
        let events = state.raise();
        assert_eq!((state.protocol(), state.term(), state.index()), (Protocol::RELEASED, old.term(), old.index()));
        assert!(Protocol::RELEASED.carries(&state), "{rules:?}");
        assert!(events.iter().all(|new| old.recent_events().all(|known| known.id < new.id)), "{rules:?}");
        for (name, before) in old.services() {
            let now = state.service(name).unwrap();
            assert_eq!((&now.phase, now.epoch, now.frozen), (&before.phase, before.epoch, before.frozen), "{rules:?}");
        }
        let mut restored = State::restore(&state.snapshot()).unwrap();
        let mut view = View { term: old.term(), ..old.view().unwrap().clone() };
        for Member { incarnation, software, diverged, .. } in &mut view.members {
            (*incarnation, *software, *diverged) = (Incarnation(u64::MAX), Software::this_build(), false);
        }
        let entry = Entry::new(view.round.initiator, old.time(), EntryPayload::View(view));
        let events = state.apply(&entry);
        assert!(events.iter().all(|event| event.kind != EventKind::Guard), "{rules:?}: {events:?}");
        assert_eq!((restored.apply(&entry), restored), (events, state), "{rules:?}");
    }
}
