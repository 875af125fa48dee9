//! Checks that answers are stable and durable: a request that is sent again gets the same answer (S12), and every later
//! term still has that answer (S5).
//!
//! Two cases are excused. The cluster keeps answers only for a limited time and up to a limited number. And with
//! `two_node`, an answer that one host gave alone is lost if the other host's state wins when they meet again.

use crate::checks::excuses::Excuse;
use crate::checks::facts::RequestRecord;
use crate::sim::Sim;
use belay_proto::control::Verdict;
use belay_proto::{Index, NodeId, RequestId};

/// How long the cluster keeps an answer, in cluster time.
const ANSWERS_KEPT_MS: u64 = 3_600_000;
/// How many answers the cluster keeps.
const ANSWERS_KEPT_MAX: usize = 1000;

impl Sim {
    pub(crate) fn replied(&mut self, host: NodeId, id: RequestId, verdict: Verdict) {
        self.trace.decided(self.now, verdict.code.text(), None, Some(host));
        self.trace.note(self.now, host, || format!("answers {id}: {} {}", verdict.code, verdict.reason));
        let state = self.daemon(host).map(|daemon| daemon.node.state());
        let cluster_now = state.map_or(0, |state| state.time().0);
        // Use the entry in which the cluster recorded the answer, because a client that lost its daemon may receive it
        // much later. If the state has no answer, the daemon has refused the request by itself.
        let given_at = state.and_then(|state| Some(state.answer_to(&id)?.1));
        let (now, is_alone) = (self.now, self.decides_alone(host));
        let newest = self.newest_answers();
        let Some(asked) = self.facts.requests.get_mut(&id) else { return };
        asked.at.retain(|at| *at != host);
        let Some(index) = given_at else {
            asked.refused = asked.answer.is_none();
            asked.refusal = Some(verdict);
            return;
        };
        asked.refused = false;
        asked.answered_alone |= is_alone;
        let forgotten =
            cluster_now.saturating_sub(asked.cluster_time_ms) >= ANSWERS_KEPT_MS || asked.answered_index < newest;
        match &asked.answer {
            None => {
                (asked.answer, asked.answered_ms) = (Some(verdict), now);
                asked.answered_index = index;
            }
            Some(before) if *before != verdict => {
                let what = format!("{id} was answered '{}' and then '{}'", before.code, verdict.code);
                let was_alone = asked.answered_alone;
                if !self.excuse(Excuse::AnswerExpired, forgotten) && !self.excuse(Excuse::PairAnsweredAlone, was_alone)
                {
                    self.report_violation("S12", what);
                }
            }
            Some(_) => {}
        }
    }

    /// Repeats the last answered request about a service, like a client that missed the answer. It must get the same
    /// one (S12).
    pub(crate) fn repeat_an_answered_request(&mut self) {
        let Some((host, state)) = self.member() else { return };
        let known = self.facts.requests.iter().filter(|(id, _)| state.knows_request(id));
        let last =
            known.filter(|(_, asked)| asked.request.service().is_some()).max_by_key(|(_, asked)| asked.answered_ms);
        if let Some((id, request)) = last.map(|(id, asked)| (id.clone(), asked.request.clone())) {
            self.ask(host, &id, &request);
        }
    }

    /// Checks at the start of a term that this member's state has every answer that clients have received (S5).
    pub(crate) fn check_answers_kept(&mut self, host: NodeId) {
        let Some(state) = self.daemon(host).map(|daemon| daemon.node.state()) else { return };
        let newest = self.newest_answers();
        let kept = |asked: &RequestRecord| {
            let recent = state.time().0.saturating_sub(asked.cluster_time_ms) < ANSWERS_KEPT_MS
                && asked.answered_index >= newest;
            // A member that has not reached the answer's entry is only behind, and will still get it.
            state.index() >= asked.answered_index && recent && !asked.answered_alone
        };
        let lost = self.facts.requests.iter().find(|(id, asked)| {
            asked.answer.is_some()
                && kept(asked)
                && state.answer_to(id).map(|(verdict, _)| verdict) != asked.answer.as_ref()
        });
        let lost = lost.map(|(id, _)| format!("node{host} is quorate and does not know the answer to {id}"));
        if let Some(what) = lost.or_else(|| self.forgotten_mode(host, state)) {
            self.report_violation("S5", what);
        }
    }

    /// The index from which all answers must still be in the state.
    ///
    /// The cluster keeps the newest [`ANSWERS_KEPT_MAX`] answers, including some that no client has received and that
    /// the simulator therefore does not count. To allow for those, only half as many are required.
    fn newest_answers(&self) -> Index {
        if self.facts.requests.len() <= ANSWERS_KEPT_MAX {
            return Index(0);
        }
        let answers = self.facts.requests.values().filter(|asked| asked.answer.is_some());
        let mut given: Vec<Index> = answers.map(|asked| asked.answered_index).collect();
        given.sort_unstable_by_key(|index| std::cmp::Reverse(*index));
        given.get(ANSWERS_KEPT_MAX / 2).copied().unwrap_or_default()
    }
}
