//! The protocol between the daemon and its libvirt agent: one JSON object per line, calls on stdin, answers and events
//! on stdout. `agents/PROTOCOL.md` describes it.

mod event;

pub use event::{AgentEvent, Witness};

use crate::check::{Finding, Found};
use crate::cpu::Cpu;
use crate::definition::DefinitionText;
use crate::disk_claims::DiskClaims;
use crate::disk_lock::HeldLock;
use crate::disks::{DiskFacts, KnownDisks};
use crate::entry::DomainName;
use crate::facts::Size;
use crate::guest::{Depth, Vitals};
use crate::ids::NodeId;
use crate::local_state::{LocalState, LocalStateItem, Part};
use crate::migration::{Route, Transfer};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The version of this protocol. The agent's first line carries it.
pub const AGENT_VERSION: u16 = 1;

/// The longest line that either side accepts, in bytes. A domain definition of a few MiB fits.
pub const MAX_LINE_BYTES: usize = 8 * 1024 * 1024;

/// A call, from the daemon to the agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call {
    /// Chosen by the daemon; the answer repeats it.
    pub id: u64,
    /// After this many milliseconds the agent answers [`FaultKind::Deadline`], even if libvirt still works on the call.
    pub deadline_ms: u64,
    /// The operation.
    pub what: CallKind,
}

