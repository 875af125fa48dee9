//! Revokes the lease that a victim renews on the witnesses, so that its watchdog resets it
//! (`state/fencing/revocation.rs`).
//!
//! The attempt to fence the victim has the deadline: it fails if the revocation is not complete in time.

use super::Plan;
use crate::plan::Draft;
use crate::state::State;
use crate::state::decision::{Cause, Decision, HostOrder};
use belay_proto::Timestamp;

pub(super) const PLAN: Plan = Plan { run, due };

fn run(draft: &mut Draft<'_>) {
    let changes = draft.victims().filter_map(|(node, victim)| {
        let is_wanted = draft.wants_revocation(node, victim);
        (is_wanted != victim.revocation.is_some()).then_some((node, is_wanted, victim.cause))
    });
    for (node, is_wanted, cause) in changes.collect::<Vec<_>>() {
        draft.decide(Decision::Host(node, HostOrder::RevokeLease { is_wanted }), Cause::from(cause));
    }
}

fn due(state: &State) -> Option<Timestamp> {
    state.victims().filter_map(|(node, _)| state.revocation_waits_until(node)).min()
}
