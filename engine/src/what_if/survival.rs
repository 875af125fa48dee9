//! The N+k check: simulates the loss of each set of hosts, and reports the services that would be left without a host.

use super::{SimulatedEvent, WhatIf, WhatIfError};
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
    /// The remaining hosts that their watchdogs reset for lack of quorum.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub resets: BTreeSet<NodeId>,
    /// The new hosts of the services that ran on the lost ones.
    pub places: BTreeMap<ServiceName, NodeId>,
    /// Services that have a host now and would have none, each with the reason.
    pub without_a_place: BTreeMap<ServiceName, String>,
    /// Services whose new host has not been able to check all their needs, each with the reason.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub not_checked: BTreeMap<ServiceName, String>,
}

/// The results for all ways to lose a given number of hosts.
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
    /// Whether the cluster survives every loss: it keeps quorum, and every service that has a host now gets one.
    #[must_use]
    pub fn survives_all(&self) -> bool {
        self.losses.iter().all(|loss| loss.quorate && loss.without_a_place.is_empty())
    }

    /// The baseline, before any loss is simulated.
    #[must_use]
    pub fn before(what_if: &WhatIf) -> Self {
        let state = what_if.state();
        let unsized_services = state.services().map(|(name, _)| name).filter(|name| state.size(name).0.is_none());
        Self {
            already: what_if.without_a_place(),
            losses: Vec::new(),
            unsized_services: unsized_services.cloned().collect(),
            unsized_hosts: state.online().filter(|node| state.capacity(*node).0.is_none()).collect(),
        }
    }

    /// Plays the loss of some hosts.
    ///
    /// # Errors
    ///
    /// If the event cannot be played.
    pub fn play(&self, what_if: &WhatIf, lost: &BTreeSet<NodeId>) -> Result<Loss, WhatIfError> {
        let mut copy = what_if.clone();
        let played = copy.play(&SimulatedEvent::Fail(lost.clone()))?;
        let mut without_a_place = copy.without_a_place();
        without_a_place.retain(|name, _| !self.already.contains_key(name));
        let is_lost = |record: &ServiceRecord| record.phase.owner().is_some_and(|host| lost.contains(&host));
        let services = what_if.state().overview().services;
        let ran_there = lost.iter().flat_map(|host| services.on(*host)).filter(|(_, old)| is_lost(old));
        let place = |name: &ServiceName| copy.state().service(name).filter(|new| !is_lost(new))?.phase.owner();
        let places: BTreeMap<_, _> = ran_there.filter_map(|(name, _)| Some((name.clone(), place(name)?))).collect();
        let not_checked = places.iter().filter_map(|(name, host)| Some((name.clone(), copy.not_checked(name, *host)?)));
        let not_checked = not_checked.collect();
        Ok(Loss {
            hosts: lost.clone(),
            quorate: played.quorate,
            resets: played.resets,
            places,
            without_a_place,
            not_checked,
        })
    }
}

/// Each set of `count` hosts that could be lost, in ascending order.
#[must_use]
pub fn possible_losses(what_if: &WhatIf, count: usize) -> Vec<BTreeSet<NodeId>> {
    subsets(&what_if.state().online().collect::<Vec<_>>(), count)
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
