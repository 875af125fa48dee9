//! Tells members to arm or disarm their watchdogs whenever the desired setting changes.
//!
//! The setting of a lost host is never changed. That host could not learn of the change, and self-fencing relies on
//! what it last agreed to.

use super::{Plan, never};
use crate::overview::Overview;
use crate::plan::Draft;
use crate::state::decision::{Cause, Decision, HostOrder};
use crate::state::membership::record::NodeRecord;
use belay_proto::{NodeId, NodeMode, ReplayRule};

pub(super) const PLAN: Plan = Plan { run, due: never };

fn run(draft: &mut Draft<'_>) {
    let Overview { context, membership, .. } = draft.overview();
    let Some(config) = context.cluster() else { return };
    let has_tie_breaker = context.tie_breaker().is_some();
    let uses =
        |id: NodeId| config.uses_watchdog_if(id, has_tie_breaker) && context.disarmed.is_none() && !context.two_node();
    let members = || membership.iter().filter(|(_, record)| record.in_view());
    if !members().any(|(id, record)| record.watchdog.wanted || uses(id)) {
        return;
    }
    // If hosts leave on purpose until the rest have no quorum, the remaining members keep running and must not
    // self-fence. Leaving hosts are not counted here, so the watchdogs are disarmed before the quorum is lost.
    //
    // Only a majority can feed watchdogs, so a half that has won the witness's vote disarms its own. A half that could
    // not win would be reset when the other one dies, so all disarm while hosts with half of the votes have that problem.
    //
    // If the tie-breaker has split, both halves can win and disarm. Each would then wait for a reset of the other one
    // that never comes, and start its services a second time. So any number of hosts disarm while they still can agree.
    let online = membership.online();
    let cannot_claim = |id: &NodeId| online.contains(id) && !draft.overview().could_claim(&[*id]);
    let half_cannot_claim = || {
        let unable = config.nodes.values().filter(|node| cannot_claim(&node.id));
        context.has(ReplayRule::HalvesKeepTheirGuests)
            && unable.map(|node| node.votes).sum::<u32>() >= config.votes_to_go_on()
    };
    let is_at_risk = has_tie_breaker
        && context.has_witness()
        && (config.nodes.len() == 2 && online.iter().any(cannot_claim) || half_cannot_claim());
    let quorate = draft.are_majority(&online) && !is_at_risk && !draft.overview().tie_breaker_may_be_split();
    let wanted = |id: NodeId, record: &NodeRecord| {
        let emptied =
            record.mode.current == NodeMode::Maintenance && record.mode.drain.as_ref().is_none_or(|drain| drain.empty);
        uses(id) && quorate && !draft.may_leave(id) && !emptied && !record.past_fencing.watchdog_failed
    };
    let changed = members().filter(|(id, record)| record.watchdog.wanted != wanted(*id, record));
    for (id, armed) in changed.map(|(id, record)| (id, !record.watchdog.wanted)).collect::<Vec<_>>() {
        draft.decide(Decision::Host(id, HostOrder::Watchdog { armed }), Cause::Before);
    }
}
