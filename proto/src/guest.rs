//! Hang detection for guests whose QEMU process is running: what the libvirt agent measures, and what the host
//! concludes.

use crate::{NodeId, Timestamp};
use serde::{Deserialize, Serialize};

/// A host's verdict that a VM hangs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hang {
    /// What does not answer.
    pub what: Hung,
    /// Set if the evidence is enough for an alarm, but not for a restart.
    pub doubt: Option<Doubt>,
}

/// The part of a VM that does not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Hung {
    /// The guest has no heartbeat, finishes no disk request and sends no packet.
    Guest,
    /// QEMU does not answer libvirt.
    Qemu,
    /// The VM's `status_program` fails.
    Program,
}

/// Why Belay does not restart a VM that appears to hang.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Doubt {
    /// It has not lasted long enough.
    Early,
    /// QEMU does not answer, but its guest still uses its disks or its network.
    GuestWorks,
    /// Other VMs of the host began to hang at the same time, so the cause is probably not in them.
    Several,
}

/// A screenshot of a VM that hung. A screen can show secrets, so the file stays on its host, readable only by root.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Screenshot {
    /// The host.
    pub node: NodeId,
    /// The file there.
    pub file: String,
    /// When the host reported it.
    pub time: Timestamp,
}

/// How often a VM crashed, panicked, or was restarted because it hung. The loss of its host does not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Crashes {
    /// All of them.
    pub total: u64,
    /// The length of the last crash loop: a series in which each crash came soon after the previous one.
    pub in_a_row: u32,
    /// The first one of that series.
    pub first: Timestamp,
    /// The last one.
    pub last: Timestamp,
}

crate::since! {
    struct Hang { V0_3: what, doubt; }
    enum Hung { V0_3: Guest, Qemu, Program; }
    enum Doubt { V0_3: Early, GuestWorks, Several; }
    struct Screenshot { V0_3: node, file, time; }
    struct Crashes { V0_3: total, in_a_row, first, last; }
}

/// How thoroughly the agent probes a guest. Each level includes the previous ones, and costs more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Depth {
    /// It reads the kernel's counters.
    Counters,
    /// It asks QEMU for the last heartbeat.
    Heartbeat,
    /// It asks for libvirt's job and for the disk requests, and switches the heartbeat on.
    All {
        /// The longest time between two heartbeats, in seconds.
        period: u32,
    },
}

/// The liveness counters of a VM. Only their changes are meaningful.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vitals {
    /// The process id of QEMU.
    pub pid: u32,
    /// How often QEMU's main thread has gone to sleep; none if a signal has stopped it.
    pub wakeups: Option<u64>,
    /// What QEMU has read from and written to the kernel's storage.
    pub bytes: u64,
    /// The packets that the guest has sent.
    pub packets: u64,
    /// None if libvirt was not asked, or has not answered in time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub monitor: Option<Monitor>,
}

/// What libvirt knows from QEMU's monitor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Monitor {
    /// QEMU answers.
    Answers {
        /// None without a balloon device.
        heartbeat: Option<Heartbeat>,
        /// Only with [`Depth::All`].
        disks: Option<DiskRequests>,
    },
    /// The guest cannot be judged: it is paused, libvirt has a job on it, or a query would freeze it on a hung image.
    Busy,
    /// libvirt waits for QEMU.
    Waits {
        /// For how long. libvirt does not say that during a job, such as a migration.
        for_ms: Option<u64>,
    },
}

/// The last answer of the balloon driver in the guest's kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// The host's wall clock at that time, in seconds; 0 if the guest has never answered.
    pub at: u64,
    /// The seconds since then. The value is wrong if the wall clock has jumped.
    pub age: u64,
}

/// QEMU's count for all disks of a guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskRequests {
    /// The finished reads and writes.
    pub finished: u64,
    /// Whether QEMU accesses a disk directly over the network. [`Vitals::bytes`] does not include such a disk.
    pub on_network: bool,
}
