//! The settings of `<fence_daemon>`.

use super::Survivor;
use belay_proto::Span;
use serde::{Deserialize, Serialize};

/// `fence_daemon`: when and how hosts are fenced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FenceDaemon {
    /// How long to wait for absent hosts after one has joined, before fencing them.
    pub post_join_delay: Span,
    /// How long to wait after the loss of a host, before fencing it.
    pub post_fail_delay: Span,
    /// How long the daemon of a running host may be absent before the host is fenced.
    pub daemon_grace: Span,
    /// Whether to skip fencing of absent hosts when the cluster forms.
    pub clean_start: bool,
    /// Which hosts self-fence with their watchdog.
    pub watchdog: WatchdogUse,
    /// The minimum time from the last feeding of a watchdog until it resets its host.
    pub watchdog_timeout: Span,
    /// For how long a host keeps feeding its watchdog after it has lost the majority. `None` means not at all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ride_out: Option<Span>,
    /// How long a lost host gets to return if it is probably healthy: it still writes its heartbeat, or the others have
    /// only just regained their quorum.
    pub quorum_grace: Span,
    /// How long a lost host with VMs gets to return if nothing shows that it is running, or that it is off. `None` means
    /// no time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent_grace: Option<Span>,
    /// Whether the members make NFS servers drop the locks of a fenced host. `None` means that they do not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release_nfs_locks: Option<bool>,
    /// Whether a host that only its BMC can fence is reported as unprotected.
    pub bmc_only: BmcOnly,
    /// Whether to accept a fence agent that can report success while the host is still running. `None` if the file does
    /// not say, which has the same effect as `Refuse`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unproven_fencing: Option<UnprovenFencing>,
    /// Which host of a two-node cluster should win a fence race.
    pub survivor: Survivor,
    /// How long the other host waits before it fences the preferred survivor.
    pub survivor_delay: Span,
    /// How long storage may hang on a single host before Belay considers fencing that host. 0 means never.
    pub storage_timeout: Span,
    /// How long a VM may wait for a host whose libvirt is unresponsive, before Belay considers fencing that host. 0
    /// means never.
    pub hypervisor_timeout: Span,
    /// How long a fabric-fenced host that runs no services waits before it reboots itself. 0 means never.
    pub cut_off_timeout: Span,
}

impl FenceDaemon {
    /// Most managed switches reboot within this time.
    pub const SWITCH_REBOOT: Span = Span::seconds(300);
    /// The time that the storage under a tie-breaker gets to fail over, when a controller loses power together with a host.
    pub const STORAGE_FAILOVER: Span = Span::seconds(60);
}

/// Which hosts use their watchdogs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WatchdogUse {
    /// Those without a fence method.
    #[default]
    Auto,
    /// All hosts. If the fence methods of a lost host fail, the expiry of its watchdog proves that it is down.
    Always,
    /// Like `Always` with three or more hosts or a tie-breaker, and otherwise like `Auto`.
    ///
    /// The first host of a new cluster can therefore have this setting, and will not reset itself while no other host
    /// could take over its VMs.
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

/// Whether to trust an agent, such as `fence_sbd`, that can report success while the host is still running.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum UnprovenFencing {
    /// Trust it, with an alarm. If the host has an armed watchdog, skip the agent instead.
    Warn,
    /// Always trust it, because the administrator has accepted the risk.
    Accept,
    /// Never trust it.
    Refuse,
}
