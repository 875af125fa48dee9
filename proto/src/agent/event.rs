//! What the libvirt agent reports without being asked.

use crate::definition::DefinitionText;
use crate::disk_lock::LockNews;
use crate::entry::{DomainName, GoneReason};
use crate::facts::HostFacts;
use crate::local_state::{Carried, Part};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// An event on the hypervisor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AgentEvent {
    /// The host's size. The agent sends it before each [`AgentEvent::Connected`].
    Host(HostFacts),
    /// The connection to libvirt works. The daemon should call [`super::CallKind::List`].
    Connected,
    /// libvirt does not answer. Until [`AgentEvent::Connected`], the agent reports only processes that end.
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
    /// What belongs to a domain has changed, or the agent is new. `None`: libvirt has no such part of it any more.
    Carried {
        /// The domain's name.
        name: String,
        /// The part.
        part: Part,
        /// Its present content.
        carried: Option<Carried>,
    },
    /// A domain's process ended.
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
        /// libvirt's reason (`user`, `ioerror`, `migration`, …). It says `user` also for some of libvirt's own operations. A
        /// list has the right one.
        why: String,
    },
    /// The guest's kernel panicked. If libvirt pauses the guest for that, [`AgentEvent::Paused`] comes too. Otherwise the
    /// guest writes its own dump.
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
    /// Another set of storage hangs than before. The agent also sends it after it has looked for the first time.
    StorageHangs {
        /// The domains whose disks lie there, each with the mount point or the device.
        domains: BTreeMap<DomainName, String>,
        /// The other domains that have a file open there, such as an ISO or the target of a backup.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        other_files: BTreeMap<DomainName, String>,
    },
    /// A start has replaced libvirt's definition of the domain by a different one. It comes before the answer, also if the start fails.
    /// When the domain runs, it comes with the present text in both fields, since libvirt can add to it during the start.
    Replaced {
        /// The domain's name.
        name: String,
        /// The former definition, in libvirt's words.
        before: DefinitionText,
        /// The present one, in libvirt's words.
        now: DefinitionText,
    },
    /// The domain is defined in libvirt, or its definition or its devices changed. The agent sends it for each defined
    /// domain after [`AgentEvent::Connected`].
    Redefined {
        /// The domain's name.
        name: String,
    },
}

/// The source that noticed the end of a process.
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
