//! Tracks whether a host has reported what it runs since its daemon joined, which it must do before it is given
//! services.
//!
//! A host whose past the state does not know is *unverified*: it may run any service, so it holds back all starts. That
//! lasts until it sends its inventories or is proven down, even if it drops out of the membership in between.
//!
//! If its hypervisor does not answer, or its daemon stops before that, it becomes *unheard* instead. The cluster has never
//! given it a VM, so it holds back only first starts. That lasts until it reports its VMs, reboots or is proven down.
//!
//! Only this file uses the four fields involved: `ready`, `reported`, `unverified` and `unheard`.

use super::{NodeRecord, NodeState};
use crate::abilities::Abilities;
use crate::state::context::Context;
use belay_proto::{FeatureGate, ReplayRule, ServiceName};
use std::collections::BTreeSet;

/// The kinds of service for which a host's readiness is queried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadyFor {
    /// All kinds.
    All,
    /// Resource groups only. They must not depend on the hypervisor, which may hang until one of them serves its disks
    /// again.
    ResourceGroups,
}

impl ReadyFor {
    pub(crate) fn of(name: &ServiceName) -> Self {
        if Abilities::of(name).needs_hypervisor { Self::All } else { Self::ResourceGroups }
    }
}

/// Whether the cluster knows what runs on a host, and can ask it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readiness<'a> {
    /// It has sent its inventories.
    Ready,
    /// It has not sent them yet, but the state already knows what may be running there.
    Awaited,
    /// It has not sent them, and its past is unknown. It may run any service.
    Unverified {
        /// The error of its hypervisor, if that does not answer.
        error: Option<&'a str>,
    },
    /// Its hypervisor does not answer.
    Unresponsive {
        /// The error.
        error: &'a str,
        /// It has sent its inventories.
        has_reported: bool,
        /// It has been unresponsive since the host first joined, so the host may be running a service that has never
        /// run in this cluster.
        since_first_join: bool,
    },
}

impl<'a> Readiness<'a> {
    /// Whether the host has sent its inventories.
    #[must_use]
    pub fn has_reported(self) -> bool {
        matches!(self, Self::Ready | Self::Unresponsive { has_reported: true, .. })
    }

    /// The error of its hypervisor, if that does not answer.
    #[must_use]
    pub fn hypervisor_error(self) -> Option<&'a str> {
        match self {
            Self::Ready | Self::Awaited => None,
            Self::Unverified { error } => error,
            Self::Unresponsive { error, .. } => Some(error),
        }
    }
}

impl NodeRecord {
    /// The host's readiness for these kinds of service.
    #[must_use]
    pub fn readiness(&self, services: ReadyFor) -> Readiness<'_> {
        match (services, self.hypervisor.error()) {
            (ReadyFor::ResourceGroups, _) if self.reported.contains(ServiceName::RESOURCE_GROUP) => Readiness::Ready,
            (ReadyFor::ResourceGroups, _) => Readiness::Awaited,
            (ReadyFor::All, error) if self.unverified => Readiness::Unverified { error },
            (ReadyFor::All, Some(error)) => {
                Readiness::Unresponsive { error, has_reported: self.ready, since_first_join: self.unheard }
            }
            (ReadyFor::All, None) if self.ready => Readiness::Ready,
            (ReadyFor::All, None) => Readiness::Awaited,
        }
    }

    /// Whether it has sent the inventories of all kinds.
    pub(crate) fn has_reported(&self) -> bool {
        self.readiness(ReadyFor::All).has_reported()
    }

    /// The error of its hypervisor, if that does not answer.
    pub(crate) fn hypervisor_error(&self) -> Option<&str> {
        self.readiness(ReadyFor::All).hypervisor_error()
    }

    /// Whether it has joined without ever reporting its VMs, and is not proven down.
    #[must_use]
    pub fn is_unheard(&self) -> bool {
        self.unheard && !matches!(self.node_state, NodeState::Down(_))
    }

    /// Resets the readiness when its daemon joins the view.
    pub(in crate::state::membership) fn await_inventories(&mut self, past_is_unknown: bool, stays_unheard: bool) {
        self.forget_inventories();
        (self.unverified, self.unheard) = (past_is_unknown, stays_unheard);
        self.hypervisor.clear();
    }

    /// Resets the readiness of a host that is not a member. Call this after its node state has changed.
    pub(in crate::state::membership) fn leave_membership(&mut self, context: &Context) {
        // The daemon of a new host may be stopped for good, for example when a set-up is abandoned. No cluster has ever
        // given that host a service, so it must not block every start from then on.
        let stays_unverified =
            self.stays_unverified(context) && (self.diverged || matches!(self.node_state, NodeState::Lost { .. }));
        self.unheard |= self.unverified
            && !stays_unverified
            && !self.has_answered_before(context)
            && context.has(FeatureGate::UnheardHostsHoldStarts);
        self.forget_inventories();
        self.unverified = stays_unverified;
    }

    /// With `two_node`, a host is unverified whenever it joins, and not only the first time.
    fn has_answered_before(&self, context: &Context) -> bool {
        self.facts.is_some() && context.two_node() && context.has(ReplayRule::PairsGoOnWithoutDisk)
    }

    /// Whether it is unverified, and the active protocol keeps it so when it leaves or its daemon restarts.
    pub(in crate::state) fn stays_unverified(&self, context: &Context) -> bool {
        self.unverified && context.has(ReplayRule::UnverifiedHostsHoldStarts)
    }

    fn forget_inventories(&mut self) {
        self.reported.clear();
        self.lacks_resource_agent = false;
        self.end_readiness();
    }

    /// Marks it as neither ready for services nor suspected of running unknown ones.
    pub(in crate::state) fn end_readiness(&mut self) {
        (self.ready, self.unverified) = (false, false);
    }

    /// Records the inventory of one kind. Returns whether that shows that an unresponsive hypervisor has recovered.
    pub(in crate::state::membership) fn note_inventory(&mut self, kind: &str) -> bool {
        self.reported.insert(kind.to_owned());
        let answers_again = kind == ServiceName::VM && self.hypervisor.error().is_some();
        self.unheard &= kind != ServiceName::VM;
        if answers_again {
            self.hypervisor.clear();
        }
        answers_again
    }

    /// Records that its hypervisor is unresponsive. Returns whether that is a change.
    pub(in crate::state::membership) fn note_unresponsive(&mut self, context: &Context, error: &str) -> bool {
        // Stop holding up all starts for an inventory that may never come, unless the host is from the other side of a
        // split brain.
        if self.unverified && !self.diverged {
            let stays_unheard = self.unheard && context.has(FeatureGate::UnheardHostsHoldStarts);
            (self.unverified, self.unheard) = (false, stays_unheard || !self.has_answered_before(context));
        }
        self.hypervisor.mark_unresponsive(context, error)
    }

    /// It is ready if it has sent the inventories of these kinds.
    pub(in crate::state::membership) fn review_ready(&mut self, kinds: &BTreeSet<&str>) {
        self.ready = kinds.iter().all(|kind| self.reported.contains(*kind));
        self.unverified &= !self.ready;
    }
}
