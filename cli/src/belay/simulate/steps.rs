//! The steps on the command line of `belay simulate`, in the given order.

use crate::shared::console::Failure;
use crate::shared::daemon::no_member;
use crate::shared::names::find_member;
use belay_config::Severity;
use belay_config::edit::{self, Edit, Subject};
use belay_engine::rehearsal::{Rehearsal, SimulatedEvent};
use belay_engine::state::State;
use belay_proto::NodeId;
use belay_proto::control::{Phase, Status};
use clap::ArgMatches;

/// Parses a request that is written as a `belay` command.
pub(super) type ParseRequest = fn(&str, &Status) -> Result<belay_proto::Request, Failure>;

/// One step, as written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Fail(Vec<String>),
    Join(Vec<String>),
    Request(String),
    Set(String),
}

/// The steps of a command line.
pub(super) fn parse(matches: &ArgMatches) -> Result<Vec<Step>, Failure> {
    let mut steps: Vec<(usize, Step)> = Vec::new();
    for (option, step) in [
        ("fail", Step::Fail as fn(Vec<String>) -> Step),
        ("join", Step::Join),
        ("request", |words| Step::Request(words.join(" "))),
        ("set", |words| Step::Set(words.join(" "))),
    ] {
        let Some(occurrences) = matches.get_occurrences::<String>(option) else { continue };
        let mut indices = matches.indices_of(option).into_iter().flatten();
        for values in occurrences {
            let values: Vec<String> = values.cloned().collect();
            let first = indices.next().unwrap_or_default();
            // Skip the indices of the option's other values.
            (1..values.len()).for_each(|_| {
                indices.next();
            });
            steps.push((first, step(values)));
        }
    }
    steps.sort_by_key(|(index, _)| *index);
    Ok(steps.into_iter().map(|(_, step)| step).collect())
}

impl Step {
    /// Converts the step for this cluster.
    pub(super) fn event(&self, rehearsal: &Rehearsal, parse_request: ParseRequest) -> Result<SimulatedEvent, Failure> {
        let state = rehearsal.state();
        let status = status_of(state);
        let node = |name: &String| find_member(&status, name).map(|member| member.id).map_err(|text| no_member(&text));
        match self {
            Self::Fail(names) => Ok(SimulatedEvent::Fail(names.iter().map(node).collect::<Result<_, _>>()?)),
            Self::Join(names) => match names.as_slice() {
                [name] => Ok(SimulatedEvent::Join(node(name)?)),
                _ => Err(Failure::new(2, "belay: --join takes one member; write it once for each")),
            },
            Self::Request(words) => parse_request(words, &status).map(SimulatedEvent::Request),
            Self::Set(setting) => changed(state, setting).map(SimulatedEvent::Configure),
        }
    }
}

/// Returns the configuration with one changed attribute and a new version.
fn changed(state: &State, setting: &str) -> Result<String, Failure> {
    let wrong = || {
        Failure::new(
            2,
            format!(
                "belay: --set '{setting}' is not of the form SUBJECT.ATTRIBUTE=VALUE, where SUBJECT is vm:NAME, \
                 node:NAME, domain:NAME, placement or fence_daemon"
            ),
        )
    };
    let (left, value) = setting.split_once('=').ok_or_else(wrong)?;
    let (subject, attribute) = left.rsplit_once('.').ok_or_else(wrong)?;
    let subject = match subject.split_once(':') {
        Some(("vm", name)) => Subject::Vm(name.to_owned()),
        Some(("node", name)) => Subject::Node(name.to_owned()),
        Some(("domain", name)) => Subject::Domain(name.to_owned()),
        None if subject == "placement" => Subject::Placement,
        None if subject == "fence_daemon" => Subject::FenceDaemon,
        _ => return Err(wrong()),
    };
    let version = state.config().map_or(0, |config| config.version).saturating_add(1);
    let set = Edit::Set { subject, attribute: attribute.to_owned(), value: Some(value.to_owned()) };
    edit::apply(state.config_text(), &[set, Edit::Version(version)])
        .map_err(|error| Failure::new(1, format!("belay: --set '{setting}': {error}")))
}

/// The findings that the change causes, one per line.
pub(super) fn findings(event: &SimulatedEvent, state: &State) -> String {
    let SimulatedEvent::Configure(text) = event else { return String::new() };
    let serious = |text: &str| -> Vec<String> {
        let reading = belay_config::read("cluster.conf", text);
        let serious = reading.diagnostics.iter().filter(|finding| finding.severity != Severity::Info);
        serious.map(|finding| finding.message.clone()).collect()
    };
    let before = serious(state.config_text());
    let new = serious(text).into_iter().filter(|message| !before.contains(message));
    new.map(|message| format!("\n          warning: {message}")).collect()
}

/// A status for looking up names.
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
        alarms: Vec::new(),
        rights: belay_proto::control::Rights::default(),
    }
}

/// The title of a step.
pub(super) fn title(event: &SimulatedEvent, step: &Step, state: &State) -> String {
    match (event, step) {
        (SimulatedEvent::Fail(nodes), _) => {
            let names: Vec<String> = nodes.iter().map(|node| state.node_name(*node)).collect();
            let verb = if names.len() == 1 { "fails" } else { "fail together" };
            format!("{} {verb}", names.join(", "))
        }
        (SimulatedEvent::Join(node), _) => format!("{} joins", state.node_name(*node)),
        (_, Step::Request(words)) => format!("Request: {words}"),
        (_, Step::Set(setting)) => format!("Setting: {setting}"),
        (_, Step::Fail(names) | Step::Join(names)) => names.join(", "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Args;

    fn steps(line: &str) -> Vec<Step> {
        let matches = crate::belay::simulate::Simulate::augment_args(clap::Command::new("simulate"))
            .get_matches_from(line.split(' '));
        parse(&matches).unwrap()
    }

    #[test]
    fn steps_are_played_in_the_order_in_which_they_are_written() {
        let line = "simulate --fail n1 n2 --join n1 --set placement.overcommit=1 --fail n3";
        let many = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        assert_eq!(
            steps(line),
            [
                Step::Fail(many(&["n1", "n2"])),
                Step::Join(many(&["n1"])),
                Step::Set("placement.overcommit=1".into()),
                Step::Fail(many(&["n3"])),
            ]
        );
    }
}
