//! Huge pages: the pools that a host has, and how much of them a domain needs.
//!
//! The kernel takes each pool out of the host's ordinary memory, and only a domain with `<hugepages>` of that size can
//! use it. Belay knows the two page sizes of x86-64, and treats pages of any other size as ordinary memory.

use crate::table::table;
use serde::{Deserialize, Serialize};
use std::fmt;

table! {
    /// The size of a huge page.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
    pub enum PageSize {
        /// 2 MiB.
        #[default]
        TwoMib => 2,
        /// 1 GiB.
        OneGib => 1024,
    }
    /// The size in MiB.
    pub fn mib(self) -> u64;
}

impl PageSize {
    /// The size with so many KiB, which is the unit of the kernel and of libvirt.
    #[must_use]
    pub fn of_kib(kib: u64) -> Option<Self> {
        Self::ALL.into_iter().find(|size| size.mib() * 1024 == kib)
    }
}

impl fmt::Display for PageSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::TwoMib => "2 MiB",
            Self::OneGib => "1 GiB",
        })
    }
}

/// The part of a domain's memory that must be in huge pages, in MiB by page size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HugeMemory {
    /// In pages of the size that is the default on its host.
    pub default_size: u64,
    /// In pages of 2 MiB.
    pub two_mib: u64,
    /// In pages of 1 GiB.
    pub one_gib: u64,
}

impl HugeMemory {
    /// Whether no huge pages are needed.
    #[must_use]
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }

    /// The needs of both together.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        self.combine(other, u64::saturating_add)
    }

    /// These needs without those of `other`.
    #[must_use]
    pub fn minus(self, other: Self) -> Self {
        self.combine(other, u64::saturating_sub)
    }

    fn combine(self, other: Self, by: fn(u64, u64) -> u64) -> Self {
        Self {
            default_size: by(self.default_size, other.default_size),
            two_mib: by(self.two_mib, other.two_mib),
            one_gib: by(self.one_gib, other.one_gib),
        }
    }
}

/// A host's huge pages of one size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pool {
    /// What the kernel has set aside (`nr_hugepages`), whether or not it is in use.
    pub reserved_mib: u64,
    /// What the kernel may take from ordinary memory in addition, when a domain starts (`nr_overcommit_hugepages`).
    pub surplus_mib: u64,
}

impl Pool {
    /// The most that domains can get from it.
    #[must_use]
    pub fn limit_mib(self) -> u64 {
        self.reserved_mib.saturating_add(self.surplus_mib)
    }
}

/// All huge pages of a host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pools {
    /// The size that a domain gets if it names none.
    pub default_size: PageSize,
    /// The pages of 2 MiB.
    pub two_mib: Pool,
    /// The pages of 1 GiB.
    pub one_gib: Pool,
}

impl Pools {
    /// The pool with pages of this size.
    #[must_use]
    pub fn of(&self, size: PageSize) -> Pool {
        match size {
            PageSize::TwoMib => self.two_mib,
            PageSize::OneGib => self.one_gib,
        }
    }

    /// The memory that the kernel has set aside for all pools together.
    #[must_use]
    pub fn reserved_mib(&self) -> u64 {
        self.two_mib.reserved_mib.saturating_add(self.one_gib.reserved_mib)
    }

    /// How many MiB of `needs` come from this host's pool with pages of this size.
    #[must_use]
    pub fn demand(&self, needs: HugeMemory, size: PageSize) -> u64 {
        let named = match size {
            PageSize::TwoMib => needs.two_mib,
            PageSize::OneGib => needs.one_gib,
        };
        if size == self.default_size { named.saturating_add(needs.default_size) } else { named }
    }
}

crate::since! {
    enum PageSize { V0_4: TwoMib, OneGib; }
    struct HugeMemory { V0_4: default_size, two_mib, one_gib; }
    struct Pool { V0_4: reserved_mib, surplus_mib; }
    struct Pools { V0_4: default_size, two_mib, one_gib; }
}
