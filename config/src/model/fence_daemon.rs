//! The settings of `<fence_daemon>`.

use super::Survivor;
use belay_proto::Span;
use serde::{Deserialize, Serialize};

/// `fence_daemon`: delays before fencing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FenceDaemon {
    /// How long to wait for absent members after one has joined.
    pub post_join_delay: Span,
    /// How long to wait after the loss of a member.
    pub post_fail_delay: Span,
    /// How long the daemon of a running host may be absent before the host is fenced.
    pub daemon_grace: Span,
    /// Whether to skip fencing of absent members when the cluster forms.
    pub clean_start: bool,
    /// Which members reset themselves when they are lost.
    pub watchdog: WatchdogUse,
    /// How long after its last feeding a watchdog resets its host, at least.
    pub watchdog_timeout: Span,
    /// How long absent hosts get to return after the others have regained their quorum.
    pub quorum_grace: Span,
    /// Whether a host that only its BMC can fence is reported as unprotected.
    pub bmc_only: BmcOnly,
    /// Whether a method counts whose agent succeeds although the host may be running.
    pub unproven_fencing: UnprovenFencing,
    /// Which of two separated hosts survives.
    pub survivor: Survivor,
    /// How long the other host waits before it switches that one off.
    pub survivor_delay: Span,
    /// How long storage may hang on one host only, until that host gives its VMs up. 0 for ever.
    pub storage_timeout: Span,
    /// How long a VM may wait for a host whose hypervisor does not answer, until that host gives up. 0 for ever.
    pub hypervisor_timeout: Span,
    /// How long an empty host that is cut off from its storage waits, until it restarts itself. 0 for ever.
    pub cut_off_timeout: Span,
}

/// Which members use their watchdogs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WatchdogUse {
    /// Those without a fence method.
    #[default]
    Auto,
    /// All. If the fence methods of a lost host fail, its watchdog proves that it is down.
    Always,
    /// As `Always` in a cluster of three hosts or more, and as `Auto` in a smaller one. The first host of a cluster can therefore
    /// have this setting, without resetting itself while no other host could take its VMs.
    Fallback,
    /// None.
    Never,
}

/// What Belay says about a host whose fencing depends on its BMC, which loses power together with the host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BmcOnly {
    /// The host is reported as unprotected.
    #[default]
    Warn,
    /// Nothing, because the administrator has accepted the risk.
    Accept,
}

/// What the success of an agent such as `fence_sbd` is worth.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum UnprovenFencing {
    /// It counts unless the host has an armed watchdog, and there is an alarm.
    #[default]
    Warn,
    /// It counts, because the administrator has accepted the risk.
    Accept,
    /// It never counts.
    Refuse,
}
