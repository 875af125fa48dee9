//! `belay events`: prints the event history, streams new events with `--follow`, or summarises the failovers with
//! `--failovers`.

use crate::shared::client::{Client, ClientError};
use crate::shared::console::{Console, Failure};
use crate::shared::daemon::{connect_and_warn, named_member, named_service, refused};
use crate::shared::submit::{ReconnectBackoff, Timeouts};
use crate::shared::tables::{event_paint, paint};
use crate::shared::times::precise;
use belay_proto::control::{ControlError, EventsParameters, Status};
use belay_proto::history::failover::{Failover, failovers};
use belay_proto::history::{EventId, HistoryEvent, Severity};
use belay_proto::kinds::Kinds;
use belay_proto::{NodeId, Span};
use clap::Args;
use jiff::tz::TimeZone;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

/// How many events `--follow` fetches at most to catch up after a reconnect. A restart of the daemon causes fewer than
/// this.
const MISSED_EVENTS_MAX: u32 = 10_000;

/// What the subject column shows for an event that concerns neither a service nor a host.
const CLUSTER: &str = "cluster";

/// List the cluster's events, oldest first
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  belay events --since 10m
  belay events --service vm:web1
  belay events --node node2 --last 20
  belay events --failovers
  belay events --follow --json | my-alert")]
pub(super) struct Events {
    /// Keep printing new events as they happen, even across a restart of the daemon
    #[arg(long, short)]
    follow: bool,
    /// Only events about this VM or service
    #[arg(long, short, value_name = "SERVICE")]
    service: Option<String>,
    /// Only events about this host or observed on it
    #[arg(long, value_name = "HOST")]
    node: Option<String>,
    /// Only events of the last SPAN (90, 10m, 1h30m)
    #[arg(long, value_name = "SPAN")]
    since: Option<Span>,
    /// Only the newest N events; 10000 with --failovers
    #[arg(long, short = 'n', value_name = "N", default_value_t = 100)]
    #[arg(default_value_if("failovers", "true", "10000"))]
    last: u32,
    /// Also show the id, kind and cause (another event's id) of each event
    #[arg(long)]
    causes: bool,
    /// List the failovers in these events instead
    #[arg(long, conflicts_with_all = ["follow", "service", "node", "causes"])]
    failovers: bool,
}

pub(super) fn run(socket: &Path, options: &Events, console: &mut Console) -> Result<u8, Failure> {
    let (mut client, status) = connect_and_warn(socket, console)?;
    let service = options.service.as_deref().map(|text| named_service(&status, text)).transpose()?;
    let node = options.node.as_deref().map(|text| named_member(&status, text).map(|member| member.id)).transpose()?;
    let since = options.since.map(|span| status.time - span);
    let mut parameters = EventsParameters { service, node, since, last: Some(options.last), before: None };
    let layout = Layout::new(options.causes, &status);
    if !options.follow {
        let reply = client.call(&parameters).map_err(refused)?;
        let events = with_earlier_events(reply.events, &mut client, &parameters, None).map_err(refused)?;
        if options.failovers {
            console.print_result(&failovers(&events, &status), |found, console| {
                found.iter().map(|failover| layout.failover_lines(failover, &console.zone)).collect()
            })?;
        } else {
            show(&events, &layout, &mut None, console)?;
        }
        return Ok(0);
    }
    let mut seen = None;
    loop {
        let Err(failure) = follow(client, socket, &parameters, &layout, &mut seen, console);
        let Failure::Client(problem) = failure else { return Err(failure) };
        client = reconnect(socket, problem, console)?;
        parameters.last = Some(MISSED_EVENTS_MAX);
    }
}

fn follow(
    client: Client,
    socket: &Path,
    parameters: &EventsParameters,
    layout: &Layout,
    seen: &mut Option<EventId>,
    console: &mut Console,
) -> Result<Infallible, Failure> {
    // The first reply arrives at once, and later ones as events happen. Paging back for older events needs a second
    // connection, because the stream occupies this one.
    let (first, mut replies) = client.stream(parameters)?;
    let mut events = with_earlier_events(first.events, &mut Client::connect(socket)?, parameters, *seen)?;
    loop {
        show(&events, layout, seen, console)?;
        console.out.flush()?;
        events = replies.next(None)?.events;
    }
}

/// Pages backwards to fetch the requested events that did not fit into the first reply. Stops early at `seen`, the last
/// event that was already printed.
fn with_earlier_events(
    mut events: Vec<HistoryEvent>,
    client: &mut Client,
    parameters: &EventsParameters,
    seen: Option<EventId>,
) -> Result<Vec<HistoryEvent>, ClientError> {
    let wanted = parameters.last.unwrap_or(0);
    loop {
        let left = wanted.saturating_sub(u32::try_from(events.len()).unwrap_or(u32::MAX));
        let more = |first: &EventId| left > 0 && seen.is_none_or(|seen| seen < *first);
        let Some(first) = events.first().map(|event| event.id).filter(more) else { return Ok(events) };
        let page = EventsParameters { last: Some(left), before: Some(first), ..parameters.clone() };
        let reply = client.call(&page)?;
        if reply.events.is_empty() {
            return Ok(events);
        }
        events.splice(0..0, reply.events);
    }
}

