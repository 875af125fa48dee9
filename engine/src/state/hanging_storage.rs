//! Tracks storage that hangs on one host, which stalls the VMs there although their processes keep running.
//!
//! Each change begins a round of host checks, in which the other members find out whether they can read the same disks.
//!
//! The VMs cannot start elsewhere until the host is down, because its kernel may still complete writes that it has
//! accepted from them, even after their processes have been killed. `plan/member_fencing` decides when to fence the
//! host.

use super::State;
use super::journal::node_event;
use super::services::guest_pause::GuestPause;
use super::services::record::ServiceRecord;
use crate::life::Phase;
use crate::mutant::{self, Mutant};
use belay_proto::entry::DomainName;
use belay_proto::guest::Doubt;
use belay_proto::history::EventName;
use belay_proto::{Index, NodeId, ReplayRule, ServiceName, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// How many VMs an alarm names.
const NAMED: usize = 3;

/// What a host has reported of its storage since its daemon joined.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HangingStorage {
    /// The services whose disks do not answer, with the mount point or the device.
    pub(crate) services: BTreeMap<ServiceName, String>,
    /// The entry that decided to fence this member. This is used for every kind of fault, not only hanging storage.
    #[serde(rename = "gives_up")]
    pub(super) fencing_decided: Option<Index>,
    /// The VMs whose disks work, but whose QEMU has another file open that does not answer, such as an ISO or a backup.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) other_files: BTreeMap<ServiceName, String>,
    /// The domains that Belay does not manage and whose disks do not answer.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) unmanaged: BTreeSet<DomainName>,
    /// When the set of hanging mount points and devices last changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) changed: Option<Timestamp>,
    /// The round of checks that began then. Other hosts' results from earlier rounds say nothing about this outage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) round: Option<u64>,
}

impl HangingStorage {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// The entry that decided to fence this member for a fault, if there is one. Under older protocols, the host then
    /// exits its daemon so that the others fence it.
    #[must_use]
    pub fn fencing_decided(&self) -> Option<Index> {
        self.fencing_decided
    }

    /// The mount point or the device that hangs for a VM.
    pub(crate) fn place_of(&self, vm: &ServiceName) -> Option<&str> {
        self.services.get(vm).or(self.other_files.get(vm)).map(String::as_str)
    }

    /// Whether a VM is down because of hanging storage: one of its disks is on it, or the VM is stalled and has another
    /// file open there.
    pub(crate) fn stalls(&self, vm: &ServiceName, record: &ServiceRecord) -> bool {
        let stands_still = record.hung_qemu().is_some_and(|hang| hang.doubt != Some(Doubt::Early))
            || matches!(record.guest_pause(), Some(GuestPause::DiskFailed(_)));
        self.services.contains_key(vm) || stands_still && self.other_files.contains_key(vm)
    }

    /// Whether anything hangs for a protected VM.
    pub(crate) fn hangs(&self) -> bool {
        !self.services.is_empty() || !self.other_files.is_empty()
    }

    pub(crate) fn describe(&self, host: &str) -> String {
        let (vms, effect) = if self.services.is_empty() {
            (&self.other_files, "have no disk on it, but another file such as an ISO or a backup")
        } else {
            (&self.services, "hang")
        };
        let named: Vec<&str> = vms.keys().take(NAMED).map(ServiceName::as_str).collect();
        let more = vms.len().saturating_sub(named.len());
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        format!("{} does not answer on {host}, where these VMs {effect}: {}{more}", self.places(), named.join(", "))
    }

    fn places(&self) -> String {
        let places: BTreeSet<_> = self.services.values().chain(self.other_files.values()).map(String::as_str).collect();
        Vec::from_iter(places).join(", ")
    }
}

impl State {
    /// Storage hangs on a host, or answers again.
    pub(super) fn apply_storage_hangs(
        &mut self,
        from: NodeId,
        kind: &str,
        domains: &BTreeMap<DomainName, String>,
        other_files: &BTreeMap<DomainName, String>,
    ) {
        let Some(before) = self.membership.get(from).filter(|it| it.in_view()).map(|it| &it.hanging_storage) else {
            return;
        };
        if domains.is_empty() && mutant::is(Mutant::StorageHangsForEver) {
            return;
        }
        let service =
            |name: &str| ServiceName::of_kind(kind, name).ok().filter(|name| self.services.get(name).is_some());
        let managed = |all: &BTreeMap<DomainName, String>| {
            all.iter().filter_map(|(name, place)| Some((service(name)?, place.clone()))).collect()
        };
        let is_weighed = self.context.has(ReplayRule::FencingIsWeighed);
        let mut now = HangingStorage {
            services: managed(domains),
            other_files: managed(other_files),
            unmanaged: domains.keys().filter(|name| is_weighed && service(name).is_none()).cloned().collect(),
            ..before.clone()
        };
        if (&before.services, &before.other_files) != (&now.services, &now.other_files) {
            // Keep a decision to fence the host, because it may have been made for another fault. Older protocols drop
            // it.
            now.fencing_decided.take_if(|_| !self.context.has(ReplayRule::GivingUpCanBeTakenBack));
            let name = self.context.node_name(from);
            let runs_there = |vm| self.services.get(vm).is_some_and(|it| it.phase == Phase::Started { owner: from });
            let (happened, text) = if now.hangs() {
                (EventName::StorageHangs, now.describe(&name))
            } else if is_weighed && !before.services.keys().chain(before.other_files.keys()).any(runs_there) {
                // The VMs have left. A host monitors only the storage of its own VMs, so that storage may still hang.
                (EventName::StorageAnswers, format!("no VM on {name} waits for {} any more", before.places()))
            } else {
                (EventName::StorageAnswers, format!("{} answers again on {name}", before.places()))
            };
            self.context.note(node_event(happened, from, text), None);
            self.checks.begin(&self.context);
            if is_weighed && before.places() != now.places() {
                (now.changed, now.round) = (Some(self.context.time), Some(self.checks.round()));
            }
        }
        self.membership.note_hanging_storage(from, now);
    }
}

belay_proto::since! {
    struct HangingStorage { FIRST: services, fencing_decided; V0_4: other_files, unmanaged, changed, round; }
}
