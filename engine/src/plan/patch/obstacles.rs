//! The conditions that keep a rolling update from taking its next step. Each function returns the reason as text for
//! the administrator.

use super::HostUpdate;
use crate::overview::{Leaves, Overview};
use crate::state::State;
use crate::state::checks::threatens_failover;
use crate::state::membership::record::NodeState;
use belay_proto::check::{FindingKind, Found};
use belay_proto::patch::PatchStep;
use belay_proto::text::several;
use belay_proto::{NodeId, NodeMode, ReplayRule};

impl State {
    /// Why the other hosts could not do without this one now: they would lack quorum, or capacity for its services.
    /// Services that are pinned to the host are not counted.
    #[must_use]
    pub fn drain_blocker(&self, host: NodeId) -> Option<String> {
        let overview = self.overview();
        let input = overview.placement_input()?;
        let movable =
            overview.services.on(host).map(|(name, _)| name).filter(|name| overview.pinned(name, &input).is_none());
        let movable = movable.collect();
        let places = overview.place_elsewhere(&input, host, &movable, Leaves::ByMigration).into_iter();
        let names: Vec<String> = places.filter(|(_, place)| place.is_err()).map(|(name, _)| name.to_string()).collect();
        let room = || (!names.is_empty()).then(|| format!("the other hosts have no room for {}", several(&names)));
        self.lack_of_quorum(host).or_else(room)
    }

    fn lack_of_quorum(&self, host: NodeId) -> Option<String> {
        let has_no_device = self.quorum_device().is_some_and(|device| !device.votes);
        (has_no_device || self.is_needed_for_quorum(host))
            .then(|| "the other hosts have no quorum without it".to_owned())
    }
}

impl HostUpdate<'_> {
    /// The hosts that must be online for the run to proceed.
    ///
    /// An administrator can exempt an absent host by skipping it or, if it is not part of the run, by putting it into
    /// maintenance.
    pub(super) fn required_hosts(self) -> impl Iterator<Item = NodeId> {
        let Overview { context, membership, .. } = self.state.overview();
        let hosts = membership.iter().filter(move |(id, node)| {
            let is_wanted = node.mode.current == NodeMode::Active || self.run.options.hosts.contains(id);
            context.host(*id).is_some() && (node.takes_services() || is_wanted && !self.run.skipped.contains(id))
        });
        hosts.map(|(id, _)| id)
    }

    /// Whether the host's boot id has changed since the current step began.
    pub(super) fn has_rebooted(self, host: NodeId) -> bool {
        let boot = self.state.node(host).and_then(|node| node.boot.as_ref());
        self.run.boots.get(&host).is_some_and(|before| Some(before) != boot)
    }

    /// An unexpected event that must pause the run, such as the loss or reboot of a host. A restart of a daemon is not
    /// such an event.
    pub(super) fn unexpected_event(self) -> Option<String> {
        let (Overview { context, membership, .. }, step) = (self.state.overview(), self.run.step);
        let is_lost = |id: &NodeId| {
            let is_gone =
                matches!(membership.node_state(*id), Some(NodeState::Lost { host_alive: false } | NodeState::Down(_)));
            let is_expected = *id == self.host && step == PatchStep::Reboot;
            self.run.boots.contains_key(id) && !is_expected && (is_gone || self.has_rebooted(*id))
        };
        if context.host(self.host).is_none() {
            Some("the host was removed from the configuration".to_owned())
        } else if self.run.choice.is_some() {
            None
        } else if context.shutdown.is_some()
            || context.is_shutting_down() && context.hosts_shut_down != [self.host].into()
        {
            // `is_shutting_down` alone is not enough. In a two-host cluster, it is briefly true if the patched host
            // reboots while the other host's daemon restarts, which is no cluster shutdown.
            Some("the cluster shuts down".to_owned())
        } else if (PatchStep::Empty..=PatchStep::Check).contains(&step)
            && !self.run.is_given_back
            && self.node()?.mode.current == NodeMode::Active
        {
            Some("an administrator has ended its maintenance".to_owned())
        } else {
            self.required_hosts().find(is_lost).map(|id| format!("{} was lost, or has rebooted", context.node_name(id)))
        }
    }

    pub(super) fn offline_reason(self, host: NodeId) -> Option<String> {
        let is_online = self.state.overview().membership.is_online(host);
        (!is_online).then(|| format!("{} is not online", self.state.node_name(host)))
    }

    /// Describes the first required host that is offline, or whose hypervisor, storage or store is not working.
    pub(super) fn any_unready(self) -> Option<String> {
        self.required_hosts().find_map(|id| {
            let node = self.state.node(id)?;
            let what = if !node.has_reported() || node.hypervisor_error().is_some() {
                Some("has a hypervisor that has not answered")
            } else if !node.storage.is_open() || !node.hanging_storage.services.is_empty() {
                Some("cannot use its storage")
            } else {
                node.store_trouble.as_ref().map(|_| "cannot write its store")
            };
            self.offline_reason(id).or_else(|| Some(format!("{} {}", self.state.node_name(id), what?)))
        })
    }

    /// Why the cluster cannot spare the host.
    pub(super) fn cannot_spare_reason(self) -> Option<String> {
        let context = self.state.overview().context;
        let is_off = context.locked || context.disarmed.is_some();
        let switch = is_off.then(|| "the cluster is locked or disarmed".to_owned());
        switch.or_else(|| self.any_unready()).or_else(|| self.state.lack_of_quorum(self.host))
    }

    /// Why the host cannot be drained now: a migration is in progress, a VM cannot leave, or the other hosts lack
    /// capacity.
    pub(super) fn capacity_blocker(self) -> Option<String> {
        if let Some((name, _)) = self.migrating().next() {
            return Some(format!("{name} migrates"));
        }
        let blocker = self.state.patch_blockers(self.host, self.run.options.restart_vms).into_iter().next();
        blocker.or_else(|| self.state.drain_blocker(self.host)).or_else(|| self.lack_of_replicas())
    }

    /// Why the host must not be updated or rebooted now.
    pub(super) fn in_use_reason(self) -> Option<String> {
        let overview = self.state.overview();
        let left =
            || Some(overview.remaining_on(self.host)).filter(|left| left.count() > 0).map(|left| left.describe());

        self.cannot_spare_reason().or_else(left).or_else(|| self.state.overview().left_alone_on(self.host).next())
    }

    pub(super) fn checks_pending(self) -> Option<String> {
        self.state.checks().order(self.state.overview().membership, self.host).map(|_| "its checks run".to_owned())
    }

    /// A finding of `belay doctor` on the host that was not there before the update. Only kinds for which `counts` is
    /// true are considered.
    pub(super) fn new_finding(self, counts: fn(FindingKind) -> bool) -> Option<String> {
        let baseline = self.run.baseline_findings.get(&self.host).map_or(&[][..], Vec::as_slice);
        let (now, by_kind) =
            (&self.node()?.check.found, self.state.overview().context.has(ReplayRule::FindingsAreComparedByKind));
        let is_known = |new: &Found| is_among(new, baseline) || by_kind && is_reworded(new, now, baseline);
        let new = now.iter().find(|found| counts(found.finding.kind) && !is_known(found))?;
        let names = [new.vms.as_slice(), &new.services].concat();
        let about = if names.is_empty() { String::new() } else { format!(" for {}", several(&names)) };
        Some(format!("belay doctor finds something new there{about}: {}", new.finding.text))
    }

    /// A failure that suggests a bad update: since the VMs returned to the host, one of them has crashed or hangs, or
    /// the host has become unhealthy.
    pub(super) fn post_update_failure(self) -> Option<String> {
        let of_vm = self.state.services().find_map(|(name, record)| {
            let is_here = record.phase.owner() == Some(self.host);
            let has_crashed = record.guest.crashes.is_some_and(|crashes| crashes.last >= self.run.watch_since);
            if has_crashed && (is_here || record.last_owner == Some(self.host)) {
                return Some(format!("{name} has crashed since the update"));
            }
            (is_here && record.hang().is_some()).then(|| format!("{name} hangs there"))
        });
        of_vm.or_else(|| {
            let problem = self.node()?.health.problems().find(|it| it.drives_away())?;
            Some(format!("it is no good for guests: {}", problem.text))
        })
    }
}

