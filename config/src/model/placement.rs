//! `rm/placement`: limits and rules for all services.

use super::OnShutdown;
use belay_proto::{ServiceName, Span};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

/// `rm/placement`: limits and rules for all services.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// Whether VMs may need more memory or CPUs than their host has.
    pub overcommit: bool,
    /// The most virtual CPUs per logical CPU. `None` (the default) sets no limit.
    pub cpu_ratio: Option<u32>,
    /// The most VMs that a host starts at once.
    pub max_starts: u32,
    /// The most VMs that a host migrates at once, in either direction.
    pub max_migrations: u32,
    /// The total bandwidth of a host's migrations, in MiB/s.
    pub migration_bandwidth: Option<u64>,
    /// Whether Belay evens out the load by itself.
    pub balance: Balance,
    /// What happens to VMs before their host shuts down.
    pub on_shutdown: OnShutdown,
    /// How long the VMs of a host that shuts down may take to leave it.
    pub shutdown_timeout: Span,
    /// Whether the file sets `shutdown_timeout`. It is then not extended for migrations that make progress.
    pub shutdown_timeout_is_fixed: bool,
    /// How long a VM that was stopped for a reboot waits for its host before it starts elsewhere.
    pub return_timeout: Span,
    /// Whether VMs migrate away from an unhealthy host.
    pub health: OnBadHealth,
    /// The gateways of networks for guests, by the name of the network, or by `NAME.VLAN`.
    pub gateways: BTreeMap<String, Ipv4Addr>,
    /// `affinity` and `anti-affinity`, in document order.
    pub affinities: Vec<Affinity>,
}

/// What happens to the VMs of a host that has lost a guest network, or whose hardware is failing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OnBadHealth {
    /// They migrate to a better host.
    #[default]
    Migrate,
    /// They stay.
    Alarm,
}

/// When VMs migrate to even out the load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Balance {
    /// Only with `belay balance`.
    #[default]
    Off,
    /// Also automatically, when the load is uneven enough.
    Auto,
}

impl Placement {
    /// The most virtual CPUs that a host with so many CPUs may be given.
    #[must_use]
    pub fn most_vcpus(&self, cpus: u32) -> Option<u64> {
        if self.overcommit { None } else { self.cpu_ratio.map(|ratio| u64::from(cpus) * u64::from(ratio)) }
    }
}

/// A rule that keeps VMs on the same host or on different hosts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Affinity {
    /// `@name`.
    pub name: String,
    /// Whether the VMs share one host (`affinity`), or each has its own (`anti-affinity`).
    pub together: bool,
    /// `@required`: whether a VM stays stopped rather than break the rule.
    pub required: bool,
    /// `@vms`.
    pub vms: BTreeSet<ServiceName>,
}
