//! What firewalld and ufw have in common: a list of rules, of which Belay's own can be recognised.

use belay_system::program::Program;
use std::collections::BTreeSet;
use std::time::Duration;

/// Both programs answer within a second, unless they wait for a lock or a reload.
const ANSWER_WITHIN: Duration = Duration::from_secs(120);

/// A rule in the firewall's own syntax.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rule {
    /// For firewalld, the options that select a zone of the runtime or the permanent configuration.
    pub(super) place: Vec<String>,
    pub(super) text: String,
}

impl Rule {
    /// Whether its source is a network. Both syntaxes have a slash nowhere else.
    pub(super) fn is_for_network(&self) -> bool {
        self.text.contains('/')
    }
}

/// How Belay's rules in a firewall differ from the wanted ones.
#[derive(Debug, Default)]
pub(super) struct Difference {
    pub(super) missing: Vec<Rule>,
    pub(super) surplus: Vec<Rule>,
}

impl Difference {
    pub(super) fn between(present: &BTreeSet<Rule>, wanted: &BTreeSet<Rule>) -> Self {
        Self {
            missing: wanted.difference(present).cloned().collect(),
            surplus: present.difference(wanted).cloned().collect(),
        }
    }
}

/// Runs a program that must succeed, and returns its output.
pub(super) fn run<S: AsRef<str>>(program: &str, arguments: &[S]) -> Result<String, String> {
    // `LANGUAGE` would translate the output of Python programs even in the C locale.
    let call = Program::new(program, ANSWER_WITHIN).env("LANGUAGE", "").args(arguments.iter().map(AsRef::as_ref));
    let ended = call.run().map_err(|error| error.to_string())?;
    if ended.status.success() {
        return Ok(ended.stdout);
    }
    Err(format!("{program} has failed: {}", format!("{} {}", ended.stdout.trim(), ended.stderr.trim()).trim()))
}
