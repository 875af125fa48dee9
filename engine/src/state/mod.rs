//! The replicated state machine: the state that every member holds, and how log entries change it.
//!
//! [`State::apply`] stands above this module and the plans (`apply/mod.rs`), and gives the steps that each entry passes
//! through. Start with [`payload`] to see which part handles which entry.
//!
//! Nothing here acts on a host. Each host derives its work from the state, and reports the outcome in a later entry.
//! Members may run different releases, so behaviour that changed between releases is behind a feature gate,
//! which takes effect on all members at the same entry.
//!
//! The state has the following parts, each of which changes only its own fields.
//!
//! | part | contents |
//! |---|---|
//! | [`voter_set`] | the voter set, with joint consensus while it changes |
//! | [`context`] | the current entry's index and time, the configuration, and the event journal |
//! | [`membership`] | the state of each host (online, lost or down), and what it runs |
//! | [`fencing`] | the hosts that must be fenced, and those that must be powered on again |
//! | [`witness`] | the witnesses on the shared storage, and what the heartbeats of absent hosts show |
//! | [`services`] | each service's phase, extra copies and placement attempts |
//! | [`definitions`] | the libvirt definitions of VMs |
//! | [`local_state`] | the TPM state, UEFI variables, snapshots and checkpoints of VMs |
//! | [`checks`] | the results of host checks: what each host seems to lack for which VM |
//! | `failed_starts` | the hosts on which the last start of a VM has failed |
//! | [`hanging_storage`] | the hosts on which storage hangs, and whether they are to be fenced |
//! | [`renamed`] | VMs that are running under another name |
//! | [`requests`] | administrators' requests and their answers |
//! | [`corosync`] | each host's `corosync.conf`, and when corosync reloads it |
//! | [`shutdown`] | a shutdown of the whole cluster |
//! | [`patch`] | the progress of a rolling update (`belay patch`) |
//! | [`key_rotation`] | the progress of a key rotation (`belay renew`) |
//! | [`wall_clock`] | the offset between wall clocks and cluster time |
//! | [`loss`] | the restart from `cluster.conf` after all stores were lost |
//! | [`resource_groups`] | how a new configuration, an upgrade or a host's loss affects resource groups |
//!
//! The central safety rule is that a service which may still be running on a lost host must not start anywhere else.
//! Only a [`fencing::proof::FencedProof`] releases a service from a lost host.

mod backup;
pub mod checks;
pub mod config;
pub(crate) mod context;
pub mod corosync;
pub(crate) mod decision;
pub mod definitions;
pub mod delays;
pub(crate) mod failed_starts;
pub mod fencing;
pub mod guard;
pub mod hanging_storage;
pub mod journal;
mod key_rotation;
pub(crate) mod local_state;
pub(crate) mod loss;
pub mod membership;
pub(crate) mod patch;
mod payload;
mod protocol;
pub(crate) mod renamed;
pub(crate) mod requests;
pub(crate) mod resource_groups;
pub mod services;
pub(crate) mod shutdown;
pub mod snapshot;
mod split;
pub(crate) mod stored_text;
mod switches;
#[cfg(test)]
mod two_hosts;
mod view;
mod voter_set;
mod wall_clock;
pub(crate) mod witness;
mod wording;

use crate::overview::Overview;
use belay_config::Validated;
use belay_proto::control::{Disarmed, Verdict};
use belay_proto::entry::View;
use belay_proto::ring::{RoundId, SurvivorEvidence};
use belay_proto::text::clean;
use belay_proto::{Code, Index, NodeId, RequestId, ServiceName, Term, Timestamp};
use checks::Checks;
use context::Context;
use corosync::Corosync;
use definitions::Definitions;
use fencing::{Attempt, Fencing, Victim};
use local_state::AllLocalState;
use membership::Membership;
use membership::record::NodeRecord;
use requests::Requests;
use serde::{Deserialize, Serialize};
use services::Services;
use services::managed::ManagedService;
use services::record::ServiceRecord;
use std::collections::{BTreeMap, BTreeSet};
use voter_set::OutgoingVoters;
pub(crate) use voter_set::{Half, VoterSet};

/// The replicated state. Its serialized form is the snapshot that members store and send to each other.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct State {
    term: Term,
    /// A running hash of all applied entries, which distinguishes two different histories of the same length.
    #[serde(rename = "chain")]
    log_hash: u64,
    /// The synchronisation round that opened each recent term. A member that names a different round for a term was
    /// quorate in a history that has diverged from this one.
    rounds: BTreeMap<Term, RoundId>,
    #[serde(rename = "former_electorates", default, skip_serializing_if = "OutgoingVoters::is_empty")]
    outgoing_voters: OutgoingVoters,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    loss: Option<loss::Loss>,
    context: Context,
    membership: Membership,
    fencing: Fencing,
    services: Services,
    #[serde(default)]
    definitions: Definitions,
    #[serde(default, rename = "belongings", skip_serializing_if = "AllLocalState::is_empty")]
    local_state: AllLocalState,
    requests: Requests,
    #[serde(default)]
    corosync: Corosync,
    #[serde(default)]
    checks: Checks,
    #[serde(rename = "renewal", default, skip_serializing_if = "Option::is_none")]
    key_rotation: Option<key_rotation::KeyRotation>,
}

