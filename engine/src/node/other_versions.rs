//! Versions of Belay that share no protocol with this build: the first release on another host, and a newer version that wrote
//! this host's store.
//!
//! A daemon of the first release reads no message of this build, so it never ends a round with it, and does nothing. To this
//! build it looks like a daemon that hangs, whose host would be fenced. So this build waits too.

use super::Node;
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::{NodeId, Protocol};

impl Node {
    /// Sets that only a newer version can read this host's store. The node answers each round, so that the host is not fenced,
    /// but follows no protocol, so that it neither votes nor acts.
    #[must_use]
    pub fn having_a_newer_store(mut self, message: String) -> Self {
        self.identity.software.oldest = Protocol(u16::MAX);
        self.newer_store = Some(message);
        self
    }

    /// The living hosts that still have the first release, whether their daemons run or not.
    pub(super) fn hosts_to_upgrade(&self) -> impl Iterator<Item = NodeId> {
        let silent = self.sync.round().into_iter().flat_map(|round| {
            round.hosts.iter().filter(|id| !round.hellos.contains_key(id) && !round.cannot_follow.contains_key(id))
        });
        silent.copied().filter(|id| *id != self.identity.node && self.state.awaits_upgrade_of(*id))
    }

    pub(super) fn upgrade_alarm(&self) -> Option<Alarm> {
        let names: Vec<String> = self.hosts_to_upgrade().map(|id| self.state.node_name(id)).collect();
        (!names.is_empty() && !self.quorate).then(|| {
            AlarmKind::HostHasFirstRelease.alarm(format!(
                "this version cannot work with the first release of Belay: install this version and start belayd on {}. \
                 Until then VMs keep running, and nothing is started or fenced",
                names.join(", ")
            )).on(names)
        })
    }
}
