//! One row for each attribute of `cluster.conf` that Belay uses.
//!
//! ```text
//! /// The help text. Its first sentence is the hint of shell completion.
//! "name" required new: Kind => field = default;
//! ```
//!
//! The reader, its warnings about unknown names and shell completion follow from the rows. `make pages` writes the schema, the
//! manual page and `docs/reference/settings.md` from them. A plain attribute needs only its row and its field in the model.
//!
//! * `new` says that RHCS did not have the attribute. `required` tells the schema that the reader refuses a file without it.
//! * `inherited` marks what a command such as `belay init` writes, so that a template which omits it does not remove it. If
//!   administrators also set the attribute by hand, and remove it with templates, add a condition for the command's value.
//! * Without `= default`, the field has the default of its type.
//! * Without `=> field`, the module that reads the element needs code for the attribute.
//! * The reader goes through the rows in their order. Of two names that are equally near to a mistyped one, it suggests the first.

use super::attribute::Kind::{Duration, Host, Mapping, Memory, Name, Number, OldWords, Program, Switch, Text, Words};
use super::attribute::OldMeaning::{Integer, OffIfNo, Same};
use super::attribute::{Attribute, Kind};
use super::fields::{Model, Settings, rows};
use crate::model::{
    Affinity, Cluster, FailoverDomain, FenceDaemon, GuestShutdown, Node, PROFILES, Placement, Policy, Totem, Vm,
    WatchdogUse, WitnessSettings,
};
use belay_proto::Span;

pub(super) const COUNT: Kind = Number(0, u32::MAX as u64);
/// More processors than libvirt or Linux supports. The limit prevents overflows in the engine.
pub(super) const PROCESSORS: Kind = Number(1, 65_536);
/// More than any host can do in parallel.
const AT_ONCE: Kind = Number(1, 10_000);
pub(super) const RECOVERY: Kind = OldWords(
    &["restart", "relocate", "disable", "restart-disable"],
    "write restart, relocate, disable or restart-disable",
);
pub(super) const ON_SHUTDOWN: Kind = Words(
    &["migrate", "stop", "return"],
    "write migrate to move a VM before its host shuts down, stop to start it elsewhere, or return to start it there again \
     after the reboot",
);

rows! { const CLUSTER {
    /// The cluster's name.
    "name" required inherited: Name;
    /// The version number of this file. It must increase with every change, which Belay's commands do for you.
    "config_version" required inherited: Number(0, u64::MAX);
}}

/// The quorum settings of `cman`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Quorum {
    pub(super) two_node: bool,
    pub(super) expected_votes: Option<u32>,
}

rows! { Quorum {
    /// Lets each host of a two-node cluster keep quorum alone. Watchdogs are then not used, so both hosts need a fence device.
    /// See [Two-node clusters](how-to/two-hosts.md).
    "two_node" inherited: Switch(Integer) => two_node;
    /// The total number of votes, of which quorum needs more than half. The default is the sum of the hosts' votes,
    /// and a lower value has no effect. Normally leave it out, or write 1 with `two_node`. Belay warns about and
    /// ignores a value so high that all hosts together could not reach quorum, such as one that still includes the
    /// votes of a quorum disk.
    "expected_votes" inherited: Number(1, u32::MAX as u64) => expected_votes;
}}

rows! { Totem {
    /// Encrypts corosync's traffic between the hosts. It takes effect once all hosts have the same `/etc/corosync/authkey`.
    "secauth": Switch(Same) => secauth = true;
    /// A preset for the `token` timeout. `fast` is 500 ms, `normal` 1000 ms and `patient` 3000 ms. See [Tune the failure
    /// detection](how-to/timeouts.md).
    "profile" new: Words(&[PROFILES[0].0, PROFILES[1].0, PROFILES[2].0], "write fast, normal or patient");
    /// Corosync's token timeout, in milliseconds. An unresponsive host is declared lost after 2.2 times this timeout. The
    /// default is that of the profile `normal`.
    // Corosync rejects a shorter timeout, because it could not retransmit the token often enough within it.
    "token": Number(127, 600_000) => token_ms = PROFILES[1].1;
}}

