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

use super::sync::Sync;
use super::{Action, Node, Now};
use crate::mutant::{self, Mutant};
use crate::state::fencing::watchdog::FED_WITHIN;
use belay_proto::ring::{LifeSign, RingMessage};
use belay_proto::{Index, NodeId};
use std::collections::BTreeMap;

/// How often members say that they are alive, while one of them uses its watchdog.
const SIGN_MS: u64 = 500;

/// What this host knows about signs of life.
#[derive(Debug, Default)]
pub(super) struct Lease {
    pub(super) due_ms: u64,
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
}

impl Node {
    /// Passes on that the watchdog is to be armed or disarmed, once a majority has that on disk. The question to arm it is
    /// repeated until the state has the answer, and waits until this host may feed it.
    pub(super) fn guide_watchdog(&mut self, now: Now) {
        let Some(record) = self.state.node(self.identity.node) else { return };
        let (asked, wanted, armed) = (record.watchdog.asked, record.watchdog.wanted, record.watchdog.timeout.is_some());
        let known = asked <= self.commit.committed;
        let again = wanted && !armed && now.mono_ms >= self.lease.due_ms;
        let early = wanted && !self.lease.is_proven(now);
        if asked == Index(0) || !known || early || self.lease.passed_on == Some(asked) && !again {
            return;
        }
        self.lease.passed_on = Some(asked);
        self.actions.push(match self.state.config().filter(|_| wanted) {
            Some(config) => Action::ArmWatchdog { asked, timeout: config.fence_daemon.watchdog_timeout },
            None => Action::DisarmWatchdog,
        });
    }

    /// Whether others may still rely on this host's watchdog.
    pub(super) fn has_watchdog(&self) -> bool {
        let record = self.state.node(self.identity.node);
        record.is_some_and(|record| record.watchdog.wanted || record.watchdog.asked > self.commit.committed)
    }

    /// The state of a host that is left out may not show that its watchdog is armed.
    pub(super) fn gives_signs(&mut self) -> bool {
        matches!(self.sync, Sync::LeftOut(_)) || self.uses_watchdogs()
    }

    /// Says that this host is alive, if any member needs that.
    pub(super) fn give_sign(&mut self, now: Now) {
        if now.mono_ms < self.lease.due_ms {
            return;
        }
        self.lease.due_ms = now.mono_ms + SIGN_MS;
        if !self.gives_signs() {
            return;
        }
        let committed = self.commit.committed;
        let counted_on = |(node, sign): &(&NodeId, &LifeSign)| {
            self.state.node(**node).is_some_and(|record| {
                let known = record.last_event.is_some_and(|event| event.index <= committed);
                (record.in_view() || self.state.spares_watchdog_of(**node))
                    && record.boot.as_ref() == Some(&sign.boot)
                    && known
            })
        };
        let heard = self.lease.heard.iter().filter(counted_on).map(|(node, sign)| (*node, sign.clone())).collect();
        let sign = LifeSign { boot: self.identity.boot.clone(), at_ms: now.mono_ms };
        self.actions.push(Action::Propose(RingMessage::Alive { sign, heard }));
    }

    /// A member is alive, and has heard these signs.
    pub(super) fn sign_arrived(&mut self, now: Now, from: NodeId, sign: LifeSign, heard: &BTreeMap<NodeId, LifeSign>) {
        self.lease.heard.insert(from, sign);
        let me = self.identity.node;
        let mine = heard.get(&me).filter(|sign| sign.boot == self.identity.boot && sign.at_ms <= now.mono_ms);
        if let Some(sign) = mine {
            let newest = self.lease.repeated.entry(from).or_default();
            *newest = sign.at_ms.max(*newest);
        }
        // This host itself is never part of a majority that goes on without it.
        self.lease.repeated.insert(me, now.mono_ms);
        let newer = self.lease.repeated.iter().filter(|(_, at)| **at > self.lease.proven_ms);
        let mut repeated: Vec<(u64, NodeId)> = newer.map(|(node, at)| (*at, *node)).collect();
        repeated.sort_unstable_by(|one, other| other.cmp(one));
        let nodes: Vec<NodeId> = repeated.iter().map(|(_, node)| *node).collect();
        let deciding = self.deciding();
        // Without a state, this host cannot know that it is a majority alone.
        let least = if deciding.is_empty() { 2 } else { 1 };
        let majority = (least..=nodes.len()).find(|count| self.enough(&deciding, &nodes[..*count]));
        let proven = majority.and_then(|count| repeated.get(count - 1)).map_or(0, |(at, _)| *at);
        let proven = if mutant::is(Mutant::FedWithoutProof) { now.mono_ms } else { proven };
        if proven > self.lease.proven_ms {
            self.lease.proven_ms = proven;
            self.actions.push(Action::FeedWatchdog { until_ms: proven + FED_WITHIN.0 });
        }
    }
}
