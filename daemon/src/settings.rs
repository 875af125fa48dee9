//! The command line of `belayd`.

use clap::{Parser, ValueEnum};
use std::path::PathBuf;

/// Keeps libvirt virtual machines running on a cluster of hosts.
///
/// One belayd runs on every host. Together they restart a VM that dies, fence a host that is lost, and start its VMs
/// elsewhere; a VM never runs in two places. They need corosync for membership and quorum, libvirtd on each host, and
/// one fence device for each host, all named in cluster.conf.
///
/// When belayd stops, its VMs keep running (see --on-stop). After its next start it supervises them again.
#[derive(Clone, Debug, Parser)]
#[command(
    name = "belayd",
    version,
    after_help = "Signals: HUP reads cluster.conf again, TERM leaves the cluster.\n\
    To see what it does: clustat, belay status, belay events --follow, journalctl -u belayd"
)]
pub struct Settings {
    /// The cluster's configuration.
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
    /// How long a member of a local ring may be silent before it is removed.
    #[arg(long, value_name = "SPAN", default_value = "1s")]
    pub ring_token: belay_proto::Span,
    /// The directory of this host's copy of the cluster's state.
    #[arg(long, value_name = "DIR", default_value = belay_proto::control::DEFAULT_STATE_DIR)]
    pub state_dir: PathBuf,
    /// The socket for clustat, clusvcadm and belay.
    #[arg(long, value_name = "PATH", default_value = belay_proto::control::DEFAULT_SOCKET)]
    pub socket: PathBuf,
    /// The hypervisor of VMs that do not name one.
    #[arg(long, value_name = "URI", default_value = "qemu:///system")]
    pub hypervisor: String,
    /// The program that connects to libvirt.
    #[arg(long, value_name = "PATH", default_value = "/usr/libexec/belay/belay-agent-libvirt")]
    pub agent: PathBuf,
    /// The folder of the agent for the addresses, file systems and programs of services.
    #[arg(long, value_name = "DIR", default_value = belay_proto::resources::FOLDER)]
    pub resources: PathBuf,
    /// The id of this boot of the host [default: from /proc/sys/kernel/random/boot_id].
    #[arg(long, value_name = "ID")]
    pub boot_id: Option<String>,
    /// How long a fence agent may run, in addition to its delay and power_wait, before belayd kills it.
    #[arg(long, value_name = "SPAN", default_value = "60s")]
    pub fence_timeout: belay_proto::Span,
    /// This host's watchdog. fence_daemon in cluster.conf says which hosts use theirs.
    #[arg(long, value_name = "DEVICE", default_value = "/dev/watchdog")]
    pub watchdog: PathBuf,
    /// What to do with this host's VMs when belayd stops. When the host shuts down, they leave it as on_shutdown in
    /// cluster.conf says.
    #[arg(long, value_enum, default_value_t = OnStop::Leave)]
    pub on_stop: OnStop,
    /// How long stopping may take before belayd exits anyway. When the host shuts down, shutdown_timeout in cluster.conf
    /// counts.
    #[arg(long, value_name = "SPAN", default_value = "5m")]
    pub stop_timeout: belay_proto::Span,
    /// Where to log [default: the journal under systemd, otherwise stderr].
    #[arg(long, value_enum)]
    pub log: Option<LogTo>,
    /// Put back the store that the older version wrote, and exit. Changes since the upgrade are lost. Stop belayd on all
    /// hosts first.
    #[arg(long)]
    pub undo_conversion: bool,
    /// Let the watchdog reset this host, and measure how long that takes. Asks first. Move the VMs away and stop belayd before.
    #[arg(long, conflicts_with = "undo_conversion")]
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
