//! The hand-over: a host that is cut off and cannot be fenced stops its services when asked to (invariant S2).
//!
//! A host never stops its services merely because it is isolated, or one dead switch would stop all VMs. The request
//! shows that a quorate side exists and will start them.
//!
//! 1. `plan/hand_over.rs` decides the request, and records it with the victim.
//! 2. Once that entry is committed, the members put the request into their heartbeats.
//! 3. The victim stops its services, lists what still runs, and answers in its own heartbeat
//!    (`node/tasks/hand_over.rs`).
//! 4. A member reports the answer `Released`, which becomes the proof.
//!
//! The proof is safe because the victim starts nothing until it has joined a later term than the request's. That ends
//! this loss, and the request with it, so a late or replayed answer matches nothing.
//!
//! Unlike other proofs, this one says nothing about the rest of the host. Its unmanaged VMs keep running, and it may
//! hold locks. So the host counts as lost again as soon as anything needs proof that it is off.

use super::proof::FencedProof;
use crate::reason::EventDetail;
use crate::state::State;
use crate::state::context::Context;
use crate::state::journal::node_event;
use crate::state::membership::record::{NodeRecord, NodeState};
use crate::state::services::record::ServiceRecord;
use belay_proto::history::{EventId, EventName};
use belay_proto::witness::hand_over::{Answer, Progress, Request, boot_of};
use belay_proto::{Index, NodeId, hash};
use serde::{Deserialize, Serialize};

/// The request to a victim to hand its services over.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct HandOver {
    /// The entry that decided it.
    pub asked: Index,
    /// See [`Request::services`].
    services: u64,
    /// The members do not repeat the request at present. The victim may have read it already, so its answer still
    /// counts.
    pub(crate) is_withdrawn: bool,
    /// The victim's last answer.
    pub(crate) progress: Option<Progress>,
}

impl Context {
    /// See [`Request::services`].
    pub(crate) fn hash_of_service_names(&self) -> u64 {
        let names = self.cluster().into_iter().flat_map(|config| config.services.keys());
        names.fold(hash::START, |sum, name| hash::extend(hash::extend(sum, name.as_str().as_bytes()), &[0]))
    }
}

impl NodeRecord {
    /// Whether the host counts as down only because it has handed its services over.
    pub(crate) fn has_handed_over(&self) -> bool {
        matches!(&self.node_state, NodeState::Down(proof) if proof.is_hand_over())
    }

    fn boot_hash(&self) -> Option<u64> {
        self.boot.as_ref().map(boot_of)
    }
}

impl State {
    /// The requests that the members should have in their heartbeats, once they are committed.
    pub(crate) fn hand_over_requests(&self) -> impl Iterator<Item = (NodeId, Request)> {
        self.fencing.victims().filter_map(|(node, victim)| {
            let &HandOver { asked, services, .. } = victim.hand_over.as_ref().filter(|it| !it.is_withdrawn)?;
            Some((node, Request { boot: self.node(node)?.boot_hash()?, term: self.term, index: asked, services }))
        })
    }

    /// Whether this answer belongs to the request for the host's present loss, and says something new.
    pub(crate) fn awaits_answer(&self, node: NodeId, answer: Answer) -> bool {
        let request = self.fencing.victim(node).and_then(|victim| victim.hand_over.as_ref());
        request.is_some_and(|it| it.asked == answer.index && it.progress < Some(answer.progress))
            && self.node(node).is_some_and(|it| !it.in_view() && it.boot_hash() == Some(answer.boot))
    }

    /// Asks a victim to hand over, or withdraws that request.
    pub(in crate::state) fn ask_for_hand_over(&mut self, node: NodeId, is_wanted: bool, cause: Option<EventId>) {
        let Self { context, fencing, .. } = self;
        let Some(victim) = fencing.victims.get_mut(&node) else { return };
        if let Some(request) = &mut victim.hand_over {
            request.is_withdrawn = !is_wanted;
        } else if is_wanted {
            let (asked, services) = (context.index, context.hash_of_service_names());
            victim.hand_over = Some(HandOver { asked, services, is_withdrawn: false, progress: None });
            let detail = EventDetail::HandOverRequested { host: context.node_name(node) };
            victim.cause = Some(context.note(node_event(EventName::HandOverRequested, node, detail), cause));
        }
    }

    pub(in crate::state) fn apply_hand_over_answer(&mut self, node: NodeId, answer: Answer) {
        if !self.awaits_answer(node, answer) {
            return;
        }
        let Some(victim) = self.fencing.victims.get_mut(&node) else { return };
        let Some(request) = &mut victim.hand_over else { return };
        request.progress = Some(answer.progress);
        if answer.progress != Progress::Released {
            return;
        }
        let knows_all = request.services == self.context.hash_of_service_names();
        let took = self.context.time.since(victim.since);
        let detail = EventDetail::HandedOver { host: self.context.node_name(node), took };
        let event = self.context.note(node_event(EventName::HandedOver, node, detail), victim.cause);
        let Some(proof) = FencedProof::handed_over(request, event) else { return };
        // A fence agent that has failed may still have closed the host's access to some storage.
        if self.fencing.attempts.get(&node).is_some_and(|tried| *tried >= victim.first_attempt) {
            self.membership.doubt_storage(&mut self.context, node);
        }
        self.fencing.end(node);
        self.membership.mark_down(&self.context, node, &proof);
        // The host has not looked for a service that was added since the request, so such a service keeps waiting.
        let is_released = |record: &ServiceRecord| {
            if knows_all { record.is_released_with(node) } else { record.may_have_copy_on(node) }
        };
        for name in self.services.names_where(is_released) {
            self.change(&name, |service| service.host_down(node, &proof));
        }
    }

    /// If this host has only handed over, makes it a lost host again, which can be fenced or confirmed as off.
    pub(in crate::state) fn doubt_hand_over(&mut self, node: NodeId) {
        if self.node(node).is_some_and(NodeRecord::has_handed_over) {
            let detail = EventDetail::HandOverDoubted { host: self.context.node_name(node) };
            let lost = NodeState::Lost { host_alive: self.view().is_some_and(|view| view.hosts.contains(&node)) };
            self.membership.set_node_state(&mut self.context, node, lost, EventName::HostMayBeBack, detail);
        }
    }
}

belay_proto::since! {
    struct HandOver { V0_4: asked, services, is_withdrawn, progress; }
}
