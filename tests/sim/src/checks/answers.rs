//! Checks that the cluster keeps its answers: a request has one answer (S12), and no quorate member forgets it (S5).

use crate::checks::facts::RequestRecord;
use crate::sim::Sim;
use belay_proto::control::Verdict;
use belay_proto::{Index, NodeId, RequestId};

/// How long the cluster keeps answers, by its own clock.
const ANSWERS_KEPT_MS: u64 = 3_600_000;
/// How many answers the cluster keeps.
const ANSWERS_KEPT_MAX: usize = 1000;

impl Sim {
    pub(crate) fn replied(&mut self, host: NodeId, id: RequestId, verdict: Verdict) {
        self.trace.decided(self.now, verdict.code.text(), None, Some(host));
        self.trace.note(self.now, host, || format!("answers {id}: {} {}", verdict.code, verdict.reason));
        let state = self.daemon(host).map(|daemon| daemon.node.state());
        let cluster_now = state.map_or(0, |state| state.time().0);
        // The time that counts is when the cluster gave the answer. A client that lost its daemon may hear it much
        // later.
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
            Some(before) if *before != verdict && !asked.answered_alone && !forgotten => {
                let what = format!("{id} was answered '{}' and then '{}'", before.code, verdict.code);
                self.report_violation("S12", what);
            }
            Some(_) => {}
        }
    }

    /// A client that has missed its answer asks again, and must get the same one (S12).
    pub(crate) fn repeat_an_answered_request(&mut self) {
        let Some((host, state)) = self.member() else { return };
        let known = self.facts.requests.iter().filter(|(id, _)| state.knows_request(id));
        let last =
            known.filter(|(_, asked)| asked.request.service().is_some()).max_by_key(|(_, asked)| asked.answered_ms);
        if let Some((id, request)) = last.map(|(id, asked)| (id.clone(), asked.request.clone())) {
            self.ask(host, &id, &request);
        }
    }

    /// A quorate member knows every answer that the cluster gave (S5). With two hosts that were quorate apart, one
    /// side's answers are lost on purpose.
    pub(crate) fn check_answers_kept(&mut self, host: NodeId) {
        let Some(state) = self.daemon(host).map(|daemon| daemon.node.state()) else { return };
        // A member that is behind will still learn of it.
        let newest = self.newest_answers();
        let kept = |asked: &RequestRecord| {
            let recent = state.time().0.saturating_sub(asked.cluster_time_ms) < ANSWERS_KEPT_MS
                && asked.answered_index >= newest;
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

    /// Answers from this entry on must still be known. The cluster keeps the newest [`ANSWERS_KEPT_MAX`]; half as many of those
    /// that clients have heard are certainly among them, as answers that no client has heard take room too.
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
