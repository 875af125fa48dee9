//! Alarms about unhealthy hosts, including what Belay is doing about their VMs.

use crate::life::Phase;
use crate::overview::{Overview, Stays};
use crate::state::membership::health::{Health, Probe, Problem, Subject};
use crate::state::services::record::ServiceRecord;
use crate::state::services::stored_reasons::MoveWait;
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::health::{Level, Network, Tap, Uplink};
use belay_proto::text::{clean, command};
use belay_proto::{NodeId, ServiceName};
use std::collections::BTreeMap;

/// How many services a sentence names.
const NAMED: usize = 3;

pub(super) fn alarms(overview: Overview<'_>) -> Vec<Alarm> {
    let mut alarms = Vec::new();
    for (id, record) in overview.membership.iter().filter(|(_, record)| record.in_view()) {
        let (health, host) = (&record.health, overview.context.node_name(id));
        let mut problems: Vec<&Problem> = health.problems().filter(|problem| problem.confirmed.is_some()).collect();
        problems.sort_by_key(|problem| &problem.subject);
        // Report one problem per network. The first probe in sort order, such as a lost uplink, explains the failure of
        // the others.
        problems.dedup_by(|one, other| match (&one.subject, &other.subject) {
            (Subject::Network { network, .. }, Subject::Network { network: other, .. }) => network == other,
            _ => false,
        });
        let of_problems = problems.into_iter().map(|problem| of_problem(overview, id, problem));
        alarms.extend(of_problems.chain(without_moves(health, &host)).map(|alarm| alarm.on([&host])));
    }
    alarms.extend(overview.context.rules().units().iter().filter_map(|unit| of_unit(overview, unit)));
    alarms
}

/// Whether a VM is known to be cut off from one of its networks.
///
/// Missing beacons alone do not prove that: if no host hears any other, this host may be the one whose network works.
pub(super) fn has_no_network(overview: Overview<'_>, name: &ServiceName, owner: NodeId) -> bool {
    let Some(health) = overview.membership.get(owner).map(|record| &record.health) else { return false };
    let is_proven = |network: &Network| {
        let members = overview.membership.iter().filter(|(_, record)| record.in_view());
        members.filter_map(|(_, record)| record.health.sees(network)).any(|seen| seen.hears_any())
            || health.has_worked(network, Probe::Gateway)
                && health.sees(network).is_some_and(|seen| seen.gateway_answers == Some(false))
    };
    let cuts_off = |problem: &Problem| {
        let Subject::Network { network, probe } = &problem.subject else { return false };
        problem.confirmed.is_some()
            && overview.services.networks().of(name).any(|its| its == network)
            && (*probe == Probe::Uplink || *probe == Probe::Beacons && is_proven(network))
    };
    health.problems().any(cuts_off)
        || !name.is_resource_group() && health.report.loose_taps.iter().any(|tap| tap.domain == name.name())
}

fn of_problem(overview: Overview<'_>, id: NodeId, problem: &Problem) -> Alarm {
    let (host, mut text) = (overview.context.node_name(id), problem.text.clone());
    let kind = match problem.subject {
        Subject::Network { .. } => AlarmKind::HostNetwork,
        Subject::Hardware(_) => AlarmKind::HostHardware,
        Subject::Dropouts => AlarmKind::HostUnstable,
        Subject::Crashes => {
            let advice = format!(
                "to keep VMs off the host, run: belay standby {host}; after its repair, run: belay node trust {host}"
            );
            return AlarmKind::HostUnstable.alarm(format!("{text}; {advice}"));
        }
    };
    let mut fates: BTreeMap<Option<String>, Vec<&ServiceName>> = BTreeMap::new();
    for (name, record) in overview.services.on(id) {
        let runs_here = record.phase.serves() && record.phase.owner() == Some(id);
        if problem.drives_away() && runs_here && overview.concerns(&problem.subject, name) {
            fates.entry(why_it_stays(overview, name, record)).or_default().push(name);
        }
    }
    for (why, names) in fates.iter().take(NAMED) {
        let (list, s) = (listed(names), if names.len() == 1 { "s" } else { "" });
        text += &match why {
            Some(why) => format!("; {list} stay{s} on {host}: {why}"),
            None => format!("; {list} migrate{s} to another host"),
        };
    }
    if fates.is_empty() {
        let which = if kind == AlarmKind::HostNetwork { "VMs with that network" } else { "VMs" };
        text += &format!("; Belay places {which} on {host} only as a last resort");
    }
    kind.alarm(text).of(fates.into_values().flatten())
}

