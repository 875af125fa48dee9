//! The time that a lost host gets to return, before it is powered off or asked to hand its services over (L5).
//!
//! Short outages of the network are far more common than hosts that hang, and fencing kills working guests. So the more
//! likely a host is to be healthy, the longer Belay waits:
//!
//! | the lost host | gets |
//! |---|---|
//! | was still absent when the others regained quorum | `quorum_grace` from then |
//! | has VMs, and still writes its heartbeat | `quorum_grace` from its loss |
//! | has VMs, and is silent | `silent_grace` from its loss |
//! | is one of two, still writes, and its fence device answers again after an outage | `quorum_grace` from then |
//!
//! The attempt to fence it begins on time nevertheless, and only reads its devices until the grace period ends. So a host
//! that is off fails over at once, and the wait for a watchdog runs at the same time.

use super::checks::silent_within;
use super::{Context, Fencing, Membership};
use crate::reason::FenceWait;
use crate::state::State;
use crate::state::membership::record::{NodeRecord, NodeState};
use belay_config::Cluster;
use belay_proto::witness::Pulse;
use belay_proto::{FeatureGate, NodeId, ReplayRule, Span, Timestamp};
use serde::{Deserialize, Serialize};

/// The members have read the heartbeat of a dead host this long after its loss.
const READ_WITHIN: Span = Span::seconds(1);

/// The grace period of a host that has left the ring with VMs. It is granted once per absence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grace {
    lost: Timestamp,
    /// This follows the heartbeat until it has passed, and then stays, because a device may have been switched since.
    until: Timestamp,
    /// When the period began anew, because a fence device had just come back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    renewed: Option<Timestamp>,
}

impl Grace {
    /// When the grace period ends if the host keeps writing its heartbeat.
    fn longest(self, config: &Cluster) -> Timestamp {
        self.end_from(config, self.renewed.unwrap_or(self.lost) + config.fence_daemon.quorum_grace)
    }

    /// The first possible end that is not before `earliest`.
    ///
    /// With `two_node`, each host judges the other's heartbeat by itself, so their grace periods can differ. If that
    /// difference were as long as the survivor's head start, both would be powered off. So their periods end only at
    /// intervals of twice that head start.
    fn end_from(self, config: &Cluster, earliest: Timestamp) -> Timestamp {
        let settings = &config.fence_daemon;
        let shortest = self.lost + settings.silent_grace.unwrap_or_default().max(settings.post_fail_delay);
        let (later, interval) = (earliest.since(shortest), settings.survivor_delay.0.saturating_mul(2));
        if config.two_node && later > READ_WITHIN && interval > 0 {
            shortest + Span(later.0.div_ceil(interval).saturating_mul(interval))
        } else {
            shortest + later
        }
    }
}

impl Fencing {
    /// The end of a victim's grace period, if that is in the future. A request to fence the host ends it.
    pub(crate) fn grace_until(&self, context: &Context, membership: &Membership, node: NodeId) -> Option<Timestamp> {
        let record = membership.get(node)?;
        let until = record.quorum_grace.max(self.grace_for_vms(record, node).map(|grace| grace.until));
        until.filter(|until| *until > context.time && !self.is_asked_for(node))
    }

    /// Until when a victim that writes its heartbeat is not asked to hand over, if that is in the future. A pause of the
    /// heartbeat does not shorten this, because only a host that writes again can hand over.
    pub(crate) fn hand_over_waits_until(
        &self,
        context: &Context,
        membership: &Membership,
        node: NodeId,
    ) -> Option<Timestamp> {
        let longest = self.grace_for_vms(membership.get(node)?, node).zip(context.cluster());
        let longest = longest.map(|(grace, config)| grace.longest(config)).filter(|until| *until > context.time);
        longest.max(self.grace_until(context, membership, node))
    }

    /// Whether one of two hosts seems to be waiting out the failure of a switch: it writes its heartbeat, and none of its
    /// devices has reported "on", although they have had time for that.
    ///
    /// The ports of a switch return one by one, and each host is quorate by itself. So the first host to reach the other's
    /// device would power a working host off, seconds before they meet again.
    pub(super) fn is_behind_outage(&self, context: &Context, membership: &Membership, node: NodeId) -> bool {
        let grace = membership.get(node).and_then(|record| self.grace_for_vms(record, node));
        let is_late = |(grace, config): (Grace, &Cluster)| grace.lost + silent_within(config) <= context.time;
        context.two_node()
            && context.has(FeatureGate::WorkingHostsAreSpared)
            && grace.zip(context.cluster()).is_some_and(is_late)
            && self.victim(node).is_some_and(|victim| !victim.was_on)
            && context.witness_objects(membership, node)
            && !self.is_asked_for(node)
    }

