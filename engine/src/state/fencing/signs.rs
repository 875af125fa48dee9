//! Records the signs of life that a member observes while it fences a host.
//!
//! They appear in the history next to the fencing decision, so that an administrator can recognise a false alarm. Most
//! are informational. A response after "off" discredits the method (`checks.rs`), and "on" from a device verifies its
//! outlet (`methods/new_outlets.rs`) and shows that the host was not off already (`Victim::was_on`).

use super::super::context::Context;
use super::super::journal::node_event;
use super::{Fencing, MiswiringEvidence};
use belay_proto::entry::SignOfLife;
use belay_proto::history::EventName;
use belay_proto::{NodeId, ReplayRule};

impl Fencing {
    /// Applies a sign of life reported by the member that is fencing a host.
    pub(in crate::state) fn note_sign(
        &mut self,
        context: &mut Context,
        membership: &super::Membership,
        from: NodeId,
        node: NodeId,
        attempt: u32,
        sign: &SignOfLife,
    ) {
        // A host that is fenced on request is expected to respond, so its links are not worth an event.
        if matches!(sign, SignOfLife::Links { .. })
            && self.is_asked_for(node)
            && context.has(ReplayRule::ExpectedSignsOfLifeAreIgnored)
        {
            return;
        }
        // The same holds for a host that the cluster has decided to fence because of a fault.
        let gave_up = membership.get(node).is_some_and(|record| record.hanging_storage.fencing_decided().is_some());
        if matches!(sign, SignOfLife::Links { .. }) && gave_up && context.has(ReplayRule::ExpectedSignsOfLifeAreIgnored)
        {
            return;
        }
        let Some(victim) = self.victims.get_mut(&node).filter(|victim| attempt >= victim.first_attempt) else { return };
        let (name, by) = (context.node_name(node), context.node_name(from));
        let (happened, text) = match sign {
            // The failure of the attempt is the event.
            SignOfLife::LoginRefused { device } => return victim.note_refusal(device, context.time),
            SignOfLife::AfterOff => {
                victim.answered = true;
                (EventName::AnswersAfterOff, format!("{name} answers {by} after its fence device said that it is off"))
            }
            // The host has left the ring after all. The reporting member missed that, because it had no quorum at the
            // time and so received no new view.
            SignOfLife::StayedInRing { .. } if !membership.view().is_some_and(|view| view.hosts.contains(&node)) => {
                return;
            }
            SignOfLife::Outlived { method } | SignOfLife::StayedInRing { method } => {
                victim.methods_survived.insert(method.clone());
                self.wrong_devices.add(context, node, method, MiswiringEvidence::Answered);
                let text = format!(
                    "{name} still answers {by}, although method {method} says that it is off: look whether another \
                     machine has lost its power"
                );
                (EventName::WrongFenceDevice, text)
            }
            SignOfLife::PoweredOn { device } => {
                victim.was_on |= context.has(ReplayRule::SlowDevicesAreVerified);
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