rows! { const QDEVICE {
    /// The machine that runs `corosync-qnetd`. In a network partition it decides which of the two hosts keeps quorum, which
    /// avoids a fence race. See [Two-node clusters](how-to/two-hosts.md).
    "host" required new: Host;
}}

rows! { WitnessSettings {
    /// With `auto`, the hosts write [heartbeats](guide/how-belay-works.md#the-witness) to the witness in `path`, and to witnesses that Belay creates beside
    /// the disks of VMs on shared file systems. `never` turns all heartbeats off, and with them their veto.
    "use" new: Words(&["auto", "never"], "write auto or never") => usage;
    /// The block device or shared directory that `belay witness init` has prepared. It must have this path on all hosts.
    "path" new inherited: Text;
    /// The ID that `belay witness init` has written to that witness. Hosts write to no device that has another ID.
    "id" new inherited: Text;
    /// Makes that witness a [tie-breaker](how-to/two-hosts.md#the-witness-as-a-tie-breaker), which lets one half of the cluster go on. It has no effect with
    /// `two_node`, or while the sum of the votes is odd.
    "vote" new inherited: Switch(Integer) => vote;
} other fields { configured }}

// The limits are those of corosync for `nodeid`, and of cman for `votes`.
rows! { Node {
    /// The host's name, with or without its DNS domain, or a name that resolves to one of its addresses. `belayd` uses it to
    /// recognise its own host, unless it is started with `--node`.
    "name" required: Host;
    /// The host's ID in corosync. Hosts without one get the free numbers, starting at 1, in the order of the file.
    "nodeid" inherited: Number(1, 65_535);
    /// The IP address or name at which corosync on the other hosts reaches this host. The default is `name`.
    "address" new inherited: Host;
    /// The host's IP address or name in a dedicated [migration network](how-to/networks.md#migration-network-and-bandwidth). The
    /// memory of VMs that migrate to this host is sent there, except for VMs with `tunnelled`, or with a `migration_mapping`
    /// for this host.
    "migration_address" new: Host;
    /// The host's votes for quorum.
    "votes": Number(0, 255) => votes = 1;
    /// How much of the host's memory VMs may use, including huge pages. The default is all that libvirt reports, less
    /// `reserve_percent`.
    "memory" new: Memory(2049..1 << 23) => memory_mib;
    /// How many of the host's logical CPUs VMs may use. The default is all that libvirt reports.
    "cpus" new: PROCESSORS => cpus;
} other fields { id, name, address, migration_address, altname, methods, unfence }}

rows! { const ALTNAME {
    /// The host's address in a second network, which corosync uses while the first one is down. Set it for all hosts, or for
    /// none.
    "name" required: Host;
}}

rows! { const METHOD {
    /// The name of the method, as shown in events and alarms.
    "name": Text;
}}

rows! { const DEVICE {
    /// The name of a `fencedevice`.
    "name" required: Name;
}}

rows! { const FENCE_DEVICE {
    /// The name by which a `device` refers to this fence device.
    "name" required: Name;
    /// The [fence agent](reference/fence-agents.md), such as `fence_ipmilan`. It must be a program in `PATH`.
    "agent": Program;
}}

/// `belay init`, `join`, `witness init` and `fence-device fallback` choose this.
fn has_fallback(cluster: &Cluster) -> bool {
    cluster.fence_daemon.watchdog == WatchdogUse::Fallback
}

/// `belay witness init --vote --watchdog` of release 0.4 chose this.
fn resets_after_tie(cluster: &Cluster) -> bool {
    cluster.fence_daemon.watchdog == WatchdogUse::Always && cluster.witness.vote
}

