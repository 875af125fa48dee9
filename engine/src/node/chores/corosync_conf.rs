//! This host's `corosync.conf` follows the configuration in force.

use crate::node::{Action, History, Replica, Step};
use belay_proto::{Index, Protocol};

#[derive(Debug, Default)]
pub(crate) struct CorosyncConf {
    /// For what this host last got its work.
    done: Option<(History, Index, Protocol)>,
}

impl CorosyncConf {
    /// Hands out the work for corosync once the entries that led to it are committed.
    pub(crate) fn maintain(&mut self, replica: &Replica, step: &mut Step) {
        let changed = replica.state().corosync_changed();
        let at = Some((replica.history(), changed, replica.state().protocol()));
        if !replica.quorate() || !replica.is_committed(changed) || self.done == at {
            return;
        }
        self.done = at;
        let work = replica.state().corosync_work(replica.me());
        step.push(Action::MaintainCorosync(work));
    }
}