/// The operations of the agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CallKind {
    /// List all running domains, from libvirt or from the process table, in one libvirt call.
    List,
    /// Create a transient domain. Succeeds if a domain of this name and UUID already runs.
    Start {
        /// The name that the definition must have.
        name: String,
        /// The definition, verbatim.
        xml: DefinitionText,
        /// The disks and local state that the domain had when it last ran.
        #[serde(default, rename = "belongings")]
        local_state: LocalState,
    },
    /// Ask the guest to shut down, and destroy it after `grace_ms`. A grace of 0 destroys it at once. The answer is
    /// [`Answer::NothingToStop`] if the domain does not run.
    Stop {
        /// The domain's name.
        name: String,
        /// The guest's time to shut down, in milliseconds.
        grace_ms: u64,
        /// How much longer it gets while it keeps writing to its disks.
        #[serde(default)]
        extra_ms: u64,
        /// Whether to destroy the guest after that time (`no_kill` unset). Otherwise the call fails, or, with a grace
        /// of 0, the agent kills the process without libvirt and lets it write nothing more.
        destroy: bool,
    },
    /// Resume a guest that QEMU paused because a disk failed, unless the storage is still full. QEMU repeats the
    /// requests that failed.
    Resume {
        /// The domain's name.
        name: String,
    },
    /// Read the liveness counters of running domains, to detect hangs.
    Vitals {
        /// How thoroughly to probe each.
        guests: BTreeMap<DomainName, Depth>,
    },
    /// Find out whether QEMU's agent in a guest answers.
    AskGuestAgent {
        /// The domain's name.
        name: String,
    },
    /// Save a screenshot of a guest, replacing the previous one.
    Screenshot {
        /// The domain's name.
        name: String,
        /// Where to save it.
        folder: String,
    },
    /// Run the `status_program` of a VM.
    StatusProgram {
        /// The domain's name.
        name: String,
        /// The command for the shell.
        command: String,
    },
    /// Migrate a running domain to another host. A guest that sleeps is woken first.
    Migrate {
        /// The domain's name.
        name: String,
        /// The target's libvirt URI.
        to: String,
        /// Whether the guest runs during the migration; otherwise it is paused.
        live: bool,
        /// Whether to tunnel the data through libvirt's own connection.
        tunnelled: bool,
        /// If QEMU is to encrypt the memory: the name in the target's certificate.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        tls_name: Option<String>,
        /// The cluster's copy of its snapshot metadata. libvirt cannot migrate a domain with snapshots, so the agent
        /// deletes libvirt's metadata first. The snapshots' data stays in the disks.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        snapshots: Option<LocalStateItem>,
        /// The network route and bandwidth limit. Without them, the answer is [`Answer::Migrated`].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        route: Option<Route>,
    },
    /// Read the progress of a migration that this agent has begun, and adjust its limits.
    SteerMigration {
        /// The domain's name.
        name: String,
        /// The maximum downtime: QEMU pauses the guest as soon as it can send the remaining memory within this time.
        /// `None` leaves the limit as it is.
        pause_ms: Option<u64>,
        /// Replaces [`Route::shared_by`].
        shared_by: u32,
    },
    /// Cancel a migration that is under way.
    CancelMigration {
        /// The domain's name.
        name: String,
    },
    /// Abort the backup, dump or snapshot of a domain. Only a host that is shutting down does that, to let the guest
    /// migrate.
    AbortJob {
        /// The domain's name.
        name: String,
    },
    /// Restore the snapshot and checkpoint metadata that libvirt lacks for a running domain.
    PutBack {
        /// The domain's name.
        name: String,
        /// The cluster's copy of that metadata.
        carried: BTreeMap<Part, LocalStateItem>,
    },
    /// Read the definition of a domain, running or not.
    Definition {
        /// The domain's name.
        name: String,
    },
    /// Resolve the disks of running domains, without a change.
    DisksInUse {
        /// The names of the domains.
        names: Vec<DomainName>,
    },
    /// Define a domain persistently in libvirt, without autostart. A running domain keeps running unchanged.
    Define {
        /// The name that the definition must have.
        name: String,
        /// The definition, verbatim.
        xml: DefinitionText,
        /// The persistent definition that libvirt is expected to have. If an administrator has changed it meanwhile,
        /// nothing is defined, and the answer is [`Answer::Definition`].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        replaces: Option<DefinitionText>,
    },
    /// Undefine a domain in libvirt, unless something else would be lost with it. A running domain keeps running, and
    /// libvirt forgets it when it exits.
    Undefine {
        /// The domain's name.
        name: String,
        /// Also delete its snapshot and checkpoint metadata, because the cluster's copy is newer.
        #[serde(default)]
        lists: bool,
    },
    /// Give a domain that is shut off another name. Succeeds if libvirt has no domain with the former name and this
    /// UUID.
    Rename {
        /// The new name.
        name: String,
        /// The former name.
        former: String,
        /// The domain's UUID.
        uuid: String,
    },
    /// Find out whether a domain could start here, without a change.
    Check {
        /// The name that the definition must have.
        name: String,
        /// The definition, verbatim.
        xml: String,
        /// Whether the definition comes from libvirt's own directory, so that libvirt must keep it.
        kept_by_libvirt: bool,
        /// Its disks as they were when it last ran.
        #[serde(default, skip_serializing_if = "<[_]>::is_empty")]
        disks: KnownDisks,
    },
    /// Find out whether libvirt accepts a definition, without a change.
    Validate {
        /// The name that the definition must have.
        name: String,
        /// The definition, verbatim.
        xml: DefinitionText,
        /// The block device of the witness, on which no disk may be.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        witness: Option<String>,
    },
    /// Find what is wrong with libvirt on this host, and between it and libvirt on the others. The daemon adds its own
    /// checks of the host to the answer.
    CheckHost {
        /// The other hosts that are online.
        others: Vec<OtherHost>,
        /// Whether this host relies on its watchdog. The daemon checks the watchdog itself, but older agents refuse a
        /// call without this field.
        watchdog: bool,
        /// The block device of the witness, on which no domain may have a disk.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        witness: Option<String>,
    },
}

/// Another host, as this one reaches it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OtherHost {
    /// Its number.
    pub node: NodeId,
    /// Its name in `cluster.conf`.
    pub name: String,
    /// Its name or address for corosync.
    pub address: String,
    /// The libvirt URIs to which VMs migrate there.
    pub migration: Vec<MigrationTarget>,
}

/// Where VMs migrate to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MigrationTarget {
    /// The libvirt URI of the other host.
    pub uri: String,
    /// Whether all data takes libvirt's own connection. Otherwise the emulators need a port of their own.
    pub tunnelled: bool,
    /// See [`Route::address`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
}

/// The result of validating a definition with libvirt on one host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Objections {
    /// Why no host can use the definition; `None` if some host might.
    pub refused: Option<String>,
    /// What else may be wrong.
    pub notes: Vec<String>,
    /// The disks that the domain would use. The agent sends them to the daemon, which turns them into `conflict`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claims: Option<DiskClaims>,
    /// Which of its disks another VM or the witness is using, and what to do about it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub conflict: Option<String>,
}

