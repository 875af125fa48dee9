//! The context that every part of the state uses: the current entry's index and time, the active configuration, the
//! cluster-wide switches, and the journal to which events are written.

use super::journal::{Journal, RecordedEvent};
use super::patch::PatchRun;
use super::shutdown::Shutdown;
use super::wall_clock::WallClockOffset;
use super::witness::Witnesses;
use crate::mutant::{self, Mutant};
use crate::placement::{RuleIndex, permits};
use belay_config::Validated;
use belay_config::model::{Balance, Cluster, Node, Placement, Policy};
use belay_proto::control::Disarmed;
use belay_proto::history::EventId;
use belay_proto::protocol::Gate;
use belay_proto::{Index, NodeId, Protocol, ReplayRule, ServiceName, Span, Term, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Automatic load balancing waits this long after a change to the hosts or the configuration.
const CALM_BEFORE_BALANCE: Span = Span::seconds(1800);

/// See the module's description.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Context {
    /// The active protocol. A snapshot stores it separately, ahead of the state.
    #[serde(skip)]
    pub(crate) protocol: Protocol,
    /// The number of applied entries.
    pub(crate) index: Index,
    /// The latest time that any entry carried.
    pub(crate) time: Timestamp,
    pub(crate) config_text: String,
    /// The index of the entry that activated the configuration.
    pub(crate) configured: Index,
    #[serde(skip)]
    config: Option<Arc<Validated>>,
    /// The configuration's rules between services, in a form that placement can look up.
    #[serde(skip)]
    rules: Arc<RuleIndex>,
    /// An administrator has locked the services (`clusvcadm -l`), so Belay only restarts them in place (`switches.rs`).
    pub(crate) locked: bool,
    /// Set while the cluster is disarmed, when Belay neither fences hosts nor recovers the services of lost ones.
    pub(crate) disarmed: Option<Disarmed>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) shutdown: Option<Shutdown>,
    /// The hosts that are shutting down, or have done so and not returned.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) hosts_shut_down: BTreeSet<NodeId>,
    /// Hosts are shutting down one after another and too few will remain, which is treated as a cluster shutdown.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) hosts_go_in_a_row: bool,
    #[serde(rename = "calendar", default, skip_serializing_if = "WallClockOffset::is_default")]
    pub(crate) wall_clock: WallClockOffset,
    /// The current or most recent rolling update (`belay patch`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) patch: Option<PatchRun>,
    /// When Belay next checks the load balance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) balances_at: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "Witnesses::is_unused")]
    pub(crate) witnesses: Witnesses,
    /// A tie-breaker has replaced `two_node`, but the other host may not have stored that yet, and may go on alone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) leaves_two_node: bool,
    /// With `two_node`, the last term in which an administrator has changed something (`replica/voter.rs`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) last_request: Option<Term>,
    /// Set in the copy of the state on which `what_if` plays the loss of a host. A VM then has a place only where the
    /// memory pools have room for it, although the real cluster may try another host as a last resort.
    #[serde(skip)]
    pub(crate) predicts_failover: bool,
    pub(crate) journal: Journal,
}

impl Context {
    /// Whether all members can read data from this protocol. Before any protocol is active there are no members, so
    /// anything is accepted.
    pub(crate) fn knows(&self, protocol: Protocol) -> bool {
        self.protocol.includes(protocol) || self.protocol == Protocol::default()
    }

    /// Whether the active protocol has this behaviour, and so all members have.
    pub(crate) fn has(&self, gate: impl Gate) -> bool {
        self.protocol.has(gate)
    }

    /// Whether the whole cluster is shutting down, so that no service starts or moves.
    pub(crate) fn is_shutting_down(&self) -> bool {
        self.shutdown.is_some() || self.hosts_go_in_a_row
    }

    /// The rolling update that is in progress or paused, if any.
    pub(crate) fn patch_run(&self) -> Option<&PatchRun> {
        self.patch.as_ref().filter(|run| !run.has_ended)
    }

    /// The share of each host's ordinary memory that is kept for the host itself, if one is configured.
    pub(crate) fn reserve_percent(&self) -> Option<u32> {
        if self.has(ReplayRule::HardwareCounts) { self.cluster()?.reserve_percent } else { None }
    }

    /// Whether automatic load balancing is enabled.
    pub(crate) fn balances(&self) -> bool {
        self.has(ReplayRule::LoadIsBalanced)
            && self.cluster().is_some_and(|config| config.placement.balance == Balance::Auto)
    }

    /// Postpones automatic load balancing after a host or the configuration has changed.
    pub(super) fn postpone_balance(&mut self) {
        if self.balances() {
            self.balances_at = self.balances_at.max(Some(self.time + CALM_BEFORE_BALANCE));
        }
    }

