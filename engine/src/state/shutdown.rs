//! The shutdown of the whole cluster, by `belay shutdown` or because its hosts are shutting down one after another.
//!
//! No service starts or moves during it, and each service is stopped before those that it depends on.
//!
//! ```text
//!   belay shutdown ──► all services stop ──► the answer ──► hosts power off ──► hosts boot, and it is over
//! ```
//!
//! `plan/detect_shutdown.rs` and `plan/shutdown.rs` take these steps.

use super::State;
use super::context::Context;
use super::journal::event;
use belay_config::model::{DependMode, Policy};

use belay_proto::history::EventName;
use belay_proto::{BootId, Code, Index, NodeId, ReplayRule, RequestId};
use belay_proto::{ServiceName, Span, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Why no service starts or moves.
pub(super) const GOES_DOWN: &str = "the cluster shuts down";

/// How long a host may take to shut down while its migrations make progress. systemd forces the reboot or power-off
/// after 30 minutes (`JobTimeoutSec` of `reboot.target`), and the other units need some time to stop too.
const LONGEST_SHUTDOWN: Span = Span::seconds(28 * 60);

/// A shutdown expires this long after `shutdown_timeout`. Hosts that are still running by then have failed to power
/// off.
const EXPIRES_AFTER: Span = Span::seconds(600);

/// A shutdown that an administrator or a UPS asked for.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Shutdown {
    pub(crate) by: String,
    pub(crate) since: Timestamp,
    /// The requests that are waiting for an answer. There can be several, because each host's UPS software may send
    /// one.
    pub(crate) requests: Vec<RequestId>,
    /// The members when it began. Once `stopped` is set, the boots that are to power off.
    pub(crate) boots: BTreeMap<NodeId, BootId>,
    /// The entry in which the last service stopped or the timeout expired.
    pub(crate) stopped: Option<Index>,
    /// The services that were powered off forcibly, because their guests did not shut down.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) killed: BTreeSet<ServiceName>,
}

impl Context {
    /// The time allowed for moving or stopping all services when a host or the cluster shuts down.
    pub(crate) fn shutdown_timeout(&self) -> Span {
        self.cluster().map_or(Span::ZERO, |config| config.placement.shutdown_timeout)
    }

    /// By how much the progress of migrations may postpone the deadlines of a host that shuts down.
    ///
    /// There is no extension if an administrator has set the timeout, or if the whole cluster is shutting down. Either
    /// may be due to a UPS with a limited battery.
    pub(crate) fn longest_shutdown_extension(&self) -> Span {
        let is_default = self.cluster().is_some_and(|config| !config.placement.shutdown_timeout_is_fixed);
        if is_default && !self.is_shutting_down() && self.has(ReplayRule::ShutdownsWaitForProgress) {
            Span(LONGEST_SHUTDOWN.0.saturating_sub(self.shutdown_timeout().0))
        } else {
            Span::ZERO
        }
    }

    /// How much of `shutdown_timeout` may pass before a service's stop must begin.
    ///
    /// This leaves the service its `stop_timeout`, but at most half of the total. With a total of 300 s and a
    /// `stop_timeout` of 120 s, the stop begins after 180 s.
    pub(crate) fn time_before_stop(&self, name: &ServiceName) -> Span {
        self.time_before_stop_with(self.policy(name))
    }

    /// Like `time_before_stop`, for a service with this policy.
    pub(crate) fn time_before_stop_with(&self, policy: Option<&Policy>) -> Span {
        let (limit, stop) = (self.shutdown_timeout(), policy.map_or(Span::ZERO, |policy| policy.stop_timeout));
        Span(limit.0.saturating_sub(stop.0).max(limit.0 / 2))
    }

    /// A service followed by its transitive dependencies, as far as `counts` accepts their dependency mode.
    pub(crate) fn chain_from<'a>(
        &'a self,
        name: &'a ServiceName,
        counts: fn(DependMode) -> bool,
    ) -> impl Iterator<Item = &'a ServiceName> {
        let policy = move |name: &ServiceName| self.policy(name).filter(|policy| counts(policy.depend_mode));
        // This terminates because a valid configuration has no dependency cycles.
        std::iter::successors(Some(name), move |name| policy(name)?.depend.as_ref())
    }

    /// The transitive dependencies of these services, which must be stopped after them.
    pub(crate) fn needed_by<'a>(&'a self, others: impl Iterator<Item = &'a ServiceName>) -> BTreeSet<&'a ServiceName> {
        others.flat_map(|name| self.chain_from(name, |_| true).skip(1)).collect()
    }
}

impl State {
    /// By how much the progress of its migrations has postponed the deadlines of a host that is shutting down.
    #[must_use]
    pub fn shutdown_extension(&self, host: NodeId) -> Span {
        self.node(host).map_or(Span::ZERO, |node| node.shutdown_extension)
    }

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

    /// When the shutdown of the cluster ends even if its hosts are still running.
    #[must_use]
    pub fn shutdown_expires(&self) -> Option<Timestamp> {
        Some(self.context.shutdown.as_ref()?.since + self.context.shutdown_timeout() + EXPIRES_AFTER)
    }

    /// The entry that told this boot of a host to power off.
    pub(crate) fn told_to_power_off(&self, node: NodeId, boot: &BootId) -> Option<Index> {
        self.context.shutdown.as_ref().filter(|shutdown| shutdown.boots.get(&node) == Some(boot))?.stopped
    }
}

belay_proto::since! {
    struct Shutdown { POWER: by, since, requests, boots, stopped; WIRING: killed; }
}
