//! The requests of administrators.

use crate::backup::SavedServices;
use crate::definition::DefinitionText;
use crate::ids::NodeId;
use crate::name::ServiceName;
use crate::patch::{PatchChoice, PatchOptions, PatchOrder};
use crate::renewal::Progress;
use crate::time::Span;
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::BTreeMap;

/// A request of an administrator. In JSON it is an object with one field, the verb.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Request {
    /// About one service.
    Service(ServiceRequest),
    /// About the cluster or a host.
    Cluster(ClusterRequest),
}

/// A request about one service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ServiceRequest {
    /// Start the service, and keep it running (`clusvcadm -e`).
    Enable {
        /// The service.
        service: ServiceName,
        /// The member to start it on (`-m`); none lets the cluster choose.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        target: Option<NodeId>,
        /// Whether to choose the best member of the failover domain, not the local one (`-F`).
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        by_domain: bool,
    },
    /// Stop the service, and keep it stopped (`-d`).
    Disable {
        /// The service.
        service: ServiceName,
    },
    /// Stop the service until an event gives a reason to start it again (`-s`).
    Stop {
        /// The service.
        service: ServiceName,
    },
    /// Stop the service and start it on the same member (`-R`).
    Restart {
        /// The service.
        service: ServiceName,
    },
    /// Stop the service and start it on another member (`-r`).
    Relocate {
        /// The service.
        service: ServiceName,
        /// The member to start it on (`-m`); none lets the cluster choose.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        target: Option<NodeId>,
    },
    /// Migrate the service to another member while it runs (`-M`).
    Migrate {
        /// The service.
        service: ServiceName,
        /// The target.
        target: NodeId,
    },
    /// Take no action on the service until it is unfrozen (`-Z`).
    Freeze {
        /// The service.
        service: ServiceName,
    },
    /// Manage the service again (`-U`).
    Unfreeze {
        /// The service.
        service: ServiceName,
    },
    /// Start the parts of the service that are stopped (`-c`).
    Convalesce {
        /// The service.
        service: ServiceName,
    },
    /// Start, check and stop a disabled service on one host. It stays disabled, and no host is fenced for it.
    Test {
        /// The service.
        service: ServiceName,
        /// The host.
        target: NodeId,
    },
}

