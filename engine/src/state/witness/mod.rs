//! The witnesses: files or devices on the shared storage, to which each host writes a heartbeat.
//!
//! Ping and the ring can contradict a false proof of fencing only while the network works. A host that is cut off still
//! reaches its storage, and that is exactly when a second copy of its VMs would do harm. So the rule is:
//!
//! **A host whose heartbeat advances is not off, whoever says so. Silence proves nothing.**
//!
//! This file keeps the list of witnesses, the key, the hosts' slots, and how well each witness works. `readings.rs`
//! combines what the members have read about absent hosts, and `fencing/veto.rs` applies the result to proofs.
//! `vote.rs` is about the witness that breaks ties.
//!
//! Without a key there is no witness in use, and nothing here has any effect.

mod readings;
mod vote;

use super::State;
use super::context::Context;
use super::journal::event;
use super::membership::record::NodeState;
use super::services::IndexKey;
use crate::overview::Overview;
use crate::reason::EventDetail;
use belay_config::model::WitnessUse;
use belay_proto::entry::Departure;
use belay_proto::history::EventName;
use belay_proto::witness::{Access, Key, Pulse, Reading, Report, SLOTS, Slots, Witness, WitnessId};
use belay_proto::{Index, NodeId, NodeMode, ReplayRule};
pub(crate) use readings::Absence;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// On how many file systems Belay creates a witness by itself.
pub(crate) const AUTOMATIC_MAX: usize = 2;

/// See the module's description.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Witnesses {
    pub(crate) key: Option<Key>,
    /// `belay renew` has replaced the other secrets since the key was made.
    key_is_outdated: bool,
    /// The witnesses that Belay has created by itself.
    pub(crate) automatic: Vec<Witness>,
    pub(crate) slots: Slots,
    /// One more than the highest slot that was ever assigned. The claim of a removed host still counts.
    #[serde(default)]
    slots_used: u16,
    #[serde(default)]
    vote: Option<vote::Vote>,
    /// The entry that last changed the key, the list or the slots.
    pub(crate) changed: Index,
    /// The witnesses on which one host has seen the heartbeat of another.
    pub(crate) shared: BTreeSet<WitnessId>,
    /// The last report of each member.
    pub(crate) access: BTreeMap<NodeId, BTreeMap<WitnessId, Access>>,
    /// For each absent host, what each member has read about it in this term.
    readings: BTreeMap<NodeId, BTreeMap<NodeId, Reading>>,
    /// The entry that opened this term. Reports from before it are stale.
    term_opened: Index,
    /// What the history last said about the heartbeat of each absent host.
    recorded: BTreeMap<NodeId, Pulse>,
}

impl Witnesses {
    pub(crate) fn is_unused(&self) -> bool {
        *self == Self::default()
    }

    /// Whether a witness works for a member, which also finds its own heartbeat there. `None` until it has reported that.
    pub(in crate::state) fn works_for(&self, member: NodeId, witness: WitnessId) -> Option<bool> {
        self.access.get(&member)?.get(&witness).map(|it| it.fault.is_none() && !it.misses.contains(&member))
    }

    /// A former member knows the key, so it is replaced together with the other secrets.
    pub(super) fn outdate_key(&mut self) {
        self.key_is_outdated = self.key.is_some();
    }
}

impl Context {
    /// Whether the configuration allows heartbeats.
    pub(crate) fn allows_witnesses(&self) -> bool {
        self.cluster().is_some_and(|config| config.witness.usage == WitnessUse::Auto)
    }

    /// The witnesses that hosts should use, the configured one first.
    pub(crate) fn witness_list(&self) -> impl Iterator<Item = &Witness> {
        let configured = self.cluster().and_then(|config| config.witness.configured.as_ref());
        self.allows_witnesses().then(|| configured.into_iter().chain(&self.witnesses.automatic)).into_iter().flatten()
    }

    /// Whether hosts write heartbeats, so that proofs are checked against them.
    pub(crate) fn has_witness(&self) -> bool {
        self.witnesses.key.is_some() && self.witness_list().next().is_some()
    }
}

