//! Why a service is not running, or has not migrated.

use super::StartBlocker;
use belay_proto::NodeId;
use belay_proto::migration::ForeignJob;
use serde::{Deserialize, Serialize};

/// Why a service is not running.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WaitReason {
    /// Placement has found a start blocker.
    Blocked {
        /// The blocker.
        blocker: StartBlocker,
        /// A host's error, or the obstacle on each host. This may change with each entry.
        details: Option<String>,
    },
    /// An administrator saved it on this host.
    Saved(NodeId),
    /// Its guest powered itself off.
    PoweredOff,
    /// It crashed on this host while it was frozen.
    DiedFrozen(NodeId),
    /// It is frozen, and has been paused on this host since a migration.
    HaltedFrozen(NodeId),
    /// It was migrated from this host to one outside the cluster.
    MovedAway(NodeId),
    /// This host is shutting down, and will start it again when it is back.
    HostShutsDown(NodeId),
    /// It was lost with its host while the cluster was disarmed. This is the administrator's reason for disarming.
    Disarmed(String),
    /// The host that last ran it is being probed.
    LastHostAsked,
    /// With `two_node`, the other host may have started it.
    OtherHostMayHaveIt,
    /// All hosts have failed to start it, the last with this error.
    StartsFailed(String),
    /// It could not be stopped, and its host is not fenced for that.
    StaysFailed {
        /// Its host.
        host: NodeId,
        /// The name of what cannot leave that host.
        other: String,
    },
}

/// Why a service that should move has not begun to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveBlocker {
    /// It could not start on any other host either.
    Blocked {
        /// The blocker.
        blocker: StartBlocker,
        /// As in [`WaitReason::Blocked`].
        details: Option<String>,
    },
    /// libvirt is running this job on the VM.
    Job(ForeignJob),
    /// This host, the source or the target, has no free migration slot.
    Slot(NodeId),
    /// A host check has found that the target lacks something.
    TargetLacks {
        /// The target.
        host: NodeId,
        /// The finding, as that host reported it.
        finding: String,
    },
    /// The target was fixed beforehand, and has this obstacle.
    Obstacle(String),
    /// The last migration failed with this error, if there was a host to try.
    Failed(Option<String>),
    /// The hypervisor of the source is unresponsive.
    SourceIsUnresponsive(NodeId),
    /// The hypervisors of the other hosts have not reported yet.
    TargetsAreNotReady,
    /// This storage hangs on the source.
    StorageHangs(String),
    /// Its QEMU is unresponsive.
    QemuHangs,
    /// This host may have a second copy.
    Copy(NodeId),
    /// No host has the capacity for its whole affinity group.
    GroupIsTooLarge,
    /// The hosts that have room lack CPU features of its guest. This is the obstacle on each host.
    Cpus(String),
}

belay_proto::since! {
    enum WaitReason {
        V0_4: Blocked { blocker, details }, Saved(host), PoweredOff, DiedFrozen(host), HaltedFrozen(host),
            MovedAway(host), HostShutsDown(host), Disarmed(reason), LastHostAsked, OtherHostMayHaveIt,
            StartsFailed(error), StaysFailed { host, other };
    }
    enum MoveBlocker {
        V0_4: Blocked { blocker, details }, Job(job), Slot(host), TargetLacks { host, finding }, Obstacle(obstacle),
            Failed(error), SourceIsUnresponsive(host), TargetsAreNotReady, StorageHangs(place), QemuHangs, Copy(host),
            GroupIsTooLarge, Cpus(obstacles);
    }
}