/// A request about the cluster or a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClusterRequest {
    /// Start and recover no service until the cluster is unlocked (`-l`).
    Lock {},
    /// Start and recover services again (`-u`).
    Unlock {},
    /// Set the mode of a host.
    SetMode {
        /// The host.
        node: NodeId,
        /// The new mode.
        mode: NodeMode,
        /// The reason, for the history; may be empty.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        reason: String,
    },
    /// Clear the findings that marked a host as unhealthy (`belay node trust`).
    Trust {
        /// The host.
        node: NodeId,
    },
    /// Fence no host and recover no service for a time, for example for work on the network.
    Disarm {
        /// The duration. The cluster is armed again afterwards.
        span: Span,
        /// The reason. `clustat` and `belay status` show it.
        reason: String,
    },
    /// Re-enable fencing and failover before the disarmed period is over.
    Arm {},
    /// An administrator confirms that this host is off (`belay ack-fence`). This counts as proof (S2 in
    /// ARCHITECTURE.md). It is refused while the host is in the corosync ring or answers ping.
    AcknowledgeFence {
        /// The host.
        node: NodeId,
        /// The host may still be running, but the administrator has cut it off from the storage. Signs of life do not
        /// contradict that, and the host may still hold the IP addresses of its services.
        #[serde(default, deserialize_with = "false_if_null", skip_serializing_if = "std::ops::Not::not")]
        storage_cut_off: bool,
        /// The daemon that receives the request does not ping the host, for example because another machine has its
        /// address.
        #[serde(default, deserialize_with = "false_if_null", skip_serializing_if = "std::ops::Not::not")]
        ignore_ping: bool,
    },
    /// Fence a host now, even if it is responding (`belay fence`). The answer comes when the host is proven down.
    Fence {
        /// The host.
        node: NodeId,
    },
    /// Switch on a host that is off (`belay switch-on`). The answer comes before a member has done so.
    SwitchOn {
        /// The host.
        node: NodeId,
        /// The fence method whose devices do it; none for the first one that switches the host's power.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        method: Option<String>,
    },
    /// For a lock manager: wait until a failed host is proven down. If the host is running, the answer comes after a
    /// timeout.
    AwaitDown {
        /// The host.
        node: NodeId,
        /// How long ago it failed.
        failed_ago: Span,
    },
    /// Restore a host's access to its storage after fabric fencing (`fence_node -U`). The answer comes at the end.
    Unfence {
        /// The host.
        node: NodeId,
    },
    /// All hosts check which VMs can run on them (`belay vm check`). The answer comes before they have done so.
    CheckVms {},
    /// Activate a new `cluster.conf`, and write it on all hosts.
    Configure {
        /// The whole text. Its `config_version` is higher than the active one.
        text: String,
        /// The version on which the change is based, for a compare-and-swap. If another version is active by now,
        /// another administrator was faster, and the request has no effect.
        replaces: u64,
        /// The definitions of VMs that this change adds.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        definitions: BTreeMap<ServiceName, DefinitionText>,
    },
    /// Replace the definition of a VM. The change takes effect the next time the VM starts.
    Define {
        /// The VM.
        vm: ServiceName,
        /// The whole definition.
        text: DefinitionText,
        /// The version on which the change is based, as for [`ClusterRequest::Configure`]; 0 if the cluster had none.
        replaces: u64,
    },
    /// Use the cluster's definition of a VM, and not those that hosts found in libvirt.
    RevertDefinition {
        /// The VM.
        vm: ServiceName,
    },
    /// Start a VM with this file as one of its disks, although it may not be the newest.
    UseDisk {
        /// The VM, which does not run.
        vm: ServiceName,
        /// The disk's name in the VM (`vda`).
        target: String,
        /// The file's path on all hosts.
        file: String,
        /// The file's format (`qcow2`), if it is not that of the present file.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        format: Option<String>,
    },
    /// Stage a part of a backup for [`ClusterRequest::Restore`]. A whole backup can be too large for one request.
    PrepareRestore {
        /// Identifies the backup. The cluster discards the staged parts of any other backup.
        backup: String,
        /// Some of its services.
        services: SavedServices,
    },
    /// Activate a `cluster.conf` in a cluster without services, together with the staged backup.
    Restore {
        /// As in [`ClusterRequest::PrepareRestore`].
        backup: String,
        /// As in [`ClusterRequest::Configure`].
        text: String,
        /// As in [`ClusterRequest::Configure`].
        replaces: u64,
        /// Whether to lock the services.
        locked: bool,
    },
    /// Replace each `corosync.conf` that was written by hand, and keep it up to date from now on.
    WriteCorosync {},
    /// Stop all services, and then power all hosts off (`belay shutdown`). The answer comes between the two steps.
    ShutDown {},
    /// Cancel a cluster shutdown.
    CancelShutdown {},
    /// Rotate corosync's key and Belay's certificates on all hosts (`belay renew`). The answer comes before that is
    /// done.
    Renew {},
    /// The host that receives this request reports its progress in a key rotation.
    ReportRenewal {
        /// The number of the rotation.
        round: u64,
        /// It replaces what the host said before.
        progress: Progress,
    },
    /// Cancel the migration of a VM (`belay migrate --cancel`). The answer comes first, and the migration may still
    /// complete.
    CancelMigration {
        /// The VM.
        vm: ServiceName,
    },
    /// The file systems of a VM that ran twice have been checked, or the cause of its failed starts is gone
    /// (`belay vm clear-alarm`).
    ClearAlarm {
        /// The VM.
        vm: ServiceName,
    },
    /// Start a rolling update (`belay patch`). The answer comes when it begins.
    Patch(PatchOptions),
    /// Resume or abort the rolling update, or skip a host.
    SteerPatch {
        /// The choice.
        choice: PatchChoice,
        /// If set, the request has an effect only during the turn of this host.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        node: Option<NodeId>,
    },
    /// The host that receives this request has carried out a task of the rolling update.
    ReportPatch {
        /// The order.
        order: PatchOrder,
        /// Why it has failed, if it has.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        failure: Option<String>,
    },
}

