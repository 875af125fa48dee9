//! Asks a host that cannot be fenced to hand its services over (`state/fencing/hand_over.rs`).
//!
//! The attempts to fence it continue meanwhile, and whichever proof comes first counts. So the request needs no
//! deadline of its own: until there is a proof, the alarm about the failed fencing says how far the hand-over has come.

use super::{Plan, never};
use crate::overview::Overview;
use crate::plan::Draft;
use crate::state::State;
use crate::state::decision::{Cause, Decision, HostOrder};
use belay_proto::{NodeId, Timestamp};

pub(super) const DOUBT: Plan = Plan { run: doubt, due: never };
pub(super) const ASK: Plan = Plan { run: ask, due };

/// A hand-over covers only the services that the host knew. Anything else that waits for the host needs fencing.
fn doubt(draft: &mut Draft<'_>) {
    let hosts = draft.overview().membership.iter().filter(|(_, record)| record.has_handed_over());
    for node in hosts.map(|(id, _)| id).filter(|id| draft.is_waited_for(*id)).collect::<Vec<NodeId>>() {
        draft.decide(Decision::Host(node, HostOrder::DoubtHandOver), Cause::Root);
    }
}

fn ask(draft: &mut Draft<'_>) {
    let changes = draft.victims().filter_map(|(node, victim)| {
        let is_asked = victim.hand_over.as_ref().is_some_and(|request| !request.is_withdrawn);
        let is_wanted = draft.needs_hand_over(node, victim)
            && draft.is_waited_for(node)
            && draft.hand_over_obstacle(node).is_none();
        (is_wanted != is_asked).then_some((node, is_wanted, victim.cause))
    });
    for (node, is_wanted, cause) in changes.collect::<Vec<_>>() {
        draft.decide(Decision::Host(node, HostOrder::HandOver { is_wanted }), Cause::from(cause));
    }
}

fn due(state: &State) -> Option<Timestamp> {
    let Overview { context, membership, .. } = state.overview();
    state.victims().filter_map(|(id, _)| state.fencing().hand_over_waits_until(context, membership, id)).min()
}
