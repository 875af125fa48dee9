//! Names the excuses of the checks, and records which of them a run has needed.
//!
//! The summary of `belay-sim` counts the seeds for each. An excuse that nearly every seed needs has turned its check off,
//! and one that no seed needs can go.

use crate::sim::Sim;

/// A case that looks like a violation, and that a check lets pass. The reason stands beside that check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "the summary prints these names, and the checks explain them")]
pub enum Excuse {
    // An administrator has overridden Belay, or has left it no time.
    RunningHostConfirmedOff,
    DisarmedTooLate,
    // A host has decided alone.
    PairRestartsInPlace,
    PairHasOwnEpochs,
    PairHasOwnTpm,
    PairMissedRestart,
    PairHasOldAnswer,
    PairAnsweredAlone,
    PairRepeatsRequest,
    PairForgotItsOff,
    // Belay could not know.
    StopDuringPartition,
    FrozenVmStartedUnseen,
    LateCause,
    FencerMissedAnswer,
    AnswerExpired,
    UnreadableAfterHang,
    // Belay accepts it.
    PortClosedAfterShutdown,
    MemberFencedForFault,
    NoQuorumLeft,
    WitnessRefusesHalf,
    IsolatedHalfHasWon,
    OutageIsTooLong,
    PatchIsBlocked,
    PatchHasLostHost,
}

impl Sim {
    /// Returns `applies`, and records the excuse if it does. Call this last in a condition, so that the excuse counts
    /// only if the check would fail without it.
    pub(crate) fn excuse(&self, excuse: Excuse, applies: bool) -> bool {
        if applies {
            self.excuses.borrow_mut().insert(excuse);
        }
        applies
    }
}
