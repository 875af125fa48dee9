//! The permission that executors check right before they start, migrate or fence.
//!
//! It needs quorum and a main loop that is not stalled. After the whole process was frozen, an executor may run before
//! the node has noticed the gap, and would otherwise act on a stale work list.

use super::clock::now;
use belay_engine::node::HUNG_AFTER_MS;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The state that the main loop shares with the executors.
#[derive(Debug, Default)]
pub(super) struct MayAct {
    quorate: AtomicBool,
    /// When the node's last completed step began, on the monotonic clock.
    stepped_ms: AtomicU64,
}

impl MayAct {
    pub(super) fn set_quorate(&self, quorate: bool) {
        self.quorate.store(quorate, Ordering::SeqCst);
    }

    pub(super) fn is_quorate(&self) -> bool {
        self.quorate.load(Ordering::SeqCst)
    }

    /// Records that all actions of the step that began at `mono_ms` have been carried out.
    pub(super) fn stepped(&self, mono_ms: u64) {
        self.stepped_ms.store(mono_ms, Ordering::SeqCst);
    }

    pub(super) fn is_allowed(&self) -> bool {
        self.at(now().mono_ms)
    }

    fn at(&self, mono_ms: u64) -> bool {
        // The order of the two loads matters. The step that detects a stall clears `quorate` before it updates
        // `stepped_ms`, so whoever sees the new time also sees that the permission was withdrawn.
        mono_ms.saturating_sub(self.stepped_ms.load(Ordering::SeqCst)) <= HUNG_AFTER_MS && self.is_quorate()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_permission_ends_by_itself_when_the_main_loop_hangs() {
        let may_act = MayAct::default();
        may_act.stepped(1000);
        assert!(!may_act.at(1000));
        may_act.set_quorate(true);
        assert!(may_act.at(1000 + HUNG_AFTER_MS));
        assert!(!may_act.at(1001 + HUNG_AFTER_MS));
    }
}
