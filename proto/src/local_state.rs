//! The local state of a VM: what libvirt keeps of it on one host, besides its definition.

use crate::definition::DefinitionText;
use crate::disk_claims::DiskClaims;
use crate::disk_lock::FormerHosts;
use crate::disks::KnownDisks;
use crate::table::table;
use crate::{Protocol, Since};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What a host must know of a VM's past to start it from what it had last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalState {
    /// The VM ran last on this host. So libvirt there has its newest disks, TPM and snapshots.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ran_here: bool,
    /// The guest's memory is here, and it has run nowhere else since: a migration halted it and was never ended, or an administrator
    /// saved it. So it goes on instead of booting.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub resumes: bool,
    /// Its disks as they were last.
    #[serde(default, skip_serializing_if = "<[_]>::is_empty")]
    pub disks: KnownDisks,
    /// The disks that the cluster has granted to it. `None` if the protocol in force has no claims, so that it may use any disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claims: Option<DiskClaims>,
    /// The files of other VMs in the folders of its disks. They are no newer images of it, even if a guest writes the header of one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub beside: Vec<String>,
    /// The host on which the VM ran last, if that was another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ran_on: Option<String>,
    /// Whose locks on its disks a start may remove.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former_hosts: Option<Box<FormerHosts>>,
    /// What the cluster carries from host to host.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub carried: BTreeMap<Part, Carried>,
    /// The last files that the cluster got of the parts whose present files it could not get.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub older: BTreeMap<Part, PackedFiles>,
}

table! {
    /// What libvirt keeps of a VM on the host that runs it, and the cluster carries to the next one.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    pub enum Part {
        /// The state of its emulated TPM.
        Tpm => "TPM's state",
        /// The variables of its UEFI firmware.
        Variables => "UEFI variables",
        /// What libvirt knows of its snapshots. Their data is in the disks.
        Snapshots => "snapshots",
        /// What libvirt knows of its checkpoints, on which incremental backups are based.
        Checkpoints => "checkpoints",
    }
    /// The part in words, after "its".
    pub fn words(self) -> &'static str;
}

impl Part {
    /// Whether libvirt reads it from files when it starts the VM. The others are defined while the VM runs.
    #[must_use]
    pub fn precedes_start(self) -> bool {
        matches!(self, Self::Tpm | Self::Variables)
    }
}

/// A part of a VM, as the host had it that ran the VM last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Carried {
    /// Its files; or why they are only on that host.
    pub files: Result<PackedFiles, String>,
    /// What identifies the storage of the files, if other hosts may see the same. Then the file there is the newest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<String>,
}

/// Files as text: packed by one agent, for another one to unpack. Cheap to clone. The state of a TPM is a secret, so debug
/// output does not show it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PackedFiles(DefinitionText);

impl PackedFiles {
    /// The longest text that the cluster carries, in bytes. A TPM has 6 KB, and UEFI variables 1 to 20 KB.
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
    struct Carried { LOCAL_STATE: files, storage; }
}
