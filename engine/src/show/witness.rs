//! What administrators see of the witnesses: their status, their alarms, and the heartbeats of absent hosts.

use crate::overview::Overview;
use crate::state::membership::record::NodeState;
use crate::state::witness::Absence;
use belay_proto::NodeId;
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::text::clean;
use belay_proto::witness::{Fault, Pulse, Witness, WitnessStatus};

/// Why a member does not take part in a witness.
#[derive(PartialEq)]
enum Problem<'a> {
    Own(&'a Fault),
    /// It reports no fault, but some member does not see its heartbeat.
    Unseen,
}

/// The members that should write to a witness, each with its problem if it has one.
fn members<'a>(overview: Overview<'a>, witness: &Witness) -> Vec<(NodeId, Option<Problem<'a>>)> {
    let reports = overview.context.witnesses.access.iter();
    let reports: Vec<_> = reports.filter_map(|(member, report)| Some((*member, report.get(&witness.id)?))).collect();
    let is_unseen = |member| reports.iter().any(|(_, access)| access.misses.contains(&member));
    let problem = |member, fault: &'a Option<Fault>| {
        fault.as_ref().map(Problem::Own).or_else(|| is_unseen(member).then_some(Problem::Unseen))
    };
    reports.iter().map(|(member, access)| (*member, problem(*member, &access.fault))).collect()
}

/// One sentence for each different problem, with the hosts that have it.
fn describe(overview: Overview<'_>, members: &[(NodeId, Option<Problem<'_>>)]) -> Vec<String> {
    let mut sentences = Vec::new();
    for problem in members.iter().filter_map(|(_, problem)| problem.as_ref()) {
        let hosts = members.iter().filter(|(_, other)| other.as_ref() == Some(problem)).map(|(id, _)| *id);
        let hosts = overview.context.node_names(&Vec::from_iter(hosts));
        let sentence = match problem {
            Problem::Own(fault) => clean(&format!("on {hosts}, {fault}")),
            Problem::Unseen => format!("the heartbeat of {hosts} is invalid or does not reach all hosts"),
        };
        if !sentences.contains(&sentence) {
            sentences.push(sentence);
        }
    }
    sentences
}

pub(crate) fn statuses(overview: Overview<'_>) -> Vec<WitnessStatus> {
    let context = overview.context;
    let status = |witness: &Witness| {
        let members = members(overview, witness);
        let writers = members.iter().filter(|(_, problem)| problem.is_none());
        WitnessStatus {
            id: witness.id,
            path: witness.path.clone(),
            automatic: witness.mount.is_some(),
            shared: context.witnesses.shared.contains(&witness.id),
            votes: context.tie_breaker() == Some(witness),
            writers: writers.map(|(id, _)| context.node_name(*id)).collect(),
            problems: describe(overview, &members),
        }
    };
    context.witness_list().map(status).collect()
}

pub(super) fn alarms(overview: Overview<'_>) -> Vec<Alarm> {
    let failing = overview.context.witness_list().filter_map(|witness| failure_alarm(overview, witness));
    let down = overview.absent_hosts().filter(|(_, absence)| *absence == Absence::ProvenDown);
    let running = down.filter(|(host, _)| overview.context.pulse(overview.membership, *host) == Some(Pulse::Writes));
    let running = running.map(|(host, _)| {
        let name = overview.context.node_name(host);
        let text = format!(
            "{name} counts as off, but is writing to the shared storage, so VMs may be running twice. Power it off now"
        );
        AlarmKind::FencedHostWrites.alarm(text).on([name])
    });
    running.chain(failing).collect()
}

/// Nobody has asked for a witness that Belay created by itself. So it raises no alarm if its file system turns out not
/// to be shared, or if some hosts do not mount it.
fn failure_alarm(overview: Overview<'_>, witness: &Witness) -> Option<Alarm> {
    let mut members = members(overview, witness);
    if witness.mount.is_some() {
        if !overview.context.witnesses.shared.contains(&witness.id) {
            return None;
        }
        members.retain(|(_, problem)| *problem != Some(Problem::Own(&Fault::NotMounted)));
    }
    members.retain(|(_, problem)| problem.is_some());
    if members.is_empty() {
        return None;
    }
    let breaks_ties = overview.context.tie_breaker() == Some(witness);
    let consequence = if breaks_ties && overview.tie_breaker_may_be_split() {
        "The hosts may be using different copies of it, so both halves could win a tie, and Belay does not rely on \
         watchdogs. Mount the same storage on all hosts, or move the witness with: belay witness init"
    } else if breaks_ties {
        "It may be unable to break a tie, so losing half of the hosts could cost the quorum"
    } else {
        "Failover still works, but may not notice a false proof of fencing"
    };
    let text = format!(
        "the witness {} does not work: {}. {consequence}",
        clean(&witness.path),
        describe(overview, &members).join("; ")
    );
    Some(AlarmKind::WitnessFails.alarm(text).on(members.iter().map(|(id, _)| overview.context.node_name(*id))))
}

/// A few words on the heartbeat of a host that is lost and has left the ring.
pub(super) fn describe_pulse(overview: Overview<'_>, host: NodeId) -> Option<&'static str> {
    if overview.membership.node_state(host) != Some(&NodeState::Lost { host_alive: false }) {
        return None;
    }
    match overview.context.pulse(overview.membership, host)? {
        Pulse::Writes => Some("cut off, and still writes to the storage"),
        Pulse::Silent => Some("silent everywhere"),
        Pulse::Unchecked => None,
    }
}
