//! Whether executors may begin a start, a migration or a fencing. They ask right before they do.

use super::now;
use belay_engine::node::HUNG_AFTER_MS;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// What the main loop shares with the executors.
#[derive(Debug, Default)]
pub(super) struct MayAct {
    quorate: AtomicBool,
    /// When the last complete step of the node began. After a hang, an executor may run before the node has noticed it.
    stepped_ms: AtomicU64,
}

impl MayAct {
    pub(super) fn set_quorate(&self, quorate: bool) {
        self.quorate.store(quorate, Ordering::SeqCst);
    }

    pub(super) fn is_quorate(&self) -> bool {
        self.quorate.load(Ordering::SeqCst)
    }

    /// The actions of the step that began at this time are carried out.
    pub(super) fn stepped(&self, mono_ms: u64) {
        self.stepped_ms.store(mono_ms, Ordering::SeqCst);
    }

    pub(super) fn now(&self) -> bool {
        self.at(now().mono_ms)
    }

    fn at(&self, mono_ms: u64) -> bool {
        // In this order: the step that notices a hang takes the permission away before it counts as complete.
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
