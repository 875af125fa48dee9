//! The messages of a hand-over, which travel in heartbeats.
//!
//! If a host is cut off and cannot be fenced, the members ask it through the storage to stop its services.
//! `engine/src/state/fencing/hand_over.rs` describes the whole exchange.

use crate::{BootId, Index, NodeId, Term};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// How many requests fit into one heartbeat.
pub const REQUESTS_MAX: usize = 10;

/// The hash by which these messages name a boot.
#[must_use]
pub fn boot_of(boot: &BootId) -> u64 {
    crate::hash::of(boot.as_str().as_bytes())
}

/// A request to a host to stop all services of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The boot of the host ([`boot_of`]).
    pub boot: u64,
    /// A committed term of which the host is not a member.
    pub term: Term,
    /// The entry that decided the request, which identifies it.
    pub index: Index,
    /// A hash of the names of all configured services. A host cannot vouch for a service that it does not know.
    pub services: u64,
}

/// How far a host has come with a request. Later steps compare as greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Progress {
    /// It refuses, because its configuration has other services.
    Outdated,
    /// It refuses, because it runs a service that was frozen when it last had quorum.
    Frozen,
    /// It is stopping its services.
    Stopping,
    /// A stop has failed, and is being retried.
    StopFails,
    /// It runs no service, and starts none until it has joined a later term.
    Released,
}

/// A host's answer to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// The request's boot.
    pub boot: u64,
    /// The request's index.
    pub index: Index,
    /// How far the host has come.
    pub progress: Progress,
}

/// What a host says in its heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    /// A member's requests to absent hosts, at most [`REQUESTS_MAX`].
    pub requests: BTreeMap<NodeId, Request>,
    /// An absent host's answer.
    pub answer: Option<Answer>,
    /// The service takes this from [`Setup::last_request`](super::service::Setup::last_request).
    #[serde(default)]
    pub last_request: Option<Term>,
    /// The slots of the hosts whose leases it revokes. The service takes this from
    /// [`Order::Revoke`](super::service::Order::Revoke).
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub revoked: BTreeSet<u16>,
}

crate::since! {
    enum Progress { V0_4: Outdated, Frozen, Stopping, StopFails, Released; }
    struct Answer { V0_4: boot, index, progress; }
}