/// What libvirt knows of a domain. Both definitions are `None` if it does not know the domain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DomainDefinition {
    /// The definition for its next start; none for a transient domain.
    pub persistent: Option<DefinitionText>,
    /// The definition of the running domain, with all changes since its start; none if it does not run.
    pub running: Option<DefinitionText>,
    /// Whether it has the state that `virsh managedsave` stored.
    #[serde(default)]
    pub saved: bool,
    /// The number of its snapshots.
    #[serde(default)]
    pub snapshots: u32,
    /// The number of its checkpoints.
    #[serde(default)]
    pub checkpoints: u32,
    /// Whether libvirt starts it with its host.
    #[serde(default)]
    pub autostart: bool,
    /// What the definition of the running domain does not say of its disks, by their names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub disks: BTreeMap<String, DiskFacts>,
    /// Whether QEMU writes to an image that libvirt does not name. `running` and `disks` have QEMU's images.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_unknown_image: bool,
    /// The disks that the running domain uses; none if it does not run, or if its storage does not answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claims: Option<DiskClaims>,
    /// The CPU model of the running guest, with all its features; none if the guest has the CPU of its host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu: Option<Arc<Cpu>>,
}

impl DomainDefinition {
    /// What only libvirt on this host has of the domain, and would be lost if it were undefined. `lists_are_old` says
    /// that the cluster has newer snapshot and checkpoint metadata.
    #[must_use]
    pub fn extras(&self, lists_are_old: bool) -> Option<&'static str> {
        match () {
            () if self.saved => Some("its saved state"),
            () if lists_are_old => None,
            () if self.snapshots > 0 => Some("its snapshots"),
            () if self.checkpoints > 0 => Some("its checkpoints"),
            () => None,
        }
    }
}

/// A line from the agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AgentLine {
    /// The first line.
    Hello {
        /// [`AGENT_VERSION`].
        version: u16,
        /// The hypervisor it serves.
        uri: String,
    },
    /// The answer to a call.
    Answer {
        /// The call's id.
        id: u64,
        /// The result.
        result: Result<Answer, Fault>,
    },
    /// An event that no call asked for.
    Event(AgentEvent),
}

/// The result of a successful call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// Answers [`CallKind::List`].
    Domains(Vec<Domain>),
    /// Answers [`CallKind::Start`]: the domain runs.
    Started {
        /// The process id of QEMU.
        pid: Option<u32>,
        /// Whether the domain ran before the call.
        already: bool,
    },
    /// Answers [`CallKind::Start`]: nothing was started, because the cluster has not granted all these disk claims.
    NeedsDisks(DiskClaims),
    /// Answers [`CallKind::Start`]: the domain does not run, because one of its disks is locked.
    DiskLocked(HeldLock),
    /// Answers [`CallKind::DisksInUse`]. A domain that does not run has no claims, and one whose storage does not
    /// answer is left out.
    DisksInUse(BTreeMap<DomainName, DiskClaims>),
    /// Answers [`CallKind::Stop`]: the domain ran here and has ended.
    Stopped {
        /// Whether the agent destroyed it.
        destroyed: bool,
    },
    /// Answers [`CallKind::Stop`]: the domain did not run here, or left by a migration before it stopped.
    NothingToStop,
    /// Answers [`CallKind::Resume`]: the guest runs. It is paused again at once if the disk still fails.
    Resumed,
    /// Answers [`CallKind::Resume`]: the snapshot or dump has ended, and has left the guest paused, perhaps on purpose.
    LeftPaused,
    /// Answers [`CallKind::Resume`]: the guest stays paused, since the storage of this file is full.
    StorageFull {
        /// The file.
        file: String,
    },
    /// Answers [`CallKind::Vitals`], for the domains that have a process on this machine.
    Vitals(BTreeMap<DomainName, Vitals>),
    /// Answers [`CallKind::AskGuestAgent`].
    GuestAgent {
        /// False if the guest has no agent, or its agent is unresponsive. An error from the agent counts as an answer.
        answers: bool,
    },
    /// Answers [`CallKind::Screenshot`].
    Screenshot {
        /// The path of the screenshot.
        file: String,
    },
    /// Answers [`CallKind::StatusProgram`].
    ProgramEnded {
        /// How it has failed, if it has.
        failure: Option<String>,
    },
    /// Answers [`CallKind::Migrate`]: libvirt reports success.
    Migrated,
    /// Like `Migrated`, if libvirt has also reported the downtime.
    Switched {
        /// How long the guest was paused, in milliseconds.
        pause_ms: u64,
    },
    /// Answers [`CallKind::Migrate`] if the migration did not begin because of this job.
    Busy(crate::migration::ForeignJob),
    /// Answers [`CallKind::SteerMigration`]; none before and after the transfer.
    Transfers(Option<Transfer>),
    /// Answers [`CallKind::CancelMigration`] and [`CallKind::AbortJob`].
    Cancelled,
    /// Answers [`CallKind::PutBack`], also if nothing was missing.
    PutBack,
    /// Answers [`CallKind::Definition`].
    Definition(DomainDefinition),
    /// Answers [`CallKind::Define`].
    Defined,
    /// Answers [`CallKind::Undefine`], also if there was no definition.
    Undefined,
    /// Answers [`CallKind::Rename`].
    Renamed,
    /// Answers [`CallKind::Validate`].
    Validated(Objections),
    /// Answers [`CallKind::Check`]: all problems, or none.
    Checked(Vec<Finding>),
    /// Answers [`CallKind::CheckHost`]: all problems, or none, with the running domains that each concerns.
    HostChecked(Vec<Found>),
}

