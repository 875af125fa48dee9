//! Unfencing: with fabric fencing, each host restores its own access to storage before it is given any service.
//!
//! | from | when | to |
//! |---|---|---|
//! | `Unknown` | the host is online | `Waits` |
//! | `Waits` | the delay has passed | `Tried` |
//! | `Tried` | the attempt succeeds, or fails | `Open`, or `Waits` |
//! | `Open` | the host returns after an attempt to fence it had begun | `Waits`; with `two_node`, `Doubtful` |
//! | `Open` | the agent of a member that was lost while it fenced the host must have ended | `Tried` |
//! | `Doubtful` | an administrator has checked it, and runs `fence_node -U` | `Waits` |
//! | any | the host was proven down, and returns without a reboot | `CutOff` |
//! | any | the host returns with a new boot id | `Unknown` |
//!
//! A host that was proven down must never regain its storage in the same boot. Its VMs are running elsewhere by then,
//! and their old processes or its page cache may still hold writes that would corrupt the disks. Only a reboot clears
//! both.

use super::Membership;
use super::record::{NodeRecord, NodeState};
use crate::mutant::{self, Mutant};
use crate::state::context::Context;
use crate::state::fencing::Attempt;
use crate::state::journal::node_event;
use belay_config::model::FenceDevice;
use belay_proto::history::{EventId, EventName};
use belay_proto::{NodeId, ReplayRule, RequestId, Span, Timestamp};
use core::net::IpAddr;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The delay after a failed attempt. A switch may still be starting, or an administrator may have to correct a
/// password.
const AGAIN_AFTER: Span = Span::seconds(20);

/// How long a fence agent may still act after its victim has returned. The member kills the agent after a second, and
/// the rest is a margin for its last command.
const FENCING_ENDS_WITHIN: Span = Span::seconds(5);

/// How long a fence agent may still act if its member is gone: the default time limit of 60 s, and a margin for delays.
const LOST_AGENT_ENDS_WITHIN: Span = Span::seconds(90);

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
    /// The host has begun to unfence itself while it had services, and has not reported the outcome. Its agent may open
    /// the port at any time, so closing the port would not be a proof.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    may_open: bool,
    /// The addresses that the host has removed from Ceph's blocklist in this boot. Ceph may know its clients by one of
    /// them even while the host does not report it, for example because the link is down.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) ceph_addresses: BTreeSet<IpAddr>,
    /// A member was lost while it was fencing this host. Its agent may close the port until then, and cannot report that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    may_close_until: Option<Timestamp>,
}

/// See the module's description.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
enum Access {
    /// The host has not unfenced itself in this boot, or has to do so again.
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
    /// Whether serialization can skip it.
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Whether services on the host can use their disks, as far as is known.
    #[must_use]
    pub fn is_open(&self) -> bool {
        !self.needed || self.access == Access::Open || mutant::is(Mutant::StorageIsForgotten)
    }

    /// Whether the host is about to unfence itself or is doing so, and has not failed yet.
    #[must_use]
    pub fn is_about_to_open(&self) -> bool {
        self.needed && self.failures == 0 && matches!(self.access, Access::Waits { .. } | Access::Tried(_))
    }

    /// When the next attempt may begin, if the host waits for one.
    pub(crate) fn not_before(&self) -> Option<Timestamp> {
        match self.access {
            Access::Waits { not_before } => Some(not_before),
            Access::Open if self.needed => self.may_close_until,
            _ => None,
        }
    }

    /// Whether an attempt is under way.
    pub(crate) fn is_tried(&self) -> bool {
        self.attempt().is_some()
    }

    /// The attempt that is in progress.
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

    /// Whether the host may still be using an old SCSI reservation key, which a fence agent would not revoke.
    pub(crate) fn has_old_key(&self) -> bool {
        self.old_key
    }

    /// Whether an unfinished attempt to unfence could reopen a port that fencing has closed.
    pub(crate) fn may_open(&self) -> bool {
        self.may_open
    }

