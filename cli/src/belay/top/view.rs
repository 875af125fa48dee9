//! The state of the `belay top` screen, and its key bindings. It changes only in response to events, and does no I/O.

use crate::shared::forecast::is_coming;
use crate::shared::load::{HostLoad, VmLoad};
use crate::shared::names::members_by_id;
use crate::shared::tables::{service_word, urgency};
use belay_proto::control::{MemberStatus, ServiceStatus, Status};
use belay_proto::history::HistoryEvent;
use belay_proto::text::command as line;
use belay_proto::{NodeMode, ServiceName, ServiceState, Timestamp};
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// How many cluster events are kept for display.
const EVENTS_KEPT: usize = 50;

/// An input to the view.
pub(super) enum Event {
    Key(KeyEvent),
    /// The daemon's answers: a new status, and the events since the last one.
    Update {
        status: Box<Status>,
        events: Vec<HistoryEvent>,
    },
    /// A host has been measured.
    Load(HostLoad),
    /// The daemon does not answer.
    Disconnected(String),
    /// A command printed something.
    Output {
        command: Vec<String>,
        text: String,
    },
    /// The terminal was resized.
    Redraw,
    Quit,
}

/// What to do after an event.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Effect {
    None,
    Quit,
    /// Run this command line of `belay`.
    Run(Vec<String>),
}

/// The order of the services.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    Urgency,
    Name,
    Host,
    Cpu,
    Memory,
}

impl Order {
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Urgency => "problems first",
            Self::Name => "by name",
            Self::Host => "by host",
            Self::Cpu => "by CPU use",
            Self::Memory => "by memory use",
        }
    }

    fn next(self) -> Self {
        match self {
            Self::Urgency => Self::Name,
            Self::Name => Self::Host,
            Self::Host => Self::Cpu,
            Self::Cpu => Self::Memory,
            Self::Memory => Self::Urgency,
        }
    }
}

/// A popup window over the main screen.
pub(super) enum Popup {
    /// The output of a command. If `then` is set, this is a preview, and Enter runs the command in `then`.
    Text { command: Vec<String>, text: String, scroll: u16, then: Option<Vec<String>> },
    /// A list of hosts. The chosen one is appended to `command`.
    Hosts { title: String, command: Vec<String>, hosts: Vec<String>, at: usize },
}

/// The whole state of the screen.
pub(super) struct View {
    pub(super) status: Status,
    /// When the status arrived, by this host's clock.
    pub(super) seen: Timestamp,
    pub(super) events: Vec<HistoryEvent>,
    /// The latest measurement of each host, by its name.
    loads: BTreeMap<String, HostLoad>,
    /// Why the daemon does not answer.
    pub(super) away: Option<String>,
    pub(super) selected: Option<ServiceName>,
    pub(super) filter: String,
    /// Whether the user is typing the filter, so that keys edit it instead of running actions.
    pub(super) typing: bool,
    pub(super) order: Order,
    pub(super) popup: Option<Popup>,
    /// The last line that an action printed.
    pub(super) message: String,
}

impl View {
    pub(super) fn new(status: Status, now: Timestamp) -> Self {
        let mut view = Self {
            status,
            seen: now,
            events: Vec::new(),
            loads: BTreeMap::new(),
            away: None,
            selected: None,
            filter: String::new(),
            typing: false,
            order: Order::Urgency,
            popup: None,
            message: String::new(),
        };
        view.select(0);
        view
    }

    /// The services that the filter selects, in order.
    pub(super) fn services(&self) -> Vec<&ServiceStatus> {
        let names = members_by_id(&self.status);
        let host = |service: &ServiceStatus| service.owner.and_then(|owner| names.get(&owner).copied());
        let fits = |service: &&ServiceStatus| {
            let fields = [service.name.as_str(), service_word(service), host(service).unwrap_or_default()];
            fields.iter().any(|field| field.contains(&self.filter))
        };
        let mut services: Vec<&ServiceStatus> = self.status.services.iter().filter(fits).collect();
        match self.order {
            Order::Urgency => {
                services.sort_by_cached_key(|service| (urgency(service), is_coming(&self.status, &service.name)))
            }
            Order::Name => {}
            Order::Host => services.sort_by_key(|service| host(service)),
            Order::Cpu => services.sort_by_cached_key(|service| Reverse(self.load_of(service).cpu_percent)),
            Order::Memory => services.sort_by_cached_key(|service| Reverse(self.load_of(service).used_mib)),
        }
        services
    }

