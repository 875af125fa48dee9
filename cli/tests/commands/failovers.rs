//! `belay events --failovers` and the metrics, with the history that releases have stored.

use crate::support::{Script, TestCluster, alpha, run};
use belay_proto::control::{EventsParameters, MAX_EVENTS};
use belay_proto::history::{EventName, HistoryEvent};
use belayd::store::Store;
use std::fs;
use std::path::Path;

/// The history in a copy of a release's store.
fn history(commit: &str) -> Vec<HistoryEvent> {
    let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/data/stores").join(commit).join("node1");
    let copy = tempfile::tempdir().unwrap();
    for file in ["belay.db", "belay.db-wal"].into_iter().filter(|file| stored.join(file).exists()) {
        fs::copy(stored.join(file), copy.path().join(file)).unwrap();
    }
    let all = EventsParameters { last: Some(MAX_EVENTS), ..EventsParameters::default() };
    Store::open(copy.path()).unwrap().0.history(&all).unwrap()
}

fn prints(events: Vec<HistoryEvent>, line: &str) -> String {
    run(TestCluster::new(Script { events, ..Script::new(alpha()) }).socket(), 120, line).out
}

#[test]
fn the_failovers_that_a_release_has_stored_are_there_after_an_upgrade() {
    let events = history("bfc9dca");
    assert!(events.iter().any(|event| event.name == Some(EventName::HostLost)));
    let printed = prints(events.clone(), "belay events --failovers");
    insta::assert_snapshot!("failovers_of_a_release", printed);
    assert!(prints(events.clone(), "belay metrics").contains("\nbelay_last_failover_duration_seconds 0.693\n"));

    // The daemon of that release sends no names.
    let unnamed = events.into_iter().map(|event| HistoryEvent { name: None, ..event }).collect();
    assert_eq!(prints(unnamed, "belay events --failovers"), printed);
}

#[test]
fn a_stored_history_without_a_failure_has_no_failover() {
    for (commit, count) in [("788ae96", 34), ("2dcd898", 57)] {
        let events = history(commit);
        assert_eq!(events.len(), count);
        assert!(events.iter().any(|event| event.name == Some(EventName::Started)), "{commit}");
        assert_eq!(prints(events, "belay events --failovers --json"), "[]\n");
    }
}

#[test]
fn a_failover_has_the_documented_fields() {
    let printed = prints(history("bfc9dca"), "belay events --failovers --json");
    let last = &serde_json::from_str::<serde_json::Value>(&printed).unwrap()[1];
    for (value, name) in [(last, "Failover"), (&last["hosts"][0], "LostHost"), (&last["services"][0], "Outage")] {
        let fields = value.as_object().unwrap().keys().cloned().collect();
        assert_eq!(crate::json::documented(name), fields);
    }
}
