//! Prints a simulation: each step with its effects, and the final state.

use belay_engine::rehearsal::{Played, Rehearsal};
use belay_proto::history::{EventKind, HistoryEvent, Severity};
use belay_proto::{NodeId, ServiceName};
use std::collections::BTreeMap;
use std::fmt::Write;

/// Formats the effects of a step.
pub(crate) fn step(title: &str, played: &Played, rehearsal: &Rehearsal, verbose: bool) -> String {
    let without_place = rehearsal.without_a_place();
    let mut out = format!("\n{title}\n");
    let mut any = false;
    for step in &played.steps {
        if verbose || matters(&step.event, &without_place) {
            any = true;
            let _ = writeln!(out, "  {:>6}  {}", format!("+{}", step.after), sentence(&step.event));
        }
    }
    if !played.quorate {
        out.push_str("          the remaining members have no quorum, so the cluster takes no action\n");
    } else if !any {
        out.push_str("          no effect\n");
    }
    if let Some(verdict) = &played.verdict {
        let because = if verdict.reason.is_empty() { String::new() } else { format!(": {}", verdict.reason) };
        let place =
            verdict.owner.map(|owner| format!(", on {}", rehearsal.state().node_name(owner))).unwrap_or_default();
        let _ = writeln!(out, "          answer: {}{place}{because}", verdict.code);
    }
    out
}

/// Whether to show an event. Leaves out services that waited only for a moment.
fn matters(event: &HistoryEvent, without_place: &BTreeMap<ServiceName, String>) -> bool {
    let waits = event.service.as_ref().is_some_and(|service| without_place.contains_key(service));
    match event.kind {
        EventKind::Quorum => false,
        EventKind::Blocked => waits,
        _ => event.severity <= Severity::Notice,
    }
}

fn sentence(event: &HistoryEvent) -> String {
    match &event.service {
        Some(service) => format!("{service} {}", event.text),
        None => event.text.clone(),
    }
}

/// Compares the final state with the first.
pub(crate) fn summary(
    before: &BTreeMap<ServiceName, Option<NodeId>>,
    rehearsal: &Rehearsal,
    without_place: &BTreeMap<ServiceName, String>,
) -> String {
    let state = rehearsal.state();
    let place = |owner: Option<NodeId>| owner.map_or_else(|| "nowhere".to_owned(), |owner| state.node_name(owner));
    let after = rehearsal.places();
    let moved: Vec<_> = after.iter().filter(|(name, owner)| before.get(*name) != Some(owner)).collect();
    let mut out = String::from("\nIn the end\n");
    for (name, owner) in &moved {
        let from = before.get(*name).map_or_else(|| "new".to_owned(), |owner| place(*owner));
        let _ = writeln!(out, "  {name}: {from} -> {}", place(**owner));
    }
    for (name, reason) in without_place {
        let _ = writeln!(out, "  {name} has no host: {reason}");
    }
    let stay = after.len().saturating_sub(moved.len());
    let _ = writeln!(out, "  moved: {}, unchanged: {stay}, without a host: {}", moved.len(), without_place.len());
    out
}
