//! What-if simulation: runs the real engine on a copy of the cluster state, or on a new cluster built from a
//! `cluster.conf`, without affecting any host.

pub(crate) mod moves;
pub(crate) mod report;
mod survival;
pub(crate) mod warnings;

pub(crate) use survival::survival;

use super::client::Client;
use super::console::Failure;
use super::daemon::{connect, refused};
use belay_engine::state::State;
use belay_engine::what_if::{Played, SimulatedEvent, UnprotectedHost, WhatIf, WhatIfError};
use belay_proto::control::SnapshotParameters;
use belay_proto::history::EventName;
use belay_proto::text::word;
use belay_proto::{NodeId, ServiceName};
use moves::{Action, Move};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::path::Path;

/// The exit status if a service would have no host.
pub(crate) const NO_PLACE_STATUS: u8 = 3;

/// A copy of the running cluster's state.
pub(crate) fn copy(socket: &Path) -> Result<State, Failure> {
    let mut client = Client::connect(socket)?;
    let reply = client.call(&SnapshotParameters {}).map_err(refused)?;
    State::restore(&reply.snapshot).map_err(Failure::of)
}

/// Starts a simulation with a copy of the running cluster's state.
pub(crate) fn live(socket: &Path, out: &mut String) -> Result<WhatIf, Failure> {
    let what_if = WhatIf::of(copy(socket)?).map_err(Failure::of)?;
    let state = what_if.state();
    let (online, all) = (state.online().count(), state.config().map_or(0, |config| config.nodes.len()));
    let version = state.config().map_or(0, |config| config.version);
    let services = state.services().count();
    let _ = writeln!(
        out,
        "A copy of the running cluster: configuration version {version}, members online: {online} of {all}, \
         services: {services}"
    );
    if !connect(socket)?.1.quorate {
        out.push_str("This host has no quorum, so the copy shows the cluster as it was before it lost quorum.\n");
    }
    Ok(what_if)
}

/// What a new configuration would do.
#[derive(Default)]
pub(crate) struct Effects {
    pub(crate) events: String,
    pub(crate) summary: String,
    pub(crate) moves: Vec<Move>,
    /// The hosts that it leaves unprotected.
    pub(crate) unprotected: Vec<UnprotectedHost>,
    /// The text of the event with which the cluster would refuse the configuration, if it would.
    pub(crate) refusal: Option<String>,
}

/// Simulates replacing the active configuration `old` of the running cluster by `text`.
///
/// `running` has newly added VMs that already run on a host, so that the cluster adopts them there. `in_place` has the
/// resource groups whose resources change without a move.
pub(crate) fn configure<'a>(
    socket: &Path,
    (old, text): (&str, &str),
    running: impl Iterator<Item = (&'a ServiceName, NodeId)>,
    mut in_place: BTreeMap<ServiceName, Action>,
) -> Result<Effects, Failure> {
    let mut state = copy(socket)?;
    state.restore_secrets(old);
    let mut what_if = WhatIf::of(state).map_err(Failure::of)?;
    let protection = what_if.protection();
    let (mut before, unplaced_before) = (what_if.places(), what_if.without_a_place());
    let mut running: BTreeMap<_, _> = running.map(|(vm, node)| (vm.clone(), node)).collect();
    // The new text, from a template for example, may also add VMs that have been running unmanaged. They are adopted in
    // the same way.
    for host in what_if.state().member_statuses(NodeId(0)).iter().filter(|host| host.online) {
        running.extend(host.unmanaged_vms.iter().filter_map(|vm| Some((ServiceName::vm(&vm.name).ok()?, host.id))));
    }
    for (vm, node) in running {
        what_if.runs(vm.clone(), node);
        before.insert(vm, Some(node));
    }
    let played = what_if.play(&SimulatedEvent::Configure(text.to_owned())).map_err(Failure::of)?;
    let mut without_place = what_if.without_a_place();
    without_place.retain(|name, _| !unplaced_before.contains_key(name));
    in_place.extend(report::restarts(&played));
    let moves = moves::moves(&before, &what_if, &in_place);
    let refusal = played.steps.iter().find(|step| step.event.name == Some(EventName::ConfigIgnored));
    let unprotected = what_if.unprotected_since(&protection);
    let mut summary = shortened(&report::summary(&before, &moves, &what_if, &without_place));
    for UnprotectedHost { host, reason } in &unprotected {
        let _ = writeln!(summary, "warning: {host} will be UNPROTECTED: {reason}");
    }
    let title = "Effects, simulated on a copy of the running cluster";
    Ok(Effects {
        events: shortened(&report::step(title, &played, &what_if, false)),
        summary,
        refusal: refusal.map(|step| step.event.text.clone()),
        moves,
        unprotected,
    })
}

/// Truncates a long text to its first lines and its last one, which may have the totals, so that it fits on the screen
/// together with the confirmation prompt.
fn shortened(text: &str) -> String {
    const SHOWN: usize = 30;
    let lines: Vec<&str> = text.split_inclusive('\n').collect();
    match lines.as_slice() {
        [first @ .., last] if first.len() > SHOWN => {
            format!("{}  … and {} more\n{last}", first[..SHOWN].concat(), first.len() - SHOWN)
        }
        _ => text.to_owned(),
    }
}

/// Starts a simulation of a cluster that boots for the first time with this configuration file.
pub(crate) fn begin(socket: &Path, file: &Path) -> Result<(WhatIf, Played), Failure> {
    let name = file.display().to_string();
    let unreadable = |reason: &str| Failure::of(format!("cannot read {name}: {reason}"));
    let text = super::config::findings::read(file)?;
    let (bytes, _) = super::config::secret_files::for_check(socket, file, text.as_bytes());
    let text = belay_config::decode(&bytes).map_err(|error| unreadable(&error.to_string()))?;
    let made = WhatIf::cold(&text, &BTreeSet::new());
    made.map_err(|error| match error {
        WhatIfError::Config(_) => Failure::of(format!("{error}\nSee all errors with: belay check {}", word(&name))),
        other => Failure::of(other),
    })
}

#[cfg(test)]
mod tests {
    use super::shortened;

    #[test]
    fn a_long_report_keeps_its_beginning_and_its_last_line() {
        let lines = |count: u32| (1..=count).map(|line| format!("{line}\n")).collect::<String>();
        assert_eq!(shortened(&lines(31)), lines(31));
        assert_eq!(shortened(&lines(50)), lines(30) + "  … and 19 more\n50\n");
    }
}
