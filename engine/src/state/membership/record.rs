//! The record of one host: whether its daemon is in the view, and if not, whether its services may still run.

mod hypervisor;
mod readiness;

use super::health::Health;
use super::storage::Storage;
use crate::mutant::{self, Mutant};
use crate::state::checks::HostCheck;
use crate::state::delays::DelaysByDay;
use crate::state::fencing::grace::Grace;
use crate::state::fencing::nfs_locks::NfsRestart;
use crate::state::fencing::proof::FencedProof;
use crate::state::fencing::protection::DeviceReport;
use crate::state::fencing::watchdog::Watchdog;
use crate::state::guard::violation::InvariantViolation;
use crate::state::hanging_storage::HangingStorage;
use belay_proto::control::MemberState;
use belay_proto::cpu::Cpu;
use belay_proto::disk_claims::DomainClaims;
use belay_proto::disk_lock::Addresses;
use belay_proto::entry::{Departure, DomainsByUuid, FenceOutcome};
use belay_proto::history::EventId;
use belay_proto::nfs::NfsClient;
use belay_proto::{BootId, HostFacts, Incarnation, NodeMode, RequestId, ServiceName, Size, Software, Span, Timestamp};
pub use hypervisor::HypervisorOutage;
pub use readiness::{Readiness, ReadyFor};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What the state knows of one host.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// Whether it is present, lost or down.
    #[serde(rename = "standing")]
    pub node_state: NodeState,
    /// When it entered that state.
    pub since: Timestamp,
    /// When its daemon announced that it or corosync is stopping while the VMs keep running. The host then gets
    /// `daemon_grace` to return, even if it leaves the ring because corosync is restarted. If it goes on writing its
    /// heartbeat, this moves to the moment at which that stops.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub announced: Option<Timestamp>,
    /// It was absent when the others regained quorum, and is not powered off before this time. Granted once per
    /// absence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quorum_grace: Option<Timestamp>,
    /// It has left the ring with VMs, and gets time to return.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grace: Option<Grace>,
    /// When this daemon incarnation first announced that the host is shutting down. The deadline counts from here,
    /// because systemd's timeout keeps running even if the host is partitioned in between.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shutdown_began: Option<Timestamp>,
    /// By how much the deadlines of that shutdown are postponed, because migrations were making progress.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub shutdown_extension: Span,
    /// The boot id of the host when it was last in a view.
    pub boot: Option<BootId>,
    /// That boot is proven to be over, and the host has not been in a view since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ended: bool,
    /// When the host was last proven down, or was seen to have rebooted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Timestamp>,
    /// The host may be running although it was proven down: it has since been in the ring without its daemon, was only
    /// put on Ceph's blocklist, or has handed its services over.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_seen: bool,
    /// The incarnation of its daemon that was last in a view.
    pub incarnation: Option<Incarnation>,
    /// Whether the host self-fences when it is isolated.
    #[serde(default)]
    pub watchdog: Watchdog,
    /// The host's access to its storage, if fabric fencing is used.
    #[serde(default, skip_serializing_if = "Storage::is_default")]
    pub storage: Storage,
    /// The storage that is unresponsive there.
    #[serde(default, skip_serializing_if = "HangingStorage::is_default")]
    pub hanging_storage: HangingStorage,
    /// Set while its services are being moved away so that it can be fenced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub evacuation: Option<Evacuation>,
    /// It ran resource groups when it was cut off from its storage, and may hold any virtual IP until it reboots.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_addresses: bool,
    // Keep maps keyed by `NodeId` out of this and the other `serde(flatten)` groups below: such a map would serialise,
    // but fail to load.
    /// What earlier fencings of this host have shown.
    #[serde(flatten)]
    pub past_fencing: PastFencing,
    /// The version and the supported protocols of its daemon.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub software: Option<Software>,
    /// Whether the host has sent the inventories of all kinds in the configuration since its daemon came into the
    /// view. Before that, no service is placed on it.
    ready: bool,
    /// The kinds of service whose inventories it has sent since its daemon came into the view.
    #[serde(default)]
    reported: BTreeSet<String>,
    /// It has not sent its inventories since it joined, and the state cannot tell what it ran before. It may be running
    /// any service.
    unverified: bool,
    /// It came from the other side of a split brain when it last joined.
    #[serde(default)]
    pub diverged: bool,
    /// Whether its hypervisor is unresponsive, and since when.
    #[serde(flatten)]
    pub hypervisor: HypervisorOutage,
    /// It is not fenced for a fault before this time, because an attempt to drain or fence it has just failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spared_until: Option<Timestamp>,
    /// The error, if its store cannot be written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store_trouble: Option<String>,
    /// Its resource agent is unresponsive, so no resource group could start there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_resource_agent: bool,
    /// It joined for the first time, and its hypervisor has never answered.
    #[serde(default)]
    unheard: bool,
    /// The services in its last inventories.
    pub running: BTreeSet<ServiceName>,
    /// Services that ran here when they were removed from the configuration. They keep running, and Belay does not
    /// manage them.
    #[serde(default)]
    pub left_behind: BTreeSet<ServiceName>,
    /// The VMs that run there without being managed by Belay.
    #[serde(flatten)]
    pub unmanaged: UnmanagedVms,
    /// Its mode, and the drain that a mode other than active begins.
    #[serde(flatten)]
    pub mode: HostMode,
    /// The size and the hardware that the host reported.
    #[serde(default)]
    pub facts: Option<HostFacts>,
    /// The IP addresses that it last reported. They are kept while it is down, because they identify its storage locks.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub addresses: Addresses,
    /// Its NFS identity and shares, which are kept while it is down for the same reason.
    #[serde(default, skip_serializing_if = "is_unreported")]
    pub nfs: Arc<NfsClient>,
    /// Set for a minute after a fencing that lets the members announce its restart to its NFS servers. Meanwhile it gets
    /// no service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nfs_restart: Option<NfsRestart>,
    /// Its longest scheduling and token delays on each recent day.
    #[serde(default, skip_serializing_if = "DelaysByDay::is_empty")]
    pub delays: DelaysByDay,
    /// The health of its networks and hardware, and its recent crashes.
    #[serde(default, skip_serializing_if = "Health::is_default")]
    pub health: Health,
    /// The result of its latest host check, including what it lacks to run each VM.
    #[serde(default, skip_serializing_if = "HostCheck::is_empty")]
    pub check: HostCheck,
    /// The result of its latest check of the other hosts' fence devices.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) devices: Option<DeviceReport>,
    /// When this host was last fenced successfully.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fenced: Option<Timestamp>,
    /// A decision about this host that a guard has rolled back. Commands show it until the host rejoins or is proven
    /// down.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<InvariantViolation>,
    /// The last event about this host.
    pub last_event: Option<EventId>,
    /// Whether the host accepted services after the previous entry, so that plans can detect a change.
    #[serde(default)]
    pub available: bool,
}

