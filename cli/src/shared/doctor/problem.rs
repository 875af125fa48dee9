//! The problems that `belay doctor` reports, their grouping into subjects, and the text of the report.

use crate::shared::checks::several;
use crate::shared::names::host_name;
use belay_proto::check::FindingKind;
use belay_proto::repair::Repair;
use serde::Serialize;
use std::collections::BTreeSet;
use std::fmt::Write;

/// The subject (the heading in the report) for each kind of finding.
const SUBJECTS: [(FindingKind, &str); 16] = [
    (FindingKind::Conflict, "conflicts between VMs"),
    (NEED, "needs of VMs"),
    (FindingKind::OtherManager, "other managers of VMs"),
    (FindingKind::LockManager, "lock managers"),
    (FindingKind::StorageSetting, "storage settings"),
    (FindingKind::Name, "names"),
    (FindingKind::Clock, "clocks"),
    (FindingKind::Link, "links"),
    (FindingKind::ForwardDelay, "bridges"),
    (FindingKind::Migration, "live migration"),
    (FindingKind::Watchdog, "watchdogs"),
    (FindingKind::Updates, "automatic updates"),
    (FindingKind::PowerButton, "power buttons"),
    (FindingKind::ShutdownDelay, "shutdown delays"),
    (FindingKind::SkippedProgram, "program folders"),
    (FindingKind::NotChecked, "unfinished checks"),
];
/// The kind that represents, in `SUBJECTS`, all findings that prevent a VM from starting.
const NEED: FindingKind = FindingKind::Definition;
/// The subject of findings that prevent a resource group from starting on a host.
const NEEDS_OF_SERVICES: &str = "needs of services";
/// The subject of all other findings about a resource group.
const RISKS_OF_SERVICES: &str = "risks for services";

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Problem {
    pub(crate) subject: &'static str,
    /// The name of the alarm, if it is one.
    pub(crate) alarm: Option<String>,
    /// The hosts where it was found; none if it concerns the whole cluster.
    pub(crate) hosts: Vec<String>,
    pub(crate) vms: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) services: Vec<String>,
    pub(crate) text: String,
    /// The command that solves it, on each of the hosts.
    pub(crate) fix: Option<String>,
    /// Whether `--fix` solves it.
    pub(crate) safe: bool,
    /// The repair that `--fix` would run.
    #[serde(skip)]
    pub(crate) repair: Option<Repair>,
}

impl Problem {
    /// A problem of the whole cluster, or of the host that runs the command.
    pub(crate) fn new(subject: &'static str, text: impl Into<String>) -> Self {
        Self {
            subject,
            alarm: None,
            hosts: Vec::new(),
            vms: Vec::new(),
            services: Vec::new(),
            text: text.into(),
            fix: None,
            safe: false,
            repair: None,
        }
    }

    pub(super) fn fixed_by(self, command: impl Into<String>) -> Self {
        Self { fix: Some(command.into()), ..self }
    }
}

pub(crate) fn subject(kind: FindingKind) -> &'static str {
    let kind = match kind {
        FindingKind::QuorumDevice => FindingKind::Link,
        FindingKind::StorageLock | FindingKind::UnsafeCache => FindingKind::StorageSetting,
        FindingKind::WatchdogDriver => FindingKind::Watchdog,
        FindingKind::SharedPort => FindingKind::Conflict,
        FindingKind::AfterBoot => NEED,
        kind if kind.prevents_start() => NEED,
        kind => kind,
    };
    SUBJECTS.iter().find(|(known, _)| *known == kind).map_or("others", |(_, subject)| subject)
}

/// The subject of a finding about services.
pub(crate) fn subject_of_services(kind: FindingKind) -> &'static str {
    match kind {
        FindingKind::NotChecked => subject(kind),
        kind if kind.prevents_start() => NEEDS_OF_SERVICES,
        _ => RISKS_OF_SERVICES,
    }
}

/// The subjects that were checked without a finding. A subject whose checks did not finish is not included.
pub(crate) fn fine(problems: &[Problem], has_services: bool) -> Vec<&'static str> {
    let checked = SUBJECTS.iter().filter(|(kind, _)| *kind != FindingKind::NotChecked).map(|(_, subject)| *subject);
    let of_services: &[_] = if has_services { &[NEEDS_OF_SERVICES, RISKS_OF_SERVICES] } else { &[] };
    let checked = checked.chain(of_services.iter().copied());
    let unfinished = || problems.iter().filter(|problem| problem.subject == subject(FindingKind::NotChecked));
    let is_unknown = |name: &str| {
        name == subject(NEED) && unfinished().any(|problem| !problem.vms.is_empty())
            || name == NEEDS_OF_SERVICES && unfinished().any(|problem| !problem.services.is_empty())
    };
    checked.filter(|name| !is_unknown(name) && problems.iter().all(|problem| problem.subject != *name)).collect()
}

