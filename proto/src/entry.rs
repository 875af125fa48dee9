//! Entries of the replicated log.
//!
//! Members propose entries through the ring. Every member applies the same entries in the same order to the same state.
//! An entry says what an administrator requested, what a host observed, or how work ended. It never contains a command:
//! each member derives the work from the state.

mod fencing;
mod gone;
mod protocols;

use crate::check::Found;
use crate::corosync::CorosyncFile;
use crate::cpu::Cpu;
use crate::definition::DefinitionText;
use crate::disk_claims::{DiskClaims, DomainClaims};
use crate::disk_lock::{Addresses, HeldLock, LockNews};
use crate::disks::KnownDisks;
use crate::facts::{Delays, HostFacts, Size, UnmanagedVm};
use crate::guest::Hang;
use crate::health::{HealthReport, NetworksByDomain, Tap};
use crate::ids::{BootId, Incarnation, Index, NodeId, OwnershipEpoch, RequestId, Term};
use crate::local_state::{LocalStateItem, Part};
use crate::migration::{ForeignJob, Transfer, Unmigratable};
use crate::name::ServiceName;
use crate::pause::{DiskError, PauseReason};
use crate::protocol::{Protocol, Software};
pub use crate::request::{ClusterRequest, NodeMode, Request, ServiceRequest};
use crate::ring::{RingId, RoundId};
use crate::since::{Since, known_items_if_any};
use crate::time::{Span, Timestamp};
pub use fencing::{DeviceProblem, FenceOutcome, Presence, SignOfLife};
pub use gone::GoneReason;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// One entry of the replicated log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The oldest protocol that can represent this entry. The entry has no effect before that protocol is active.
    pub protocol: Protocol,
    /// The member that proposed it.
    pub from: NodeId,
    /// The proposer's cluster clock.
    pub time: Timestamp,
    /// The content.
    pub what: EntryPayload,
}

impl Entry {
    /// An entry with this content.
    #[must_use]
    pub fn new(from: NodeId, time: Timestamp, what: EntryPayload) -> Self {
        Self { protocol: what.since(), from, time, what }
    }
}

