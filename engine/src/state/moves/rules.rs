//! Running services against the required rules: restricted failover domains, services that must run together, and
//! services that must run apart.
//!
//! Placement keeps these rules, but a new configuration or an administrator with virsh can break them. Belay then
//! migrates the service, or says in an alarm why it cannot.
//!
//! Services that must run together form a group. When one of them migrates, the others on its host follow it.

use super::{MoveReason, WantedMove};
use crate::life::Phase;
use crate::placement::{Input, Wanted, best};
use crate::state::State;
use crate::state::overview::Overview;
use crate::state::services::managed::ManagedService;
use crate::state::services::record::{MoveWait, ServiceRecord};
use belay_config::model::{Affinity, Policy};
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::{NodeId, ServiceName};
use std::collections::{BTreeMap, BTreeSet};

impl ServiceRecord {
    /// The host that runs it, or will run it after its migration.
    pub(super) fn destination(&self) -> Option<NodeId> {
        match self.phase {
            Phase::Migrating { to, .. } => Some(to),
            _ => self.phase.owner(),
        }
    }
}

impl State {
    /// Looks at all running services again, since the rules may have changed.
    pub(in crate::state) fn doubt_all_places(&mut self) {
        let has_rules = |config: &belay_config::model::Cluster| {
            !config.placement.affinities.is_empty() || config.failover_domains.values().any(|domain| domain.restricted)
        };
        if self.context.cluster().is_some_and(has_rules) {
            self.services.change_each(|record| record.misplaced = record.phase.owner().is_some());
        }
    }

    /// Decides which services follow the rest of their group, and forgets those that are where they may be.
    pub(super) fn review_rules(&mut self) {
        let overview = self.overview();
        let mut follow: BTreeMap<ServiceName, Option<NodeId>> = BTreeMap::new();
        for (name, record) in overview.services.under_review() {
            if let Phase::Migrating { from, to, .. } = record.phase {
                let others = overview.group(name).filter(|(_, other)| other.phase == Phase::Started { owner: from });
                follow.extend(others.map(|(other, _)| (other.clone(), Some(to))));
            }
        }
        for (name, record) in overview.services.under_review().filter(|(_, record)| record.needs_host()) {
            let Some(to) = record.search.meets_at else { continue };
            let elsewhere = |phase: &Phase| matches!(phase, Phase::Started { owner } if *owner != to);
            let others = overview.group(name).filter(|(_, other)| elsewhere(&other.phase));
            follow.extend(others.map(|(other, _)| (other.clone(), Some(to))));
        }
        for (name, record) in overview.services.under_review() {
            if (record.misplaced || record.moves.follows.is_some()) && !follow.contains_key(name) {
                follow.insert(name.clone(), overview.meeting_place(name, record));
            }
        }
        for (name, to) in follow {
            self.services.change(&name, |record| {
                record.misplaced |= to.is_some() || record.moves.follows.is_some();
                record.moves.follows = to;
            });
        }
        let overview = self.overview();
        let kept = |(name, record): &(&ServiceName, &ServiceRecord)| {
            let is_idle = matches!(record.phase, Phase::Disabled | Phase::Stopped { .. });
            record.misplaced && (is_idle || overview.broken_by(name, record).is_none())
        };
        let right: Vec<ServiceName> = overview.services.under_review().filter(kept).map(|(n, _)| n.clone()).collect();
        for name in right {
            self.services.change(&name, |record| record.misplaced = false);
        }
    }
}

impl<'a> Overview<'a> {
    /// The other services that must run on the same host as this one.
    fn group(self, name: &'a ServiceName) -> impl Iterator<Item = (&'a ServiceName, &'a ServiceRecord)> {
        let rules = self.context.rules();
        let members = rules.of_service(name).group.into_iter().flat_map(|group| rules.members(group));
        members.filter(move |other| *other != name).filter_map(|other| Some((other, self.services.get(other)?)))
    }