rows! { FenceDaemon {
    /// How long Belay waits before it fences an absent host while other hosts are joining. This keeps a booting cluster from
    /// fencing its slowest host.
    "post_join_delay": Duration => post_join_delay = Span::seconds(6);
    /// How long Belay waits before it fences a host that it has declared lost.
    "post_fail_delay": Duration => post_fail_delay;
    /// How long `belayd` may be down or unresponsive on a running host before that host is fenced. The same time applies after
    /// corosync was stopped cleanly, unless the host writes its heartbeat. Less than 5 s causes a warning, because a restart of
    /// `belayd` can take that long.
    "daemon_grace" new: Duration => daemon_grace = Span::seconds(30);
    /// How long a [lost host](reference/fencing.md#a-lost-host-gets-time-to-return) gets to rejoin if it has VMs and still writes its
    /// heartbeat, or if the others have only just regained quorum. The VMs of a host that is found to be off fail over at once.
    "quorum_grace" new: Duration => quorum_grace = Span::seconds(60);
    /// How long any other lost host with VMs gets to rejoin, unless it is found to be off. The default is 10 s. With
    /// the `profile` `fast`, such a host is fenced at once.
    "silent_grace" new inherited: Duration => silent_grace;
    /// Whether Belay [releases the NFS locks of a fenced host](how-to/nfs.md#nfs-locks-of-a-dead-host), so that its VMs need not
    /// wait for the server's lease. It is on by default.
    "release_nfs_locks" new inherited: Switch(Same) => release_nfs_locks;
    /// Assumes that hosts which have not joined since the cluster formed are off, instead of fencing them. If such a host is in
    /// fact running a VM, that VM can [run twice](reference/split-brain.md).
    "clean_start": Switch(Integer) => clean_start;
    /// Which hosts use [watchdog fencing](how-to/watchdog.md), and so reset themselves when they lose their lease.
    /// `auto`: the hosts without a fence method. `always`: all hosts. `fallback`: all hosts once the cluster has three or more,
    /// or a tie-breaker, and otherwise the same as `auto`. `never`: none. With `two_node`, no host uses its watchdog, whatever
    /// this setting says.
    "watchdog" new inherited(|it| has_fallback(it) || resets_after_tie(it)): Words(
        &["auto", "always", "fallback", "never"],
        "write auto for hosts without a fence method, always to let every lost host reset itself, fallback for the same \
         with three hosts or a tie-breaker, or never",
    ) => watchdog;
    /// How long the watchdog may go unfed before it resets its host. A value below 5 s or above 60 s is replaced by that limit.
    /// With a tie-breaker, the default is 10 s.
    /// Belay [raises the timeout](how-to/watchdog.md#the-watchdog-timeout) if corosync's timeouts require it.
    "watchdog_timeout" new inherited(has_fallback): Duration => watchdog_timeout = Span::seconds(5);
    /// For how long a host that has lost the majority [keeps feeding its watchdog](how-to/watchdog.md#ride-out-a-network-outage), so
    /// that a switch can reboot. The others wait that much longer for the watchdog of a lost host. The maximum is 30 minutes.
    /// If all hosts have a fence method, the default is 5 minutes with one corosync link, and 1 minute with two links and a
    /// tie-breaker. Otherwise it is 0.
    "ride_out" new inherited(|it| has_fallback(it) || resets_after_tie(it)): Duration => ride_out;
    /// Whether Belay warns about hosts whose only fence device is their BMC. A BMC [loses power with its
    /// host](guide/how-belay-works.md#a-bmc-loses-power-with-its-host), and then cannot prove that the host is off. With `accept`, such a
    /// host is not reported as unprotected for that reason.
    "bmc_only" new inherited: OldWords(&["warn", "accept"], "write warn or accept") => bmc_only;
    /// Whether Belay trusts [fence agents that can report success while the host is still
    /// running](reference/fencing.md#agents-that-prove-nothing). By default, and with `refuse`, it never does. With the other
    /// values, VMs can run twice. `warn`: it accepts their success as proof and raises an alarm, unless the host has an armed
    /// watchdog, for which it then waits instead. `accept`: it always accepts their success.
    "unproven_fencing" new: OldWords(&["refuse", "warn", "accept"], "write refuse, warn or accept") => unproven_fencing;
    /// Which host of a two-node cluster [survives a network partition](how-to/two-hosts.md#which-host-survives-a-network-partition).
    /// Write the name of a host, `auto` for the host that runs more VMs and services, or `none` to let both race. The
    /// default is `auto`, or `none` if a fence device has a `delay`. The setting is not used with a quorum device.
    "survivor" new: Text;
    /// How long the other host of a two-node cluster waits before it fences the `survivor`. Make it longer than your fence
    /// devices need to power a host off.
    "survivor_delay" new: Duration => survivor_delay = Span::seconds(5);
    /// How long [storage may hang on one host](reference/storage.md#storage-that-hangs-on-one-host) before Belay considers
    /// fencing that host. This applies only if another host can read the same disks. With 0, Belay only raises an alarm.
    "storage_timeout" new: Duration => storage_timeout = Span::seconds(60);
    /// How long a VM may wait for [an unresponsive libvirt](reference/vm-failures.md#libvirt-is-unresponsive) before Belay considers fencing
    /// its host. Belay restarts libvirt once after half of this time. With 0, it only raises an alarm.
    "hypervisor_timeout" new: Duration => hypervisor_timeout = Span::seconds(300);
    /// How long a host that is [cut off from its storage](how-to/fence-devices.md#fabric-fencing-and-unfencing) waits before it
    /// reboots itself. This applies to a host that has rejoined after fabric fencing and has no VMs. With 0, it never reboots
    /// itself.
    "cut_off_timeout" new: Duration => cut_off_timeout = Span::seconds(300);
} other fields { survivor }}

