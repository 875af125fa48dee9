//! What happens to a decision that breaks a promise: it is taken back, and the service is frozen in its former phase.
//!
//! The record again lists every host that may have a copy. What the entry itself proves is kept, because it stays
//! true. Work that was under way before continues, since it cannot be cancelled. No new work begins.

use super::{Before, Evidence, Invariant};
use crate::life::{Failure, MigrationStage, Phase};
use crate::state::State;
use belay_proto::entry::{What, WorkOutcome};
use belay_proto::{NodeId, ServiceName};
use std::collections::BTreeSet;

impl State {
    /// Takes back a decision about a service, and freezes the service.
    pub(super) fn contain(
        &mut self,
        name: &ServiceName,
        before: &Before,
        evidence: &Evidence<'_>,
        invariant: Invariant,
        what: String,
    ) {
        let held: BTreeSet<NodeId> =
            before.holders().into_iter().filter(|node| !evidence.frees(&self.context, name, before, *node)).collect();
        let phase = frozen_phase(before, evidence, &held);
        self.change(name, |service| service.take_back(before, phase, held, invariant, what));
    }
}

/// The phase in which the service is frozen: the former one, if it can still be true.
fn frozen_phase(before: &Before, evidence: &Evidence<'_>, held: &BTreeSet<NodeId>) -> Phase {
    let outcome = match &evidence.entry.what {
        What::Outcome { outcome, .. } => Some(outcome),
        _ => None,
    };
    match &before.phase {
        Phase::Stopped { .. }
        | Phase::Disabled
        | Phase::Failed { .. }
        | Phase::EndedFrozen { .. }
        | Phase::Seeking { .. } => before.phase.clone(),
        Phase::Stopping { owner, then }
            if held.contains(owner) && matches!(outcome, Some(WorkOutcome::StopFailed { .. })) =>
        {
            Phase::Failed { at: *owner, why: Failure::NotStopped { then: *then } }
        }
        Phase::Starting { owner } | Phase::Stopping { owner, .. } if held.contains(owner) => before.phase.clone(),
        Phase::Started { owner } if held.contains(owner) => before.phase.clone(),
        Phase::Migrating { .. } if *held == before.holders() && outcome.is_none() => before.phase.clone(),
        Phase::Migrating { from, to, .. } if held.contains(from) || held.contains(to) => {
            // The migration call ended, or one end is known. Ask the ends that have not answered.
            let absent = |end: &NodeId| (!held.contains(end)).then_some(false);
            Phase::Migrating {
                from: *from,
                to: *to,
                stage: MigrationStage::Looking { source: absent(from), target: absent(to) },
            }
        }
        Phase::Starting { .. } | Phase::Stopping { .. } | Phase::Started { .. } | Phase::Migrating { .. } => {
            Phase::WAITING
        }
    }
}