    /// The measurement of a host, unless that may be outdated.
    pub(super) fn load_on(&self, host: &MemberStatus) -> Option<&HostLoad> {
        if host.online && self.away.is_none() { self.loads.get(&host.name) } else { None }
    }

    pub(super) fn load_of(&self, service: &ServiceStatus) -> VmLoad {
        let is_vm = service.name.kind() == ServiceName::VM;
        let host = self.status.members.iter().find(|host| is_vm && Some(host.id) == service.owner);
        let host = host.and_then(|host| self.load_on(host));
        host.and_then(|host| host.vms.get(service.name.name())).copied().unwrap_or_default()
    }

    /// The position of the selected service. If it is gone, that of the first one.
    pub(super) fn position(&self) -> usize {
        self.services().iter().position(|service| Some(&service.name) == self.selected.as_ref()).unwrap_or(0)
    }

    fn select(&mut self, position: usize) {
        let services = self.services();
        let position = position.min(services.len().saturating_sub(1));
        self.selected = services.get(position).map(|service| service.name.clone());
    }

    pub(super) fn apply(&mut self, event: Event, now: Timestamp) -> Effect {
        match event {
            Event::Key(key) => return self.press(key),
            Event::Update { status, mut events } => {
                self.status = *status;
                (self.seen, self.away) = (now, None);
                // After a reconnect the daemon repeats recent events, so drop those that are already known.
                events.retain(|event| self.events.last().is_none_or(|last| event.id > last.id));
                self.events.extend(events);
                self.events.drain(..self.events.len().saturating_sub(EVENTS_KEPT));
                self.select(self.position());
            }
            Event::Load(load) => drop(self.loads.insert(load.host.clone(), load)),
            Event::Disconnected(problem) => self.away = Some(problem),
            Event::Output { command, text } => self.add_output(&command, &text),
            Event::Redraw => {}
            Event::Quit => return Effect::Quit,
        }
        Effect::None
    }

    fn add_output(&mut self, printed_by: &[String], new: &str) {
        match &mut self.popup {
            Some(Popup::Text { command, text, .. }) if command == printed_by => text.push_str(new),
            // The popup for this command has been closed, so discard its output.
            _ if matches!(printed_by.first().map(String::as_str), Some("why" | "simulate")) => {}
            _ => {
                let last = new.lines().rfind(|line| !line.trim().is_empty());
                self.message = last.unwrap_or(&self.message).to_owned();
            }
        }
    }

    fn press(&mut self, key: KeyEvent) -> Effect {
        if key.modifiers.contains(KeyModifiers::CONTROL) {
            return if key.code == KeyCode::Char('c') { Effect::Quit } else { Effect::None };
        }
        if let Some(popup) = self.popup.take() {
            return self.press_in_popup(popup, key.code);
        }
        if self.typing {
            match key.code {
                KeyCode::Char(letter) => self.filter.push(letter),
                KeyCode::Backspace => drop(self.filter.pop()),
                KeyCode::Esc => self.filter.clear(),
                _ => {}
            }
            self.typing = !matches!(key.code, KeyCode::Esc | KeyCode::Enter);
            self.select(self.position());
            return Effect::None;
        }
        let at = self.position();
        match key.code {
            KeyCode::Char('q') => return Effect::Quit,
            KeyCode::Up => self.select(at.saturating_sub(1)),
            KeyCode::Down => self.select(at + 1),
            KeyCode::PageUp => self.select(at.saturating_sub(10)),
            KeyCode::PageDown => self.select(at + 10),
            KeyCode::Home => self.select(0),
            KeyCode::End => self.select(usize::MAX),
            KeyCode::Char('/') => self.typing = true,
            KeyCode::Esc => self.filter.clear(),
            KeyCode::Char('o') => self.order = self.order.next(),
            KeyCode::Char('M') => self.choose_for_maintenance(),
            KeyCode::Char('h') => {
                let hosts = self.status.members.iter().map(|member| member.name.clone()).collect();
                self.choose("Why is this host in its state?", vec!["why".to_owned()], hosts);
            }
            other => return self.act_on_service(other),
        }
        Effect::None
    }

