//! While a host has the last release, this build writes only what that host reads, and decides as it does. That
//! release still ran all older protocols, so it also shows how their stores have to be replayed.

use super::entries::EntryGenerator;
use super::released_engine::ReleasedEngine;
use super::sequences::rolls;
use super::written::Dice;
use belay_engine::state::State;
use belay_proto::entry::{Entry, EntryPayload};
use belay_proto::{Protocol, ReplayRule, ServiceName, Since};

/// The entry as a member sends it beside members that know no newer protocol, if it does.
fn beside_the_release(entry: Entry, protocol: Protocol) -> Option<Entry> {
    // Without services in force, no driver lists them.
    if !protocol.has(ReplayRule::ServicesRun)
        && matches!(&entry.what, EntryPayload::Inventory { kind, .. } if kind == ServiceName::RESOURCE_GROUP)
    {
        return None;
    }
    let mut what = entry.what.for_members_with(protocol);
    if let EntryPayload::View(view) = &mut what {
        view.members.iter_mut().for_each(|member| member.software.newest = protocol);
    }
    (what.since() <= protocol).then(|| Entry::new(entry.from, entry.time, what))
}

/// Random entries that members with this protocol can send.
fn entries(protocol: Protocol, seed: u64) -> Vec<Entry> {
    let rolls = rolls(seed, 8000);
    let mut dice = Dice::new(&rolls);
    let mut generator = EntryGenerator::new(&mut dice);
    let first = generator.first_entries();
    let (mut first, mut state, mut entries) = (first.into_iter(), State::new(), Vec::new());
    for _ in 0..150 {
        let Some(entry) = beside_the_release(first.next().unwrap_or_else(|| generator.next(&state)), protocol) else {
            continue;
        };
        state.apply(&entry);
        assert!(state.since() <= Protocol::RELEASED, "protocol {protocol}, seed {seed}: {entry:?}");
        entries.push(entry);
    }
    entries
}

#[test]
#[ignore = "needs the git history, from which it builds the release"]
fn the_release_reaches_the_same_states_and_alarms_from_random_entries() {
    let (mut release, mut differences) = (ReleasedEngine::start().unwrap(), Vec::new());
    // The protocol between the first two releases is in force only in rare cases, so it gets fewer seeds.
    for (protocol, seeds) in Protocol::RELEASES.map(|it| (it, 30)).into_iter().chain([(Protocol::LOCAL_STATE, 7)]) {
        for seed in 0..seeds {
            let compared = release.agrees(State::new(), &entries(protocol, seed));
            differences.extend(compared.err().map(|error| format!("protocol {protocol}, seed {seed}: {error}")));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
