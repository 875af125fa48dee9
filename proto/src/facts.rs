//! The sizes of hosts and domains, which placement needs, and the longest delays that a host has measured.

use crate::cpu::Cpu;
use crate::huge_pages::{HugeMemory, Pools};
use crate::migration::MigrationLink;
use crate::time::Span;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The size of a host, and its hardware as far as placement depends on it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostFacts {
    /// Memory in MiB, including huge pages.
    pub memory_mib: u64,
    /// Logical CPUs.
    pub cpus: u32,
    /// Its huge pages, if they are known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub huge_pages: Option<Pools>,
    /// The CPU that it can offer to guests, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu: Option<Arc<Cpu>>,
    /// libvirt is still probing QEMU to find out the CPU, as it does after an update of QEMU, the kernel or the microcode.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cpu_is_pending: bool,
    /// The network link that its migrations use, if its speed is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link: Option<MigrationLink>,
}

impl HostFacts {
    /// A host of which only the size is known.
    #[must_use]
    pub const fn new(memory_mib: u64, cpus: u32) -> Self {
        Self { memory_mib, cpus, huge_pages: None, cpu: None, cpu_is_pending: false, link: None }
    }
}

/// The size of a domain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Size {
    /// The most memory it may use, in MiB.
    pub memory_mib: u64,
    /// The most virtual CPUs it may have.
    pub vcpus: u32,
    /// The part of `memory_mib` that must be in huge pages.
    #[serde(default, skip_serializing_if = "HugeMemory::is_none")]
    pub huge_pages_mib: HugeMemory,
}

impl Size {
    /// The size of a domain without huge pages.
    #[must_use]
    pub const fn new(memory_mib: u64, vcpus: u32) -> Self {
        Self { memory_mib, vcpus, huge_pages_mib: HugeMemory { default_size: 0, two_mib: 0, one_gib: 0 } }
    }

    /// The size of both together.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            memory_mib: self.memory_mib.saturating_add(other.memory_mib),
            vcpus: self.vcpus.saturating_add(other.vcpus),
            huge_pages_mib: self.huge_pages_mib.plus(other.huge_pages_mib),
        }
    }
}

/// A running domain that matches no VM in the configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnmanagedVm {
    /// Its name in libvirt.
    pub name: String,
    /// Its size, if libvirt has reported it.
    pub size: Option<Size>,
}

/// The longest delays on a host. A host that stalls for too long is considered lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delays {
    /// The scheduling delay: how late the kernel ran a program that was due.
    pub pause: Span,
    /// How much later than usual corosync's token came.
    pub token: Span,
}

impl Delays {
    /// The maximum of each delay.
    #[must_use]
    pub fn max(self, other: Self) -> Self {
        Self { pause: self.pause.max(other.pause), token: self.token.max(other.token) }
    }
}

crate::since! {
    struct HostFacts { FIRST: memory_mib, cpus; V0_4: huge_pages, cpu, cpu_is_pending, link; }
    struct Size { FIRST: memory_mib, vcpus; V0_4: huge_pages_mib; }
    struct UnmanagedVm { V0_3: name, size; }
    struct Delays { FIRST: pause, token; }
}
