//! Builds the report of `belay doctor` from the hosts' findings, and from the checks that need a view of the whole
//! cluster: fencing, spare capacity and alarms.

use super::problem::{DoctorReport, Problem, fine, subject, subject_of_services};
use super::{advice, migrations, this_host};
use crate::shared::checks::{self, command, names, several};
use crate::shared::config::quorum;
use crate::shared::console::Failure;
use crate::shared::daemon::connect;
use crate::shared::simulation::survival;
use crate::shared::times::rough;
use crate::shared::{simulation, warning};
use belay_engine::state::State;
use belay_engine::what_if::{Loss, WhatIf};
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::check::FindingKind;
use belay_proto::control::{CheckReport, ChecksReply, MemberState, MemberStatus, Status, Unprotected};
use belay_proto::{NodeId, ServiceName, Span};
use std::collections::BTreeMap;
use std::path::Path;

const ENCRYPTION: &str = "encryption of migrations";

pub(crate) fn examine(socket: &Path, results: &ChecksReply, wait: Span) -> Result<DoctorReport, Failure> {
    // Fetch the status again, because the alarms may have changed while the checks ran.
    let (_, status) = connect(socket)?;
    let state = simulation::copy(socket)?;
    let mut problems = Vec::new();
    if !status.quorate {
        let text = "this host has no quorum, so it starts and recovers no VMs, and the checks could not be repeated";
        problems.push(Problem::new("quorum", text));
        problems.extend(this_host::unit_problems());
    }
    let stale_age = warning::age(&status);
    if status.quorate
        && let Some(age) = stale_age
    {
        let text = format!(
            "corosync has delivered nothing for {}, so no VM is recovered, and the checks could not be repeated. Run \
             belay doctor on each host to test its MTU, and see: journalctl -u corosync",
            rough(age)
        );
        problems.push(Problem::new("ring", text));
    }
    problems.extend(of_members(&status, &state));
    let without_room = without_a_host(&state, &results.unprotected);
    let all_fail_over = without_room.is_empty() && results.unprotected.is_empty();
    problems.extend(without_room);
    // What cannot be checked is no problem that an administrator could solve. `belay vm check` names it.
    let of_hosts = results.findings.iter().filter(|report| report.finding.kind != FindingKind::Unverifiable);
    let of_hosts = of_hosts.map(|report| of_report(report, &status));
    let found = by_subject(
        of_hosts.chain(migrations::of_cpus(&state, results)).chain(migrations::of_reboots(&state)).collect(),
    );
    problems.extend(alarms(&status));
    let without_libvirt = status.all_alarms().into_iter().filter(|alarm| alarm.is(AlarmKind::HypervisorSilent));
    let unchecked: Vec<String> = without_libvirt.flat_map(|alarm| alarm.hosts).collect();
    let is_complete = status.quorate && stale_age.is_none() && results.waiting_for.is_empty() && unchecked.is_empty();
    let has_services = state.config().is_some_and(|config| config.trees().next().is_some());
    let mut fine = if is_complete { fine(&found, has_services) } else { Vec::new() };
    let has_keys = |member: &MemberStatus| state.corosync_file(member.id).is_some_and(|file| file.migration_keys);
    let without_keys: Vec<String> =
        status.members.iter().filter(|host| !has_keys(host)).map(|host| host.name.clone()).collect();
    if is_complete && without_keys.is_empty() {
        fine.push(ENCRYPTION);
    } else if !state.renewal().runs {
        let text = "its QEMU has no certificates from Belay, so its migrations are tunnelled, which is slower and ignores \
            migration_address. With qemu+tcp, they are not encrypted. Move /etc/pki/qemu away if it exists, and run: belay renew";
        let lacks_keys = |host: &&MemberStatus| {
            let could_have_them = state.corosync_file(host.id).is_some_and(|file| file.wants_migration_keys);
            let settings = state.config().and_then(|config| config.nodes.get(&host.id));
            let has_network = settings.is_some_and(|it| it.migration_address.is_some());
            host.online
                && !has_keys(host)
                && (could_have_them || has_network || without_keys.len() < status.members.len())
        };
        let hosts: Vec<String> = status.members.iter().filter(lacks_keys).map(|host| host.name.clone()).collect();
        problems.extend((!hosts.is_empty()).then(|| Problem { hosts, ..Problem::new(ENCRYPTION, text) }));
    }
    problems.extend(found);
    problems.extend(without_a_second_host(results, &status));
    if !results.waiting_for.is_empty() {
        let hosts = names(&results.waiting_for, &status);
        let text = format!(
            "{hosts} did not finish within {wait}, so older results are shown; use a longer --wait, or run there: \
             systemctl status belayd"
        );
        problems.push(Problem::new("unfinished checks", text));
    }
    if !unchecked.is_empty() {
        let text = "its checks cannot run while its libvirt is unresponsive, so older results are shown";
        problems.push(Problem { hosts: unchecked, ..Problem::new("unfinished checks", text) });
    }
    let host = status.members.iter().find(|member| member.local).map(|member| member.name.clone());
    let quorum = with_absent_hosts(&status).or_else(|| with_all_hosts(&status, &state, all_fail_over));
    let (nfs_shares, advice) = (checks::nfs_shares(results, &status), advice::of_cluster(&state, results));
    Ok(DoctorReport { host: host.unwrap_or_default(), problems, fine, nfs_shares, advice, quorum })
}