fn why_it_stays(overview: Overview<'_>, name: &ServiceName, record: &ServiceRecord) -> Option<String> {
    let Phase::Started { owner } = record.phase else { return None };
    let relocate = || format!("to restart it elsewhere, run: {}", command(&["belay", "relocate", name.as_str()]));
    Some(match (overview.leaves_for(name, owner), &record.moves.waits) {
        _ if record.frozen => "frozen".to_owned(),
        (_, Some(wait @ MoveWait::Blocked(_))) => {
            let why = super::reasons::move_wait(overview.context, wait);
            if record.moves.failure.is_some() { format!("{why}; {}", relocate()) } else { why }
        }
        (Ok(_) | Err(Stays::NotConcerned), _) => return None,
        (Err(Stays::CannotMigrate), _) => format!("it cannot migrate; {}", relocate()),
        (Err(Stays::BySetting), _) => "<placement> has health=\"alarm\"".to_owned(),
        (Err(Stays::Disarmed), _) => "the cluster is disarmed".to_owned(),
        (Err(Stays::Locked), _) => "the cluster is locked".to_owned(),
        (Err(Stays::MostHostsFail), _) => {
            "most hosts report hardware problems, so check for a common cause, such as cooling".to_owned()
        }
        (Err(Stays::Behind(first)), _) => {
            format!(
                "Belay does not drain a second host until {} is repaired or in maintenance",
                overview.context.node_name(first)
            )
        }
        (Err(Stays::NoBetterHost), _) => "no other host is known to be healthier".to_owned(),
    })
}

/// Alarms for problems that do not affect placement: a degraded bond, a minor hardware symptom, or a tap device that
/// has dropped out of its bridge.
fn without_moves<'a>(health: &'a Health, host: &'a str) -> impl Iterator<Item = Alarm> {
    let alarm = |kind: AlarmKind, text: String| kind.alarm(clean(&text));
    let bonds = health.report.networks.iter().filter_map(move |seen| match &seen.uplink {
        Uplink::Up { lost } if !lost.is_empty() => {
            let text = format!("{} on {host} still works, but has no link on {}", seen.network, lost.join(", "));
            Some(alarm(AlarmKind::HostNetwork, text))
        }
        _ => None,
    });
    let symptoms = health.report.symptoms.iter().filter(|symptom| symptom.level == Level::Alarm);
    let symptoms = symptoms.map(move |symptom| alarm(AlarmKind::HostHardware, format!("{host}: {}", symptom.text)));
    let taps = health.report.loose_taps.iter().map(move |Tap { domain, device, bridge }| {
        let text = format!(
            "{domain} has no network, because its tap device {device} is detached from {bridge} on {host}; repair the \
             bridge, or migrate the VM"
        );
        alarm(AlarmKind::TapLoose, text).of(ServiceName::vm(domain).ok().as_ref())
    });
    bonds.chain(symptoms).chain(taps)
}

/// The alarm for a required systemd unit that is inactive on some hosts.
///
/// A unit may be meant for only some hosts. So it raises an alarm only on a host that runs a service which requires it,
/// or if such a service has fewer than two hosts left.
fn of_unit(overview @ Overview { context, membership, .. }: Overview<'_>, unit: &String) -> Option<Alarm> {
    let members = || membership.iter().filter(|(_, record)| record.takes_services());
    let inactive: Vec<NodeId> =
        members().filter(|(_, record)| record.health.has_unit(unit) == Some(false)).map(|(id, _)| id).collect();
    inactive.first()?;
    let (mut hosts, mut names) = (Vec::new(), Vec::new());
    for (name, record, service) in overview.configured_services() {
        let Some(policy) = service.map(|it| &it.policy).filter(|it| it.requires_units.contains(unit)) else { continue };
        let allowed = members().map(|(id, _)| id).filter(|id| context.allows(policy, *id));
        let (mut without, with): (Vec<NodeId>, Vec<NodeId>) = allowed.partition(|id| inactive.contains(id));
        without.retain(|id| with.len() < 2 || record.phase.may_run_on(*id));
        if !without.is_empty() && record.phase != Phase::Disabled {
            hosts.append(&mut without);
            names.push(name);
        }
    }
    hosts.first()?;
    hosts.sort();
    hosts.dedup();
    let (places, look) = (context.node_names(&hosts), command(&["systemctl", "status", unit]));
    let text = format!(
        "{unit} is not active on {places}, so {} cannot start there; to see why, run on {places}: {look}",
        listed(&names)
    );
    Some(AlarmKind::UnitInactive.alarm(text).on(hosts.iter().map(|id| context.node_name(*id))).of(names))
}

fn listed(names: &[&ServiceName]) -> String {
    let first = names.iter().take(NAMED).map(|name| name.as_str()).collect::<Vec<_>>().join(", ");
    if names.len() > NAMED { format!("{first} and {} more", names.len() - NAMED) } else { first }
}
