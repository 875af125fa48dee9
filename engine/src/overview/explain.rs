//! Explains placement results: the obstacle on each host, and the reason why a service is waiting.

use super::Overview;
use crate::placement::{Candidate, Input, Obstacle, PlacementRequest, makes_group};
use crate::reason::StartBlocker;
use crate::state::services::record::ServiceRecord;
use crate::state::services::wait::CannotStart;
use belay_config::model::Policy;
use belay_proto::control::HostVerdict;
use belay_proto::{Code, NodeId, NodeMode, ReplayRule, ServiceName};

/// The maximum number of hosts that one message lists.
const NAMED: usize = 8;

impl<'a> Overview<'a> {
    /// For `belay why`: what would keep the service from each host if it had to start now.
    pub(crate) fn obstacles(self, name: &ServiceName) -> Vec<HostVerdict> {
        let known = self.services.get(name).zip(self.context.policy(name)).zip(self.placement_input());
        let Some(((record, policy), mut input)) = known else { return Vec::new() };
        record.remove_from(&mut input, name, Some(policy));
        let everywhere = self.keeps_resource_group_from_all_hosts(name, record);
        let describe_obstacle = |host: Candidate| {
            let program = || Some(self.program_in_the_way(record, Some(host.node))?.describe(self.context));
            host.obstacle
                .map(|what| self.describe_obstacle(name, host.node, what))
                .or(everywhere.clone())
                .or_else(program)
                .unwrap_or_default()
        };
        let candidates = self.evaluate_hosts(name, record, policy, &input).into_iter();
        let lacks = |host: &Candidate| {
            self.lacks(name, host.node)
                .map(|finding| finding.text.clone())
                .or_else(|| self.describe_health_penalty(name, host.node))
        };
        let preferred = |host: Candidate| record.phase.owner().is_some_and(|at| self.is_better(name, at, host.node));
        candidates
            .map(|host| HostVerdict {
                node: host.node,
                obstacle: describe_obstacle(host),
                lacks: lacks(&host),
                preferred: preferred(host),
                cpu_mismatch: self.cpu_mismatch(name, record, host.node),
            })
            .collect()
    }

    fn keeps_resource_group_from_all_hosts(self, name: &ServiceName, record: &ServiceRecord) -> Option<String> {
        let host_name = |host: &NodeId| self.context.node_name(*host);
        let flaw = self.context.tree(name)?.flaw.as_ref();
        let flaw = flaw.map(|_| "its settings in cluster.conf have an error".to_owned());
        let stuck = record.suspects.iter().find(|host| record.phase.is_stuck_on(**host));
        let user = record.resource_group.unmanaged.keys().next();
        flaw.or_else(|| Some(format!("some of its resources may still be active on {}", host_name(stuck?))))
            .or_else(|| Some(format!("{} may be using its IP address or device", host_name(user?))))
    }

    /// For a request that names a host: the obstacle caused by other services or by a missing systemd unit.
    ///
    /// A host that has not yet reported what it runs never has such an obstacle.
    pub(crate) fn no_room_on(
        self,
        name: &ServiceName,
        record: &ServiceRecord,
        node: NodeId,
    ) -> Option<(Obstacle, String)> {
        self.obstacle_on(name, record, node, None)
            .filter(|(what, _)| what.is_caused_by_other_services() || *what == Obstacle::Unit)
    }

    /// For a request that names a host: the first obstacle there. If the service migrates (`moves_from`), the host must
    /// also be able to take its affinity group.
    pub(crate) fn obstacle_on(
        &self,
        name: &ServiceName,
        record: &ServiceRecord,
        node: NodeId,
        moves_from: Option<NodeId>,
    ) -> Option<(Obstacle, String)> {
        let policy = self.context.policy(name)?;
        let mut input = self.placement_input()?;
        // A record that is being modified has been taken out of `services`, so it is not counted in the input.
        if self.services.contains_key(name) {
            record.remove_from(&mut input, name, Some(policy));
        }
        let what = match moves_from {
            Some(from) => {
                let (wanted, group) = self.requests_with_group(name, record, policy, from);
                let parted = || input.splits(&wanted, &group, node);
                input.obstacle(&wanted, node).or_else(|| parted().then_some(Obstacle::Together(from)))?
            }
            None => input.obstacle(&record.placement_request(name, policy), node)?,
        };
        Some((what, self.describe_obstacle_of(name, Some(record), node, what)))
    }

