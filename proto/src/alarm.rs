//! Alarms: conditions that need an administrator. Programs identify an alarm by its name; its text is only for people.
//!
//! [`AlarmKind`] lists all kinds. The suggested commands, the manual's page and `belay help` are generated from it.

mod kinds;

use crate::name::ServiceName;
pub use kinds::AlarmKind;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Something that needs an administrator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alarm {
    /// The name of its kind. A newer daemon may send one that this build does not know. Empty if the daemon sent only a
    /// text.
    pub name: String,
    /// VMs or services are down or in danger now.
    #[serde(default)]
    pub critical: bool,
    /// The names of the hosts that it is about.
    pub hosts: Vec<String>,
    /// The services that it is about.
    pub services: Vec<ServiceName>,
    /// Suggested commands. They are alternatives for an administrator to choose from, not a script.
    pub commands: Vec<Command>,
    /// What is wrong, and what to do. The wording may change.
    pub text: String,
}

/// A command that helps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    /// The program and its arguments, without quoting.
    pub words: Vec<String>,
    /// The host on which it must run; none if any host will do.
    pub on: Option<String>,
}

/// A part of the manual's page, the most urgent one first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Section {
    /// VMs are down or in danger now.
    Urgent,
    /// A VM is down, or could not fail over.
    Vm,
    /// A host has a problem.
    Host,
    /// The configuration, or a cluster-wide setting such as the lock.
    Configuration,
}

/// The description of a kind of alarm.
#[derive(Clone, Copy, Debug)]
pub struct Row {
    /// The name. It never changes, because scripts and alerting rules use it.
    pub name: &'static str,
    /// How urgent it is, and what it is about.
    pub section: Section,
    /// One line.
    pub title: &'static str,
    /// Patterns of the suggested commands.
    ///
    /// The placeholders `HOST`, `SERVICE` (`vm:web1`) and `VM` (`web1`) are expanded for each host and service of the
    /// alarm. A command after `HOST: ` must run on that host.
    pub commands: &'static [&'static str],
    /// The manual's section, in Markdown. Links lead to pages of the book.
    pub manual: &'static str,
}

impl Row {
    /// The commands that help, each with whether it must run on the alarm's host.
    pub fn patterns(self) -> impl Iterator<Item = (&'static str, bool)> {
        self.commands
            .iter()
            .map(|pattern| pattern.strip_prefix("HOST: ").map_or((*pattern, false), |rest| (rest, true)))
    }
}

impl Section {
    /// Its heading in the manual.
    #[must_use]
    pub fn title(self) -> &'static str {
        match self {
            Self::Urgent => "Do this first",
            Self::Vm => "A VM or service has a problem",
            Self::Host => "A host has a problem",
            Self::Configuration => "Configuration",
        }
    }
}

impl AlarmKind {
    /// The kind with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.row().name == name)
    }

    /// An alarm of this kind, so far about no host and no service.
    #[must_use]
    pub fn alarm(self, text: impl Into<String>) -> Alarm {
        let Row { name, section, .. } = self.row();
        Alarm { name: name.to_owned(), critical: section == Section::Urgent, text: text.into(), ..Alarm::default() }
            .with_commands()
    }
}

impl Alarm {
    /// Its kind, if this build knows it.
    #[must_use]
    pub fn kind(&self) -> Option<AlarmKind> {
        AlarmKind::named(&self.name)
    }

    /// Sorts the most urgent alarm first: the critical ones, and then all in the order of the manual.
    #[must_use]
    pub fn rank(&self) -> (bool, usize) {
        (!self.critical, self.kind().map_or(usize::MAX, |kind| kind as usize))
    }

    /// Whether it is of this kind.
    #[must_use]
    pub fn is(&self, kind: AlarmKind) -> bool {
        self.name == kind.row().name
    }

    /// The same alarm, about these hosts.
    #[must_use]
    pub fn on(self, hosts: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { hosts: hosts.into_iter().map(Into::into).collect(), ..self }.with_commands()
    }

    /// The same alarm, about these services.
    #[must_use]
    pub fn of<'a>(self, services: impl IntoIterator<Item = &'a ServiceName>) -> Self {
        Self { services: services.into_iter().cloned().collect(), ..self }.with_commands()
    }

    fn with_commands(self) -> Self {
        let patterns = self.kind().into_iter().flat_map(|kind| kind.row().patterns());
        Self { commands: patterns.flat_map(|(pattern, there)| self.fill(pattern, there)).collect(), ..self }
    }

    /// Expands a pattern for each host and service. A command is left out if its program could misread the name.
    fn fill(&self, pattern: &str, there: bool) -> Vec<Command> {
        let hosts = each_if(there || pattern.contains("HOST"), &self.hosts);
        let services = each_if(pattern.contains("SERVICE") || pattern.contains("VM"), &self.services);
        let command = |host: Option<&String>, service: Option<&ServiceName>| {
            let words = pattern.split(' ').map(|word| match (word, host, service) {
                ("HOST", Some(host), _) => Some(host.as_str()).filter(|host| is_plain_host(host)),
                ("SERVICE", _, Some(service)) => Some(service.as_str()),
                ("VM", _, Some(service)) => Some(service.name()).filter(|vm| is_plain_domain(vm)),
                _ => Some(word),
            });
            let words = words.map(|word| word.map(str::to_owned)).collect::<Option<_>>()?;
            Some(Command { words, on: if there { host.cloned() } else { None } })
        };
        hosts.iter().flat_map(|host| services.iter().filter_map(|service| command(*host, *service))).collect()
    }
}

/// The text, after the name under which `belay help` explains it.
impl fmt::Display for Alarm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{}] {}", self.name, self.text)
    }
}

/// Whether `belay` reads this word as a host name. For a host named `test`, for example, `belay fence test` would fence
/// all hosts in turn.
fn is_plain_host(name: &str) -> bool {
    !name.starts_with('-') && !["test", "help"].contains(&name)
}

/// Whether `virsh` reads this word as a name. It tries an argument as a domain id and as a UUID first, and could find a
/// different domain.
#[must_use]
pub fn is_plain_domain(name: &str) -> bool {
    let digits = || name.chars().filter(|c| !matches!(c, '-' | ' '));
    name.trim().parse::<i32>().is_err() && !(digits().count() == 32 && digits().all(|c| c.is_ascii_hexdigit()))
}

/// Each item if they are `wanted`, and otherwise a single `None`, so that a loop over the result runs once.
fn each_if<T>(wanted: bool, items: &[T]) -> Vec<Option<&T>> {
    if wanted { items.iter().map(Some).collect() } else { vec![None] }
}

#[cfg(test)]
mod tests;
