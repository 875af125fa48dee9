//! Whether the cluster survives the loss of hosts: plays each loss, and names the services that would have no host.

use super::{Rehearsal, RehearsalError, SimulatedEvent};
use crate::state::services::record::ServiceRecord;
use belay_proto::{NodeId, ServiceName};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// The result of losing some hosts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Loss {
    /// The hosts that are lost together.
    pub hosts: BTreeSet<NodeId>,
    /// Whether the remaining hosts have quorum.
    pub quorate: bool,
    /// The new hosts of the services that ran on the lost ones.
    pub places: BTreeMap<ServiceName, NodeId>,
    /// Services that have a host now and would have none, each with the reason.
    pub without_a_place: BTreeMap<ServiceName, String>,
}

/// The result of losing any hosts of a given number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Survival {
    /// Services that have no host already, each with the reason.
    pub already: BTreeMap<ServiceName, String>,
    /// One result for each set of hosts, in ascending order.
    pub losses: Vec<Loss>,
    /// Services of unknown size. Their memory was not counted.
    pub unsized_services: Vec<ServiceName>,
    /// Hosts of unknown memory.
    pub unsized_hosts: Vec<NodeId>,
}

impl Survival {
    /// Whether every service that has a host keeps one in all cases.
    #[must_use]
    pub fn is_given(&self) -> bool {
        self.losses.iter().all(|loss| loss.quorate && loss.without_a_place.is_empty())
    }
}

/// Plays the loss of each set of `count` hosts.
///
/// # Errors
///
/// If an event cannot be played.
pub fn survival(rehearsal: &Rehearsal, count: usize) -> Result<Survival, RehearsalError> {
    let already = rehearsal.without_a_place();
    let state = rehearsal.state();
    let hosts: Vec<NodeId> = state.online().collect();
    let mut losses = Vec::new();
    for lost in subsets(&hosts, count) {
        let mut copy = rehearsal.clone();
        let played = copy.play(&SimulatedEvent::Fail(lost.clone()))?;
        let mut without_a_place = copy.without_a_place();
        without_a_place.retain(|name, _| !already.contains_key(name));
        let is_lost = |record: &ServiceRecord| record.phase.owner().is_some_and(|host| lost.contains(&host));
        let ran_there =
            lost.iter().flat_map(|host| state.overview().services.on(*host)).filter(|(_, old)| is_lost(old));
        let place = |name: &ServiceName| copy.state().service(name).filter(|new| !is_lost(new))?.phase.owner();
        let places = ran_there.filter_map(|(name, _)| Some((name.clone(), place(name)?))).collect();
        losses.push(Loss { hosts: lost, quorate: played.quorate, places, without_a_place });
    }
    let unsized_services = state.services().map(|(name, _)| name).filter(|name| state.size(name).0.is_none());
    Ok(Survival {
        already,
        losses,
        unsized_services: unsized_services.cloned().collect(),
        unsized_hosts: hosts.iter().copied().filter(|node| state.capacity(*node).0.is_none()).collect(),
    })
}

/// All subsets of this size, in ascending order.
fn subsets(hosts: &[NodeId], count: usize) -> Vec<BTreeSet<NodeId>> {
    if count == 0 {
        return vec![BTreeSet::new()];
    }
    let Some((first, rest)) = hosts.split_first() else { return Vec::new() };
    let mut with = subsets(rest, count - 1);
    with.iter_mut().for_each(|set| set.extend([*first]));
    with.extend(subsets(rest, count));
    with
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_subset_of_the_size_is_tried_once() {
        let hosts: Vec<NodeId> = (1..=4).map(NodeId).collect();
        let two = subsets(&hosts, 2);
        assert_eq!(two.len(), 6);
        assert_eq!(two.iter().collect::<BTreeSet<_>>().len(), 6);
        assert_eq!(subsets(&hosts, 0), [BTreeSet::new()]);
        assert!(subsets(&hosts, 5).is_empty());
    }
}
