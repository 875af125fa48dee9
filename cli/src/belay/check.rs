//! `belay check`: checks a `cluster.conf` before a daemon uses it. With `--survives`, checks that all services have a
//! host after the loss of any host.

use super::config::versions::Versions;
use super::config::{cluster_conf, corosync};
use super::options::Check;
use super::simulate;
use super::{exposure, fence_agents};
use crate::client::describe;
use crate::console::{Console, Failure, plain};
use belay_config::{Diagnostic, MAX_BYTES, Reading, Severity, decode, read_bytes};
use belay_engine::rehearsal::{Rehearsal, Survival, survival};
use belay_engine::state::State;
use belay_proto::control::MemberStatus;
use serde_json::json;
use std::fmt::Write;
use std::fs::File;
use std::io::Read;
use std::path::Path;

/// A host could not be fenced, never was, or cannot be checked.
const UNPROTECTED_STATUS: u8 = 3;

pub(super) fn run(socket: &Path, check: &Check, console: &mut Console) -> Result<u8, Failure> {
    if check.protected {
        return protected(socket, console);
    }
    let Some(hosts) = check.survives else {
        return read(socket, &check.file.clone().unwrap_or_else(cluster_conf), console);
    };
    let rehearsal = match &check.file {
        None => {
            let mut out = String::new();
            let rehearsal = simulate::live(socket, &mut out)?;
            console.print(&out)?;
            rehearsal
        }
        Some(file) => {
            let status = read(socket, file, console)?;
            if status != 0 {
                return Ok(status);
            }
            simulate::switched_on(file)?
        }
    };
    report_survival(&rehearsal, usize::from(hosts), console)
}

/// Prints the hosts whose VMs might not be recovered.
fn protected(socket: &Path, console: &mut Console) -> Result<u8, Failure> {
    let (_, status) = super::connect(socket)?;
    let hosts: Vec<&MemberStatus> = status.members.iter().filter(|member| member.configured).collect();
    if hosts.is_empty() {
        let text = "belay: no host can be checked, because no configuration is in force yet; see: belay status";
        return Err(Failure::new(UNPROTECTED_STATUS, text));
    }
    let doubted = hosts.iter().filter_map(|host| {
        let reason = host.unprotected.as_deref().or_else(|| unjudged(host, hosts.len(), status.quorate))?;
        Some(MemberStatus { unprotected: Some(reason.to_owned()), ..(*host).clone() })
    });
    let doubted: Vec<MemberStatus> = doubted.collect();
    console.print_result(&doubted, |doubted, _| {
        if doubted.is_empty() {
            return "Each host is protected: its fence device or its watchdog can prove that it is off.\n".to_owned();
        }
        let line = |host: &MemberStatus| {
            let verdict = if host.online && status.quorate { "is UNPROTECTED" } else { "may be UNPROTECTED" };
            format!("{} {verdict}: {}\n", host.name, host.unprotected.as_deref().unwrap_or_default())
        };
        doubted.iter().map(line).collect()
    })?;
    Ok(if doubted.is_empty() { 0 } else { UNPROTECTED_STATUS })
}

/// Why a host does not count as protected although the daemon has no objection. The daemon judges only the online hosts of a
/// cluster with several, and without quorum its judgement is old.
fn unjudged(host: &MemberStatus, hosts: usize, quorate: bool) -> Option<&'static str> {
    if hosts == 1 {
        Some("it is the only host, so no other one can fence it or start its VMs: see belay invite --help")
    } else if !host.online {
        Some("it is not in the cluster, so its fence devices are not checked: check again when it is back")
    } else if !quorate {
        Some("no host is fenced or checked without quorum: start the other hosts")
    } else {
        None
    }
}

/// Simulates each loss, and prints the services that would have no host.
fn report_survival(rehearsal: &Rehearsal, hosts: usize, console: &mut Console) -> Result<u8, Failure> {
    let survival = survival(rehearsal, hosts).map_err(simulate::simulation_error)?;
    let state = rehearsal.state();
    let mut out = String::new();
    for (name, reason) in &survival.already {
        let _ = writeln!(out, "{name} has no place already: {reason}");
    }
    for loss in &survival.losses {
        let names: Vec<String> = loss.hosts.iter().map(|node| state.node_name(*node)).collect();
        let names = names.join(" and ");
        if !loss.quorate {
            let _ = writeln!(out, "without {names}: the others make no quorum, and nothing is recovered");
        } else if loss.without_a_place.is_empty() {
            let _ = writeln!(out, "without {names}: every service has a place");
        }
        for (name, reason) in loss.without_a_place.iter().filter(|_| loss.quorate) {
            let _ = writeln!(out, "without {names}: {name} has no place: {reason}");
        }
    }
    report_unknown_sizes(&survival, state, &mut out);
    let given = survival.is_given() && !survival.losses.is_empty();
    let _ = writeln!(out, "{}", verdict(given, hosts));
    console.print_result(&survival, |_, _| plain(&out))?;
    Ok(if given { 0 } else { simulate::NO_PLACE_STATUS })
}

