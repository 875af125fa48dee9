//! Requests that wait for quorum, or for their turn.
//!
//! After the loss of a host, the remaining members need a moment to become quorate again. A request that arrives in this
//! moment waits, because the same request would succeed right afterwards. Nothing is proposed while it waits, so a
//! refused request has no effect later.
//!
//! The state keeps a limited number of answers. Of thousands of requests at once, it would drop the first answers before a majority
//! has them on disk, and their clients would be told to repeat what was carried out. So a host proposes only some at a time.

use super::{Node, Now};
use belay_proto::entry::Request;
use belay_proto::{Code, RequestId};

/// How long a request waits for the next quorate view before it is refused.
const QUORUM_WITHIN_MS: u64 = 3000;

/// How many requests of one host may be proposed and not committed.
const UNDER_WAY_MAX: usize = 128;

#[derive(Debug)]
pub(super) struct WaitingRequest {
    id: RequestId,
    by: String,
    request: Request,
    refused_at_ms: u64,
}

impl Node {
    /// When the first request is refused. All wait for the same time, so this is the oldest one.
    pub(super) fn refusal_due_ms(&self) -> Option<u64> {
        self.waiting.front().map(|waiting| waiting.refused_at_ms)
    }

    /// A client sends a request.
    pub(super) fn receive(&mut self, now: Now, id: RequestId, by: String, request: Request) {
        let is_next = self.waiting.is_empty() && self.has_turn();
        if is_next || self.leaving.is_some() || self.state.knows_request(&id) {
            self.submit(now, id, by, request);
        } else {
            self.wait_for_quorum(now, id, by, request);
        }
    }

    fn has_turn(&self) -> bool {
        self.waiters.len() < UNDER_WAY_MAX || self.proposals.requests_under_way() < UNDER_WAY_MAX
    }

    pub(super) fn wait_for_quorum(&mut self, now: Now, id: RequestId, by: String, request: Request) {
        if self.leaving.is_some() {
            return self.refuse_without_quorum(id);
        }
        // A client may send its request again over a new connection. One answer is for both.
        if !self.waiting.iter().any(|waiting| waiting.id == id) {
            let refused_at_ms = now.mono_ms.saturating_add(QUORUM_WITHIN_MS);
            self.waiting.push_back(WaitingRequest { id, by, request, refused_at_ms });
        }
    }

    /// Submits the waiting requests if there is quorum now, and refuses those that have waited too long.
    pub(super) fn review_waiting(&mut self, now: Now) {
        if self.quorate {
            while !self.waiting.is_empty()
                && self.has_turn()
                && let Some(WaitingRequest { id, by, request, .. }) = self.waiting.pop_front()
            {
                self.submit(now, id, by, request);
            }
            return;
        }
        while self.refusal_due_ms().is_some_and(|due| due <= now.mono_ms) {
            let Some(WaitingRequest { id, .. }) = self.waiting.pop_front() else { return };
            // Another member may have proposed it for the same client, and this host has taken over the state since. Then
            // the cluster's answer counts.
            if self.state.knows_request(&id) {
                self.waiters.insert(id);
            } else {
                self.refuse_without_quorum(id);
            }
        }
    }

    fn refuse_without_quorum(&mut self, id: RequestId) {
        self.refuse(id, Code::Quorum, "this host is not in a quorate view");
    }
}
