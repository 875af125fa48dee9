//! Unfencing: a host that fencing cuts off from its storage opens it again by itself, before any service is placed there.
//!
//! ```text
//!   first seen in this boot ──► Waits ──► Tried ──► Open
//!                                 ▲  failed │         │ fencing had begun when it came back
//!                                 └─────────┘◄────────┴── at once, or with `two_node` Doubtful: an administrator looks, and asks for it
//!   proven down, and back without a restart ──► CutOff, until it is restarted
//! ```
//!
//! What must never happen here: a host that was proven down gets its storage back in the same boot. Its VMs run elsewhere
//! by now, and a copy or a cache there may still hold writes. A restart ends both.

use super::Membership;
use super::record::{NodeRecord, Standing};
use crate::mutant::{self, Mutant};
use crate::state::context::Context;
use crate::state::fencing::Attempt;
use crate::state::journal::node_event;
use belay_config::model::FenceDevice;
use belay_proto::history::{EventId, EventName};
use belay_proto::{NodeId, RequestId, Rule, Span, Timestamp};
use core::net::IpAddr;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The pause after a failed attempt. A switch may need a moment to start, and an administrator to correct a password.
const AGAIN_AFTER: Span = Span::seconds(20);

/// A member kills a fence agent a second after the victim's return. The rest is a margin for the agent's last command.
const FENCING_ENDS_WITHIN: Span = Span::seconds(5);

/// What is known of a host's access to its storage.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Storage {
    /// The configuration has `<unfence>` devices for the host.
    needed: bool,
    access: Access,
    /// The number of failed attempts in a row.
    failures: u32,
    last_failure: Option<String>,
    /// The requests that wait for the end of the attempt.
    requests: Vec<RequestId>,
    pub(crate) cause: Option<EventId>,
    /// The configuration has a key for SCSI reservations that the host has not registered yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    old_key: bool,
    /// The host has begun to unfence itself while it had services, and has not reported the end. Its agent may open the port at any time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    may_open: bool,
    /// The addresses with which the host has unfenced itself from Ceph's blocklist in this boot. Ceph knows its clients by one of
    /// them, even while the host does not report it, for example because the link is down.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) ceph_addresses: BTreeSet<IpAddr>,
}

/// See the module's description.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
enum Access {
    /// Not looked at in this boot.
    #[default]
    Unknown,
    /// The next attempt may begin then.
    Waits {
        not_before: Timestamp,
    },
    /// The host is trying.
    Tried(Attempt),
    Open,
    CutOff,
    Doubtful,
}

impl Storage {
    /// For hosts without anything to say.
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Whether services on the host can use their disks, as far as is known.
    #[must_use]
    pub fn is_open(&self) -> bool {
        !self.needed || self.access == Access::Open || mutant::is(Mutant::StorageIsForgotten)
    }

    /// Whether the host unfences itself, and has not failed yet.
    #[must_use]
    pub fn is_about_to_open(&self) -> bool {
        self.needed && self.failures == 0 && matches!(self.access, Access::Waits { .. } | Access::Tried(_))
    }

    /// When the next attempt may begin, if the host waits for one.
    pub(crate) fn not_before(&self) -> Option<Timestamp> {
        if let Access::Waits { not_before } = self.access { Some(not_before) } else { None }
    }

    /// Whether an attempt is under way.
    pub(crate) fn is_tried(&self) -> bool {
        self.attempt().is_some()
    }

    /// That attempt.
    pub(crate) fn attempt(&self) -> Option<&Attempt> {
        if let Access::Tried(attempt) = &self.access { Some(attempt) } else { None }
    }

    /// Whether only a restart of the host, or an administrator, gives it its storage back.
    #[must_use]
    pub fn waits_for_help(&self) -> bool {
        self.needed && matches!(self.access, Access::CutOff | Access::Doubtful)
    }

    /// Whether it waits for help, or the last attempt has failed.
    pub(crate) fn is_troubled(&self) -> bool {
        self.waits_for_help() || self.last_failure.is_some()
    }

    /// Whether a fence agent would look for another key than the one with which the host writes.
    pub(crate) fn has_old_key(&self) -> bool {
        self.old_key
    }

    /// Whether a closed port may not stay closed.
    pub(crate) fn may_open(&self) -> bool {
        self.may_open
    }

    /// The host is in the view again. `ended` says whether its last boot was proven to have ended.
    pub(super) fn host_arrives(&mut self, same_boot: bool, ended: bool) {
        self.may_open &= same_boot;
        if !same_boot {
            self.ceph_addresses.clear();
        }
        let was = std::mem::take(&mut self.access);
        self.access = match was {
            _ if !same_boot => Access::Unknown,
            _ if ended && !mutant::is(Mutant::UnfencedWithoutRestart) => Access::CutOff,
            // A restart of the daemon changes nothing about the storage.
            was => was,
        };
    }

