//! Watchdogs: a member that is cut off resets itself, and the time after which this must have happened is a proof.
//!
//! ```text
//!   state: wanted (asked in entry 7) ──► the host arms its watchdog ──► reports it (asked: 7) ──► others rely on it
//!   state: not wanted (entry 9) ──► a majority has entry 9 on disk ──► the host disarms its watchdog
//!   the host needs another timeout ──► state: wanted (asked anew in entry 8), and no host relies on the old one
//! ```
//!
//! The host feeds its watchdog only with a proof that a majority counts on it (`node/lease.rs`). So the last feeding is at
//! most [`FED_WITHIN`] later than the moment at which a majority decided to go on without it. An attempt to fence the host
//! begins after that decision. [`reset_within`] after the beginning of the attempt, the host is down.
//!
//! What must never happen here: others rely on a watchdog that is not armed. The host arms it before it reports it, and
//! disarms it only after a majority knows that no host may rely on it any more. Each question has its own number, so a
//! late report of an earlier arming has no effect.

use super::super::State;
use super::super::context::Context;
use super::super::journal::node_event;
use super::super::membership::record::NodeRecord;
use super::Membership;
use belay_config::model::WatchdogUse;
use belay_proto::history::EventName;
use belay_proto::{Index, NodeId, Rule, Span};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// How old the proof may be with which a host feeds its watchdog.
pub const FED_WITHIN: Span = Span::millis(1500);

/// For the time that the host needs to stop, for clocks that differ, and for watchdogs that count in coarse steps.
const MARGIN: Span = Span::millis(500);

/// The agreement with one host about its watchdog.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Watchdog {
    /// The entry that last asked the host to arm or to disarm it.
    pub asked: Index,
    /// Whether it asked to arm it.
    pub wanted: bool,
    /// Others rely on it: this long after its last feeding it resets the host.
    pub timeout: Option<Span>,
}

impl Watchdog {
    /// A new question. What the host has reported before does not count any more.
    pub(in crate::state) fn ask(&mut self, context: &Context, wanted: bool) {
        *self = Self { asked: context.index, wanted, timeout: None };
    }
}

/// How long after the beginning of an attempt a lost host is certainly reset; `None` if it has no armed watchdog.
pub(crate) fn reset_within(record: &NodeRecord) -> Option<Span> {
    let timeout = record.watchdog.timeout?;
    // One percent for the difference of two clocks.
    let differ = timeout.0 / 100;
    Some(Span(timeout.0.saturating_add(FED_WITHIN.0 + MARGIN.0 + differ)))
}

impl State {
    /// The domains that a host may keep running if its watchdog fails to reset it, because no other host starts them or uses their
    /// disks. An unmanaged domain is not among them if it is a protected VM under another name, or has a disk of one.
    #[must_use]
    pub fn domains_that_may_outlive_watchdog(&self, host: NodeId) -> BTreeSet<String> {
        let Some(node) = self.membership.get(host) else { return BTreeSet::new() };
        let mut domains: BTreeSet<_> = node.unmanaged_vms(&self.context).iter().map(|vm| vm.name.clone()).collect();
        for (_, record) in self.services.iter() {
            for (_, domain) in self.overview().renamed(record).filter(|(at, _)| *at == host) {
                domains.remove(domain);
            }
        }
        for (claim, domain) in node.unprotected_disks.iter() {
            if claim.conflicts_in(&self.services.index().disks).next().is_some() {
                domains.remove(domain);
            }
        }
        domains
    }

    /// Whether a member has an armed watchdog or has to arm it, so that all members must tell each other whom they count on.
    pub(crate) fn uses_watchdogs(&self) -> bool {
        self.membership
            .iter()
            .any(|(id, record)| record.in_view() && record.watchdog.wanted || self.spares_watchdog_of(id))
    }

    /// A host that cannot follow the others does not learn that it may disarm its watchdog. No member relies on that watchdog any
    /// more, so the members let the host feed it.
    pub(crate) fn spares_watchdog_of(&self, node: NodeId) -> bool {
        let is_left_out = self.view().is_some_and(|view| view.cannot_follow.iter().any(|member| member.node == node));
        is_left_out && self.node(node).is_some_and(|record| !record.watchdog.wanted)
    }
}

/// Whether a report about this question counts.
pub(in crate::state) fn answers(watchdog: &Watchdog, asked: Index) -> bool {
    watchdog.wanted && watchdog.asked == asked && watchdog.timeout.is_none()
}

/// A member has armed its watchdog.
pub(in crate::state) fn note_armed(state: &mut State, from: NodeId, asked: Index, timeout: Span) {
    let State { context, membership, checks, .. } = state;
    if membership.note_watchdog(from, asked, timeout) {
        let name = context.node_name(from);
        let text = format!("{name} resets itself if it is cut off: its watchdog fires after {timeout}");
        context.note(node_event(EventName::WatchdogArmed, from, text), None);
        // The host may have loaded the driver only now, after its check had found no device.
        if context.cluster().is_some_and(|config| config.fence_daemon.watchdog == WatchdogUse::Fallback) {
            checks.begin(context);
        }
    }
}

/// A member needs another timeout. It may set it when a majority has the new question on disk.
pub(in crate::state) fn note_outdated(context: &Context, membership: &mut Membership, from: NodeId, asked: Index) {
    let is_last = |record: &NodeRecord| record.in_view() && record.watchdog.wanted && record.watchdog.asked == asked;
    if context.has(Rule::WatchdogsChangeTheirTimeout) && membership.get(from).is_some_and(is_last) {
        membership.ask_for_watchdog(context, from, true);
    }
}

/// A host was reset by its watchdog, and its next daemon says why.
pub(in crate::state) fn note_reset(context: &mut Context, from: NodeId, reason: &str) {
    let text = format!("{} was reset by its own watchdog: {reason}", context.node_name(from));
    context.note(node_event(EventName::ResetByWatchdog, from, text), None);
}

belay_proto::since! {
    struct Watchdog { FIRST: asked, wanted, timeout; }
}
