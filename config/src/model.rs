//! The model of a `cluster.conf`: hosts, fence methods, failover domains, virtual machines and resource groups.
//!
//! All collections have a deterministic order, so that every host makes the same decisions from the same file. The
//! defaults are in `reader/rows.rs`. Field comments name the source in XPath style: `cman/@two_node` is the attribute
//! `two_node` of `<cman>`.

mod detection;
mod fence_agents;
mod fence_daemon;
mod fence_flaws;
mod known_agents;
mod notifications;
mod placement;
mod witness;

use crate::secret::{Masked, is_secret};
use belay_proto::tree::{ResourceGroup, ResourceKind};
use belay_proto::value::bracketed;
use belay_proto::{NodeId, ServiceName, Span};
pub use detection::{PROFILES, Survivor, Totem, shortest_safe_token};
pub use fence_agents::ReservationKey;
pub use fence_daemon::{BmcOnly, FenceDaemon, UnprovenFencing, WatchdogUse};
pub use fence_flaws::{FenceFlaw, FlawKind};
pub use known_agents::{BLOCKLIST_AGENT, FenceEffect, KnownAgent, OffStatus};
pub use notifications::{Notifications, WebhookFormat};
pub use placement::{Affinity, Balance, OnBadHealth, Placement};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::ops::Deref;
use std::path::{Path, PathBuf};
pub use witness::{WitnessSettings, WitnessUse};

/// A checked configuration. Other crates can get a [`Cluster`] only through it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Validated(Cluster);

impl Validated {
    /// Only the reader may call this, and only if it found no error.
    pub(crate) fn new(cluster: Cluster) -> Self {
        Self(cluster)
    }
}

impl Deref for Validated {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.0
    }
}

/// A whole configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    /// `cluster/@name`.
    pub name: String,
    /// `cluster/@config_version`; grows with every change.
    pub version: u64,
    /// The hosts by id.
    pub nodes: BTreeMap<NodeId, Node>,
    /// `cman/@two_node`: each host of a two-node cluster is quorate alone.
    pub two_node: bool,
    /// `cman/@expected_votes`, if given.
    pub expected_votes: Option<u32>,
    /// `totem`: the settings of corosync.
    pub totem: Totem,
    /// `qdevice/@host`: the quorum device, which decides which of two hosts keeps quorum in a network partition.
    pub qdevice: Option<String>,
    /// `witness`: where the hosts write their heartbeats.
    pub witness: WitnessSettings,
    /// `fence_daemon`: delays before fencing.
    pub fence_daemon: FenceDaemon,
    /// `fencedevices/fencedevice` by name.
    pub fence_devices: BTreeMap<String, FenceDevice>,
    /// `rm/failoverdomains/failoverdomain` by name in lower case. References ignore case.
    pub failover_domains: BTreeMap<String, FailoverDomain>,
    /// `rm/@migration_uri`: the default for VMs that have no migration URI of their own.
    pub migration_uri: Option<String>,
    /// `rm/@reserve_percent`: the share of a host's ordinary memory that is kept for the host itself.
    pub reserve_percent: Option<u32>,
    /// `rm/@libvirt_edits`.
    #[serde(default)]
    pub libvirt_edits: LibvirtEdits,
    /// `rm/placement`: limits and rules for all services.
    pub placement: Placement,
    /// `rm/vm` and `rm/service` by full name (`vm:web1`, `service:web`).
    pub services: BTreeMap<ServiceName, Service>,
    /// `notifications`: where Belay sends notifications about failovers and problems.
    #[serde(default)]
    pub notifications: Notifications,
    /// Whether any resource has a password, including unused definitions that are not in the model.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub resources_have_passwords: bool,
}

/// A host (`clusternode`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// `@nodeid`.
    pub id: NodeId,
    /// `@name`.
    pub name: String,
    /// `@address`: where corosync on the other hosts reaches it; by default its name.
    pub address: Option<String>,
    /// `@migration_address`: the address to which other hosts send the memory of migrating VMs.
    pub migration_address: Option<String>,
    /// `altname/@name`: its address in a second network.
    pub altname: Option<String>,
    /// `@votes`.
    pub votes: u32,
    /// `fence/method` in document order.
    pub methods: Vec<Method>,
    /// `unfence/device` in document order: the devices that undo fabric fencing once the host has restarted.
    pub unfence: Vec<Device>,
    /// `@memory`: memory for VMs in MiB; by default what the host reports.
    pub memory_mib: Option<u64>,
    /// `@cpus`: logical CPUs for VMs; by default what the host reports.
    pub cpus: Option<u32>,
}

