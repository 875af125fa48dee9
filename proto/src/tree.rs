//! Resource groups: the virtual IPs, file systems and programs of a `<service>`, which run together on one host.
//!
//! The reader of `cluster.conf` resolves references, defaults and order, so the resource agent gets a flat list. The
//! agent stores that list for as long as the service may be running, and a later version must be able to read it, so
//! each new field needs a default.

use crate::time::Span;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::path::Path;

/// A resource group: all resources of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceGroup {
    /// In the order in which they start. A parent comes before its children.
    pub resources: Vec<Resource>,
    /// Their positions in the order in which they stop. That is not always the reverse.
    pub stop_order: Vec<usize>,
    /// An error in its definition in `cluster.conf`, which keeps it from starting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flaw: Option<String>,
}

/// One resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resource {
    /// Its element and its name, as in `ip:10.0.0.5` or `fs:data`. No other one in the group has it.
    pub id: String,
    /// The position of the resource that contains it; none directly below the service.
    pub parent: Option<usize>,
    /// Its type and parameters. Only a change of this field [restarts resources](ResourceGroup::changes_to).
    pub kind: ResourceKind,
    /// The timeout of its start.
    pub start_timeout: Span,
    /// The timeout of its stop.
    pub stop_timeout: Span,
    /// Its health checks. If several are due, only the deepest runs.
    pub checks: Vec<Check>,
    /// `__max_failures`: the resource counts as failed only when this many checks have failed.
    pub tolerance: Option<Limit>,
    /// `__independent_subtree`.
    pub subtree: Subtree,
    /// `__max_restarts`: how often an independent subtree is restarted.
    pub restarts: Option<Limit>,
    /// `self_fence`: after a failed stop of the service, its host is fenced even if VMs cannot leave.
    pub self_fence: bool,
}

/// A periodic health check of a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    /// `OCF_CHECK_LEVEL`. For a file system, 10 reads and 20 writes.
    pub depth: u32,
    /// The time between two checks.
    pub interval: Span,
    /// A check that takes longer has failed.
    pub timeout: Span,
}

/// A number of events within a sliding time window.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limit {
    /// How many, at least 1.
    pub count: u32,
    /// The length of the window.
    pub within: Span,
}

/// What is recovered when a resource or one of its children fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Subtree {
    /// Its parent, or the whole service.
    #[default]
    WithParent,
    /// It restarts with its children. After too many restarts, its parent recovers.
    Independent,
    /// Like `Independent`, but it is left stopped after too many restarts. Without a restart limit, it is left stopped
    /// at its first failure.
    NonCritical,
}

/// The kinds of resources.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ResourceKind {
    /// An IP address.
    Address(Address),
    /// A file system, or a bind mount.
    Mount(Mount),
    /// An init script. One in `/etc/init.d` runs as the systemd unit of its name, if there is one.
    Script {
        /// Its path.
        file: String,
    },
    /// systemd units, which start in this order.
    Units {
        /// Their full names.
        names: Vec<String>,
    },
    /// A resource that an OCF agent manages.
    Ocf(Ocf),
    /// The primary role of a DRBD resource.
    Drbd {
        /// Its name in DRBD.
        resource: String,
    },
    /// It only contains others, and nothing runs for it.
    Group,
}

/// An IP address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Address {
    /// The address.
    pub address: IpAddr,
    /// The length of its prefix; by default that of the interface's network.
    pub prefix: Option<u8>,
    /// Its interface; by default the one whose network contains it.
    pub interface: Option<String>,
    /// Whether it fails when the interface loses its link.
    pub monitor_link: bool,
}

/// A mounted file system.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    /// A device, `UUID=…`, `LABEL=…`, `host:/export`, or the directory of a bind mount.
    pub source: String,
    /// An absolute path without a final slash.
    pub mountpoint: String,
    /// Its type; by default `mount` detects it.
    pub fstype: Option<String>,
    /// The options for `mount`. They may contain a password.
    pub options: Option<String>,
    /// Whether several hosts may mount it at the same time.
    pub shared: bool,
    /// Whether it stays mounted when the service stops. Only a shared one does.
    pub stays: bool,
    /// Whether a stop kills the processes that use it. It never kills a VM.
    pub force_unmount: bool,
    /// Whether to check it before each mount.
    pub force_fsck: bool,
}

/// An OCF agent and its parameters.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ocf {
    /// The agent's directory in `/usr/lib/ocf/resource.d`.
    pub provider: String,
    /// The agent's file.
    pub agent: String,
    /// They may contain passwords: never print them.
    pub parameters: BTreeMap<String, String>,
}

/// An exclusive resource, which no two hosts may have at the same time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Claim {
    /// This address.
    Address(IpAddr),
    /// A mount of this device, as [`Mount::source`] names it.
    Device(String),
}

impl ResourceGroup {
    /// The position of a resource.
    #[must_use]
    pub fn position(&self, id: &str) -> Option<usize> {
        self.resources.iter().position(|resource| resource.id == id)
    }

