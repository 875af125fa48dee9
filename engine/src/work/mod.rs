//! The work of one host, derived from the state. A driver gets the whole list each time it changes, and begins what it
//! is not yet doing. So a daemon that dies loses no work.

mod addresses;
mod assign;
mod corosync;
mod fencing;
mod guests;
mod list;
mod migrations;
mod trees;
mod vms;

pub use addresses::FencedHost;
pub(crate) use assign::{inventory_wanted, work_of};
pub use corosync::CorosyncWork;
pub use guests::AssignedGuest;
pub use list::ServiceList;
pub use migrations::{Migrations, Outgoing};
pub use trees::{AssignedTree, Trees};

use belay_config::Validated;
use belay_config::model::{Device, FenceDevice, Method, Service};
use belay_proto::check::Found;
use belay_proto::disk_claims::{DiskClaims, DomainClaims};
use belay_proto::disk_lock::Addresses;
use belay_proto::disks::KnownDisks;
use belay_proto::entry::{DeviceProblem, DomainsByUuid, Presence};
use belay_proto::local_state::{Carried, LocalState, Part};
use belay_proto::{DefinitionText, Index, NodeId, OwnershipEpoch, ServiceName, ServiceState, Span};
use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// One piece of work for a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Work {
    /// The entry that decided it. A host begins the work only after a majority has that entry on disk. Otherwise it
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
    /// Look whether the domain runs here. Report `Looked`.
    Look(ServiceWork),
    /// Destroy an extra copy. Report `StrayStopped`.
    StopStray(ServiceWork),
    /// Start the resources that were left stopped. Report `Convalesced`.
    Convalesce(ServiceWork),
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
    /// The epoch to report with.
    pub epoch: OwnershipEpoch,
    /// Its configuration.
    pub service: Service,
    /// The definition with which a VM starts, if the cluster keeps it.
    pub definition: Option<DefinitionText>,
    /// What a VM had last.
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
    /// Whether the host may be off already, so that its devices are asked first.
    pub may_be_off: bool,
    /// Another member's attempt takes long. Only ask the devices, until they say that the host is off.
    pub only_ask: bool,
    /// How long to wait before the host is switched off, unless a device says that it is off already.
    pub head_start: Option<Span>,
    /// How long after the beginning of the attempt the host's own watchdog has certainly reset it.
    pub watchdog: Option<Span>,
    /// The host's fence methods, in order.
    pub methods: Vec<Method>,
    /// The devices that the methods use.
    pub devices: BTreeMap<String, FenceDevice>,
    /// When the word of these devices is not enough.
    pub checks: FenceChecks,
}

/// When "off" from the devices of a host is no proof.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FenceChecks {
    /// The victim still has time to return, so the member may read its devices but must not switch them yet.
    pub only_reads: bool,
    /// The positions of the methods that prove nothing by finding the victim off, because they have never said "on".
    pub unverified: BTreeSet<usize>,
    /// Why methods must not be used, by their positions.
    pub refused: BTreeMap<usize, String>,
    /// Those of them whose devices may be asked all the same. "Off" is a proof then.
    pub readable: BTreeSet<usize>,
    /// The devices of `<unfence>`. They leave the host running, so it may answer.
    pub storage_devices: Vec<String>,
    /// The names and addresses at which a host without power does not answer.
    pub addresses: Vec<String>,
    /// Whether corosync on the host is in the ring. This changes during an attempt.
    pub in_ring: bool,
    /// How long after "off" the host may still answer.
    pub silent_within: Span,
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

/// What a driver must know of a service to tell whether an observation is new.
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
    /// The only host where libvirt may start it without Belay.
    pub place: Option<NodeId>,
    /// Whether it is left untouched.
    pub frozen: bool,
    /// Whether the cluster believes that its guest stands still.
    pub paused: bool,
    /// Set for a VM whose process runs on this host.
    pub guest: Option<AssignedGuest>,
    /// The URI of the hypervisor that runs it; `None` for the daemon's default. A daemon that has just started learns
    /// from here which agents it must ask for its inventory.
    pub agent_uri: Option<String>,
    /// The UUID of a VM, if the cluster knows it.
    pub uuid: Option<String>,
    /// Set for a VM whose definition the cluster keeps.
    pub definition: Option<AssignedDefinition>,
    /// Set for a VM that this host runs, or ran last.
    pub local_state: Option<AssignedLocalState>,
    /// Set for a tree of resources.
    pub tree: Option<AssignedTree>,
}

impl Assigned {
    /// A service of which the driver must know nothing more.
    #[must_use]
    pub fn new(service: ServiceName, epoch: OwnershipEpoch, state: ServiceState, mine: bool) -> Self {
        Self {
            service,
            epoch,
            state,
            mine,
            place: None,
            frozen: false,
            paused: false,
            guest: None,
            agent_uri: None,
            uuid: None,
            definition: None,
            local_state: None,
            tree: None,
        }
    }
}

/// What a host must know to tell whether the cluster has the newest of what belongs to a VM.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AssignedLocalState {
    /// What the cluster has.
    pub carried: BTreeMap<Part, Carried>,
    /// Whether libvirt on this host has the VM's snapshots and checkpoints. If not, it gets those of the cluster.
    pub has_snapshots: bool,
}

