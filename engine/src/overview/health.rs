//! What the health of the hosts means for a service: which host is worse, whether it leaves its own, and whether it may return.
//!
//! Services that must run together count with the networks of all of them. Otherwise each would pull the others back.

use super::{Overview, Place};
use crate::abilities::Abilities;
use crate::mutant::{self, Mutant};
use crate::placement::{Doubts, Weakness};
use crate::state::State;
use crate::state::membership::health::{Health, Probe, Problem, Stage, Subject};
use crate::state::membership::record::NodeRecord;
use crate::state::services::record::ServiceRecord;
use belay_config::model::{OnBadHealth, Policy};
use belay_proto::health::{Level, Network};
use belay_proto::{NodeId, NodeMode, Rule, ServiceName};
use std::collections::BTreeSet;

/// Why a service does not leave its host for that host's health.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stays {
    NotConcerned,
    CannotMigrate,
    /// By `<placement health="alarm">`.
    BySetting,
    Disarmed,
    Locked,
    /// Most hosts have failing hardware, so the cause is the room.
    MostHostsFail,
    /// This host has had failing hardware for longer.
    Behind(NodeId),
    NoBetterHost,
}

/// How far a network gets from a host. The greater one is worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Reach {
    Whole,
    NoGateway,
    Nothing,
}

/// How far a network gets with problems about these subjects.
fn reach<'a>(subjects: impl Iterator<Item = &'a Subject>, of: &Network) -> Reach {
    let reach = |subject: &Subject| match subject {
        Subject::Network { network, probe: Probe::Gateway } if network == of => Reach::NoGateway,
        Subject::Network { network, .. } if network == of => Reach::Nothing,
        _ => Reach::Whole,
    };
    subjects.map(reach).max().unwrap_or(Reach::Whole)
}

/// The problems of a host that have not been over for a minute.
fn recent(health: &Health) -> impl Iterator<Item = &Subject> {
    let fresh = health.recoveries().filter(|recovery| recovery.stage == Stage::Fresh);
    health.problems().map(|problem| &problem.subject).chain(fresh.map(|recovery| &recovery.subject))
}

/// How far a network is known to get from a target. If the source has its link and meets silence, the target must get an answer.
fn reach_of_target(source: &Health, target: &Health, network: &Network) -> Reach {
    let Some(seen) = target.sees(network) else { return Reach::Nothing };
    let fails = |probe| source.problems().any(|it| it.subject == Subject::Network { network: network.clone(), probe });
    let never_had = |probe| source.has_worked(network, probe) && !target.has_worked(network, probe);
    let (has_gateway, by_problems) = (seen.gateway_answers == Some(true), reach(recent(target), network));
    let needs_answer = fails(Probe::Beacons) && !fails(Probe::Uplink) || by_problems != Reach::Whole;
    if never_had(Probe::Uplink) || never_had(Probe::Beacons) || needs_answer && !has_gateway && !seen.hears_any() {
        Reach::Nothing
    } else if fails(Probe::Gateway) && !has_gateway {
        by_problems.max(Reach::NoGateway)
    } else {
        by_problems
    }
}

fn is_about_network(subject: &Subject) -> bool {
    matches!(subject, Subject::Network { .. })
}

fn failing_hardware(record: &NodeRecord) -> Option<&Problem> {
    record.health.problems().find(|problem| problem.level == Level::Leave && !is_about_network(&problem.subject))
}