    /// The resources that OCF agents run.
    pub fn ocf_agents(&self) -> impl Iterator<Item = &Ocf> {
        self.resources.iter().filter_map(|it| if let ResourceKind::Ocf(ocf) = &it.kind { Some(ocf) } else { None })
    }

    /// A resource, and then those that contain it.
    pub fn path_up(&self, position: usize) -> impl Iterator<Item = &Resource> {
        let parent = |at: &usize| self.resources.get(*at)?.parent.filter(|parent| parent < at);
        std::iter::successors(Some(position), parent).filter_map(|at| self.resources.get(at))
    }

    /// The ids of the resources that must stop, restart or start when a running service changes to `new`.
    ///
    /// These are the resources that differ, their children, and those that may use storage that stops or starts,
    /// because a new mount can hide the files of a program. The set is extended until it stops growing.
    #[must_use]
    pub fn changes_to(&self, new: &Self) -> BTreeSet<String> {
        let ids = self.resources.iter().chain(&new.resources).map(|resource| &resource.id);
        let mut changes: BTreeSet<String> = ids.filter(|id| self.kinds_up(id) != new.kinds_up(id)).cloned().collect();
        loop {
            let before = changes.len();
            self.add_affected(&mut changes);
            new.add_affected(&mut changes);
            // Take the virtual IP down while an NFS export is replaced. A client that reached the address meanwhile
            // would get an error instead of waiting.
            let is_changed_export = |it: &Resource| it.kind.is_agent("exportfs") && changes.contains(&it.id);
            if [self, new].iter().all(|tree| tree.resources.iter().any(is_changed_export)) {
                let later = self.resources.iter().skip_while(|it| !is_changed_export(it));
                let addresses = later.filter(|it| matches!(it.kind.claim(), Some(Claim::Address(_))));
                changes.extend(addresses.map(|it| it.id.clone()).collect::<Vec<_>>());
            }
            if changes.len() == before {
                return changes;
            }
        }
    }

    fn add_affected(&self, changes: &mut BTreeSet<String>) {
        let mut changing: Vec<&ResourceKind> = Vec::new();
        for (at, resource) in self.resources.iter().enumerate() {
            let is_inside = self.path_up(at).any(|outer| changes.contains(&outer.id));
            if is_inside || changing.iter().any(|storage| resource.kind.may_use(storage)) {
                changes.insert(resource.id.clone());
                changing.extend(Some(&resource.kind).filter(|kind| kind.is_storage()));
            }
        }
    }

    fn kinds_up<'a>(&'a self, id: &str) -> Vec<(&'a String, &'a ResourceKind)> {
        self.position(id).into_iter().flat_map(|at| self.path_up(at)).map(|it| (&it.id, &it.kind)).collect()
    }

    /// Whether it has a virtual IP, which fabric fencing does not take away from a host.
    #[must_use]
    pub fn has_address(&self) -> bool {
        self.claims().any(|claim| matches!(claim, Claim::Address(_)))
    }

    /// All that its resources claim.
    pub fn claims(&self) -> impl Iterator<Item = Claim> {
        self.resources.iter().filter_map(|resource| resource.kind.claim())
    }
}

impl ResourceKind {
    /// Whether this OCF agent runs it.
    #[must_use]
    pub fn is_agent(&self, agent: &str) -> bool {
        matches!(self, Self::Ocf(ocf) if ocf.agent == agent)
    }

    /// Whether it is a file system, or a volume below one.
    #[must_use]
    pub fn is_storage(&self) -> bool {
        match self {
            Self::Mount(_) | Self::Drbd { .. } => true,
            Self::Ocf(ocf) => matches!(ocf.agent.as_str(), "Filesystem" | "LVM" | "LVM-activate"),
            _ => false,
        }
    }

    /// Whether it may need storage that has started before it.
    fn may_use(&self, storage: &Self) -> bool {
        match (self, storage) {
            (Self::Mount(upper), Self::Mount(lower)) => {
                [&upper.mountpoint, &upper.source].iter().any(|path| Path::new(path).starts_with(&lower.mountpoint))
            }
            _ => !matches!(self.claim(), Some(Claim::Address(_))),
        }
    }

    /// What it needs exclusively, if anything.
    #[must_use]
    pub fn claim(&self) -> Option<Claim> {
        match self {
            Self::Address(address) => Some(Claim::Address(address.address)),
            Self::Mount(mount) => (!mount.shared).then(|| Claim::Device(mount.source.clone())),
            Self::Ocf(ocf) => ocf.claim(),
            Self::Script { .. } | Self::Units { .. } | Self::Drbd { .. } | Self::Group => None,
        }
    }
}

impl Ocf {
    /// The directory with the agents and their libraries.
    pub const ROOT: &str = "/usr/lib/ocf";

    /// The agent's program.
    #[must_use]
    pub fn path(&self) -> String {
        format!("{}/resource.d/{}/{}", Self::ROOT, self.provider, self.agent)
    }

