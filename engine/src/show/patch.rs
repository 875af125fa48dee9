//! The run of `belay patch` in the status, and its alarm.

use crate::plan;
use crate::state::State;
use belay_proto::NodeId;
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::patch::{PatchOrder, PatchState, PatchStatus};

impl State {
    /// The present run or the last one, for a host with this order.
    #[must_use]
    pub fn patch_status(&self, order: Option<PatchOrder>) -> Option<PatchStatus> {
        let run = self.overview().context.patch.as_ref()?;
        let (state, detail) = match &run.paused {
            _ if run.left.is_empty() => (PatchState::Done, String::new()),
            _ if run.has_ended => (PatchState::Aborted, String::new()),
            Some(why) => (PatchState::Paused, why.clone()),
            None => (PatchState::Running, plan::patch::waits_for(self)),
        };
        Some(PatchStatus {
            state,
            by: run.by.clone(),
            began: self.date(run.began),
            done: run.done.clone(),
            skipped: run.skipped.clone(),
            left: run.left.clone(),
            step: run.step,
            since: self.date(run.since),
            detail,
            order,
        })
    }

    /// What a host has to do for the run, once a majority has stored that.
    #[must_use]
    pub fn patch_order(&self, host: NodeId) -> Option<PatchOrder> {
        plan::patch::order_for(self, host)
    }
}

pub(super) fn alarm(state: &State) -> Option<Alarm> {
    let run = state.overview().context.patch_run()?;
    let (why, host) = (run.paused.as_ref()?, state.node_name(*run.left.first()?));
    let text = format!("belay patch has paused at {host}: {why}; correct that, then: belay patch --resume");
    Some(AlarmKind::PatchPaused.alarm(text).on([host]))
}