impl Node {
    /// Its `migration_address`, unless the VM is tunnelled or has a `migration_mapping` for this host.
    #[must_use]
    pub fn migration_address_for(&self, vm: &Vm) -> Option<String> {
        if vm.tunnelled || vm.migration_mapping.contains_key(&self.name) {
            None
        } else {
            self.migration_address.clone()
        }
    }
}

/// A method to fence a host. It succeeds if all its devices succeed, in order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Method {
    /// `@name`.
    pub name: String,
    /// `device` in document order.
    pub devices: Vec<Device>,
}

/// One use of a fence device by a method. Its debug output hides passwords.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Device {
    /// `@name`: which `fencedevice`.
    pub fence_device: String,
    /// All other attributes in document order. The agent gets them before the device's own.
    pub arguments: Vec<(String, String)>,
}

/// A fence device: an agent and the arguments to reach the hardware. Its debug output hides passwords.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FenceDevice {
    /// `@name`.
    pub name: String,
    /// `@agent`: the agent's program.
    pub agent: String,
    /// All other attributes in document order, without `agent`. They may contain passwords: never print them.
    pub arguments: Vec<(String, String)>,
}

impl fmt::Debug for Device {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { fence_device, arguments } = self;
        f.debug_struct("Device").field("fence_device", fence_device).field("arguments", &Masked(arguments)).finish()
    }
}

impl fmt::Debug for FenceDevice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, agent, arguments } = self;
        let mut shown = f.debug_struct("FenceDevice");
        shown.field("name", name).field("agent", agent).field("arguments", &Masked(arguments)).finish()
    }
}

/// A set of hosts that a service prefers or is restricted to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailoverDomain {
    /// `@name` as written.
    pub name: String,
    /// Whether the priorities of the hosts are used.
    pub ordered: bool,
    /// Whether services may run only on these hosts.
    pub restricted: bool,
    /// Whether services stay where they are when a host with a better priority returns.
    pub nofailback: bool,
    /// The hosts in document order with their priorities: 1 is best, 100 worst. 0 means no priority, and ranks after
    /// 100.
    pub members: Vec<(NodeId, u8)>,
}

/// How strictly a service depends on another one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DependMode {
    /// The service also stops when the other one stops.
    #[default]
    Hard,
    /// The service only waits until the other one has started.
    Soft,
}

/// The users who may write the definitions of VMs. Whoever can write one effectively has root on the host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DefinitionWriters {
    /// Only root. The daemon refuses a definition that other users can change.
    #[default]
    Root,
    /// All users that the storage permits.
    Any,
}

/// What to do when a guest powers off.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum GuestShutdown {
    /// Recover it, as after a failure.
    #[default]
    #[serde(alias = "restart")]
    Recover,
    /// Leave it off until an administrator enables it.
    Stop,
}

/// What happens when a VM's persistent definition is edited in libvirt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LibvirtEdits {
    /// An alarm asks an administrator to adopt or revert the edit.
    #[default]
    Ask,
    /// It becomes the cluster's next version.
    Adopt,
}

/// What to do when a VM hangs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum GuestHang {
    /// Raise an alarm.
    #[default]
    Alarm,
    /// Kill it, and recover it as after a crash.
    Restart,
    /// Do not check it for hangs.
    Ignore,
}

/// What happens to a service before its host shuts down.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OnShutdown {
    /// It is migrated. If that is not possible, it is stopped and starts elsewhere.
    #[default]
    Migrate,
    /// It is stopped, and starts elsewhere.
    Stop,
    /// It is stopped, and starts here again after the reboot.
    Return,
}

/// What to do when a service fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Recovery {
    /// Restart it on the same host; after too many restarts, relocate it.
    #[default]
    Restart,
    /// Start it on another host.
    Relocate,
    /// Leave it stopped.
    Disable,
    /// Restart it on the same host; after too many restarts, leave it stopped.
    RestartDisable,
}

/// How `clusvcadm -M` moves a VM.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Migration {
    /// The VM runs during the migration.
    #[default]
    Live,
    /// The VM is paused during the migration.
    Pause,
}

/// A service: a common policy, and the settings of its kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    /// When and where it runs, and how it recovers.
    pub policy: Policy,
    /// Its kind, with the settings of that kind.
    pub kind: ServiceKind,
}