    /// Begins the next entry. Cluster time never goes backwards, even if the entry's timestamp is older.
    pub(super) fn open(&mut self, time: Timestamp) {
        self.index = self.index.next();
        self.time = self.time.max(time);
        self.reopen();
    }

    /// Lets the current entry have further events.
    pub(super) fn reopen(&mut self) {
        self.journal.open(self.index, self.wall_clock.date(self.time), self.protocol);
    }

    /// Activates a configuration.
    pub(super) fn configure(&mut self, text: &str, config: Validated) {
        self.rules = Arc::new(RuleIndex::of(&config));
        self.config = Some(Arc::new(config));
        text.clone_into(&mut self.config_text);
    }

    /// Shares the configuration of another state.
    pub(super) fn configure_as(&mut self, other: &Self) {
        (self.rules, self.config) = (other.rules.clone(), other.config.clone());
        self.config_text.clone_from(&other.config_text);
    }

    /// A copy with nothing but the configuration and the protocol.
    pub(super) fn config_only(&self) -> Self {
        Self { protocol: self.protocol, config: self.config.clone(), rules: self.rules.clone(), ..Self::default() }
    }

    /// The active configuration.
    pub(crate) fn config(&self) -> Option<&Arc<Validated>> {
        self.config.as_ref()
    }

    pub(crate) fn cluster(&self) -> Option<&Cluster> {
        self.config.as_deref().map(std::ops::Deref::deref)
    }

    pub(crate) fn rules(&self) -> &Arc<RuleIndex> {
        &self.rules
    }

    /// A host as the configuration has it.
    pub(crate) fn host(&self, id: NodeId) -> Option<&Node> {
        self.cluster()?.nodes.get(&id)
    }

    /// The policy of a service.
    pub(crate) fn policy(&self, name: &ServiceName) -> Option<&Policy> {
        self.cluster()?.policy(name)
    }

    /// The kinds of service that each host must report: those in the configuration, and always VMs.
    pub(crate) fn kinds(&self) -> BTreeSet<&str> {
        self.rules.kinds().chain([ServiceName::VM]).collect()
    }

    /// A limit from the configuration, at least 1: with zero, no service would ever start or move.
    pub(crate) fn limit(&self, of: impl Fn(&Placement) -> u32) -> u32 {
        let configured = self.cluster().map(|config| of(&config.placement));
        configured.unwrap_or_else(|| of(&Placement::default())).max(1)
    }

    /// Whether the failover domain of a service allows a host.
    pub(crate) fn allows(&self, policy: &Policy, node: NodeId) -> bool {
        self.cluster().is_some_and(|config| {
            config.nodes.contains_key(&node) && (permits(config, policy, node) || mutant::is(Mutant::DomainIgnored))
        })
    }

    /// Whether this is a two-node cluster, in which each host is quorate on its own.
    pub(crate) fn two_node(&self) -> bool {
        self.leaves_two_node || self.cluster().is_some_and(|config| config.two_node)
    }

    /// The host's name, or its node id if it is not in the configuration.
    pub(crate) fn node_name(&self, id: NodeId) -> String {
        self.cluster().map_or_else(|| format!("node {id}"), |config| config.node_name(id))
    }

    /// The names of hosts, for a sentence.
    pub(crate) fn node_names(&self, ids: &[NodeId]) -> String {
        ids.iter().map(|id| self.node_name(*id)).collect::<Vec<_>>().join(", ")
    }

    /// Where the other hosts reach a host.
    pub(crate) fn node_address(&self, id: NodeId) -> String {
        self.host(id).map(belay_config::corosync::address).unwrap_or_default().to_owned()
    }

    /// Records an event that is not about one service.
    pub(super) fn note(&mut self, event: RecordedEvent, cause: Option<EventId>) -> EventId {
        self.journal.note(event, cause)
    }

    /// Records a step of a fencing. It is only a notice if an administrator has asked for that fencing.
    pub(super) fn note_step(&mut self, event: RecordedEvent, is_requested: bool, cause: Option<EventId>) -> EventId {
        self.note(if is_requested { event.requested() } else { event }, cause)
    }
}

belay_proto::since! {
    struct Context {
        FIRST: index, time, config_text, configured, locked, disarmed, journal;
        POWER: shutdown, hosts_shut_down, hosts_go_in_a_row, wall_clock;
        V0_3: patch, balances_at;
        V0_4: witnesses, leaves_two_node;
        V0_6: last_request;
        [skipped: predicts_failover, protocol, config, rules]
    }
}
