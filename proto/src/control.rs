//! The control interface `io.belay.Cluster`, through which `clustat`, `clusvcadm` and `belay` talk to the daemon, in
//! [Varlink](https://varlink.org) (NUL-terminated JSON). [`INTERFACE`] describes it for introspection. These types must
//! match it.

mod error;
mod files;
mod methods;

use crate::alarm::Alarm;
use crate::check::Finding;
use crate::code::Code;
use crate::definition::DefinitionText;
use crate::facts::UnmanagedVm;
use crate::guest::{Crashes, Screenshot};
use crate::history::{EventId, HistoryEvent};
use crate::ids::{Index, NodeId, OwnershipEpoch, RequestId, Term};
use crate::migration::{BalanceMove, MigrationStatus};
use crate::name::ServiceName;
use crate::patch::PatchStatus;
use crate::request::{NodeMode, Request};
use crate::service::ServiceState;
use crate::serving::Serving;
use crate::table::table;
use crate::time::Timestamp;
pub use error::ControlError;
pub use files::{
    FileParameters, FileReply, HostFile, KeptVersion, ReloadParameters, ReloadReply, TextParameters, TextReply,
    VersionsParameters, VersionsReply,
};
pub use methods::{
    BackupParameters, ChecksParameters, Method, REPLY_TIMEOUT, RenewalParameters, SnapshotParameters, StatusParameters,
};
use serde::{Deserialize, Serialize};

/// The interface's name.
pub const INTERFACE_NAME: &str = "io.belay.Cluster";

/// The daemon's default socket.
pub const DEFAULT_SOCKET: &str = "/run/belay/control.sock";

/// The daemon's default state directory.
pub const DEFAULT_STATE_DIR: &str = "/var/lib/belay";

/// The subdirectory of the state directory with every configuration that has been active.
///
/// Each file is named after its version. `edited` is the last edited `cluster.conf` that a newer version replaced.
pub const KEPT_CONFIGURATIONS: &str = "configurations";

/// The subdirectory of the state directory with every VM definition that has been active: a directory for each VM, with
/// a file for each version.
pub const KEPT_DEFINITIONS: &str = "definitions";

/// The name of a VM's directory in [`KEPT_DEFINITIONS`], escaped to prevent path traversal: libvirt accepts `.` and
/// `..` as names, and a client can ask for a name with a slash.
#[must_use]
pub fn folder_of_vm(name: &str) -> String {
    match name {
        "." | ".." => name.replace('.', "%2E"),
        name => name.replace('/', "%2F"),
    }
}

/// The longest call that the daemon accepts, in bytes, except for a `Submit` of root.
pub const MAX_MESSAGE_BYTES: usize = 1024 * 1024;

/// The longest `Submit` from root, in bytes. It fits the largest `cluster.conf` together with the most definitions that
/// one change can add, even if JSON escaping doubles both.
pub const MAX_SUBMIT_BYTES: usize = 40 * 1024 * 1024;

/// The most events in one reply. A client gets older ones with `before`.
pub const MAX_EVENTS: u32 = 1000;