    /// Whether the names are free of path traversal, so that the path stays in the directory of the agents.
    #[must_use]
    pub fn has_plain_names(&self) -> bool {
        [&self.provider, &self.agent].iter().all(|name| !name.contains('/') && !name.starts_with('.'))
    }

    /// The parameters by which the agent tells its server from other instances on the host, with their values. Their
    /// defaults are the same for all instances.
    pub fn instance_parameters(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let names: &[&str] = match self.agent.as_str() {
            "mysql" => &["pid", "socket"],
            "named" => &["named_pidfile", "rndc_options"],
            _ => &[],
        };
        names.iter().map(|name| (*name, self.parameters.get(*name).map_or("", String::as_str)))
    }

    fn claim(&self) -> Option<Claim> {
        let parameter = |name: &str| self.parameters.get(name);
        let address = |name: &str| parameter(name)?.split('/').next()?.parse().ok().map(Claim::Address);
        match self.agent.as_str() {
            "IPaddr" | "IPaddr2" => address("ip"),
            "IPv6addr" => address("ipv6addr"),
            "Filesystem" => {
                let is_local = ["ext2", "ext3", "ext4", "xfs", "btrfs"].contains(&parameter("fstype")?.as_str());
                if is_local { parameter("device").cloned().map(Claim::Device) } else { None }
            }
            _ => None,
        }
    }
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => write!(f, "the address {address}"),
            Self::Device(device) => write!(f, "the device {device}"),
        }
    }
}

impl fmt::Debug for Mount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { source, mountpoint, .. } = self;
        f.debug_struct("Mount").field("source", source).field("mountpoint", mountpoint).finish_non_exhaustive()
    }
}

impl fmt::Debug for Ocf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { provider, agent, .. } = self;
        f.debug_struct("Ocf").field("provider", provider).field("agent", agent).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mount(point: &str, options: &str) -> ResourceKind {
        let (source, mountpoint, options) = (format!("LABEL={point}"), point.to_owned(), Some(options.to_owned()));
        let (shared, stays, force_unmount, force_fsck) = Default::default();
        ResourceKind::Mount(Mount {
            source,
            mountpoint,
            fstype: None,
            options,
            shared,
            stays,
            force_unmount,
            force_fsck,
        })
    }

    fn tree(options: &str, prefix: u8, script: &str) -> ResourceGroup {
        let address =
            Address { address: [192, 0, 2, 5].into(), prefix: Some(prefix), interface: None, monitor_link: true };
        let kinds = [
            ("data", mount("/srv", options)),
            ("below", mount("/srv/logs", "rw")),
            ("beside", mount("/srv2", "rw")),
            ("ip", ResourceKind::Address(address)),
            ("db", ResourceKind::Script { file: script.to_owned() }),
            ("web", ResourceKind::Script { file: "/web".to_owned() }),
        ];
        let resource = |(id, kind): (&str, _)| {
            let (parent, start_timeout, stop_timeout, checks, tolerance, subtree, restarts, self_fence) =
                Default::default();
            Resource {
                id: id.to_owned(),
                kind,
                parent,
                start_timeout,
                stop_timeout,
                checks,
                tolerance,
                subtree,
                restarts,
                self_fence,
            }
        };
        ResourceGroup { resources: kinds.map(resource).into(), ..ResourceGroup::default() }
    }

    #[test]
    fn a_change_restarts_only_what_differs_and_what_may_use_a_file_system_that_does() {
        let changes = |new| Vec::from_iter(tree("rw", 24, "/db").changes_to(&new)).join(" ");
        assert_eq!(changes(tree("rw", 24, "/db")), "");
        assert_eq!(changes(tree("rw", 25, "/db")), "ip");
        assert_eq!(changes(tree("rw", 24, "/db2")), "db");
        assert_eq!(changes(tree("noatime", 24, "/db")), "below data db web");
    }

    #[test]
    fn the_address_is_away_while_an_export_is_replaced_but_not_while_one_is_added_or_removed() {
        let exports = |options: &str| {
            let (mut tree, parameters) = (tree("rw", 24, "/db"), [("options".into(), options.into())].into());
            tree.resources[2].kind =
                ResourceKind::Ocf(Ocf { provider: "heartbeat".into(), agent: "exportfs".into(), parameters });
            tree
        };
        let mut without = exports("");
        without.resources.remove(2);
        assert_eq!(Vec::from_iter(exports("rw").changes_to(&exports("ro"))), ["beside", "ip"]);
        assert_eq!(Vec::from_iter(exports("rw").changes_to(&without)), ["beside"]);
        assert_eq!(Vec::from_iter(without.changes_to(&exports("rw"))), ["beside"]);
    }

    #[test]
    fn a_new_file_system_restarts_what_it_may_hide() {
        let (mut old, new) = (tree("rw", 24, "/db"), tree("rw", 24, "/db"));
        old.resources.retain(|resource| resource.id != "data");
        assert_eq!(Vec::from_iter(old.changes_to(&new)).join(" "), "below data db web");
    }
}
