//! The interface between the fence driver and its two state machines, `FenceAttempt` and `SwitchOnAttempt`.

use super::{FenceAction, NO_ATTEMPT, Purpose, Run, RunEnd, RunId, Settings, Silence};
use crate::Moment;
use belay_engine::mutant::{self, Mutant};
use belay_engine::work::FenceWork;
use belay_proto::NodeId;
use belay_proto::entry::{EntryPayload, FenceOutcome, SignOfLife};
use belay_proto::history::Severity;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// An attempt to fence a victim or to switch it on again. A step returns `Some` when the attempt is over, and `None`
/// while it is waiting.
pub(super) trait Attempt: std::fmt::Debug + Send {
    fn target(&self) -> AttemptTarget<'_>;

    /// The run that the attempt waits for.
    fn run(&self) -> Option<RunId>;

    /// Starts the next run, or returns the result.
    fn next(&mut self, context: &mut AttemptContext<'_>) -> Option<AttemptEnd>;

    /// Cancels the attempt because its work has left the list. If an agent is running, the attempt lasts until that has
    /// exited, so that the next attempt cannot run a second agent for the same victim.
    fn cancel(&mut self, context: &mut AttemptContext<'_>) -> Option<AttemptEnd>;

    /// Handles the result of the agent's run.
    fn ended(&mut self, context: &mut AttemptContext<'_>, how: RunEnd) -> Option<AttemptEnd>;

    /// Applies changes of the work that arrive during the attempt, such as the victim leaving the ring.
    fn update(&mut self, _context: &mut AttemptContext<'_>, _work: &FenceWork) -> Option<AttemptEnd> {
        None
    }

    /// When the attempt's next timer expires, for example to retry while there is no quorum.
    fn due(&self) -> Option<Moment> {
        None
    }

    /// Continues after a timer has expired, or after another attempt has finished reading metadata.
    fn resume(&mut self, _context: &mut AttemptContext<'_>) -> Option<AttemptEnd> {
        None
    }

    /// The agent whose metadata this attempt reads.
    fn reads_metadata_of(&self) -> Option<&str> {
        None
    }

    /// The agent whose metadata this attempt waits for, while another attempt reads it.
    fn waits_for_metadata_of(&self) -> Option<&str> {
        None
    }
}

/// The result of an attempt.
#[derive(Debug)]
pub(super) enum AttemptEnd {
    /// The victim is no longer listed.
    Cancelled,
    /// The outcome to report.
    Known(FenceOutcome),
}

/// The victim and number of an attempt, for messages and reports.
#[derive(Clone, Copy, Debug)]
pub(super) struct AttemptTarget<'a> {
    pub(super) victim: NodeId,
    pub(super) name: &'a str,
    pub(super) attempt: u32,
    /// Whether the host unfences itself.
    pub(super) unfences: bool,
}

/// The driver's data that an attempt may use during one step.
#[derive(Debug)]
pub(super) struct AttemptContext<'a> {
    pub(super) now: Moment,
    pub(super) settings: &'a Settings,
    /// The default action of each agent whose metadata was read.
    pub(super) default_actions: &'a mut BTreeMap<String, Option<String>>,
    /// The agents whose metadata is being read.
    pub(super) metadata_requested: BTreeSet<String>,
    pub(super) last_run: &'a mut u64,
    pub(super) out: &'a mut Vec<FenceAction>,
}

impl AttemptContext<'_> {
    pub(super) fn run(
        &mut self,
        target: AttemptTarget<'_>,
        agent: &str,
        arguments: Vec<(String, String)>,
        within: Duration,
        purpose: Purpose,
        silence: Option<Silence>,
    ) -> RunId {
        *self.last_run += 1;
        let id = RunId(*self.last_run);
        let is_check = target.attempt == NO_ATTEMPT && matches!(purpose, Purpose::Status { .. });
        self.out.push(FenceAction::Run(Run {
            id,
            agent: agent.to_owned(),
            arguments,
            within,
            needs_quorum: (is_check || matches!(purpose, Purpose::Fence { .. } | Purpose::Unfence { .. }))
                && !mutant::is(Mutant::FencingWithoutQuorum),
            purpose,
            silence,
            victim: target.victim,
            victim_name: target.name.to_owned(),
            attempt: target.attempt,
        }));
        id
    }

    pub(super) fn stop(&mut self, run: RunId) {
        self.out.push(FenceAction::Stop(run));
    }

    /// Implements [`Attempt::cancel`] for an attempt that may be waiting for `run`. The run is stopped only once.
    pub(super) fn cancel(&mut self, run: Option<RunId>, cancelled: &mut bool) -> Option<AttemptEnd> {
        let Some(run) = run else { return Some(AttemptEnd::Cancelled) };
        if !std::mem::replace(cancelled, true) {
            self.stop(run);
        }
        None
    }

    pub(super) fn log(&mut self, target: AttemptTarget<'_>, severity: Severity, text: String) {
        let (victim, attempt) = (target.name.to_owned(), target.attempt);
        self.out.push(FenceAction::Log { severity, victim, attempt, text });
    }

    pub(super) fn note_sign(&mut self, target: AttemptTarget<'_>, sign: SignOfLife) {
        let (victim, attempt) = (target.victim, target.attempt);
        self.out.push(FenceAction::Report(EntryPayload::SignOfLife { victim, attempt, sign }));
    }
}