/// The reply to `Status`, from this host's own copy of the state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The cluster's name; empty without a configuration.
    pub cluster: String,
    /// `cluster/@config_version`; 0 without a configuration.
    pub config_version: u64,
    /// The member that answers.
    pub node: NodeId,
    /// The daemon's phase.
    pub phase: Phase,
    /// Whether the cluster is quorate, and so accepts entries.
    pub quorate: bool,
    /// The current term, which grows each time the cluster becomes quorate.
    pub term: Term,
    /// The number of entries that this host has applied.
    pub index: Index,
    /// The commit index: the number of entries that a majority has stored.
    pub committed: Index,
    /// The current time: cluster time, corrected by the offset of the hosts' wall clocks.
    pub time: Timestamp,
    /// Milliseconds since this host last heard from the ring.
    pub age_ms: u64,
    /// Whether services are locked (`clusvcadm -l`): the cluster starts none, except to restart one where it crashed.
    #[serde(default)]
    pub locked: bool,
    /// Set while the cluster is disarmed: it fences no host and recovers no service.
    #[serde(default)]
    pub disarmed: Option<Disarmed>,
    /// All configured members, ascending by id, then members that are not configured.
    pub members: Vec<MemberStatus>,
    /// The quorum device of a two-node cluster, if it has one.
    #[serde(default)]
    pub quorum_device: Option<QuorumDevice>,
    /// The witnesses on the shared storage.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub witnesses: Vec<crate::witness::WitnessStatus>,
    /// All services, sorted by the bytes of their names.
    pub services: Vec<ServiceStatus>,
    /// Set while services wait for a start slot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forecast: Option<Forecast>,
    /// Set if the load is so uneven that `belay balance` is worth it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub balance: Option<BalanceMove>,
    /// The current rolling update (`belay patch`), or the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub patch: Option<PatchStatus>,
    /// The texts of `alarm_details`.
    pub alarms: Vec<String>,
    /// What needs an administrator.
    #[serde(default)]
    pub alarm_details: Vec<Alarm>,
    /// What the caller may do.
    #[serde(default)]
    pub rights: Rights,
}

impl Status {
    /// A copy of all alarms.
    #[must_use]
    pub fn all_alarms(&self) -> Vec<Alarm> {
        self.alarm_details.clone()
    }
}

/// The progress of starting many services. Each service that should run is running, coming or blocked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forecast {
    /// How many services run.
    pub running: u64,
    /// How many should run.
    pub wanted: u64,
    /// How many are waiting for something other than a start slot. `left_ms` leaves them out.
    pub blocked: u64,
    /// Those that start, wait for a slot, or depend on one that does, sorted like [`Status::services`].
    pub coming: Vec<ServiceName>,
    /// The estimated milliseconds until those are running; none until enough starts have completed, and while starts
    /// are stalled.
    #[serde(default)]
    pub left_ms: Option<u64>,
}

/// What a client of the control interface may do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Rights {
    /// Read the state and the history.
    #[default]
    Read,
    /// Also send requests. Members of group `belay` may.
    Operate,
    /// Also change the configuration and the definitions of VMs. Only root may.
    Configure,
}

/// A quorum device: the server that decides which of two partitioned hosts keeps the quorum.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumDevice {
    /// Its name or address.
    pub host: String,
    /// Whether it gave its vote to all hosts when they last checked.
    pub votes: bool,
}

/// A period during which the cluster fences no host and recovers no service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disarmed {
    /// Its end.
    pub until: Timestamp,
    /// The reason.
    pub reason: String,
    /// The user who requested it.
    pub by: String,
}

/// The phase of a daemon.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// The daemon is not in a ring, or is incompatible with the other members.
    Joining,
    /// The members compare their states and exchange snapshots.
    Synchronising,
    /// The daemon applies entries.
    Working,
    /// The daemon leaves the ring.
    Leaving,
}

/// One member in the status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    /// Its id.
    pub id: NodeId,
    /// Its name in `cluster.conf`.
    pub name: String,
    /// Whether its daemon is in the view.
    pub online: bool,
    /// Whether it is this host.
    pub local: bool,
    /// Whether `cluster.conf` names it.
    pub configured: bool,
    /// What the cluster knows about the host.
    pub state: MemberState,
    /// The host's mode.
    #[serde(default)]
    pub mode: NodeMode,
    /// When its state last changed.
    #[serde(default)]
    pub since: Option<Timestamp>,
    /// A sentence with details: fencing, what the host waits for, since when.
    pub detail: String,
    /// When it was last fenced successfully.
    #[serde(default)]
    pub fenced: Option<Timestamp>,
    /// Why its VMs might not be recovered if it is lost, and what to do about that.
    #[serde(default)]
    pub unprotected: Option<String>,
    /// What the agents of its fence devices printed when their last checks failed.
    #[serde(default)]
    pub agent_output: Vec<String>,
    /// Its memory for services in MiB, if it is known.
    #[serde(default)]
    pub memory_mib: Option<u64>,
    /// The most memory that its services and its unmanaged VMs may use, in MiB.
    #[serde(default)]
    pub used_mib: u64,
    /// The VMs that run there, and that Belay does not protect, by name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unmanaged_vms: Vec<UnmanagedVm>,
    /// Whether the other online members would have no quorum without it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needed_for_quorum: bool,
    /// For an absent host: what its heartbeat on the shared storage shows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heartbeat: Option<crate::witness::Pulse>,
}