    fn act_on_service(&mut self, key: KeyCode) -> Effect {
        let position = self.position();
        let Some(service) = self.services().get(position).copied().cloned() else { return Effect::None };
        let command = |verb: &str| vec![verb.to_owned(), service.name.to_string()];
        let (verb, title, done) = match service.name.is_resource_group() {
            true => ("relocate", "Relocate", "relocated"),
            false => ("migrate", "Migrate", "migrated"),
        };
        match key {
            KeyCode::Enter => self.show(command("why"), None),
            KeyCode::Char('e') => self.confirm(command("enable")),
            KeyCode::Char('d' | 's') => self.confirm(command("disable")),
            KeyCode::Char('r') => self.confirm(command("restart")),
            KeyCode::Char('c') if service.partial => self.confirm(command("convalesce")),
            KeyCode::Char('z') => Effect::Run(command(if service.frozen { "unfreeze" } else { "freeze" })),
            KeyCode::Char('m') if service.state == ServiceState::Started => {
                let others = |member: &&MemberStatus| member.online && Some(member.id) != service.owner;
                let hosts = self.status.members.iter().filter(others).map(|member| member.name.clone()).collect();
                let command = [command(verb), vec!["--to".to_owned()]].concat();
                self.choose(&format!("{title} {} to", service.name), command, hosts);
                Effect::None
            }
            KeyCode::Char('m') => {
                self.message = format!("{} is not running, so it cannot be {done}; press e to start it", service.name);
                Effect::None
            }
            _ => Effect::None,
        }
    }

    fn choose_for_maintenance(&mut self) {
        let hosts = self.status.members.iter().filter(|member| member.configured);
        let hosts = hosts.map(|member| member.name.clone()).collect();
        self.choose("Turn maintenance on or off for", vec!["maintenance".to_owned()], hosts);
    }

    fn choose(&mut self, title: &str, command: Vec<String>, hosts: Vec<String>) {
        if hosts.is_empty() {
            self.message = "There is no other host online".to_owned();
        } else {
            self.popup = Some(Popup::Hosts { title: title.to_owned(), command, hosts, at: 0 });
        }
    }

    /// Shows the output of a command in a window.
    fn show(&mut self, command: Vec<String>, then: Option<Vec<String>>) -> Effect {
        self.popup = Some(Popup::Text { command: command.clone(), text: String::new(), scroll: 0, then });
        Effect::Run(command)
    }

    /// Shows a what-if simulation of the command in a popup, in which Enter runs the command itself.
    fn confirm(&mut self, command: Vec<String>) -> Effect {
        self.show(vec!["simulate".to_owned(), "--request".to_owned(), line(&command)], Some(command))
    }

    fn press_in_popup(&mut self, popup: Popup, key: KeyCode) -> Effect {
        match (popup, key) {
            (_, KeyCode::Esc | KeyCode::Char('q' | 'n')) => Effect::None,
            (Popup::Text { then: Some(command), text, .. }, KeyCode::Enter | KeyCode::Char('y'))
                if !text.is_empty() =>
            {
                self.message = format!("belay {} …", line(&command));
                Effect::Run(command)
            }
            (Popup::Text { then: None, .. }, KeyCode::Enter) => Effect::None,
            (Popup::Text { command, text, scroll, then }, key) => {
                let scroll = match key {
                    KeyCode::Up => scroll.saturating_sub(1),
                    KeyCode::Down => scroll.saturating_add(1),
                    KeyCode::PageUp => scroll.saturating_sub(10),
                    KeyCode::PageDown => scroll.saturating_add(10),
                    _ => scroll,
                };
                let last = u16::try_from(text.lines().count().saturating_sub(1)).unwrap_or(u16::MAX);
                self.popup = Some(Popup::Text { command, text, scroll: scroll.min(last), then });
                Effect::None
            }
            (Popup::Hosts { mut command, hosts, at, .. }, KeyCode::Enter) => {
                let host = hosts.get(at).cloned().unwrap_or_default();
                let mode = self.status.members.iter().find(|member| member.name == host).map(|member| member.mode);
                command.push(host);
                match command.first().map(String::as_str) {
                    Some("why") => return self.show(command, None),
                    Some("maintenance") if mode == Some(NodeMode::Maintenance) => command.push("--off".to_owned()),
                    _ => {}
                }
                self.confirm(command)
            }
            (Popup::Hosts { title, command, hosts, at }, key) => {
                let at = match key {
                    KeyCode::Up => at.saturating_sub(1),
                    KeyCode::Down => (at + 1).min(hosts.len().saturating_sub(1)),
                    _ => at,
                };
                self.popup = Some(Popup::Hosts { title, command, hosts, at });
                Effect::None
            }
        }
    }
}
