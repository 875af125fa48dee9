//! Keeps one host of a two-node cluster from going on alone if it has missed a request that the other one has accepted.
//!
//! With `two_node`, each host commits entries by itself while the other is away. So its heartbeat has the last term in which
//! an administrator has changed something. A host whose state is of an earlier term might start a VM that was disabled, and
//! waits for the other host, or until an administrator has that host fenced.
//!
//! This is only a veto. A host that cannot read the witness goes on, because a pair with `two_node` does not depend on it.

use crate::node::replica::Missed;
use crate::node::{Now, Replica};
use belay_proto::witness::WitnessId;
use belay_proto::witness::service::Scan;
use belay_proto::{FeatureGate, NodeId, Term};
use std::collections::BTreeMap;

/// How long a daemon that has just started waits for its first read.
const FIRST_READ_WITHIN_MS: u64 = 2000;

#[derive(Debug, Default)]
pub(super) struct MissedRequests {
    started_ms: Option<u64>,
    has_read: bool,
    /// What the last valid heartbeat of each host said.
    terms: BTreeMap<(WitnessId, NodeId), Option<Term>>,
}

impl MissedRequests {
    pub(super) fn note(&mut self, scan: &Scan) {
        self.has_read = true;
        for host in scan.beats.keys() {
            self.terms.insert((scan.witness, *host), scan.messages.get(host).and_then(|it| it.last_request));
        }
    }

    pub(super) fn note_failure(&mut self) {
        self.has_read = true;
    }

    pub(super) fn judge(&mut self, replica: &Replica, now: Now) -> Missed {
        let started_ms = *self.started_ms.get_or_insert(now.mono_ms);
        if !applies(replica) {
            return Missed::Nothing;
        }
        if !self.has_read && now.ms_since(started_ms) < FIRST_READ_WITHIN_MS {
            return Missed::Unknown;
        }
        let context = replica.state().overview().context;
        self.terms.retain(|(witness, host), _| {
            context.witness_list().any(|known| known.id == *witness) && context.host(*host).is_some()
        });
        let of_other = self.terms.iter().filter(|((_, host), _)| *host != replica.me());
        let newest = of_other.filter_map(|((_, host), term)| Some(((*term)?, *host))).max();
        newest
            .filter(|(term, _)| *term > replica.state().term())
            .map_or(Missed::Nothing, |(term, host)| Missed::Request(host, term))
    }
}

/// Whether this host is one of a pair with a witness, and is about to decide whether it may open a term.
pub(super) fn applies(replica: &Replica) -> bool {
    let context = replica.state().overview().context;
    !replica.term_is_open() && context.two_node() && context.has_witness() && context.has(FeatureGate::DefaultsAreSafe)
}
