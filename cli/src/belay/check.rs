//! `belay check`: validates a `cluster.conf` before a daemon uses it.
//!
//! With `--survives`, it checks that all services could be placed after the loss of any hosts. With `--protected`, it
//! checks that each host could be fenced.

use crate::shared::checks::AS_FAR_AS_CHECKED;
use crate::shared::config::findings::{open, print_findings, refuse_new_mistakes};
use crate::shared::config::{corosync, exposure, fence_agents, missing_on_hosts, ocf_agents, secret_files};
use crate::shared::console::{Console, Failure, plain};
use crate::shared::daemon::connect;
use crate::shared::paths::cluster_conf;
use crate::shared::simulation;
use crate::shared::simulation::warnings::{assumption, of_loss};
use belay_config::{Cluster, Diagnostic, Severity, decode, read_bytes};
use belay_engine::state::State;
use belay_engine::what_if::{Survival, WhatIf};
use belay_proto::NodeId;
use belay_proto::control::MemberStatus;
use clap::Args;
use serde_json::json;
use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::{Path, PathBuf};

/// The exit status of `--protected` if some host cannot be fenced, has never been fenced, or cannot be checked.
const UNPROTECTED_STATUS: u8 = 3;

/// Validate a cluster.conf, or check failover capacity or fencing
#[derive(Debug, Args)]
#[command(after_help = "\
The command changes nothing, and does not affect running VMs.

Examples:
  belay check
  belay check /root/cluster.conf.new
  belay check --survives 1                        check the running cluster
  belay check --survives 1 cluster.conf.new       the same with this file
  belay check --protected                         check that fencing would work

Exit status: 0 valid, possibly with warnings; 1 invalid; with --survives, 3 if a
VM or service would have no host; with --protected, 3 if a host is unprotected
or is not a member of the cluster.")]
pub(super) struct Check {
    /// The file to check [default: /etc/cluster/cluster.conf, or the running cluster with --survives]
    file: Option<PathBuf>,
    /// Check that every VM and service still has a host with enough memory if any HOSTS hosts fail
    #[arg(long, value_name = "HOSTS", value_parser = clap::value_parser!(u8).range(1..=3))]
    survives: Option<u8>,
    /// Check that each host of the running cluster could be fenced
    #[arg(long, conflicts_with_all = ["file", "survives"])]
    protected: bool,
}

pub(super) fn run(socket: &Path, check: &Check, console: &mut Console) -> Result<u8, Failure> {
    if check.protected {
        return check_protection(socket, console);
    }
    let Some(hosts) = check.survives else {
        return check_file(socket, &check.file.clone().unwrap_or_else(cluster_conf), console);
    };
    let what_if = match &check.file {
        None => {
            let mut out = String::new();
            let what_if = simulation::live(socket, &mut out)?;
            console.print(&out)?;
            what_if
        }
        Some(file) => {
            let status = check_file(socket, file, console)?;
            if status != 0 {
                return Ok(status);
            }
            simulation::begin(socket, file)?.0
        }
    };
    report_survival(&what_if, check.file.is_none(), usize::from(hosts), console)
}

