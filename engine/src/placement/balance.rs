//! What a migration gains for the balance ([why so](../../../docs/developers/decisions/029-balance-lowers-the-fullest-host.md)).
//!
//! The load of a host is the one by which placement ranks it, in thousandths. Each migration lowers the fuller of its two hosts, so
//! no series of them goes in a circle.

use super::input::{Host, Input};
use belay_proto::{NodeId, Size};

/// How uneven the load must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Threshold(u64);

impl Threshold {
    /// For `belay balance`: 5 points can be gained.
    pub const ON_REQUEST: Self = Self(50);
    /// For `balance="auto"` and the hint in the status: 10 points.
    pub const UNASKED: Self = Self(100);

    /// Whether that much can be gained between two loads.
    pub(crate) fn is_between(self, from: u64, to: u64) -> bool {
        from.saturating_sub(to) > 2 * self.0
    }
}

impl Input {
    /// The load of a host with so much more.
    pub(crate) fn load_with(&self, node: NodeId, more: Option<Size>) -> u64 {
        let host = self.host(node);
        Host { load: host.load.beside(more), ..host }.in_use(Size::default())
    }

    /// The hosts of known size that take VMs, with their loads.
    pub(crate) fn loads(&self) -> impl Iterator<Item = (NodeId, u64)> {
        let open = self.hosts.iter().filter(|(_, host)| host.unavailable.is_none() && host.memory_mib.is_some());
        open.map(|(id, _)| (*id, self.load_with(*id, None)))
    }

    /// The gain if VMs of this size move, if that is worth it. They must not be counted in the input.
    pub(crate) fn gain(&self, size: Size, (from, to): (NodeId, NodeId), threshold: Threshold) -> Option<u64> {
        let before = self.load_with(from, Some(size));
        let (source, target) = (self.load_with(from, None), self.load_with(to, Some(size)));
        let gain = before.saturating_sub(source.max(target));
        // Small VMs gain little each, and much together. A large one that only swaps both loads gains nothing.
        let is_worth_it = gain >= threshold.0 || gain > 0 && target <= source;
        (is_worth_it && threshold.is_between(before, self.load_with(to, None))).then_some(gain)
    }
}
