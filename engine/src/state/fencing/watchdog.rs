//! Watchdog self-fencing: an isolated host resets itself, and the time by which it must have done so is the proof.
//!
//! A host feeds its watchdog only while it holds a lease, which is a recent acknowledgement of its heartbeat by a
//! majority (`node/tasks/lease.rs`). Its last feeding is therefore at most [`FED_WITHIN`] after a majority decided to
//! continue without it. An attempt to fence the host begins after that decision, so the host is down [`reset_within`]
//! after the attempt began. For a timeout of 5 s, that is 5 s + 1.5 s + a margin of 0.5 s + 1 % = 7.05 s. If the host also has a
//! lease from the witness, that time counts from the revocation of this lease (`revocation.rs`).
//!
//! This is safe only if the other hosts never rely on a watchdog that is not armed. Arming and disarming are therefore
//! handshakes through the log:
//!
//! ```text
//!   arm:      requested in entry 7 ──► the host arms it ──► it reports that (asked: 7) ──► the others rely on it
//!   disarm:   requested in entry 9, and nobody relies on it ──► entry 9 is committed ──► the host disarms it
//!   change:   the host needs another timeout or other witnesses ──► arming is requested again in entry 8, and nobody
//!             relies on the old one
//! ```
//!
//! The host arms the device before it reports that, and disarms it only after a majority has stored that nobody may
//! rely on it. Each request is identified by the index of its entry, so a late report about an earlier one has no
//! effect.

use super::super::State;
use super::super::context::Context;
use super::super::journal::node_event;
use super::super::membership::record::NodeRecord;
use super::revocation::LeaseSources;
use belay_config::model::WatchdogUse;
use belay_proto::history::EventName;
use belay_proto::{Index, NodeId, Span};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The maximum age of the lease with which a host may feed its watchdog.
pub const FED_WITHIN: Span = Span::millis(1500);

/// Allows for the time that the host needs to stop, for clock differences, and for watchdogs with a coarse resolution.
const MARGIN: Span = Span::millis(500);

/// The state of the watchdog handshake with one host.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Watchdog {
    /// The entry that last asked the host to arm or to disarm it.
    pub asked: Index,
    /// Whether that request was to arm it.
    pub wanted: bool,
    /// The time from the last feeding to the reset. Set only while the other hosts may rely on the watchdog.
    pub timeout: Option<Span>,
    /// Where that request lets the host renew its lease without a majority.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) sources: Option<LeaseSources>,
}

impl Watchdog {
    /// Makes a new request to arm or disarm. Nobody relies on the watchdog until the host has confirmed this one.
    pub(in crate::state) fn ask(&mut self, context: &Context, wanted: bool, sources: Option<LeaseSources>) {
        *self = Self { asked: context.index, wanted, timeout: None, sources };
    }

    /// Whether the host keeps feeding without a majority, for as long as it finds no revocation on the witness.
    #[must_use]
    pub fn reads_witness(&self) -> bool {
        self.sources.is_some()
    }
}

/// How long after the start of an attempt, or after the revocation of its lease, a lost host has certainly self-fenced.
/// `None` without an armed watchdog, or if that is known not to work.
pub(crate) fn reset_within(record: &NodeRecord) -> Option<Span> {
    let timeout = if record.past_fencing.watchdog_failed { None } else { record.watchdog.timeout }?;
    // Add one percent for drift between the two hosts' clocks.
    let differ = timeout.0 / 100;
    Some(Span(timeout.0.saturating_add(FED_WITHIN.0 + MARGIN.0 + differ)))
}

impl State {
    /// Asks a member to arm its watchdog, or to disarm it.
    pub(in crate::state) fn ask_for_watchdog(&mut self, node: NodeId, wanted: bool) {
        let sources = if wanted { self.lease_sources(node) } else { None };
        self.membership.ask_for_watchdog(&self.context, node, wanted, sources);
    }