/// Prints the hosts whose VMs might not be recovered.
fn check_protection(socket: &Path, console: &mut Console) -> Result<u8, Failure> {
    let (_, status) = connect(socket)?;
    let hosts: Vec<&MemberStatus> = status.members.iter().filter(|member| member.configured).collect();
    if hosts.is_empty() {
        let text = "no host can be checked, because no configuration is active yet; see: belay status";
        return Err(Failure::with_status(UNPROTECTED_STATUS, text));
    }
    let doubted = hosts.iter().filter_map(|host| {
        let reason = host.unprotected.as_deref().or_else(|| why_not_assessed(host, hosts.len(), status.quorate))?;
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

/// Why a host cannot be called protected although the daemon reports no problem for it.
///
/// The daemon assesses only online hosts, and only in a cluster with several. Without quorum, its assessment is stale.
fn why_not_assessed(host: &MemberStatus, hosts: usize, quorate: bool) -> Option<&'static str> {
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
fn report_survival(what_if: &WhatIf, is_live: bool, hosts: usize, console: &mut Console) -> Result<u8, Failure> {
    let survival = simulation::survival(what_if, hosts).map_err(Failure::of)?;
    let state = what_if.state();
    let mut out = String::new();
    for (name, reason) in &survival.already {
        let _ = writeln!(out, "{name} already has no host: {reason}");
    }
    let mut harmful = Vec::new();
    for loss in &survival.losses {
        let names: Vec<String> = loss.hosts.iter().map(|node| state.node_name(*node)).collect();
        let names = names.join(" and ");
        if !loss.quorate || !loss.without_a_place.is_empty() {
            harmful.push(names.clone());
        }
        if !loss.quorate {
            let _ = writeln!(out, "without {names}: the other hosts have no quorum, and nothing is recovered");
            for host in &loss.resets {
                let _ = writeln!(out, "without {names}: {} is reset by its watchdog", state.node_name(*host));
            }
        } else if loss.without_a_place.is_empty() {
            let which = if survival.already.is_empty() { "every" } else { "every other" };
            let _ = writeln!(out, "without {names}: {which} service has a host");
        } else {
            for (name, reason) in &loss.without_a_place {
                let _ = writeln!(out, "without {names}: {name} has no host: {reason}");
            }
        }
        for (name, reason) in &loss.not_checked {
            let _ = writeln!(out, "without {names}: {name} may not start on {reason}");
        }
    }
    report_unknown_sizes(&survival, state, &mut out);
    let unmanaged = state.unmanaged_names();
    if !unmanaged.is_empty() {
        let _ = writeln!(
            out,
            "not recovered, because Belay does not manage them: {} (see belay vm add)",
            unmanaged.join(", ")
        );
    }
    let recovered = || survival.losses.iter().filter(|loss| loss.quorate);
    // Each host by itself, so that a warning is not repeated for every set that has the host.
    let hosts_lost: BTreeSet<_> = recovered().flat_map(|loss| &loss.hosts).collect();
    let of_host = |host: &NodeId| of_loss(state, is_live.then_some(state), &[*host].into());
    let warnings = Vec::from_iter(hosts_lost.into_iter().flat_map(of_host));
    out.extend(warnings.iter().map(|warning| format!("warning: {warning}\n")));
    out.extend(recovered().find_map(|loss| assumption(state, &loss.hosts)).map(|it| format!("note: {it}\n")));
    let survives = survival.survives_all() && !survival.losses.is_empty();
    let is_checked = survival.losses.iter().all(|loss| loss.not_checked.is_empty());
    let _ = writeln!(out, "{}", verdict(survives, is_checked, hosts, &harmful));
    console.set_json_fields(json!({ "warnings": warnings }));
    console.print_result(&survival, |_, _| plain(&out))?;
    Ok(if survives { 0 } else { simulation::NO_PLACE_STATUS })
}

fn verdict(survives: bool, is_checked: bool, hosts: usize, harmful: &[String]) -> String {
    let hosts = if hosts == 1 { "any one host".to_owned() } else { format!("any {hosts} hosts") };
    if survives {
        format!("The cluster survives the loss of {hosts}{}.", if is_checked { "" } else { AS_FAR_AS_CHECKED })
    } else if harmful.is_empty() {
        format!("The cluster has too few hosts to survive the loss of {hosts}.")
    } else if harmful.len() > 3 {
        format!("The cluster does NOT survive {} of these losses.", harmful.len())
    } else {
        format!("The cluster does NOT survive the loss of {}.", harmful.join(", or of "))
    }
}

/// Lists the services and hosts of unknown size, because the simulation cannot account for their memory.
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

/// Reads a file and prints all findings.
fn check_file(socket: &Path, file: &Path, console: &mut Console) -> Result<u8, Failure> {
    let name = file.display().to_string();
    let (opened, written) = open(file)?;
    let (bytes, unread_secret) = secret_files::for_check(socket, file, &written);
    let mut reading = read_bytes(&name, &bytes);
    if let (Some(cluster), Ok(text)) = (&reading.cluster, decode(&bytes)) {
        let (agents, ocf_agents) = (fence_agents::ask(cluster), ocf_agents::ask(cluster));
        reading.compare_with_agents(&text, &agents);
        reading.compare_with_ocf_agents(&text, &ocf_agents);
        reading.check_fencing(&text, None);
    }
    refuse_new_mistakes(&mut reading, socket);
    print_findings(&reading, console)?;
    let mut exposed = match &reading.cluster {
        Some(cluster) => {
            // Check the permissions against the text as written: a secret that is read from another file is not exposed
            // by this one.
            let unresolved = if bytes == written { None } else { read_bytes(&name, &written).cluster };
            let cluster = unresolved.as_ref().unwrap_or(cluster);
            exposure::warnings(file, &opened, cluster).map_err(|error| Failure::of_file("read", file, &error))?
        }
        None => Vec::new(),
    };
    exposed.extend(unread_secret);
    for warning in &exposed {
        console.print(&format!("warning: {warning}\n"))?;
    }
    let differences = reading.cluster.as_deref().map(corosync::differences).unwrap_or_default();
    for difference in &differences {
        console.print(&format!("warning: corosync.conf on this host was written by hand: {difference}\n"))?;
    }
    let lacks =
        reading.cluster.as_deref().map(|cluster| missing_on_hosts::of_services(cluster, socket)).unwrap_or_default();
    for lack in &lacks {
        console.print_plain(&format!("warning: {lack}\n"))?;
    }
    let warnings = reading.of(Severity::Warning).count() + exposed.len() + differences.len() + lacks.len();
    let findings = reading.diagnostics.iter().map(|finding| {
        let Diagnostic { severity, message, help, line, column, .. } = finding;
        json!({ "severity": severity.to_string(), "message": message, "help": help, "line": line, "column": column })
    });
    let others = exposed.iter().chain(&differences).chain(&lacks);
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
        Some(cluster) => format!("{name} can be used: {}, warnings: {warnings}\n", contents(cluster)),
    })?;
    Ok(u8::from(reading.has_errors()))
}

fn contents(cluster: &Cluster) -> String {
    let Cluster { name, version, nodes, services, .. } = cluster;
    let resource_groups = cluster.trees().count();
    let more = if resource_groups == 0 { String::new() } else { format!(", services: {resource_groups}") };
    format!(
        "cluster {name}, version {version}, members: {}, VMs: {}{more}",
        nodes.len(),
        services.len() - resource_groups
    )
}
