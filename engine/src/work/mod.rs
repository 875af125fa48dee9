//! The work of one host, derived from the replicated state.
//!
//! The interface to the drivers is level-triggered. A driver receives the complete list whenever it changes, and starts
//! whatever it is not already doing. There are no commands that could be lost or arrive late, so a daemon that crashes
//! and restarts simply continues with the current list.

mod addresses;
mod assign;
mod corosync;
mod fencing;
mod guests;
mod list;
mod migrations;
mod resource_groups;
mod vms;

pub use crate::state::fencing::checks::FenceChecks;
pub use crate::state::fencing::revocation::RevocationStage;
pub use addresses::FencedHost;
pub(crate) use assign::{inventory_wanted, work_of};
pub use corosync::CorosyncWork;
pub use guests::AssignedGuest;
pub use list::ServiceList;
pub use migrations::{Migrations, Outgoing};
pub use resource_groups::{AssignedResourceGroup, ResourceGroups};

use belay_config::Validated;
use belay_config::model::{Device, FenceDevice, Method, Service};
use belay_proto::check::Found;
use belay_proto::disk_claims::{DiskClaims, DomainClaims};
use belay_proto::disk_lock::Addresses;
use belay_proto::disks::KnownDisks;
use belay_proto::entry::{DeviceProblem, DomainsByUuid, Presence};
use belay_proto::local_state::{LocalState, LocalStateItem, Part};
use belay_proto::{DefinitionText, Index, NodeId, OwnershipEpoch, ServiceName, ServiceState, Span};
use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// One piece of work for a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Work {
    /// The log entry that decided this work. A host starts the work only once that entry is committed. Otherwise it
    /// could act on an entry that the other members never see.
    pub decided: Index,
    /// The kind of work.
    pub what: WorkKind,
}

/// The kinds of work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WorkKind {
    /// Ensure that the domain runs here. Report `Started`, or `StartFailed` if it certainly does not run here.
    Start(ServiceWork),
    /// Ensure that the domain does not run here. Report `Stopped` or `StopFailed`.
    Stop(ServiceWork),
    /// Migrate the domain to another host. Report `MigrateEnded`, whatever the result.
    Migrate {
        /// The VM.
        service: ServiceWork,
        /// The target.
        to: NodeId,
        /// The target's name in the configuration.
        to_name: String,
        /// Where the other hosts reach it.
        to_address: String,
        /// Whether both hosts can encrypt the VM's memory.
        encrypted: bool,
    },
    /// Probe whether the domain runs here. Report `Looked`.
    Probe(ServiceWork),
    /// Destroy an extra copy. Report `StrayStopped`.
    StopStray(ServiceWork),
    /// Start the resources that were left stopped. Report `Convalesced`.
    RestartStoppedResources(ServiceWork),
    /// Run the fence methods for a victim. Report `FenceOutcome`.
    Fence(FenceWork),
    /// Switch on a host that is proven off. Report `FenceOutcome`.
    SwitchOn(SwitchOnWork),
    /// Give this host access to its storage again. Report `FenceOutcome`.
    Unfence(SwitchOnWork),
}

/// The service that a piece of work is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceWork {
    /// Its name.
    pub name: ServiceName,
    /// The epoch to include in the report, so that a late report can be recognized.
    pub epoch: OwnershipEpoch,
    /// Its configuration.
    pub service: Service,
    /// The definition with which a VM starts, if the cluster keeps it.
    pub definition: Option<DefinitionText>,
    /// The disks, TPM state and UEFI variables that a VM had when it last ran.
    pub local_state: LocalState,
}

