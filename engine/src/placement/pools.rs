//! The memory pools of a host: one for each size of huge pages, and the ordinary memory that they leave.
//!
//! A host with 128 GiB of which 96 GiB are huge pages has 32 GiB for other VMs, even while no VM uses the huge pages.
//!
//! Too few huge pages exclude a host only as the target of a migration. For a start it is the last choice, because a
//! libvirt hook may allocate the pages just in time, and a start that lacks them fails without harm.

use super::choice::Obstacle;
use super::input::Host;
use belay_proto::Size;
use belay_proto::huge_pages::{HugeMemory, PageSize};

impl Host {
    /// The pool that has too little room for a service of this size.
    pub(super) fn full_pool(&self, size: Size) -> Option<Obstacle> {
        let pools = self.pools?;
        if size.huge_pages_mib.is_none() && pools.reserved_mib() == 0 {
            // The limit on the host's total memory covers this case.
            return None;
        }
        let (before, after) = (self.load.huge_pages_mib, self.load.huge_pages_mib.plus(size.huge_pages_mib));
        for page in PageSize::ALL {
            let needs = pools.demand(size.huge_pages_mib, page);
            let free = pools.of(page).limit_mib().saturating_sub(pools.demand(before, page));
            if needs > free {
                return Some(Obstacle::HugePages { page, needs, free });
            }
        }
        // The kernel takes huge pages beyond the reserved ones from ordinary memory.
        let reserved_for = |needs: HugeMemory| {
            let of_pool = |page| pools.demand(needs, page).min(pools.of(page).reserved_mib);
            PageSize::ALL.into_iter().map(of_pool).fold(0, u64::saturating_add)
        };
        let used = self.load.memory_mib.saturating_sub(reserved_for(before));
        let free = self.memory_limit?.saturating_sub(pools.reserved_mib()).saturating_sub(used);
        let needs = size.memory_mib.saturating_sub(reserved_for(after).saturating_sub(reserved_for(before)));
        (needs > free).then_some(Obstacle::Memory { needs, free })
    }

    /// Like `full_pool`, if that excludes the host.
    pub(super) fn pool_obstacle(&self, size: Size, is_move: bool) -> Option<Obstacle> {
        self.full_pool(size).filter(|obstacle| match self.pool_limits {
            PoolLimits::None => false,
            PoolLimits::ExceptPagesForStarts => is_move || !matches!(obstacle, Obstacle::HugePages { .. }),
            PoolLimits::All => true,
        })
    }
}

/// Which full pools exclude a host. The others only lower its rank.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PoolLimits {
    /// The cluster overcommits its memory.
    #[default]
    None,
    /// See the module's description.
    ExceptPagesForStarts,
    /// A forecast promises nothing that needs a hook.
    All,
}
