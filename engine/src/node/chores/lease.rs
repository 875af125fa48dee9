//! When this host may feed its watchdog: while a majority counts on it.
//!
//! ```text
//!   this host:  alive at 10.0 ─┐                      ┌─► a majority has heard 10.0: feed until 10.0 + 1.5 s
//!   each member:               └─► heard 10.0 ────────┘
//! ```
//!
//! Each member says regularly that it is alive, and repeats the last such sign from every host that it has in its view.
//! A majority that goes on without this host contains one of the members that have repeated the sign. That member stopped
//! to repeat signs when it applied the loss, so the decision is younger than the sign. This needs no knowledge about the
//! ring: a message that comes out of a buffer after seconds carries an old time and proves nothing.
//!
//! A member repeats a sign only if a majority has the return of that host on disk. Otherwise the return could still be
//! lost, and an attempt to fence the host would go on.
//!
//! A host arms its watchdog only with such a proof. If the hosts are too slow for one, after a power failure for example, their
//! watchdogs would reset all of them, again and again.

use crate::mutant::{self, Mutant};
use crate::node::{Action, Now, Replica, Step};
use crate::state::fencing::watchdog::FED_WITHIN;
use belay_proto::ring::{LifeSign, RingMessage};
use belay_proto::{Index, NodeId};
use std::collections::BTreeMap;

/// How often members say that they are alive, while one of them uses its watchdog.
const SIGN_MS: u64 = 500;

/// What this host knows about signs of life.
#[derive(Debug, Default)]
pub(crate) struct Lease {
    due_ms: u64,
    /// The last sign from each member.
    heard: BTreeMap<NodeId, LifeSign>,
    /// The newest sign of this host that each member has repeated.
    repeated: BTreeMap<NodeId, u64>,
    /// The newest sign of this host that a majority has repeated.
    proven_ms: u64,
    /// The last question about the watchdog that this host has passed on.
    passed_on: Option<Index>,
}

impl Lease {
    /// Whether this host may feed its watchdog now.
    fn is_proven(&self, now: Now) -> bool {
        self.proven_ms > now.mono_ms.saturating_sub(FED_WITHIN.0)
    }

    /// Passes on that the watchdog is to be armed or disarmed, once a majority has that on disk. The question to arm it is
    /// repeated until the state has the answer, and waits until this host may feed it.
    pub(crate) fn guide_watchdog(&mut self, replica: &Replica, step: &mut Step) {
        let Some(record) = replica.own_record() else { return };
        let (asked, wanted, armed) = (record.watchdog.asked, record.watchdog.wanted, record.watchdog.timeout.is_some());
        let known = replica.is_committed(asked);
        let again = wanted && !armed && step.now.mono_ms >= self.due_ms;
        let early = wanted && !self.is_proven(step.now);
        if asked == Index(0) || !known || early || self.passed_on == Some(asked) && !again {
            return;
        }
        self.passed_on = Some(asked);
        if let Some(resets_within) = record.watchdog.timeout {
            return step.push(Action::KeepWatchdog { asked, resets_within });
        }
        step.push(match replica.state().config() {
            Some(config) if wanted => Action::ArmWatchdog { asked, timeout: config.fence_daemon.watchdog_timeout },
            _ => Action::DisarmWatchdog,
        });
    }

    pub(super) fn due_ms(&self, replica: &Replica) -> Option<u64> {
        gives_signs(replica).then_some(self.due_ms)
    }

    /// Says that this host is alive, if any member needs that, or if it waits for a sign of its own.
    pub(crate) fn give_sign(&mut self, replica: &Replica, step: &mut Step, is_awaited: bool) {
        if step.now.mono_ms < self.due_ms {
            return;
        }
        self.due_ms = step.now.mono_ms + SIGN_MS;
        if !is_awaited && !gives_signs(replica) {
            return;
        }
        let committed = replica.committed();
        let counted_on = |(node, sign): &(&NodeId, &LifeSign)| {
            replica.state().node(**node).is_some_and(|record| {
                let known = record.last_event.is_some_and(|event| event.index <= committed);
                (record.in_view() || replica.state().spares_watchdog_of(**node))
                    && record.boot.as_ref() == Some(&sign.boot)
                    && known
            })
        };
        let heard = self.heard.iter().filter(counted_on).map(|(node, sign)| (*node, sign.clone())).collect();
        let sign = LifeSign { boot: replica.identity().boot.clone(), at_ms: step.now.mono_ms };
        step.broadcast(RingMessage::Alive { sign, heard });
    }

    /// A member is alive, and has heard these signs.
    pub(crate) fn sign_arrived(
        &mut self,
        replica: &Replica,
        step: &mut Step,
        from: NodeId,
        sign: LifeSign,
        heard: &BTreeMap<NodeId, LifeSign>,
    ) {
        self.heard.insert(from, sign);
        let me = replica.me();
        let mine = heard.get(&me).filter(|sign| sign.boot == replica.identity().boot && sign.at_ms <= step.now.mono_ms);
        if let Some(sign) = mine {
            let newest = self.repeated.entry(from).or_default();
            *newest = sign.at_ms.max(*newest);
        }
        // This host itself is never part of a majority that goes on without it.
        self.repeated.insert(me, step.now.mono_ms);
        let newer = self.repeated.iter().filter(|(_, at)| **at > self.proven_ms);
        let mut repeated: Vec<(u64, NodeId)> = newer.map(|(node, at)| (*at, *node)).collect();
        repeated.sort_unstable_by(|one, other| other.cmp(one));
        let nodes: Vec<NodeId> = repeated.iter().map(|(_, node)| *node).collect();
        let deciding = replica.deciding();
        // Without a state, this host cannot know that it is a majority alone.
        let least = if deciding.is_empty() { 2 } else { 1 };
        let majority = (least..=nodes.len()).find(|count| replica.enough(&deciding, &nodes[..*count]));
        let proven = majority.and_then(|count| repeated.get(count - 1)).map_or(0, |(at, _)| *at);
        let proven = if mutant::is(Mutant::FedWithoutProof) { step.now.mono_ms } else { proven };
        if proven > self.proven_ms {
            self.proven_ms = proven;
            step.push(Action::FeedWatchdog { until_ms: proven + FED_WITHIN.0 });
        }
    }
}

/// The state of a host that is left out may not show that its watchdog is armed.
fn gives_signs(replica: &Replica) -> bool {
    replica.is_left_out() || replica.uses_watchdogs()
}

/// Whether others may still rely on this host's watchdog.
pub(super) fn has_watchdog(replica: &Replica) -> bool {
    replica.own_record().is_some_and(|record| record.watchdog.wanted || !replica.is_committed(record.watchdog.asked))
}