/// Reconnects to the daemon with exponential backoff, until the reconnect timeout expires.
fn reconnect(socket: &Path, problem: ClientError, console: &mut Console) -> Result<Client, Failure> {
    let is_temporary = matches!(
        problem,
        ClientError::Broken(_) | ClientError::TimedOut | ClientError::Refused(ControlError::Unavailable { .. })
    );
    if !is_temporary {
        return Err(refused(problem));
    }
    let limit = Timeouts::from_environment().reconnect;
    console.print_error(&format!("{problem}; trying to reconnect for up to {}", Span::from(limit)));
    let mut backoff = ReconnectBackoff::new(limit);
    let mut last = problem;
    while let Some(pause) = backoff.next_pause() {
        std::thread::sleep(pause.max(Duration::from_millis(100)));
        match Client::connect(socket).and_then(|mut client| client.status().map(|_| client)) {
            Ok(client) => return Ok(client),
            Err(problem) => last = problem,
        }
    }
    Err(last.into())
}

/// Prints the events that are newer than `seen`, and advances `seen`.
fn show(
    events: &[HistoryEvent],
    layout: &Layout,
    seen: &mut Option<EventId>,
    console: &mut Console,
) -> Result<(), Failure> {
    for event in events {
        if seen.is_some_and(|seen| event.id <= seen) {
            continue;
        }
        *seen = Some(event.id);
        console.print_result(event, |event, console| layout.line(event, console.colour, &console.zone) + "\n")?;
    }
    Ok(())
}

/// For the fuzz targets: prints events as `belay events` does, with and without `--causes`.
pub(super) fn prints(status: &Status, events: &[HistoryEvent], console: &mut Console) -> Result<(), Failure> {
    [true, false].into_iter().try_for_each(|causes| show(events, &Layout::new(causes, status), &mut None, console))
}

/// The format of event lines.
struct Layout {
    causes: bool,
    names: BTreeMap<NodeId, String>,
    /// The width of the longest current name. A longer name that appears later misaligns only its own line.
    subject_width: usize,
}

impl Layout {
    fn new(causes: bool, status: &Status) -> Self {
        let members = status.members.iter().map(|member| member.name.as_str());
        let subjects = status.services.iter().map(|service| service.name.as_str()).chain(members);
        let subject_width = subjects.map(|name| name.chars().count()).max().unwrap_or(0).max(CLUSTER.len());
        let names = status.members.iter().map(|member| (member.id, member.name.clone())).collect();
        Self { causes, names, subject_width }
    }

    fn host(&self, node: NodeId) -> String {
        self.names.get(&node).cloned().unwrap_or_else(|| format!("node {node}"))
    }

    /// A line for the failover, and one for each of its VMs and services.
    fn failover_lines(&self, failover: &Failover, zone: &TimeZone) -> String {
        let hosts: Vec<String> = failover.hosts.iter().map(|host| self.host(host.node)).collect();
        let what = match hosts.as_slice() {
            [] => format!("{} failed", Kinds::of(failover.services.iter().map(|service| &service.name)).counted()),
            [host] if failover.requested => format!("an administrator asked to fence {host}"),
            [host] => format!("{host} was lost"),
            several => format!("{} were lost", several.join(", ")),
        };
        let end =
            failover.ended.map_or("in progress".to_owned(), |end| format!("over after {}", end.since(failover.began)));
        let services = failover.services.iter().map(|service| {
            let fate = match (service.until, service.runs_on) {
                (Some(until), Some(node)) => format!("ran on {} after {}", self.host(node), until.since(service.since)),
                (Some(_), None) => "was not started again".to_owned(),
                (None, _) if service.waits_for_fencing => {
                    "is waiting for its host to be fenced or to rejoin".to_owned()
                }
                (None, _) => "is not running yet".to_owned(),
            };
            format!("  {:width$}  {fate}\n", service.name.as_str(), width = self.subject_width)
        });
        format!("{}  {what}; {end}\n{}", precise(failover.began, zone), services.collect::<String>())
    }

    fn line(&self, event: &HistoryEvent, colour: bool, zone: &TimeZone) -> String {
        let subject = match (&event.service, event.node) {
            (Some(service), _) => service.to_string(),
            (None, Some(node)) => self.host(node),
            (None, None) => CLUSTER.to_owned(),
        };
        let width = self.subject_width;
        let text = paint(&event.text, event_paint(event.severity), colour);
        let (time, severity) = (precise(event.time, zone), word(event.severity));
        if !self.causes {
            return format!("{time}  {severity:8}  {subject:width$}  {text}");
        }
        let cause = event.cause.map(|cause| format!("  (after {cause})")).unwrap_or_default();
        let (id, kind) = (event.id.to_string(), event.kind.word());
        format!("{time}  {id:>8}  {severity:8}  {kind:11}  {subject:width$}  {text}{cause}")
    }
}

/// The word for a severity.
pub(super) fn word(severity: Severity) -> &'static str {
    match severity {
        Severity::Critical => "critical",
        Severity::Error => "error",
        Severity::Warning => "warning",
        Severity::Notice => "notice",
        Severity::Info => "info",
    }
}
