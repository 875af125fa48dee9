//! Starts `belay-patch.service` while this host has an order of `belay patch`. The unit reads the order from the status.

use crate::node::replica::Replica;
use crate::node::step::{Action, Step};
use belay_proto::patch::PatchOrder;

/// The unit may have been about to end, or may have given up on a daemon that was down.
const START_AGAIN_MS: u64 = 5000;

#[derive(Debug, Default)]
pub(crate) struct Patch {
    /// The last order for which the unit was started, and when.
    started: Option<(PatchOrder, u64)>,
}

impl Patch {
    pub(crate) fn start_if_due(&mut self, replica: &Replica, step: &mut Step) {
        if let Some(order) = order(replica)
            && self.started.is_none_or(|(last, at)| last != order || step.now.ms_since(at) >= START_AGAIN_MS)
        {
            self.started = Some((order, step.now.mono_ms));
            step.push(Action::Patch);
        }
    }
}

/// Without quorum, the state may be from before this host's reboot.
pub(crate) fn order(replica: &Replica) -> Option<PatchOrder> {
    let order = replica.state().patch_order(replica.me())?;
    (replica.quorate() && replica.is_committed(order.number)).then_some(order)
}
