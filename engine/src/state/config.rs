//! Applies a new `cluster.conf`: checks that it can safely take effect, and then adds, changes or removes services and
//! hosts.

use super::definitions::check;
use super::fencing::proof::FencedProof;
use super::fencing::silence::{Claim, NoSignOfLife};
use super::journal::{event, node_event};
use super::membership::record::{NodeRecord, NodeState};
use crate::placement::domain_of;

use super::{State, renamed, resource_groups};

use crate::overview::Overview;
use crate::reason::RoutineEvent;
use belay_config::Validated;
use belay_config::model::Node;
use belay_proto::history::EventName;
use belay_proto::{Code, DefinitionText, Index, NodeId, Protocol, ReplayRule, RequestId, ServiceName};
use std::collections::BTreeMap;

/// The definitions of VMs that come with a configuration.
type NewDefinitions = BTreeMap<ServiceName, DefinitionText>;

impl State {
    /// The text of the active configuration, and the index of the entry that activated it.
    #[must_use]
    pub fn config_in_force(&self) -> (&str, Index) {
        (&self.context.config_text, self.context.configured)
    }

    /// Activates the configuration from a host's file, if it is valid and newer than the active one.
    pub(super) fn apply_config(&mut self, text: &str, from: NodeId) {
        if self.context.config_text == text {
            return;
        }
        if let Err(why) = self.take_config(text, &NewDefinitions::new()) {
            let text = format!("the configuration from {} was ignored: {why}", self.context.node_name(from));
            self.context.note(event(EventName::ConfigIgnored, text), None);
        }
    }

    /// Applies an administrator's change. This is a compare-and-swap: it fails unless `replaces` is still the active
    /// version.
    pub(super) fn change_config(
        &mut self,
        id: &RequestId,
        (via, by): (NodeId, &str),
        (text, definitions): (&str, &NewDefinitions),
        replaces: u64,
    ) {
        let present = self.context.config().map_or(0, |config| config.version);
        if present != replaces {
            let text = format!(
                "another administrator was faster: version {present} is in force, and this change was made for version {replaces}. \
                 See what changed: belay config diff {replaces} {present}"
            );
            return self.answer(id, Code::Again, text);
        }
        let renames = self.renames(definitions);
        if let Some(why) = renames.iter().find_map(|rename| rename.refusal()) {
            return self.answer(id, Code::Invalid, why);
        }
        match self.take_config(text, definitions) {
            Ok(version) => {
                renames.into_iter().for_each(|rename| self.finish_rename(by, rename));
                for (vm, text) in definitions {
                    self.edit_definitions().set_definition(vm, text, by);
                    if self.context.has(ReplayRule::LocalStateFollows) {
                        // Record the host whose libvirt had the VM until now, because its snapshots and TPM state are
                        // there.
                        let runs_it =
                            |node: &NodeRecord| node.unmanaged.domains.values().any(|it| it.name == vm.name());
                        let host = self.membership.iter().find(|(_, node)| runs_it(node)).map_or(via, |(id, _)| id);
                        self.services.was_defined_on(vm, host);
                    }
                }
                let words = format!("{by} changed the configuration");
                self.context.note(event(EventName::ConfigChanged, words), None);
                self.answer(id, Code::Success, format!("version {version} is in force"));
            }
            Err(why) => self.answer(id, Code::Invalid, why),
        }
    }

    /// Validates a configuration against the current state and activates it. Returns its version, or why it was
    /// refused.
    pub(super) fn take_config(&mut self, text: &str, definitions: &NewDefinitions) -> Result<u64, String> {
        let reading = belay_config::read_for(self.context.protocol, "cluster.conf", text);
        let refusal = reading.refusal().unwrap_or_default();
        let config = reading.cluster.ok_or(refusal)?;
        if !self.context.knows(reading.protocol) {
            return Err(for_newer_members(&config));
        }
        let version = config.version;
        if let Some(present) = self.context.config() {
            if let Some(FileRefusal { problem, detail }) = contradiction(present, &config) {
                return Err(format!("{problem}; {detail}"));
            }
            if version <= present.version {
                return Err(format!(
                    "its config_version is {version}, and version {} is in force: raise config_version",
                    present.version
                ));
            }
            let why = strands_services(self.overview(), &config)
                .or_else(|| resource_groups::refusal(self.overview(), &config));
            let why = why.or_else(|| self.removal_refusal(&config));
            let why = why.or_else(|| self.overview().vote_refusal(present, &config));
            if let Some(why) = why.or_else(|| costs_quorum(self.overview(), present, &config)) {
                return Err(why);
            }
        }
        if let Some(why) = self.breaks_fencing(&config) {
            return Err(why);
        }
        if let Some(why) = renamed::refusal(self.overview(), &config, definitions) {
            return Err(why);
        }
        for (vm, text) in definitions {
            check(&config, vm, text).map_err(|(_, reason)| format!("{vm}: {reason}"))?;
        }
        self.configure(text, config);
        self.note_request();
        Ok(version)
    }

