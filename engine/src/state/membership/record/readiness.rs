//! What a host has said about its services since its daemon came into the view. Only this file uses the five fields that keep it.

use super::NodeRecord;
use crate::abilities::Abilities;
use crate::state::context::Context;
use belay_proto::{Rule, ServiceName};
use std::collections::BTreeSet;

/// The services that a question about a host is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadyFor {
    /// Those of all kinds.
    All,
    /// Trees of resources. They do not need its hypervisor, which may hang until one of them serves its disks again.
    Trees,
}

impl ReadyFor {
    pub(crate) fn of(name: &ServiceName) -> Self {
        if Abilities::of(name).needs_hypervisor { Self::All } else { Self::Trees }
    }
}

/// Whether the cluster knows what runs on a host, and can ask it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readiness<'a> {
    /// It has sent its inventories.
    Ready,
    /// It has not sent them. The state knows from before what may run there.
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
        /// That began when it joined for the first time, so it may run a service that never ran in this cluster.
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
    /// Whether the cluster knows which of these services run there, and can ask.
    #[must_use]
    pub fn readiness(&self, services: ReadyFor) -> Readiness<'_> {
        match (services, self.unresponsive.as_deref()) {
            (ReadyFor::Trees, _) if self.reported.contains(ServiceName::TREE) => Readiness::Ready,
            (ReadyFor::Trees, _) => Readiness::Awaited,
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

    /// Its daemon comes into the view, and has said nothing yet.
    pub(in crate::state::membership) fn await_inventories(&mut self, past_is_unknown: bool) {
        self.forget_inventories();
        (self.unverified, self.unresponsive, self.unheard) = (past_is_unknown, None, false);
    }

    /// Its daemon is not in the view any more.
    pub(in crate::state::membership) fn forget_inventories(&mut self) {
        self.reported.clear();
        self.lacks_resource_agent = false;
        self.end_readiness();
    }

    /// It runs nothing, and takes nothing.
    pub(in crate::state) fn end_readiness(&mut self) {
        (self.ready, self.unverified) = (false, false);
    }

    /// It has sent the inventory of a kind. Returns whether that shows that its hypervisor answers again.
    pub(in crate::state::membership) fn note_inventory(&mut self, kind: &str) -> bool {
        self.reported.insert(kind.to_owned());
        let answers_again = kind == ServiceName::VM && self.unresponsive.take().is_some();
        self.unheard &= !answers_again;
        if answers_again {
            (self.silent_since, self.hypervisor_restarted) = (None, None);
        }
        answers_again
    }

    /// Its hypervisor does not answer. Returns whether that is new.
    pub(in crate::state::membership) fn note_unresponsive(&mut self, context: &Context, error: &str) -> bool {
        if self.unverified && !self.diverged {
            let has_answered = self.facts.is_some() && context.two_node() && context.has(Rule::PairsGoOnWithoutDisk);
            (self.unverified, self.unheard) = (false, !has_answered);
        }
        if context.has(Rule::SilenceHasAnEnd) {
            self.silent_since.get_or_insert(context.time);
        }
        self.unresponsive.replace(error.to_owned()).is_none()
    }

    /// It is ready if it has sent the inventories of these kinds.
    pub(in crate::state::membership) fn review_ready(&mut self, kinds: &BTreeSet<&str>) {
        self.ready = kinds.iter().all(|kind| self.reported.contains(*kind));
        self.unverified &= !self.ready;
    }
}