fn verdict(given: bool, hosts: usize) -> String {
    let hosts = if hosts == 1 { "any one host".to_owned() } else { format!("any {hosts} hosts") };
    if given {
        format!("The cluster survives the loss of {hosts}.")
    } else {
        format!("The cluster does NOT survive the loss of {hosts}.")
    }
}

/// Prints what has no known size, because the check cannot count its memory.
fn report_unknown_sizes(survival: &Survival, state: &State, out: &mut String) {
    if !survival.unsized_services.is_empty() {
        let names: Vec<String> = survival.unsized_services.iter().map(ToString::to_string).collect();
        let _ =
            writeln!(out, "not counted, because their size is unknown: {} (set memory= and vcpus=)", names.join(", "));
    }
    if !survival.unsized_hosts.is_empty() {
        let names: Vec<String> = survival.unsized_hosts.iter().map(|node| state.node_name(*node)).collect();
        let _ = writeln!(out, "hosts of unknown memory, assumed to have enough: {} (set memory=)", names.join(", "));
    }
}

/// Opens a configuration and reads its bytes.
pub(crate) fn open(file: &Path) -> Result<(File, Vec<u8>), Failure> {
    let failed = |error| Failure::new(1, format!("belay: cannot read {}: {}", file.display(), describe(&error)));
    let mut bytes = Vec::new();
    // One byte above the limit is enough for the reader to refuse the file.
    let limit = u64::try_from(MAX_BYTES).unwrap_or(u64::MAX).saturating_add(1);
    let opened = File::open(file).map_err(failed)?;
    (&opened).take(limit).read_to_end(&mut bytes).map_err(failed)?;
    Ok((opened, bytes))
}

/// Prints the findings of the reader.
pub(crate) fn print_findings(reading: &Reading, console: &mut Console) -> Result<(), Failure> {
    if console.terminal {
        console.print(&reading.render(console.colour))?;
    } else {
        for finding in &reading.diagnostics {
            console.print(&format!("{finding}\n"))?;
            if let Some(help) = &finding.help {
                console.print(&format!("  help: {help}\n"))?;
            }
        }
    }
    Ok(())
}

/// Makes errors of the mistakes that the configuration in force does not have. Without a daemon, each file counts as new.
pub(crate) fn refuse_new_mistakes(reading: &mut Reading, socket: &Path) {
    reading.refuse_new_mistakes(|| Some(Versions::new(socket.to_owned()).text_or_in_force(None).ok()?.1));
}

/// Reads a file and prints all findings.
fn read(socket: &Path, file: &Path, console: &mut Console) -> Result<u8, Failure> {
    let name = file.display().to_string();
    let (opened, bytes) = open(file)?;
    let mut reading = read_bytes(&name, &bytes);
    if let (Some(cluster), Ok(text)) = (&reading.cluster, decode(&bytes)) {
        let agents = fence_agents::ask(cluster);
        reading.compare_with_agents(&text, &agents);
        reading.check_fencing(&text, None);
    }
    refuse_new_mistakes(&mut reading, socket);
    print_findings(&reading, console)?;
    let exposed = match &reading.cluster {
        Some(cluster) => exposure::warnings(file, &opened, cluster)
            .map_err(|error| Failure::new(1, format!("belay: cannot read {name}: {}", describe(&error))))?,
        None => Vec::new(),
    };
    for warning in &exposed {
        console.print(&format!("warning: {warning}\n"))?;
    }
    let differences = reading.cluster.as_deref().map(corosync::differences).unwrap_or_default();
    for difference in &differences {
        console.print(&format!("warning: corosync.conf on this host was written by hand: {difference}\n"))?;
    }
    let warnings = reading.of(Severity::Warning).count() + exposed.len() + differences.len();
    let findings = reading.diagnostics.iter().map(|finding| {
        let Diagnostic { severity, message, help, line, column, .. } = finding;
        json!({ "severity": severity.word(), "message": message, "help": help, "line": line, "column": column })
    });
    let others = exposed.iter().chain(&differences);
    let others = others.map(|message| json!({ "severity": "warning", "message": message }));
    let value = json!({
        "file": name,
        "usable": reading.cluster.is_some(),
        "findings": findings.chain(others).collect::<Vec<_>>(),
    });
    console.print_result(&value, |_, _| match &reading.cluster {
        None => {
            let errors = reading.of(Severity::Error).count();
            format!("{name} cannot be used: errors: {errors}, warnings: {warnings}\n")
        }
        Some(cluster) => format!(
            "{name} can be used: cluster {}, version {}, members: {}, VMs: {}, warnings: {warnings}\n",
            cluster.name,
            cluster.version,
            cluster.nodes.len(),
            cluster.services.len(),
        ),
    })?;
    Ok(u8::from(reading.has_errors()))
}