/// The payload of an entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EntryPayload {
    /// Opens a term with these members. It is never broadcast: each member derives the same entry from the round's
    /// `Hello`s and votes.
    View(View),
    /// A new `cluster.conf`.
    Config {
        /// The file's text. The proposer has checked it.
        text: String,
    },
    /// A client's request.
    Request {
        /// The client's id for the request. A repeated request changes nothing (S12 in ARCHITECTURE.md).
        id: RequestId,
        /// The client's user, for the history (`root`, `uid 1000`).
        by: String,
        /// The request.
        request: Request,
    },
    /// The result of work on a service.
    Outcome {
        /// The service.
        service: ServiceName,
        /// The epoch of the decision that asked for the work.
        epoch: OwnershipEpoch,
        /// The outcome.
        outcome: WorkOutcome,
    },
    /// What the proposer observed about a service's domain.
    Observation {
        /// The service.
        service: ServiceName,
        /// The service's epoch, as the proposer knew it.
        epoch: OwnershipEpoch,
        /// The observation.
        seen: Observation,
    },
    /// All domains of one kind that run on the proposer. Its driver of that kind sends them after the proposer joined,
    /// and after the hypervisor answered again. They say nothing about services of other kinds.
    Inventory {
        /// The kind of services.
        #[serde(default = "vm", skip_serializing_if = "is_vm")]
        kind: String,
        /// The proposer's boot.
        boot: BootId,
        /// The names of all running domains. A domain that is not listed does not run there.
        running: Vec<DomainName>,
    },
    /// The proposer's hypervisor has not answered for a while. It gets no services until it sends an inventory.
    Unresponsive {
        /// The kind of services.
        kind: String,
        /// The boot of the host.
        boot: BootId,
        /// The running domains that are visible without the hypervisor. There may be others.
        running: Vec<DomainName>,
        /// The error.
        reason: String,
    },
    /// The store of the proposer cannot be written, or can be written again.
    Store {
        /// The error, if it cannot.
        trouble: Option<String>,
    },
    /// The proposer's `corosync.conf` has changed, or how it differs from `cluster.conf` has.
    CorosyncFile(CorosyncFile),
    /// The proposer asked corosync on all hosts to read its file.
    CorosyncRead {
        /// The hash of the file.
        text: u64,
        /// The error, if corosync refused it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        trouble: Option<String>,
    },
    /// The sizes of the proposer's host and of the domains of one kind. The driver repeats them when they change.
    Facts {
        /// The kind of services.
        #[serde(default = "vm", skip_serializing_if = "is_vm")]
        kind: String,
        /// The host's size.
        host: HostFacts,
        /// The sizes of domains by name. Domains that are not listed keep their last reported size.
        domains: BTreeMap<DomainName, Size>,
    },
    /// The proposer has seen a longer scheduling or token delay than any other so far today.
    Delays(Delays),
    /// The health of the proposer's networks, hardware and systemd units. This replaces the last report.
    Health(Arc<HealthReport>),
    /// The proposer's IP addresses differ from those in the state. The virtual IPs of services are left out.
    Addresses(Addresses),
    /// The proposer's NFS identity or shares differ from those in the state.
    Nfs(Arc<crate::nfs::NfsClient>),
    /// The proposer's resource agent has been unreachable for some seconds, or is back.
    ResourceAgent {
        /// Whether it is unreachable.
        is_dead: bool,
    },
    /// The networks of VMs that run on the proposer differ from those in the state.
    Networks(NetworksByDomain),
    /// The proposer has put a tap device back into its bridge.
    TapPutBack(Tap),
    /// Storage hangs on the proposer, or answers again. This replaces the last report.
    StorageHangs {
        /// The kind of services.
        #[serde(default = "vm", skip_serializing_if = "is_vm")]
        kind: String,
        /// The running domains whose disks do not answer, each with the mount point or the device.
        domains: BTreeMap<DomainName, String>,
        /// The other domains that have a file open there, such as an ISO or the target of a backup.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        other_files: BTreeMap<DomainName, String>,
    },
    /// The domains that run on the proposer and match no configured VM. This replaces the last report, and precedes
    /// each inventory or outcome that is based on the same list of domains.
    Unprotected {
        /// The domains.
        domains: DomainsByUuid,
    },
    /// The proposer has resolved the disks of a VM that it runs.
    DisksInUse {
        /// The VM.
        vm: ServiceName,
        /// All that the running domain uses.
        claims: DiskClaims,
    },
    /// The proposer has resolved the disks of all its running domains that Belay does not protect.
    UnprotectedDisks {
        /// They replace the proposer's last report.
        claims: DomainClaims,
    },
    /// The proposer has found the UUIDs of VMs in their files, or in their running domains.
    Uuids {
        /// The UUIDs, as libvirt prints them.
        vms: BTreeMap<ServiceName, String>,
    },
    /// libvirt's definition of a VM on the proposer differs from the cluster's, or has stopped differing.
    FoundDefinition {
        /// The VM.
        vm: ServiceName,
        /// The version of the cluster's definition with which the host compared it; 0 if the cluster has none.
        version: u64,
        /// libvirt's definition, if it differs.
        text: Option<DefinitionText>,
        /// The text is based on an older version, and lacks what the cluster's definition has gained since.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        outdated: bool,
        /// Only the running domain has the change, and the cluster adopts edits. So the change ends with that domain.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        live: bool,
    },
    /// An administrator has edited the active version of a VM's definition in the proposer's libvirt.
    Edited {
        /// The VM.
        vm: ServiceName,
        /// The version that was edited.
        version: u64,
        /// libvirt's persistent definition.
        text: DefinitionText,
        /// The claims of its disks, if the edit adds a disk.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        claims: Option<DiskClaims>,
    },
    /// The file of a VM's definition has a text that the cluster has not stored yet. Hosts report this only for a VM that
    /// has been edited in libvirt.
    FileRead {
        /// The VM.
        vm: ServiceName,
        /// The text of the file.
        text: DefinitionText,
    },
    /// A VM that was running before it was protected runs with another definition than the one for its next start.
    StartedWith {
        /// The VM.
        vm: ServiceName,
        /// The definition of the running domain.
        text: DefinitionText,
    },
    /// An edit of a VM in the proposer's libvirt was lost without being reverted, so the cluster keeps it aside.
    SetAside {
        /// The VM.
        vm: ServiceName,
        /// The changed definition; none for the one that the proposer has reported.
        text: Option<DefinitionText>,
    },
    /// The proposer runs a VM for which libvirt has filled in defaults, such as the exact machine type.
    Choices {
        /// The VM.
        vm: ServiceName,
        /// All that libvirt chose.
        choices: crate::definition::Choices,
    },
    /// The proposer runs a VM, and has read which disks it is using now.
    Disks {
        /// The VM.
        vm: ServiceName,
        /// All its disks.
        disks: KnownDisks,
    },
    /// Local state of a VM, such as its TPM, has changed on the proposer, which runs the VM or ran it last.
    Carried {
        /// The VM.
        vm: ServiceName,
        /// The VM's epoch, as the proposer knew it.
        epoch: OwnershipEpoch,
        /// The part.
        part: Part,
        /// Its present content; none if the VM has no such part any more.
        carried: Option<LocalStateItem>,
    },
    /// The proposer has restored the metadata of a VM's snapshots and checkpoints in libvirt, after the VM moved there.
    PutBack {
        /// The VM.
        vm: ServiceName,
        /// The VM's epoch, as the proposer knew it.
        epoch: OwnershipEpoch,
        /// The error, if libvirt refused the list.
        trouble: Option<String>,
    },
    /// The proposer has checked which VMs can run on it.
    Checked {
        /// The round of checks.
        round: u64,
        /// All findings; `None` if they are those of its last report.
        #[serde(default, deserialize_with = "known_items_if_any")]
        found: Option<Vec<Found>>,
    },
    /// The proposer has asked the fence devices of the other hosts for their status.
    DevicesChecked {
        /// What is wrong.
        problems: Vec<DeviceProblem>,
        /// Set if all devices of this version of the configuration were asked.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        version: Option<u64>,
    },
    /// The result of an attempt to fence a host or to power it on again.
    FenceOutcome {
        /// The host.
        victim: NodeId,
        /// The attempt's number, unique among all attempts on this host.
        attempt: u32,
        /// The outcome.
        outcome: FenceOutcome,
    },
    /// The proposer is fencing a host, and has evidence of whether that host is still running.
    SignOfLife {
        /// The host.
        victim: NodeId,
        /// The attempt's number.
        attempt: u32,
        /// What it has seen.
        sign: SignOfLife,
    },
    /// The proposer has armed its watchdog. From now on the others rely on it.
    Watchdog {
        /// The entry that requested the arming. A report about an earlier request has no effect.
        asked: Index,
        /// How long after its last feeding the watchdog resets the host.
        timeout: Span,
    },
    /// The proposer's watchdog needs a different timeout, so the cluster must request a new arming.
    WatchdogOutdated {
        /// The entry that requested the current arming.
        asked: Index,
    },
    /// The watchdog has reset the proposer's host. Its daemon found that out at its next start.
    WasReset {
        /// The reason that the former daemon noted before the reset.
        reason: String,
    },
    /// The proposer is about to leave the ring on purpose.
    Leave {
        /// What happens to its services first.
        how: Departure,
    },
    /// Corosync is running on the proposer again, after the proposer had announced its stop.
    RingRuns,
    /// A member is unresponsive: it is still in the ring, but sends no heartbeats.
    Silent {
        /// The member.
        node: NodeId,
        /// The incarnation of its daemon.
        incarnation: Incarnation,
    },
    /// The offset between the proposer's wall clock and the cluster time has changed.
    WallClock {
        /// How far it is ahead of the cluster's clock, in milliseconds.
        ahead: i64,
    },
    /// A change of votes is committed under both the old and the new voter set, which ends joint consensus.
    VotesStored {
        /// The entry that changed the votes.
        changed: Index,
    },
    /// What the proposer has done with the witnesses on the shared storage, or has read there.
    Witness(crate::witness::Report),
    /// Only advances the cluster time, so that timeouts expire in an idle cluster.
    Tick,
}

