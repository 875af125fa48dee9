//! What host health means for a service: how it ranks the hosts, whether the service should leave its host, and whether
//! it may return.
//!
//! The decisions are relative. A VM leaves an unhealthy host only for one that is known to be better, so a fault that
//! all hosts share moves nothing. Health only ranks hosts and triggers migrations; it never stops a VM or fences a
//! host.
//!
//! A service is judged by the networks of its whole affinity group. Otherwise the members of a group could prefer
//! different hosts, and each would keep pulling the others back.

use super::{Overview, Place};
use crate::abilities::Abilities;
use crate::mutant::{self, Mutant};
use crate::placement::{HealthPenalty, Penalties};
use crate::state::State;
use crate::state::membership::health::{Health, Probe, Problem, Stage, Subject};
use crate::state::membership::record::NodeRecord;
use crate::state::services::record::ServiceRecord;
use belay_config::model::{OnBadHealth, Policy};
use belay_proto::health::{Level, Network};
use belay_proto::{NodeId, NodeMode, ReplayRule, ServiceName};
use std::collections::BTreeSet;

/// Why a service is not migrated away because of its host's health.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stays {
    NotConcerned,
    CannotMigrate,
    /// The configuration has `<placement health="alarm">`.
    BySetting,
    Disarmed,
    Locked,
    /// Most hosts have failing hardware, which points to a common cause such as cooling.
    MostHostsFail,
    /// Only one host at a time is drained for failing hardware, and this other host has been failing for longer.
    Behind(NodeId),
    NoBetterHost,
}

/// The connectivity that a host has on a network. Later variants are worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Connectivity {
    Whole,
    NoGateway,
    Nothing,
}

/// The connectivity on network `of`, given the subjects of a host's problems.
fn connectivity<'a>(subjects: impl Iterator<Item = &'a Subject>, of: &Network) -> Connectivity {
    let of_subject = |subject: &Subject| match subject {
        Subject::Network { network, probe: Probe::Gateway } if network == of => Connectivity::NoGateway,
        Subject::Network { network, .. } if network == of => Connectivity::Nothing,
        _ => Connectivity::Whole,
    };
    subjects.map(of_subject).max().unwrap_or(Connectivity::Whole)
}

/// The subjects of a host's current problems, and of those that cleared less than a minute ago.
fn recent(health: &Health) -> impl Iterator<Item = &Subject> {
    let fresh = health.recoveries().filter(|recovery| recovery.stage == Stage::Fresh);
    health.problems().map(|problem| &problem.subject).chain(fresh.map(|recovery| &recovery.subject))
}

