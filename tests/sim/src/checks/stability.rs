//! Checks that a converged cluster is stable: it moves or restarts no service without a cause (L2).
//!
//! Some legitimate causes come minutes after the last fault. For example, a timeout expires, or a host has been healthy
//! for long enough to get its VMs back. The simulator records these as *late causes*. Each excuses only the services
//! that it affects, so that needless moves of other services still fail the run.

use crate::checks::excuses::Excuse;
use crate::shape::{domain_of, service_of};
use crate::sim::Sim;
use belay_proto::{NodeId, ServiceName};
use std::collections::{BTreeMap, BTreeSet};

/// What a late cause is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LateCause {
    /// A service, by the simulator's name for it.
    Service(String),
    /// A host: services may leave it, move to it, or stop waiting for it.
    Host(NodeId),
    /// A repeated request about the whole cluster, such as a shutdown or an unlock.
    Cluster,
}

impl LateCause {
    pub(crate) fn of_service(service: &ServiceName) -> Self {
        Self::Service(domain_of(service).to_owned())
    }
}

/// The hosts of a service before and after it moved or restarted.
#[derive(Debug)]
struct Change {
    before: Vec<u32>,
    after: Vec<u32>,
}

impl Sim {
    /// Runs for some time, and returns whether each service stayed where it was, unless it had a cause to move.
    pub fn stays_converged(&mut self, for_ms: u64) -> bool {
        self.facts.late_causes.clear();
        // A fenced host gets no service for a minute after its NFS locks were released, so its failback comes late.
        let pauses = |id: &NodeId| {
            self.member().and_then(|(_, state)| state.node(*id)).is_some_and(|it| it.nfs_restart.is_some())
        };
        let pausing = Vec::from_iter(self.ids().into_iter().filter(pauses));
        self.facts.late_causes.extend(pausing.into_iter().map(LateCause::Host));
        let (resting, health) = (self.resting_services(), self.known_health());
        let before = Vec::from_iter(
            self.shape.all().map(|vm| (vm.name.clone(), self.places(&vm.name), self.start_count(&vm.name))),
        );
        if !self.run_for(for_ms) {
            return false;
        }
        let changed_health = self.known_health().into_iter().filter(|(host, now)| health.get(host) != Some(now));
        self.facts.late_causes.extend(changed_health.map(|(host, _)| LateCause::Host(host)));

        let mut changes = BTreeMap::new();
        for (name, before, starts) in before {
            let after = self.places(&name);
            if after != before || self.start_count(&name) != starts {
                changes.insert(name, Change { before, after });
            }
        }
        let excused = excused(&changes, &self.facts.late_causes, |one, other| self.are_related(one, other));
        changes.retain(|name, _| resting.contains(name) && !self.excuse(Excuse::LateCause, excused.contains(name)));
        if !changes.is_empty() {
            let what = format!(
                "VMs moved though nothing happened to them: {changes:?}; late causes: {:?}",
                self.facts.late_causes
            );
            self.report_violation("L2", what);
        }
        changes.is_empty()
    }

    /// Whether a dependency or an affinity rule connects two services.
    fn are_related(&self, one: &str, other: &str) -> bool {
        let Some(config) = self.member().and_then(|(_, state)| state.config()) else { return false };
        let depends = |name: &str, on: &str| {
            let needed = service_of(name).ok().and_then(|service| config.policy(&service)?.depend.clone());
            needed.is_some_and(|needed| domain_of(&needed) == on)
        };
        let mut rules = config.placement.affinities.iter();
        let share_a_rule =
            rules.any(|rule| [one, other].iter().all(|name| rule.vms.iter().any(|vm| domain_of(vm) == *name)));
        share_a_rule || depends(one, other) || depends(other, one)
    }
}

/// The services whose change the causes explain, directly or as a knock-on effect.
///
/// A service is also excused if it is related to an excused one, or moved to a host that an excused one has left.
fn excused(
    changes: &BTreeMap<String, Change>,
    causes: &[LateCause],
    are_related: impl Fn(&str, &str) -> bool,
) -> BTreeSet<String> {
    let mut excused = BTreeSet::new();
    loop {
        let is_concerned = |name: &str, Change { before, after }: &Change| {
            let directly = causes.iter().any(|cause| match cause {
                LateCause::Service(service) => service == name || are_related(service, name),
                LateCause::Host(host) => before.is_empty() || before.contains(&host.0) || after.contains(&host.0),
                LateCause::Cluster => true,
            });
            let made_room = |other: &Change| {
                other
                    .before
                    .iter()
                    .any(|host| !other.after.contains(host) && after.contains(host) && !before.contains(host))
            };
            directly || excused.iter().any(|other: &String| are_related(other, name) || made_room(&changes[other]))
        };
        let Some((next, _)) =
            changes.iter().find(|(name, change)| !excused.contains(*name) && is_concerned(name, change))
        else {
            return excused;
        };
        excused.insert(next.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_cause_excuses_only_the_services_that_it_concerns() {
        let moves = [("db", 1, 2), ("needs-db", 3, 3), ("takes-its-room", 4, 1), ("bystander", 3, 5)];
        let changes =
            moves.map(|(name, from, to)| (name.to_owned(), Change { before: vec![from], after: vec![to] })).into();
        let after = |causes: &[LateCause]| {
            Vec::from_iter(excused(&changes, causes, |one, other| [one, other] == ["db", "needs-db"]))
        };
        assert!(after(&[]).is_empty() && after(&[LateCause::Host(NodeId(6))]).is_empty());
        for cause in [LateCause::Service("db".into()), LateCause::Host(NodeId(2))] {
            assert_eq!(after(&[cause]), ["db", "needs-db", "takes-its-room"]);
        }
    }
}
