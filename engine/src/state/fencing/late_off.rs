//! Remembers that a fence device may still carry out an "off" after its host has returned.
//!
//! A BMC can take many seconds to cut the power, and stopping the agent does not recall the command. The host is then
//! lost a second time, and its device reports "off" at once. Without this record, Belay would take it for a host that
//! somebody else has switched off, and would leave it off.

use super::{Context, Fencing, Membership};
use belay_proto::{NodeId, ReplayRule, Span};

/// How long a command can be on its way. This is an agent's usual timeout.
const CARRIED_OUT_WITHIN: Span = Span::seconds(60);

impl Fencing {
    /// Call this when a victim is about to be released with its power on, before its record changes.
    pub(in crate::state) fn expect_late_off(&mut self, context: &Context, membership: &Membership, node: NodeId) {
        let Some(victim) = self.victim(node) else { return };
        let head_start_ends = victim.attempt.as_ref().and_then(|attempt| Some(attempt.since + attempt.head_start?));
        let may_have_switched = self.attempts(node) >= victim.first_attempt
            && head_start_ends.is_none_or(|at| at <= context.time)
            && self.grace_until(context, membership, node).is_none();
        if may_have_switched && context.has(ReplayRule::BmcsMayFalter) {
            self.late_offs.insert(node, context.time + CARRIED_OUT_WITHIN);
        }
    }

    /// Whether an earlier attempt may be the reason why this victim was lost.
    pub(super) fn is_lost_to_late_off(&self, node: NodeId) -> bool {
        self.late_offs.get(&node).zip(self.victim(node)).is_some_and(|(until, victim)| victim.since < *until)
    }
}
