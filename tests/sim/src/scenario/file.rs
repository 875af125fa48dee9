//! Reads a scenario file: a cluster, then its events and expectations line by line.
//!
//! `tests/data/scenarios/README.md` explains the format by example. [`Scenario::read`] gets the text and opens no file.
//! An error names the line and says what would be right.

use super::ask::Command;
use super::event::{self, Event, Names};
use super::expect::{self, Expectation};
use super::setup::{Environment, Setup, describes};
use super::words::{LineError, ScenarioError, Word, Words, line_error, milliseconds, split};
use crate::shape::domain_of;
use belay_config::{Severity, Validated};

/// A scenario.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scenario {
    /// The name of its file.
    pub file: String,
    /// The cluster.
    pub setup: Setup,
    /// The hosts are off at the start.
    pub cold: bool,
    /// Whether the hosts begin with a build that knows only the protocol of the last release.
    pub begins_with_release: bool,
    /// Parts of the warnings that its configuration must cause.
    pub warnings: Vec<String>,
    /// It also runs on real daemons and VMs.
    pub real: bool,
    /// The events and expectations in order.
    pub steps: Vec<Step>,
}

/// One line of a scenario.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// Its line number, from 1.
    pub line: usize,
    /// The line itself, for a failure report.
    pub text: String,
    /// When it happens.
    pub when: When,
    /// What happens.
    pub what: Action,
}

/// When a line happens, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum When {
    /// Right after the line before.
    Now,
    /// This long after the start.
    At(u64),
    /// This long after the line before.
    After(u64),
    /// An expectation that becomes true within this time.
    Within(u64),
    /// An expectation that stays true for this time.
    For(u64),
}

/// An event, a command or an expectation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// An event.
    Event(Event),
    /// A command of an administrator.
    Command(Command),
    /// An expectation.
    Expect(Expectation),
}

/// A line of the file, joined with the lines that continue it.
struct Line {
    number: usize,
    text: String,
    words: Vec<Word>,
    /// The `+` (true) and `-` (false) lines below it, with their line numbers.
    changes: Vec<(bool, usize, Vec<Word>)>,
}

impl Scenario {
    /// Reads a scenario.
    ///
    /// # Errors
    /// The first error in the text.
    pub fn read(file: &str, text: &str) -> Result<Self, ScenarioError> {
        let at = |line: usize| {
            move |LineError { message, help }: LineError| ScenarioError { file: file.to_owned(), line, message, help }
        };
        let mut scenario = Self {
            file: file.to_owned(),
            setup: Setup::default(),
            cold: false,
            begins_with_release: false,
            warnings: Vec::new(),
            real: false,
            steps: Vec::new(),
        };
        let lines = lines(text).map_err(|(line, error)| at(line)(error))?;
        let mut reader = None;
        for line in lines {
            if reader.is_none() && scenario.head(&line).map_err(at(line.number))? {
                continue;
            }
            let reader = match reader.as_mut() {
                Some(reader) => reader,
                None => reader.insert(Reader::begin(&scenario.setup).map_err(at(line.number))?),
            };
            let number = line.number;
            let step = reader.step(line).map_err(|(line, error)| at(line.unwrap_or(number))(error))?;
            scenario.steps.push(step);
        }
        if scenario.steps.is_empty() {
            let help = "after the cluster's description, say what happens and what is expected";
            return Err(at(1)(LineError { message: "nothing happens in this scenario".into(), help: help.into() }));
        }
        Ok(scenario)
    }

    /// Reads a line if it describes the cluster.
    fn head(&mut self, line: &Line) -> Result<bool, LineError> {
        let mut words = Words::new(&line.words);
        if line.text.starts_with('<') {
            self.setup.xml(&line.text);
        } else if words.take("cold") {
            self.cold = true;
            words.end("cold stands alone")?;
        } else if words.take("also on real hosts") {
            self.real = true;
            words.end("'also on real hosts' stands alone")?;
        } else if words.take("begins with the last release") {
            self.begins_with_release = true;
            words.end("'begins with the last release' stands alone")?;
        } else if words.take("warning") {
            self.warnings.push(words.quoted("say which, in quotes: warning \"never forgotten\"")?);
        } else if words.peek().is_some_and(describes) {
            self.setup.line(&mut words)?;
        } else {
            return Ok(false);
        }
        Ok(true)
    }
}

