//! The contents of a backup for disaster recovery: what a new cluster needs to take the place of a lost one.
//!
//! The files of `belay backup` store these types, so a change must keep `tests/data/backups` readable.

use crate::definition::{Choices, DefinitionText};
use crate::disks::KnownDisks;
use crate::local_state::{LocalStateItem, PackedFiles, Part};
use crate::{ServiceName, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The services and VMs of a backup.
pub type SavedServices = BTreeMap<ServiceName, SavedService>;

/// A cluster at one moment. It contains passwords and keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedCluster {
    /// That moment.
    pub time: Timestamp,
    /// The active `cluster.conf`.
    pub config: String,
    /// Whether an administrator had locked the services.
    pub locked: bool,
    /// Each service and VM of the configuration.
    pub services: SavedServices,
    /// Its witnesses, on which a restore looks for hosts that are still running.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub witnesses: Vec<crate::witness::Witness>,
}

/// What the cluster knows of a service or a VM besides its configuration. It names no host, because the hosts of a new
/// cluster have no local state of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedService {
    /// Whether it was meant to run. Not if it had failed, or if an administrator had stopped it.
    pub enabled: bool,
    /// Whether it was frozen.
    pub frozen: bool,
    /// The definition of a VM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub definition: Option<DefinitionText>,
    /// The text of its file, if the VM has one and `definition` has an edit that was made in libvirt since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<DefinitionText>,
    /// Its disks as they were last.
    #[serde(default, skip_serializing_if = "<[_]>::is_empty")]
    pub disks: KnownDisks,
    /// What libvirt chose where the definition leaves something open.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub choices: Choices,
    /// Its TPM, UEFI variables, snapshots and checkpoints.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub carried: BTreeMap<Part, LocalStateItem>,
    /// For each part whose current files the cluster could not get, the last files that it did get.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub older: BTreeMap<Part, PackedFiles>,
}

impl SavedService {
    /// Its size in a request.
    #[must_use]
    pub fn bytes(&self) -> usize {
        serde_json::to_vec(self).map_or(0, |json| json.len())
    }
}

crate::since! {
    struct SavedService { V0_3: enabled, frozen, definition, disks, choices, carried, older; V0_6: file; }
}
