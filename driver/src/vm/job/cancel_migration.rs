//! Cancels a migration that may still be under way, so that the domain does not move after the job looked at it.

use super::context::{JobContext, JobState};
use super::{Backoff, Input, Wait, may_have_worked};
use crate::Moment;
use belay_proto::agent::CallKind;

/// Gives up when the agent does not answer until the deadline.
#[derive(Debug)]
pub(super) struct MigrationCancel {
    until: Moment,
    backoff: Backoff,
}

impl MigrationCancel {
    pub(super) fn begin(state: &mut JobState, context: &mut JobContext<'_>) -> Self {
        let cancelling = Self { until: context.now + context.settings.slack, backoff: Backoff::default() };
        cancelling.attempt(state, context);
        cancelling
    }

    /// Calls the agent, or waits for one until the deadline.
    fn attempt(&self, state: &mut JobState, context: &mut JobContext<'_>) {
        if context.agent_up || context.now >= self.until {
            state.ask(context, CallKind::CancelMigration { name: state.domain() }, context.settings.list_within);
        } else {
            state.wait = Wait::Agent(self.until);
        }
    }

    /// Returns whether the cancellation has ended.
    pub(super) fn step(&mut self, state: &mut JobState, context: &mut JobContext<'_>, input: Input) -> bool {
        match input {
            Input::Reply(reply) => {
                // The agent may have died during the call. The notice of its end may arrive after the answer.
                let again = reply.answer().is_err_and(|fault| may_have_worked(&fault)) && context.now < self.until;
                // A QEMU that hangs answers no further attempt either, and one that has exited has nothing to cancel.
                let service = &state.task.id.service;
                let again =
                    again && !context.guests.qemu_hangs(service) && !context.monitor.has_seen_exit(&state.uri, service);
                if again {
                    state.pause(context, &mut self.backoff);
                }
                !again
            }
            Input::Wake => {
                self.attempt(state, context);
                false
            }
        }
    }
}