rows! { const NOTIFICATIONS {
    /// The email addresses that receive [notifications](guide/monitoring.md#notifications) of failures.
    "mail" new: Text;
    /// A URL to which Belay posts each notification.
    "webhook" new: Text;
    /// The format of the [webhook's](reference/notifications.md#webhooks) body. `json`, the default, has all fields. `slack`, `mattermost`,
    /// `discord`, `teams` and `ntfy` send a text in the form that this service expects.
    "format" new: Text;
    /// Additional HTTP headers for the webhook. Write each as `NAME: VALUE`, and separate them with `&#10;`. Belay hides this
    /// value as it does a password.
    "webhook_headers" new: Text;
    /// A [template](reference/notifications.md#webhooks) for the webhook's body, instead of `format`. An example is `{"message":
    /// "${text}"}`. Belay hides this value as it does a password.
    "webhook_body" new: Text;
}}

// The attributes of `rm`.
rows! { Cluster {
    /// Who may have write access to VM definitions that are kept in files. By default, Belay
    /// [refuses](reference/security.md#who-may-write-definitions) a file that users other than root can change, because they could use it
    /// to become root. `any` turns this check off.
    "definition_writers" new:
        Words(&["root", "any"], "write root to refuse definitions that other users can change, or any to accept them");
    /// Stops Belay from managing any VM or service. Running VMs are left alone, and hosts are still fenced. When you remove the
    /// setting, Belay treats all VMs as new: it adopts those that are running, and starts the others unless they have
    /// `autostart="0"`.
    "disabled": Switch(Same);
    /// Has no effect, because [an edit in libvirt](guide/vms.md#edit-a-vm) always takes effect. `ask` causes a warning.
    "libvirt_edits" new inherited: Words(&["ask", "adopt"], "remove the attribute: it has no effect") => libvirt_edits;
    /// The default `migration_uri` for all VMs. `belay init` sets it to `qemu+tls://%s/system`.
    "migration_uri" new inherited: Text;
    /// The percentage of each host's memory, apart from huge pages, that is kept for the host itself and for QEMU's overhead.
    /// The default is 5.
    // It is not in `placement`, because scripts append that element to the file of `belay init`, and a second one is ignored.
    "reserve_percent" new inherited: Number(0, 90) => reserve_percent;
} other fields {
    name, version, nodes, two_node, expected_votes, totem, qdevice, witness, fence_daemon, fence_devices,
    failover_domains, migration_uri, placement, services, notifications, resources_have_passwords
}}

rows! { FailoverDomain {
    /// The name by which VMs and services refer to the domain. It is not case-sensitive.
    "name" required: Name;
    /// Makes VMs and services prefer the hosts with the lowest `priority` number. Otherwise all hosts of the domain rank
    /// equally.
    "ordered": Switch(Integer) => ordered;
    /// Lets VMs and services run only on the hosts of this domain. Otherwise they can also fail over to other hosts.
    "restricted": Switch(Integer) => restricted;
    /// Keeps VMs and services where they are when a preferred host returns. It takes effect only in an ordered domain.
    "nofailback": Switch(Integer) => nofailback;
} other fields { name, members }}