/// One attempt to fence a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FenceWork {
    /// The host.
    pub victim: NodeId,
    /// The host's name in the configuration (`nodename=` for the agent).
    pub victim_name: String,
    /// The number of the attempt, to report with.
    pub attempt: u32,
    /// Whether the host may already be off, in which case its devices are queried before they are switched.
    pub may_be_off: bool,
    /// Set for a member that helps with another member's slow attempt. It only polls the devices until they report that
    /// the host is off.
    pub only_ask: bool,
    /// The delay before the host is powered off, which lets it win a two-node fence race. It does not apply if a device
    /// reports that the host is already off.
    pub head_start: Option<Span>,
    /// How long after the beginning of the attempt the host's own watchdog has certainly reset it, unless its lease must be
    /// revoked first ([`FenceChecks::revocation`]).
    pub watchdog: Option<Span>,
    /// The host's fence methods, in order.
    pub methods: Vec<Method>,
    /// The devices that the methods use.
    pub devices: BTreeMap<String, FenceDevice>,
    /// The conditions under which a report from these devices is not sufficient proof.
    pub checks: FenceChecks,
}

/// One attempt to switch on a fenced host, or to unfence this one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SwitchOnWork {
    /// The host.
    pub victim: NodeId,
    /// The host's name in the configuration (`nodename=` for the agent).
    pub victim_name: String,
    /// The number of the attempt, to report with.
    pub attempt: u32,
    /// The devices that switch it on or open its storage, in order.
    pub uses: Vec<Device>,
    /// The configuration of these devices.
    pub devices: BTreeMap<String, FenceDevice>,
}

/// The cluster's view of a service, which a driver needs to tell whether an observation is worth reporting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assigned {
    /// The service.
    pub service: ServiceName,
    /// Its present epoch, to report observations with.
    pub epoch: OwnershipEpoch,
    /// Its state.
    pub state: ServiceState,
    /// Whether this host is its owner.
    pub mine: bool,
    /// The only host on which an administrator may start it directly through libvirt.
    pub manual_start_host: Option<NodeId>,
    /// Whether it is frozen, so that Belay leaves it alone.
    pub frozen: bool,
    /// Whether the cluster state has its guest as paused.
    pub paused: bool,
    /// Set for a VM whose process runs on this host.
    pub guest: Option<AssignedGuest>,
    /// The URI of the hypervisor that runs it; `None` for the daemon's default. A daemon that has just started learns
    /// from here which agents it must ask for its inventory.
    pub agent_uri: Option<String>,
    /// The UUID of a VM, if the cluster knows it.
    pub uuid: Option<String>,
    /// The size that the cluster has recorded for a VM that is starting on this host.
    pub size: Option<belay_proto::Size>,
    /// Set for a VM whose definition the cluster keeps.
    pub definition: Option<AssignedDefinition>,
    /// Set for a VM that this host runs, or ran last.
    pub local_state: Option<AssignedLocalState>,
    /// Set for a resource group.
    pub tree: Option<AssignedResourceGroup>,
}

impl Assigned {
    /// A service with defaults for all other fields.
    #[must_use]
    pub fn new(service: ServiceName, epoch: OwnershipEpoch, state: ServiceState, mine: bool) -> Self {
        Self {
            service,
            epoch,
            state,
            mine,
            manual_start_host: None,
            frozen: false,
            paused: false,
            guest: None,
            agent_uri: None,
            uuid: None,
            size: None,
            definition: None,
            local_state: None,
            tree: None,
        }
    }
}

/// What a host needs to tell whether the cluster has the latest local state of a VM, such as its TPM state and UEFI
/// variables.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AssignedLocalState {
    /// The items that the cluster currently stores.
    pub carried: BTreeMap<Part, LocalStateItem>,
    /// Whether libvirt on this host has the VM's snapshots and checkpoints. If not, it gets those of the cluster.
    pub has_snapshots: bool,
}