/// Groups the problems by subject, in order of first appearance. Several kinds of findings share a subject, which
/// should get only one heading.
fn by_subject(mut problems: Vec<Problem>) -> Vec<Problem> {
    let subjects: Vec<&str> = problems.iter().map(|problem| problem.subject).collect();
    problems.sort_by_cached_key(|problem| subjects.iter().position(|subject| *subject == problem.subject));
    problems
}

fn with_all_hosts(status: &Status, state: &State, all_fail_over: bool) -> Option<String> {
    if status.witnesses.iter().any(|witness| witness.votes && !witness.problems.is_empty()) {
        return Some(
            "Until its tie-breaker works again, this cluster may not survive the loss of half of its hosts.".to_owned(),
        );
    }
    let is_at_risk = status.members.iter().any(|member| state.power_loss_risk(member.id).is_some());
    let caveat = " But if a host loses power together with its BMC, its VMs stay down until you run belay ack-fence: \
        see \"fencing\" above.";
    let stranded = if all_fail_over || status.members.len() < 2 {
        ""
    } else {
        " Not all VMs and services would find a host: see above."
    };
    Some(quorum::sentences(state.config()?) + if is_at_risk { caveat } else { "" } + stranded)
}

/// The quorum summary while hosts are absent. The usual sentence about how many failures the cluster tolerates would
/// then be a false promise.
fn with_absent_hosts(status: &Status) -> Option<String> {
    let hosts = || status.members.iter().filter(|member| member.configured);
    let (all, online) = (hosts().count(), hosts().filter(|member| member.online).count());
    let next = if status.quorate { " To see what another loss would do, run: belay check --survives 1" } else { "" };
    (online < all).then(|| format!("This cluster has only {online} of its {all} hosts.{next}"))
}

fn without_a_second_host(results: &ChecksReply, status: &Status) -> Vec<Problem> {
    let of = |kind, subject| {
        let alike = checks::unprotected(results, status, kind).into_iter();
        alike.map(move |(place, reason, names)| (Problem::new(subject, format!("can run on {place}: {reason}")), names))
    };
    let vms = of(ServiceName::VM, "VMs without a second host").map(|(problem, vms)| Problem { vms, ..problem });
    let services = of(ServiceName::RESOURCE_GROUP, "services without a second host");
    vms.chain(services.map(|(problem, services)| Problem { services, ..problem })).collect()
}