/// The connectivity that a migration target is known to have on a network.
///
/// If the source has a link but gets no answers, the fault may be upstream and affect the target too. The absence of a
/// problem is then not enough: the target must actually hear another host or the gateway.
fn connectivity_of_target(source: &Health, target: &Health, network: &Network) -> Connectivity {
    let Some(seen) = target.sees(network) else { return Connectivity::Nothing };
    let fails = |probe| source.problems().any(|it| it.subject == Subject::Network { network: network.clone(), probe });
    let never_had = |probe| source.has_worked(network, probe) && !target.has_worked(network, probe);
    let (has_gateway, by_problems) = (seen.gateway_answers == Some(true), connectivity(recent(target), network));
    let needs_answer = fails(Probe::Beacons) && !fails(Probe::Uplink) || by_problems != Connectivity::Whole;
    if never_had(Probe::Uplink) || never_had(Probe::Beacons) || needs_answer && !has_gateway && !seen.hears_any() {
        Connectivity::Nothing
    } else if fails(Probe::Gateway) && !has_gateway {
        by_problems.max(Connectivity::NoGateway)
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

    /// Whether a problem with this subject affects the service.
    pub(crate) fn concerns(self, subject: &Subject, name: &ServiceName) -> bool {
        match subject {
            Subject::Network { network, .. } => self.networks_with_group(name).contains(network),
            Subject::Hardware(_) | Subject::Crashes | Subject::Dropouts => true,
        }
    }

    /// The soft reasons to avoid each host for this service.
    pub(crate) fn penalties(self, name: &ServiceName) -> Penalties {
        let weak =
            self.membership.iter().filter_map(|(id, record)| Some((id, self.health_penalty(name, &record.health)?)));
        // Prefer patched hosts only if memory limits are enforced. With overcommit, the first patched host would get
        // all VMs of the second one.
        let has_limit =
            name.is_resource_group() || self.context.cluster().is_some_and(|config| !config.placement.overcommit);
        let run = if has_limit { self.context.patch_run() } else { None };
        let unpatched = run.iter().flat_map(|run| &run.remaining).copied().collect();
        Penalties { unfit: self.unfit_hosts(name), weak: weak.collect(), unpatched }
    }

    fn health_penalty(self, name: &ServiceName, health: &Health) -> Option<HealthPenalty> {
        let recovers =
            || health.recoveries().any(|it| self.concerns(&it.subject, name)).then_some(HealthPenalty::Recovers);
        self.worst_problem(name, health).map(|(penalty, _)| penalty).or_else(recovers)
    }

    pub(crate) fn worst_problem<'h>(
        self,
        name: &ServiceName,
        health: &'h Health,
    ) -> Option<(HealthPenalty, &'h Problem)> {
        let penalty = |problem: &Problem| match &problem.subject {
            subject if !self.concerns(subject, name) => {
                // A VM's networks are unknown until it has run, so avoid a host that has a problem with any network.
                let is_unknown = Abilities::of(name).needs_hypervisor && self.networks_with_group(name).is_empty();
                is_unknown.then_some(HealthPenalty::Avoided)
            }
            Subject::Network { probe: Probe::Gateway, .. } => Some(HealthPenalty::NoGateway),
            Subject::Network { .. } => Some(HealthPenalty::NoNetwork),
            _ if problem.level == Level::Leave => Some(HealthPenalty::FailingHardware),
            _ => Some(HealthPenalty::Avoided),
        };
        health.problems().filter_map(|problem| Some((penalty(problem)?, problem))).max_by_key(|(it, _)| *it)
    }

    /// Describes the health problem for which a host is ranked down for a service.
    pub(crate) fn describe_health_penalty(self, name: &ServiceName, node: NodeId) -> Option<String> {
        let health = self.health(node)?;
        self.worst_problem(name, health).map(|(_, problem)| problem.text.clone()).or_else(|| {
            let recovery = health.recoveries().find(|it| self.concerns(&it.subject, name))?;
            Some(format!("it had trouble with {} less than {} ago", recovery.subject.describe(), recovery.lasts()))
        })
    }

    /// The health problem for which a running service should leave its host, or the reason why it stays.
    pub(crate) fn leaves_for(self, name: &ServiceName, from: NodeId) -> Result<&'a Problem, Stays> {
        let health = self.health(from).ok_or(Stays::NotConcerned)?;
        let problems = health.problems().filter(|it| it.drives_away() && self.concerns(&it.subject, name));
        let problem = problems.min_by_key(|problem| &problem.subject).ok_or(Stays::NotConcerned)?;
        let setting = self.context.cluster().map(|config| config.placement.health);
        let reasons_to_stay = [
            (Stays::NotConcerned, !self.membership.is_online(from) || mutant::is(Mutant::HealthMovesNothing)),
            (Stays::CannotMigrate, !Abilities::of(name).migrates),
            (Stays::BySetting, setting == Some(OnBadHealth::Alarm)),
            (Stays::Disarmed, self.context.disarmed.is_some()),
            (Stays::Locked, self.context.locked),
        ];
        if let Some((why, _)) = reasons_to_stay.into_iter().find(|(_, applies)| *applies) {
            return Err(why);
        }
        if !is_about_network(&problem.subject) {
            self.check_hardware_evacuation(from)?;
        }
        let has_target = self.membership.iter().any(|(to, _)| self.is_healthier(name, from, to));
        if has_target { Ok(problem) } else { Err(Stays::NoBetterHost) }
    }

    fn check_hardware_evacuation(self, node: NodeId) -> Result<(), Stays> {
        let members = || self.membership.iter().filter(|(_, record)| record.in_view());
        if members().filter_map(|(_, record)| failing_hardware(record)).count() * 2 > members().count() {
            return Err(Stays::MostHostsFail);
        }
        let active = members().filter(|(_, record)| record.mode.current == NodeMode::Active);
        let failing = active.filter_map(|(id, record)| Some((id, failing_hardware(record)?)));
        match failing.min_by_key(|(id, problem)| (problem.since, *id)) {
            Some((first, _)) if first != node => Err(Stays::Behind(first)),
            Some((_, problem)) if problem.drives_away() => Ok(()),
            _ => Err(Stays::NotConcerned),
        }
    }

    /// Whether a VM would be better off on host `to`, without getting worse connectivity on any of its networks.
    pub(crate) fn is_healthier(self, name: &ServiceName, from: NodeId, to: NodeId) -> bool {
        let Some((source, record)) = self.health(from).zip(self.membership.get(to)) else { return false };
        let is_allowed = self.context.policy(name).is_some_and(|policy| self.context.allows(policy, to));
        if to == from || !is_allowed || !record.takes_services() || failing_hardware(record).is_some() {
            return false;
        }
        let mut gains_network = false;
        for network in self.networks_with_group(name) {
            let here = connectivity(source.problems().filter(|it| it.drives_away()).map(|it| &it.subject), network);
            let there = connectivity_of_target(source, &record.health, network);
            if there > here {
                return false;
            }
            gains_network |= there < here;
        }
        // A guest without its network is effectively down, so better connectivity outweighs a lesser problem on the
        // target.
        gains_network || self.check_hardware_evacuation(from).is_ok() && recent(&record.health).all(is_about_network)
    }

    /// Whether the health of host `to` allows a service to migrate back or fail back there.
    ///
    /// Any current or recent problem that affects the service prevents that, unless the service's current host has the
    /// same problem. Failing hardware always prevents it.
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

    /// Whether the host of a crashed service is out of memory, and a healthy host could start the service right away.
    pub(crate) fn finds_memory_elsewhere(self, name: &ServiceName, record: &ServiceRecord, owner: NodeId) -> bool {
        if self.context.locked || !self.health(owner).is_some_and(Health::is_out_of_memory) {
            return false;
        }
        let is_healthy = |node| self.health(node).is_some_and(|health| self.health_penalty(name, health).is_none());
        let place = self.placement_input().map(|input| self.place(name, record, &input).0);
        matches!(place, Some(Place::On(node)) if is_healthy(node))
    }

    /// A unit that a service requires, and that is not known to be active on a host.
    pub(crate) fn missing_unit(self, policy: &Policy, node: NodeId) -> Option<&str> {
        let required = if self.context.has(ReplayRule::HostHealthCounts) { &policy.requires_units[..] } else { &[] };
        let is_active = |unit: &str| self.health(node).and_then(|health| health.has_unit(unit)) == Some(true);
        required.iter().map(String::as_str).find(|unit| !is_active(unit))
    }
}

impl State {
    /// Whether the health of host `to` allows a service to return there from host `from`.
    #[must_use]
    pub fn may_return(&self, name: &ServiceName, from: NodeId, to: NodeId) -> bool {
        self.overview().may_return(name, from, to)
    }
}
