//! The facts of the events of a failover, a migration, a reboot and a change of the configuration.

use super::{EventDetail, EventText};
use belay_proto::ring::RingId;
use belay_proto::{Protocol, Span, Term};
use serde::{Deserialize, Serialize};

/// What such an event says. Hosts are stored by name, as in [`EventDetail`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RoutineEvent {
    /// A term has begun.
    Quorate {
        /// Its members.
        members: Vec<String>,
        /// They are half of the cluster, and have won the tie-breaker.
        by_witness: bool,
        /// Corosync's ring.
        ring: RingId,
        /// The term.
        term: Term,
    },
    /// A host has announced that it is shutting down.
    HostShutsDown {
        /// The host.
        host: String,
    },
    /// A host without services has left after announcing that.
    HostLeft {
        /// The host.
        host: String,
    },
    /// A host has left the ring without notice.
    HostLost {
        /// The host.
        host: String,
        /// An administrator has asked to fence it.
        is_expected: bool,
    },
    /// A host that still responds is no member any more, because it is about to be fenced.
    HostExcluded {
        /// The host.
        host: String,
    },
    /// An absent host will be fenced.
    FencingDecided {
        /// The host.
        host: String,
        /// Why.
        absence: Absence,
        /// When.
        wait: FenceWait,
    },
    /// A host is proven to be down.
    HostFenced {
        /// The victim.
        host: String,
        /// The member that reports it.
        by: String,
        /// How that member knows.
        means: FenceMeans,
        /// The time since the host became a victim.
        took: Span,
    },
    /// A migrating guest has resumed on the target.
    MigrationSwitched {
        /// The target.
        to: String,
        /// How much QEMU had slowed the guest's CPUs during the copy.
        throttle_percent: u32,
        /// How long the guest was paused.
        pause: Span,
    },
    /// A VM or service that Belay is not to start was found running.
    RunsUnprotected {
        /// Where.
        host: String,
    },
    /// A version of `cluster.conf` has taken effect.
    ConfigActive {
        /// The name of the cluster.
        cluster: String,
        /// The version.
        version: u64,
    },
    /// A version of a VM's definition has taken effect.
    DefinitionActive {
        /// The version.
        version: u64,
        /// Where it came from.
        by: String,
    },
    /// The last host was upgraded.
    ProtocolActive(Protocol),
}

/// Why a host has to be fenced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Absence {
    /// It is in the ring, and its daemon has not returned since a failed attempt to fence it.
    DaemonStillSilent,
    /// It is in the ring without its daemon.
    DaemonGone,
    /// It has left while the lock manager still counted on it.
    LeftWithLocks,
    /// It has left without stopping its VMs.
    LeftWithVms,
    /// It has left the ring without notice.
    Vanished,
}

/// How long an absent host may take to come back before it is fenced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FenceWait {
    /// A fixed delay, which may be zero.
    Delay(Span),
    /// A grace period, which ends early if the host is found off.
    Grace(Span),
    /// The same, but its length depends on the host's heartbeat on the storage.
    ByHeartbeat {
        /// If the heartbeat has stopped.
        silent: Span,
        /// If it goes on.
        writing: Span,
    },
}

/// What has proven a host down.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FenceMeans {
    /// The fence method of this name has succeeded.
    Method(String),
    /// The devices of this method say that it is off.
    FoundOff(String),
    /// Its watchdog has had the time to reset it.
    Watchdog,
    /// It is on Ceph's blocklist.
    Blocklist,
}

impl From<RoutineEvent> for EventText {
    fn from(event: RoutineEvent) -> Self {
        EventDetail::Routine(event).into()
    }
}

belay_proto::since! {
    enum RoutineEvent {
        V0_5: Quorate { members, by_witness, ring, term }, HostLost { host, is_expected }, HostExcluded { host },
            HostShutsDown { host }, HostLeft { host },
            FencingDecided { host, absence, wait }, HostFenced { host, by, means, took },
            MigrationSwitched { to, throttle_percent, pause }, RunsUnprotected { host },
            ConfigActive { cluster, version },
            DefinitionActive { version, by }, ProtocolActive(protocol);
    }
    enum Absence { V0_5: DaemonStillSilent, DaemonGone, LeftWithLocks, LeftWithVms, Vanished; }
    enum FenceMeans { V0_5: Method(name), FoundOff(name), Watchdog, Blocklist; }
    enum FenceWait { V0_5: Delay(delay), Grace(grace), ByHeartbeat { silent, writing }; }
}