/// The mode of a host. `membership/mode.rs` sets all of these fields together.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct HostMode {
    /// Active, maintenance or standby.
    #[serde(rename = "mode", default)]
    pub current: NodeMode,
    /// The administrator's reason for the mode.
    #[serde(rename = "mode_reason", default)]
    pub reason: String,
    /// The event that set the mode.
    #[serde(rename = "mode_event", default)]
    pub event: Option<EventId>,
    /// The progress of its drain, while it is not active.
    #[serde(default)]
    pub drain: Option<Drain>,
}

/// What earlier fencings of a host have shown about the host and its methods.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PastFencing {
    /// It was last fenced by a method that leaves it running.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_cut_off: bool,
    /// The report that proved it off. Kept until the host returns, when its boot id shows whether the report was true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub switched_off_by: Option<FenceOutcome>,
    /// Its watchdog has once failed to reset it, so the cluster does not rely on it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub watchdog_failed: bool,
    /// Every fencing so far needed the fallback (the watchdog or Ceph's blocklist), so its devices are untested.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_by_fallback: bool,
}

/// The unmanaged VMs of a host. `membership/unmanaged.rs` maintains them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct UnmanagedVms {
    /// Its running domains that Belay does not manage. They are kept until it sends a new list or is proven down.
    #[serde(rename = "unprotected", default, skip_serializing_if = "BTreeMap::is_empty")]
    pub domains: DomainsByUuid,
    /// The disks that they use.
    #[serde(rename = "unprotected_disks", default, skip_serializing_if = "BTreeSet::is_empty")]
    pub disks: DomainClaims,
    /// Their total memory and virtual CPUs.
    #[serde(rename = "unmanaged_size", default, skip_serializing_if = "Option::is_none")]
    pub size: Option<Size>,
}

