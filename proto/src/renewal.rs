//! How far the hosts are with the renewal of their secrets (`belay renew`).
//!
//! A former member can read the ring, so nothing here is secret: the new secrets are sealed for each host.

use crate::ids::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The steps, in their order. A host takes the next one when all hosts have taken the one before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RenewalStep {
    /// The host has done nothing yet.
    #[default]
    Asked,
    /// It has a key with which it can receive the new secrets.
    Ready,
    /// It accepts certificates of the old and the new authorities.
    Trusts,
    /// It shows new certificates.
    Uses,
    /// It accepts only new certificates, and has corosync's new key.
    Done,
}

/// How far one host is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The last step that it has taken.
    pub step: RenewalStep,
    /// The key for which its copy of the secrets is sealed, in Base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub public_key: Option<String>,
    /// From the host that makes the secrets: a sealed copy for each host, in Base64.
    #[serde(default, rename = "parcels", skip_serializing_if = "Vec::is_empty")]
    pub sealed: Vec<String>,
    /// Why it does not go on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
}

/// The last renewal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renewal {
    /// Counts the renewals; 0 before the first one.
    pub round: u64,
    /// Whether corosync gets a new key. It gets none if it is not to encrypt, or if an administrator wrote `corosync.conf`.
    pub with_key: bool,
    /// The last step that all hosts took before one of them gave up.
    pub reached: RenewalStep,
    /// The hosts that take part. The first one makes the secrets.
    pub hosts: BTreeMap<NodeId, Progress>,
}

/// The reply of `Renewal`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RenewalReply {
    /// The last renewal.
    pub renewal: Renewal,
    /// Whether the hosts still work on it.
    pub runs: bool,
    /// Why it has ended too early.
    #[serde(default)]
    pub trouble: Option<String>,
}

crate::since! {
    enum RenewalStep { TRUST: Asked, Ready, Trusts, Uses, Done; }
    struct Progress { TRUST: step, public_key, sealed, trouble; }
    struct Renewal { TRUST: round, with_key, reached, hosts; }
}
