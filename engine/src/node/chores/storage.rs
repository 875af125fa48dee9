//! Storage hangs on this host, and other hosts can run its VMs.

use crate::node::{Action, Replica, Step};

/// Ends the daemon once the cluster's decision that this host gives up its VMs is committed.
pub(crate) fn give_up_if_told(replica: &Replica, step: &mut Step) {
    let decided = replica.own_record().and_then(|record| record.hanging_storage.gives_up());
    if replica.quorate() && decided.is_some_and(|decided| replica.is_committed(decided)) {
        step.push(Action::GiveUp);
    }
}
