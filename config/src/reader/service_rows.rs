//! One row for each attribute of services and resources, in the form of [`super::rows`].

use super::attribute::Attribute;
use super::attribute::Kind::{Duration, Memory, Name, OldWords, Switch, Text};
use super::attribute::OldMeaning::{Integer, OffIfNo, Same};
use super::fields::rows;
use super::rows::{COUNT, ON_SHUTDOWN, PROCESSORS, RECOVERY};

rows! { const SERVICE {
    /// The service's name, of at most 55 bytes, without spaces and without `/`.
    "name" required: Name;
    /// The name of a `service` in `resources`, from which all other attributes are taken.
    "ref": Text;
    /// The [failover domain](guide/placement.md#failover-domains) with the hosts that the service prefers or is restricted to.
    "domain": Text;
    /// Whether Belay starts the service when it is added to the configuration. The default is 1.
    "autostart": Switch(OffIfNo);
    /// Whether the service needs a host to itself. Besides the values of a switch, it takes a number as a priority,
    /// where 1 (or `yes`) is the highest.
    "exclusive": Switch(Integer);
    /// What Belay does when the service fails. The values mean the same as for a `vm`, and the default is `restart`.
    "recovery": RECOVERY;
    /// The service's position in the start order. Lower numbers start first.
    "priority": COUNT;
    /// What happens to the service when its host shuts down or reboots. It overrides `on_shutdown` of `placement`. A service
    /// cannot be live-migrated, so both `migrate` and `stop` stop it and start it on another host.
    "on_shutdown" new: ON_SHUTDOWN;
    /// The maximum number of restarts on the same host within `restart_expire_time`. Without it, or with 0, there is no limit.
    "max_restarts": COUNT;
    /// How long a restart counts towards `max_restarts`. Without it, or with 0, restarts never expire.
    "restart_expire_time": Duration;
    /// A service or VM that must be running before this service starts. Examples are `depend="service:db"` and
    /// `depend="vm:db"`.
    "depend": Text;
    /// Whether the service stops when the service or VM in `depend` is down. `hard`, the default: it stops if that dependency
    /// has no host any more, but not while the dependency restarts or moves. `soft`: it keeps running. In both modes, it is
    /// stopped before a service that you disable or stop.
    "depend_mode": OldWords(
        &["hard", "soft"],
        "write hard to stop the service when its dependency has no host any more, or soft to keep it running",
    );
    /// The [systemd units](reference/host-health.md#systemd-units-that-a-vm-requires) that must be active on a host before the service
    /// starts there.
    "requires_units" new: Text;
    /// The memory that placement reserves for the service.
    "memory" new: Memory(16..1 << 19);
    /// The number of CPUs that placement reserves for the service.
    "vcpus" new: PROCESSORS;
    /// Has no effect, except for a hint from `belay check` if the service has NFS exports but no `nfsserver`. A stop always
    /// releases the locks of NFS clients, and the clients can reclaim them only from an `nfsserver`.
    "nfslock": Switch(Same);
}}

rows! { const RESOURCE {
    /// The name or address of an element of the same type in `resources`, from which all other attributes are taken. Only
    /// attributes that begin with `__` may also be set beside `ref`.
    "ref": Text;
    /// Lets Belay fence the host after [a failed stop](reference/resources.md#when-a-stop-fails) of the service, even if that kills VMs
    /// that cannot leave.
    "self_fence": Switch(Same);
    /// Keeps a failure of this resource from [restarting the whole service](reference/resources.md#restart-a-single-resource). With 1,
    /// only this resource and those nested in it (its subtree) restart. With 2, they are also non-critical, so the service may
    /// keep running without them.
    "__independent_subtree": Text;
    /// The maximum number of restarts of an independent subtree within `__restart_expire_time`. Set both, or neither has an
    /// effect. At the next failure, the parent is recovered instead, or a non-critical subtree stays stopped. Without a limit,
    /// a subtree with `__independent_subtree="1"` always restarts, and a non-critical one never does.
    "__max_restarts": COUNT;
    /// How long a restart of the subtree counts towards `__max_restarts`.
    "__restart_expire_time": Duration;
    /// How many health checks must fail within `__failure_expire_time` before the resource is considered failed. Set both, or
    /// neither has an effect.
    "__max_failures": COUNT;
    /// How long a failed health check counts towards `__max_failures`.
    "__failure_expire_time": Duration;
    /// Lets an `action` set a shorter timeout than the resource's OCF agent recommends. Otherwise Belay raises such a timeout
    /// for the types that it implements with an agent, such as `lvm` and `mysql`. Timeouts are enforced with or without this
    /// setting.
    "__enforce_timeouts": Switch(Same);
}}

rows! { const NAME {
    /// The resource's name.
    "name" required: Name;
}}

