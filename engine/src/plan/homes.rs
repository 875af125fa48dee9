//! Forgets the home of services that run there again, and of those that may not run there any more because the configuration
//! changed.

use super::{Plan, never};
use crate::overview::Overview;
use crate::state::decision::{Cause, Decision, Draft, ServiceOrder};
use belay_proto::NodeMode;

pub(super) const PLAN: Plan = Plan { run, due: never };

fn run(draft: &mut Draft<'_>) {
    let Overview { context, membership, services } = draft.overview();
    let over = services.under_review().filter_map(|(name, record)| {
        let home = record.home?;
        let stays = membership.get(home).is_some_and(|node| node.mode == NodeMode::Active && !node.shuts_down());
        let is_there = record.phase.counts_as_started() && record.phase.owner() == Some(home);
        let is_allowed = context.policy(name).is_some_and(|policy| context.allows(policy, home));
        (stays && is_there || !is_allowed).then(|| name.clone())
    });
    for name in over.collect::<Vec<_>>() {
        draft.decide(Decision::Service(name, ServiceOrder::ForgetHome), Cause::Before);
    }
}
