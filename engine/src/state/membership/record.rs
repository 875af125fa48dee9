//! The record of one host: whether its daemon is in the view, and if not, whether its services may still run.

mod readiness;

use super::health::Health;
use super::storage::Storage;
use crate::mutant::{self, Mutant};
use crate::state::checks::HostCheck;
use crate::state::delays::DelaysByDay;
use crate::state::fencing::proof::FencedProof;
use crate::state::fencing::protection::DeviceReport;
use crate::state::fencing::watchdog::Watchdog;
use crate::state::guard::tripped::Tripped;
use crate::state::hanging_storage::HangingStorage;
use belay_proto::control::MemberState;
use belay_proto::disk_claims::DomainClaims;
use belay_proto::disk_lock::Addresses;
use belay_proto::entry::{Departure, DomainsByUuid, FenceOutcome};
use belay_proto::history::EventId;
use belay_proto::{BootId, HostFacts, Incarnation, NodeMode, RequestId, ServiceName, Size, Software, Timestamp};
pub use readiness::{Readiness, ReadyFor};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// What the state knows of one host.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// Whether it is present, lost or down.
    pub standing: Standing,
    /// When that began.
    pub since: Timestamp,
    /// When its daemon announced that it leaves, or that corosync stops, while its VMs keep running. Until it returns, its
    /// absence gets the daemon's grace period, also if corosync is restarted meanwhile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub announced: Option<Timestamp>,
    /// It was absent when the others regained their quorum, and is not switched off before then. It gets this time once per absence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quorum_grace: Option<Timestamp>,
    /// When this run of its daemon first announced that the host shuts down. systemd's time runs on while the host is cut off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shutdown_began: Option<Timestamp>,
    /// The boot id of the host when it was last in a view.
    pub boot: Option<BootId>,
    /// That boot is proven to have ended, and the host has not been in a view since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ended: bool,
    /// When a boot of the host was last proven to have ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Timestamp>,
    /// The host was in the ring after it was proven down, without its daemon. So it has booted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_seen: bool,
    /// The run of its daemon that was last in a view.
    pub incarnation: Option<Incarnation>,
    /// Whether the host resets itself when it is cut off.
    #[serde(default)]
    pub watchdog: Watchdog,
    /// Whether the host can use its storage, if fencing cuts it off from that.
    #[serde(default, skip_serializing_if = "Storage::is_default")]
    pub storage: Storage,
    /// The storage that does not answer there.
    #[serde(default, skip_serializing_if = "HangingStorage::is_default")]
    pub hanging_storage: HangingStorage,
    /// Set while its services leave it, before it gives up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub evacuation: Option<Evacuation>,
    /// It had resources when it was only cut off from its storage, and may have any address until it boots.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_addresses: bool,
    /// The method of its last fencing has left it running.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_cut_off: bool,
    /// The report by which its boot counts as ended, until the host returns and its boot id shows whether that was true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub switched_off_by: Option<FenceOutcome>,
    /// It has once outlived its watchdog, so the cluster does not rely on that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub watchdog_failed: bool,
    /// Each fencing so far was proven by the watchdog or the blocklist behind its devices.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_by_fallback: bool,
    /// The build of that daemon.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub software: Option<Software>,
    /// Whether the host has sent the inventories of all kinds in the configuration since its daemon came into the
    /// view. Before that, no service is placed on it.
    ready: bool,
    /// The kinds of service whose inventories it has sent since its daemon came into the view.
    #[serde(default)]
    reported: BTreeSet<String>,
    /// The host joined, its past is unknown, and it has not sent its inventories. It may run any service.
    unverified: bool,
    /// It comes from the other side of a split, and has not sent its inventories.
    #[serde(default)]
    pub diverged: bool,
    /// The error of its hypervisor, which has not answered for a while.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unresponsive: Option<String>,
    /// Since when its hypervisor does not answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent_since: Option<Timestamp>,
    /// When it was told to restart its hypervisor, which has not answered since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hypervisor_restarted: Option<Timestamp>,
    /// It does not give up before then, because that has just failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spared_until: Option<Timestamp>,
    /// The error of its store, which cannot be written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store_trouble: Option<String>,
    /// Its resource agent does not answer, so each start of a tree of resources would fail there.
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
    /// Its running domains that have the name of no VM. They count until it reports others, or is proven down.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unprotected: DomainsByUuid,
    /// The disks that they use.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unprotected_disks: DomainClaims,
    /// What they take together.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unmanaged_size: Option<Size>,
    /// Active, maintenance or standby.
    #[serde(default)]
    pub mode: NodeMode,
    /// The administrator's reason for the mode.
    #[serde(default)]
    pub mode_reason: String,
    /// The event that set the mode.
    #[serde(default)]
    pub mode_event: Option<EventId>,
    /// The progress of emptying the host, while it is not active.
    #[serde(default)]
    pub drain: Option<Drain>,
    /// The size that the host reported.
    #[serde(default)]
    pub facts: Option<HostFacts>,
    /// The IP addresses that it reported last. They stay when it is down, because they identify its locks on the storage.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub addresses: Addresses,
    /// Its longest delays of the last days.
    #[serde(default, skip_serializing_if = "DelaysByDay::is_empty")]
    pub delays: DelaysByDay,
    /// Whether it is good for guests.
    #[serde(default, skip_serializing_if = "Health::is_default")]
    pub health: Health,
    /// Which VMs lack something on this host.
    #[serde(default, skip_serializing_if = "HostCheck::is_empty")]
    pub check: HostCheck,
    /// What this host found when it asked the fence devices of the others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) devices: Option<DeviceReport>,
    /// When this host was last fenced successfully.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fenced: Option<Timestamp>,
    /// A decision about this host that a guard took back. Commands show it until the host joins again or is proven
    /// down.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<Tripped>,
    /// The last event about this host.
    pub last_event: Option<EventId>,
    /// Whether the host took services after the last entry.
    #[serde(default)]
    pub available: bool,
}

