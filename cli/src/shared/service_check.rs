//! Implements `belay vm check` and `belay service check`, in which each host checks whether it could run each VM or
//! resource group.
//!
//! The command waits for the results, and prints each finding once, with all the names that it applies to.

use super::checks::{self, AS_FAR_AS_CHECKED, command, names, several};
use super::console::{Console, Failure};
use super::daemon::{connect_and_warn, named_service};
use super::request::TIMEOUT_STATUS;
use belay_proto::check::FindingKind;
use belay_proto::control::{CheckReport, ChecksReply, Status};
use belay_proto::text::word;
use belay_proto::{ServiceName, Span};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;
use std::time::{Duration, Instant};

/// The exit status if something has no host to fail over to, or if two definitions conflict.
const PROBLEM_STATUS: u8 = 3;
/// How long `belay vm add` and `belay service add` wait for the hosts.
const WAIT_AFTER_ADD: Duration = Duration::from_secs(15);

/// Checks all services of one kind ([`ServiceName::kind`]), or only the one in `name`.
pub(crate) fn run(
    socket: &Path,
    kind: &str,
    name: Option<&str>,
    wait: Span,
    console: &mut Console,
) -> Result<u8, Failure> {
    let (client, mut status) = connect_and_warn(socket, console)?;
    status.services.retain(|service| service.name.kind() == kind);
    let one = name.map(|name| named_service(&status, name)).transpose()?;
    let mut results = checks::round(client, socket, &status, wait, console)?;
    keep_only(&mut results, kind, one.as_ref());
    console.print_result(&results, |results, _| screen(results, &status, kind, one.as_ref()))?;
    let conflicts = results.findings.iter().any(|report| report.finding.kind == FindingKind::Conflict);
    if !results.waiting_for.is_empty() {
        let text = format!(
            "{} did not finish within {wait}, so these are older results; see: belay status",
            names(&results.waiting_for, &status),
        );
        return Err(Failure::with_status(TIMEOUT_STATUS, text));
    }
    Ok(if conflicts || !results.unprotected.is_empty() { PROBLEM_STATUS } else { 0 })
}

/// Prints where newly added VMs or resource groups can run. The hosts check new services without being asked, so this
/// only waits for the results.
pub(crate) fn tell_after_add(socket: &Path, added: &[ServiceName], console: &mut Console) {
    let (check, it) = match added {
        [] => return,
        [one] => (format!("belay {} check {}", one.kind(), word(one.name())), "it"),
        [first, ..] => (format!("belay {} check", first.kind()), "they"),
    };
    let mut tell = || {
        let until = Instant::now() + WAIT_AFTER_ADD;
        let (_, status) = connect_and_warn(socket, console)?;
        let results = checks::results_until(until, socket, &status, console)?;
        if !results.waiting_for.is_empty() {
            return console
                .print(&format!("The hosts are still checking where {it} can run. For the result, run: {check}\n"));
        }
        added.iter().try_for_each(|one| {
            let mut results = results.clone();
            keep_only(&mut results, one.kind(), Some(one));
            console.print(&screen(&results, &status, one.kind(), Some(one)))
        })
    };
    if tell().is_err() {
        // The addition itself has succeeded, so a failure to fetch the results must not fail the command.
        console.print_error(&format!("See where {it} can run with: {check}"));
    }
}

/// Filters the results down to one kind of service, or to `one`. Findings about the hosts themselves are kept, unless
/// the user has asked for `one`.
fn keep_only(results: &mut ChecksReply, kind: &str, one: Option<&ServiceName>) {
    results.findings.retain(|report| match one {
        Some(one) => concerned(report, kind).iter().any(|name| name == one.name()),
        None => !concerned(report, kind).is_empty() || report.vms.is_empty() && report.services.is_empty(),
    });
    results.nfs_shares.retain_mut(|report| {
        report.vms.retain(|vm| kind == ServiceName::VM && one.is_none_or(|one| one.name() == vm));
        !report.vms.is_empty()
    });
    results.unprotected.retain(|found| found.service.kind() == kind && one.is_none_or(|one| found.service == *one));
}

fn concerned<'a>(report: &'a CheckReport, kind: &str) -> &'a [String] {
    if kind == ServiceName::RESOURCE_GROUP { &report.services } else { &report.vms }
}

fn screen(results: &ChecksReply, status: &Status, kind: &str, one: Option<&ServiceName>) -> String {
    let mut out = findings(results, status, kind);
    for line in checks::nfs_shares(results, status) {
        let _ = writeln!(out, "{line}\n");
    }
    for (place, reason, names) in checks::unprotected(results, status, kind) {
        let _ = writeln!(out, "Unprotected, can run on {place}: {}\n  {reason}\n", several(&names));
    }
    if !results.waiting_for.is_empty() {
        return out;
    }
    let all = status.services.iter().filter(|service| service.name.kind() == kind).count();
    let noun = if kind == ServiceName::RESOURCE_GROUP { "service" } else { "VM" };
    if one.is_some() && !results.unprotected.is_empty() {
        out.pop();
    }
    let is_unchecked = |report: &CheckReport| {
        matches!(report.finding.kind, FindingKind::NotChecked | FindingKind::Unverifiable)
            && !concerned(report, kind).is_empty()
    };
    let limit = if results.findings.iter().any(is_unchecked) { AS_FAR_AS_CHECKED } else { "" };
    let _ = match (one, results.unprotected.len()) {
        (Some(one), 0) => writeln!(out, "{one} can run on two hosts or more{limit}."),
        (Some(_), _) => Ok(()),
        (None, 0) if all == 0 => writeln!(out, "There is no {noun}; see: belay {kind} add --help"),
        (None, 0) if all == 1 => writeln!(out, "The {noun} can run on two hosts or more{limit}."),
        (None, 0) => writeln!(out, "Each of the {all} {noun}s can run on two hosts or more{limit}."),
        (None, _) if all == 1 => writeln!(out, "The {noun} is unprotected."),
        (None, 1) => writeln!(out, "1 of {all} {noun}s is unprotected."),
        (None, count) => writeln!(out, "{count} of {all} {noun}s are unprotected."),
    };
    if results.findings.iter().any(|report| concerned(report, kind).is_empty()) {
        out.push_str("The hosts themselves have problems too; run: belay doctor\n");
    }
    out
}

fn findings(results: &ChecksReply, status: &Status, kind: &str) -> String {
    let mut out = String::new();
    let mut by_names: BTreeMap<&[String], Vec<&CheckReport>> = BTreeMap::new();
    for report in &results.findings {
        by_names.entry(concerned(report, kind)).or_default().push(report);
    }
    for (concerned, reports) in by_names.into_iter().filter(|(concerned, _)| !concerned.is_empty()) {
        let _ = writeln!(out, "{}", several(concerned));
        for report in reports {
            // A conflict is between definitions, so it would be misleading to name the hosts that reported it.
            let conflict = report.finding.kind.is_between_vms();
            let hosts = if conflict { String::new() } else { format!("{}: ", names(&report.hosts, status)) };
            let _ = writeln!(out, "  {hosts}{}", report.finding.text);
            if let Some(fix) = &report.finding.fix {
                let _ = writeln!(out, "    run there: {}", command(fix, concerned));
            }
        }
        out.push('\n');
    }
    out
}
