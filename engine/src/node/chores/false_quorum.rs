//! A quorum that corosync may report falsely.
//!
//! A host tells the ring when the quorum device begins to vote. If the ring is broken by then, corosync delivers that
//! message in the next ring, where it replaces the device's refusal: both halves are quorate until the next poll. So a host waits
//! before it relies on a quorum that comes late. The true winner is quorate from the start of its ring, so it does not wait.

use crate::node::{Now, Replica, Step};
use belay_config::corosync::quorum_device;
use belay_proto::history::Severity;
use belay_proto::ring::RingId;

/// Corosync corrects a false vote of the quorum device at the next poll, after 5 s. Without a poll it drops the vote after 10 s.
const FALSE_VOTE_MS: u64 = 11_000;

#[derive(Debug, Default)]
pub(crate) struct FalseQuorum {
    /// The last ring without quorum, and when corosync first said so.
    denied: Option<(RingId, u64)>,
    /// Corosync calls that ring quorate now, and this host does not rely on it yet.
    doubted: bool,
}

impl FalseQuorum {
    /// Corosync says whether a ring is quorate. Returns whether this host relies on that at once.
    pub(crate) fn trusts(&mut self, replica: &Replica, step: &mut Step, ring: RingId, quorate: bool) -> bool {
        if !quorate && self.denied.is_none_or(|(denied, _)| denied != ring) {
            self.denied = Some((ring, step.now.mono_ms));
        }
        let doubted = quorate && replica.quorum_denied(ring) && may_have_device(replica);
        if doubted && !self.doubted {
            let text = "corosync has quorum after it had none in the same ring: belayd waits whether that lasts";
            step.log(Severity::Notice, text);
        }
        self.doubted = doubted;
        !doubted
    }

    /// Ends the doubt about a quorum that has lasted longer than a false one can, and returns its ring.
    pub(crate) fn has_lasted(&mut self, replica: &Replica, now: Now) -> Option<RingId> {
        let (ring, since) = self.denied?;
        if !self.doubted || now.ms_since(since) < FALSE_VOTE_MS || !replica.quorum_denied(ring) {
            return None;
        }
        self.doubted = false;
        Some(ring)
    }
}

fn may_have_device(replica: &Replica) -> bool {
    // A hand-written file that differs from `cluster.conf` may have a device of its own.
    let differences = replica.state().corosync_file(replica.me()).and_then(|file| file.by_hand.as_ref());
    replica.config_or_file().is_some_and(|config| quorum_device(config).is_some())
        || differences.is_some_and(|found| !found.is_empty())
}
