//! What the libvirt agent reports without being asked.

use crate::definition::DefinitionText;
use crate::disk_lock::LockNews;
use crate::entry::{DomainName, GoneReason};
use crate::facts::HostFacts;
use crate::local_state::{LocalStateItem, Part};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// An event on the hypervisor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AgentEvent {
    /// The host's size and hardware. The agent sends it before each [`AgentEvent::Connected`], and after a change.
    Host(HostFacts),
    /// The connection to libvirt works. The daemon should call [`super::CallKind::List`].
    Connected,
    /// libvirt is unresponsive. Until [`AgentEvent::Connected`], the agent reports only processes that exit.
    Disconnected {
        /// The error.
        reason: String,
    },
    /// A domain started. One that a migration brings here counts as started when its guest runs here.
    Started {
        /// The domain's name.
        name: String,
        /// The process id of QEMU, if known.
        pid: Option<u32>,
    },
    /// A migration to this host has ended.
    Received {
        /// The domain's name.
        name: String,
        /// Whether the guest runs here. Otherwise it never did, and the domain is gone.
        runs: bool,
    },
    /// Local state of a domain, such as its TPM, has changed. A newly started agent also sends it.
    Carried {
        /// The domain's name.
        name: String,
        /// The part.
        part: Part,
        /// Its current content; `None` if libvirt has no such part any more.
        carried: Option<LocalStateItem>,
    },
    /// A domain's process has exited.
    Gone {
        /// The domain's name.
        name: String,
        /// The reason, as far as the agent knows it yet.
        why: GoneReason,
        /// The process id, if known.
        pid: Option<u32>,
        /// The source that noticed it first.
        witness: Witness,
    },
    /// The guest is paused.
    Paused {
        /// The domain's name.
        name: String,
        /// libvirt's reason (`user`, `ioerror`, `migration`, …). libvirt also says `user` for some of its own
        /// operations; a list of the domains has the accurate reason.
        why: String,
    },
    /// The guest's kernel panicked. If libvirt pauses the guest for that, [`AgentEvent::Paused`] comes too. Otherwise
    /// the guest writes its own dump.
    Panicked {
        /// The domain's name.
        name: String,
    },
    /// The guest runs again after a pause.
    Resumed {
        /// The domain's name.
        name: String,
    },
    /// The guest rebooted itself.
    Rebooted {
        /// The domain's name.
        name: String,
    },
    /// The guest is powering itself off.
    ShuttingDown {
        /// The domain's name.
        name: String,
    },
    /// A disk failed.
    IoError {
        /// The domain's name.
        name: String,
        /// The disk and the error.
        detail: String,
    },
    /// Something has happened to a lock on a disk.
    DiskLock {
        /// The domain's name.
        name: String,
        /// What has happened.
        news: LockNews,
    },
    /// libvirt could not start the domain's QEMU: on this host for a `start`, or on the target for a `migrate`. The event
    /// precedes the answer.
    QemuDidNotStart {
        /// The domain's name.
        name: String,
        /// libvirt's error.
        error: String,
    },
    /// The set of storage that hangs has changed. The agent also sends this after its first probe.
    StorageHangs {
        /// The domains with disks on that storage, each with the mount point or the device.
        domains: BTreeMap<DomainName, String>,
        /// The other domains that have a file open there, such as an ISO or the target of a backup.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        other_files: BTreeMap<DomainName, String>,
    },
    /// A start or a `Define` has replaced libvirt's definition of the domain.
    ///
    /// The event precedes the answer, even if the start fails. Once the domain is running, it is sent with the current
    /// text in both fields, because libvirt can add to the definition during the start. That second event is left out
    /// if someone has edited the definition meanwhile.
    Replaced {
        /// The domain's name.
        name: String,
        /// The previous definition, as libvirt prints it.
        before: DefinitionText,
        /// The new definition, as libvirt prints it. If someone has edited it already, the text that libvirt was given.
        now: DefinitionText,
    },
    /// The domain is defined in libvirt, or its definition or its devices changed. The agent sends it for each defined
    /// domain after [`AgentEvent::Connected`].
    Redefined {
        /// The domain's name.
        name: String,
    },
}

/// The source that noticed that a process has exited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Witness {
    /// The kernel, through a pidfd.
    Pidfd,
    /// libvirt, through a lifecycle event.
    Libvirt,
    /// A list without the domain.
    List,
}
