//! The decisions of [plans](crate::plan) as data, and the one place that applies them.
//!
//! Plans get a [`Draft`], through which they can read the state and decide, and nothing else. A decision says what is to
//! happen. Its effects, its events and its sentences are here, and for a service in `services/orders.rs`.

mod cluster;
mod host;
mod service;

use super::State;
pub(crate) use super::journal::Cause;
use super::services::{Changes, orders};
use crate::plan::scope::{self, Scope};
use belay_proto::{NodeId, Rule, ServiceName};
pub(crate) use cluster::ClusterOrder;
pub(crate) use host::{DrainState, FenceEnd, HostOrder};
pub(crate) use service::{CancelReason, ServiceOrder, StopReason};

/// What a plan has decided.
#[derive(Debug)]
pub(crate) enum Decision {
    Service(ServiceName, ServiceOrder),
    Host(NodeId, HostOrder),
    Cluster(ClusterOrder),
}

/// The state while plans decide about an entry.
pub(crate) struct Draft<'a> {
    state: &'a mut State,
    scope: Scope,
    /// Whether a service was told to wait in this pass of the plans.
    has_waits: bool,
    /// Whether a decision of this pass may matter to a plan that ran before it.
    is_unsettled: bool,
}

impl<'a> Draft<'a> {
    pub(super) fn of(state: &'a mut State, scope: Scope) -> Self {
        Self { state, scope, has_waits: false, is_unsettled: false }
    }

    /// The services that the entry and the decisions so far have changed. `None` if any other service may be concerned too.
    pub(crate) fn changes(&self) -> Option<&Changes> {
        (self.scope == Scope::Changes).then(|| self.state.services.changes())
    }

    /// Applies a decision. Its first event names the cause.
    pub(crate) fn decide(&mut self, decision: Decision, cause: Cause) {
        self.is_unsettled |= self.unsettles(&decision);
        if scope::widens(&decision) {
            self.scope = Scope::All;
        }
        match decision {
            Decision::Service(name, order) => {
                self.state.change(&name, |service| orders::apply(service, order, cause));
            }
            Decision::Host(node, order) => {
                let cause = cause.or_last(self.state.membership.last_event(node));
                host::apply(self.state, node, order, cause);
            }
            Decision::Cluster(order) => cluster::apply(self.state, order, cause.or_last(None)),
        }
    }

    /// A service waits as it did before. A later start may change what it waits for.
    pub(crate) fn note_wait(&mut self) {
        self.has_waits = true;
    }

    /// Ends a pass of the plans, and returns whether they need another one.
    pub(crate) fn end_pass(&mut self) -> bool {
        self.has_waits = false;
        std::mem::take(&mut self.is_unsettled)
    }

    /// Any decision does, unless it is listed here. Those that plans repeat with each entry must be.
    fn unsettles(&mut self, decision: &Decision) -> bool {
        let state = &*self.state;
        let evacuates = || {
            state.context.has(Rule::FencingIsWeighed) && state.membership.iter().any(|(_, it)| it.evacuation.is_some())
        };
        // The plans for `belay patch` and for an evacuation read why a VM stays.
        let reads_moves = || state.context.patch_run().is_some() || evacuates();
        match decision {
            Decision::Service(_, ServiceOrder::Wait(_)) => {
                self.has_waits = true;
                false
            }
            Decision::Service(name, ServiceOrder::MoveLater { .. }) if reads_moves() => {
                self.service(name).is_some_and(|record| record.moves.retry_at.is_none())
            }
            Decision::Service(_, ServiceOrder::MoveWaits(_)) if reads_moves() => true,
            // It changes what others wait for. A second pass for each of a thousand plain starts would be too slow.
            Decision::Service(_, ServiceOrder::Start { .. }) => self.has_waits || evacuates(),
            Decision::Service(
                _,
                ServiceOrder::Queue { .. } | ServiceOrder::MoveWaits(_) | ServiceOrder::MoveLater { .. },
            )
            | Decision::Host(_, HostOrder::Drain(DrainState::Blocked(_))) => false,
            _ => true,
        }
    }
}

impl std::ops::Deref for Draft<'_> {
    type Target = State;

    fn deref(&self) -> &State {
        self.state
    }
}