/// Whether `old` has the same kind as `new`, and names all of its VMs and services.
fn has_same_subject(new: &Found, old: &Found) -> bool {
    let within = |new: &[String], old: &[String]| new.iter().all(|name| old.contains(name));
    old.finding.kind == new.finding.kind && within(&new.vms, &old.vms) && within(&new.services, &old.services)
}

fn is_among(new: &Found, baseline: &[Found]) -> bool {
    baseline.iter().any(|old| old.finding == new.finding && has_same_subject(new, old))
}

/// Whether a finding may be an old one in the words of a newer Belay: its subject has no more findings than before.
///
/// A finding that threatens a failover never counts as reworded. The check of the watchdog, for example, has one finding
/// at most, which an update can turn from a remark into the loss of the device.
fn is_reworded(new: &Found, now: &[Found], baseline: &[Found]) -> bool {
    let count = |all: &[Found]| all.iter().filter(|other| has_same_subject(new, other)).count();
    !threatens_failover(new.finding.kind) && count(now) <= count(baseline)
}

#[cfg(test)]
mod tests {
    use super::*;
    use belay_proto::check::Finding;

    #[test]
    fn other_words_are_no_new_finding_but_another_kind_vm_or_count_is() {
        let found = |kind, text, vm: &str| Found::new(Finding::new(kind, text), vec![vm.to_owned()]);
        let baseline = [found(FindingKind::Network, "no br0", "a")];
        let is_new = |now: &[Found]| now.iter().any(|it| !is_among(it, &baseline) && !is_reworded(it, now, &baseline));
        assert!(!is_new(&[found(FindingKind::Network, "br0 is missing", "a")]));
        assert!(is_new(&[found(FindingKind::Storage, "no br0", "a")]));
        assert!(is_new(&[found(FindingKind::Network, "no br0", "b")]));
        assert!(is_new(&[baseline[0].clone(), found(FindingKind::Network, "no br1", "a")]));
        let [old, new] = ["it is emulated", "it has none"].map(|text| [found(FindingKind::Watchdog, text, "a")]);
        assert!(!is_reworded(&new[0], &new, &old));
    }
}