rows! { const DOMAIN_NODE {
    /// The host's name, exactly as in `clusternode`.
    "name" required: Name;
    /// The host's rank in an ordered domain, from 1 (most preferred) to 100. A host without a valid priority ranks last.
    "priority": Text;
}}

rows! { Placement {
    /// Lets Belay place VMs on a host beyond its memory and beyond `cpu_ratio`.
    "overcommit" new: Switch(Same) => overcommit;
    /// The maximum number of vCPUs per CPU of a host. Without it, vCPUs are not limited, and only affect which host is the
    /// least loaded.
    "cpu_ratio" new: Number(1, 1000) => cpu_ratio;
    /// The maximum number of VMs that a host [starts in parallel](guide/placement.md#start-order). Even with a
    /// higher value, a host runs at most 32 starts at once.
    "max_starts" new: AT_ONCE => max_starts = 8;
    /// The maximum number of parallel migrations from and to one host.
    "max_migrations" new: AT_ONCE => max_migrations = 2;
    /// The total bandwidth of all migrations from or to one host, in MiB/s. Without it, Belay limits migrations only if they
    /// [share a port with corosync's only link](how-to/networks.md#migration-network-and-bandwidth).
    "migration_bandwidth" new: Number(1, 1_000_000) => migration_bandwidth;
    /// Whether Belay migrates VMs automatically to [balance the load](guide/placement.md#load-balancing).
    "balance" new: Words(&["off", "auto"], "write auto to let Belay even out the load, or off") => balance;
    /// What happens to the VMs of a host that shuts down or reboots. `migrate`: they are live-migrated, and a VM that cannot
    /// migrate is shut down and starts on another host. `stop`: they are shut down and start on other hosts. `return`: they are
    /// shut down, and start on the same host after its reboot.
    "on_shutdown" new: ON_SHUTDOWN => on_shutdown;
    /// How long VMs may take to leave a host that is [shutting down](reference/shutdowns.md#what-happens-to-vms-when-a-host-shuts-down). Belay cancels a slow migration early enough
    /// to shut the guest down instead. Unless you set it, it is extended to at most 28 minutes while migrations make progress.
    /// The same timeout applies to the drain of [a faulty host before it is
    /// fenced](reference/fencing.md#fencing-a-host-that-still-responds).
    "shutdown_timeout" new: Duration => shutdown_timeout = Span::seconds(300);
    /// How long a VM with `on_shutdown="return"` waits for its host before it starts on another one.
    "return_timeout" new: Duration => return_timeout = Span::seconds(600);
    /// What happens to the VMs of an [unhealthy host](reference/host-health.md). `migrate`: if the problem is serious, they migrate to a
    /// healthier host. `alarm`: they stay, and Belay only raises the alarm.
    "health" new: Words(&["migrate", "alarm"], "write migrate to move VMs off an unhealthy host, or alarm to leave them") => health;
    /// The gateways that the [network checks](reference/host-health.md#network-checks) probe in guest networks through which the hosts
    /// have no route. An example is `gateways="br0=192.0.2.1 lan.20=198.51.100.1"`. Each name is that of a bridge or a libvirt
    /// network. If the VMs' definitions name a VLAN, append it after a dot.
    "gateways" new: Text;
} other fields { affinities, gateways, shutdown_timeout_is_fixed }}

rows! { Affinity {
    /// The rule's name. It must be unique.
    "name" required new: Name;
    /// The names of two or more VMs, separated by spaces or commas. See [Affinity and anti-affinity
    /// rules](guide/placement.md#affinity-and-anti-affinity-rules).
    "vms" required new: Name;
    /// Makes the rule mandatory, so that a VM stays down rather than violate it. Otherwise the rule is only a preference.
    "required" new: Switch(Same) => required;
} other fields { name, together, vms }}