/// The settings that all kinds of services have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// Its failover domain's key in [`Cluster::failover_domains`].
    pub domain: Option<String>,
    /// Whether to start it when the cluster forms.
    pub autostart: bool,
    /// Set if it must run alone on its host. The number is its priority among exclusive services.
    pub exclusive: Option<u32>,
    /// What to do when it fails.
    pub recovery: Recovery,
    /// How many restarts on the same host are allowed within `restart_expire_time`, before the service is relocated or
    /// disabled. 0 means no limit.
    pub max_restarts: u32,
    /// The time after which a restart no longer counts towards `max_restarts`; zero means never.
    pub restart_expire_time: Span,
    /// `@priority`: the start order, lower first.
    pub priority: u32,
    /// `@depend`: the service that must run first.
    pub depend: Option<ServiceName>,
    /// `@depend_mode`.
    pub depend_mode: DependMode,
    /// `@requires_units`: the units of systemd that must be active on its host.
    pub requires_units: Vec<String>,
    /// `@guest_shutdown`: what to do when it exits cleanly by itself, like a guest that powers off.
    pub guest_shutdown: GuestShutdown,
    /// `@on_shutdown`: what happens to it before its host shuts down; by default what `placement` says.
    pub on_shutdown: Option<OnShutdown>,
    /// `@memory` in MiB; by default what its host reports.
    pub memory_mib: Option<u64>,
    /// `@vcpus`; by default what its host reports.
    pub vcpus: Option<u32>,
    /// Whether to leave it running if it does not stop, instead of killing it.
    pub no_kill: bool,
    /// The timeout of a start.
    pub start_timeout: Span,
    /// How long a stop may take before the service is killed.
    pub stop_timeout: Span,
    /// The timeout of a migration. Without one, a migration is cancelled only if it stops making progress.
    pub migrate_timeout: Option<Span>,
}

/// The kinds of services. Each has an agent, and its own part of `cluster.conf`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ServiceKind {
    /// `<vm>`: a virtual machine of libvirt.
    Vm(Vm),
    /// `<service>`: a resource group, made of virtual IPs, file systems and programs.
    Tree(ResourceGroup),
}

impl ServiceKind {
    /// The URI of the service's agent, if the configuration has one.
    #[must_use]
    pub fn agent_uri(&self) -> Option<&String> {
        self.vm()?.hypervisor_uri.as_ref()
    }

    /// The settings of a VM; none if it is not one.
    #[must_use]
    pub fn vm(&self) -> Option<&Vm> {
        match self {
            Self::Vm(vm) => Some(vm),
            Self::Tree(_) => None,
        }
    }

    /// The resources of a `<service>`; none if it is not one.
    #[must_use]
    pub fn tree(&self) -> Option<&ResourceGroup> {
        match self {
            Self::Vm(_) => None,
            Self::Tree(tree) => Some(tree),
        }
    }
}

/// The settings of a virtual machine, as in rgmanager's `vm`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vm {
    /// `@xmlfile` or `@path`.
    pub definition: Definition,
    /// `@define`: every host keeps the VM defined in libvirt.
    pub define: bool,
    /// `@self_fence`: to recover this VM, Belay may fence its host even though other VMs still work there.
    pub self_fence: bool,
    /// `rm/@definition_writers`.
    pub definition_writers: DefinitionWriters,
    /// How to migrate.
    pub migrate: Migration,
    /// Whether to tunnel migration data through libvirt's own connection.
    pub tunnelled: bool,
    /// The URI to migrate to, or that of `rm`. `%s` stands for the target's address (default `qemu+ssh://%s/system`).
    pub migration_uri: Option<String>,
    /// `@migration_mapping`: for each host's name, the address to use instead when migrating to it.
    pub migration_mapping: BTreeMap<String, String>,
    /// The libvirt URI; by default the daemon's.
    pub hypervisor_uri: Option<String>,
    /// `@guest_hang`.
    pub guest_hang: GuestHang,
    /// `@max_pause`: the longest guest pause that is acceptable at the end of a migration.
    pub max_pause: Span,
    /// `@balance`: whether it may migrate to even out the load.
    pub balance: bool,
    /// `@compare_cpu`: whether it migrates only to hosts that have all CPU features of its guest.
    pub compare_cpu: bool,
    /// `@hang_timeout`: how long its guest may show no sign of life before it is considered hung.
    pub hang_timeout: Span,
    /// `@status_program`: a shell command that serves as a health check of the guest.
    pub status_program: Option<String>,
}

