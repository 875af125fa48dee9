//! Finds the running VMs that a drain or a reboot could not migrate as the administrator expects.

use super::problem::{Problem, subject};
use crate::shared::checks::command;
use crate::shared::drain_plan::{estimate, rounded_up};
use belay_engine::state::State;
use belay_proto::check::{FindingKind, NAME};
use belay_proto::control::ChecksReply;
use belay_proto::text::{several, word};
use std::collections::BTreeMap;

/// The VMs whose guests have CPU features that another host lacks.
///
/// The hosts' own checks report a guest with a named model, which libvirt can compare, so those are left out here.
pub(super) fn of_cpus(state: &State, results: &ChecksReply) -> Vec<Problem> {
    let of_migrations = || results.findings.iter().filter(|report| report.finding.kind == FindingKind::Migration);
    let mut alike: BTreeMap<Vec<String>, Vec<String>> = BTreeMap::new();
    for (name, _) in state.services().filter(|(_, record)| record.phase.serves()) {
        let (mismatches, vm) = (state.cpu_mismatches(name), name.name().to_owned());
        if !mismatches.is_empty() && of_migrations().all(|report| !report.vms.contains(&vm)) {
            alike.entry(mismatches).or_default().push(vm);
        }
    }
    let problem = |(mismatches, vms): (Vec<String>, Vec<String>)| {
        let text = format!(
            "{}, so the guest cannot migrate there, only restart. It needs a CPU that all hosts have, which takes \
             effect with: belay restart",
            several(&mismatches)
        );
        let fix = command(&format!("belay vm baseline {NAME}"), &vms);
        Problem { vms, ..Problem::new(subject(FindingKind::Migration), text).fixed_by(fix) }
    };
    alike.into_iter().map(problem).collect()
}

/// The hosts whose VMs need longer to migrate than a reboot waits for them.
pub(super) fn of_reboots(state: &State) -> Vec<Problem> {
    let problem = |host| {
        let (forecast, allowed) = state.reboot_forecast(host);
        if forecast.time()? <= allowed {
            return None;
        }
        let (estimate, name) = (estimate(&forecast)?, state.node_name(host));
        let text = format!(
            "its migrations take {estimate}, but a reboot allows {} and then shuts the remaining guests down. Use a \
             faster migration network, or drain the host before each reboot with: belay maintenance {}",
            rounded_up(allowed),
            word(&name)
        );
        Some(Problem { hosts: vec![name], ..Problem::new(subject(FindingKind::Migration), text) })
    };
    state.online().filter_map(problem).collect()
}