// The policy of a VM. A `<service>` has rows of its own for the same fields.
rows! { Policy {
    /// The exact name of the libvirt domain, such as `name="Home Assistant"`. Belay does not manage a VM whose name libvirt
    /// would not accept.
    "name": Text;
    /// The [failover domain](guide/placement.md#failover-domains) with the hosts that the VM prefers or is restricted to.
    "domain": Text;
    /// Whether Belay starts the VM when it is added to the configuration. With 0, the VM is disabled at first.
    "autostart": Switch(OffIfNo) => autostart = true;
    /// Whether the VM needs [a host to itself](reference/placement-rules.md#what-takes-up-capacity). Besides the values of a switch,
    /// it takes a number as a priority, where 1 (or `yes`) is the highest. Belay may stop an exclusive VM to free its
    /// host for one with a lower number.
    "exclusive": Switch(Integer);
    /// What Belay does when the VM crashes. `restart`: restart it on the same host, and on another one once `max_restarts` is
    /// reached. `relocate`: start it on another host. `disable`: leave it off. `restart-disable`: restart it on the same host,
    /// and disable it once `max_restarts` is reached.
    "recovery": RECOVERY => recovery;
    /// Keeps Belay from killing the VM if it does not shut down within its `stop` timeout, or if it hangs.
    "no_kill": Switch(Same) => no_kill;
    /// The VM's position in the [start order](guide/placement.md#start-order) on its host. Lower numbers start
    /// first.
    "priority" new: COUNT => priority;
    /// What happens when the guest powers itself off. `stop`, the default: it stays off until an administrator enables it,
    /// or starts it in libvirt. `restart`, or `recover`: Belay recovers the VM as after a crash.
    "guest_shutdown" new: Words(
        &["stop", "restart", "recover"],
        "write stop to leave a VM off that its guest has powered off, or restart to start it again",
    ) => guest_shutdown = GuestShutdown::Stop;
    /// What happens to the VM when its host shuts down or reboots. It overrides `on_shutdown` of `placement`, and has the same
    /// values.
    "on_shutdown" new: ON_SHUTDOWN => on_shutdown;
    /// The maximum number of restarts on the same host within `restart_expire_time`. At the next crash, the VM moves to another
    /// host or is disabled, depending on `recovery`. 0 means no limit.
    "max_restarts": COUNT => max_restarts;
    /// How long a restart counts towards `max_restarts`. With 0, restarts never expire.
    "restart_expire_time": Duration => restart_expire_time;
    /// A VM or service that must be running before this VM starts. Examples are `depend="vm:db"` and `depend="service:images"`.
    /// An unknown name is ignored, with a warning.
    "depend": Text;
    /// Whether the VM stops when the VM or service in `depend` is down. `hard`: it stops if that dependency has no host any
    /// more, but not while the dependency restarts or moves. `soft`: it keeps running. [In both
    /// modes](reference/resources.md#vms-that-depend-on-a-service), it is shut down before a service that you disable or stop.
    "depend_mode": OldWords(
        &["hard", "soft"],
        "write hard to stop the VM when its dependency has no host any more, or soft to keep it running",
    ) => depend_mode;
    /// The [systemd units](reference/host-health.md#systemd-units-that-a-vm-requires) that must be active on a host before the VM starts
    /// there. An example is `requires_units="dlm srv-vms.mount"`.
    "requires_units" new: Text;
    /// The memory that placement reserves for the VM. The default is the maximum in its definition. The guest's memory does not
    /// change.
    "memory" new: Memory(256..1 << 19) => memory_mib;
    /// The number of vCPUs that placement reserves for the VM. The default is the maximum in its definition.
    "vcpus" new: PROCESSORS => vcpus;
} other fields {
    domain, exclusive, depend, requires_units,
    start_timeout = Span::seconds(300), stop_timeout = Span::seconds(120), migrate_timeout
}}

