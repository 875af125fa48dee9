//! Load balancing: chooses the next migration for `belay balance`, `balance="auto"` and the hint in the status.
//!
//! The search is greedy. It goes through the hosts from the most loaded down, and takes the migration with the highest
//! gain (`placement/balance.rs`) that passes two tests:
//!
//! * The target is at least as good for the VM as its current host, by health, failover domain and affinity rules.
//! * The migration does not reduce failover capacity: for no host would its loss leave more services without a host
//!   than it would now.
//!
//! An affinity group moves as a unit. VMs are never swapped.

use super::{Overview, size_of};
use crate::life::Phase;
use crate::placement::{Input, PlacementRequest, Threshold};
use crate::state::State;
use crate::state::membership::record::NodeState;
use crate::state::services::IndexKey;
use belay_config::model::Migration;
use belay_proto::check::FindingKind;
use belay_proto::migration::BalanceMove;
use belay_proto::{NodeId, NodeMode, ServiceName, Size};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// A load, in thousandths.
const HALF_FULL: u64 = 500;

/// The search is abandoned after this many candidates were rejected for reducing failover capacity. It runs in the
/// daemon's main loop, so its cost must be bounded.
const REFUSALS_MAX: usize = 32;

impl State {
    /// The migration that the status suggests. There is none while its host is half empty, because an uneven load then
    /// harms no guest.
    #[must_use]
    pub fn balance_hint(&self) -> Option<BalanceMove> {
        self.next_balance_move(Threshold::UNASKED, &|_| false).filter(|next| next.from_load > HALF_FULL)
    }

    /// Why load balancing is suspended at the moment. It has the lowest priority, and waits until the cluster is
    /// otherwise idle.
    #[must_use]
    pub fn keeps_from_balance(&self) -> Option<String> {
        let Overview { context, membership, services } = self.overview();
        let reasons = [
            (context.locked, "the services are locked"),
            (context.disarmed.is_some(), "the cluster is disarmed"),
            (context.is_shutting_down(), "the cluster shuts down"),
            (context.patch_run().is_some(), "belay patch is at work"),
            (self.victims().next().is_some(), "a host has to be fenced"),
        ];
        let unsettled = membership.iter().find(|(_, node)| match node.node_state {
            _ if node.mode.current == NodeMode::Maintenance => true,
            NodeState::Online => node.mode.current == NodeMode::Active && !node.takes_services(),
            NodeState::Down(_) | NodeState::Left { stopped: true } => false,
            _ => true,
        });
        let of_host = unsettled.map(|(id, node)| {
            let what = if node.mode.current == NodeMode::Maintenance { "is in maintenance" } else { "is not ready" };
            format!("{} {what}", context.node_name(id))
        });
        let open = membership.iter().filter(|(_, node)| node.takes_services());
        let mut busy = open.flat_map(|(id, _)| {
            // Ignore returning services that have a recorded wait, because they may stay blocked forever.
            let returning =
                services.with(IndexKey::AwayFrom(id)).filter(|(_, it)| !it.frozen && it.moves.waits.is_none());
            services.with(IndexKey::Work(id)).chain(returning)
        });
        let of_service = || busy.next().map(|(name, _)| format!("{name} has yet to start, stop or move"));
        // A service that is waiting for capacity would take the capacity that a migration frees.
        let waiting = || services.with(IndexKey::NeedsRoom).next().map(|(name, _)| format!("{name} waits for room"));
        reasons
            .iter()
            .find(|(holds, _)| *holds)
            .map(|(_, why)| (*why).to_owned())
            .or(of_host)
            .or_else(of_service)
            .or_else(waiting)
    }

    /// The loads of the hosts that take VMs, in thousandths.
    #[must_use]
    pub fn loads(&self) -> BTreeMap<NodeId, u64> {
        self.overview().placement_input().map(|input| input.loads().collect()).unwrap_or_default()
    }

    /// The best migration from the most loaded host that has a worthwhile one. VMs for which `stays` is true are
    /// excluded, together with their affinity groups.
    #[must_use]
    pub fn next_balance_move(&self, threshold: Threshold, stays: &dyn Fn(&ServiceName) -> bool) -> Option<BalanceMove> {
        let overview = self.overview();
        let mut input = if self.keeps_from_balance().is_some() { None } else { overview.placement_input() }?;
        let mut hosts: Vec<_> = input.loads().collect();
        hosts.sort_by_key(|(_, load)| Reverse(*load));
        let emptiest = hosts.last()?.1;
        let mut losses = Losses { hosts: hosts.iter().map(|(id, _)| *id).collect(), stranded: BTreeMap::new() };
        let mut refused = Vec::new();
        for (from, _) in hosts.iter().take_while(|(_, load)| threshold.is_between(*load, emptiest)) {
            let groups = overview.services.on(*from).filter_map(|(name, _)| overview.movable_group(name, *from, stays));
            let mut moves: Vec<_> =
                groups.flat_map(|group| overview.moves_of(&group, *from, &mut input, threshold)).collect();
            // The sort is stable, so remaining ties are broken by name.
            moves.sort_by_key(|(it, size)| (Reverse(it.gain), size.memory_mib, it.to_load));
            for (candidate, size) in moves {
                // A VM of the same size was already rejected for this pair of hosts, and this one would hardly do
                // better.
                if refused.contains(&(*from, candidate.to, size)) {
                    continue;
                } else if !losses.would_increase(overview, &input, &candidate) {
                    return Some(candidate);
                } else if refused.len() == REFUSALS_MAX {
                    return None;
                }
                refused.push((*from, candidate.to, size));
            }
        }
        None
    }
}

