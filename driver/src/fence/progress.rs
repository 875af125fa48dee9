//! How far an attempt to fence has come. Each value lives in the type whose end it shares: a method, or the call of one device.

use super::RunId;
use crate::Moment;
use belay_config::model::KnownAgent;
use std::time::Duration;

/// The current method.
#[derive(Debug, Default)]
pub(super) struct MethodProgress {
    /// Its position among the victim's methods.
    pub(super) position: usize,
    /// The position of its current device.
    pub(super) device: usize,
    /// Whether one of its devices has switched the victim off.
    pub(super) switched_off: bool,
    /// Its devices that must switch the victim on again.
    pub(super) switch_on: Vec<u32>,
    /// Whether the log already says that it waits for quorum.
    pub(super) reported_wait: bool,
}

impl MethodProgress {
    /// Goes on to the next device. The current one has the victim off, and after half a power cycle it owes the other half.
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
    /// The wait that the agent is told to leave out.
    pub(super) spared: Duration,
    /// Whether the device is still to be asked if the victim is off already.
    pub(super) asks_first: bool,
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
    /// For quorum, since without it the driver fences no host. Or the victim has a head start.
    Waits(Call, Moment),
    Asks(Call, RunId),
    /// No method's devices say that the victim is off yet, and this member only asks.
    AsksAgainAt(Moment),
    /// All methods failed, or there are none. The victim's watchdog resets it.
    WaitsForWatchdog,
    Fences(Call, RunId),
    /// The devices say that the victim is off. It has to leave the ring until then.
    WaitsForRing(Moment),
}

/// The victim's watchdog. Its time runs in every stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Watchdog {
    NotArmed,
    /// It must have reset the victim by then.
    ResetsAt(Moment),
    /// That time is over, and the attempt only waits for the end of its agent.
    HasReset,
}

impl Watchdog {
    pub(super) fn due(self) -> Option<Moment> {
        match self {
            Self::ResetsAt(at) => Some(at),
            Self::NotArmed | Self::HasReset => None,
        }
    }
}