/// Where the definition of a VM is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Definition {
    /// `cluster.conf` names no file: the cluster itself keeps it.
    #[default]
    InCluster,
    /// `@xmlfile`: this file.
    File(String),
    /// `@path`: the first of these directories that has a file `<name>` or `<name>.xml`.
    Folders(Vec<String>),
}

impl Definition {
    /// The possible files of the definition of the VM `name`, in search order.
    #[must_use]
    pub fn files(&self, name: &str) -> Vec<PathBuf> {
        match self {
            Self::InCluster => Vec::new(),
            Self::File(file) => vec![PathBuf::from(file)],
            // A name with a slash could point outside the directory.
            Self::Folders(_) if name.contains('/') => Vec::new(),
            Self::Folders(folders) => {
                let folders = folders.iter().filter(|folder| !folder.is_empty()).map(Path::new);
                folders.flat_map(|folder| [folder.join(name), folder.join(format!("{name}.xml"))]).collect()
            }
        }
    }

    /// Whether the definition of the VM `name` may be in libvirt's own directory, where `virsh undefine` would delete
    /// it.
    #[must_use]
    pub fn is_in_libvirt(&self, name: &str) -> bool {
        self.files(name).iter().any(|file| file.starts_with("/etc/libvirt"))
    }

    /// Whether it may be the very file in which libvirt keeps the domain, and which it rewrites at each change.
    #[must_use]
    pub fn is_written_by_libvirt(&self, name: &str) -> bool {
        self.files(name).iter().any(|file| file.parent() == Some(Path::new("/etc/libvirt/qemu")))
    }
}

impl Node {
    /// Whether the host's `<unfence>` uses this device. Belay then treats the device as fabric fencing, whatever its
    /// agent.
    #[must_use]
    pub fn opens_with(&self, fence_device: &str) -> bool {
        self.unfence.iter().any(|device| device.fence_device == fence_device)
    }

    /// The names of the fence devices that its methods use.
    pub fn fence_devices(&self) -> impl Iterator<Item = &str> {
        self.methods.iter().flat_map(|method| &method.devices).map(|device| device.fence_device.as_str())
    }
}

impl Cluster {
    /// The policy of a service; none if it is not configured.
    #[must_use]
    pub fn policy(&self, name: &ServiceName) -> Option<&Policy> {
        self.services.get(name).map(|service| &service.policy)
    }

    /// Whether this method is pure fabric fencing: the host loses its storage, but keeps running.
    #[must_use]
    pub fn only_cuts_off(&self, node: &Node, method: &Method) -> bool {
        let stops_host = |device: &FenceDevice| matches!(device.effect(), FenceEffect::Power | FenceEffect::Dumps);
        let mut others = method.devices.iter().filter(|used| !node.opens_with(&used.fence_device));
        !others.any(|used| self.fence_devices.get(&used.fence_device).is_some_and(stops_host))
    }

    /// The resource groups, in the order of their names.
    pub fn trees(&self) -> impl Iterator<Item = (&ServiceName, &ResourceGroup)> {
        // `service:` sorts before `vm:`, so stop at the first VM. There may be thousands of them.
        self.services.iter().map_while(|(name, service)| Some((name, service.kind.tree()?)))
    }

    /// A service that mounts the file system on which this path lies.
    #[must_use]
    pub fn service_mounting(&self, path: &std::path::Path) -> Option<&ServiceName> {
        let mounts_it =
            |kind: &ResourceKind| matches!(kind, ResourceKind::Mount(it) if path.starts_with(&it.mountpoint));
        self.trees().find(|(_, tree)| tree.resources.iter().any(|it| mounts_it(&it.kind))).map(|(name, _)| name)
    }

    /// Whether this host is configured to self-fence with its watchdog.
    ///
    /// Never with `two_node`: an isolated host is still quorate and so would not reset itself, and its peer must not
    /// assume that it has.
    #[must_use]
    pub fn uses_watchdog(&self, node: NodeId) -> bool {
        self.uses_watchdog_if(node, self.tie_breaker().is_some())
    }

    /// The same, for a cluster whose protocol decides whether it has a tie-breaker.
    #[must_use]
    pub fn uses_watchdog_if(&self, node: NodeId, has_tie_breaker: bool) -> bool {
        !self.two_node
            && self.nodes.get(&node).is_some_and(|node| match self.fence_daemon.watchdog {
                WatchdogUse::Auto => node.methods.is_empty(),
                WatchdogUse::Always => true,
                WatchdogUse::Fallback => self.nodes.len() >= 3 || has_tie_breaker || node.methods.is_empty(),
                WatchdogUse::Never => false,
            })
    }