rows! { const IP {
    /// The IPv4 or IPv6 address. Without a prefix length such as `/24`, it gets that of the interface's network.
    "address" required: Name;
    /// Whether the resource fails when its interface loses the link. The default is 1.
    "monitor_link": Switch(Same);
    /// The network interface for the address. By default, Belay uses the one whose network contains the address.
    "prefer_interface": Text;
}}

rows! { const MOUNT {
    /// The directory on which the file system is mounted.
    "mountpoint" required: Name;
    /// Lets a stop kill the processes that are using the mount. Belay never kills a VM for this.
    "force_unmount": Switch(Same);
}}

rows! { const FILE_SYSTEM {
    /// The type of the file system.
    "fstype": Text;
    /// The options for `mount`.
    "options": Text;
}}

rows! { const DEVICE {
    /// The path of a device, `UUID=…` or `LABEL=…`.
    "device" required: Name;
    /// The `fsid` for the NFS exports that are nested in this resource.
    "fsid": Text;
}}

rows! { const FS {
    /// Runs `fsck` before each mount.
    "force_fsck": Switch(Same);
    /// Limits the health checks to whether the file system is mounted, without reading or writing.
    "quick_status": Switch(Same);
}}

rows! { const NETFS {
    /// The name or address of the file server.
    "host" required: Name;
    /// The exported directory, or the share with `fstype="cifs"`.
    "export" required: Name;
    /// Leaves the file system mounted when the service stops.
    "no_unmount": Switch(Same);
}}

rows! { const BIND_MOUNT {
    /// The directory that is made visible at `mountpoint`.
    "source" required: Name;
}}

rows! { const LVM {
    /// The volume group. Only one service may use it.
    "vg_name" required: Name;
    /// The logical volume. Without it, Belay activates all volumes of the group.
    "lv_name": Text;
}}

rows! { const DRBD {
    /// The resource's name in DRBD.
    "resource" required: Name;
}}

rows! { const EXPORT {
    /// The exported directory. The default is the `path` or `mountpoint` of the nearest enclosing element that has one.
    "path": Text;
    /// The number or UUID by which NFS clients identify the export. The default is the `fsid` of the nearest enclosing element
    /// that has one, or else a number derived from the path.
    "fsid": Text;
}}

rows! { const NFS_CLIENT {
    /// The clients that may mount the directory, as in `/etc/exports`.
    "target" required: Name;
    /// The options of the export, as in `/etc/exports`.
    "options": Text;
}}

rows! { const NFS_SERVER {
    /// A directory on the storage that moves with the service, in which the server keeps its state. The default is the
    /// `mountpoint` of the nearest enclosing element that has one.
    "path": Text;
    /// The subdirectory of `path` for the server's state. The default is `.clumanager/nfs`.
    "nfspath": Text;
}}

rows! { const SCRIPT {
    /// The path of a script that accepts the arguments `start`, `stop` and `status`.
    "file" required: Name;
}}

rows! { const SYSTEMD {
    /// The name of the systemd unit. The default is `name`. The suffix `.service` is optional.
    "unit" new: Text;
}}

rows! { const OCF {
    /// The agent, a program in `/usr/lib/ocf/resource.d/PROVIDER`.
    "agent" required new: Name;
    /// The agent's provider. The default is `heartbeat`.
    "provider" new: Text;
}}

rows! { const PARAMETER {
    /// The parameter's name, as in the agent's metadata.
    "name" required new: Name;
    /// The parameter's value.
    "value" required new: Text;
}}

rows! { const CONFIG_FILE {
    /// The server's configuration file. Belay uses it unchanged, and does not add the service's IP addresses to it.
    "config_file": Text;
}}

rows! { const APACHE {
    /// Apache's `ServerRoot`. A relative `config_file` is resolved against it.
    "server_root": Text;
    /// The server's executable.
    "httpd": Text;
    /// Additional command-line options for the server.
    "httpd_options": Text;
}}

rows! { const MYSQL {
    /// The address on which the server listens.
    "listen_address": Text;
    /// Additional command-line options for the server.
    "mysqld_options": Text;
}}

rows! { const POSTGRES {
    /// The user that runs the server.
    "postmaster_user": Text;
    /// Additional command-line options for the server. `-D` sets the data directory, which is otherwise the directory of
    /// `config_file`.
    "postmaster_options": Text;
}}

rows! { const NAMED {
    /// Additional command-line options for the server.
    "named_options": Text;
}}

rows! { const OPENLDAP {
    /// The URLs on which the server listens.
    "url_list": Text;
    /// Additional command-line options for the server.
    "slapd_options": Text;
}}

rows! { const TOMCAT {
    /// The user that runs the server.
    "tomcat_user": Text;
    /// The base directory of this Tomcat instance.
    "catalina_base": Text;
    /// Additional options for Java.
    "catalina_options": Text;
}}
