//! Treats the removal of a lost host from the configuration as proof that the host is off (invariant S2).
//!
//! The removal deletes the host's fence devices and starts its services elsewhere, so it is as dangerous as
//! `belay ack-fence` and gets the same checks. In addition, fencing must have been tried first, because a host that is
//! merely partitioned shows no sign of life either.

use super::silence::{Claim, NoSignOfLife};
use crate::state::State;
use crate::state::membership::record::NodeState;
use belay_config::model::Cluster;
use belay_proto::{NodeId, ReplayRule, ServiceName};

impl State {
    /// The lost hosts that this text of `cluster.conf` would remove, causing their services to start elsewhere.
    #[must_use]
    pub fn assumed_off_by(&self, text: &str) -> Vec<NodeId> {
        let is_lost = |id: &NodeId| matches!(self.membership.node_state(*id), Some(NodeState::Lost { .. }));
        if !self.membership.iter().any(|(id, _)| is_lost(&id)) {
            return Vec::new();
        }
        let Some(config) = belay_config::read("cluster.conf", text).cluster else { return Vec::new() };
        self.removed_with_services(&config).map(|(id, _)| id).filter(is_lost).collect()
    }

    /// Why a configuration must not remove one of its hosts yet.
    pub(in crate::state) fn removal_refusal(&self, config: &Cluster) -> Option<String> {
        if !self.context.has(ReplayRule::RemovalsAreChecked) {
            return None;
        }
        self.removed_with_services(config).find_map(|(id, service)| {
            let name = self.context.node_name(id);
            let is_silent = NoSignOfLife::of(&self.context, &self.membership, id, Claim::Off).is_some();
            let was_tried = self.fencing.victim(id).is_some_and(|victim| victim.failures > 0 || victim.no_method);
            let advice = match self.membership.node_state(id)? {
                NodeState::Lost { host_alive: false } if is_silent && was_tried => return None,
                NodeState::Lost { .. } if is_silent => format!(
                    "first fence it with belay fence {name}, or confirm that it is off with belay ack-fence {name}"
                ),
                NodeState::Lost { .. } if !self.membership.is_in_ring(id) => {
                    match self.context.pulse(&self.membership, id) {
                        Some(_) => "it still writes its heartbeat to the shared storage, so first power it off",
                        None => "the members are still reading its heartbeat, so try again in a few seconds",
                    }
                    .to_owned()
                }
                NodeState::Lost { .. } => {
                    "it is still in the corosync ring, so first start belayd there or switch the host off".to_owned()
                }
                _ => "first stop that copy there".to_owned(),
            };
            Some(format!("{service} may be running on {name}, which this removes: {advice}"))
        })
    }

    /// The hosts that a configuration removes although a service that it keeps may be running there, each with one such
    /// service.
    fn removed_with_services<'a>(&'a self, config: &'a Cluster) -> impl Iterator<Item = (NodeId, &'a ServiceName)> {
        self.membership.iter().filter(|(id, _)| !config.nodes.contains_key(id)).filter_map(|(id, _)| {
            let mut there = self.services.iter().filter(|(_, record)| record.may_have_copy_on(id));
            Some((id, there.find(|(name, _)| config.services.contains_key(*name))?.0))
        })
    }
}