/// The time that the services of a host have to leave it, before it gives up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evacuation {
    /// The service that is down until the host is fenced.
    pub service: ServiceName,
    /// The end of that time.
    pub until: Timestamp,
    /// Its beginning.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// The service is a VM whose storage hangs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub for_storage: bool,
    /// The time is over, and something that works is still there. Belay keeps trying to move that, and the host takes services again
    /// that have no other host.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_failed: bool,
}

impl Evacuation {
    pub(crate) fn new(service: ServiceName, until: Timestamp) -> Self {
        Self { service, until, since: None, for_storage: false, has_failed: false }
    }

    /// Whether the host's hypervisor is the cause, and no failed stop.
    pub(crate) fn is_for_hypervisor(&self) -> bool {
        ReadyFor::of(&self.service) == ReadyFor::All
    }

    /// The cause, to continue the name of the host.
    pub(crate) fn words(&self) -> String {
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

/// The progress of emptying a host.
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
    /// The last reported reason why the host cannot be emptied.
    pub blocked: Option<String>,
}

/// Whether a host is present, lost or down.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    /// It was not seen since the cluster formed, and may run anything.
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

impl Standing {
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
    /// Whether its present fence devices have never fenced it.
    pub(crate) fn is_untested(&self) -> bool {
        self.fenced.is_none() || self.only_by_fallback
    }

    pub(crate) fn new(time: Timestamp) -> Self {
        Self { since: time, ..Self::default() }
    }

    /// Whether its daemon is in the view.
    #[must_use]
    pub fn in_view(&self) -> bool {
        matches!(self.standing, Standing::Online | Standing::Leaving { .. })
    }

    /// From when `shutdown_timeout` counts for a host that shuts down.
    pub(crate) fn leaves_since(&self) -> Timestamp {
        self.shutdown_began.unwrap_or(self.since)
    }

    /// How it leaves, if it is about to.
    pub(crate) fn departure(&self) -> Option<Departure> {
        if let Standing::Leaving { how } = self.standing { Some(how) } else { None }
    }

    /// Whether its services leave it before its daemon does.
    pub(crate) fn is_emptied(&self) -> bool {
        self.departure().is_some_and(|how| !how.keeps_services())
    }

    /// Whether it shuts down, so that its services are migrated away.
    pub(crate) fn shuts_down(&self) -> bool {
        self.departure() == Some(Departure::ShutDown)
    }

    /// Whether it is absent, and neither was shut down in order nor is in maintenance.
    #[must_use]
    pub fn is_missed(&self) -> bool {
        !self.in_view() && self.standing != Standing::Left { stopped: true } && self.mode != NodeMode::Maintenance
    }

    /// Why the host may not report the end of its work for days.
    pub(crate) fn cannot_report(&self) -> Option<&str> {
        let left = self.standing == Standing::Left { stopped: false };
        left.then_some("belayd does not look after VMs there").or(self.hypervisor_error())
    }

    /// Whether services of all kinds may be placed on it.
    #[must_use]
    pub fn takes_services(&self) -> bool {
        self.readiness(ReadyFor::All) == Readiness::Ready && self.is_open()
    }

    /// Whether trees of resources may.
    #[must_use]
    pub fn takes_trees(&self) -> bool {
        self.readiness(ReadyFor::Trees) == Readiness::Ready && self.is_open()
    }

    /// Whether this service may.
    pub(crate) fn takes(&self, name: &ServiceName) -> bool {
        self.readiness(ReadyFor::of(name)) == Readiness::Ready
            && self.is_open()
            && !(name.is_tree() && self.lacks_resource_agent)
    }

    fn is_open(&self) -> bool {
        let active = self.mode == NodeMode::Active || mutant::is(Mutant::MaintenanceIsForgotten);
        self.standing == Standing::Online
            && active
            && self.storage.is_open()
            && self.hanging_storage.gives_up().is_none()
            && !self.is_being_evacuated()
    }

    /// Whether its services still have time to leave before it is fenced.
    #[must_use]
    pub fn is_being_evacuated(&self) -> bool {
        self.evacuation.as_ref().is_some_and(|evacuation| !evacuation.has_failed)
    }
}

belay_proto::since! {
    struct NodeRecord {
        FIRST: standing, since, announced, boot, ended, ended_at, was_seen, incarnation, watchdog, storage,
            hanging_storage, software, ready, reported, unverified, diverged, unresponsive, store_trouble, unheard,
            running, left_behind, mode, mode_reason, mode_event, drain, facts, delays, check, devices, fenced, refused,
            last_event, available;
        SERVICES: evacuation, keeps_addresses;
        V0_3: health, shutdown_began, unprotected, unmanaged_size, silent_since, hypervisor_restarted, spared_until;
        V0_4: switched_off_by, watchdog_failed, quorum_grace,
            only_cut_off, only_by_fallback, unprotected_disks, addresses, lacks_resource_agent;
    }
    struct Evacuation { SERVICES: service, until; V0_4: since, for_storage, has_failed; }
    struct Drain { FIRST: request, cause, deadline, empty, blocked; }
    enum Standing { FIRST: Unknown, Online, Leaving { how }, Lost { host_alive }, Down(proof), Left { stopped }; }
}