    /// The `ride_out` of a file that has none.
    ///
    /// With fence devices, it delays a failover only if they fail. Without them it would delay every failover.
    #[must_use]
    pub fn default_ride_out(&self, has_tie_breaker: bool) -> Option<Span> {
        if self.nodes.values().any(|node| node.methods.is_empty()) {
            None
        } else if self.has_two_links() {
            has_tie_breaker.then_some(FenceDaemon::STORAGE_FAILOVER)
        } else {
            Some(FenceDaemon::SWITCH_REBOOT)
        }
    }

    /// Whether corosync has a second link. Corosync rejects a link that only some hosts have.
    #[must_use]
    pub fn has_two_links(&self) -> bool {
        self.nodes.values().all(|node| node.altname.is_some())
    }

    /// Finds a host by name, ignoring case. The domain may be omitted: `node1` finds `node1.example.com`.
    ///
    /// Returns `None` if the name is ambiguous, because a guess could move a service to the wrong host.
    #[must_use]
    pub fn node_named(&self, name: &str) -> Option<&Node> {
        host_named(self.nodes.values(), |node| &node.name, name)
    }

    /// The host's name, or `node ID` if it is not in the configuration.
    #[must_use]
    pub fn node_name(&self, id: NodeId) -> String {
        self.nodes.get(&id).map_or_else(|| format!("node {id}"), |node| node.name.clone())
    }

    /// Whether a fence device or a resource has a password or a key.
    #[must_use]
    pub fn has_passwords(&self) -> bool {
        let methods = self.nodes.values().flat_map(|node| &node.methods).flat_map(|method| &method.devices);
        let uses = methods.chain(self.nodes.values().flat_map(|node| &node.unfence));
        let arguments = uses.flat_map(|device| &device.arguments);
        let all = arguments.chain(self.fence_devices.values().flat_map(|device| &device.arguments));
        self.resources_have_passwords
            || self.notifications.webhook.is_some()
            || all.into_iter().any(|(key, value)| is_secret(key) && !value.is_empty())
    }

    /// The sum of all votes, or `expected_votes` if that is more.
    #[must_use]
    pub fn expected_votes(&self) -> u32 {
        let sum = self.nodes.values().map(|node| node.votes).sum();
        self.expected_votes.map_or(sum, |expected| expected.max(sum))
    }

    /// The votes needed for quorum: more than half, and 1 with `two_node`.
    #[must_use]
    pub fn quorum(&self) -> u32 {
        if self.two_node { 1 } else { self.expected_votes() / 2 + 1 }
    }
}

/// The libvirt URI of another host, built from the `migration_uri` template. An IPv6 address gets its brackets once,
/// whether the template has them or not.
#[must_use]
pub fn libvirt_uri(migration_uri: Option<&str>, host: &str) -> String {
    let template = crate::secret::without_password(migration_uri.unwrap_or("qemu+ssh://%s/system"));
    // Outside of the authority, as in `?command=ssh-to-%s`, the address stays as it is.
    let in_authority = ["://[%s]", "://%s", "@[%s]", "@%s"].iter().fold(template.to_string(), |uri, place| {
        uri.replace(place, &format!("{}{}", place.trim_end_matches(['[', '%', 's', ']']), bracketed(host)))
    });
    in_authority.replace("%s", host)
}

/// The host that a user means by this name: the rule of [`Cluster::node_named`], for any list of hosts.
pub fn host_named<'a, T>(
    hosts: impl Iterator<Item = &'a T> + Clone,
    name_of: fn(&T) -> &str,
    name: &str,
) -> Option<&'a T> {
    hosts.clone().find(|host| name_of(host).eq_ignore_ascii_case(name)).or_else(|| {
        let mut short = hosts.filter(|host| has_short_name(name_of(host), name) || has_short_name(name, name_of(host)));
        let first = short.next();
        if short.next().is_none() { first } else { None }
    })
}

/// Whether `short` is the host name `full` without its domain. False for addresses.
fn has_short_name(full: &str, short: &str) -> bool {
    let address = full.parse::<IpAddr>().is_ok();
    !address && full.split_once('.').is_some_and(|(first, _)| first.eq_ignore_ascii_case(short))
}

#[cfg(test)]
mod tests;
