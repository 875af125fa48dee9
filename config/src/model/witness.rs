//! `<witness>`: heartbeats on the shared storage.

use belay_proto::witness::Witness;
use serde::{Deserialize, Serialize};

/// The settings of `witness`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WitnessSettings {
    /// `@use`.
    pub usage: WitnessUse,
    /// `@path` and `@id`.
    pub configured: Option<Witness>,
}

/// Whether hosts write heartbeats.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WitnessUse {
    /// To the configured witness, and beside the disks of VMs.
    #[default]
    Auto,
    /// Nowhere.
    Never,
}