rows! { Vm {
    /// Sends the data of a migration through libvirt's own connection, instead of directly between the QEMU processes.
    "tunnelled": Switch(Same) => tunnelled;
    /// Has no effect, because Belay always uses libvirt.
    "use_virsh": Text;
    /// The file with the VM's definition (domain XML). Without `xmlfile` and `path`, the cluster [stores the
    /// definition](guide/vms.md#edit-a-vm) itself.
    "xmlfile": Text;
    /// The directories in which Belay looks for the VM's definition, separated by colons. The file must be named `NAME` or
    /// `NAME.xml`.
    "path": Text;
    /// Keeps the VM defined in libvirt on all hosts, with autostart off. Otherwise it is defined only on the host that ran it
    /// last. It has no effect with `path` or `xmlfile`.
    "define" new: Switch(Same) => define;
    /// Lets Belay [fence the VM's host](reference/fencing.md#fencing-a-host-that-still-responds) to recover this VM, even if that kills
    /// other VMs. This applies only if nothing but fencing can recover the VM, and Belay still tries to move the other VMs away
    /// first.
    "self_fence" new: Switch(Same) => self_fence;
    /// Whether the guest keeps running during a migration (`live`), or is paused for all of it (`pause`).
    "migrate": OldWords(&["live", "pause"], "write live or pause") => migrate;
    /// The longest [downtime](reference/migrations.md#busy-guests) that Belay allows a busy guest at the end of a live migration. With 0,
    /// the limit stays at QEMU's default of 0.3 s.
    "max_pause" new: Duration => max_pause = Span::seconds(5);
    /// Whether Belay may migrate the VM to [balance the load](guide/placement.md#load-balancing).
    "balance" new: Switch(Same) => balance = true;
    /// Whether Belay migrates the VM only to hosts that have [all CPU features](how-to/unequal-hardware.md#hosts-with-different-cpus) with
    /// which its guest started. With 0, a guest with `host-passthrough` can crash after a migration.
    "compare_cpu" new: Switch(Same) => compare_cpu = true;
    /// Alternative addresses of the hosts for migrations of this VM. Write `member:target` pairs, separated by commas, where
    /// `member` is the name of a host and `target` is the address to use for it.
    "migration_mapping": Mapping;
    /// Has no effect. A value other than `auto`, `qemu` or `kvm` causes a warning.
    "hypervisor": Text;
    /// The libvirt URI for this VM. Without it, or with `auto`, Belay uses the URI that `belayd` was started with.
    "hypervisor_uri": Text;
    /// The libvirt URI of the target host of a migration. `%s` stands for that host's `address` or name. The default is the
    /// `migration_uri` of `rm`, or else `qemu+ssh://%s/system`.
    "migration_uri": Text;
    /// What Belay does when [the VM hangs](reference/guest-health.md). `alarm`: raise an alarm. `restart`: also restart the VM. `ignore`:
    /// do not check for hangs.
    "guest_hang" new: Words(&["alarm", "restart", "ignore"], "write alarm, restart or ignore") => guest_hang;
    /// How long the guest may show no sign of life before it is considered hung. The range is 10 seconds to one day.
    "hang_timeout" new: Duration => hang_timeout = Span::seconds(120);
    /// A shell command that the VM's host runs as a [custom health check](reference/guest-health.md#custom-health-checks). A failure is
    /// treated as a hang, so `guest_hang` decides what follows.
    "status_program": Text;
    /// A reference to an entry in `resources`, which Belay does not support for VMs. It does not manage a VM that has `ref`
    /// instead of `name`.
    "ref": Text;
} other fields { definition, definition_writers, migration_uri, migration_mapping, hypervisor_uri, status_program }}

rows! { const ACTION {
    /// The action: `start` or `stop`. A VM also has `migrate`, and a resource also has `status` or `monitor`, which both mean
    /// its health checks.
    "name" required: Name;
    /// The timeout of the action, which Belay always enforces. The defaults shown here are those of a VM. Resources have [their
    /// own](reference/settings.md#time-limits-of-resources).
    "timeout": Duration;
    /// The interval between the health checks of a resource. 0 disables them.
    "interval": Duration;
    /// The depth of the health checks to which this element applies, such as 0, 10 or 20. Without it, or with `*`, it applies
    /// to all of them.
    "depth": Text;
}}

#[cfg(test)]
pub(super) mod tests;