/// The number of recent terms that `State::rounds` keeps.
const ROUNDS_KEPT: usize = 64;

impl State {
    /// The state before the first entry.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Turns off rolling updates, load balancing and witnesses in the copy of the state that a what-if simulation uses, so that it
    /// shows only the consequences of the simulated event.
    pub(crate) fn drop_planned_work(&mut self) {
        (self.context.patch, self.context.balances_at) = (None, Some(Timestamp(u64::MAX)));
        // Nobody reads heartbeats in a simulation, so every proof would wait forever.
        self.context.witnesses = witness::Witnesses::default();
    }

    /// For a what-if simulation, in which a start or a migration that has failed would fail again in each round.
    pub(crate) fn drop_retries(&mut self, name: &ServiceName) {
        self.services.drop_retries(name);
    }

    /// For a what-if simulation of a failover: see `Context::predicts_failover`.
    pub(crate) fn predict_failover(&mut self) {
        self.context.predicts_failover = true;
    }

    /// Makes the plans examine a service again in their next pass, as if the current entry had changed it.
    pub(crate) fn mark_as_changed(&mut self, name: &ServiceName) {
        self.services.touch(name);
    }

    pub(crate) fn overview(&self) -> Overview<'_> {
        Overview { context: &self.context, membership: &self.membership, services: &self.services }
    }

    pub(crate) fn fencing(&self) -> &Fencing {
        &self.fencing
    }

    pub(crate) fn checks(&self) -> &Checks {
        &self.checks
    }

    pub(crate) fn requests(&self) -> &Requests {
        &self.requests
    }

    pub(crate) fn definitions(&self) -> &Definitions {
        &self.definitions
    }

    pub(crate) fn local_state(&self) -> &AllLocalState {
        &self.local_state
    }

    pub(crate) fn corosync(&self) -> &Corosync {
        &self.corosync
    }

    /// Runs `change` on one service, with access to the other parts of the state that its transitions need. Returns
    /// `None` if there is no such service.
    fn change<R>(&mut self, name: &ServiceName, change: impl FnOnce(&mut ManagedService<'_>) -> R) -> Option<R> {
        let Self { context, membership, services, requests, .. } = self;
        services.change_managed(name, context, membership, requests, change)
    }

    fn answer(&mut self, id: &RequestId, code: Code, reason: impl Into<String>) {
        self.requests.answer(&self.context, id, code, reason, None);
    }

    /// Resolves a name given by a client to the name of a service.
    ///
    /// Some clients know only the plain form of a name, and commands replace characters that they cannot display. Those
    /// forms are accepted if they match exactly one service. Otherwise the name is returned unchanged.
    #[must_use]
    pub fn resolve_name(&self, name: &ServiceName) -> ServiceName {
        if self.services.contains_key(name) {
            return name.clone();
        }
        // Only these characters can be substitutes for others. Without one, skip the scan of all names, which is slow
        // and which any user could trigger.
        if !name.as_str().contains(['%', '~', '?', ' ']) {
            return name.clone();
        }
        let shown = |known: &&ServiceName| known.plain() == name.as_str() || clean(known.as_str()) == name.as_str();
        let mut meant = self.services.keys().filter(shown);
        match (meant.next(), meant.next()) {
            (Some(only), None) => only.clone(),
            _ => name.clone(),
        }
    }
}

/// Accessors for other crates.
impl State {
    /// The number of applied entries.
    #[must_use]
    pub fn index(&self) -> Index {
        self.context.index
    }

    /// The number of times the cluster became quorate.
    #[must_use]
    pub fn term(&self) -> Term {
        self.term
    }

    /// The latest time that any entry carried.
    #[must_use]
    pub fn time(&self) -> Timestamp {
        self.context.time
    }

    /// The running hash of all applied entries.
    #[must_use]
    pub fn log_hash(&self) -> u64 {
        self.log_hash
    }

    /// The round that opened the current term.
    #[must_use]
    pub fn quorate_round(&self) -> Option<RoundId> {
        self.rounds.get(&self.term).copied()
    }

    /// Whether a member that was last quorate in this term and round has a history that diverges from this state's.
    #[must_use]
    pub fn diverged(&self, term: Term, round: Option<RoundId>) -> bool {
        match (round, self.rounds.get(&term)) {
            (Some(theirs), Some(ours)) => theirs != *ours,
            // This history has no such term, so the member must have continued separately. If older terms have been
            // dropped from `rounds`, though, nothing can be said about a term before the oldest kept one.
            (Some(_), None) => {
                let kept = self.rounds.first_key_value().is_none_or(|(first, _)| term > *first);
                kept || self.rounds.len() < ROUNDS_KEPT
            }
            (None, _) => false,
        }
    }

