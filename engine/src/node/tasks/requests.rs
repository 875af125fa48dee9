//! Client requests on this host: queues them, proposes them, and replies when the answer is committed.
//!
//! After the loss of a host, the remaining members need a moment to open the next term. A request that arrives then is
//! queued briefly instead of being refused, because it would succeed right afterwards. It is not proposed while it
//! waits, so a request that was refused for lack of quorum cannot take effect later.
//!
//! The queue also provides backpressure. The state keeps only a limited number of answers, so a burst of thousands of
//! requests would evict the first answers before they are committed, and their clients would be told to repeat requests
//! that had been carried out. A host therefore limits how many of its requests are in flight.

use crate::mutant::{self, Mutant};
use crate::node::{Action, Replica, Step, too_large};
use belay_proto::control::Verdict;
use belay_proto::entry::{ClusterRequest, EntryPayload, Request};
use belay_proto::{Code, NodeId, RequestId};
use std::collections::{BTreeSet, VecDeque};

/// How long a request waits for the next term before it is refused.
const QUORUM_WITHIN_MS: u64 = 3000;

/// How many requests of one host may be proposed and not committed.
const UNDER_WAY_MAX: usize = 128;

/// The answer to a request that members with an older build of Belay could not read.
const UNREADABLE: &str = "Belay is older on some hosts, and cannot read this: upgrade it there first";

const NO_QUORUM: &str = "this host is not in a quorate view";

/// A request, as a client has sent it.
#[derive(Debug)]
pub(crate) struct ClientRequest {
    pub(crate) id: RequestId,
    pub(crate) by: String,
    pub(crate) request: Request,
}

#[derive(Debug, Default)]
pub(crate) struct Requests {
    /// The requests that are not proposed yet, oldest first, each with the time at which it is refused if there is no
    /// quorum.
    queue: VecDeque<(ClientRequest, u64)>,
    /// The requests whose clients are waiting for a committed answer.
    unanswered: BTreeSet<RequestId>,
}

impl Requests {
    /// Takes a client's request. Returns the entry to propose, unless the request is queued, refused or already known.
    pub(crate) fn receive(
        &mut self,
        replica: &Replica,
        step: &mut Step,
        request: ClientRequest,
        leaving: bool,
    ) -> Option<EntryPayload> {
        let is_next = self.queue.is_empty() && self.is_below_limit(replica);
        if is_next || leaving || replica.state().knows_request(&request.id) {
            return self.admit(replica, step, request, leaving);
        }
        self.enqueue(step, request);
        None
    }

    /// Returns the next queued request that may be proposed. Without quorum, refuses those that have waited too long.
    pub(crate) fn next_proposal(&mut self, replica: &Replica, step: &mut Step, leaving: bool) -> Option<EntryPayload> {
        while self.due_ms(replica).is_some_and(|due| due <= step.now.mono_ms) {
            let (ClientRequest { id, .. }, _) = self.queue.pop_front()?;
            // The client may also have sent it through another member, whose state this host has installed since. Then
            // the client must get the cluster's answer, not a refusal.
            if replica.state().knows_request(&id) {
                self.unanswered.insert(id);
            } else {
                refuse(step, id, Code::Quorum, NO_QUORUM);
            }
        }
        while replica.term_is_open() && !self.queue.is_empty() && self.is_below_limit(replica) {
            let (request, _) = self.queue.pop_front()?;
            if let Some(what) = self.admit(replica, step, request, leaving) {
                return Some(what);
            }
        }
        None
    }

    /// When the next request is refused for lack of quorum. All wait for the same time, so this is the oldest one.
    pub(super) fn due_ms(&self, replica: &Replica) -> Option<u64> {
        if replica.term_is_open() { None } else { self.queue.front().map(|(_, refused_at_ms)| *refused_at_ms) }
    }

    /// Whether a request to fence this host is waiting for a term.
    pub(crate) fn awaits_fencing_of(&self, host: NodeId) -> bool {
        self.queue.iter().any(|(asked, _)| asked.request == ClusterRequest::Fence { node: host }.into())
    }

    fn is_below_limit(&self, replica: &Replica) -> bool {
        self.unanswered.len() < UNDER_WAY_MAX || replica.proposals().requests_under_way() < UNDER_WAY_MAX
    }

