//! The handle through which a plan reads the state and submits decisions. It gives a plan no other way to write.
//!
//! Decisions take effect immediately, and one plan's decision can matter to a plan that has already run. The plans
//! therefore run in repeated passes, and the [`Draft`] tracks whether another pass is needed.

use super::scope::{self, Scope};
use crate::overview::Overview;
use crate::state::State;
use crate::state::decision::{Cause, Decision, DrainState, HostOrder, ServiceOrder};
use crate::state::services::Changes;
use belay_proto::ReplayRule;

/// The plans' handle on the state while an entry is being applied.
pub(crate) struct Draft<'a> {
    state: &'a mut State,
    scope: Scope,
    /// Whether a service was told to wait in this pass of the plans.
    has_waits: bool,
    /// Whether a decision of this pass may matter to a plan that ran before it.
    is_unsettled: bool,
}

impl<'a> Draft<'a> {
    pub(crate) fn of(state: &'a mut State, scope: Scope) -> Self {
        Self { state, scope, has_waits: false, is_unsettled: false }
    }

    /// The services that the entry and the decisions so far have changed. `None` if other services may be affected too,
    /// so that a plan must consider all of them.
    pub(crate) fn changes(&self) -> Option<&Changes> {
        (self.scope == Scope::Changes).then(|| self.state.overview().services.changes())
    }

    /// Applies a decision. `cause` becomes the cause of its first event.
    pub(crate) fn decide(&mut self, decision: Decision, cause: Cause) {
        self.is_unsettled |= self.unsettles(&decision);
        if scope::widens(&decision) {
            self.scope = Scope::All;
        }
        self.state.apply_decision(decision, cause);
    }

    /// Notes that a service is still waiting for the same reason, which a later start in this pass may change.
    pub(crate) fn note_wait(&mut self) {
        self.has_waits = true;
    }

    /// Ends a pass of the plans, and returns whether they need another one.
    pub(crate) fn end_pass(&mut self) -> bool {
        self.has_waits = false;
        std::mem::take(&mut self.is_unsettled)
    }

    /// Whether a decision requires another pass. That is the default. Decisions that plans repeat on every pass must be
    /// listed as exceptions, or the passes would never settle.
    fn unsettles(&mut self, decision: &Decision) -> bool {
        let Overview { context, membership, .. } = self.state.overview();
        let evacuates =
            || context.has(ReplayRule::FencingIsWeighed) && membership.iter().any(|(_, it)| it.evacuation.is_some());
        // The plans for a rolling update and for an evacuation depend on why a VM has not migrated.
        let reads_moves = || context.patch_run().is_some() || evacuates();
        match decision {
            Decision::Service(_, ServiceOrder::Wait(_)) => {
                self.has_waits = true;
                false
            }
            Decision::Service(name, ServiceOrder::MoveLater { .. }) if reads_moves() => {
                self.service(name).is_some_and(|record| record.moves.retry_at.is_none())
            }
            Decision::Service(_, ServiceOrder::MoveWaits(_)) if reads_moves() => true,
            // A start can change what other services are waiting for. Repeat only if something is waiting, because an
            // extra pass for each of a thousand starts would be too slow.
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
