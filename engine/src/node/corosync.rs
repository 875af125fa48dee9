//! This host's dealings with corosync: its file, a quorum that may be false, a ring that stands still, and the end of a host
//! that was removed from the cluster.

use super::{Action, History, Node, Now};
use belay_config::corosync::quorum_device;
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::entry::Departure;
use belay_proto::history::Severity;
use belay_proto::ring::RingId;
use belay_proto::{Index, Protocol};

/// Corosync corrects a false vote of the quorum device at the next poll, after 5 s. Without a poll it drops the vote after 10 s.
const FALSE_VOTE_MS: u64 = 11_000;

/// What this host remembers about corosync.
#[derive(Debug, Default)]
pub(super) struct CorosyncDone {
    /// For what this host last got its work.
    work: Option<(History, Index, Protocol)>,
    /// The last ring without quorum, and when corosync first said so.
    denied: Option<(RingId, u64)>,
    /// Corosync calls that ring quorate now, and this host does not rely on it yet.
    doubted: bool,
}

impl Node {
    /// The age up to which a status is current. Each member sends a heartbeat every second.
    pub const FRESH_MS: u64 = 5000;

    /// Hands out the work for corosync once the entries that led to it are committed.
    pub(super) fn maintain_corosync(&mut self) {
        let changed = self.state.corosync_changed();
        let at = Some((self.commit.history, changed, self.state.protocol()));
        if !self.quorate || changed > self.commit.committed || self.corosync_done.work == at {
            return;
        }
        self.corosync_done.work = at;
        let work = self.state.corosync_work(self.identity.node);
        self.actions.push(Action::MaintainCorosync(work));
    }

    /// Corosync says whether a ring is quorate.
    ///
    /// A host tells the ring when the quorum device begins to vote. If the ring is broken by then, corosync delivers that
    /// message in the next ring, where it replaces the device's refusal: both halves are quorate until the next poll. The
    /// true winner is quorate from the start of its ring, so it does not wait.
    pub(super) fn quorum_reported(&mut self, now: Now, ring: RingId, quorate: bool) {
        let has_device =
            self.state.config().or(self.file.config.as_ref()).is_some_and(|config| quorum_device(config).is_some());
        // A hand-written file that differs from `cluster.conf` may have a device of its own.
        let differences = self.state.corosync_file(self.identity.node).and_then(|file| file.by_hand.as_ref());
        let has_device = has_device || differences.is_some_and(|found| !found.is_empty());
        let known = &mut self.corosync_done;
        let was_denied = known.denied.is_some_and(|(denied, _)| denied == ring);
        if !quorate && !was_denied {
            known.denied = Some((ring, now.mono_ms));
        }
        let doubted = quorate && has_device && self.ring_quorum == Some((ring, false));
        let was_doubted = std::mem::replace(&mut known.doubted, doubted);
        if !doubted {
            self.ring_quorum_says(now, ring, quorate);
        } else if !was_doubted {
            self.log(
                Severity::Notice,
                "corosync has quorum after it had none in the same ring: belayd waits whether that lasts",
            );
        }
    }

    /// Relies on a doubted quorum that has lasted longer than a false one can.
    pub(super) fn end_doubt(&mut self, now: Now) {
        let Some((ring, since)) = self.corosync_done.denied.filter(|_| self.corosync_done.doubted) else { return };
        if now.mono_ms.saturating_sub(since) >= FALSE_VOTE_MS && self.ring_quorum == Some((ring, false)) {
            self.corosync_done.doubted = false;
            self.ring_quorum_says(now, ring, true);
        }
    }

    /// Not even this host's own heartbeats come back, or corosync waits for the second of two hosts.
    pub(super) fn ring_alarm(&self, now: Now) -> Option<Alarm> {
        let round = self.sync.joined()?;
        let silent_ms = now.mono_ms.saturating_sub(self.last_ring_ms);
        if silent_ms > Self::FRESH_MS {
            return Some(self.own_alarm(
                AlarmKind::RingSilent,
                format!(
                    "corosync has delivered nothing for {} s: this status is that old, and no VM is recovered; \
                 see why with: belay doctor",
                    silent_ms / 1000
                ),
            ));
        }
        let config = self.state.config().or(self.file.config.as_ref())?;
        let other = &config.nodes.values().find(|node| !round.hosts.contains(&node.id))?.name;
        let waits = config.two_node && quorum_device(config).is_none() && self.ring_quorum == Some((round.ring, false));
        waits.then(|| {
            AlarmKind::SecondHostAwaited.alarm(format!(
                "after its start, corosync waits for {other}, so no VM starts: start that host. If it is off and stays off, run: \
                 corosync-cmapctl -s quorum.cancel_wait_for_all u8 1"
            )).on([other])
        })
    }

    /// A host that was removed from the configuration leaves the cluster, so that corosync on the others can forget it.
    pub(super) fn leave_if_removed(&mut self, now: Now) {
        let Some(config) = self.state.config().filter(|_| self.quorate && self.leaving.is_none()) else { return };
        // A host that has just been added may bring the configuration that names it. One that was removed needs the new
        // file: its daemon would join again with the old one.
        if self.file.version == config.version && !config.nodes.contains_key(&self.identity.node) {
            self.log(Severity::Warning, "this host was removed from the cluster: belayd ends here");
            self.leaving = Some((Departure::Keep, now.mono_ms));
        }
    }
}