/// Implemented by hand, because serde's error for an untagged enum does not say what is wrong.
impl<'de> Deserialize<'de> for Request {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = serde_json::Value::deserialize(deserializer)?;
        let names_service = |fields: &serde_json::Value| fields.get("service").is_some();
        let about_service = value.as_object().is_some_and(|verbs| verbs.values().any(names_service));
        let request = if about_service {
            serde_json::from_value(value).map(Self::Service)
        } else {
            serde_json::from_value(value).map(Self::Cluster)
        };
        request.map_err(serde::de::Error::custom)
    }
}

impl From<ServiceRequest> for Request {
    fn from(request: ServiceRequest) -> Self {
        Self::Service(request)
    }
}

impl From<ClusterRequest> for Request {
    fn from(request: ClusterRequest) -> Self {
        Self::Cluster(request)
    }
}

impl Request {
    /// The service; none if the request is about the cluster or a host.
    #[must_use]
    pub fn service(&self) -> Option<&ServiceName> {
        match self {
            Self::Service(request) => Some(request.service()),
            Self::Cluster(_) => None,
        }
    }

    /// The service that the request is about, to replace its name.
    pub fn service_mut(&mut self) -> Option<&mut ServiceName> {
        use ClusterRequest::{CancelMigration, ClearAlarm, Define, RevertDefinition, UseDisk};
        match self {
            Self::Service(request) => Some(request.service_mut()),
            Self::Cluster(
                Define { vm, .. }
                | RevertDefinition { vm }
                | UseDisk { vm, .. }
                | CancelMigration { vm }
                | ClearAlarm { vm },
            ) => Some(vm),
            Self::Cluster(_) => None,
        }
    }

    /// The request's verb, as the commands show it.
    #[must_use]
    pub fn verb(&self) -> &'static str {
        match self {
            Self::Service(request) => request.verb(),
            Self::Cluster(request) => request.verb(),
        }
    }
}

impl ServiceRequest {
    fn service_mut(&mut self) -> &mut ServiceName {
        match self {
            Self::Enable { service, .. }
            | Self::Disable { service }
            | Self::Stop { service }
            | Self::Restart { service }
            | Self::Relocate { service, .. }
            | Self::Migrate { service, .. }
            | Self::Test { service, .. }
            | Self::Freeze { service }
            | Self::Unfreeze { service }
            | Self::Convalesce { service } => service,
        }
    }

    /// The service.
    #[must_use]
    pub fn service(&self) -> &ServiceName {
        match self {
            Self::Enable { service, .. }
            | Self::Disable { service }
            | Self::Stop { service }
            | Self::Restart { service }
            | Self::Relocate { service, .. }
            | Self::Migrate { service, .. }
            | Self::Test { service, .. }
            | Self::Freeze { service }
            | Self::Unfreeze { service }
            | Self::Convalesce { service } => service,
        }
    }

    /// The request's verb, as the commands show it.
    #[must_use]
    pub fn verb(&self) -> &'static str {
        match self {
            Self::Enable { .. } => "enable",
            Self::Test { .. } => "test",
            Self::Disable { .. } => "disable",
            Self::Stop { .. } => "stop",
            Self::Restart { .. } => "restart",
            Self::Relocate { .. } => "relocate",
            Self::Migrate { .. } => "migrate",
            Self::Freeze { .. } => "freeze",
            Self::Unfreeze { .. } => "unfreeze",
            Self::Convalesce { .. } => "convalesce",
        }
    }
}