    fn enqueue(&mut self, step: &Step, request: ClientRequest) {
        // A client may send its request again over a new connection. One answer is for both.
        if !self.queue.iter().any(|(waiting, _)| waiting.id == request.id) {
            self.queue.push_back((request, step.now.mono_ms.saturating_add(QUORUM_WITHIN_MS)));
        }
    }

    fn admit(
        &mut self,
        replica: &Replica,
        step: &mut Step,
        asked: ClientRequest,
        leaving: bool,
    ) -> Option<EntryPayload> {
        if replica.state().knows_request(&asked.id) && mutant::is(Mutant::RepeatedRequestIsRefused) {
            refuse(step, asked.id, Code::Again, "it is known already");
            return None;
        }
        if replica.state().knows_request(&asked.id) && !mutant::is(Mutant::RepeatedRequestRunsAgain) {
            self.unanswered.insert(asked.id);
            return None;
        }
        if let Some((code, reason)) = refusal(replica, &asked.request, leaving) {
            refuse(step, asked.id, code, reason);
            return None;
        }
        if !replica.term_is_open() {
            self.enqueue(step, asked);
            return None;
        }
        let ClientRequest { id, by, mut request } = asked;
        if let Some(service) = request.service_mut() {
            *service = replica.state().resolve_name(service);
        }
        self.unanswered.insert(id.clone());
        Some(EntryPayload::Request { id, by, request })
    }

    /// Replies to the clients whose answers are committed.
    pub(crate) fn answer(&mut self, replica: &Replica, step: &mut Step) {
        if self.unanswered.is_empty() {
            return;
        }
        self.unanswered.retain(|id| match replica.state().answer_to(id) {
            Some((verdict, at)) if replica.is_committed(at) || mutant::is(Mutant::AnswerBeforeMajority) => {
                step.push(Action::Reply { id: id.clone(), verdict: verdict.clone() });
                false
            }
            _ => true,
        });
        self.answer_forgotten(replica, step);
    }

    /// Tells clients to repeat requests that are neither in the state nor still to be delivered.
    ///
    /// That happens when a request was applied in a history that lost a round. Its client would otherwise wait for
    /// ever.
    fn answer_forgotten(&mut self, replica: &Replica, step: &mut Step) {
        if !replica.term_is_open() {
            return;
        }
        let unknown: Vec<&RequestId> = self.unanswered.iter().filter(|id| !replica.state().knows_request(id)).collect();
        if unknown.is_empty() {
            return;
        }
        // Collect the ids first, because thousands of requests may wait, and this runs after every step.
        let proposed = replica.proposals().undelivered().filter_map(|what| match what {
            EntryPayload::Request { id, .. } => Some(id),
            _ => None,
        });
        let on_its_way: BTreeSet<&RequestId> = proposed.collect();
        let forgotten: Vec<RequestId> = unknown.into_iter().filter(|id| !on_its_way.contains(*id)).cloned().collect();
        for id in forgotten {
            self.unanswered.remove(&id);
            let reason = "the cluster lost it when two separated sides met again; repeat it if it still applies";
            refuse(step, id, Code::Again, reason);
        }
    }
}

/// The reason to refuse a request at once, instead of proposing or queueing it.
fn refusal(replica: &Replica, request: &Request, leaving: bool) -> Option<(Code, String)> {
    if let Some(reason) = too_large(request) {
        return Some((Code::Invalid, reason));
    }
    if !replica.term_is_open() {
        return leaving.then(|| (Code::Quorum, NO_QUORUM.to_owned()));
    }
    if let Some(reason) = replica.cannot_store() {
        return Some((Code::Failure, format!("this host cannot write its store, so it takes no requests: {reason}")));
    }
    if leaving {
        return Some((Code::Again, "this host is leaving; ask another one".to_owned()));
    }
    (!replica.state().protocol().carries(request)).then(|| (Code::Invalid, UNREADABLE.to_owned()))
}

/// Replies with a refusal.
fn refuse(step: &mut Step, id: RequestId, code: Code, reason: impl Into<String>) {
    step.push(Action::Reply { id, verdict: Verdict { code, reason: reason.into(), owner: None } });
}
