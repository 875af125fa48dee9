//! The few numbers of the status that the daemon tells its service manager every few seconds.

use super::Node;
use crate::state::membership::record::NodeRecord;
use belay_proto::NodeId;
use belay_proto::control::Phase;

/// The status in one line. It takes no text about any service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The daemon's phase.
    pub phase: Phase,
    /// Whether the cluster is quorate.
    pub quorate: bool,
    /// The number of members.
    pub members: usize,
    /// How many of them are online.
    pub online: usize,
    /// The number of services that this host owns.
    pub services_here: usize,
}

impl Node {
    /// The same numbers as in [`Node::status`].
    #[must_use]
    pub fn summary(&self) -> Summary {
        let (membership, me) = (self.state.overview().membership, Some(self.identity.node));
        let online = |(id, record): &(NodeId, &NodeRecord)| {
            if self.quorate { record.in_view() } else { self.sync.members().contains(id) }
        };
        Summary {
            phase: self.phase(),
            quorate: self.quorate,
            members: membership.iter().count(),
            online: membership.iter().filter(online).count(),
            services_here: self.state.services().filter(|(_, record)| record.phase.owner() == me).count(),
        }
    }
}
