//! The progress of a `FenceAttempt`. The fields are grouped by lifetime, per round, per method or per call of a device,
//! so that replacing one value resets everything that belongs to it.

use super::RunId;
use crate::Moment;
use belay_config::model::KnownAgent;
use belay_proto::fence_fault::MethodFault;
use std::time::Duration;

/// The current round of all methods.
#[derive(Debug, Default)]
pub(super) struct RoundProgress {
    /// Why the methods before the current one have failed.
    pub(super) reasons: Vec<String>,
    /// The same failures as structured data, without the output of the agents.
    pub(super) faults: Vec<MethodFault>,
    /// Whether it has left out a method or a device, because nothing could be switched at that time.
    pub(super) has_skipped: bool,
    /// Whether its query was stopped, so that the next round can begin.
    pub(super) is_cut_short: bool,
    /// Whether it has found a device back after an outage, so that the cluster is about to give the victim more time.
    pub(super) has_seen_outage_end: bool,
}

/// The current method.
#[derive(Debug, Default)]
pub(super) struct MethodProgress {
    /// Its position among the victim's methods.
    pub(super) position: usize,
    /// The position of its current device.
    pub(super) device: usize,
    /// Whether one of its devices has switched the victim off.
    pub(super) switched_off: bool,
    /// Whether one of its devices has reported "on" or has been switched, so that not all of them were off already.
    pub(super) found_on: bool,
    /// The positions of its devices that must switch the victim on again.
    pub(super) switch_on: Vec<u32>,
    /// Whether the warning about waiting for quorum has been logged.
    pub(super) reported_wait: bool,
}

impl MethodProgress {
    /// The beginning of the next method.
    pub(super) fn next(&self) -> Self {
        Self { position: self.position + 1, ..Self::default() }
    }

    /// Advances to the next device. If the current one did only the "off" half of a power cycle, it is recorded for the
    /// "on" half.
    pub(super) fn device_is_done(&mut self, is_power_cycle: bool) {
        if is_power_cycle {
            self.switch_on.extend(u32::try_from(self.device));
        }
        self.device += 1;
    }
}

/// The call of the current device's agent.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) agent: String,
    pub(super) arguments: Vec<(String, String)>,
    pub(super) within: Duration,
    /// The `power_wait` that the agent is told to skip. See `Silence::unseen_wait`.
    pub(super) skipped_power_wait: Duration,
    /// Whether a `status` query must still precede the action, to find out if the victim is off already.
    pub(super) queries_status_first: bool,
    /// Whether this is the first half of a power cycle.
    pub(super) is_power_cycle: bool,
}

impl Call {
    pub(super) fn known(&self) -> &'static KnownAgent {
        KnownAgent::named(&self.agent)
    }
}

/// What the attempt waits for.
#[derive(Debug)]
pub(super) enum Stage {
    /// Another attempt reads the same agent's metadata.
    WaitsForMetadata(Call),
    ReadsMetadata(Call, RunId),
    /// The call is delayed until this time, because there is no quorum, or the victim's head start has not expired.
    Waits(Call, Moment),
    /// The agent is running a `status` query, which was requested at this time.
    QueriesStatus(Call, RunId, Moment),
    /// No method has proven the victim down in this round. The next one begins at this time.
    Pauses(Moment),
    /// The agent is running the fence action.
    Fences(Call, RunId),
    /// The devices report "off", but the victim is still in the ring. The method fails unless it leaves by this time.
    WaitsForRing(Moment),
}

/// The timer for the victim's watchdog. It runs in every stage of the attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Watchdog {
    NotRunning,
    /// The watchdog must have reset the victim by this time.
    ResetsAt(Moment),
    /// The timer has expired, and the attempt only waits for its agent to exit.
    HasReset,
}

impl Watchdog {
    pub(super) fn due(self) -> Option<Moment> {
        match self {
            Self::ResetsAt(at) => Some(at),
            Self::NotRunning | Self::HasReset => None,
        }
    }
}
