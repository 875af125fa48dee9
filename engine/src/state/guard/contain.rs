//! What happens to a decision that breaks a promise: it is taken back, and the service is frozen in its former phase.
//!
//! The record again lists every host that may have a copy. What the entry itself proves is kept, because it stays
//! true. Work that was under way before continues, since it cannot be cancelled. No new work begins.

use super::{Before, Evidence, Invariant, Tripped, holders};
use crate::life::{Failure, MigrationStage, Phase};
use crate::state::State;
use crate::state::journal::{Cause, event};
use crate::state::services::record::{ExtraCopy, ServiceRecord};
use belay_proto::entry::{What, WorkOutcome};
use belay_proto::history::{EventName, HistoryEvent};
use belay_proto::{Code, NodeId, ServiceName};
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
        self.change(name, |service| {
            let words = |phase: &Phase, epoch| {
                let hosts: Vec<String> = phase.hosts().into_iter().flatten().map(|node| service.place(node)).collect();
                let on = if hosts.is_empty() { String::new() } else { format!(" on {}", hosts.join(" and ")) };
                format!("{}{on} in epoch {epoch}", phase.shown())
            };
            let tripped = Tripped {
                invariant,
                entry: service.context.index,
                what,
                before: words(&before.phase, before.epoch),
                decided: words(&service.record.phase, service.record.epoch),
            };
            restore(service.record, before, evidence, held);
            service.record.decided = service.context.index;
            let text = format!("frozen by Belay itself, as a decision would have broken {}", tripped.words());
            let node = service.record.phase.owner();
            let seen = HistoryEvent { node, ..event(EventName::FrozenByGuard, text) };
            service.context.journal.note_service(name, &mut service.record.chain, seen, Cause::Before);
            service.answer(Code::Frozen, format!("Belay has frozen it: {}", tripped.words()));
            service.record.tripped = Some(tripped);
        });
    }
}

/// Restores a record, with these hosts as possible holders of a copy.
fn restore(record: &mut ServiceRecord, before: &Before, evidence: &Evidence<'_>, held: BTreeSet<NodeId>) {
    record.phase = frozen_phase(before, evidence, &held);
    if record.phase == before.phase {
        // No host has seen the new epoch, and the host that is at work reports with the old one.
        record.epoch = before.epoch;
        record.unanswered.clone_from(&before.unanswered);
    } else {
        record.epoch = record.epoch.max(before.epoch);
    }
    record.extra_copies.retain(|node, _| held.contains(node));
    for node in before.extra_copies.keys().filter(|node| held.contains(node)) {
        record.extra_copies.entry(*node).or_insert(ExtraCopy::Tolerated);
    }
    let of_phase = holders(&record.phase, &record.extra_copies, &BTreeSet::new());
    record.suspects =
        held.into_iter().filter(|node| !of_phase.contains(node) || before.suspects.contains(node)).collect();
    record.frozen = true;
    record.failback_targets.clear();
    record.moves.asked = None;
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
