//! A request and its answer, kept for as long as the client may retry it.

use belay_proto::control::Verdict;
use belay_proto::entry::Request;
use belay_proto::{Index, NodeId, RequestId, Span, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How long an answered request is kept, counted from when it was made.
const KEPT: Span = Span::seconds(3600);
/// Answers from this many recent entries are kept regardless of their age.
///
/// When a whole cluster starts with a wrong clock, hours can appear to pass between a request and its retry, or between
/// an answer and its commit.
const KEPT_ENTRIES: u64 = 256;
/// Above this number of requests, the oldest answered ones are dropped early.
const KEPT_MAX: usize = 1000;

/// A request and, once it has one, its answer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct RequestRecord {
    /// The request.
    pub request: Request,
    /// The user who sent it.
    pub by: String,
    /// The host where the user typed the command.
    #[serde(default)]
    pub via: Option<NodeId>,
    /// When it was applied.
    pub asked: Timestamp,
    /// The answer.
    #[serde(serialize_with = "crate::state::wording::answer")]
    pub answer: Option<Verdict>,
    /// The entry that gave the answer.
    pub answered_at: Index,
}

/// Drops old answers. Requests without an answer are kept.
pub(crate) fn prune(requests: &mut BTreeMap<RequestId, RequestRecord>, now: Timestamp, index: Index) {
    requests.retain(|_, record| {
        let recent = record.answered_at.0.saturating_add(KEPT_ENTRIES) > index.0 || now.since(record.asked) < KEPT;
        record.answer.is_none() || recent
    });
    // Never drop a recent answer, even above the limit. After a burst of answers, a client may still be waiting to
    // receive the first of them.
    let told = |record: &RequestRecord| record.answer.is_some() && record.answered_at.0 + KEPT_ENTRIES <= index.0;
    while requests.len() > KEPT_MAX {
        // Order by when it was answered, not by when it was made: one request may outlast a thousand later ones.
        let oldest = requests.iter().filter(|(_, r)| told(r)).min_by_key(|(id, r)| (r.answered_at, (*id).clone()));
        let Some(id) = oldest.map(|(id, _)| id.clone()) else { return };
        requests.remove(&id);
    }
}

belay_proto::since! {
    struct RequestRecord { FIRST: request, by, via, asked, answer, answered_at; }
}

#[cfg(test)]
mod tests {
    use super::*;
    use belay_proto::{Code, ServiceRequest};

    fn answered(at: u64) -> RequestRecord {
        RequestRecord {
            request: ServiceRequest::Stop { service: "vm:a".parse().unwrap() }.into(),
            by: "root".into(),
            via: None,
            asked: Timestamp(0),
            answer: Some(Verdict { code: Code::Success, reason: String::new(), owner: None }),
            answered_at: Index(at),
        }
    }

    #[test]
    fn after_too_many_requests_at_once_the_newest_answers_are_kept() {
        let newest = 2000_u64;
        let id = |number: u64| format!("r{number}").parse::<RequestId>().unwrap();
        // The first request gets its answer last, as if it had waited for a stop.
        let mut requests: BTreeMap<_, _> = (1..newest).map(|number| (id(number), answered(number))).collect();
        requests.insert(id(0), answered(newest));
        prune(&mut requests, Timestamp(0), Index(newest));
        assert!(requests.contains_key(&id(0)), "a client still waits for it");
        assert_eq!(requests.len(), KEPT_MAX);
    }

    #[test]
    fn the_newest_answers_are_kept_even_if_their_requests_are_old() {
        let newest = 2000_u64;
        let id = |number: u64| format!("r{number}").parse::<RequestId>().unwrap();
        let asked = |number: u64| Timestamp(if number == 1500 { 1 } else { 1000 + number });
        let mut requests: BTreeMap<_, _> = (1..=newest)
            .map(|number| (id(number), RequestRecord { asked: asked(number), ..answered(number) }))
            .collect();
        prune(&mut requests, Timestamp(5000), Index(newest));
        assert!(requests.contains_key(&id(1500)), "its answer is among the newest thousand");
        assert!(!requests.contains_key(&id(1000)));
    }

    #[test]
    fn an_answer_is_kept_when_the_clock_jumps_and_dropped_after_enough_entries() {
        let id: RequestId = "r".parse().unwrap();
        let mut requests = BTreeMap::from([(id.clone(), answered(10))]);
        let days_later = Timestamp(0) + Span::seconds(1_000_000);
        prune(&mut requests, days_later, Index(11));
        assert!(requests.contains_key(&id));
        prune(&mut requests, days_later, Index(1000));
        assert!(requests.is_empty());
    }
}