/// Joins lines with the lines that continue them, and drops empty ones.
fn lines(text: &str) -> Result<Vec<Line>, (usize, LineError)> {
    let mut lines: Vec<Line> = Vec::new();
    for (index, text) in text.lines().enumerate() {
        let (number, text) = (index + 1, text.trim());
        if text.starts_with('<') {
            lines.push(Line { number, text: text.to_owned(), words: Vec::new(), changes: Vec::new() });
            continue;
        }
        let mut words = split(text).map_err(|error| (number, error))?;
        let first = words.first().filter(|word| !word.quoted).map(|word| word.text.as_str());
        match (first, lines.last_mut()) {
            (None, _) if words.is_empty() => {}
            (Some("then" | "=>" | "+" | "-"), None) => {
                let what = line_error("this line continues nothing", "put it below the line that it belongs to");
                return what.map_err(|error| (number, error));
            }
            (Some("then" | "=>"), Some(line)) => {
                line.words.append(&mut words);
                line.text = format!("{} {text}", line.text);
            }
            (Some(sign @ ("+" | "-")), Some(line)) => {
                let adds = sign == "+";
                words.remove(0);
                line.changes.push((adds, number, words));
            }
            _ => lines.push(Line { number, text: text.to_owned(), words, changes: Vec::new() }),
        }
    }
    Ok(lines)
}

/// The hosts, VMs and requests that lines may name so far.
struct Reader {
    setup: Setup,
    cluster: Validated,
    vms: Vec<String>,
    asked: Vec<String>,
}

impl Reader {
    fn begin(setup: &Setup) -> Result<Self, LineError> {
        if setup.hosts() == 0 {
            return line_error("no hosts are described", "begin with: hosts 3");
        }
        let mut reader = Self { setup: setup.clone(), cluster: checked(setup)?, vms: Vec::new(), asked: Vec::new() };
        reader.learn();
        Ok(reader)
    }

    /// Adds the names in the current configuration. Removed VMs stay, because a scenario may ask what became of them.
    fn learn(&mut self) {
        let resources = self.cluster.trees().flat_map(|(_, tree)| &tree.resources).map(|resource| resource.id.as_str());
        for name in self.cluster.services.keys().map(domain_of).chain(resources).map(str::to_owned) {
            if !self.vms.contains(&name) {
                self.vms.push(name);
            }
        }
    }

    fn step(&mut self, line: Line) -> Result<Step, (Option<usize>, LineError)> {
        let Line { number, text, words, changes } = line;
        let mut words = Words::new(&words);
        let when = when(&mut words).map_err(|error| (None, error))?;
        let what = self.apply(&mut words, &changes)?;
        if matches!(when, When::Within(_) | When::For(_)) && !matches!(what, Action::Expect(_)) {
            let what =
                line_error("only an expectation has time to come true", "write at 5s or after 5s for what happens");
            return what.map_err(|error| (None, error));
        }
        Ok(Step { line: number, text, when, what })
    }

    fn apply(
        &mut self,
        words: &mut Words<'_>,
        changes: &[(bool, usize, Vec<Word>)],
    ) -> Result<Action, (Option<usize>, LineError)> {
        let here = |error| (None, error);
        if words.take("configure") {
            let event = if words.take("by command") { Event::ConfigureByCommand } else { Event::Configure };
            words.end("the changes stand in lines below, each with + or - in front: + vm b").map_err(here)?;
            return self.configure(changes).map(event).map(Action::Event);
        }
        if let Some((_, line, _)) = changes.first() {
            let what = line_error("only configure has lines with + and -", "put 'configure' in front of them");
            return what.map_err(|error| (Some(*line), error));
        }
        let names = Names { cluster: &self.cluster, vms: &self.vms };
        if words.take("expect") {
            return expect::read(words, names, &self.asked).map(Action::Expect).map_err(here);
        }
        if words.take("ask") {
            let ask = Command::read(words, &self.cluster).map_err(here)?;
            self.asked.extend(ask.name.clone());
            return Ok(Action::Command(ask));
        }
        if words.peek().is_some_and(describes) {
            let what = line_error(
                "the cluster is described before anything happens",
                "move the line up, or change the configuration with: configure, and below it + and the line",
            );
            return what.map_err(here);
        }
        event::read(words, names).map(Action::Event).map_err(here)
    }

    fn configure(&mut self, changes: &[(bool, usize, Vec<Word>)]) -> Result<Box<Setup>, (Option<usize>, LineError)> {
        for (adds, line, words) in changes {
            let mut words = Words::new(words);
            let changed = if *adds { self.setup.line(&mut words) } else { self.setup.without(&mut words) };
            changed.map_err(|error| (Some(*line), error))?;
        }
        self.setup.version += 1;
        self.cluster = checked(&self.setup).map_err(|error| (None, error))?;
        self.learn();
        Ok(Box::new(self.setup.clone()))
    }
}