    /// Why no other host can take a running service.
    pub(crate) fn why_nowhere(self, name: &ServiceName, record: &ServiceRecord) -> String {
        let no_member = || "no other member can run it".to_owned();
        let Some(policy) = self.context.policy(name) else { return no_member() };
        let Some(input) = self.placement_input() else { return no_member() };
        let candidates = self.evaluate_hosts(name, record, policy, &input);
        let is_blocked_by_others =
            candidates.iter().any(|host| host.obstacle.is_some_and(Obstacle::is_caused_by_other_services));
        if is_blocked_by_others
            || candidates.iter().any(|host| matches!(host.obstacle, Some(Obstacle::Unit | Obstacle::NoAgent)))
        {
            self.no_host_reason(name, policy, &candidates).describe(self.context)
        } else {
            no_member()
        }
    }

    /// An obstacle as a sentence about the host.
    pub(crate) fn describe_obstacle(self, name: &ServiceName, node: NodeId, obstacle: Obstacle) -> String {
        self.describe_obstacle_of(name, self.services.get(name), node, obstacle)
    }

    /// Like `describe_obstacle`, also for a record that has been taken out of `services` to be modified.
    fn describe_obstacle_of(
        self,
        name: &ServiceName,
        record: Option<&ServiceRecord>,
        node: NodeId,
        obstacle: Obstacle,
    ) -> String {
        let here = self.context.node_name(node);
        match obstacle {
            Obstacle::Offline => format!("{here} is not online"),
            Obstacle::NotReady => match self.membership.get(node).and_then(|host| host.evacuation.as_ref()) {
                Some(evacuation) => format!("{here} {}, and is being emptied", evacuation.describe()),
                None => format!("the hypervisor of {here} has not answered yet"),
            },
            Obstacle::NoAgent => format!("the resource agent of {here} does not answer"),
            Obstacle::CutOff => format!("{here} is cut off from its storage"),
            Obstacle::NfsPause => {
                format!(
                    "{here} stays empty until a minute after its fencing, so that the release of its old NFS locks cannot hit new ones"
                )
            }
            Obstacle::Mode(NodeMode::Standby) => format!("{here} is in standby"),
            Obstacle::Mode(_) => format!("{here} is in maintenance"),
            Obstacle::Domain => format!("its restricted failover domain does not contain {here}"),
            Obstacle::Unit => {
                let unit =
                    self.context.policy(name).and_then(|policy| self.missing_unit(policy, node)).unwrap_or_default();
                match self.membership.get(node).and_then(|host| host.health.has_unit(unit)) {
                    Some(_) => format!("{unit} is not active on {here}"),
                    None => format!("{here} has not said yet whether {unit} is active"),
                }
            }
            Obstacle::Cpu => record.and_then(|record| self.cpu_mismatch(name, record, node)).unwrap_or_default(),
            Obstacle::Suspect(other) => {
                format!("a copy may have been left on {}, so it may not start on {here}", self.context.node_name(other))
            }
            Obstacle::NotEmpty => format!("{here} runs {}, and it has to be alone", self.occupant(name, node, false)),
            Obstacle::Exclusive => format!("{here} runs {}, which has to be alone", self.occupant(name, node, true)),
            Obstacle::Together(other) => {
                format!(
                    "rule {} requires it on {}, not on {here}",
                    self.group_rule(name),
                    self.context.node_name(other)
                )
            }
            Obstacle::Apart(rule) => {
                format!(
                    "rule {} keeps it away from {} on {here}",
                    self.rule_name(rule),
                    self.kept_apart(rule, name, node)
                )
            }
            Obstacle::Memory { needs, free } => format!("{here} has {free} of {needs} MiB free"),
            Obstacle::HugePages { page, needs, free } => {
                format!("{here} has {free} of {needs} MiB free in huge pages of {page}")
            }
            Obstacle::Vcpus { needs, free } => format!("{here} has {free} of {needs} CPUs free"),
            Obstacle::Tried => format!("it could not be started on {here}"),
        }
    }