/// A domain that exists on this hypervisor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Domain {
    /// Its name.
    pub name: String,
    /// Its UUID in the canonical form.
    pub uuid: String,
    /// Its state.
    pub state: DomainState,
    /// libvirt's reason if the guest is paused (`user`, `ioerror`, `dump`, …).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused: Option<String>,
    /// The process id of QEMU, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pid: Option<u32>,
    /// Its size, if libvirt reported it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<Size>,
}

/// The state of a domain. In each of them the domain has a process; the agent lists no others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DomainState {
    /// The guest runs.
    Running,
    /// The guest is paused.
    Paused,
    /// The guest is shutting down. Its process still exists.
    ShuttingDown,
    /// The guest's kernel panicked. libvirt keeps its process, and does nothing more about it.
    Crashed,
    /// The guest has suspended itself.
    Suspended,
    /// Its guest has not run here yet, because it is still migrating here or starting. It does not count as a running
    /// copy.
    Incoming,
    /// Its guest is paused until its migration to another host completes.
    Outgoing,
    /// A migration that libvirt has abandoned left its guest paused. The guest may be running at the target.
    Halted,
    /// libvirt is unresponsive, but the process exists.
    Alive,
}

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Fault {
    /// The kind of failure, on which the daemon's reaction depends.
    pub kind: FaultKind,
    /// A sentence for a person.
    pub message: String,
}

/// The kinds of failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FaultKind {
    /// The definition is not XML, or not a domain.
    BadDefinition,
    /// The definition has another domain name.
    WrongName,
    /// libvirt refused or failed, and the domain does not run as a result of this call.
    Failed,
    /// The call timed out. Whether it took effect is unknown.
    Deadline,
    /// libvirt cannot be reached. Whether the call took effect is unknown.
    Unreachable,
    /// A stop failed before the guest was asked, so it has had no effect.
    NotDelivered,
    /// The hypervisor does not support the operation.
    Unsupported,
    /// The call is invalid.
    BadCall,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::GoneReason;

    #[test]
    fn lines_look_as_the_protocol_document_shows_them() {
        let call = Call { id: 7, deadline_ms: 5000, what: CallKind::List };
        assert_eq!(serde_json::to_string(&call).ok().as_deref(), Some(r#"{"id":7,"deadline_ms":5000,"what":"list"}"#));
        let gone = AgentLine::Event(AgentEvent::Gone {
            name: "web1".into(),
            why: GoneReason::Died,
            pid: Some(42),
            witness: Witness::Pidfd,
        });
        assert_eq!(
            serde_json::to_string(&gone).ok().as_deref(),
            Some(r#"{"event":{"gone":{"name":"web1","why":"died","pid":42,"witness":"pidfd"}}}"#)
        );
        let answer = AgentLine::Answer { id: 7, result: Ok(Answer::Stopped { destroyed: true }) };
        assert_eq!(
            serde_json::to_string(&answer).ok().as_deref(),
            Some(r#"{"answer":{"id":7,"result":{"Ok":{"stopped":{"destroyed":true}}}}}"#)
        );
    }
}
