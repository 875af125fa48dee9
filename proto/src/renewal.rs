//! The progress of a key rotation (`belay renew`), in which all hosts replace corosync's key and their certificates.
//!
//! A former member may still be able to read the ring, so nothing here is secret: the new secrets are encrypted
//! separately for each host.

use crate::ids::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The steps, in order. A host takes the next step only when all hosts have completed the previous one.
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
    /// It presents its new certificates.
    Uses,
    /// It accepts only new certificates, and has corosync's new key.
    Done,
}

/// The progress of one host.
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
    /// Why it cannot continue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
}

/// The latest key rotation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renewal {
    /// The number of the rotation; 0 before the first one.
    pub round: u64,
    /// Whether corosync gets a new key. It gets none if encryption is off, or if `corosync.conf` is written by hand.
    pub with_key: bool,
    /// The cluster has begun it by itself, because a host could not encrypt migrations. It replaces only QEMU's
    /// certificates.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_automatic: bool,
    /// The last step that all hosts had completed before one of them failed.
    pub reached: RenewalStep,
    /// The hosts that take part. The first one makes the secrets.
    pub hosts: BTreeMap<NodeId, Progress>,
}

/// The reply of `Renewal`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RenewalReply {
    /// The latest key rotation.
    pub renewal: Renewal,
    /// Whether it is still in progress.
    pub runs: bool,
    /// Why it was aborted.
    #[serde(default)]
    pub trouble: Option<String>,
}

crate::since! {
    enum RenewalStep { TRUST: Asked, Ready, Trusts, Uses, Done; }
    struct Progress { TRUST: step, public_key, sealed, trouble; }
    struct Renewal { TRUST: round, with_key, reached, hosts; V0_6: is_automatic; }
}
