//! The fence driver: runs fence agents to make sure that a lost host (the victim) is off or cut off from its storage.
//!
//! The driver receives the complete list of victims whenever it changes. It fences them in parallel, so that a slow
//! device delays only the victims that share it. It carries out each attempt once (`fence_attempt/`) and reports one
//! `FenceOutcome`. It repeats that report for as long as the work is listed, because a proposal can be lost when the
//! ring changes. If a victim leaves the list, because it has rejoined or an administrator has confirmed that it is off,
//! the driver stops its agent.
//!
//! An attempt carries out only the "off" half of a power cycle, and reports which devices must switch the host on
//! again. That is separate work ([`Task::SwitchOn`]), which the engine may give to any member. Unfencing, by which a
//! host regains access to its storage after fabric fencing, uses the same state machine ([`Task::Unfence`]).
//!
//! The driver keeps these invariants:
//!
//! * It reports `Confirmed` only if every device of a method has succeeded.
//! * It runs at most one agent per victim at a time.
//! * Every run that may switch a host off or restore its storage access has [`Run::needs_quorum`] set.

mod attempt;
mod device_checks;
mod driver;
mod fence_attempt;
mod logins;
mod power_cycle;
mod progress;
mod sessions;
mod switch_on;
#[cfg(test)]
mod tests;
mod timeouts;

pub use driver::FenceDriver;
#[doc(hidden)] // For the fuzz targets.
pub use power_cycle::default_action_in_metadata;

use belay_engine::work::{Assignments, DeviceOrder, FenceWork, SwitchOnWork, WorkKind};
use belay_proto::NodeId;
use belay_proto::entry::EntryPayload;
use belay_proto::fence_fault::DeviceFault;
use belay_proto::history::Severity;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How often to retry an agent while there is no quorum.
const QUORUM_POLL: Duration = Duration::from_millis(100);

/// The timeouts of the fence driver.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The base timeout of an agent (60 s). Delays and longer timeouts of the individual device are added to it.
    pub time_limit: Duration,
    /// How often to repeat the report of an outcome while its work is listed (5 s).
    pub report_again: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self { time_limit: Duration::from_secs(60), report_again: Duration::from_secs(5) }
    }
}

/// The work on each victim.
pub type Wanted = BTreeMap<NodeId, Task>;

/// The work on one victim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Task {
    /// Fence the host.
    Fence(FenceWork),
    /// Switch the fenced host on again.
    SwitchOn(SwitchOnWork),
    /// Give this host access to its storage again.
    Unfence(SwitchOnWork),
}

impl Task {
    /// The attempt's number.
    #[must_use]
    pub fn attempt(&self) -> u32 {
        match self {
            Self::Fence(work) => work.attempt,
            Self::SwitchOn(work) | Self::Unfence(work) => work.attempt,
        }
    }
}

/// Extracts the work on victims from a host's work.
#[must_use]
pub fn wanted(assignments: &Assignments) -> Wanted {
    let tasks = assignments.work.iter().filter_map(|work| match &work.what {
        WorkKind::Fence(fence) => Some((fence.victim, Task::Fence(fence.clone()))),
        WorkKind::SwitchOn(on) => Some((on.victim, Task::SwitchOn(on.clone()))),
        WorkKind::Unfence(unfence) => Some((unfence.victim, Task::Unfence(unfence.clone()))),
        _ => None,
    });
    tasks.collect()
}

/// An input of the driver.
#[derive(Clone, Debug)]
pub enum FenceEvent {
    /// The complete new list of work on victims.
    Wanted(Wanted),
    /// The fence devices to monitor. `None` suspends the monitoring while a host has to be fenced.
    Devices(Option<Arc<DeviceOrder>>),
    /// An agent's run ended. The shell reports this once per run.
    Ended {
        /// The run's id.
        run: RunId,
        /// The result.
        how: RunEnd,
    },
    /// The time that [`FenceDriver::wake_at`] named has come.
    Woken,
}

