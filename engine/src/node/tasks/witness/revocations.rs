//! Keeps the revocations of leases in this member's heartbeat, and reports when one has stood for long enough
//! (`state/fencing/revocation.rs`).
//!
//! The service writes one heartbeat at a time, each with the last order that it has got. So if two acknowledged writes
//! have a revocation, and no order between them has withdrawn it, so have all writes between them. A record that is torn or
//! lands late renews no lease either (`renewals.rs`). A new connection begins without revocations, and the time then
//! counts anew.

use super::{is_member, order, send};
use crate::mutant::{self, Mutant};
use crate::node::{HEARTBEAT_MS, Replica, Step};
use belay_proto::witness::service::{Order, Revoked, Written};
use belay_proto::witness::{Report, Stood, WitnessId};
use belay_proto::{Index, NodeId, Span};
use std::collections::BTreeMap;

/// A member that has been without quorum for this long withdraws its revocations, because their hosts may have rejoined.
/// Every change of the membership causes a shorter interruption, which must not begin the wait again.
const KEPT_WITHOUT_QUORUM_MS: u64 = 10_000;

#[derive(Debug, Default)]
pub(super) struct Revocations {
    /// The revocations in the last order on this connection, by host, slot and the entry that decided them.
    standing: BTreeMap<(NodeId, u16, Index), Standing>,
    /// The number of that order. It follows the clock, so that it also exceeds those of an earlier daemon.
    last_order: u64,
    quorate_ms: u64,
}

#[derive(Debug, Default)]
struct Standing {
    first_order: u64,
    /// When each witness acknowledged the first write.
    since_ms: BTreeMap<WitnessId, u64>,
    reported_ms: Option<u64>,
}

impl Revocations {
    pub(super) fn reconnect(&mut self) {
        self.standing.clear();
    }

    pub(super) fn say(&mut self, replica: &Replica, step: &mut Step) {
        let mut wanted = Vec::new();
        if is_member(replica) && replica.term_is_committed() {
            self.quorate_ms = step.now.mono_ms;
            wanted.extend(replica.state().revoked_leases().filter(|(.., asked)| replica.is_committed(*asked)));
        } else if step.now.ms_since(self.quorate_ms) < KEPT_WITHOUT_QUORUM_MS {
            return;
        }
        if self.standing.keys().eq(&wanted) {
            return;
        }
        self.last_order = step.now.mono_ms.max(self.last_order + 1);
        let slots = wanted.iter().map(|(_, slot, _)| *slot).collect();
        order(step, Order::Revoke(Revoked { order: self.last_order, slots }));
        self.standing.retain(|revocation, _| wanted.contains(revocation));
        for revocation in wanted {
            self.standing.entry(revocation).or_insert(Standing { first_order: self.last_order, ..Standing::default() });
        }
    }

    pub(super) fn note(&mut self, replica: &Replica, step: &mut Step, written: Written) {
        let Written { witness, order, began_ms, ended_ms } = written;
        for (&(host, _, asked), standing) in self.standing.iter_mut().filter(|(_, it)| it.first_order <= order) {
            let first_ms =
                if mutant::is(Mutant::RevocationCountsFromItsOrder) { standing.first_order } else { ended_ms };
            let time = Span(began_ms.saturating_sub(*standing.since_ms.entry(witness).or_insert(first_ms)));
            let stood = Stood { host, asked, witness, time };
            if replica.state().completes_revocation(replica.me(), &stood)
                && standing.reported_ms.is_none_or(|at| step.now.ms_since(at) >= HEARTBEAT_MS)
            {
                standing.reported_ms = Some(step.now.mono_ms);
                send(replica, step, Report::Revoked(stood));
            }
        }
    }
}
