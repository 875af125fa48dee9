//! Filters out a false quorum that corosync can report briefly when a quorum device is used.
//!
//! A host announces to the ring that the quorum device has begun to vote for it. If the network is partitioned at that
//! moment, corosync delivers the announcement in the next ring, where it overrides the device's refusal. Both sides are
//! then quorate until the device is polled again, which is a split brain.
//!
//! The false quorum has a recognisable pattern: the same ring is first reported without quorum, and then with it. In
//! that case this host waits until a false vote would have been corrected. The side that the device really chose is
//! quorate from the start of its ring, so its failover is not delayed.

use crate::node::{Now, Replica, Step};
use belay_config::corosync::quorum_device;
use belay_proto::history::Severity;
use belay_proto::ring::RingId;

/// How long a suspect quorum must wait. Corosync corrects a false vote at the next poll of the device, after 5 s, and
/// without a poll it drops the vote after 10 s.
const FALSE_VOTE_MS: u64 = 11_000;

#[derive(Debug, Default)]
pub(crate) struct FalseQuorum {
    /// The last ring without quorum, and when corosync first said so.
    denied: Option<(RingId, u64)>,
    /// Corosync now reports that ring as quorate, but this host does not rely on it yet.
    doubted: bool,
}

impl FalseQuorum {
    /// Handles a quorum report from corosync. Returns whether to pass it on to the replica now.
    pub(crate) fn trusts(&mut self, replica: &Replica, step: &mut Step, ring: RingId, quorate: bool) -> bool {
        if !quorate && self.denied.is_none_or(|(denied, _)| denied != ring) {
            self.denied = Some((ring, step.now.mono_ms));
        }
        let doubted = quorate && replica.quorum_denied(ring) && may_have_device(replica);
        if doubted && !self.doubted {
            let text = "corosync reports quorum for a membership that had none; this may be a stale vote of the quorum \
                        device, so belayd waits a few seconds before it relies on the quorum";
            step.log(Severity::Notice, text);
        }
        self.doubted = doubted;
        !doubted
    }

    /// Returns the ring if its suspect quorum has outlasted any false one, and can now be passed on to the replica.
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
    // A stale vote of the witness does no harm, because a half opens no term without a claim.
    if replica.state().has_tie_breaker() {
        return false;
    }
    // A hand-written file that differs from `cluster.conf` may have a device of its own.
    let differences = replica.state().corosync_file(replica.me()).and_then(|file| file.by_hand.as_ref());
    replica.config_or_file().is_some_and(|config| quorum_device(config).is_some())
        || differences.is_some_and(|found| !found.is_empty())
}
