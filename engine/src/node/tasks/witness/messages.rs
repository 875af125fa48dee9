//! Carries the requests and answers of hand-overs between the state, this host's heartbeat and those of the others.

use super::tracks::Tracks;
use super::{is_member, order, send};
use crate::node::{HEARTBEAT_MS, Now, Replica, Step};
use belay_proto::NodeId;
use belay_proto::witness::Report;
use belay_proto::witness::hand_over::{Answer, Message, REQUESTS_MAX, Request};
use belay_proto::witness::service::Order;
use std::collections::BTreeMap;

/// A request is obeyed only if it was written within this many token timeouts. The last heartbeat of a member that has
/// died stays on the witness, and nobody may be left to start the services.
const CURRENT_FOR_TOKENS: u64 = 4;

#[derive(Debug, Default)]
pub(super) struct Messages {
    /// What the service was last told to say on this connection.
    said: Message,
    /// The answer of each host that this member has last reported, and when.
    reported: BTreeMap<NodeId, (Answer, u64)>,
}

impl Messages {
    pub(super) fn reconnect(&mut self) {
        self.said = Message::default();
    }

    /// A member that loses quorum withdraws its requests, so no host hands over when all hosts lose each other.
    pub(super) fn say(&mut self, replica: &Replica, step: &mut Step, answer: Option<Answer>) {
        let mut message = Message { answer, ..Message::default() };
        if is_member(replica) && replica.term_is_committed() {
            let committed = replica.state().hand_over_requests().filter(|(_, it)| replica.is_committed(it.index));
            message.requests.extend(committed.take(REQUESTS_MAX));
        }
        if message != self.said {
            self.said = message.clone();
            order(step, Order::Say(message));
        }
    }

    pub(super) fn report_answers(&mut self, replica: &Replica, step: &mut Step, tracks: &Tracks) {
        self.reported.retain(|_, (_, at)| step.now.ms_since(*at) < HEARTBEAT_MS);
        if replica.state().victims().all(|(_, victim)| victim.hand_over.is_none()) {
            return;
        }
        for said in tracks.messages() {
            let host = said.host;
            let Some(answer) = said.message.answer.filter(|it| replica.state().awaits_answer(host, *it)) else {
                continue;
            };
            if self.reported.get(&host).is_none_or(|(sent, _)| sent.progress < answer.progress) {
                self.reported.insert(host, (answer, step.now.mono_ms));
                send(replica, step, Report::Answered { host, answer });
            }
        }
    }
}

pub(super) fn request_to_this_host(replica: &Replica, tracks: &Tracks, now: Now) -> Option<Request> {
    let limit_ms = CURRENT_FOR_TOKENS * u64::from(replica.state().config()?.totem.token_ms);
    let current = tracks.messages().filter(|said| now.ms_since(said.wrote_after_ms) <= limit_ms);
    current.filter_map(|said| said.message.requests.get(&replica.me()).copied()).max_by_key(|request| request.term)
}