    fn configure(&mut self, text: &str, config: Validated) {
        let services: Vec<(ServiceName, bool)> =
            config.services.iter().map(|(name, service)| (name.clone(), service.policy.autostart)).collect();
        let nodes: Vec<NodeId> = config.nodes.keys().copied().collect();
        let note = RoutineEvent::ConfigActive { cluster: config.name.clone(), version: config.version };
        let switch_ons = self.fencing.pending_switch_ons(&self.context);
        let old = self.context.config().cloned();
        let quorum = old.as_ref().map_or(0, |old| old.quorum());
        self.review_fence_devices(&config);
        let had_two_node = self.context.two_node();
        self.context.configure(text, config);
        self.context.leaves_two_node |= had_two_node && self.context.tie_breaker().is_some();
        self.services.rebuild_index(&self.context);
        self.context.configured = self.context.index;
        self.context.note(event(EventName::ConfigInForce, note), None);
        nodes.iter().for_each(|node| self.membership.add(&self.context, *node));
        // The fence devices may have changed, so the results of their checks are stale.
        nodes.iter().for_each(|node| self.membership.note_devices(*node, None));
        self.drop_removed(&nodes);
        if let Some(config) = self.context.cluster() {
            self.definitions.drop_unused(config, self.context.has(ReplayRule::VmsComeBackAsTheyWere));
            self.local_state.drop_unused(config);
            self.membership.retain_failed_starts(|vm| config.services.contains_key(vm));
        }
        if services.iter().any(|(name, _)| !self.services.contains_key(name)) {
            self.membership.request_inventories(self.term);
        }
        for (name, autostart) in services {
            self.services.add(&mut self.context, &mut self.membership, name, autostart);
        }
        resource_groups::review_claims(self, old.as_deref().map(std::ops::Deref::deref));
        self.membership.review_ready(&self.context);
        self.checks.begin(&self.context);
        // The hypervisor of any VM may have changed.
        self.services.refresh_all_on_hosts();
        self.fencing.look_for_methods();
        self.review_protocol();
        self.corosync.configure(&self.context, &self.membership, quorum);
        self.review_corosync();
        self.fencing.review_switch_ons(&mut self.context, &switch_ons);
        self.find_victims(true);
        self.recheck_placement_rules();
        self.membership.recompute_unmanaged_size(&self.context);
        self.context.postpone_balance();
        if let Some(old) = old
            && self.context.has(ReplayRule::DomainsActWhenSet)
        {
            self.follow_new_domains(&old);
        }
    }

    /// Schedules a failback for each VM whose failover domain has changed and now prefers another host. Resource groups
    /// stay where they are, because moving one would mean an outage.
    fn follow_new_domains(&mut self, old: &Validated) {
        let (overview, Some(new)) = (self.overview(), self.context.cluster()) else { return };
        let has_changed = |name: &ServiceName| {
            let policies = old.policy(name).zip(new.policy(name));
            policies.is_some_and(|(before, now)| domain_of(old, before) != domain_of(new, now))
        };
        let vms = self
            .services
            .iter()
            .filter(|(name, record)| !name.is_resource_group() && !record.frozen && has_changed(name));
        let better = vms.filter_map(|(name, record)| {
            let at = record.destination()?;
            Some((name.clone(), new.nodes.keys().copied().filter(|to| overview.is_better(name, at, *to)).collect()))
        });
        for (name, hosts) in better.collect::<Vec<_>>() {
            self.services.note_better_hosts(&name, hosts);
        }
    }

    /// Has the plans check all running services against the placement rules, which may have changed.
    fn recheck_placement_rules(&mut self) {
        let has_rules = |config: &belay_config::model::Cluster| {
            !config.placement.affinities.is_empty() || config.failover_domains.values().any(|domain| domain.restricted)
        };
        if self.context.cluster().is_some_and(has_rules) {
            self.services.rules_changed();
        }
    }

    /// Drops removed services and hosts. A removed VM keeps running, as in the Red Hat Cluster Suite.
    fn drop_removed(&mut self, nodes: &[NodeId]) {
        let is_removed = |name: &&ServiceName| self.context.policy(name).is_none();
        let removed: Vec<ServiceName> = self.services.keys().filter(is_removed).cloned().collect();
        for name in removed {
            for id in self.services.drop_removed(&mut self.context, &mut self.membership, &name) {
                self.answer(&id, Code::NoService, format!("{name} was removed from the configuration"));
            }
        }
        self.release_from_removed_hosts(nodes);
        self.membership.drop_removed(|id| nodes.contains(&id));
        self.fencing.drop_removed(|id| nodes.contains(&id), &self.membership);
        if self.context.has(ReplayRule::RemovalsAreChecked) {
            self.stop_asking_down_hosts();
        }
    }

