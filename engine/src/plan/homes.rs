//! Forgets the home of services that run there again, and of those that may not run there any more because the configuration
//! changed.

use super::{Plan, never};
use crate::overview::Overview;
use crate::state::decision::{Cause, Decision, Draft, ServiceOrder};
use crate::state::services::IndexKey;
use belay_proto::NodeMode;

pub(super) const PLAN: Plan = Plan { run, due: never };

fn run(draft: &mut Draft<'_>) {
    let Overview { membership, services, .. } = draft.overview();
    // A service also forgets its failed migrations then. One that still has to leave would repeat them at once.
    let staying = membership
        .iter()
        .filter(|(_, node)| node.mode == NodeMode::Active && !node.shuts_down() && !node.health.drives_away());
    let over = staying.map(|(id, _)| IndexKey::AtHome(id)).chain([IndexKey::HomeForbidden]);
    for name in over.flat_map(|concern| services.names_with(concern)).collect::<Vec<_>>() {
        draft.decide(Decision::Service(name, ServiceOrder::ForgetHome), Cause::Before);
    }
}