/// What a host must know to compare libvirt's definition of a VM with the cluster's.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AssignedDefinition {
    /// The version in force; 0 if there was none yet.
    pub version: u64,
    /// The text in force.
    pub text: Option<DefinitionText>,
    /// The text with which the running domain was started, if it is an older one.
    pub started_with: Option<DefinitionText>,
    /// Whether libvirt on this host keeps the VM defined: it runs or ran here, or `define` says so for all hosts.
    pub define: bool,
    /// Whether the cluster has newer lists of the VM's snapshots and checkpoints than libvirt on this host.
    pub lists_are_old: bool,
    /// Whether the definition is in a file, so that nothing else counts here.
    pub in_file: bool,
    /// The VM's disks as they were last; none before protocol 4.
    pub disks: Option<KnownDisks>,
    /// The disk claims of a VM that this host owns; none before protocol 13.
    pub claims: Option<DiskClaims>,
    /// The other definition that this host has reported.
    pub found: Option<DefinitionText>,
    /// Whether an administrator decided against that one.
    pub reverted: bool,
    /// Whether the cluster keeps the changes that libvirt loses.
    pub sets_aside: bool,
    /// Whether the VM ended on this host with the version in force. Another text in libvirt is then no older version.
    pub ended_here: bool,
    /// What libvirt chose where the definition leaves something open; none before protocol 12.
    pub choices: Option<belay_proto::definition::Choices>,
    /// The name that libvirt may still have for it.
    pub former_name: Option<ServiceName>,
}

/// Everything that this host's drivers need from the state. A copy costs little.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assignments {
    /// All work of this host.
    pub work: Arc<Vec<Work>>,
    /// All services of the configuration, of all kinds.
    pub services: ServiceList,
    /// Set if some are trees of resources.
    pub trees: Option<Trees>,
    /// The limits of the migrations from this host.
    pub migrations: Migrations,
    /// Changes when the host should send new inventories: once in each quorate term that contains this host.
    pub inventory_wanted: Option<u64>,
    /// Whether the state knows the sizes that this host reported. If not, the host must report them again.
    pub facts_known: bool,
    /// Whether the cluster can withdraw a stop that has not reached libvirt. Otherwise the host keeps trying.
    pub withdraws_stops: bool,
    /// Whether a majority has all definitions on disk. Before that, no host may drop one from libvirt.
    pub definitions_settled: bool,
    /// The domains on this host that have the name of no VM, as the cluster knows them.
    pub unprotected: DomainsByUuid,
    /// The same of the other hosts that have any.
    pub unprotected_elsewhere: Vec<DomainsByUuid>,
    /// The disks of the unprotected domains on this host, as the cluster knows them; none before protocol 13.
    pub unprotected_disks: Option<DomainClaims>,
    /// The names and IP addresses of the hosts.
    pub addresses: Arc<Vec<(String, Addresses)>>,
    /// The hosts whose locks on the storage may be freed. A host is listed no later than the starts that follow from its fencing.
    pub fenced: Arc<Vec<FencedHost>>,
    /// The addresses of those that were fenced in the last seconds.
    pub just_fenced: Arc<Vec<IpAddr>>,
    /// Which VMs this host has to check; `None` if it has reported the present round.
    pub check: Option<Arc<CheckOrder>>,
    /// Which fence devices this host has to check; `None` while a host has to be fenced.
    pub devices: Option<Arc<DeviceOrder>>,
    /// The last change of the state that this includes.
    pub as_of: AsOf,
}

/// The fence devices that a host has to ask regularly.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeviceOrder {
    /// The version of the configuration.
    pub version: u64,
    /// The position of the host among all.
    pub place: u32,
    /// The devices of the other hosts.
    pub targets: Vec<DeviceTarget>,
    /// The hosts that are members now.
    pub members: BTreeMap<NodeId, Presence>,
    /// A host that is off is no member any more after this time.
    pub missed_within: Span,
    /// The problems that the state has from this host; `None` if it has not reported since it joined.
    pub reported: Option<Vec<DeviceProblem>>,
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
    /// Why it proves nothing, whatever it answers.
    pub flaw: Option<String>,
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

/// Each round has one configuration.
impl PartialEq for CheckOrder {
    fn eq(&self, other: &Self) -> bool {
        self.round == other.round
    }
}

impl Eq for CheckOrder {}

/// The position of a change in the history of one state.
#[derive(Clone, Copy, Debug, Default)]
pub struct AsOf {
    services: Option<u64>,
    /// `None` while work is held back.
    work: Option<u64>,
}

/// Positions differ between equal assignments.
impl PartialEq for AsOf {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for AsOf {}

impl Assignments {
    /// The state was replaced by a peer's, which counts its changes differently. The next call looks at all services.
    pub fn of_another_state(&mut self) {
        self.as_of = AsOf::default();
    }

    /// The drivers got work that is not from the state. The next call brings them that of the state again.
    pub(crate) fn replace_work(&mut self, work: &Arc<Vec<Work>>) {
        (self.work, self.as_of.work) = (Arc::clone(work), None);
    }
}
