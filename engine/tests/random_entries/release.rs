//! While a host has the last release, this build writes only what that host reads, and decides as it does.

use super::entries::EntryGenerator;
use super::released_engine::ReleasedEngine;
use super::sequences::rolls;
use super::written::Dice;
use belay_engine::state::State;
use belay_proto::entry::{Entry, What};
use belay_proto::{Protocol, ServiceName, Since};

/// The entry as a member sends it beside released ones, if it does.
fn beside_the_release(entry: Entry) -> Option<Entry> {
    // Without services in force, no driver lists them.
    if matches!(&entry.what, What::Inventory { kind, .. } if kind == ServiceName::TREE) {
        return None;
    }
    let mut what = entry.what.for_members_with(Protocol::RELEASED);
    if let What::View(view) = &mut what {
        view.members.iter_mut().for_each(|member| member.software.newest = Protocol::RELEASED);
    }
    (what.since() <= Protocol::RELEASED).then(|| Entry::new(entry.from, entry.time, what))
}

#[test]
fn the_last_release_draws_the_same_conclusions_from_random_entries() {
    let mut release = ReleasedEngine::start().unwrap();
    for seed in 0..30 {
        let rolls = rolls(seed, 8000);
        let mut dice = Dice::new(&rolls);
        let mut generator = EntryGenerator::new(&mut dice);
        let first = generator.first_entries();
        let (mut first, mut state, mut entries) = (first.into_iter(), State::new(), Vec::new());
        for _ in 0..150 {
            let Some(entry) = beside_the_release(first.next().unwrap_or_else(|| generator.next(&state))) else {
                continue;
            };
            state.apply(&entry);
            assert!(state.since() <= Protocol::RELEASED, "seed {seed}: {entry:?}");
            entries.push(entry);
        }
        release.agrees(State::new(), &entries).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    }
}