    /// The active configuration.
    #[must_use]
    pub fn config(&self) -> Option<&Validated> {
        self.context.config().map(AsRef::as_ref)
    }

    /// The configuration's text, as the administrator wrote it.
    #[must_use]
    pub fn config_text(&self) -> &str {
        &self.context.config_text
    }

    /// Whether the services are locked.
    #[must_use]
    pub fn locked(&self) -> bool {
        self.context.locked
    }

    /// Set while the cluster is disarmed.
    #[must_use]
    pub fn disarmed(&self) -> Option<&Disarmed> {
        self.context.disarmed.as_ref()
    }

    /// The last quorate view.
    #[must_use]
    pub fn view(&self) -> Option<&View> {
        self.membership.view()
    }

    /// The record of one host. Every configured host has one.
    #[must_use]
    pub fn node(&self, id: NodeId) -> Option<&NodeRecord> {
        self.membership.get(id)
    }

    /// The hosts whose daemons are in the view, ascending.
    pub fn online(&self) -> impl Iterator<Item = NodeId> {
        self.membership.iter().filter(|(_, record)| record.in_view()).map(|(id, _)| id)
    }

    /// The host's name, or its node id if it is not in the configuration.
    #[must_use]
    pub fn node_name(&self, id: NodeId) -> String {
        self.context.node_name(id)
    }

    /// The kinds of service that each host must report.
    pub(crate) fn kinds(&self) -> BTreeSet<&str> {
        self.context.kinds()
    }

    /// Whether a member of a new view was also in the previous view, and its daemon has not restarted in between.
    pub(crate) fn stays(&self, member: &belay_proto::entry::Member) -> bool {
        self.membership.stays(member)
    }

    /// With `two_node`, the evidence of which boots this state has proven down. After a split brain, the next
    /// synchronisation round uses it to choose which of the two histories to keep.
    pub(crate) fn survivor_evidence(&self, me: NodeId) -> Option<SurvivorEvidence> {
        let mut outlived = self.context.two_node().then(|| self.membership.survivor_evidence(me))??;
        outlived.passed = self.rounds.range(..self.term).map(|(_, round)| *round).collect();
        Some(outlived)
    }

    /// The hosts that must be fenced.
    pub fn victims(&self) -> impl Iterator<Item = (NodeId, &Victim)> {
        self.fencing.victims()
    }

    /// Whether an attempt to power this host on is pending or in progress.
    #[must_use]
    pub fn is_being_switched_on(&self, node: NodeId) -> bool {
        self.fencing.is_being_switched_on(node)
    }

    /// The attempt to power this host on that is in progress, if any.
    #[must_use]
    pub fn switch_on_attempt(&self, node: NodeId) -> Option<&Attempt> {
        self.fencing.switch_on_attempt(node)
    }

    /// The record of one service.
    #[must_use]
    pub fn service(&self, name: &ServiceName) -> Option<&ServiceRecord> {
        self.services.get(name)
    }

    /// All services, by name.
    pub fn services(&self) -> impl Iterator<Item = (&ServiceName, &ServiceRecord)> {
        self.services.iter()
    }

    /// The answer to a request, and the index of the entry that produced it.
    #[must_use]
    pub fn answer_to(&self, id: &RequestId) -> Option<(&Verdict, Index)> {
        let record = self.requests.get(id)?;
        record.answer.as_ref().map(|verdict| (verdict, record.answered_at))
    }

    /// Whether the state has this request, answered or not.
    #[must_use]
    pub fn knows_request(&self, id: &RequestId) -> bool {
        self.requests.get(id).is_some()
    }

    /// A host's memory in MiB and its number of CPUs. The configuration overrides what the host has reported. Each is
    /// `None` if unknown.
    #[must_use]
    pub fn capacity(&self, node: NodeId) -> (Option<u64>, Option<u32>) {
        self.overview().capacity(node)
    }

    /// A service's memory in MiB and its number of virtual CPUs. The configuration overrides what its host last
    /// reported. Each is `None` if unknown.
    #[must_use]
    pub fn size(&self, name: &ServiceName) -> (Option<u64>, Option<u32>) {
        let policy = self.context.policy(name);
        let size = self.services.get(name).and_then(|record| record.size);
        let memory = policy.and_then(|policy| policy.memory_mib).or(size.map(|size| size.memory_mib));
        (memory, policy.and_then(|policy| policy.vcpus).or(size.map(|size| size.vcpus)))
    }
}

belay_proto::since! {
    struct State {
        FIRST: term, log_hash, rounds, context, membership, fencing, services, definitions, requests, corosync, checks;
        LOCAL_STATE: local_state;
        ELECTORATE: outgoing_voters, loss;
        TRUST: key_rotation;
    }
}