    /// Treats the removal of a lost host as the administrator's confirmation that it is off for good. Its fence devices
    /// are removed with it, so its services would otherwise wait forever.
    fn release_from_removed_hosts(&mut self, nodes: &[NodeId]) {
        let removed = self.membership.iter().filter(|(id, _)| !nodes.contains(id));
        let lost = removed.filter(|(_, record)| record.node_state == NodeState::Lost { host_alive: false });
        for node in lost.map(|(id, _)| id).collect::<Vec<_>>() {
            let Some(silence) = NoSignOfLife::of(&self.context, &self.membership, node, Claim::Off) else { continue };
            let text = format!("node {node} was removed from the configuration while it was lost, so it counts as off");
            let event = self.context.note(node_event(EventName::LostHostRemoved, node, text), None);
            if let Some(proof) =
                self.membership.node_state(node).and_then(|lost| FencedProof::removed(silence, lost, event))
            {
                self.mark_down(node, &proof);
            }
        }
    }
}

/// Why a configuration file cannot take effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileRefusal {
    /// What is wrong with the file.
    pub problem: String,
    /// The first error, or what to do.
    pub detail: String,
}

/// Refuses a configuration that renames the cluster or renumbers a host. After its next restart, a daemon would look
/// for its cluster or its own entries under the new name or id, and not find them.
pub(crate) fn contradiction(in_force: &Validated, file: &Validated) -> Option<FileRefusal> {
    if file.name != in_force.name {
        return Some(FileRefusal {
            problem: format!("cluster.conf names the cluster '{}', but this is '{}'", file.name, in_force.name),
            detail: "to rename a cluster, stop belayd on all hosts and move their /var/lib/belay away".to_owned(),
        });
    }
    let renumbered = |id| {
        let old: &Node = in_force.nodes.get(id)?;
        let new = file.nodes.values().find(|new| new.name == old.name)?;
        (new.id != old.id).then_some((old, new.id))
    };
    let (node, id) = in_force.nodes.keys().find_map(renumbered)?;
    Some(FileRefusal {
        problem: format!("cluster.conf gives {} the nodeid {id}, but it has {}", node.name, node.id),
        detail: "a host keeps its number; to change it, remove the host first and add it again".to_owned(),
    })
}

/// The refusal of a configuration that members with an older Belay cannot read. All members must refuse it alike.
fn for_newer_members(config: &Validated) -> String {
    let new = |name: &&ServiceName| !Protocol::FIRST.carries(*name);
    let what = config.services.keys().find(new).map_or("this configuration", ServiceName::as_str);
    format!("Belay is older on some hosts, and cannot read {what}: upgrade it there first")
}

/// Refuses the removal of a host that still has services, because they could then never start elsewhere. Lost hosts are
/// exempt, since their removal counts as proof that they are off.
fn strands_services(overview: Overview<'_>, config: &Validated) -> Option<String> {
    let lost = |record: &NodeRecord| matches!(record.node_state, NodeState::Lost { .. });
    let removed = overview.membership.iter().filter(|(id, record)| !config.nodes.contains_key(id) && !lost(record));
    removed.into_iter().find_map(|(id, record)| {
        let mut services =
            overview.services.on(id).map(|(name, _)| name).filter(|name| config.services.contains_key(*name));
        let (service, name) = (services.next()?, overview.context.node_name(id));
        let start = if record.in_view() { "" } else { "start belayd there, and " };
        Some(format!(
            "{service} is on {name}, which this removes: first {start}move its VMs away with belay standby {name}"
        ))
    })
}

/// Refuses a change of votes that would leave the online hosts without quorum. Corosync applies the new votes as soon
/// as the configuration takes effect.
fn costs_quorum(overview: Overview<'_>, present: &Validated, config: &Validated) -> Option<String> {
    let votes = |config: &Validated| config.nodes.values().map(|node| (node.id, node.votes)).collect::<Vec<_>>();
    let same = votes(present) == votes(config) && present.quorum() == config.quorum();
    let online: u32 =
        config.nodes.values().filter(|node| overview.membership.is_present(node.id)).map(|node| node.votes).sum();
    (!same && online < config.quorum()).then(|| {
        format!(
            "it would cost the quorum: the online hosts have {online} votes, and {} are needed; first start the other hosts, or \
             add one host at a time",
            config.quorum()
        )
    })
}
