//! The local state of a VM: what libvirt keeps on one host besides the definition, such as TPM state and UEFI
//! variables.
//!
//! The cluster replicates it through the log, so that the VM has it on whichever host it starts next.

use crate::definition::DefinitionText;
use crate::disk_claims::DiskClaims;
use crate::disk_lock::FormerHosts;
use crate::disks::KnownDisks;
use crate::table::table;
use crate::{Protocol, Since, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What a host needs in order to start a VM with the disks and local state that it had when it last ran.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalState {
    /// The VM ran last on this host. So libvirt there may know of changes that the cluster has not heard of.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ran_here: bool,
    /// The VM has been off on purpose since it last ran, so that this start is no recovery.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_rested: bool,
    /// The guest's memory is on this host, and it has run nowhere else since, so it is resumed instead of booted.
    /// Either an abandoned migration left it paused, or an administrator saved it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub resumes: bool,
    /// Its disks as they were when it last ran.
    #[serde(default, skip_serializing_if = "<[_]>::is_empty")]
    pub disks: KnownDisks,
    /// The disks that the cluster has granted to it. `None` if the protocol in force has no claims, so that it may use
    /// any disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claims: Option<DiskClaims>,
    /// The block device of the witness. The VM may not start with a disk on it, unless that is among its `disks`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub witness: Option<String>,
    /// The files of other VMs in the same directories as its disks. They must not be mistaken for newer images of this
    /// VM, even if a guest has written such an image header into its own disk.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub beside: Vec<String>,
    /// The host on which the VM ran last, if that was another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ran_on: Option<String>,
    /// The hosts whose locks on its disks a start may remove.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former_hosts: Option<Box<FormerHosts>>,
    /// The replicated parts.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub carried: BTreeMap<Part, LocalStateItem>,
    /// For each part whose current files the cluster could not get, the last files that it did get.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub older: BTreeMap<Part, PackedFiles>,
    /// Definitions that were changed in libvirt, and that nobody has adopted or reverted. The start fails if one of them
    /// replaces an image. Empty for a recovery, which always continues with the images that the VM was running on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub undecided: Vec<DefinitionText>,
}

table! {
    /// A kind of local state, which libvirt keeps on the VM's host and the cluster replicates.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    pub enum Part {
        /// The state of its emulated TPM.
        Tpm => "TPM's state",
        /// The variables of its UEFI firmware.
        Variables => "UEFI variables",
        /// The metadata of its snapshots. Their data is in the disks.
        Snapshots => "snapshots",
        /// The metadata of its checkpoints, on which incremental backups are based.
        Checkpoints => "checkpoints",
    }
    /// The part in words, after "its".
    pub fn describe(self) -> &'static str;
}

impl Part {
    /// Whether libvirt reads it from files when it starts the VM. The others are defined while the VM runs.
    #[must_use]
    pub fn precedes_start(self) -> bool {
        matches!(self, Self::Tpm | Self::Variables)
    }
}

/// One part of a VM's local state, as reported by the host that ran the VM last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalStateItem {
    /// Its files, or the reason why they could not be replicated.
    pub files: Result<PackedFiles, String>,
    /// Identifies the storage of the files, if it may be shared between hosts. On shared storage, the file there is
    /// always the newest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<String>,
    /// When the file of a TPM or of UEFI variables last changed, by the clock of its host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed: Option<Timestamp>,
    /// An administrator has deleted that file while the VM was off, so that libvirt creates a new one. `files` is what it
    /// had.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deleted: bool,
}

impl LocalStateItem {
    /// A part with these files, on no shared storage and of no known age.
    #[must_use]
    pub fn new(files: Result<PackedFiles, String>) -> Self {
        Self { files, storage: None, changed: None, deleted: false }
    }

    /// Whether a file on the VM's last host may replace this copy, if it last changed at that time.
    ///
    /// It usually has changes that the host could not report, or that an administrator has made. But a host can also go
    /// back in time: a power cut loses unflushed writes, a restored system has old files, and a mount point can hide one.
    #[must_use]
    pub fn yields_to(&self, changed: Option<Timestamp>) -> bool {
        self.deleted || self.changed.zip(changed).is_none_or(|(own, other)| own < other)
    }
}

/// Files as text: packed by one agent, for another one to unpack. Cheap to clone. The state of a TPM is a secret, so
/// debug output does not show it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PackedFiles(DefinitionText);

impl PackedFiles {
    /// The longest text that the cluster replicates, in bytes. A TPM takes 6 KB, and UEFI variables 1 to 20 KB.
    pub const MAX_BYTES: usize = DefinitionText::MAX_BYTES;

    /// The text.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.0
    }
}

impl From<String> for PackedFiles {
    fn from(text: String) -> Self {
        Self(text.into())
    }
}

impl Since for PackedFiles {
    fn since(&self) -> Protocol {
        Protocol::LOCAL_STATE
    }
}

crate::since! {
    enum Part { LOCAL_STATE: Tpm, Variables, Snapshots, Checkpoints; }
    struct LocalStateItem { LOCAL_STATE: files, storage; V0_6: changed, deleted; }
}
