//! `belay vm check`: all hosts check which VMs can run on them. The command waits for their results and prints each finding
//! once for all VMs and hosts that it concerns.

use super::options::VmCheck;
use crate::shared::checks::{self, command, names, several};
use crate::shared::console::{Console, Failure};
use crate::shared::daemon::{ask, no_service};
use crate::shared::names::find_service;
use crate::shared::request::TIMEOUT_STATUS;
use belay_proto::ServiceName;
use belay_proto::check::FindingKind;
use belay_proto::control::{CheckReport, ChecksReply, Status};
use belay_proto::text::word;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;
use std::time::{Duration, Instant};

/// Some VM has no second host, or two definitions conflict.
const PROBLEM_STATUS: u8 = 3;
/// How long `belay vm add` waits for the hosts.
const FIRST_CHECK: Duration = Duration::from_secs(15);

pub(super) fn run(socket: &Path, check: &VmCheck, console: &mut Console) -> Result<u8, Failure> {
    let (client, status) = ask(socket, console)?;
    let vm = check.name.as_ref().map(|name| find_service(&status, name)).transpose();
    let vm = vm.map_err(|text| no_service(&text))?;
    let mut results = checks::round(client, socket, &status, check.wait, console)?;
    if let Some(vm) = &vm {
        keep_only(&mut results, vm);
    }
    console.print_result(&results, |results, _| screen(results, &status, vm.as_ref()))?;
    let conflicts = results.findings.iter().any(|report| report.finding.kind == FindingKind::Conflict);
    if !results.waiting_for.is_empty() {
        let text = format!(
            "belay: {} did not finish within {}, so these are older results; see: belay status",
            names(&results.waiting_for, &status),
            check.wait
        );
        return Err(Failure::new(TIMEOUT_STATUS, text));
    }
    Ok(if conflicts || !results.unprotected.is_empty() { PROBLEM_STATUS } else { 0 })
}

/// Tells where a VM can run that was just added. Its hosts check that by themselves.
pub(super) fn tell_after_add(socket: &Path, vm: &ServiceName, console: &mut Console) -> Result<(), Failure> {
    let until = Instant::now() + FIRST_CHECK;
    let (_, status) = ask(socket, console)?;
    let mut results = checks::results_until(until, socket, &status, console)?;
    if !results.waiting_for.is_empty() {
        let name = word(vm.name());
        return console
            .print(&format!("The hosts still check where it can run. See that with: belay vm check {name}\n"));
    }
    keep_only(&mut results, vm);
    console.print(&screen(&results, &status, Some(vm)))
}

fn keep_only(results: &mut ChecksReply, vm: &ServiceName) {
    results.findings.retain(|report| report.vms.iter().any(|name| name == vm.name()));
    results.unprotected.retain(|unprotected| unprotected.service == *vm);
}

fn screen(results: &ChecksReply, status: &Status, vm: Option<&ServiceName>) -> String {
    let mut out = String::new();
    let mut of_vms: BTreeMap<&[String], Vec<&CheckReport>> = BTreeMap::new();
    for report in results.findings.iter().filter(|report| !report.vms.is_empty()) {
        of_vms.entry(&report.vms).or_default().push(report);
    }
    for (vms, reports) in of_vms {
        let _ = writeln!(out, "{}", several(vms));
        for report in reports {
            // A conflict is in the definitions, and not on a host.
            let conflict = report.finding.kind == FindingKind::Conflict;
            let hosts = if conflict { String::new() } else { format!("{}: ", names(&report.hosts, status)) };
            let _ = writeln!(out, "  {hosts}{}", report.finding.text);
            if let Some(fix) = &report.finding.fix {
                let _ = writeln!(out, "    run there: {}", command(fix, vms));
            }
        }
        out.push('\n');
    }
    for (place, reason, vms) in checks::unprotected(results, status) {
        let _ = writeln!(out, "Unprotected, can run on {place}: {}\n  {reason}\n", several(&vms));
    }
    if !results.waiting_for.is_empty() {
        return out;
    }
    let vms = status.services.iter().filter(|service| service.name.kind() == ServiceName::VM).count();
    if vm.is_some() && !results.unprotected.is_empty() {
        out.pop();
    }
    let _ = match (vm, results.unprotected.len()) {
        (Some(vm), 0) => writeln!(out, "{vm} can run on two hosts or more."),
        (Some(_), _) => Ok(()),
        (None, 0) => writeln!(out, "Each of the {vms} VMs can run on two hosts or more."),
        (None, count) => writeln!(out, "{count} of {vms} VMs are unprotected."),
    };
    if results.findings.iter().any(|report| report.vms.is_empty()) {
        out.push_str("The hosts themselves have problems too: belay doctor\n");
    }
    out
}
