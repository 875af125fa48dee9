//! Fences victims: makes sure that a lost host is off, with the fence agents that its configuration names.
//!
//! The driver gets the complete list of victims whenever it changes. It fences them in parallel, so that one slow
//! device delays only the victims that share it. It carries out each attempt once, and reports one `FenceOutcome`. It
//! repeats the report while the work is listed, because a proposal can be lost with its ring. If a victim leaves the list
//! (the host came back, or an administrator confirmed that it is off), the driver stops its agent.
//!
//! An attempt carries out only the first half of a power cycle, and reports which devices switch the host on again.
//! That is separate work ([`Task::SwitchOn`]), for this member or another one.
//!
//! A host unfences itself in the same way ([`Task::Unfence`]).
//!
//! The driver must never report `Confirmed` without the success of every device of a method, run two agents for one
//! victim at a time, or run an agent without [`Run::needs_quorum`] that may switch a
//! host off or open its storage.

mod attempt;
mod device_checks;
mod driver;
mod fence_attempt;
mod input;
mod power_cycle;
mod progress;
mod sessions;
mod switch_on;
#[cfg(test)]
mod tests;

pub use driver::FenceDriver;
pub use input::text as input_text;
#[doc(hidden)] // For the fuzz targets.
pub use power_cycle::default_action_in_metadata;

use belay_engine::work::{Assignments, DeviceOrder, FenceWork, SwitchOnWork, WorkKind};
use belay_proto::NodeId;
use belay_proto::entry::What;
use belay_proto::fence_fault::DeviceFault;
use belay_proto::history::Severity;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How often to retry an agent while there is no quorum.
const QUORUM_POLL: Duration = Duration::from_millis(100);

/// Time limits of the fence driver.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The time limit of an agent, without its own waits and longer timeouts (60 s).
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
    /// The fence devices to check; none while a host has to be fenced.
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
    Report(What),
    /// Write to the log.
    Tell {
        /// The log level.
        severity: Severity,
        /// The victim's name.
        victim: String,
        /// Which attempt.
        attempt: u32,
        /// What.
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
    /// The time limit.
    pub within: Duration,
    /// Whether the shell must check quorum right before the run. Without quorum, the other hosts may be fencing this
    /// one.
    pub needs_quorum: bool,
    /// The run cuts the last power of the victim, or asks about that, so the victim must not answer afterwards.
    pub silence: Option<Silence>,
    /// What the run is for.
    pub purpose: Purpose,
    /// The host to fence or to switch on.
    pub victim: NodeId,
    /// The victim's name.
    pub victim_name: String,
    /// Which attempt.
    pub attempt: u32,
}

/// Where and when a victim must be silent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Silence {
    /// Its names and addresses.
    pub addresses: Vec<String>,
    /// How long after the end of the agent it may still answer.
    pub within: Duration,
    /// How long to wait after the end of the agent if the victim has not answered during the run.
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
    /// The device says that the victim is off. Only a run for [`Purpose::Status`] ends so.
    FoundOff,
    /// The device says that the victim is on, and the victim answers. Only with [`Purpose::Status`] and [`Run::silence`].
    FoundAnswering,
    /// The device says that the victim is off, but the victim answers. Only with [`Run::silence`].
    StillAnswers {
        /// Where, to continue "answers".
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