impl<'a> Overview<'a> {
    /// A VM with its affinity group, if all of them may migrate. Only the first member by name yields the group, so
    /// that each group is considered once.
    fn movable_group(
        self,
        name: &'a ServiceName,
        from: NodeId,
        stays: &dyn Fn(&ServiceName) -> bool,
    ) -> Option<Vec<PlacementRequest<'a>>> {
        let found = &self.membership.get(from)?.check.found;
        let movable = |member: &'a ServiceName| {
            let (record, service) = (self.services.get(member)?, self.context.cluster()?.services.get(member)?);
            let (vm, wanted) = (service.kind.vm()?, self.move_request(member, record, &service.policy));
            let can_migrate = vm.migrate == Migration::Live
                && !record.has_host_device
                && record.unmigratable.is_none()
                && !found.iter().any(|it| it.finding.kind == FindingKind::Migration && it.names(member));
            let is_healthy = record.phase == Phase::Started { owner: from }
                && record.fault().is_none()
                && record.hang().is_none()
                && record.manual_start_host().is_some();
            let is_free = !record.frozen && !record.has_requests() && record.home.is_none() && !record.misplaced;
            let may_balance = vm.balance && wanted.size.memory_mib > 0 && !stays(member);
            (member >= name && can_migrate && is_healthy && is_free && may_balance)
                .then_some(PlacementRequest { group_comes: true, ..wanted })
        };
        let others = self.group(name).filter(|(_, other)| other.phase != Phase::Disabled).map(|(other, _)| other);
        [name].into_iter().chain(others).map(movable).collect()
    }

    /// Bounds on how many services would stay down if host `lost`, which runs `names`, failed.
    ///
    /// The result is a range because the dependants of a stranded service are stopped too. That adds to the count, but
    /// also frees capacity, which may be enough for all but one of the stranded services.
    fn count_stranded(self, input: &Input, lost: NodeId, names: &BTreeSet<&'a ServiceName>) -> RangeInclusive<usize> {
        let stranded = self.stranded(input, lost, names);
        let with_dependants = |name: &&'a ServiceName| self.running_dependants(name).into_iter().chain([*name]);
        let most = stranded.iter().flat_map(with_dependants).collect::<BTreeSet<_>>().len();
        (if most > stranded.len() { 1 } else { most })..=most
    }

    /// The allowed and worthwhile migrations of a group, each with the group's total size.
    fn moves_of(
        self,
        group: &[PlacementRequest<'_>],
        from: NodeId,
        input: &mut Input,
        threshold: Threshold,
    ) -> Vec<(BalanceMove, Size)> {
        let Some((first, others)) = group.split_first() else { return Vec::new() };
        let (size, from_load) =
            (others.iter().map(|it| it.size).fold(first.size, Size::plus), input.load_with(from, None));
        group.iter().for_each(|it| input.remove(it.name, Some(it.policy), it.size, from));
        let gains = input.loads().filter_map(|(to, load)| Some((to, load, input.gain(size, (from, to), threshold)?)));
        let mut targets: Vec<_> = gains.filter(|(to, ..)| !input.splits(first, others, *to)).collect();
        for member in group {
            if !targets.is_empty() {
                let hosts = input.evaluate_hosts(member, &[], &self.penalties(member.name));
                let of = |node| hosts.iter().find(|host| host.node == node);
                targets.retain(|(to, ..)| of(*to).zip(of(from)).is_some_and(|(to, from)| to.is_as_good_as(from)));
            }
        }
        group.iter().for_each(|it| input.add(it.name, Some(it.policy), it.size, from));
        let with = || others.iter().map(|it| it.name.clone()).collect();
        let describe = |(to, to_load, gain)| BalanceMove {
            vm: first.name.clone(),
            with: with(),
            from,
            to,
            from_load,
            to_load,
            gain,
        };
        targets.into_iter().map(|target| (describe(target), size)).collect()
    }
}

/// The N+1 check for balancing: compares the effect of losing each host before and after a migration.
struct Losses {
    /// The hosts to check. The one that caused the last rejection is moved to the front, because it will probably cause
    /// the next one too.
    hosts: Vec<NodeId>,
    /// A cache of how many services the loss of each host would strand without the migration.
    stranded: BTreeMap<NodeId, usize>,
}

impl Losses {
    /// Whether the migration would increase the number of services that the loss of some host leaves stranded.
    fn would_increase(&mut self, overview: Overview<'_>, before: &Input, migration: &BalanceMove) -> bool {
        let (mut after, moved) = (before.clone(), BTreeSet::from_iter(migration.with.iter().chain([&migration.vm])));
        for (name, record) in moved.iter().filter_map(|name| Some((*name, overview.services.get(name)?))) {
            let policy = overview.context.policy(name);
            overview.take_out(&mut after, name);
            after.add(name, policy, size_of(policy, record), migration.to);
        }
        let worse = self.hosts.iter().position(|lost| {
            let now: BTreeSet<_> =
                overview.services.on(*lost).filter(|(_, it)| !it.frozen).map(|(name, _)| name).collect();
            let then = if *lost == migration.to { &now | &moved } else { &now - &moved };
            let count = *overview.count_stranded(&after, *lost, &then).end();
            count > 0
                && count
                    > *self
                        .stranded
                        .entry(*lost)
                        .or_insert_with(|| *overview.count_stranded(before, *lost, &now).start())
        });
        worse.inspect(|at| self.hosts.swap(0, *at)).is_some()
    }
}
