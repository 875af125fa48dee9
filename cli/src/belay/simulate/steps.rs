//! The steps on the command line of `belay simulate`, in the given order.

use crate::shared::console::Failure;
use crate::shared::daemon::named_member;
use belay_config::Severity;
use belay_config::edit::{self, Edit, Subject};
use belay_engine::state::State;
use belay_engine::what_if::SimulatedEvent;
use belay_proto::NodeId;
use belay_proto::control::{Phase, Status};
use clap::ArgMatches;
use std::collections::{BTreeMap, BTreeSet};

/// Parses a request that is written as a `belay` command.
pub(super) type ParseRequest = fn(&str, &Status, &State) -> Result<belay_proto::Request, Failure>;

/// One step, as written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Fail(Vec<String>),
    Join(String),
    Request(String),
    Set(String),
}

/// The steps of a command line.
pub(super) fn parse(matches: &ArgMatches) -> Vec<Step> {
    let mut steps = BTreeMap::new();
    for (option, step) in [
        ("fail", Step::Fail as fn(Vec<String>) -> Step),
        ("join", |value| Step::Join(value.concat())),
        ("request", |value| Step::Request(value.concat())),
        ("set", |value| Step::Set(value.concat())),
    ] {
        let mut indices = matches.indices_of(option).into_iter().flatten();
        for values in matches.get_occurrences::<String>(option).into_iter().flatten() {
            let values: Vec<String> = values.cloned().collect();
            // clap gives each value its own index, so consume one for each value of this occurrence.
            steps.insert(indices.by_ref().take(values.len()).last(), step(values));
        }
    }
    steps.into_values().collect()
}

impl Step {
    /// The event of the step in this cluster, and its title.
    pub(super) fn event(self, state: &State, parse: ParseRequest) -> Result<(SimulatedEvent, String), Failure> {
        let status = status_of(state);
        let node = |name: &String| named_member(&status, name).map(|member| member.id);
        Ok(match self {
            Self::Fail(names) => {
                let nodes: BTreeSet<NodeId> = names.iter().map(node).collect::<Result<_, _>>()?;
                let names: Vec<String> = nodes.iter().map(|node| state.node_name(*node)).collect();
                let verb = if names.len() == 1 { "fails" } else { "fail together" };
                (SimulatedEvent::Fail(nodes), format!("{} {verb}", names.join(", ")))
            }
            Self::Join(name) => {
                let node = node(&name)?;
                (SimulatedEvent::Join(node), format!("{} joins", state.node_name(node)))
            }
            Self::Request(words) => {
                (SimulatedEvent::Request(parse(&words, &status, state)?), format!("Request: {words}"))
            }
            Self::Set(setting) => {
                let text = with_setting(state, &setting)?;
                let title = format!("Setting: {setting}{}", findings(&text, state));
                (SimulatedEvent::Configure(text), title)
            }
        })
    }
}

/// Returns the configuration with one changed attribute and a new version.
fn with_setting(state: &State, setting: &str) -> Result<String, Failure> {
    let wrong = || {
        Failure::with_status(
            2,
            format!(
                "--set '{setting}' is not of the form SUBJECT.ATTRIBUTE=VALUE, where SUBJECT is vm:NAME, \
                 service:NAME, node:NAME, domain:NAME, placement or fence_daemon"
            ),
        )
    };
    let (left, value) = setting.split_once('=').ok_or_else(wrong)?;
    let (subject, attribute) = left.rsplit_once('.').ok_or_else(wrong)?;
    let subject = match subject.split_once(':') {
        Some(("vm", name)) => Subject::Vm(name.to_owned()),
        Some(("service", name)) => Subject::Service(name.to_owned()),
        Some(("node", name)) => Subject::Node(name.to_owned()),
        Some(("domain", name)) => Subject::Domain(name.to_owned()),
        None if subject == "placement" => Subject::Placement,
        None if subject == "fence_daemon" => Subject::FenceDaemon,
        _ => return Err(wrong()),
    };
    let version = state.config().map_or(0, |config| config.version).saturating_add(1);
    let set = Edit::Set { subject, attribute: attribute.to_owned(), value: Some(value.to_owned()) };
    edit::apply(state.config_text(), &[set, Edit::Version(version)])
        .map_err(|error| Failure::of(format!("--set '{setting}': {error}")))
}

/// The configuration warnings and errors that the change introduces, one per line.
fn findings(text: &str, state: &State) -> String {
    let serious = |text: &str| -> Vec<String> {
        let reading = belay_config::read("cluster.conf", text);
        let serious = reading.diagnostics.iter().filter(|finding| finding.severity != Severity::Info);
        serious.map(|finding| finding.message.clone()).collect()
    };
    let before = serious(state.config_text());
    let new = serious(text).into_iter().filter(|message| !before.contains(message));
    new.map(|message| format!("\n          warning: {message}")).collect()
}

/// Builds a minimal `Status` from the state, so that the usual functions for looking up names can be used.
fn status_of(state: &State) -> Status {
    let no_node = NodeId(0);
    Status {
        cluster: state.config().map(|config| config.name.clone()).unwrap_or_default(),
        config_version: state.config().map_or(0, |config| config.version),
        node: no_node,
        phase: Phase::Working,
        quorate: true,
        term: state.term(),
        index: state.index(),
        committed: state.index(),
        time: state.date(state.time()),
        age_ms: 0,
        locked: state.locked(),
        disarmed: state.disarmed().cloned(),
        members: state.member_statuses(no_node),
        services: state.service_statuses(),
        quorum_device: None,
        witnesses: Vec::new(),
        forecast: None,
        alarms: Vec::new(),
        alarm_details: Vec::new(),
        rights: belay_proto::control::Rights::default(),
        balance: None,
        patch: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Args;

    fn steps(line: &str) -> Vec<Step> {
        let matches = crate::belay::simulate::Simulate::augment_args(clap::Command::new("simulate"))
            .get_matches_from(line.split(' '));
        parse(&matches)
    }

    #[test]
    fn steps_are_played_in_the_order_in_which_they_are_written() {
        let line = "simulate --fail n1 n2 --join n1 --set placement.overcommit=1 --fail n3";
        let many = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        assert_eq!(
            steps(line),
            [
                Step::Fail(many(&["n1", "n2"])),
                Step::Join("n1".into()),
                Step::Set("placement.overcommit=1".into()),
                Step::Fail(many(&["n3"])),
            ]
        );
    }
}
