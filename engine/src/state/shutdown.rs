//! The whole cluster goes down: by `belay shutdown`, or because its hosts shut down in a row. No service starts or moves then,
//! and each one is stopped before those that it depends on.
//!
//! ```text
//!   belay shutdown ──► all services stop ──► the answer ──► each host switches itself off ──► hosts boot: over
//! ```
//!
//! `plan/going_down.rs` and `plan/shutdown.rs` take these steps.

use super::State;
use super::context::Context;
use super::journal::event;
use belay_config::model::{DependMode, Policy};

use belay_proto::history::EventName;
use belay_proto::{BootId, Code, Index, NodeId, RequestId};
use belay_proto::{ServiceName, Span, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Why no service starts or moves.
pub(super) const GOES_DOWN: &str = "the cluster shuts down";

/// A shutdown that an administrator or a UPS asked for.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Shutdown {
    pub(crate) by: String,
    pub(crate) since: Timestamp,
    /// The UPS program of each host may ask.
    pub(crate) requests: Vec<RequestId>,
    /// The members at its beginning; after `stopped`, those that switch themselves off.
    pub(crate) boots: BTreeMap<NodeId, BootId>,
    /// The entry in which the last service stopped, or the time was over.
    pub(crate) stopped: Option<Index>,
    /// The services whose guests did not shut down.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) killed: BTreeSet<ServiceName>,
}

impl Context {
    /// How long the services of a host or of the cluster may take to end.
    pub(crate) fn shutdown_timeout(&self) -> Span {
        self.cluster().map_or(Span::ZERO, |config| config.placement.shutdown_timeout)
    }

    /// How much of that time may pass before the stop of a service begins.
    pub(crate) fn time_before_stop(&self, name: &ServiceName) -> Span {
        self.time_before_stop_with(self.policy(name))
    }

    /// The same for a service with this policy.
    pub(crate) fn time_before_stop_with(&self, policy: Option<&Policy>) -> Span {
        let (limit, stop) = (self.shutdown_timeout(), policy.map_or(Span::ZERO, |policy| policy.stop_timeout));
        Span(limit.0.saturating_sub(stop.0).max(limit.0 / 2))
    }

    /// A service, the one that it depends on in such a mode, and so on.
    pub(crate) fn chain_from<'a>(
        &'a self,
        name: &'a ServiceName,
        counts: fn(DependMode) -> bool,
    ) -> impl Iterator<Item = &'a ServiceName> {
        let policy = move |name: &ServiceName| self.policy(name).filter(|policy| counts(policy.depend_mode));
        // A configuration has no circles.
        std::iter::successors(Some(name), move |name| policy(name)?.depend.as_ref())
    }

    /// The services that are stopped only after these.
    pub(crate) fn needed_by<'a>(&'a self, others: impl Iterator<Item = &'a ServiceName>) -> BTreeSet<&'a ServiceName> {
        others.flat_map(|name| self.chain_from(name, |_| true).skip(1)).collect()
    }
}

impl State {
    pub(super) fn shut_down(&mut self, id: &RequestId, by: &str) {
        if let Some(shutdown) = &mut self.context.shutdown {
            return shutdown.requests.push(id.clone());
        }
        let text = format!("{by} shuts the cluster down: first all VMs, then all hosts");
        self.context.note(event(EventName::ShutdownRequested, text), None);
        let (by, since, requests) = (by.to_owned(), self.context.time, vec![id.clone()]);
        let (boots, killed) = (self.membership.boots(), BTreeSet::new());
        self.context.shutdown = Some(Shutdown { by, since, requests, boots, stopped: None, killed });
    }

    pub(super) fn cancel_shutdown(&mut self, id: &RequestId, by: &str) {
        let reason = match self.context.shutdown.as_ref().map(|shutdown| shutdown.stopped) {
            None => "no shutdown was asked for",
            Some(None) => "the VMs start again",
            Some(Some(_)) => "the VMs start again, but hosts that have begun to switch themselves off go on",
        };
        self.end_shutdown(&format!("{by} cancelled it"));
        self.answer(id, Code::Success, reason);
    }

    pub(super) fn end_shutdown(&mut self, why: &str) {
        let Some(shutdown) = self.context.shutdown.take() else { return };
        let text = format!("the shutdown of the cluster is over: {why}");
        self.context.note(event(EventName::ShutdownOver, text), None);
        for id in shutdown.requests {
            self.answer(&id, Code::Aborted, why);
        }
    }

    /// The entry that told this boot of a host to switch itself off.
    pub(crate) fn told_to_power_off(&self, node: NodeId, boot: &BootId) -> Option<Index> {
        self.context.shutdown.as_ref().filter(|shutdown| shutdown.boots.get(&node) == Some(boot))?.stopped
    }
}

belay_proto::since! {
    struct Shutdown { POWER: by, since, requests, boots, stopped; WIRING: killed; }
}
