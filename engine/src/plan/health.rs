//! Turns the hosts' raw health reports into a list of problems for each host. `moves.rs` then migrates VMs away from
//! hosts with problems.
//!
//! A host cannot tell by itself whether its network is worse than that of the others, so the hosts report only
//! observations, and this plan compares them. It is the only plan that reads the time for health purposes.
//!
//! A fault that all hosts share, such as a dead switch, is recorded as a problem of every host, so none of them ranks
//! better and no VM moves. When the switch comes back, the first host to recover does not become a migration target
//! until the others have had a minute to recover too.

use super::Plan;
use crate::overview::Overview;
use crate::plan::Draft;
use crate::state::State;
use crate::state::decision::{Cause, Decision, HostOrder};
use crate::state::membership::health::{Health, HealthChange, Probe, Subject};
use crate::state::membership::record::NodeRecord;
use belay_proto::health::{Level, NetworkReport, Source, Uplink};
use belay_proto::text::clean;
use belay_proto::{NodeId, Timestamp};
use std::collections::BTreeMap;

pub(super) const PLAN: Plan = Plan { run, due };

fn run(draft: &mut Draft<'_>) {
    let now = draft.time();
    if draft.changes().is_some() && due(draft).is_none_or(|due| due > now) {
        return;
    }
    let overview = draft.overview();
    let of_host = |(id, record)| changes(overview, id, record).into_iter().map(move |change| (id, change));
    for (id, change) in overview.membership.iter().flat_map(of_host).collect::<Vec<_>>() {
        draft.decide(Decision::Host(id, HostOrder::Health(change)), Cause::Root);
    }
}

fn due(state: &State) -> Option<Timestamp> {
    let of_host = |health: &Health| {
        let ends = health.problems.iter().filter_map(|problem| match problem.subject {
            Subject::Crashes => health.avoided_for_crashes().map(|(.., until)| until),
            Subject::Dropouts => health.drained_for_dropouts_until(),
            Subject::Network { .. } | Subject::Hardware(_) => None,
        });
        ends.chain(health.due()).min()
    };
    state.overview().membership.iter().filter_map(|(_, record)| of_host(&record.health)).min()
}

fn changes(overview: Overview<'_>, id: NodeId, record: &NodeRecord) -> Vec<HealthChange> {
    let (health, mut found) = (&record.health, problems(overview, id, record));
    let mut changes = Vec::new();
    for known in &health.problems {
        match found.get(&known.subject) {
            Some((level, text)) if (*level, text) == (known.level, &known.text) => drop(found.remove(&known.subject)),
            None if would_report(overview, record, &known.subject) => {
                changes.push(HealthChange::Ended(known.subject.clone()))
            }
            _ => {}
        }
    }
    changes.extend(found.into_iter().map(|(subject, (level, text))| HealthChange::Found { subject, level, text }));
    if health.due().is_some_and(|due| due <= overview.context.time) {
        changes.push(HealthChange::TimePassed);
    }
    changes
}

/// Whether the host would currently report this problem if it had it. Only then does its absence from the report mean
/// that the problem has cleared.
fn would_report(overview: Overview<'_>, record: &NodeRecord, subject: &Subject) -> bool {
    match subject {
        Subject::Network { network, probe } if overview.services.networks().is_used(network) => {
            let has_listened = |seen: &NetworkReport| seen.hears.is_some() || seen.gateway_answers.is_some();
            record.in_view()
                && record.health.sees(network).is_some_and(|it| *probe == Probe::Uplink || has_listened(it))
        }
        Subject::Hardware(_) => record.health.awaited_until.is_none(),
        Subject::Network { .. } | Subject::Crashes | Subject::Dropouts => true,
    }
}

/// The problems that a host has now.
fn problems(overview: Overview<'_>, id: NodeId, record: &NodeRecord) -> BTreeMap<Subject, (Level, String)> {
    let (health, name) = (&record.health, || overview.context.node_name(id));
    let mut found = BTreeMap::new();
    let mut add = |subject, level, text: String| drop(found.insert(subject, (level, clean(&text))));
    if let Some((count, span, _)) = health.avoided_for_crashes().filter(|(.., until)| *until > overview.context.time) {
        let text = format!("{} has crashed {count} times within a day, and gets no VMs back for {span}", name());
        add(Subject::Crashes, Level::Avoid, text);
    }
    if health.drained_for_dropouts_until().is_some_and(|until| until > overview.context.time) {
        add(Subject::Dropouts, Level::Leave, format!("{} keeps dropping out of the cluster network", name()));
    }
    for symptom in health.report.symptoms.iter().filter(|symptom| symptom.level > Level::Alarm) {
        let by =
            if let Source::Program(file) = &symptom.source { format!(" (health.d/{file})") } else { String::new() };
        add(Subject::Hardware(symptom.source.clone()), symptom.level, format!("{}: {}{by}", name(), symptom.text));
    }
    let networks = if record.in_view() { &health.report.networks[..] } else { &[] };
    for seen @ NetworkReport { network, .. } in networks {
        if !overview.services.networks().is_used(network) {
            continue;
        }
        let mut add = |probe, text| add(Subject::Network { network: network.clone(), probe }, Level::Leave, text);
        if let Some(why) = lost_uplink(health, seen) {
            add(Probe::Uplink, format!("{network} on {} has no uplink ({why})", name()));
            continue;
        }
        if misses_beacons(overview, id, health, seen) {
            add(Probe::Beacons, format!("{} hears no other host on {network}", name()));
        }
        if seen.gateway_answers == Some(false) && health.has_worked(network, Probe::Gateway) {
            add(Probe::Gateway, format!("the gateway of {network} does not answer {}", name()));
        }
    }
    found
}

/// Why the host has no uplink on this network. A bridge that never had an uplink is host-local, which is no problem.
fn lost_uplink(health: &Health, seen: &NetworkReport) -> Option<String> {
    match &seen.uplink {
        Uplink::Down { lost } => Some(format!("no link on {}", lost.join(", "))),
        Uplink::Absent if health.has_worked(&seen.network, Probe::Uplink) => Some("it or its port is gone".to_owned()),
        Uplink::Absent | Uplink::Hidden | Uplink::Up { .. } => None,
    }
}

/// Whether the host receives no beacons on this network, although other members should be sending them.
fn misses_beacons(overview: Overview<'_>, id: NodeId, health: &Health, seen: &NetworkReport) -> bool {
    let listens = |health: &Health, seen: &NetworkReport| {
        seen.hears.is_some() && health.has_worked(&seen.network, Probe::Beacons) && lost_uplink(health, seen).is_none()
    };
    if seen.hears_any() || !listens(health, seen) {
        return false;
    }
    let others = overview.membership.iter().filter(|(other, record)| *other != id && record.in_view());
    let mut senders =
        others.filter_map(|(_, record)| record.health.sees(&seen.network).filter(|it| listens(&record.health, it)));
    // If two hosts do not hear each other, the beacons cannot tell which of them is cut off. The gateway breaks the
    // tie: if it answers this host and not the other one, the fault is on the other side.
    let is_cut_off = |its: &NetworkReport| {
        seen.gateway_answers == Some(true) && its.gateway_answers != Some(true) && !its.hears_any()
    };
    senders.any(|its| !is_cut_off(its))
}
