//! A host that has lost its state, because its store was damaged.
//!
//! This host confirmed entries, and maybe only one other member has them too. If this host helped to make a view quorate
//! before it knows them again, a view without that other member could decide against them. So it only listens, until
//! enough other members have made a view quorate. If all hosts of the configuration are present, no other host can know
//! more, and this one helps at once.

use super::Node;
use crate::mutant::{self, Mutant};
use belay_config::Validated;
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::history::Severity;

impl Node {
    /// Sets that this host has lost its state.
    #[must_use]
    pub fn having_lost_its_state(mut self) -> Self {
        self.lost_state = true;
        self
    }

    /// Whether this host may help to make the present view quorate.
    pub(super) fn may_vote(&self) -> bool {
        if self.hosts_to_upgrade().next().is_some() {
            return false;
        }
        if !self.lost_state || mutant::is(Mutant::LostStateVotes) {
            return true;
        }
        self.newest_config().is_some_and(|config| config.nodes.keys().all(|id| self.sync.members().contains(id)))
    }

    /// The state may come from a member that has missed a lot. The administrator may have removed a host that will not
    /// return from the file.
    fn newest_config(&self) -> Option<&Validated> {
        self.state.config().into_iter().chain(&self.file.config).max_by_key(|config| config.version)
    }

    /// A view is quorate, so its state is the cluster's.
    pub(super) fn found_state(&mut self) {
        if std::mem::take(&mut self.lost_state) && self.state.config().is_none() {
            let text = "no host has the cluster's state any more, so it begins again with cluster.conf";
            self.log(Severity::Critical, text);
        }
    }

    pub(super) fn lost_state_alarm(&self) -> Option<Alarm> {
        if !self.lost_state {
            return None;
        }
        let present = self.sync.members();
        let absent = self.newest_config().into_iter().flat_map(|config| config.nodes.values());
        let absent: Vec<&str> =
            absent.filter(|node| !present.contains(&node.id)).map(|node| node.name.as_str()).collect();
        Some(self.own_alarm(AlarmKind::HostLostState, format!(
            "this host lost its copy of the cluster's state, and does not vote until it has learned it from a majority \
             of other hosts, or from all of them; absent: {}. Start them, or remove those that will not return from \
             cluster.conf, increase its config_version, and restart belayd",
            if absent.is_empty() { "none".to_owned() } else { absent.join(", ") }
        )))
    }
}