impl<'a> Overview<'a> {
    fn health(self, node: NodeId) -> Option<&'a Health> {
        self.membership.get(node).map(|record| &record.health)
    }

    fn networks_with_group(self, name: &ServiceName) -> BTreeSet<&'a Network> {
        let all = self.context.rules().group_of(name).chain([name]);
        all.flat_map(|vm| self.services.networks().of(vm)).collect()
    }

    /// Whether a problem with this harms a service.
    pub(crate) fn concerns(self, subject: &Subject, name: &ServiceName) -> bool {
        match subject {
            Subject::Network { network, .. } => self.networks_with_group(name).contains(network),
            Subject::Hardware(_) | Subject::Crashes => true,
        }
    }

    /// What speaks against each host, without forbidding it.
    pub(crate) fn doubts(self, name: &ServiceName) -> Doubts {
        let weak = self.membership.iter().filter_map(|(id, record)| Some((id, self.weakness(name, &record.health)?)));
        // Without a limit of memory, the first patched host would get all VMs of the second one.
        let has_limit = name.is_tree() || self.context.cluster().is_some_and(|config| !config.placement.overcommit);
        let run = if has_limit { self.context.patch_run() } else { None };
        let unpatched = run.iter().flat_map(|run| &run.left).copied().collect();
        Doubts { unfit: self.unfit_hosts(name), weak: weak.collect(), unpatched }
    }

    fn weakness(self, name: &ServiceName, health: &Health) -> Option<Weakness> {
        let recovers = || health.recoveries().any(|it| self.concerns(&it.subject, name)).then_some(Weakness::Recovers);
        self.worst_problem(name, health).map(|(weakness, _)| weakness).or_else(recovers)
    }

    pub(crate) fn worst_problem<'h>(self, name: &ServiceName, health: &'h Health) -> Option<(Weakness, &'h Problem)> {
        let weakness = |problem: &Problem| match &problem.subject {
            subject if !self.concerns(subject, name) => {
                // The networks of a VM are not known before it has run.
                let is_unknown = Abilities::of(name).needs_hypervisor && self.networks_with_group(name).is_empty();
                is_unknown.then_some(Weakness::Avoided)
            }
            Subject::Network { probe: Probe::Gateway, .. } => Some(Weakness::NoGateway),
            Subject::Network { .. } => Some(Weakness::NoNetwork),
            _ if problem.level == Level::Leave => Some(Weakness::FailingHardware),
            _ => Some(Weakness::Avoided),
        };
        health.problems().filter_map(|problem| Some((weakness(problem)?, problem))).max_by_key(|(it, _)| *it)
    }

    /// Why a host ranks last for a service.
    pub(crate) fn weakness_words(self, name: &ServiceName, node: NodeId) -> Option<String> {
        let health = self.health(node)?;
        self.worst_problem(name, health).map(|(_, problem)| problem.text.clone()).or_else(|| {
            let recovery = health.recoveries().find(|it| self.concerns(&it.subject, name))?;
            Some(format!("it had trouble with {} less than {} ago", recovery.subject.words(), recovery.lasts()))
        })
    }

    /// The problem for which a running service leaves its host.
    pub(crate) fn leaves_for(self, name: &ServiceName, from: NodeId) -> Result<&'a Problem, Stays> {
        let health = self.health(from).ok_or(Stays::NotConcerned)?;
        let problems = health.problems().filter(|it| it.drives_away() && self.concerns(&it.subject, name));
        let problem = problems.min_by_key(|problem| &problem.subject).ok_or(Stays::NotConcerned)?;
        let setting = self.context.cluster().map(|config| config.placement.health);
        let holds = [
            (Stays::NotConcerned, !self.membership.is_online(from) || mutant::is(Mutant::HealthMovesNothing)),
            (Stays::CannotMigrate, !Abilities::of(name).migrates),
            (Stays::BySetting, setting == Some(OnBadHealth::Alarm)),
            (Stays::Disarmed, self.context.disarmed.is_some()),
            (Stays::Locked, self.context.locked),
        ];
        if let Some((why, _)) = holds.into_iter().find(|(_, holds)| *holds) {
            return Err(why);
        }
        if !is_about_network(&problem.subject) {
            self.is_emptied_for_hardware(from)?;
        }
        let has_target = self.membership.iter().any(|(to, _)| self.is_healthier(name, from, to));
        if has_target { Ok(problem) } else { Err(Stays::NoBetterHost) }
    }

    fn is_emptied_for_hardware(self, node: NodeId) -> Result<(), Stays> {
        let members = || self.membership.iter().filter(|(_, record)| record.in_view());
        if members().filter_map(|(_, record)| failing_hardware(record)).count() * 2 > members().count() {
            return Err(Stays::MostHostsFail);
        }
        let active = members().filter(|(_, record)| record.mode == NodeMode::Active);
        let failing = active.filter_map(|(id, record)| Some((id, failing_hardware(record)?)));
        match failing.min_by_key(|(id, problem)| (problem.since, *id)) {
            Some((first, _)) if first != node => Err(Stays::Behind(first)),
            Some((_, problem)) if problem.drives_away() => Ok(()),
            _ => Err(Stays::NotConcerned),
        }
    }

    /// Whether a VM would gain by a migration, and lose none of its networks.
    pub(crate) fn is_healthier(self, name: &ServiceName, from: NodeId, to: NodeId) -> bool {
        let Some((source, record)) = self.health(from).zip(self.membership.get(to)) else { return false };
        let is_allowed = self.context.policy(name).is_some_and(|policy| self.context.allows(policy, to));
        if to == from || !is_allowed || !record.takes_services() || failing_hardware(record).is_some() {
            return false;
        }
        let mut gains_network = false;
        for network in self.networks_with_group(name) {
            let here = reach(source.problems().filter(|it| it.drives_away()).map(|it| &it.subject), network);
            let there = reach_of_target(source, &record.health, network);
            if there > here {
                return false;
            }
            gains_network |= there < here;
        }
        // A guest without its network is down, so a host with a lesser problem is better for it.
        gains_network || self.is_emptied_for_hardware(from).is_ok() && recent(&record.health).all(is_about_network)
    }

    /// Whether a service may go back to its home, or fail back. Only trouble that its present host has too does not count.
    pub(crate) fn may_return(self, name: &ServiceName, from: NodeId, to: NodeId) -> bool {
        if self.may_be_evacuated(to) {
            return false;
        }
        let Some((source, record)) = self.health(from).zip(self.membership.get(to)) else { return true };
        let target = &record.health;
        if to == from {
            return !target.drives_away();
        }
        let is_unknown = |network: &Network| {
            target.sees(network).is_none_or(|seen| seen.hears.is_none() && target.has_worked(network, Probe::Beacons))
        };
        if target.awaited_until.is_some() && self.networks_with_group(name).into_iter().any(is_unknown) {
            return false;
        }
        let is_shared =
            |subject: &Subject| source.problems().any(|it| it.subject == *subject && it.confirmed.is_some());
        let mut subjects = target.problems().map(|it| &it.subject).chain(target.recoveries().map(|it| &it.subject));
        failing_hardware(record).is_none() && subjects.all(|it| !self.concerns(it, name) || is_shared(it))
    }

    /// Whether the host of a service that has died is out of memory, and a healthy one could start the service at once.
    pub(crate) fn finds_memory_elsewhere(self, name: &ServiceName, record: &ServiceRecord, owner: NodeId) -> bool {
        if self.context.locked || !self.health(owner).is_some_and(Health::is_out_of_memory) {
            return false;
        }
        let is_healthy = |node| self.health(node).is_some_and(|health| self.weakness(name, health).is_none());
        let place = self.placement_input().map(|input| self.place(name, record, &input).0);
        matches!(place, Some(Place::On(node)) if is_healthy(node))
    }

    /// A unit that a service requires, and that is not known to be active on a host.
    pub(crate) fn missing_unit(self, policy: &Policy, node: NodeId) -> Option<&str> {
        let required = if self.context.has(Rule::HostHealthCounts) { &policy.requires_units[..] } else { &[] };
        let is_active = |unit: &str| self.health(node).and_then(|health| health.has_unit(unit)) == Some(true);
        required.iter().map(String::as_str).find(|unit| !is_active(unit))
    }
}

impl State {
    /// Whether the health of a host lets a service return there from the host that it has.
    #[must_use]
    pub fn may_return(&self, name: &ServiceName, from: NodeId, to: NodeId) -> bool {
        self.overview().may_return(name, from, to)
    }
}