    fn rule_name(self, rule: usize) -> &'a str {
        self.context.cluster().and_then(|config| config.placement.affinities.get(rule)).map_or("", |rule| &rule.name)
    }

    /// The name of the rule that requires a service to run together with others.
    fn group_rule(self, name: &ServiceName) -> &'a str {
        let mut rules =
            self.context.cluster().into_iter().flat_map(|config| self.context.rules().required(config, name));
        rules.find(|rule| makes_group(rule)).map_or("", |rule| &rule.name)
    }

    fn occupant(self, own: &ServiceName, node: NodeId, exclusive: bool) -> String {
        let is_exclusive = |name| self.context.policy(name).is_some_and(|policy| policy.exclusive.is_some());
        let mut others = self.services.on(node).map(|(name, _)| name).filter(|name| *name != own);
        others
            .find(|name| !exclusive || is_exclusive(name))
            .map_or_else(|| "another VM".to_owned(), ToString::to_string)
    }

    fn kept_apart(self, rule: usize, own: &ServiceName, node: NodeId) -> String {
        let vms = self.context.cluster().and_then(|config| config.placement.affinities.get(rule)).map(|rule| &rule.vms);
        let there = |name: &&ServiceName| self.services.get(name).is_some_and(|r| r.phase.may_run_on(node));
        let other = vms.into_iter().flatten().filter(|name| *name != own).find(there);
        other.map_or_else(|| "another VM".to_owned(), ToString::to_string)
    }

    /// Why a service cannot start. If the active hosts are full, the text also names a host that has capacity but is in
    /// maintenance or standby.
    pub(super) fn no_place_to_start(
        self,
        wanted: &PlacementRequest<'_>,
        candidates: &[Candidate],
        input: &Input,
    ) -> CannotStart {
        let mut wait = self.no_host_reason(wanted.name, wanted.policy, candidates);
        let blocked_only_by_mode = |host: &Candidate| match host.obstacle? {
            Obstacle::Mode(mode) if input.obstacle_if_available(wanted, host.node).is_none() => Some((host.node, mode)),
            _ => None,
        };
        if self.context.has(ReplayRule::PatchGivesItsHostBack)
            && wait.reason.is_about_room()
            && wanted.owner.is_none()
            && let Some((details, (host, mode))) =
                wait.details.as_mut().zip(candidates.iter().find_map(blocked_only_by_mode))
        {
            *details = format!("{details}; {} has room, but is in {}", self.context.node_name(host), mode.word());
        }
        wait
    }

    /// Why no host can receive a migration, if the CPU of one of them is among the reasons.
    pub(crate) fn cpus_in_the_way(self, name: &ServiceName, candidates: &[Candidate]) -> Option<String> {
        let obstacles = || candidates.iter().filter_map(|host| Some((host.node, host.obstacle?)));
        let worth_naming = obstacles().filter(|(_, what)| *what == Obstacle::Cpu || what.is_caused_by_other_services());
        let described = worth_naming.map(|(node, what)| self.describe_obstacle(name, node, what));
        obstacles()
            .any(|(_, what)| what == Obstacle::Cpu)
            .then(|| described.take(NAMED).collect::<Vec<_>>().join(", and "))
    }

    /// Why no host can take a service.
    pub(crate) fn no_host_reason(self, name: &ServiceName, policy: &Policy, candidates: &[Candidate]) -> CannotStart {
        let blocked_by_others: Vec<&Candidate> =
            candidates.iter().filter(|host| host.obstacle.is_some_and(Obstacle::is_caused_by_other_services)).collect();
        let not_ready = hosts_with_obstacle(candidates, Obstacle::NotReady);
        if blocked_by_others.is_empty() && !not_ready.is_empty() {
            return CannotStart::new(Code::Domain, StartBlocker::Hypervisors(not_ready));
        }
        let cut_off = hosts_with_obstacle(candidates, Obstacle::CutOff);
        if blocked_by_others.is_empty() && !cut_off.is_empty() {
            return CannotStart::new(Code::Domain, StartBlocker::Storage).with(self.context.node_names(&cut_off));
        }
        for obstacle in [Obstacle::NfsPause, Obstacle::NoAgent] {
            if blocked_by_others.is_empty()
                && let Some(host) = hosts_with_obstacle(candidates, obstacle).first()
            {
                let details = self.describe_obstacle(name, *host, obstacle);
                return CannotStart::new(Code::Depend, StartBlocker::NoMember(None)).with(details);
            }
        }
        let without_unit = hosts_with_obstacle(candidates, Obstacle::Unit);
        if blocked_by_others.is_empty() && !without_unit.is_empty() {
            let parts: Vec<String> =
                without_unit.iter().take(NAMED).map(|id| self.describe_obstacle(name, *id, Obstacle::Unit)).collect();
            return CannotStart::new(Code::Depend, StartBlocker::Units).with(parts.join(", "));
        }
        let Some(first) = blocked_by_others.first().and_then(|host| host.obstacle) else {
            return self.no_member_available(policy, candidates);
        };
        let only = |kind: fn(Obstacle) -> bool| blocked_by_others.iter().all(|host| host.obstacle.is_some_and(kind));
        let of_one_kind =
            only(|what| matches!(what, Obstacle::Memory { .. })) || only(|what| matches!(what, Obstacle::Vcpus { .. }));
        let blocker = match first {
            Obstacle::Memory { needs, .. } if of_one_kind => StartBlocker::Memory(needs),
            Obstacle::Vcpus { needs, .. } if of_one_kind => StartBlocker::Cpus(needs),
            _ => StartBlocker::NoRoom,
        };
        let mut parts: Vec<String> = blocked_by_others
            .iter()
            .take(NAMED)
            .filter_map(|host| Some((host.node, host.obstacle?)))
            .map(|(node, what)| match what {
                Obstacle::Memory { free, .. } | Obstacle::Vcpus { free, .. } if of_one_kind => {
                    format!("{} has {free}", self.context.node_name(node))
                }
                other => self.describe_obstacle(name, node, other),
            })
            .collect();
        if blocked_by_others.len() > NAMED {
            parts.push(format!("{} more", blocked_by_others.len() - NAMED));
        }
        let rules_only = only(|what| what.code() == Code::Depend);
        let code = if rules_only { Code::Depend } else { Code::Domain };
        CannotStart::new(code, blocker).with(parts.join(", "))
    }

    /// The reason to give when no host that the failover domain allows is available.
    fn no_member_available(self, policy: &Policy, candidates: &[Candidate]) -> CannotStart {
        let legal: Vec<Candidate> =
            candidates.iter().filter(|host| self.context.allows(policy, host.node)).copied().collect();
        let kept: Vec<String> = [NodeMode::Maintenance, NodeMode::Standby]
            .into_iter()
            .map(|mode| (mode, hosts_with_obstacle(&legal, Obstacle::Mode(mode))))
            .filter(|(_, hosts)| !hosts.is_empty())
            .map(|(mode, hosts)| format!("{} in {}", self.context.node_names(&hosts), mode.word()))
            .collect();
        let domain = if legal.len() < candidates.len() { policy.domain.clone() } else { None };
        let wait = CannotStart::new(Code::Domain, StartBlocker::NoMember(domain));
        if kept.is_empty() { wait } else { wait.with(kept.join(", ")) }
    }
}

/// The hosts with this obstacle.
fn hosts_with_obstacle(candidates: &[Candidate], obstacle: Obstacle) -> Vec<NodeId> {
    candidates.iter().filter(|host| host.obstacle == Some(obstacle)).map(|host| host.node).collect()
}