/// The problems of members: hosts that are absent, and hosts for which fencing might not work.
fn of_members(status: &Status, state: &State) -> Vec<Problem> {
    let mut problems = Vec::new();
    for member in status.members.iter().filter(|member| member.configured && member.state != MemberState::Online) {
        // The advice below is to run `belay doctor` on the host, which is impossible while it is off. Its alarm already
        // says what to do.
        if status
            .alarm_details
            .iter()
            .any(|alarm| alarm.is(AlarmKind::HostStaysOff) && alarm.hosts.contains(&member.name))
        {
            continue;
        }
        let text = format!("it is not in the cluster: {}", member.detail);
        let problem = Problem::new("hosts", text.trim_end_matches([':', ' '])).fixed_by("belay doctor");
        problems.push(Problem { hosts: vec![member.name.clone()], ..problem });
    }
    // Merge hosts with the same reason into one problem. A reason may end in a command with the host's name, so that
    // name is stripped first.
    let mut unprotected: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (member, reason) in status.members.iter().filter_map(|member| Some((member, member.unprotected.as_ref()?))) {
        // The status has only one reason per host, and so no remedy for a power loss beside another gap.
        let power_loss = state.power_loss_risk(member.id);
        let other = if power_loss.is_some() { state.other_fencing_gap(member.id) } else { Some(reason.clone()) };
        for reason in power_loss.into_iter().chain(other) {
            let reason = reason.strip_suffix(&format!(" {}", member.name)).unwrap_or(&reason).to_owned();
            unprotected.entry(reason).or_default().push(member.name.clone());
        }
    }
    problems
        .extend(unprotected.into_iter().map(|(reason, hosts)| Problem { hosts, ..Problem::new("fencing", reason) }));
    problems
}

/// The spare capacity check: simulates the loss of each host, and reports services that could then not be placed.
///
/// It skips services that can run on only one host, and hosts without a fence method, because other subjects report
/// those.
fn without_a_host(state: &State, unprotected: &[Unprotected]) -> Vec<Problem> {
    let what_if = WhatIf::of(state.clone());
    let Ok(survival) = what_if.and_then(|what_if| survival(&what_if, 1)) else { return Vec::new() };
    let has_method = |node: &NodeId| {
        let node = state.config().and_then(|config| config.nodes.get(node));
        node.is_some_and(|node| !node.methods.is_empty())
    };
    let problem = |Loss { hosts, quorate, without_a_place: mut services, .. }| {
        let lost = hosts.first().filter(|node| quorate && has_method(node))?;
        services.retain(|name, _| unprotected.iter().all(|vm| vm.service != *name));
        let (_, reason) = services.first_key_value()?;
        let names: Vec<String> = services.keys().map(ToString::to_string).collect();
        let text = format!("without {}, there is no host for {}: {reason}", state.node_name(*lost), several(&names));
        Some(Problem::new("spare capacity", text))
    };
    survival.losses.into_iter().filter_map(problem).collect()
}

/// The alarms that no other subject shows.
fn alarms(status: &Status) -> impl Iterator<Item = Problem> {
    let shown = [
        AlarmKind::RingSilent,
        AlarmKind::VmsConflict,
        AlarmKind::LockManagerProblem,
        AlarmKind::MigrationBroken,
        AlarmKind::FailoverAtRisk,
        AlarmKind::VmUnprotected,
        AlarmKind::ManyVmsUnprotected,
        AlarmKind::ServiceUnprotected,
    ];
    let others = status.all_alarms().into_iter().filter(move |alarm| !shown.iter().any(|kind| alarm.is(*kind)));
    others.map(|Alarm { name, text, hosts, services, .. }| Problem {
        alarm: Some(name),
        hosts,
        vms: of_kind(&services, ServiceName::VM),
        services: of_kind(&services, ServiceName::RESOURCE_GROUP),
        ..Problem::new("alarms", text)
    })
}

fn of_kind(names: &[ServiceName], kind: &str) -> Vec<String> {
    names.iter().filter(|name| name.kind() == kind).map(|name| name.name().to_owned()).collect()
}

fn of_report(report: &CheckReport, status: &Status) -> Problem {
    let finding = &report.finding;
    // A conflict is between definitions, so it would be misleading to name the hosts that reported it.
    let hosts = if finding.kind.is_between_vms() { [].iter() } else { report.hosts.iter() };
    let (subject, concerned) = if report.services.is_empty() {
        (subject(finding.kind), &report.vms)
    } else {
        (subject_of_services(finding.kind), &report.services)
    };
    Problem {
        subject,
        alarm: None,
        hosts: hosts.map(|host| names(&[*host], status)).collect(),
        vms: report.vms.clone(),
        services: report.services.clone(),
        text: finding.text.clone(),
        fix: finding.fix.as_ref().map(|fix| command(fix, concerned)),
        safe: finding.repair.is_some(),
        repair: finding.repair.clone(),
    }
}