/// The name of a domain: what runs for a service, as its hypervisor or agent calls it. For a VM it is the libvirt
/// domain.
pub type DomainName = String;

/// Domains by their UUIDs, as libvirt prints them.
pub type DomainsByUuid = Arc<BTreeMap<String, UnmanagedVm>>;

/// The default kind, which is omitted from the JSON.
fn vm() -> String {
    ServiceName::VM.to_owned()
}

fn is_vm(kind: &String) -> bool {
    kind == ServiceName::VM
}

/// What happens to the services of a host before its daemon leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Departure {
    /// They keep running, without supervision.
    Keep,
    /// They are stopped, and start on other members.
    Stop,
    /// The host shuts down. Each service is migrated or stopped, as its `on_shutdown` says.
    ShutDown,
    /// Only corosync stops. The daemon and its services keep running, and the daemon returns with corosync.
    RingStops,
}

impl Departure {
    /// Whether the services of the host keep running there.
    #[must_use]
    pub fn keeps_services(self) -> bool {
        matches!(self, Self::Keep | Self::RingStops)
    }
}

/// The members of a view, with the data each sent during synchronisation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    /// The round in which the members agreed on it.
    pub round: RoundId,
    /// The ring.
    pub ring: RingId,
    /// The term it opens, unique among all terms; 0 means the next number.
    #[serde(default)]
    pub term: Term,
    /// The members, ascending by node.
    pub members: Vec<Member>,
    /// The hosts in the ring's own membership, ascending, with or without a daemon. A host that is in this list but not
    /// in `members` is alive, and only its daemon is down.
    pub hosts: Vec<NodeId>,
    /// The incompatible members: daemons that answer, but do not support the cluster's protocol.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cannot_follow: Vec<Member>,
    /// The whole cluster has lost quorum since the last view, so absent hosts are probably about to return too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub after_outage: bool,
}