/// Formats the problems, with a heading wherever the subject changes.
pub(crate) fn list(problems: &[Problem]) -> String {
    let (mut out, mut last) = (String::new(), "");
    for Problem { subject, alarm, hosts, vms, services, text, fix, .. } in problems {
        if *subject != last {
            let gap = if last.is_empty() { "" } else { "\n" };
            let _ = writeln!(out, "{gap}{subject}");
            last = subject;
        }
        // A text is worded for a single host ("its clock"), so a list of hosts needs "each of".
        let each = if hosts.len() > 1 { "each of " } else { "" };
        let places = [format!("{each}{}", hosts.join(", ")), several(vms), several(services)];
        // The text of an alarm already names its hosts and services, so it gets no prefix.
        let places: String = places
            .iter()
            .filter(|place| !place.is_empty() && alarm.is_none())
            .map(|place| format!("{place}: "))
            .collect();
        let _ = writeln!(out, "  {places}{text}");
        if let Some(fix) = fix {
            let there = if hosts.is_empty() { "" } else { " there" };
            let _ = writeln!(out, "    run{there}: {fix}");
        }
        if let Some(alarm) = alarm {
            let _ = writeln!(out, "    more: belay help {alarm}");
        }
    }
    out
}

/// The exit status if there are problems.
const PROBLEM_STATUS: u8 = 3;

/// The result of `belay doctor`.
#[derive(Debug, Serialize)]
pub(crate) struct DoctorReport {
    /// The host that ran the command.
    pub(crate) host: String,
    pub(crate) problems: Vec<Problem>,
    /// What was checked without a finding.
    pub(crate) fine: Vec<&'static str>,
    /// For each NFS 4 share with disks of VMs, whether a failover waits for its lease.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) nfs_shares: Vec<String>,
    /// Recommended changes, which do not count as problems.
    pub(crate) advice: Vec<String>,
    /// A sentence on how many host failures the cluster can tolerate.
    pub(crate) quorum: Option<String>,
}

impl DoctorReport {
    /// A report about this host alone, for when the daemon has not answered.
    pub(crate) fn of_this_host(problems: Vec<Problem>) -> Self {
        let (fine, nfs_shares, advice) = Default::default();
        Self { host: host_name(), problems, fine, nfs_shares, advice, quorum: None }
    }

    pub(crate) fn status(&self) -> u8 {
        if self.problems.is_empty() { 0 } else { PROBLEM_STATUS }
    }

    pub(crate) fn screen(&self) -> String {
        let mut end = String::new();
        if !self.nfs_shares.is_empty() {
            let _ = writeln!(end, "NFS locks\n  {}\n", self.nfs_shares.join("\n  "));
        }
        if !self.advice.is_empty() {
            let _ = writeln!(end, "recommended\n  {}\n", self.advice.join("\n  "));
        }
        if !self.fine.is_empty() {
            let _ = writeln!(end, "No problems found in: {}.", self.fine.join(", "));
        }
        if let Some(quorum) = &self.quorum {
            let _ = writeln!(end, "{quorum}");
        }
        let safe = self.problems.iter().filter(|problem| problem.safe);
        let hosts: BTreeSet<&str> = safe.flat_map(|problem| &problem.hosts).map(String::as_str).collect();
        if !hosts.is_empty() {
            let hosts: Vec<&str> = hosts.into_iter().collect();
            let _ = writeln!(end, "To fix some of these problems, run belay doctor --fix on: {}", hosts.join(", "));
        }
        let gap = if self.problems.is_empty() || end.is_empty() { "" } else { "\n" };
        format!("{}{gap}{end}", list(&self.problems))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_documentation_explains_every_subject() {
        let page = include_str!("../../../../docs/reference/doctor.md");
        let rows = page.lines().filter_map(|line| line.strip_prefix("| ")?.split(" |").next());
        let explained: Vec<&str> = rows.flat_map(|subjects| subjects.split(", ")).collect();
        let subjects = SUBJECTS.iter().map(|(_, subject)| *subject).chain([NEEDS_OF_SERVICES, RISKS_OF_SERVICES]);
        let missing = subjects.filter(|subject| !explained.contains(subject));
        assert_eq!(missing.count(), 0, "{explained:?}");
    }
}