/// What the cluster knows about a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberState {
    /// The host has not joined since the cluster formed. It may run VMs.
    Unknown,
    /// Its daemon is in the view.
    Online,
    /// Its daemon left without notice. Its VMs may still run.
    Lost,
    /// The host is proven to be off or to have rebooted.
    Down,
    /// The host left on purpose.
    Left,
}

/// One service in the status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceStatus {
    /// Its name.
    pub name: ServiceName,
    /// Its state.
    pub state: ServiceState,
    /// Whether it is available to its users. [`ServiceStatus::serving`] reads it.
    #[serde(default)]
    pub serving: Option<Serving>,
    /// Whether it is frozen (`Z`).
    pub frozen: bool,
    /// Set if a guard froze the service: the invariant that a decision would have violated, with the evidence.
    #[serde(default)]
    pub guarded: Option<String>,
    /// Whether parts of it are stopped (`P`). A VM has no parts.
    pub partial: bool,
    /// Its owner.
    pub owner: Option<NodeId>,
    /// Its previous owner.
    pub last_owner: Option<NodeId>,
    /// The host on which it ran last. Its previous owner may only have tried to start it.
    #[serde(default)]
    pub ran_on: Option<NodeId>,
    /// Set while it migrates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub migration: Option<MigrationStatus>,
    /// The host that it has left because of maintenance, a reboot or a fault, and to which it will fail back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub home: Option<NodeId>,
    /// The number of restarts in place within `restart_expire_time`.
    pub restarts: u32,
    /// Set for a VM that has crashed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub crashes: Option<Crashes>,
    /// The time of its last state change; none if it was never started.
    pub transition: Option<Timestamp>,
    /// The epoch of the last decision about it.
    pub epoch: OwnershipEpoch,
    /// Whether its guest is paused although its process is running. `waiting` says why.
    #[serde(default)]
    pub paused: bool,
    /// What it waits for, if it should run but does not.
    pub waiting: Option<String>,
    /// Copies on hosts where the service must not run, ascending by node.
    #[serde(default)]
    pub copies: Vec<Copy>,
}

/// A copy of a service on a host where it must not run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Copy {
    /// The host.
    pub node: NodeId,
    /// What the cluster does about it.
    pub fate: CopyFate,
}

table! {
    /// What the cluster does about a copy.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    pub enum CopyFate {
        /// The owner is being probed. If it runs the service, the cluster destroys this copy. Otherwise it adopts this
        /// copy as the service.
        AskingOwner => "is doubtful, and its owner is asked",
        /// Its host destroys it, because the owner runs the service.
        BeingDestroyed => "is being destroyed",
        /// Its host is being probed. If the copy is still running, the cluster adopts it as the service.
        BeingAdopted => "is to be managed there if it still runs",
        /// The cluster takes no action, for now or until an administrator decides.
        LeftAlone => "is left alone",
    }
    /// A phrase for the status.
    pub fn describe(self) -> &'static str;
}

/// Parameters of `Submit`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubmitParameters {
    /// The client's id for the request. A repeated request gets the same answer and has no second effect.
    pub id: RequestId,
    /// The request.
    #[serde(deserialize_with = "request_from_its_set_field")]
    pub request: Request,
}