/// The period in which working services are moved off a faulty host before it is fenced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evacuation {
    /// The service that is down until the host is fenced.
    pub service: ServiceName,
    /// The deadline.
    pub until: Timestamp,
    /// When the evacuation began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// The service is a VM whose storage hangs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub for_storage: bool,
    /// The deadline has passed with working services still there. Belay keeps trying to move them, and the host again
    /// accepts services that have no other host.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_failed: bool,
}

impl Evacuation {
    pub(crate) fn new(service: ServiceName, until: Timestamp) -> Self {
        Self { service, until, since: None, for_storage: false, has_failed: false }
    }

    /// Whether the cause is an unresponsive hypervisor rather than a failed stop. Check `for_storage` first, because
    /// this is true for every VM.
    pub(crate) fn is_for_hypervisor(&self) -> bool {
        ReadyFor::of(&self.service) == ReadyFor::All
    }

    /// Describes the cause, worded to follow the name of the host.
    pub(crate) fn describe(&self) -> String {
        let verb = if self.for_storage {
            "has storage that does not answer for"
        } else if self.is_for_hypervisor() {
            "has a hypervisor that does not answer for"
        } else {
            "could not stop"
        };
        format!("{verb} {}", self.service)
    }
}

/// The progress of draining a host.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Drain {
    /// The request that is answered at the end.
    pub request: Option<RequestId>,
    /// The event that began it.
    pub cause: EventId,
    /// When the request is answered even if the host is not empty. Each migration extends it.
    pub deadline: Timestamp,
    /// Whether the host is empty.
    pub empty: bool,
    /// The last reported reason why the drain is blocked.
    pub blocked: Option<String>,
}

/// The node state: whether a host is present, lost or down.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeState {
    /// It has not been seen since the cluster formed, and may be running anything.
    #[default]
    Unknown,
    /// Its daemon is in the view.
    Online,
    /// Its daemon is in the view and about to leave.
    Leaving {
        /// What happens to its services first.
        how: Departure,
    },
    /// Its daemon disappeared. Its VMs may still run.
    Lost {
        /// Whether the host itself is still in the ring.
        host_alive: bool,
    },
    /// It is proven to run nothing.
    Down(FencedProof),
    /// Its daemon left on purpose.
    Left {
        /// Whether its VMs were stopped first. Otherwise they run without supervision.
        stopped: bool,
    },
}

impl NodeState {
    /// The state that commands show.
    #[must_use]
    pub fn shown(&self) -> MemberState {
        match self {
            Self::Unknown => MemberState::Unknown,
            Self::Online | Self::Leaving { .. } => MemberState::Online,
            Self::Lost { .. } => MemberState::Lost,
            Self::Down(_) => MemberState::Down,
            Self::Left { .. } => MemberState::Left,
        }
    }
}

impl NodeRecord {
    /// Whether its current fence devices have never fenced it.
    pub(crate) fn is_untested(&self) -> bool {
        self.fenced.is_none() || self.past_fencing.only_by_fallback
    }

    pub(crate) fn new(time: Timestamp) -> Self {
        Self { since: time, ..Self::default() }
    }

    /// Whether its daemon is in the view.
    #[must_use]
    pub fn in_view(&self) -> bool {
        matches!(self.node_state, NodeState::Online | NodeState::Leaving { .. })
    }

    /// The time from which `shutdown_timeout` counts, for a host that is shutting down.
    pub(crate) fn leaves_since(&self) -> Timestamp {
        self.shutdown_began.unwrap_or(self.since) + self.shutdown_extension
    }

