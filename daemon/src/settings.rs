//! The command line of `belayd`.

use clap::{Parser, ValueEnum};
use std::path::PathBuf;

/// The daemon of Belay, a high-availability cluster manager for libvirt/KVM virtual machines and services.
///
/// One belayd runs on every host. Together, the daemons restart a VM that crashes, fence a host that is lost, and then
/// restart that host's VMs elsewhere. They need corosync for membership and quorum, libvirtd on each host, and a fence
/// device or a watchdog for each host. The hosts and their fencing are configured in cluster.conf.
///
/// By default, a host's VMs keep running when belayd stops (see --on-stop), and it supervises them again after its next
/// start.
#[derive(Clone, Debug, Parser)]
#[command(
    name = "belayd",
    version,
    after_help = "Signals: HUP reloads cluster.conf, and TERM makes the daemon leave the cluster and exit.\n\
    To see what the daemon is doing, use clustat, belay status, belay events --follow or journalctl -u belayd."
)]
pub struct Settings {
    /// The cluster's configuration file.
    #[arg(long, value_name = "FILE", default_value = "/etc/cluster/cluster.conf")]
    pub config: PathBuf,
    /// This host's name in the configuration [default: the host's name].
    #[arg(long, value_name = "NAME")]
    pub node: Option<String>,
    /// How the members are connected.
    #[arg(long, value_enum, default_value_t = RingKind::Corosync)]
    pub ring: RingKind,
    /// The directory of the local ring, the same for all its members.
    #[arg(long, value_name = "DIR", default_value = "/run/belay/ring")]
    pub ring_dir: PathBuf,
    /// How long a member of a local ring may be unresponsive before it is removed.
    #[arg(long, value_name = "SPAN", default_value = "1s")]
    pub ring_token: belay_proto::Span,
    /// The directory for this host's copy of the cluster state.
    #[arg(long, value_name = "DIR", default_value = belay_proto::control::DEFAULT_STATE_DIR)]
    pub state_dir: PathBuf,
    /// The control socket, to which belay, clustat and clusvcadm connect.
    #[arg(long, value_name = "PATH", default_value = belay_proto::control::DEFAULT_SOCKET)]
    pub socket: PathBuf,
    /// The libvirt URI for VMs that do not specify one.
    #[arg(long, value_name = "URI", default_value = "qemu:///system")]
    pub hypervisor: String,
    /// The libvirt agent, the helper program that makes all calls to libvirt.
    #[arg(long, value_name = "PATH", default_value = "/usr/libexec/belay/belay-agent-libvirt")]
    pub agent: PathBuf,
    /// The directory of the resource agent, which manages the virtual IPs, file systems and programs of services.
    #[arg(long, value_name = "DIR", default_value = belay_proto::resources::FOLDER)]
    pub resources: PathBuf,
    /// The host's current boot id [default: from /proc/sys/kernel/random/boot_id].
    #[arg(long, value_name = "ID")]
    pub boot_id: Option<String>,
    /// How long a fence agent may run, in addition to its delay and power_wait, before belayd kills it.
    #[arg(long, value_name = "SPAN", default_value = "60s")]
    pub fence_timeout: belay_proto::Span,
    /// This host's watchdog device. fence_daemon in cluster.conf determines which hosts use their watchdog.
    #[arg(long, value_name = "DEVICE", default_value = "/dev/watchdog")]
    pub watchdog: PathBuf,
    /// What to do with this host's VMs when belayd stops. If the whole host is shutting down, on_shutdown in
    /// cluster.conf applies instead.
    #[arg(long, value_enum, default_value_t = OnStop::Leave)]
    pub on_stop: OnStop,
    /// How long stopping may take before belayd exits anyway. If the whole host is shutting down, shutdown_timeout in
    /// cluster.conf applies instead.
    #[arg(long, value_name = "SPAN", default_value = "5m")]
    pub stop_timeout: belay_proto::Span,
    /// Where to log [default: the journal under systemd, otherwise stderr].
    #[arg(long, value_enum)]
    pub log: Option<LogTo>,
    /// Let the watchdog reset this host, and measure how long that takes. Drain the host and stop belayd first. The
    /// test asks for confirmation.
    #[arg(long)]
    pub test_watchdog: bool,
}

/// How members are connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum RingKind {
    /// Several hosts, connected by corosync.
    Corosync,
    /// A single host, or several daemons on one machine, without corosync.
    Local,
}

/// What to do with VMs when the daemon stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum OnStop {
    /// Leave them running, without supervision until belayd starts again. This is right for an upgrade.
    Leave,
    /// Stop them here and start them on other members.
    Stop,
}

/// Where to log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LogTo {
    /// The systemd journal, with BELAY_ fields.
    Journal,
    /// Standard error.
    Stderr,
}