/// In Varlink a request is an object with one field set. Clients with fixed types send the other fields as `null`,
/// which serde does not accept for an enum.
fn request_from_its_set_field<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Request, D::Error> {
    let mut fields = serde_json::Map::<String, serde_json::Value>::deserialize(deserializer)?;
    fields.retain(|_, value| !value.is_null());
    serde_json::from_value(serde_json::Value::Object(fields)).map_err(serde::de::Error::custom)
}

/// The reply to `Submit`, after the request took effect or was rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// The result.
    pub code: Code,
    /// The reason in a sentence; may be empty.
    pub reason: String,
    /// The member that runs the service now.
    pub owner: Option<NodeId>,
}

/// Parameters of `Events`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventsParameters {
    /// Only events about this service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<ServiceName>,
    /// Only events about this member or observed on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeId>,
    /// Only events at or after this wall-clock time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// The number of past events, counted from the newest; 100 by default, at most [`MAX_EVENTS`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<u32>,
    /// Only events before this one. Set it to the first event of the last reply to get older ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<EventId>,
}

impl EventsParameters {
    /// Whether an event passes the filters. `last` is not considered here.
    #[must_use]
    pub fn matches(&self, event: &HistoryEvent) -> bool {
        (self.service.is_none() || event.service == self.service)
            && (self.node.is_none() || event.node == self.node)
            && self.since.is_none_or(|since| event.time >= since)
            && self.before.is_none_or(|before| event.id < before)
    }
}

/// The reply to `Events`. With `more`, the first reply has the past events, and each further one new events.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventsReply {
    /// The events, oldest first.
    #[serde(deserialize_with = "crate::history::with_released_names")]
    pub events: Vec<HistoryEvent>,
}

/// Parameters of `Why`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WhyParameters {
    /// The service.
    pub service: ServiceName,
}

/// The reply to `Why`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WhyReply {
    /// The service's present status.
    pub service: ServiceStatus,
    /// The events from the first cause to the present state, oldest first.
    pub chain: Vec<HistoryEvent>,
    /// Whether each host may run it, ascending by node.
    #[serde(default)]
    pub hosts: Vec<HostVerdict>,
    /// Where the screenshot from its last hang is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub screenshot: Option<Screenshot>,
}

/// Whether a host may run a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostVerdict {
    /// The host.
    pub node: NodeId,
    /// Why the host may not run the service; empty if it may.
    pub obstacle: String,
    /// What the service would lack there, as the host's last check says. The cluster uses such a host last.
    #[serde(default)]
    pub lacks: Option<String>,
    /// Whether the service's failover domain prefers this host to its current one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub preferred: bool,
    /// Why the running guest could only restart there, and not migrate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_mismatch: Option<String>,
}

/// The reply to `Checks`: whether the VMs can run on each host, as the hosts last found out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChecksReply {
    /// The present members that are still checking.
    pub waiting_for: Vec<NodeId>,
    /// All findings. Each appears once for all VMs that it concerns on the same hosts.
    pub findings: Vec<CheckReport>,
    /// The VMs that can run on one host only, or on none.
    pub unprotected: Vec<Unprotected>,
    /// The NFS 4 shares that have disks of VMs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nfs_shares: Vec<ShareReport>,
}

/// Whether a failover from some hosts would wait until an NFS server's lease for the dead host has expired.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareReport {
    /// The export, such as `nas:/vms`.
    pub share: String,
    /// The hosts, ascending.
    pub hosts: Vec<NodeId>,
    /// The names of the VMs with a disk there, ascending.
    pub vms: Vec<String>,
    /// Why it would wait, for a person. `None` if Belay releases the locks.
    pub waits: Option<String>,
}

/// One finding of the hosts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckReport {
    /// The finding.
    pub finding: Finding,
    /// The names of the VMs, ascending. A finding without VMs and services concerns the hosts.
    pub vms: Vec<String>,
    /// The names of the services without `service:`, ascending. A report has either VMs or services.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<String>,
    /// The hosts, ascending.
    pub hosts: Vec<NodeId>,
}