    /// The CPU that it can offer to guests, if it has reported one.
    pub(crate) fn cpu(&self) -> Option<&Arc<Cpu>> {
        self.facts.as_ref()?.cpu.as_ref()
    }

    /// How it leaves, if it is about to.
    pub(crate) fn departure(&self) -> Option<Departure> {
        if let NodeState::Leaving { how } = self.node_state { Some(how) } else { None }
    }

    /// Whether it is leaving, and its services must be moved or stopped first.
    pub(crate) fn drains_before_leaving(&self) -> bool {
        self.departure().is_some_and(|how| !how.keeps_services())
    }

    /// Whether it is shutting down, so that its services are migrated away.
    pub(crate) fn shuts_down(&self) -> bool {
        self.departure() == Some(Departure::ShutDown)
    }

    /// Whether it is absent unexpectedly: it was not shut down cleanly, and is not in maintenance.
    #[must_use]
    pub fn is_missed(&self) -> bool {
        !self.in_view()
            && self.node_state != NodeState::Left { stopped: true }
            && self.mode.current != NodeMode::Maintenance
    }

    /// If the host cannot report the outcome of its work, possibly for days, the reason.
    pub(crate) fn cannot_report(&self) -> Option<&str> {
        let left = self.node_state == NodeState::Left { stopped: false };
        left.then_some("belayd does not look after VMs there").or(self.hypervisor_error())
    }

    /// Whether services of all kinds may be placed on it.
    #[must_use]
    pub fn takes_services(&self) -> bool {
        self.readiness(ReadyFor::All) == Readiness::Ready && self.is_open()
    }

    /// Whether resource groups may be placed on it.
    #[must_use]
    pub fn takes_resource_groups(&self) -> bool {
        self.readiness(ReadyFor::ResourceGroups) == Readiness::Ready && self.is_open()
    }

    /// Whether this service may be placed on it.
    pub(crate) fn takes(&self, name: &ServiceName) -> bool {
        self.readiness(ReadyFor::of(name)) == Readiness::Ready
            && self.is_open()
            && !(name.is_resource_group() && self.lacks_resource_agent)
    }

    fn is_open(&self) -> bool {
        let active = self.mode.current == NodeMode::Active || mutant::is(Mutant::MaintenanceIsForgotten);
        self.node_state == NodeState::Online
            && active
            && self.storage.is_open()
            && (self.nfs_restart.is_none() || mutant::is(Mutant::NfsPauseIsSkipped))
            && self.hanging_storage.fencing_decided().is_none()
            && !self.is_being_evacuated()
    }

    /// Whether its services still have time to leave before it is fenced.
    #[must_use]
    pub fn is_being_evacuated(&self) -> bool {
        self.evacuation.as_ref().is_some_and(|evacuation| !evacuation.has_failed)
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero(span: &Span) -> bool {
    span.is_zero()
}

fn is_unreported(client: &NfsClient) -> bool {
    *client == NfsClient::default()
}

belay_proto::since! {
    struct NodeRecord {
        FIRST: node_state, since, announced, boot, ended, ended_at, was_seen, incarnation, watchdog, storage,
            hanging_storage, software, ready, reported, unverified, diverged, hypervisor, store_trouble, unheard,
            running, left_behind, mode, facts, delays, check, devices, fenced, refused,
            last_event, available;
        SERVICES: evacuation, keeps_addresses;
        V0_3: health, shutdown_began, unmanaged, spared_until;
        V0_4: quorum_grace,
            past_fencing, addresses, lacks_resource_agent, shutdown_extension;
        V0_5: grace, nfs, nfs_restart;
    }
    struct HostMode { FIRST: current, reason, event, drain; }
    struct PastFencing { V0_4: only_cut_off, switched_off_by, watchdog_failed, only_by_fallback; }
    struct UnmanagedVms { V0_3: domains, size; V0_4: disks; }
    struct Evacuation { SERVICES: service, until; V0_4: since, for_storage, has_failed; }
    struct Drain { FIRST: request, cause, deadline, empty, blocked; }
    enum NodeState { FIRST: Unknown, Online, Leaving { how }, Lost { host_alive }, Down(proof), Left { stopped }; }
}
