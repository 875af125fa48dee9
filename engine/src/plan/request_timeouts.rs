//! Fails requests that cannot complete because libvirt is unresponsive or `belayd` is not running on a host that they
//! depend on.
//!
//! Such an outage may last for days, so the administrator gets an answer when the operation's timeout expires.
//! Likewise, a migration that has left its VM on the source is ended without waiting for such a target to answer.

use super::Plan;
use crate::life::{MigrationStage, Phase};
use crate::overview::Overview;
use crate::plan::Draft;
use crate::state::State;
use crate::state::decision::{Cause, Decision, ServiceOrder};
use crate::state::services::IndexKey;
use crate::state::services::record::ServiceRecord;
use belay_proto::{NodeId, ReplayRule, Timestamp};

pub(super) const PLAN: Plan = Plan { run, due };

fn run(draft: &mut Draft<'_>) {
    if draft.overview().membership.iter().all(|(_, node)| node.in_view() && node.cannot_report().is_none()) {
        return;
    }
    for name in draft.overview().services.names_with(IndexKey::Migrates) {
        if draft.service(&name).is_some_and(|record| awaits_only_its_target(draft.overview(), record)) {
            draft.decide(Decision::Service(name, ServiceOrder::EndMoveAtSource), Cause::Before);
        }
    }
    for name in draft.overview().services.names_with(IndexKey::Requests) {
        if let Some(reason) = draft.service(&name).and_then(|record| draft.overview().stuck_reason(&name, record)) {
            draft.decide(Decision::Service(name, ServiceOrder::FailRequests { reason }), Cause::Before);
        }
    }
}

fn awaits_only_its_target(Overview { context, membership, .. }: Overview<'_>, record: &ServiceRecord) -> bool {
    let Phase::Migrating { to, stage: MigrationStage::Probing { source: Some(true), target: None }, .. } = record.phase
    else {
        return false;
    };
    context.has(ReplayRule::SilenceHasAnEnd)
        && membership.get(to).is_some_and(|target| target.cannot_report().is_some())
}

fn due(state: &State) -> Option<Timestamp> {
    let Overview { context, membership, services } = state.overview();
    let silent = |id: NodeId| membership.get(id).is_some_and(|node| node.cannot_report().is_some());
    let asked = services.with(IndexKey::Requests);
    let stuck = asked.filter(|(_, record)| record.awaited_hosts(context).any(silent));
    let due = stuck.filter_map(|(name, record)| record.work_due(context.policy(name)?));
    due.filter(|due| *due > context.time).min()
}
