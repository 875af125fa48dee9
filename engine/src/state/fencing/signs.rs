//! What shows whether a lost host lives. The history shows it beside the decision to fence, so that an administrator
//! recognises a false alarm. Only an answer after "off" changes decisions (`checks.rs`).

use super::super::context::Context;
use super::super::journal::node_event;
use super::{Evidence, Fencing};
use belay_proto::entry::SignOfLife;
use belay_proto::history::EventName;
use belay_proto::{NodeId, Rule};

impl Fencing {
    /// A member that fences a host has seen such a sign.
    pub(in crate::state) fn note_sign(
        &mut self,
        context: &mut Context,
        membership: &super::Membership,
        from: NodeId,
        node: NodeId,
        attempt: u32,
        sign: &SignOfLife,
    ) {
        // The administrator knows that it answers.
        if matches!(sign, SignOfLife::Links { .. })
            && self.is_asked_for(node)
            && context.has(Rule::ExpectedSignsOfLifeAreIgnored)
        {
            return;
        }
        // A host that has given up is not lost by mistake.
        let gave_up = membership.get(node).is_some_and(|record| record.hanging_storage.gives_up().is_some());
        if matches!(sign, SignOfLife::Links { .. }) && gave_up && context.has(Rule::ExpectedSignsOfLifeAreIgnored) {
            return;
        }
        let Some(victim) = self.victims.get_mut(&node).filter(|victim| attempt >= victim.first_attempt) else { return };
        let (name, by) = (context.node_name(node), context.node_name(from));
        let (happened, text) = match sign {
            SignOfLife::AfterOff => {
                victim.answered = true;
                (EventName::AnswersAfterOff, format!("{name} answers {by} after its fence device said that it is off"))
            }
            // The member had no quorum, and so no new view, when the host left the ring.
            SignOfLife::StayedInRing { .. } if !membership.view().is_some_and(|view| view.hosts.contains(&node)) => {
                return;
            }
            SignOfLife::Outlived { method } | SignOfLife::StayedInRing { method } => {
                victim.outlived.insert(method.clone());
                self.wrong_devices.add(context, node, method, Evidence::Answered);
                let text = format!(
                    "{name} still answers {by}, although method {method} says that it is off: look whether another \
                     machine has lost its power"
                );
                (EventName::WrongFenceDevice, text)
            }
            SignOfLife::PoweredOn { device } => {
                (EventName::LostHostIsOn, format!("{name} is lost, and its fence device {device} says that it is on"))
            }
            SignOfLife::Links { up, down } if up.is_empty() => {
                (EventName::LinksDown, format!("corosync on {name} does not answer {by} on {}", links(down)))
            }
            SignOfLife::Links { up, down } => {
                let except = if down.is_empty() { String::new() } else { format!(", but not on {}", links(down)) };
                let text = format!(
                    "corosync on {name} still answers {by} on {}{except}: {name} may be healthy, and was too slow \
                     (see belay timing)",
                    links(up)
                );
                (EventName::LinksUp, text)
            }
        };
        context.note(node_event(happened, node, text), victim.cause);
        if let SignOfLife::PoweredOn { device } = sign {
            self.verify_device(context, node, device);
        }
    }
}

fn links(numbers: &[u8]) -> String {
    let numbers: Vec<String> = numbers.iter().map(|number| format!("link {number}")).collect();
    numbers.join(" and ")
}
