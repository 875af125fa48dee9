//! Prints a simulation: each step with its effects, and the final state.

use super::moves::{Action, Move, Places};
use belay_engine::what_if::{Played, WhatIf};
use belay_proto::history::{EventKind, HistoryEvent, Severity, SubjectState};
use belay_proto::{ServiceName, ServiceState};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

/// Formats the effects of a step.
pub(crate) fn step(title: &str, played: &Played, what_if: &WhatIf, verbose: bool) -> String {
    let without_place = what_if.without_a_place();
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
        for host in &played.resets {
            let name = what_if.state().node_name(*host);
            let _ = writeln!(out, "          {name} is reset by its watchdog, which kills its VMs");
        }
    } else if !any {
        out.push_str("          no effect\n");
    }
    if let Some(verdict) = &played.verdict {
        let because = if verdict.reason.is_empty() { String::new() } else { format!(": {}", verdict.reason) };
        let place = verdict.owner.map(|owner| format!(", on {}", what_if.state().node_name(owner))).unwrap_or_default();
        let _ = writeln!(out, "          answer: {}{place}{because}", verdict.code);
    }
    out
}

/// Whether to show an event without `verbose`. A `Blocked` event is shown only if its service still has no host after
/// the step, since other waits were transient.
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

/// Marks each service that starts during a step as `Restart`. `moves` uses that only if the service ends up on the host
/// where it ran before.
pub(crate) fn restarts(played: &Played) -> impl Iterator<Item = (ServiceName, Action)> {
    let starts = played.steps.iter().filter(|it| it.event.state == Some(SubjectState::Service(ServiceState::Starting)));
    starts.filter_map(|step| Some((step.event.service.clone()?, Action::Restart)))
}

/// Formats the summary: what has moved, started or stopped compared with the initial state, and the totals.
pub(crate) fn summary(
    before: &Places,
    moves: &[Move],
    what_if: &WhatIf,
    without_place: &BTreeMap<ServiceName, String>,
) -> String {
    let mut out = String::from("\nIn the end\n");
    for Move { service, action, from, to } in moves {
        let from = from.as_deref().unwrap_or(if before.contains_key(service) { "nowhere" } else { "new" });
        let _ = match action {
            Action::Restart => writeln!(out, "  {service}: restarts on {from}"),
            Action::Change => writeln!(out, "  {service}: its resources change on {from}"),
            _ => writeln!(out, "  {service}: {from} -> {}", to.as_deref().unwrap_or("nowhere")),
        };
    }
    for (name, reason) in without_place {
        let _ = writeln!(out, "  {name} has no host: {reason}");
    }
    let count = |action| moves.iter().filter(|it| it.action == action).count();
    let _ = write!(out, "  moved: {}", count(Action::Move));
    let others = [
        (Action::Start, "started"),
        (Action::Stop, "stopped"),
        (Action::Restart, "restarted"),
        (Action::Change, "changed"),
    ];
    for (action, word) in others.into_iter().filter(|(action, _)| count(*action) > 0) {
        let _ = write!(out, ", {word}: {}", count(action));
    }
    let moved: BTreeSet<&ServiceName> = moves.iter().map(|it| &it.service).collect();
    let is_unchanged = |name: &ServiceName| !without_place.contains_key(name) && !moved.contains(name);
    let stay = what_if.state().services().filter(|(name, _)| is_unchanged(name)).count();
    let _ = writeln!(out, ", unchanged: {stay}, without a host: {}", without_place.len());
    out
}