fn checked(setup: &Setup) -> Result<Validated, LineError> {
    let reading = belay_config::read("cluster.conf", &setup.text(&Environment::default()));
    let errors: Vec<String> =
        reading.diagnostics.iter().filter(|d| d.severity == Severity::Error).map(|d| d.message.clone()).collect();
    match reading.cluster {
        Some(cluster) => Ok(cluster),
        None => line_error(
            format!("the cluster is not valid: {}", errors.join("; ")),
            "see docs for what cluster.conf may say",
        ),
    }
}

fn when(words: &mut Words<'_>) -> Result<When, LineError> {
    type Kind = (&'static str, fn(u64) -> When);
    let kinds: [Kind; 4] = [("at", When::At), ("after", When::After), ("within", When::Within), ("for", When::For)];
    for (word, when) in kinds {
        if words.take(word) {
            return milliseconds(words.need("a time", "write: at 5s")?).map(when);
        }
    }
    Ok(When::Now)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCENARIO: &str = "# A comment.\nhosts 3\nvm a recovery=relocate\n\nat 5s kill vm a\nwithin 10s expect a started on node2\n\
                         ask node1: clusvcadm -d vm:a\n   => Success\nexpect log \"died\"\n  then \"disabled\"\n";

    fn error(text: &str) -> (usize, String) {
        let error = Scenario::read("x", text).unwrap_err();
        assert!(!error.help.is_empty());
        (error.line, error.message)
    }

    #[test]
    fn a_scenario_is_read_line_by_line() {
        let scenario = Scenario::read("x", SCENARIO).unwrap();
        let lines: Vec<usize> = scenario.steps.iter().map(|step| step.line).collect();
        assert_eq!(lines, [5, 6, 7, 9]);
        assert_eq!(scenario.steps[0].when, When::At(5000));
        let Action::Command(ask) = &scenario.steps[2].what else { panic!("{:?}", scenario.steps[2]) };
        assert_eq!(ask.answer.as_ref().unwrap().code, belay_proto::Code::Success);
        let Action::Expect(seen) = &scenario.steps[3].what else { panic!("{:?}", scenario.steps[3]) };
        assert_eq!(seen.what, super::super::expect::Expect::Log(vec!["died".into(), "disabled".into()]));
    }

    #[test]
    fn an_error_names_its_line() {
        let head = "hosts 3\nvm a\n";
        for (text, line, part) in [
            ("kil vm a", 3, "'kil' is nothing that can happen"),
            ("expect a running", 3, "not understood"),
            ("expect c started", 3, "'c' is no VM"),
            ("kill vm c", 3, "no VM 'c'"),
            ("power off node4", 3, "no host 'node4'"),
            ("at soon kill vm a", 3, "'soon' is no length of time"),
            ("within 5s kill vm a", 3, "only an expectation"),
            ("ask node1: clusvcadm -e vm:a", 3, "answer"),
            ("ask node1: clusvcadm -e vm:a => Sucess", 3, "'Sucess' is no answer"),
            ("kill vm a\nvm b", 4, "described before"),
            ("configure\n  + wm b", 4, "'wm' is nothing"),
            ("expect log died", 3, "quoted"),
            ("break a", 3, "no resource"),
            ("configure\n  + service s fs:x [ script:y", 4, "']' is missing"),
            ("split node1 node2", 3, "two sides"),
            ("let starts of a explode", 3, "how it goes"),
        ] {
            let (at, message) = error(&format!("{head}{text}\n"));
            assert!(at == line && message.contains(part), "{text}: line {at}: {message}");
        }
    }

    #[test]
    fn a_missing_or_invalid_cluster_is_an_error() {
        assert!(error("vm a\nkill vm a\n").1.contains("no hosts"));
        assert!(error("hosts 3\n").1.contains("nothing happens"));
        assert!(error("hosts 3\nvm a depend=vm:a\nkill vm a\n").1.contains("not valid"));
    }

    #[test]
    fn vms_of_a_later_configuration_are_known_from_then_on() {
        let text = "hosts 2\ntwo_node\nvm a\nconfigure\n  + vm b\n  - vm a\nexpect b started\nexpect a runs nowhere\n";
        let scenario = Scenario::read("x", text).unwrap();
        assert_eq!(scenario.steps.len(), 3);
        assert!(Scenario::read("x", "hosts 3\nvm a\nexpect b started\nconfigure\n + vm b\n").is_err());
    }
}