/// A VM or a service that cannot fail over, because at most one host can run it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unprotected {
    /// Its name.
    pub service: ServiceName,
    /// The only host that can run it; none if no host can.
    pub only: Option<NodeId>,
    /// Why the other hosts cannot.
    pub reason: String,
}

/// Parameters of `Definition`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefinitionParameters {
    /// The VM.
    pub vm: ServiceName,
}

/// The reply to `Definition`: what the cluster keeps of a VM's definition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefinitionReply {
    /// The active version; 0 if there has been none yet.
    pub version: u64,
    /// The active definition.
    pub text: Option<DefinitionText>,
    /// The other definitions in libvirt, ascending by node.
    pub found: Vec<FoundDefinition>,
    /// Whether the active definition has edits that were adopted automatically, and that a revert would take back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub edited: bool,
}

/// A definition in libvirt that differs from the active one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundDefinition {
    /// The host.
    pub node: NodeId,
    /// Its text.
    pub text: DefinitionText,
    /// Whether an administrator has rejected it in favour of the cluster's definition.
    pub reverted: bool,
    /// What would be lost if it were adopted, in words: a newer version of the definition, or writes to a disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loses: Option<String>,
    /// Whether only the running domain has it, and it ends with that domain unless it is adopted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub temporary: bool,
}

/// Parameters of `Domain`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DomainParameters {
    /// The domain's name in libvirt.
    pub name: String,
}

/// Parameters of `Validate`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValidateParameters {
    /// The name of the VM.
    pub name: String,
    /// The definition.
    pub definition: DefinitionText,
}

/// The reply to `Snapshot`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotReply {
    /// This host's copy of the replicated state, without the arguments of fence agents.
    pub snapshot: String,
}

/// The interface in Varlink's description language, for `org.varlink.service.GetInterfaceDescription`.
pub const INTERFACE: &str = include_str!("io.belay.Cluster.varlink");

crate::since! {
    struct Disarmed { FIRST: until, reason, by; }
    enum MemberState { FIRST: Unknown, Online, Lost, Down, Left; }
    struct Verdict { FIRST: code, reason, owner; }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ServiceRequest;

    fn submit(request: &str) -> Result<Request, serde_json::Error> {
        let text = format!(r#"{{"id":"1","request":{request}}}"#);
        serde_json::from_str::<SubmitParameters>(&text).map(|parameters| parameters.request)
    }

    #[test]
    fn a_request_is_an_object_with_one_field_set() {
        let service: ServiceName = "vm:web1".parse().unwrap();
        let enable = ServiceRequest::Enable { service: service.clone(), target: None, by_domain: false }.into();
        assert_eq!(submit(r#"{"enable":{"service":"vm:web1"}}"#).unwrap(), enable);
        let explicit = r#"{"enable":{"service":"vm:web1","target":null},"disable":null,"acknowledge_fence":null}"#;
        assert_eq!(submit(explicit).unwrap(), enable);
        let confirm = submit(r#"{"acknowledge_fence":{"node":2,"ignore_ping":null}}"#);
        assert_eq!(confirm.unwrap(), crate::ClusterRequest::confirm_off(NodeId(2)).into());
        let migrate = ServiceRequest::Migrate { service, target: NodeId(2) }.into();
        assert_eq!(submit(r#"{"migrate":{"service":"vm:web1","target":2}}"#).unwrap(), migrate);
    }

    #[test]
    fn a_request_with_no_field_set_or_with_two_is_refused() {
        for bad in [
            "{}",
            r#"{"enable":null}"#,
            r#"{"enable":{"service":"vm:a"},"stop":{"service":"vm:a"}}"#,
            r#"{"explode":{"service":"vm:a"}}"#,
            r#""enable""#,
        ] {
            assert!(submit(bad).is_err(), "{bad}");
        }
    }
}