    /// The host has rejoined the view. `ended` says whether it had been proven down.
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
    fn describe(&self, name: &str) -> Option<String> {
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

    /// The change of access that follows from the host's state, if any. Only an online host begins to unfence.
    fn next_access(&self, context: &Context) -> Option<Access> {
        match self.storage.access {
            Access::Unknown if self.node_state == NodeState::Online && self.storage.needed => {
                Some(Access::Waits { not_before: context.time })
            }
            // The host has left or no longer needs unfencing. It starts over if it returns.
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
    context.has(ReplayRule::BlocklistsFence) && devices.any(FenceDevice::is_blocklist)
}

impl Membership {
    /// Brings a host's unfencing up to date with its node state and the configuration. Returns the requests that were
    /// waiting for an attempt which will now not take place.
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
        record.storage.may_open = has_services && context.has(ReplayRule::ReturnedHostsUnfence);
        record.storage.may_close_until.take_if(|until| *until <= context.time);
        let text = format!("{} unfences itself", context.node_name(node));
        // Do not record an event for each retry. The event about the failure has already announced them.
        if record.storage.failures == 0 {
            let event = node_event(EventName::Unfencing, node, text);
            record.storage.cause = Some(context.note(event, cause));
        }
        let (decided, since) = (context.index, context.time);
        record.storage.access =
            Access::Tried(Attempt { number, by: node, decided, since, reset_at: None, head_start: None });
    }

    /// Applies the outcome of an attempt. Returns the requests that were waiting for it, or `None` if `number` is not
    /// the current attempt.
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

    /// A host has returned before it was proven down, but after an attempt to fence it had begun. The attempt may have
    /// cut it off from its storage.
    pub(in crate::state) fn doubt_storage(&mut self, context: &mut Context, node: NodeId) {
        let Some(record) = self.nodes.get_mut(&node) else { return };
        if !record.storage.needed || record.storage.access != Access::Open {
            return;
        }
        // There was no proof, so its services have not started elsewhere and it can safely unfence itself. In a
        // two-node cluster that is not certain, because each host may have its own history.
        if context.has(ReplayRule::ReturnedHostsUnfence) && !context.two_node() {
            record.storage.access = Access::Waits { not_before: context.time + FENCING_ENDS_WITHIN };
        } else {
            record.storage.access = Access::Doubtful;
            let name = context.node_name(node);
            let text = format!("{name} {}", record.storage.describe(&name).unwrap_or_default());
            context.note(node_event(EventName::MayBeCutOff, node, text), record.last_event);
        }
    }

    /// Delays the unfencing of a host that has returned during an attempt to fence it. Otherwise the fence agent could
    /// close the port again just after the host had opened it.
    pub(in crate::state) fn delay_unfencing(&mut self, context: &Context, node: NodeId) {
        let Some(storage) = self.nodes.get_mut(&node).map(|record| &mut record.storage) else { return };
        if storage.needed && storage.access == Access::Unknown && context.has(ReplayRule::UnfencingWaitsForFencing) {
            storage.access = Access::Waits { not_before: context.time + FENCING_ENDS_WITHIN };
        }
    }

    /// Unfences a host again after a fence agent acted on it although it had already returned. That happens if the
    /// member running the agent hung or was partitioned, and so did not kill it in time.
    pub(in crate::state) fn unfence_again(&mut self, context: &Context, node: NodeId) {
        let Some(record) = self.nodes.get_mut(&node).filter(|record| record.can_unfence()) else { return };
        // In a two-node cluster, the other host may have used that fencing as proof in its own history.
        let is_safe = context.has(ReplayRule::LateFencingIsUndone) && !context.two_node();
        if is_safe && matches!(record.storage.access, Access::Open | Access::Tried(_)) {
            record.storage.access = Access::Waits { not_before: context.time };
        }
    }

    /// The member that was fencing this host is gone, so nobody stops its agent if the host returns. The host therefore
    /// unfences itself once more when that agent must have ended.
    pub(in crate::state) fn outwait_lost_agent(&mut self, context: &Context, node: NodeId) {
        // As in `unfence_again`, that is not safe in a two-node cluster.
        let is_safe = context.has(ReplayRule::LostAgentsAreOutwaited) && !context.two_node();
        if let Some(record) = self.nodes.get_mut(&node).filter(|record| is_safe && record.storage.needed) {
            record.storage.may_close_until = Some(context.time + LOST_AGENT_ENDS_WITHIN);
        }
    }

    /// Makes a host unfence itself again, in order to register a new SCSI reservation key.
    pub(in crate::state) fn key_changes(&mut self, node: NodeId) {
        let Some(storage) = self.nodes.get_mut(&node).map(|record| &mut record.storage) else { return };
        storage.old_key = true;
        if matches!(storage.access, Access::Open | Access::Tried(_)) {
            storage.access = Access::Unknown;
        }
    }

    /// Makes a host unfence itself again after its blocklist device was added or changed, which verifies that Ceph sees
    /// it under the expected address.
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
        let online = |record: &&mut NodeRecord| record.node_state == NodeState::Online;
        let storage = &mut self.nodes.get_mut(&node).filter(online).ok_or_else(absent)?.storage;
        match storage.access {
            Access::CutOff => return Err(format!("{name} {}", storage.describe(&name).unwrap_or_default())),
            Access::Tried(_) => {}
            _ => storage.access = Access::Waits { not_before: context.time },
        }
        storage.requests.push(request.clone());
        Ok(())
    }

    /// Whether the host was fenced and has returned without a reboot, so that it has no access to its storage.
    pub(crate) fn is_cut_off(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|record| record.storage.needed && record.storage.access == Access::CutOff)
    }

    /// Describes a member's lack of storage access, worded to follow its name.
    pub(crate) fn describe_storage(&self, context: &Context, node: NodeId) -> Option<String> {
        self.nodes.get(&node).filter(|record| record.in_view())?.storage.describe(&context.node_name(node))
    }
}

belay_proto::since! {
    struct Storage {
        FIRST: needed, access, failures, last_failure, requests, cause;
        POWER: old_key; V0_3: may_open; V0_4: ceph_addresses; V0_5: may_close_until;
    }
    enum Access { FIRST: Unknown, Waits { not_before }, Tried(attempt), Open, CutOff, Doubtful; }
}
