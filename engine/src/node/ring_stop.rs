//! An orderly stop of corosync on this host, while the daemon and its VMs keep running.
//!
//! Corosync waits until the daemon agrees. The daemon first announces its absence, and agrees when a majority has the
//! announcement on disk. Otherwise the other members would take the stop for the loss of the host and fence it. When
//! corosync is restarted on all hosts at once, the last ones have no quorum for their announcements until the first are
//! back. The daemon also says when corosync runs again.

use super::{Action, Node, Now};
use crate::state::membership::record::Standing;
use belay_proto::entry::{Departure, What};
use belay_proto::{Index, Term};

/// How long corosync waits for a daemon without quorum. Corosync itself waits for 5 s.
const AGREE_WITHIN_MS: u64 = 3000;

/// How long corosync may take to stop after the daemon has agreed. It waits 5 s for programs that do not answer.
const STOPS_WITHIN_MS: u64 = 6000;

/// A stop of corosync. It ends with the ring.
#[derive(Clone, Copy, Debug)]
pub(super) struct RingStop {
    since_ms: u64,
    /// The announcement may be lost with its term, and is repeated in the next one.
    proposed_in: Option<Term>,
    announced: Option<(Term, Index)>,
    /// When the daemon agreed.
    agreed_ms: Option<u64>,
}

impl Node {
    pub(super) fn ring_stops(&mut self, now: Now) {
        self.ring_stop = Some(RingStop { since_ms: now.mono_ms, proposed_in: None, announced: None, agreed_ms: None });
    }

    /// The ring delivered one of this host's proposals.
    pub(super) fn note_announcement(&mut self, what: &What) {
        let is_announcement = *what == (What::Leave { how: Departure::RingStops });
        if let Some(stop) = self.ring_stop.as_mut().filter(|_| is_announcement) {
            stop.announced = Some((self.state.term(), self.state.index()));
        }
    }

    /// Announces that corosync stops, and lets it stop when the other members know of it, or cannot learn of it in time.
    pub(super) fn release_ring(&mut self, now: Now) {
        let Some(stop) = &mut self.ring_stop else { return };
        if let Some(agreed) = stop.agreed_ms {
            self.ring_stop = self.ring_stop.filter(|_| now.mono_ms.saturating_sub(agreed) <= STOPS_WITHIN_MS);
            return;
        }
        let term = self.state.term();
        let committed = self.commit.committed;
        let known = self.quorate && stop.announced.is_some_and(|(of, index)| of == term && index <= committed);
        // A daemon that leaves has announced its absence already.
        let over = self.leaving.is_some() || now.mono_ms.saturating_sub(stop.since_ms) > AGREE_WITHIN_MS;
        if known || over {
            stop.agreed_ms = Some(now.mono_ms);
            self.actions.push(Action::ReleaseRing);
        } else if self.quorate && stop.proposed_in != Some(term) {
            stop.proposed_in = Some(term);
            self.send(now, What::Leave { how: Departure::RingStops });
        }
    }

    /// Corosync runs, although this member has announced its stop. Until the others know, they give it no services.
    pub(super) fn propose_that_ring_runs(&mut self, now: Now) {
        let announced = Standing::Leaving { how: Departure::RingStops };
        let record = self.state.node(self.identity.node);
        if self.quorate && self.ring_stop.is_none() && record.is_some_and(|record| record.standing == announced) {
            self.send(now, What::RingRuns);
        }
    }
}