/// What a host must know to compare libvirt's definition of a VM with the cluster's.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AssignedDefinition {
    /// The active version, or 0 if there has been none yet.
    pub version: u64,
    /// The XML of the active version.
    pub text: Option<DefinitionText>,
    /// The text with which the running domain was started, if it is an older one.
    pub started_with: Option<DefinitionText>,
    /// Whether libvirt on this host keeps the VM defined: it runs or ran here, or `define` says so for all hosts.
    pub define: bool,
    /// Whether the cluster has newer lists of the VM's snapshots and checkpoints than libvirt on this host.
    pub lists_are_old: bool,
    /// Whether the definition is kept in a file instead of in the cluster state, in which case that file is
    /// authoritative.
    pub in_file: bool,
    /// If edits are adopted, where the file is that `cluster.conf` names for the VM.
    pub file: Option<AssignedFile>,
    /// The VM's disks as they were last; none if it has never run.
    pub disks: Option<KnownDisks>,
    /// The disk claims of a VM that this host owns.
    pub claims: Option<DiskClaims>,
    /// For a VM that this host owns, what the cluster knows of its ability to migrate.
    pub mobility: Option<AssignedMobility>,
    /// A differing definition that this host has found in libvirt and reported.
    pub found: Option<DefinitionText>,
    /// Whether an administrator has rejected the `found` definition.
    pub reverted: bool,
    /// Whether the cluster saves changes made in libvirt that a start would overwrite.
    pub sets_aside: bool,
    /// Whether the VM last stopped on this host with the active version. A different definition in libvirt then cannot
    /// be an outdated one.
    pub ended_here: bool,
    /// Whether the VM has been off on purpose since it last ran, so that its next start is no recovery.
    pub has_rested: bool,
    /// If this host owns it: the changes in libvirt on any host that await a decision.
    pub undecided: Vec<DefinitionText>,
    /// Whether the VM runs on this host, or ran here last.
    pub is_last_host: bool,
    /// Whether the cluster adopts edits of the persistent definition by itself.
    pub adopts_edits: bool,
    /// If it does, the block device of the witness, which an edit must not give to the VM.
    pub witness: Option<String>,
    /// Whether the cluster has not seen the VM's disks yet, and can record that it runs with another definition.
    pub takes_started_with: bool,
    /// The values that libvirt filled in where the definition leaves something open.
    pub choices: belay_proto::definition::Choices,
    /// The VM's name before a rename, which libvirt may still use.
    pub former_name: Option<ServiceName>,
}

/// The file of a VM's definition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AssignedFile {
    /// The settings with which to read it. `None` for a file of libvirt's own, which each edit and each start rewrites.
    pub source: Option<Box<belay_config::model::ServiceKind>>,
    /// Its text as the cluster has stored it. `None` until the VM is edited in libvirt.
    pub text: Option<DefinitionText>,
}

/// What the cluster knows of a running VM's ability to migrate. Its host reports what is missing or has changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AssignedMobility {
    /// Whether the hosts have different CPUs, and the cluster does not know the model of this guest.
    pub wants_cpu_model: bool,
    /// Whether the cluster can record that libvirt has lost track of an image.
    pub takes_unknown_image: bool,
    /// What prevents its migration.
    pub unmigratable: Option<belay_proto::migration::Unmigratable>,
}

/// Everything that this host's drivers need from the state. It is cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assignments {
    /// The name of the cluster.
    pub cluster: String,
    /// All work of this host.
    pub work: Arc<Vec<Work>>,
    /// All services of the configuration, of all kinds.
    pub services: ServiceList,
    /// Set if the configuration has resource groups.
    pub resource_groups: Option<ResourceGroups>,
    /// The limits of the migrations from this host.
    pub migrations: Migrations,
    /// Changes when the host should send new inventories: once in each quorate term that contains this host.
    pub inventory_wanted: Option<u64>,
    /// Whether the state has the sizes that this host reported. If not, the host must report them again.
    pub facts_known: bool,
    /// The host has no quorum, and is handing its services over. The stops in `work` are then not the cluster's
    /// decisions, and their epochs may not be committed. So drivers repeat them for as long as they are listed, and do
    /// not remember them as done. Inventories include the VMs that are arriving by migration.
    pub hands_over: bool,
    /// Whether all definitions are committed. Until then, no host may remove one from libvirt.
    pub definitions_settled: bool,
    /// The unmanaged domains on this host, as the cluster state has them.
    pub unmanaged_domains: DomainsByUuid,
    /// The unmanaged domains of each other host that has any.
    pub unprotected_elsewhere: Vec<DomainsByUuid>,
    /// The disks of the unprotected domains on this host, as the cluster knows them.
    pub unprotected_disks: Option<DomainClaims>,
    /// The names and IP addresses of the hosts.
    pub addresses: Arc<Vec<(String, Addresses)>>,
    /// The hosts whose locks on the storage may be freed. A host is listed no later than the starts that follow from
    /// its fencing.
    pub fenced: Arc<Vec<FencedHost>>,
    /// The addresses of the hosts in `fenced` that were fenced very recently (`JUST_FENCED`).
    pub just_fenced: Arc<Vec<IpAddr>>,
    /// Which VMs this host has to check; `None` if it has reported the present round.
    pub check: Option<Arc<CheckOrder>>,
    /// Which fence devices this host has to check; `None` while a host has to be fenced.
    pub devices: Option<Arc<DeviceOrder>>,
    /// The position in the state's changes that these assignments reflect, for incremental updates.
    pub as_of: AsOf,
}

