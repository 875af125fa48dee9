//! What `belay check --survives` and `belay simulate` conclude from the hosts' reports about the tie-breaker.

use belay_engine::what_if::{SimulatedEvent, WhatIf};
use belay_proto::{NodeId, Protocol};
use belay_sim::scenario::{Scenario, store_with_protocol};

#[test]
fn no_host_counts_on_a_tie_breaker_that_has_split() {
    let survives = |event: &str| {
        let text = format!("hosts 2\nheartbeats vote=1\nvm a\n\nafter 10s {event}\nafter 15s expect a started\n");
        let scenario = Scenario::read("split", &text).unwrap();
        let (mut state, entries) = store_with_protocol(&scenario, Protocol::NEWEST).unwrap();
        for entry in &entries {
            state.apply(entry);
        }
        WhatIf::of(state).unwrap().play(&SimulatedEvent::Fail([NodeId(1)].into())).unwrap().quorate
    };
    assert!(survives("witness works"));
    assert!(!survives("clone witness for node2"));
}
