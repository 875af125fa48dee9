//! The work that a host has to do for its `corosync.conf`. `state/corosync.rs` describes the protocol.

use crate::state::State;
use crate::state::corosync::members;
use belay_config::corosync;
use belay_proto::NodeId;

/// What a host has to do for corosync.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CorosyncWork {
    /// The content that its `corosync.conf` should have. `None` until all members have reported their files.
    pub text: Option<String>,
    /// Whether to replace a file that was written by hand.
    pub replace: bool,
    /// If set, tell corosync on all hosts to reload the file, which must have this hash.
    pub read: Option<u64>,
    /// Stop corosync, because this host was removed from the cluster.
    pub stop: bool,
    /// If set, start the key rotation program on this host for this round.
    pub renew: Option<u64>,
}

impl State {
    /// What this host has to do.
    #[must_use]
    pub fn corosync_work(&self, me: NodeId) -> CorosyncWork {
        let (overview, files) = (self.overview(), self.corosync());
        let Some(config) = overview.context.cluster().filter(|config| config.nodes.contains_key(&me)) else {
            return CorosyncWork { stop: files.is_removed(me), ..CorosyncWork::default() };
        };
        let all_reported = members(overview).all(|id| self.corosync_file(id).is_some());
        let text = all_reported.then(|| corosync::write(config, files.should_encrypt(overview)));
        let first = members(overview).next() == Some(me);
        let replace = files.is_to_be_replaced(me);
        let read = match &text {
            Some(text) if first => files.hash_to_reload(overview, text),
            _ => None,
        };
        let renew = self.key_rotation().and_then(|last| last.round_to_start(self.corosync(), overview, me));
        CorosyncWork { text, replace, read, stop: false, renew }
    }
}
