//! Explains a host: its state, its services, and its last events.

use super::chain::steps;
use crate::shared::client::{Client, REPLY_TIMEOUT};
use crate::shared::console::{Console, Failure};
use crate::shared::daemon::refused;
use crate::shared::tables::{service_word, state_word};
use belay_proto::control::{EventsParameters, EventsReply, MemberStatus, Status};
use belay_proto::history::{EventKind, HistoryEvent};
use std::fmt::Write;

/// The number of events to fetch, and of those to show.
const EVENTS_READ: u32 = 500;
const EVENTS_SHOWN: usize = 16;

pub(super) fn explain(
    client: &mut Client,
    status: &Status,
    member: &MemberStatus,
    console: &mut Console,
) -> Result<(), Failure> {
    let parameters = EventsParameters { node: Some(member.id), last: Some(EVENTS_READ), ..EventsParameters::default() };
    let reply: EventsReply = client.call("Events", &parameters, Some(REPLY_TIMEOUT)).map_err(refused)?;
    let mut events: Vec<HistoryEvent> = reply.events.into_iter().filter(is_about_host).collect();
    events.drain(..events.len().saturating_sub(EVENTS_SHOWN));
    let value = serde_json::json!({ "member": member, "events": events });
    console.print_result(&value, |_, console| report(status, member, &events, console))
}

/// Leaves out events of VMs, which `belay why` shows for each VM.
fn is_about_host(event: &HistoryEvent) -> bool {
    event.service.is_none() && event.kind != EventKind::Quorum
}

fn report(status: &Status, member: &MemberStatus, events: &[HistoryEvent], console: &Console) -> String {
    let (word, _) = state_word(member);
    let mut out = format!("{} is {word}", member.name);
    if !member.detail.is_empty() {
        let _ = write!(out, ": {}", member.detail);
    }
    out.push('\n');
    let has: Vec<String> = status
        .services
        .iter()
        .filter(|service| service.owner == Some(member.id))
        .map(|service| format!("{} ({})", service.name, service_word(service)))
        .collect();
    if has.is_empty() {
        out.push_str("It has no services.\n");
    } else {
        let _ = writeln!(out, "It has {}", has.join(", "));
    }
    out.push('\n');
    if events.is_empty() {
        out.push_str("Nothing is recorded about it yet.\n");
    }
    out.push_str(&steps(events, console));
    let _ = writeln!(out, "\nFor the other events on this host: belay events --node {}", member.name);
    out
}