    /// The host to which the others of a group go when this service could not start where they run: one that has room for all of
    /// them, and where it has not failed. The service must not be counted in the input.
    pub(in crate::state) fn place_for_group<'r>(
        self,
        name: &'r ServiceName,
        record: &'r ServiceRecord,
        input: &Input,
        failed_on: &'r BTreeSet<NodeId>,
    ) -> Option<NodeId>
    where
        'a: 'r,
    {
        let others: Vec<_> = self.group(name).filter(|(_, other)| other.phase.owner().is_some()).collect();
        let moves = |(other, record): &(&ServiceName, &ServiceRecord)| {
            let here = matches!(record.phase, Phase::Started { owner } if failed_on.contains(&owner));
            here && !record.frozen && self.context.abilities(other).migrates
        };
        if others.is_empty() || !others.iter().all(moves) {
            return None;
        }
        let mut input = input.clone();
        for (other, record) in &others {
            record.remove_from(&mut input, other, self.context.policy(other));
        }
        let wanted = |(other, record): (&'r ServiceName, &'r ServiceRecord)| {
            Some(record.wanted(other, self.context.policy(other)?))
        };
        let companions: Vec<Wanted<'r>> = others.into_iter().filter_map(wanted).collect();
        let first = Wanted { tried: failed_on, ..record.wanted(name, self.context.policy(name)?) };
        let mut weighed = input.weigh(&first, &companions, &self.unfit_hosts(name));
        weighed.retain(|host| !input.splits(&first, &companions, host.node));
        best(&weighed)
    }

    /// The host to which a running service of a divided group must go: where another of the group is on its way to, or
    /// where most of them run, if all of them may run there. `None` if it need not go.
    fn meeting_place(self, name: &'a ServiceName, record: &ServiceRecord) -> Option<NodeId> {
        let Phase::Started { owner } = record.phase else { return None };
        let others: Vec<_> = self.group(name).filter_map(|(n, other)| Some((n, other.destination()?))).collect();
        if others.iter().all(|(_, at)| *at == owner) {
            return None;
        }
        if let Some(to) = record.moves.follows.filter(|to| others.iter().any(|(_, at)| at == to)) {
            return Some(to);
        }
        let everyone = || others.iter().map(|(other, at)| (*other, *at)).chain([(name, owner)]);
        let fits_all = |host: NodeId| {
            let allowed = |other| self.context.policy(other).is_none_or(|policy| self.context.allows(policy, host));
            self.membership.takes_services(host) && everyone().all(|(other, _)| allowed(other))
        };
        let mut count: BTreeMap<NodeId, usize> = BTreeMap::new();
        everyone().for_each(|(_, at)| *count.entry(at).or_default() += 1);
        let possible = count.into_iter().filter(|(host, _)| fits_all(*host));
        let best = possible.max_by_key(|(host, count)| (*count, std::cmp::Reverse(*host)));
        best.map(|(host, _)| host).filter(|host| *host != owner)
    }

    /// The required rule that a running service breaks where it is, in words.
    pub(in crate::state) fn broken_by(self, name: &ServiceName, record: &ServiceRecord) -> Option<String> {
        let at = record.destination()?;
        let (config, policy) = (self.context.cluster()?, self.context.policy(name)?);
        if !self.context.allows(policy, at) {
            let domain = policy.domain.as_deref().unwrap_or_default();
            return Some(format!("its restricted failover domain {domain}"));
        }
        let broken = |rule: &&Affinity| {
            let others = rule.vms.iter().filter(|other| *other != name);
            let mut hosts = others.filter_map(|other| self.services.get(other)?.destination());
            rule.required && rule.vms.contains(name) && hosts.any(|other| (other == at) != rule.together)
        };
        config.placement.affinities.iter().find(broken).map(|rule| format!("rule {}", rule.name))
    }

    /// The migration that a misplaced service needs, if Belay may begin it now.
    pub(super) fn move_for_rules(self, name: &ServiceName, record: &ServiceRecord) -> Option<WantedMove> {
        let Phase::Started { owner: from } = record.phase else { return None };
        let to = record.moves.follows;
        let wanted = to.is_some() || record.misplaced && !self.context.locked && self.context.disarmed.is_none();
        let why = if to.is_some() { MoveReason::Follow } else { MoveReason::Rule };
        let priority = self.context.policy(name).map_or(0, |policy| policy.priority);
        wanted.then(|| WantedMove { why, priority, service: name.clone(), from, to, cause: None })
    }

    /// What a running service needs on another host, together with the services of its group that follow it there.
    pub(in crate::state) fn wanted_with_group<'r>(
        self,
        name: &'r ServiceName,
        record: &'r ServiceRecord,
        policy: &'r Policy,
        from: NodeId,
    ) -> (Wanted<'r>, Vec<Wanted<'r>>)
    where
        'a: 'r,
    {
        let wanted = record.wanted(name, policy);
        if record.moves.follows.is_some() {
            return (Wanted { group_comes: true, ..wanted }, Vec::new());
        }
        let others: Vec<_> = self.group(name).filter(|(_, other)| other.phase.hosts() != [None, None]).collect();
        let comes = |(other, record): &(&ServiceName, &ServiceRecord)| {
            let runs_here = record.phase == Phase::Started { owner: from } && record.extra_copies.is_empty();
            runs_here && !record.frozen && self.context.abilities(other).migrates
        };
        if others.is_empty() || !others.iter().all(comes) {
            return (wanted, Vec::new());
        }
        let companion = |(other, record): (&'r ServiceName, &'r ServiceRecord)| {
            Some(Wanted { group_comes: true, ..record.wanted(other, self.context.policy(other)?) })
        };
        (Wanted { group_comes: true, ..wanted }, others.into_iter().filter_map(companion).collect())
    }

    /// Running services that break a required rule and cannot be migrated.
    pub(in crate::state) fn rule_alarms(self) -> impl Iterator<Item = Alarm> {
        let misplaced = self.services.under_review().filter(|(_, record)| record.misplaced);
        misplaced.filter_map(move |(name, record)| {
            let Phase::Started { owner } = record.phase else { return None };
            let why = match &record.moves.waits {
                _ if record.frozen => "it is frozen",
                _ if self.context.locked => "the cluster is locked",
                Some(MoveWait::Blocked(reason)) => reason,
                _ => return None,
            };
            let (rule, host) = (self.broken_by(name, record)?, self.context.node_name(owner));
            let text = format!("{name} runs on {host} against {rule}, and stays: {why}");
            Some(AlarmKind::VmBreaksRule.alarm(text).on([host]).of([name]))
        })
    }
}

impl ManagedService<'_> {
    /// Whether the service still breaks a rule after the migrations that began before its own.
    pub(super) fn is_misplaced(&self) -> bool {
        self.overview().broken_by(self.name, self.record).is_some()
    }
}