/// One member of a view.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The node.
    pub node: NodeId,
    /// The boot id of its host.
    pub boot: BootId,
    /// The incarnation of its daemon.
    pub incarnation: Incarnation,
    /// Whether its history has diverged: it was quorate in a round that the winning state does not contain.
    pub diverged: bool,
    /// Its build of Belay.
    pub software: Software,
}

impl Member {
    /// A member with this build of Belay whose history has not diverged.
    #[must_use]
    pub fn new(node: NodeId, boot: BootId, incarnation: Incarnation) -> Self {
        Self { node, boot, incarnation, diverged: false, software: Software::this_build() }
    }

    /// Whether this is the same run of the same daemon.
    #[must_use]
    pub fn same_run(&self, other: &Self) -> bool {
        (self.node, self.incarnation) == (other.node, other.incarnation)
    }
}

/// The outcome of work on a service. There is no "unknown" outcome: a host that does not know the result probes the
/// domain until it does (S8 in ARCHITECTURE.md).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WorkOutcome {
    /// The domain runs here.
    Started,
    /// The start failed, and a probe confirmed that the domain does not run here.
    StartFailed {
        /// The error, and what the administrator can do.
        reason: String,
    },
    /// The host did not start the domain, because it uses disks that the cluster has not granted to it. A probe
    /// confirmed that the domain does not run here.
    NeedsDisks {
        /// All that the domain would use.
        claims: DiskClaims,
    },
    /// The start failed because a disk is locked, and a probe confirmed that the domain does not run here.
    DiskLocked(HeldLock),
    /// The host stopped the domain.
    Stopped,
    /// The host stopped the domain by force, because its guest did not shut down.
    Killed,
    /// The host did not have to stop the domain: it did not run here, or had left by a migration. It may run on another
    /// host.
    NothingToStop,
    /// All attempts to stop the domain, or to roll back a failed start, have failed. It may still be running.
    StopFailed {
        /// The last error.
        reason: String,
    },
    /// No attempt to stop the domain has reached libvirt.
    StopNotDelivered {
        /// The last error.
        reason: String,
    },
    /// The migration call returned. `ok` is only a hint: the cluster probes both hosts before it decides where the
    /// domain runs (S10 in ARCHITECTURE.md).
    MigrateEnded {
        /// Whether libvirt reported success.
        ok: bool,
        /// The error, if not.
        reason: String,
    },
    /// The migration did not begin, because libvirt was busy with another job on the domain.
    MigrationPostponed {
        /// That job.
        job: ForeignJob,
        /// The host is shutting down, and has aborted the job.
        aborted: bool,
    },
    /// The result of a probe for the domain on this host.
    Looked {
        /// Whether the domain runs here.
        running: bool,
    },
    /// The result of a probe: a migration that Belay did not order has just brought the domain here, and it is gone.
    Received {
        /// Whether its guest ran here.
        ran: bool,
    },
    /// The host destroyed a copy that must not run here.
    StrayStopped,
    /// The host has tried to start the resources that were left stopped.
    Convalesced {
        /// The error, if one did not start.
        trouble: Option<String>,
    },
}

