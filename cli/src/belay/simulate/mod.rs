//! `belay simulate`: a what-if simulation, which runs the real engine on a copy of the cluster state to show the effect
//! of failures and changes.
//!
//! The copy comes from the running daemon, or from a `cluster.conf` for a new cluster. The simulation never changes the
//! cluster.

mod steps;

use crate::shared::console::{Console, Failure, plain};
use crate::shared::simulation::moves::moves;
use crate::shared::simulation::warnings::{assumption, of_loss};
use crate::shared::simulation::{NO_PLACE_STATUS, begin, live, report};
use belay_engine::what_if::SimulatedEvent;
use clap::{ArgMatches, Args};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Simulate failures and changes without affecting the cluster
#[derive(Debug, Args)]
#[command(after_help = "\
The simulation runs the cluster's own decision logic on a copy of the current
state or, with --config, on a new cluster with that configuration. Simulated
starts, stops, migrations and fencing succeed instantly, so the times shown are
only Belay's own delays. The steps run in the order in which you give them, and
all hosts after one --fail fail at the same time.

Examples:
  belay simulate --fail node2
  belay simulate --fail node1 node2 --join node1
  belay simulate --request 'relocate vm:web1 --to node3'
  belay simulate --set vm:db.memory=8192 --fail node1
  belay simulate --config cluster.conf.new --fail node3

--set takes SUBJECT.ATTRIBUTE=VALUE, where SUBJECT is vm:NAME, service:NAME,
node:NAME, domain:NAME, placement or fence_daemon, and ATTRIBUTE is one of that
subject's attributes in cluster.conf.

Exit status: 0 every VM and service has a host at the end, 3 some have none.")]
pub(super) struct Simulate {
    /// Hosts that lose power at the same time
    #[arg(long, value_name = "HOST", num_args = 1.., action = clap::ArgAction::Append)]
    fail: Vec<String>,
    /// A host that joins, for example after a restart
    #[arg(long, value_name = "HOST", action = clap::ArgAction::Append)]
    join: Vec<String>,
    /// A request, written as a command: 'enable vm:web1'
    #[arg(long, value_name = "REQUEST", action = clap::ArgAction::Append)]
    request: Vec<String>,
    /// A change to one setting of the configuration
    #[arg(long, value_name = "SETTING", action = clap::ArgAction::Append)]
    set: Vec<String>,
    /// Simulate a new cluster with this configuration instead of the running one
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Show minor events too
    #[arg(long, short)]
    verbose: bool,
}

/// Simulates the steps of the command line, in order.
pub(super) fn run(
    socket: &Path,
    &Simulate { ref config, verbose, .. }: &Simulate,
    matches: &ArgMatches,
    parse_request: steps::ParseRequest,
    console: &mut Console,
) -> Result<u8, Failure> {
    let steps = steps::parse(matches);
    if steps.is_empty() && config.is_none() {
        return Err(Failure::with_status(2, "say what should happen: --fail, --join, --request or --set"));
    }
    // Print everything at the end. A partial result before an error could look complete.
    let mut out = String::new();
    let mut results = Vec::new();
    let mut what_if = match config {
        Some(file) => {
            let (what_if, played) = begin(socket, file)?;
            let title = format!("All hosts of {} are switched on", file.display());
            out.push_str(&report::step(&title, &played, &what_if, verbose));
            results.push((title, played));
            what_if
        }
        None => live(socket, &mut out)?,
    };
    let (before, mut restarts) = (what_if.places(), BTreeMap::new());
    let (real, mut warnings) = (config.is_none().then(|| what_if.state().clone()), Vec::new());
    let mut assumptions = BTreeSet::new();
    for step in steps {
        let (event, title) = step.event(what_if.state(), parse_request)?;
        if let SimulatedEvent::Fail(hosts) = &event {
            warnings.extend(of_loss(what_if.state(), real.as_ref(), hosts));
            assumptions.extend(assumption(what_if.state(), hosts));
        }
        let played = what_if.play(&event).map_err(Failure::of)?;
        restarts.extend(report::restarts(&played));
        out.push_str(&report::step(&title, &played, &what_if, verbose));
        results.push((title, played));
    }
    let without_place = what_if.without_a_place();
    out.push_str(&report::summary(&before, &moves(&before, &what_if, &restarts), &what_if, &without_place));
    for (name, host) in what_if.places().iter().filter(|(name, host)| before.get(*name) != Some(*host)) {
        let reason = host.and_then(|host| what_if.not_checked(name, host));
        warnings.extend(reason.map(|reason| format!("{name} may not start on {reason}")));
    }
    out.extend(warnings.iter().map(|warning| format!("warning: {warning}\n")));
    out.extend(assumptions.iter().map(|assumption| format!("note: {assumption}\n")));
    // With thousands of VMs, building the JSON takes half as long as the simulation itself.
    let steps = results.iter().map(|(title, played)| json!({ "title": title, "result": played }));
    let steps = console.json.is_some().then(|| Vec::from_iter(steps));
    let value = json!({
        "steps": steps,
        "places_before": before,
        "places": what_if.places(),
        "without_a_place": without_place,
        "warnings": warnings,
    });
    console.print_result(&value, |_, _| plain(&out))?;
    Ok(if without_place.is_empty() { 0 } else { NO_PLACE_STATUS })
}