impl ClusterRequest {
    /// `belay ack-fence` without options.
    #[must_use]
    pub fn confirm_off(node: NodeId) -> Self {
        Self::AcknowledgeFence { node, storage_cut_off: false, ignore_ping: false }
    }

    /// The request's verb, as the commands show it.
    #[must_use]
    pub fn verb(&self) -> &'static str {
        match self {
            Self::Lock {} => "lock",
            Self::Unlock {} => "unlock",
            Self::SetMode { mode, .. } => mode.verb(),
            Self::Trust { .. } => "trust",
            Self::Disarm { .. } => "disarm",
            Self::Arm {} => "arm",
            Self::AcknowledgeFence { .. } => "acknowledge fencing",
            Self::Fence { .. } => "fence",
            Self::SwitchOn { .. } => "switch on",
            Self::AwaitDown { .. } => "wait for the end of",
            Self::Unfence { .. } => "unfence",
            Self::CheckVms {} => "check the VMs",
            Self::Configure { .. } => "change the configuration",
            Self::ShutDown {} => "shut down",
            Self::CancelShutdown {} => "cancel",
            Self::Renew {} => "renew the secrets",
            Self::ReportRenewal { .. } => "report on the renewal",
            Self::CancelMigration { .. } => "cancel the migration of",
            Self::ClearAlarm { .. } => "clear the alarm of",
            Self::Patch(_) | Self::SteerPatch { .. } => "patch",
            Self::ReportPatch { .. } => "report on the patch run",
            Self::WriteCorosync {} => "write corosync.conf",
            Self::PrepareRestore { .. } | Self::Restore { .. } => "restore a backup",
            Self::Define { .. } => "define",
            Self::RevertDefinition { .. } => "revert the definition of",
            Self::UseDisk { .. } => "choose a disk of",
        }
    }
}

/// The mode of a host. It persists across restarts of the host and of the whole cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeMode {
    /// The host runs VMs.
    #[default]
    Active,
    /// The host's VMs move to other hosts, live if possible. They return when the host is active again.
    Maintenance,
    /// The host's VMs move to other hosts as for maintenance, but do not return.
    Standby,
}

impl NodeMode {
    /// The verb for setting the mode.
    #[must_use]
    pub fn verb(self) -> &'static str {
        match self {
            Self::Active => "put into service",
            Self::Maintenance => "put into maintenance",
            Self::Standby => "put into standby",
        }
    }

    /// The mode's name.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Maintenance => "maintenance",
            Self::Standby => "standby",
        }
    }
}

/// A Varlink client may send `null` for an optional field.
fn false_if_null<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

crate::since! {
    enum Request { FIRST: Service(request), Cluster(request); }
    enum ServiceRequest {
        FIRST: Enable { service, target, by_domain }, Disable { service }, Stop { service }, Restart { service },
            Relocate { service, target }, Migrate { service, target }, Freeze { service }, Unfreeze { service },
            Convalesce { service };
        V0_3: Test { service, target };
    }
    enum ClusterRequest {
        FIRST: Lock {}, Unlock {}, SetMode { node, mode, reason }, Disarm { span, reason }, Arm {},
            AcknowledgeFence { node; V0_4: storage_cut_off, ignore_ping },
            Fence { node }, AwaitDown { node, failed_ago }, Unfence { node }, CheckVms {},
            Configure { text, replaces, definitions }, Define { vm, text, replaces }, RevertDefinition { vm },
            WriteCorosync {};
        LOCAL_STATE: UseDisk { vm, target, file, format };
        POWER: ShutDown {}, CancelShutdown {};
        TRUST: Renew {}, ReportRenewal { round, progress };
        V0_3: Trust { node }, SwitchOn { node, method }, CancelMigration { vm }, Patch(options),
            SteerPatch { choice, node }, ReportPatch { order, failure }, PrepareRestore { backup, services },
            Restore { backup, text, replaces, locked };
        V0_4: ClearAlarm { vm };
    }
    enum NodeMode { FIRST: Active, Maintenance, Standby; }
}