/// An observation of a service's domain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Observation {
    /// Its process has exited.
    Gone {
        /// The reason, if known.
        why: GoneReason,
    },
    /// It runs here, although the state does not expect it.
    Running,
    /// The guest is paused.
    Paused {
        /// The reason.
        why: PauseReason,
    },
    /// The guest runs again after a pause.
    Resumed,
    /// The guest rebooted. Its process is the same.
    Rebooted,
    /// The kernel of the guest panicked.
    Panicked {
        /// Whether the guest has restarted, because libvirt or the guest itself reset it. Otherwise it stays paused
        /// until its process exits.
        restarted: bool,
    },
    /// The VM hangs although its process is running, or has recovered from that.
    Health {
        /// The host's verdict.
        hang: Option<Hang>,
        /// The file on the host with a screenshot of the guest.
        screenshot: Option<String>,
    },
    /// The VM's `status_program` succeeds. A host reports this only while `belay patch` waits for it.
    ProgramPasses,
    /// The progress of its migration.
    Transfers(Transfer),
    /// Its migration is getting closer to the end. A host reports this only while it shuts down.
    Converges,
    /// The CPU model of its guest. A host reports this only in a cluster with different CPUs.
    CpuModel(Arc<Cpu>),
    /// What prevents the live migration of the running domain, if anything does.
    Unmigratable(Option<Unmigratable>),
    /// libvirt has completed its migration.
    Switched {
        /// The downtime: how long the guest was paused for the switchover.
        pause: Span,
    },
    /// A disk of the guest failed.
    IoError {
        /// The disk and libvirt's error.
        detail: DiskError,
    },
    /// The hypervisor does not answer. The domain's state is unknown, which never means "stopped".
    Unknown {
        /// The error.
        reason: String,
    },
    /// A resource has failed, and the whole service must recover. Its other resources still run.
    ResourceFailed {
        /// The resource, and what is wrong with it.
        reason: String,
    },
    /// The host is restarting, stopping or changing some resources, while the service stays started.
    ResourcesTouched {
        /// Which, and why.
        what: String,
        /// Whether a failure is the reason.
        failed: bool,
    },
    /// The stop of a service under test has failed, although nothing of the service is left. The outcome follows.
    UncleanStop {
        /// The resources, and their errors.
        reason: String,
    },
    /// These resources are left stopped.
    ResourcesStopped {
        /// Their ids.
        ids: BTreeSet<String>,
    },
    /// Whether an address or device of the service is in use on the host outside Belay. The epoch does not matter.
    Unmanaged {
        /// The version of the configuration against which the host has checked.
        version: u64,
        /// What it has.
        found: Option<String>,
    },
    /// Whether a unit or script of the service is running on the host outside Belay. The epoch does not matter.
    UnmanagedProgram {
        /// Which one.
        found: Option<String>,
        /// It certainly runs, so the service must not start on another host.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        holds_starts: bool,
    },
    /// The host has a link for each address of the service again. The epoch does not matter.
    LinkIsBack,
    /// Something has happened to a lock on one of its disks. The epoch does not matter.
    DiskLock(LockNews),
    /// Like `Running`, for an extra copy whose guest has been paused since a migration that libvirt has abandoned.
    HaltedCopy,
    /// libvirt could not start its QEMU: on this host, or during a migration on the target.
    QemuDidNotStart {
        /// libvirt's error.
        error: String,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_that_names_no_kind_is_about_vms_and_only_other_kinds_are_written() {
        let vms = r#"{"inventory":{"boot":"b","running":["web"]}}"#;
        let EntryPayload::Inventory { kind, boot, running } = serde_json::from_str(vms).unwrap() else {
            unreachable!()
        };
        assert_eq!(kind, "vm");
        let text = |kind: &str| {
            let (boot, running) = (boot.clone(), running.clone());
            serde_json::to_string(&EntryPayload::Inventory { kind: kind.to_owned(), boot, running }).unwrap()
        };
        assert_eq!(text("vm"), vms);
        assert_eq!(text("process"), r#"{"inventory":{"kind":"process","boot":"b","running":["web"]}}"#);
    }
}