    /// A lock manager blocks the file systems of all hosts until the lost one is fenced, so it cannot wait.
    fn grace_for_vms(&self, record: &NodeRecord, node: NodeId) -> Option<Grace> {
        if self.is_awaited_by_lock_manager(node) { None } else { record.grace }
    }

    /// When a host that has just become a victim will be fenced. `delay` is the time until the first attempt.
    pub(super) fn wait_for(&self, context: &Context, membership: &Membership, node: NodeId, delay: Span) -> FenceWait {
        let left = |until: Timestamp| until.since(context.time).max(delay);
        let Some(longest) = self.grace_until(context, membership, node).map(left).filter(|grace| *grace > delay) else {
            return FenceWait::Delay(delay);
        };
        let if_silent = membership.get(node).zip(context.cluster()).and_then(|(record, config)| {
            let until = self.grace_for_vms(record, node)?.end_from(config, context.time);
            Some(left(until.max(record.quorum_grace.unwrap_or_default())))
        });
        match if_silent.filter(|shortest| *shortest < longest) {
            None => FenceWait::Grace(longest),
            Some(silent) => FenceWait::ByHeartbeat { silent, writing: longest },
        }
    }
}

impl State {
    /// Grants the grace period to a host that has just left the ring, if it has VMs. Services restart cheaply.
    pub(in crate::state) fn grant_grace(&mut self, node: NodeId) {
        let Self { context, membership, fencing, services, .. } = self;
        let Some(record) = membership.get(node) else { return };
        let runs_vms = |(host, its): (NodeId, &NodeRecord)| {
            services.on(host).any(|(name, it)| !name.is_resource_group() && it.may_have_copy_on(host))
                || !its.unmanaged.domains.is_empty()
        };
        // With `two_node`, the host that waits less survives, so both must wait for each other or neither.
        let has_vms = if context.two_node() { membership.iter().any(runs_vms) } else { runs_vms((node, record)) };
        // An attempt that has begun while the host was in the ring may be the reason why it has left.
        let is_being_fenced = fencing.victim(node).is_some_and(|victim| fencing.attempts(node) >= victim.first_attempt);
        if context.has(ReplayRule::LostHostsGetTime)
            && record.node_state == (NodeState::Lost { host_alive: false })
            && record.grace.is_none()
            && has_vms
            && !is_being_fenced
        {
            let grace = Grace { lost: context.time, until: context.time, renewed: None };
            membership.set_grace(node, follow_heartbeat(grace, context, membership, node));
        }
    }

    /// A device of a victim has reported "on" during this attempt. That may be the end of an outage.
    pub(in crate::state) fn renew_grace(&mut self, node: NodeId, attempt: u32) {
        let Self { context, membership, fencing, .. } = self;
        if let Some(victim) = fencing.victim(node).filter(|victim| attempt >= victim.first_attempt)
            && fencing.is_behind_outage(context, membership, node)
            && let Some(grace) = membership.get(node).and_then(|record| record.grace)
        {
            // The survivor may find its device a moment later, and its period would then end one interval later.
            let head_start = victim.attempt.as_ref().and_then(|attempt| attempt.head_start).unwrap_or_default();
            let renewed = Grace { renewed: Some(context.time + head_start + head_start), ..grace };
            membership.set_grace(node, follow_heartbeat(renewed, context, membership, node));
        }
    }

    /// Adapts the grace periods that are still running to the latest readings of the heartbeats.
    pub(in crate::state) fn review_grace(&mut self) {
        let Self { context, membership, .. } = self;
        let lost = membership.iter().filter(|(_, it)| matches!(it.node_state, NodeState::Lost { .. }));
        let running = lost.filter_map(|(id, it)| Some((id, it.grace.filter(|it| it.until > context.time)?)));
        for (node, grace) in Vec::from_iter(running) {
            membership.set_grace(node, follow_heartbeat(grace, context, membership, node));
        }
    }
}

fn follow_heartbeat(grace: Grace, context: &Context, membership: &Membership, node: NodeId) -> Grace {
    let Some(config) = context.cluster() else { return grace };
    let until = if context.witness_objects(membership, node) {
        grace.longest(config)
    } else if context.pulse(membership, node) == Some(Pulse::Unchecked) {
        // One slow read is enough for that verdict, and the next may show that the host is writing.
        grace.end_from(config, context.time.max(grace.lost + READ_WITHIN))
    } else {
        grace.end_from(config, context.time)
    };
    Grace { until, ..grace }
}

belay_proto::since! {
    struct Grace { V0_5: lost, until; V0_6: renewed; }
}