    /// The domains that a host may keep running if its watchdog fails to reset it.
    ///
    /// These are the unmanaged domains, which no other host will start. One that is a protected VM under another name,
    /// or that shares a disk with a protected VM, is excluded.
    #[must_use]
    pub fn domains_that_may_outlive_watchdog(&self, host: NodeId) -> BTreeSet<String> {
        let Some(node) = self.membership.get(host) else { return BTreeSet::new() };
        let mut domains: BTreeSet<_> = node.unmanaged_vms(&self.context).iter().map(|vm| vm.name.clone()).collect();
        for (_, record) in self.services.iter() {
            for (_, domain) in self.overview().renamed(record).filter(|(at, _)| *at == host) {
                domains.remove(domain);
            }
        }
        for (claim, domain) in node.unmanaged.disks.iter() {
            if claim.conflicts_in(&self.services.index().disks).next().is_some() {
                domains.remove(domain);
            }
        }
        domains
    }

    /// Whether any watchdog is armed or about to be, in which case all members must acknowledge each other's
    /// heartbeats.
    pub(crate) fn uses_watchdogs(&self) -> bool {
        self.membership
            .iter()
            .any(|(id, record)| record.in_view() && record.watchdog.wanted || self.spares_watchdog_of(id))
    }

    /// Whether the members keep acknowledging an incompatible host so that it can feed its watchdog.
    ///
    /// Such a host cannot apply the log, so it never learns that it may disarm. No member relies on that watchdog any
    /// more, so letting it reset the host would gain nothing.
    pub(crate) fn spares_watchdog_of(&self, node: NodeId) -> bool {
        let is_incompatible =
            self.view().is_some_and(|view| view.cannot_follow.iter().any(|member| member.node == node));
        is_incompatible && self.node(node).is_some_and(|record| !record.watchdog.wanted)
    }
}

/// Whether a report of arming answers the latest request, and is the first to do so.
pub(in crate::state) fn answers(watchdog: &Watchdog, asked: Index) -> bool {
    watchdog.wanted && watchdog.asked == asked && watchdog.timeout.is_none()
}

/// A member has armed its watchdog.
pub(in crate::state) fn note_armed(state: &mut State, from: NodeId, asked: Index, timeout: Span) {
    let State { context, membership, checks, .. } = state;
    if membership.note_watchdog(from, asked, timeout) {
        let name = context.node_name(from);
        let reads_witness = membership.get(from).is_some_and(|record| record.watchdog.reads_witness());
        let also = if reads_witness { " and cannot renew its lease on the witness" } else { "" };
        let text = format!("{name} resets itself if it is cut off{also}: its watchdog fires after {timeout}");
        context.note(node_event(EventName::WatchdogArmed, from, text), None);
        // The host may only just have loaded the watchdog driver, so an earlier check that found no device is stale.
        if context.cluster().is_some_and(|config| config.fence_daemon.watchdog == WatchdogUse::Fallback) {
            checks.begin(context);
        }
    }
}

/// A member needs another timeout or other witnesses. Arming is requested again, so that nobody relies on the old ones,
/// and the member may change them once that request is committed.
pub(in crate::state) fn note_outdated(state: &mut State, from: NodeId, asked: Index) {
    let is_last = |record: &NodeRecord| record.in_view() && record.watchdog.wanted && record.watchdog.asked == asked;
    if state.node(from).is_some_and(is_last) {
        state.ask_for_watchdog(from, true);
    }
}

/// Records why a host self-fenced, as reported by its daemon after the reboot.
pub(in crate::state) fn note_reset(context: &mut Context, from: NodeId, reason: &str) {
    let text = format!("{} was reset by its own watchdog: {reason}", context.node_name(from));
    context.note(node_event(EventName::ResetByWatchdog, from, text), None);
}

belay_proto::since! {
    struct Watchdog { FIRST: asked, wanted, timeout; V0_6: sources; }
}