impl Overview<'_> {
    /// Whether a member should offer a new key.
    ///
    /// An outdated key is replaced only while no host is absent. An absent host would keep signing with the old key,
    /// and its heartbeats would no longer count.
    pub(crate) fn needs_witness_key(self) -> bool {
        let Witnesses { key, key_is_outdated, .. } = &self.context.witnesses;
        let is_due = *key_is_outdated && self.absent_hosts().all(|(_, absence)| absence == Absence::ProvenDown);
        self.context.witness_list().next().is_some() && (key.is_none() || is_due)
    }

    /// Whether a host runs no service and gets none, so that it needs no heartbeat and may unmount its storage.
    pub(crate) fn needs_no_heartbeat(self, host: NodeId) -> bool {
        let Some(record) = self.membership.get(host) else { return true };
        let is_closed = record.mode.current == NodeMode::Maintenance
            || record.mode.current == NodeMode::Standby && self.context.has(ReplayRule::HalvesKeepTheirGuests)
            || matches!(record.node_state, NodeState::Leaving { how: Departure::Stop | Departure::ShutDown });
        is_closed && record.has_reported() && !self.may_run_services(host)
    }

    /// Whether the state has a service on this host, or a copy of one may be there.
    pub(crate) fn may_run_services(self, host: NodeId) -> bool {
        self.services.on(host).next().is_some()
            || self.services.with(IndexKey::InDoubt).any(|(_, service)| service.may_have_copy_on(host))
    }
}

impl State {
    /// The witnesses that the hosts use.
    #[must_use]
    pub fn witnesses(&self) -> Vec<Witness> {
        self.context.witness_list().cloned().collect()
    }

    pub(super) fn apply_witness_report(&mut self, from: NodeId, report: &Report) {
        if !self.membership.is_present(from) {
            return;
        }
        match report {
            Report::Created(witness) => self.add_witness(witness),
            Report::Retired(id) => self.retire_witness(*id),
            Report::Key(key) if self.overview().needs_witness_key() => {
                let witnesses = &mut self.context.witnesses;
                (witnesses.key, witnesses.key_is_outdated) = (Some(key.clone()), false);
                witnesses.changed = self.context.index;
            }
            Report::Key(_) => {}
            Report::Access(access) => {
                let witnesses = &mut self.context.witnesses;
                witnesses.shared.extend(access.iter().filter(|(_, access)| access.is_shared).map(|(id, _)| *id));
                witnesses.access.insert(from, access.clone());
            }
            Report::Read(readings) => self.context.witnesses.note_readings(from, readings),
            Report::Answered { host, answer } => self.apply_hand_over_answer(*host, *answer),
            Report::Revoked(stood) => self.apply_revocation_report(from, stood),
        }
    }

    /// Two members may have created a witness on the same file system at once. The first one counts.
    fn add_witness(&mut self, new: &Witness) {
        let context = &mut self.context;
        let is_known = context.witness_list().any(|known| known.mount == new.mount || known.id == new.id);
        if is_known || !context.allows_witnesses() || context.witnesses.automatic.len() >= AUTOMATIC_MAX {
            return;
        }
        context.witnesses.automatic.push(new.clone());
        context.witnesses.changed = context.index;
        context.note(event(EventName::WitnessCreated, EventDetail::WitnessCreated { path: new.path.clone() }), None);
    }

    fn retire_witness(&mut self, id: WitnessId) {
        let context = &mut self.context;
        let Some(at) = context.witnesses.automatic.iter().position(|known| known.id == id) else { return };
        let Witness { path, .. } = context.witnesses.automatic.remove(at);
        context.witnesses.changed = context.index;
        context.note(event(EventName::WitnessRetired, EventDetail::WitnessRetired { path }), None);
    }

    /// Follows the changes that the current entry has made to the hosts and the configuration.
    pub(super) fn review_witnesses(&mut self) {
        if self.context.witnesses.key.is_none() {
            return;
        }
        self.assign_slots();
        self.context.review_vote();
        let in_use: Vec<WitnessId> = self.context.witness_list().map(|witness| witness.id).collect();
        let Witnesses { shared, access, .. } = &mut self.context.witnesses;
        shared.retain(|id| in_use.contains(id));
        access.retain(|member, _| self.membership.is_present(*member));
        self.review_readings();
        self.review_vetoes();
    }

    /// Gives each new host the lowest free slot. Other hosts keep theirs, because an absent one would not learn of a
    /// change.
    fn assign_slots(&mut self) {
        let Witnesses { slots, slots_used, changed, .. } = &mut self.context.witnesses;
        let hosts = || self.membership.iter().map(|(id, _)| id);
        if hosts().eq(slots.keys().copied()) {
            return;
        }
        let before = slots.clone();
        slots.retain(|id, _| self.membership.get(*id).is_some());
        for host in hosts().filter(|host| !before.contains_key(host)) {
            let free = (0..SLOTS).find(|slot| slots.values().all(|taken| taken != slot));
            slots.extend(free.map(|slot| (host, slot)));
        }
        if *slots != before {
            *changed = self.context.index;
            *slots_used = slots.values().map(|slot| slot + 1).fold(*slots_used, u16::max);
        }
    }
}

belay_proto::since! {
    struct Witnesses {
        V0_4: key, key_is_outdated, automatic, slots, slots_used, vote, changed, shared, access, readings, term_opened, recorded;
    }
}