    /// What is wrong, and what an administrator can do.
    fn words(&self, name: &str) -> Option<String> {
        if self.is_open() {
            return None;
        }
        Some(match (&self.access, &self.last_failure) {
            (Access::CutOff, _) => {
                "was fenced and is back without a restart, so it is cut off from its storage: restart it".to_owned()
            }
            (Access::Doubtful, _) => format!(
                "came back while it was being fenced, and may be cut off from its storage: look at its VMs, then: \
                 fence_node -U {name}"
            ),
            (_, Some(_)) => format!(
                "is cut off from its storage, unfencing failed {} (belay why {name}); to try at once: fence_node -U {name}",
                crate::state::fencing::faults::times(self.failures)
            ),
            (_, None) => "is about to unfence itself".to_owned(),
        })
    }
}

impl NodeRecord {
    /// Whether [`Membership::update_storage`] would change anything.
    pub(crate) fn storage_is_outdated(&self, context: &Context, id: NodeId) -> bool {
        self.storage.needed != needs_unfencing(context, id)
            || self.next_access(context).is_some()
            || !self.can_unfence() && !self.storage.requests.is_empty()
    }

    fn can_unfence(&self) -> bool {
        self.in_view() && self.storage.needed
    }

    /// Members whose services may still write are left alone.
    fn next_access(&self, context: &Context) -> Option<Access> {
        match self.storage.access {
            Access::Unknown if self.standing == Standing::Online && self.storage.needed => {
                Some(Access::Waits { not_before: context.time })
            }
            // It begins anew when the host returns.
            Access::Waits { .. } | Access::Tried(_) if !self.can_unfence() => Some(Access::Unknown),
            _ => None,
        }
    }
}

fn needs_unfencing(context: &Context, id: NodeId) -> bool {
    context.host(id).is_some_and(|node| !node.unfence.is_empty())
}

fn unfences_from_blocklist(context: &Context, id: NodeId) -> bool {
    let Some((config, host)) = context.cluster().zip(context.host(id)) else { return false };
    let mut devices = host.unfence.iter().filter_map(|used| config.fence_devices.get(&used.fence_device));
    context.has(Rule::BlocklistsFence) && devices.any(FenceDevice::is_blocklist)
}

impl Membership {
    /// Whether a host has to unfence itself follows its standing and the configuration again. Returns the requests that waited
    /// for an attempt which does not take place.
    pub(in crate::state) fn update_storage(&mut self, context: &Context, node: NodeId) -> Vec<RequestId> {
        let Some(record) = self.nodes.get_mut(&node) else { return Vec::new() };
        record.storage.needed = needs_unfencing(context, node);
        if let Some(access) = record.next_access(context) {
            record.storage.access = access;
        }
        if record.can_unfence() { Vec::new() } else { std::mem::take(&mut record.storage.requests) }
    }

    /// A member begins to unfence itself.
    pub(in crate::state) fn begin_unfencing(
        &mut self,
        context: &mut Context,
        node: NodeId,
        (number, has_services): (u32, bool),
        cause: Option<EventId>,
    ) {
        let Some(record) = self.nodes.get_mut(&node) else { return };
        record.storage.may_open = has_services && context.has(Rule::ReturnedHostsUnfence);
        let text = format!("{} unfences itself", context.node_name(node));
        // After a failure, the history has said so.
        if record.storage.failures == 0 {
            let event = node_event(EventName::Unfencing, node, text);
            record.storage.cause = Some(context.note(event, cause));
        }
        let (decided, since) = (context.index, context.time);
        record.storage.access =
            Access::Tried(Attempt { number, by: node, decided, since, reset_at: None, head_start: None });
    }

    /// An attempt ended. Returns the requests that waited for it; `None` if it was not about this.
    pub(in crate::state) fn unfencing_ended(
        &mut self,
        context: &mut Context,
        node: NodeId,
        number: u32,
        failure: Option<&str>,
    ) -> Option<Vec<RequestId>> {
        let NodeRecord { storage, addresses, .. } = self.nodes.get_mut(&node)?;
        if !matches!(&storage.access, Access::Tried(attempt) if attempt.number == number) {
            return None;
        }
        if failure.is_none() && unfences_from_blocklist(context, node) {
            storage.ceph_addresses.extend(addresses.iter());
        }
        let name = context.node_name(node);
        let (access, happened, text) = match failure {
            None => (Access::Open, EventName::Unfenced, format!("{name} is unfenced: it has access to its storage")),
            Some(reason) => (
                Access::Waits { not_before: context.time + AGAIN_AFTER },
                EventName::UnfencingFailed,
                format!("{name} could not unfence itself, trying again every {AGAIN_AFTER}: {reason}"),
            ),
        };
        // The same failure every few seconds would push all other events out of the history.
        if storage.last_failure.as_deref() != failure || failure.is_none() {
            let event = node_event(happened, node, text);
            storage.cause = Some(context.note(event, storage.cause));
        }
        (storage.access, storage.may_open) = (access, false);
        storage.old_key &= failure.is_some();
        storage.failures = if failure.is_some() { storage.failures.saturating_add(1) } else { 0 };
        storage.last_failure = failure.map(str::to_owned);
        Some(std::mem::take(&mut storage.requests))
    }

