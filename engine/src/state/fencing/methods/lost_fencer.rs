//! Detects a fence device that powers off the very member that uses it.
//!
//! If the other members have no quorum without that member, nobody sees the attempt end. The member boots again, finds
//! the same victim, and would power itself off a few seconds later, each time an administrator switches it on. The only
//! evidence is that it returns with a new boot id while its attempt is still open.
//!
//! One such return proves little, because a power failure that reaches the hosts one after the other looks the same.
//! After the second, the methods of both hosts are recorded as wrong, so that Belay only reads their devices.

use super::wrong_devices;
use crate::state::State;
use crate::state::journal::node_event;
use crate::state::membership::record::NodeState;
use belay_proto::entry::Member;
use belay_proto::history::EventName;
use belay_proto::{NodeId, ReplayRule, Span};

/// A member that switches itself off does so soon after it has joined. A later loss is a crash during the endless attempts
/// on a host whose device is dead.
const HITS_WITHIN: Span = Span::seconds(600);

impl State {
    /// Checks whether a joining member went down during its own attempt to fence a host. Call this before the view
    /// changes the member's record.
    pub(in crate::state) fn note_lost_fencer(&mut self, member: &Member) {
        let has_crashed = self.membership.get(member.node).is_some_and(|record| {
            record.node_state == NodeState::Online && record.boot.as_ref().is_some_and(|boot| *boot != member.boot)
        });
        if !has_crashed || !self.context.has(ReplayRule::FalseProofsAreRemembered) {
            return;
        }
        let Some(config) = self.context.cluster() else { return };
        let has_power_method = |id: &NodeId| {
            config.nodes.get(id).is_some_and(|node| node.methods.iter().any(|method| config.cuts_power(node, method)))
        };
        let joined = self.membership.get(member.node).map(|record| record.since).unwrap_or_default();
        let mut hit_twice = Vec::new();
        for (id, victim) in self.fencing.victims.iter_mut().filter(|(id, _)| has_power_method(id)) {
            let attempt = victim.attempt.as_ref().filter(|it| it.by == member.node);
            let (was_fencing, was_soon) =
                (attempt.is_some(), attempt.is_some_and(|it| it.since < joined + HITS_WITHIN));
            let is_second = if self.context.has(ReplayRule::BmcsMayFalter) {
                was_fencing && !victim.lost_fencers.insert(member.node) && was_soon
            } else {
                was_fencing && victim.failures == 0 && std::mem::replace(&mut victim.fencer_was_lost, true)
            };
            if is_second {
                hit_twice.push((*id, victim.cause));
            }
        }
        for (meant, cause) in hit_twice {
            wrong_devices::note_hit(&mut self.fencing, &self.context, &self.membership, meant, member.node);
            let (fencer, victim) = (self.context.node_name(member.node), self.context.node_name(meant));
            let text = format!(
                "{fencer} has gone down twice while it was fencing {victim}, so the fence device of {victim} may belong to \
                 {fencer}. Belay only reads the devices of both now"
            );
            self.context.note(node_event(EventName::WrongFenceDevice, meant, text), cause);
        }
    }
}