/// The fence devices that a host has to monitor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeviceOrder {
    /// The version of the configuration.
    pub version: u64,
    /// The index of this host among all configured hosts.
    pub place: u32,
    /// The devices of the other hosts.
    pub targets: Vec<DeviceTarget>,
    /// The hosts that are members now.
    pub members: BTreeMap<NodeId, Presence>,
    /// The time within which a host that has lost power drops out of the membership.
    pub missed_within: Span,
    /// The problems that the state has from this host; `None` if it has not reported since it joined.
    pub reported: Option<Vec<DeviceProblem>>,
    /// This host.
    pub host: NodeId,
    /// The problems that the state has from each other member.
    pub others: BTreeMap<NodeId, Vec<DeviceProblem>>,
    /// The absent hosts for which a first start is waiting. A report that one of them is off ends that wait.
    pub awaited: BTreeSet<NodeId>,
}

/// A fence device, with the arguments for one host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeviceTarget {
    /// The host that it fences.
    pub node: NodeId,
    /// The host's name in the configuration.
    pub name: String,
    /// The arguments for this host.
    pub device: Device,
    /// The device.
    pub fence_device: FenceDevice,
    /// If set, why the device cannot prove that the host is off, whatever it reports.
    pub flaw: Option<String>,
    /// Where the host cannot answer ping if this device rightly reports "off".
    pub addresses: Vec<String>,
}

/// A round of checks whether VMs can run on this host.
#[derive(Clone, Debug)]
pub struct CheckOrder {
    /// The number of the round, to report with.
    pub round: u64,
    /// This host.
    pub node: NodeId,
    /// The hosts that were online when the order was made.
    pub online: BTreeSet<NodeId>,
    /// The VMs and their failover domains.
    pub config: Arc<Validated>,
    /// The definitions that the cluster keeps.
    pub definitions: BTreeMap<ServiceName, DefinitionText>,
    /// The disks of the VMs as they were last.
    pub disks: BTreeMap<ServiceName, KnownDisks>,
    /// The findings that the state has from this host.
    pub reported: Vec<Found>,
}

/// Comparing the round is enough, because the configuration does not change within a round.
impl PartialEq for CheckOrder {
    fn eq(&self, other: &Self) -> bool {
        self.round == other.round
    }
}

impl Eq for CheckOrder {}

/// A position in the change counters of one `State`. It is meaningless for any other `State`.
#[derive(Clone, Copy, Debug, Default)]
pub struct AsOf {
    services: Option<u64>,
    /// `None` while work is held back.
    work: Option<u64>,
}

/// Always equal, because the position is only bookkeeping and must not make equal assignments compare as different.
impl PartialEq for AsOf {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for AsOf {}

impl Assignments {
    /// Call this after installing a peer's snapshot, whose change counters are unrelated. The next update then visits
    /// all services.
    pub fn of_another_state(&mut self) {
        self.as_of = AsOf::default();
    }

    /// Replaces the work with a list that was not derived from the state. The next update restores the state's list.
    pub(crate) fn replace_work(&mut self, work: &Arc<Vec<Work>>) {
        (self.work, self.as_of.work) = (Arc::clone(work), None);
    }
}
