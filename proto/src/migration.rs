//! The progress of a live migration, its route and bandwidth, what prevents one, and the moves that balance the load.

use crate::table::table;
use crate::{NodeId, Span};
use serde::{Deserialize, Serialize};
use std::fmt;

/// How the event `migration-cancelled` ends if an administrator was the cause. The state stores this text.
pub const CANCELLED_ON_REQUEST: &str = "asked for that";

/// What QEMU says about a migration that is under way.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    /// The pre-copy iteration. The first sends all memory, and each further one what the guest has changed meanwhile.
    pub round: u64,
    /// The guest's memory.
    pub total_bytes: u64,
    /// What is left of this round.
    pub left_bytes: u64,
    /// What all rounds have sent.
    pub sent_bytes: u64,
    /// The present speed.
    pub bytes_per_second: u64,
    /// The share of CPU time that QEMU's auto-converge takes from the guest.
    pub throttle_percent: u32,
}

impl Transfer {
    /// How long the rest of this round will take. `None` while the speed is zero.
    #[must_use]
    pub fn time_left(&self) -> Option<Span> {
        self.left_bytes.saturating_mul(1000).checked_div(self.bytes_per_second).map(Span)
    }
}

/// `round 4, 2.1 GiB of 16.0 GiB left, 110 MiB/s, guest slowed by 30 %, at least 20s more`
impl fmt::Display for Transfer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [left, total, speed] = [self.left_bytes, self.total_bytes, self.bytes_per_second].map(amount);
        write!(f, "round {}, {left} of {total} left, {speed}/s", self.round)?;
        if self.throttle_percent > 0 {
            write!(f, ", guest slowed by {} %", self.throttle_percent)?;
        }
        match self.time_left().map(|time| Span::seconds(time.0 / 1000)) {
            Some(time) if !time.is_zero() => write!(f, ", at least {time} more"),
            _ => Ok(()),
        }
    }
}

/// `512 KiB`, `110 MiB`, `2.1 GiB`.
#[must_use]
pub fn amount(bytes: u64) -> String {
    match bytes >> 20 {
        0 => format!("{} KiB", bytes >> 10),
        mib @ 1..1024 => format!("{mib} MiB"),
        mib => format!("{}.{} GiB", mib / 1024, mib % 1024 * 10 / 1024),
    }
}

/// Work that another client of libvirt has begun on a VM, and during which the VM cannot migrate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ForeignJob {
    /// `virsh backup-begin`.
    Backup,
    /// `virsh dump`.
    Dump,
    /// A snapshot with memory.
    Snapshot,
    /// `virsh blockcopy`, `blockcommit` or `blockpull`.
    BlockJob,
    /// Any other, such as `virsh save`.
    Other,
}

impl fmt::Display for ForeignJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Backup => "backup",
            Self::Dump => "memory dump",
            Self::Snapshot => "snapshot",
            Self::BlockJob => "block job",
            Self::Other => "libvirt job",
        })
    }
}

table! {
    /// Why a running domain cannot migrate.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    pub enum Unmigratable {
        /// A PCI or SCSI device that is passed through.
        HostDevice => "it has a device of its host",
        /// The CPU feature `invtsc` without a fixed frequency.
        InvariantTsc => "its CPU has invtsc, but its tsc timer has no frequency",
        /// A `<shmem>` of which it is not the master.
        SharedMemory => "it has a shmem device without role='master'",
        /// A disk with `<transient/>`.
        TransientDisk => "it has a transient disk",
        /// AMD SEV or another form of `<launchSecurity>`.
        EncryptedMemory => "its memory is encrypted (launchSecurity)",
        /// All Hyper-V enlightenments that its host has.
        HypervPassthrough => "it has <hyperv mode='passthrough'>",
        /// A directory of the host.
        SharedDirectory => "it shares a directory with its host, which needs virtiofs with a recent libvirt and virtiofsd",
        /// A vGPU, or another mediated or vDPA device.
        MediatedDevice => "it has a mediated or vDPA device, whose driver must support migration",
        /// QEMU writes to another image than libvirt names. libvirt would migrate the domain, to the outdated image.
        UnknownImage => "libvirt has lost track of its disk image, which a restart of the VM corrects",
    }
    /// The reason, as a clause about the VM.
    pub fn describe(self) -> &'static str;
}

impl Unmigratable {
    /// Whether the migration is expected to fail. Otherwise that depends on drivers and versions, and only an attempt
    /// shows it.
    #[must_use]
    pub fn is_certain(self) -> bool {
        !matches!(self, Self::SharedDirectory | Self::MediatedDevice)
    }
}

/// The share of a port's speed that migrations may use if it also carries corosync's only link.
pub const PERCENT_BESIDE_COROSYNC: u64 = 70;

/// The network ports over which a host migrates VMs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MigrationLink {
    /// The speed of the slowest port, in Mbit/s.
    pub mbit: u64,
    /// Whether corosync's first link uses one of the ports too.
    pub carries_corosync: bool,
}

impl MigrationLink {
    /// So many percent of its speed, in MiB/s.
    #[must_use]
    pub fn share_mib(self, percent: u64) -> u64 {
        self.mbit.saturating_mul(1_000_000 / 8 / 100).saturating_mul(percent) >> 20
    }
}

/// A migration in the status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MigrationStatus {
    /// The target.
    pub to: NodeId,
    /// The last report of the source. The first one comes after a second.
    pub transfer: Option<Transfer>,
}

/// The network route of a migration, and how much bandwidth it may use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// The target's `migration_address`. Without it, the memory goes to the host of the URI.
    pub address: Option<String>,
    /// The target's corosync address, if corosync has no second link. The agent uses it to limit a migration that
    /// shares this link.
    pub only_ring: Option<String>,
    /// The configured limit for all migrations together, in MiB/s. Without it, the limit is derived from the link.
    pub bandwidth_mib: Option<u64>,
    /// How many migrations share that limit, this one included.
    pub shared_by: u32,
}

/// The next migration that evens out the load. Each load is a share of a host, in thousandths.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BalanceMove {
    /// The VM.
    pub vm: crate::ServiceName,
    /// The VMs that must run with it, and follow it.
    pub with: Vec<crate::ServiceName>,
    /// Its host.
    pub from: NodeId,
    /// The target.
    pub to: NodeId,
    /// The load of its host before the migration.
    pub from_load: u64,
    /// The load of the target before it.
    pub to_load: u64,
    /// By how much the move lowers the higher of the two hosts' loads.
    pub gain: u64,
}

crate::since! {
    enum Unmigratable {
        V0_4: HostDevice, InvariantTsc, SharedMemory, TransientDisk, EncryptedMemory, HypervPassthrough,
            SharedDirectory, MediatedDevice;
        V0_6: UnknownImage;
    }
    struct MigrationLink { V0_4: mbit, carries_corosync; }
    enum ForeignJob { V0_4: Backup, Dump, Snapshot, BlockJob, Other; }
    struct Transfer { V0_3: round, total_bytes, left_bytes, sent_bytes, bytes_per_second, throttle_percent; }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_names_the_throttle_and_the_time_only_if_it_has_them() {
        let still = Transfer { round: 4, total_bytes: 16 << 30, left_bytes: 2200 << 20, ..Transfer::default() };
        assert_eq!(still.to_string(), "round 4, 2.1 GiB of 16.0 GiB left, 0 KiB/s");
        let busy = Transfer { bytes_per_second: 110 << 20, throttle_percent: 30, ..still };
        assert!(busy.to_string().ends_with("left, 110 MiB/s, guest slowed by 30 %, at least 20s more"));
    }
}