    /// A host is back before it was proven down, and an attempt to fence it had begun. Nobody knows what that did.
    pub(in crate::state) fn doubt_storage(&mut self, context: &mut Context, node: NodeId) {
        let Some(record) = self.nodes.get_mut(&node) else { return };
        if !record.storage.needed || record.storage.access != Access::Open {
            return;
        }
        // Without a proof, its services have started nowhere else. One of two hosts cannot know what the other has proven.
        if context.has(Rule::ReturnedHostsUnfence) && !context.two_node() {
            record.storage.access = Access::Waits { not_before: context.time + FENCING_ENDS_WITHIN };
        } else {
            record.storage.access = Access::Doubtful;
            let name = context.node_name(node);
            let text = format!("{name} {}", record.storage.words(&name).unwrap_or_default());
            context.note(node_event(EventName::MayBeCutOff, node, text), record.last_event);
        }
    }

    /// A host is back while a member fences it. If it opened its storage at once, that member's agent could close it afterwards.
    pub(in crate::state) fn delay_unfencing(&mut self, context: &Context, node: NodeId) {
        let Some(storage) = self.nodes.get_mut(&node).map(|record| &mut record.storage) else { return };
        if storage.needed && storage.access == Access::Unknown && context.has(Rule::UnfencingWaitsForFencing) {
            storage.access = Access::Waits { not_before: context.time + FENCING_ENDS_WITHIN };
        }
    }

    /// An agent has fenced a host that is back: the member that ran it hung or was cut off, and did not end it in time.
    pub(in crate::state) fn unfence_again(&mut self, context: &Context, node: NodeId) {
        let Some(record) = self.nodes.get_mut(&node).filter(|record| record.can_unfence()) else { return };
        // One of two hosts cannot know what the other has proven.
        let is_safe = context.has(Rule::LateFencingIsUndone) && !context.two_node();
        if is_safe && matches!(record.storage.access, Access::Open | Access::Tried(_)) {
            record.storage.access = Access::Waits { not_before: context.time };
        }
    }

    /// A host has to register a new key.
    pub(in crate::state) fn key_changes(&mut self, node: NodeId) {
        let Some(storage) = self.nodes.get_mut(&node).map(|record| &mut record.storage) else { return };
        storage.old_key = true;
        if matches!(storage.access, Access::Open | Access::Tried(_)) {
            storage.access = Access::Unknown;
        }
    }

    /// A host has got a blocklist, or another one. It unfences itself again, which verifies its address there.
    pub(in crate::state) fn blocklist_changes(&mut self, node: NodeId) {
        let Some(storage) = self.nodes.get_mut(&node).map(|record| &mut record.storage) else { return };
        if matches!(storage.access, Access::Open | Access::Tried(_)) {
            storage.access = Access::Unknown;
        }
    }

    /// An administrator asks a member to unfence itself again.
    pub(in crate::state) fn ask_to_unfence(
        &mut self,
        context: &Context,
        node: NodeId,
        request: &RequestId,
    ) -> Result<(), String> {
        let name = context.node_name(node);
        let absent = || format!("{name} is not online; it unfences itself when it joins");
        let online = |record: &&mut NodeRecord| record.standing == Standing::Online;
        let storage = &mut self.nodes.get_mut(&node).filter(online).ok_or_else(absent)?.storage;
        match storage.access {
            Access::CutOff => return Err(format!("{name} {}", storage.words(&name).unwrap_or_default())),
            Access::Tried(_) => {}
            _ => storage.access = Access::Waits { not_before: context.time },
        }
        storage.requests.push(request.clone());
        Ok(())
    }

    /// Whether the host was fenced, and has not been restarted since.
    pub(crate) fn is_cut_off(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|record| record.storage.needed && record.storage.access == Access::CutOff)
    }

    /// What a present host lacks, to continue its name.
    pub(crate) fn storage_words(&self, context: &Context, node: NodeId) -> Option<String> {
        self.nodes.get(&node).filter(|record| record.in_view())?.storage.words(&context.node_name(node))
    }
}

belay_proto::since! {
    struct Storage { FIRST: needed, access, failures, last_failure, requests, cause; POWER: old_key; V0_3: may_open; V0_4: ceph_addresses; }
    enum Access { FIRST: Unknown, Waits { not_before }, Tried(attempt), Open, CutOff, Doubtful; }
}
