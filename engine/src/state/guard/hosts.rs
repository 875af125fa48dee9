//! Guards for decisions about hosts: which may be fenced (S11), and which may count as down (S2).
//!
//! A violation rolls back that one decision, and does not freeze the host. A host that really is lost is fenced later,
//! and counts as down once that is proven.

use super::{Evidence, Invariant, InvariantViolation};
use crate::state::State;
use crate::state::fencing::Victim;
use crate::state::journal::node_event;
use crate::state::membership::record::NodeState;
use belay_proto::history::EventName;
use belay_proto::{NodeId, ReplayRule};

impl State {
    /// Rolls back decisions about hosts that violate an invariant.
    pub(super) fn guard_hosts(&mut self, evidence: &Evidence<'_>) {
        self.guard_victims(evidence);
        self.guard_proofs(evidence);
    }

    fn guard_victims(&mut self, evidence: &Evidence<'_>) {
        let broken = self.fencing.victims().filter_map(|(id, victim)| Some((id, self.broken_promise(id, victim)?)));
        for (node, what) in broken.collect::<Vec<_>>() {
            let attempt = self.fencing.victim(node).and_then(|victim| victim.attempt.as_ref());
            let decided = attempt.map_or_else(
                || "that it is to be fenced".to_owned(),
                |attempt| format!("that {} fences it", self.context.node_name(attempt.by)),
            );
            self.fencing.roll_back(&self.context, node, self.membership.is_present(node));
            self.refuse(node, None, evidence, Invariant::S11, what, decided);
        }
    }

    fn broken_promise(&self, node: NodeId, victim: &Victim) -> Option<String> {
        if self.membership.is_present(node) {
            return Some("it answers, and is to be fenced".into());
        }
        let attempt = victim.attempt.as_ref().filter(|attempt| attempt.decided == self.context.index)?;
        // The fencing member must be present and not a victim itself, so that the hosts cannot all be fenced at once.
        let online = self.membership.node_state(attempt.by) == Some(&NodeState::Online)
            || self.context.has(ReplayRule::LeavingMembersFence) && self.membership.is_present(attempt.by);
        let able = attempt.by != node && online && self.fencing.victim(attempt.by).is_none();
        let by = self.context.node_name(attempt.by);
        (!able).then(|| format!("{by} is to fence it, which is absent or must be fenced itself"))
    }

    /// Rolls back any host that this entry marked as down without evidence. The service guards then reject the
    /// recoveries that followed from it.
    fn guard_proofs(&mut self, evidence: &Evidence<'_>) {
        let newly_down = |(id, node_state): (NodeId, &NodeState)| {
            let was = matches!(evidence.node_state(id), Some(NodeState::Down(_)));
            (matches!(node_state, NodeState::Down(_)) && !was && !evidence.proves(&self.context, id)).then_some(id)
        };
        let unproven = self.membership.iter().filter_map(|(id, node)| newly_down((id, &node.node_state)));
        for node in unproven.collect::<Vec<_>>() {
            let node_state = evidence.node_state(node).cloned().unwrap_or(NodeState::Unknown);
            if let Some(victim) = evidence.victims.get(&node) {
                self.fencing.restore(node, victim.clone());
            }
            let what = "there is no proof that it runs nothing".to_owned();
            self.refuse(node, Some(node_state), evidence, Invariant::S2, what, "that it is down".to_owned());
        }
    }

    fn refuse(
        &mut self,
        node: NodeId,
        node_state: Option<NodeState>,
        evidence: &Evidence<'_>,
        invariant: Invariant,
        what: String,
        decided: String,
    ) {
        let before = evidence.node_state(node).map_or_else(|| "unknown".to_owned(), describe_node_state);
        let violation = InvariantViolation { invariant, entry: self.context.index, what, before, decided };
        let name = self.context.node_name(node);
        let text = format!("Belay refuses a decision of its own about {name}: {}", violation.describe());
        let cause = self.membership.last_event(node);
        self.context.note(node_event(EventName::DecisionRefused, node, text), cause);
        self.membership.refuse(node, node_state, violation);
    }
}

fn describe_node_state(node_state: &NodeState) -> String {
    match node_state {
        NodeState::Unknown => "not seen since the cluster formed",
        NodeState::Online => "online",
        NodeState::Leaving { .. } => "leaving",
        NodeState::Lost { .. } => "lost",
        NodeState::Down(_) => "down",
        NodeState::Left { .. } => "gone on purpose",
    }
    .into()
}