/// An output of the driver, for the shell to carry out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FenceAction {
    /// Run an agent, and answer with [`FenceEvent::Ended`].
    Run(Run),
    /// Stop this run. It ends as [`RunEnd::Cancelled`], unless it ended before.
    Stop(RunId),
    /// Propose this to the cluster. The order of reports matters.
    Report(EntryPayload),
    /// Write to the log.
    Log {
        /// The log level.
        severity: Severity,
        /// The victim's name.
        victim: String,
        /// The number of the attempt.
        attempt: u32,
        /// The message.
        text: String,
    },
}

/// Identifies a run of one driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RunId(pub u64);

/// One run of an agent.
#[derive(Clone, PartialEq, Eq)]
pub struct Run {
    /// Repeated in [`FenceEvent::Ended`].
    pub id: RunId,
    /// The agent's name.
    pub agent: String,
    /// The keys and values that the agent reads, in order. They may contain passwords.
    pub arguments: Vec<(String, String)>,
    /// The timeout.
    pub within: Duration,
    /// Whether the shell must check quorum right before the run. Without quorum, the other hosts may be fencing this
    /// one.
    pub needs_quorum: bool,
    /// Set if the run switches or queries the last power device of a method. After an "off", the shell must then verify
    /// that the victim has stopped answering.
    pub silence: Option<Silence>,
    /// What the run is for.
    pub purpose: Purpose,
    /// The host to fence or to switch on.
    pub victim: NodeId,
    /// The victim's name.
    pub victim_name: String,
    /// The number of the attempt, from 1. A run that only monitors a device has [`NO_ATTEMPT`].
    pub attempt: u32,
}

/// The attempt number of a run that only monitors a fence device.
pub const NO_ATTEMPT: u32 = 0;

/// How the shell verifies that a victim has stopped answering after its device reported "off".
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Silence {
    /// The host names and addresses to ping.
    pub addresses: Vec<String>,
    /// How long the victim may keep answering after the agent has exited.
    pub within: Duration,
    /// How long to wait after the agent has exited, if the victim never answered during the run.
    ///
    /// The shell then cannot see when it went off, so it makes up for the `power_wait` that the agent was told to skip.
    pub unseen_wait: Duration,
}

impl std::fmt::Debug for Run {
    /// Leaves the arguments out: logs must not contain passwords.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { id, agent, purpose, victim, attempt, .. } = self;
        write!(f, "Run({id:?}, {agent}, {purpose:?}, node{victim}, attempt {attempt})")
    }
}

/// What an agent's run is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Read the agent's metadata, for its actions.
    Metadata,
    /// Ask a device whether the victim is off already.
    Status {
        /// The device.
        device: String,
    },
    /// Fence the victim.
    Fence {
        /// The fence method.
        method: String,
        /// The device of the method.
        device: String,
    },
    /// Switch on a victim that is proven off.
    SwitchOn {
        /// The device.
        device: String,
    },
    /// Give this host access to its storage again.
    Unfence {
        /// The device.
        device: String,
    },
}

/// The result of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunEnd {
    /// The agent exited with status 0.
    Succeeded {
        /// The agent's output; used for metadata only.
        output: String,
    },
    /// The device says that the victim is off. With [`Purpose::Fence`], the agent has succeeded and says that it had
    /// nothing to switch. Not every agent says so.
    FoundOff,
    /// The device says that the victim is on, and the victim answers. Only with [`Purpose::Status`] and
    /// [`Run::silence`].
    FoundAnswering,
    /// The device says that the victim is off, but the victim answers. Only with [`Run::silence`].
    StillAnswers {
        /// Where it answers, worded to complete the sentence "node2 still answers …".
        place: String,
    },
    /// The agent failed or could not be run.
    Failed {
        /// The error, without secrets.
        why: String,
        /// How the agent failed; none if it did not run.
        fault: Option<DeviceFault>,
    },
    /// The driver stopped the run.
    Cancelled,
    /// The shell did not run the agent, because this host has no quorum.
    NotQuorate,
}
