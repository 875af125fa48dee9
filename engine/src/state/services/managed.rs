//! `ManagedService`: mutable access to one service during an entry, and the bookkeeping for each change of phase.

use super::Services;
use super::stop_retry::StopRetry;
use super::stored_reasons::{StartWait, StoredFault};
use crate::life::{self, Event, Phase, StartWhen};
use crate::mutant::{self, Mutant};
use crate::overview::Overview;
use crate::reason::{EventDetail, EventText, VmFault, WaitReason};
use crate::state::context::Context;
use crate::state::failed_starts;
use crate::state::journal::{Cause, RecordedEvent, event};
use crate::state::membership::Membership;
use crate::state::requests::Requests;
use crate::state::services::record::{ExtraCopy, ServiceRecord};
use belay_proto::history::EventName;
use belay_proto::{Code, NodeId, ReplayRule, ServiceName};

/// A service that is being changed, and the parts of the state that such a change uses.
pub(crate) struct ManagedService<'a> {
    pub(super) name: &'a ServiceName,
    pub(super) record: &'a mut ServiceRecord,
    pub(super) context: &'a mut Context,
    pub(super) membership: &'a mut Membership,
    pub(super) requests: &'a mut Requests,
    /// All other services.
    pub(super) others: &'a Services,
}

impl ManagedService<'_> {
    pub(in crate::state) fn overview(&self) -> Overview<'_> {
        Overview { context: self.context, membership: self.membership, services: self.others }
    }

    pub(in crate::state) fn host_name(&self, node: NodeId) -> String {
        self.context.node_name(node)
    }

    /// Records an event about the service.
    pub(in crate::state) fn note(&mut self, happened: EventName, text: impl Into<EventText>, cause: Cause) {
        self.context.journal.note_service(self.name, &mut self.record.cause_chain, event(happened, text), cause);
    }

    /// Records what a host observed.
    pub(in crate::state) fn observe(
        &mut self,
        node: NodeId,
        happened: EventName,
        text: impl Into<EventText>,
        cause: Cause,
    ) {
        let seen = RecordedEvent { node: Some(node), ..event(happened, text) };
        self.context.journal.note_service(self.name, &mut self.record.cause_chain, seen, cause);
    }

    /// Records why the service is not running.
    pub(super) fn wait(&mut self, reason: WaitReason) {
        self.record.waiting = Some(StartWait::new(self.context, reason));
    }

    /// Records the event that the service begins to wait.
    pub(super) fn note_wait(&mut self, happened: EventName, reason: &WaitReason, cause: Cause) {
        self.note(happened, EventDetail::Waits(reason.clone()), cause);
    }

    pub(super) fn set_fault(&mut self, fault: Option<VmFault>) {
        self.record.fault = fault.map(|fault| StoredFault::new(self.context, fault));
    }

    /// Feeds an event to the life-cycle state machine (`life::next`) and applies the transition. Returns `false` if the
    /// event has no effect in the current phase.
    pub(in crate::state) fn transition(&mut self, event: &Event<'_>, cause: Cause) -> bool {
        let context = &*self.context;
        let Some(next) = life::next(&self.record.phase, event, &|node| context.node_name(node)) else { return false };
        if next.new_epoch && !(mutant::is(Mutant::StartWithoutNewEpoch) && matches!(next.phase, Phase::Starting { .. }))
        {
            self.record.epoch = self.record.epoch.next();
        }
        let boots = matches!(next.phase, Phase::Starting { .. }) && !matches!(event, Event::GoesOn) && next.new_epoch;
        if boots || matches!(next.phase, Phase::Stopped { .. } | Phase::Disabled) {
            self.record.guest_cpu = None;
        }
        self.note_rest(&next.phase);
        match next.reason {
            Some((happened, text)) => self.enter(next.phase, happened, text, cause),
            None => self.record.phase = next.phase,
        }
        self.follow_test(event);
        true
    }

    /// Changes the phase, and resets what belongs to the former one.
    fn enter(&mut self, phase: Phase, happened: EventName, text: EventText, cause: Cause) {
        self.leave_phase();
        self.review_claims(&phase);
        let record = &mut *self.record;
        let former = record.phase.owner();
        // A test run does not count as having run, so that the service's dependants continue without it.
        if former.is_some() && phase.owner() != former && !record.resource_group.is_tested {
            record.last_owner = former;
        }
        let runs_nowhere = |phase: &Phase| matches!(phase, Phase::Stopped { .. } | Phase::Disabled);
        if !(runs_nowhere(&record.phase) && runs_nowhere(&phase)) {
            record.unanswered.clear();
        }
        // A requested restart leaves the stop and begins the start in a single entry. That is no change of ownership.
        let again = record.decided == self.context.index && record.last_owner == phase.owner();
        if phase.owner().is_some() && phase.owner() != former && !again {
            record.owned_since = Some(self.context.time);
        }
        if phase.serves() || matches!(phase, Phase::Disabled | Phase::Stopped { wanted: StartWhen::AtNextView }) {
            (record.down_since, record.attempts.lock) = (None, None);
        } else {
            record.down_since.get_or_insert(self.context.time);
        }
        record.decided = self.context.index;
        record.transition = Some(self.context.time);
        record.waiting = None;
        record.fault = None;
        record.guest.changes_phase(&record.phase, &phase);
        record.lost_end = None;
        record.transfer = None;
        record.stop_retry = StopRetry::default();
        (record.resumes, record.stop_is_optional) = (false, false);
        if phase.owner().is_none() || matches!(phase, Phase::Migrating { .. }) {
            // The next placement considers all hosts, so earlier hints are out of date.
            record.failback_targets.clear();
        }
        if matches!(phase, Phase::Starting { .. }) {
            record.started_with = None;
        }
        if let Phase::Migrating { .. } = phase {
            record.host_history.snapshots_on = None;
        }
        record.host_history.saved_on = record.host_history.saved_on.filter(|host| match &phase {
            Phase::Starting { owner } => owner == host,
            // Any other transition invalidates the saved memory. Even a failed start may have loaded it.
            phase => runs_nowhere(phase) && runs_nowhere(&record.phase),
        });
        if let Phase::Started { owner } = phase {
            record.host_history.ran_on =
                if self.context.has(ReplayRule::LocalStateFollows) { Some(owner) } else { None };
            record.host_history.may_have_run_on = None;
            failed_starts::note_success(self.membership, self.name, owner);
        } else {
            // A pending probe of the owner is void in the new phase. `plan/copies.rs` repeats it when needed.
            record.change_copies(ExtraCopy::AskingOwner, ExtraCopy::Tolerated);
        }
        let seen = RecordedEvent { node: phase.owner().or(former), ..event(happened, text) };
        record.phase = phase;
        self.context.journal.note_service(self.name, &mut record.cause_chain, seen, cause);
    }

    /// Answers the request that the service is working on.
    pub(in crate::state) fn answer(&mut self, code: Code, reason: impl Into<String>) {
        if let Some(id) = self.record.request.take() {
            self.requests.answer(self.context, &id, code, reason, self.record.phase.owner());
        }
    }

    /// Answers that request with success.
    pub(in crate::state) fn answer_success(&mut self) {
        self.answer(Code::Success, "");
    }
}
