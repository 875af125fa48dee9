//! What a host says about its `corosync.conf` and its keys.

use serde::{Deserialize, Serialize};

/// The `corosync.conf` of a host, and its keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CorosyncFile {
    /// A hash of the text.
    pub text: u64,
    /// A hash of the key; none without a key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<u64>,
    /// Whether corosync encrypts with this file.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub encrypted: bool,
    /// If an administrator wrote it: how it differs from `cluster.conf`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by_hand: Option<Vec<String>>,
    /// Why Belay cannot write the file as the configuration requires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
    /// Whether QEMU has Belay's certificates, and so can encrypt a migration.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub migration_keys: bool,
    /// Whether QEMU has no certificates at all, and would use Belay's.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub wants_migration_keys: bool,
}

crate::since! {
    struct CorosyncFile { FIRST: text, key, encrypted, by_hand, trouble; TRUST: migration_keys; V0_6: wants_migration_keys; }
}
