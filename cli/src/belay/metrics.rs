//! `belay metrics`: prints the state of the cluster in the Prometheus text format. The doc comments on the clap types
//! are the `--help` texts.
//!
//! systemd runs the command for each connection to `belay-metrics.socket`, so Belay needs no web server.
//!
//! The metrics with `services` in their names count only VMs. Those for resource groups have `resource_groups`.

use crate::shared::client::{Client, ClientError};
use crate::shared::console::{Console, Failure, json};
use belay_proto::alarm::AlarmKind;
use belay_proto::control::{EventsParameters, MAX_EVENTS, MemberState, MemberStatus, ServiceStatus, Status};
use belay_proto::history::failover::{Failover, failovers};
use belay_proto::serving::Serving;
use belay_proto::{ServiceState, Span, Timestamp};
use clap::Args;
use nix::libc::STDIN_FILENO;
use nix::sys::socket::{Shutdown, shutdown};
use std::collections::BTreeMap;
use std::fmt::{Display, Write};
use std::io::{BufRead, Read};
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// The longest request that is read, in bytes.
const REQUEST_MAX: u64 = 16 * 1024;
/// The timeout for reading a request. The socket unit allows only a few connections at once, so idle clients would
/// block the scrapes.
const REQUEST_WITHIN: Duration = Duration::from_secs(2);

/// VMs or resource groups, with the words that their metrics use.
struct Kind {
    is_resource_group: bool,
    word: &'static str,
    name: &'static str,
    failover: &'static str,
}

const VMS: Kind = Kind { is_resource_group: false, word: "VMs", name: "services", failover: "belay_last_failover" };
const RESOURCE_GROUPS: Kind = Kind {
    is_resource_group: true,
    word: "services",
    name: "resource_groups",
    failover: "belay_resource_groups_last_failover",
};

impl Kind {
    fn of<'a>(&self, status: Option<&'a Status>) -> Vec<&'a ServiceStatus> {
        let all = status.into_iter().flat_map(|status| &status.services);
        all.filter(|service| service.name.is_resource_group() == self.is_resource_group).collect()
    }
}

/// Print the cluster's metrics in Prometheus format
#[derive(Debug, Args)]
#[command(after_help = "\
To let Prometheus scrape http://127.0.0.1:9750/metrics, run this on each host:
  systemctl enable --now belay-metrics.socket

If the daemon does not respond, the metric belay_up is 0.")]
pub(super) struct MetricsOptions {
    /// Answer one HTTP request on standard input (used by belay-metrics.socket)
    #[arg(long)]
    http: bool,
}

pub(super) fn run(socket: &Path, options: &MetricsOptions, console: &mut Console) -> Result<u8, Failure> {
    if !options.http {
        let text = metrics(ask(socket).ok().as_ref())?;
        console.print(&text)?;
        return Ok(0);
    }
    let request = read_request(console)?;
    let (status, body) = match request.split_whitespace().nth(1) {
        Some("/metrics") => ("200 OK", metrics(ask(socket).ok().as_ref())?),
        _ => ("404 Not Found", "The metrics are at /metrics\n".to_owned()),
    };
    let length = body.len();
    console.print(&format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain; version=0.0.4; charset=utf-8\r\nContent-Length: {length}\r\n\
         Connection: close\r\n\r\n{body}"
    ))?;
    Ok(0)
}

/// Reads an HTTP request, or as much of it as arrives in time. Returns its first line.
fn read_request(console: &mut Console) -> Result<String, Failure> {
    let (_reading, has_read) = mpsc::channel::<()>();
    std::thread::spawn(move || {
        if has_read.recv_timeout(REQUEST_WITHIN) == Err(RecvTimeoutError::Timeout) {
            // Shutting the socket down unblocks the read below. That fails if the input is not a socket, which is fine,
            // because it then occupies no connection slot.
            let _ = shutdown(STDIN_FILENO, Shutdown::Read);
        }
    });
    let mut request = String::new();
    let mut input = console.input.by_ref().take(REQUEST_MAX);
    input.read_line(&mut request)?;
    // Read the headers too. Closing a connection with unread data may reset it, and the client would get an error
    // instead of the response.
    let mut line = String::new();
    while input.read_line(&mut line)? > 0 && !line.trim().is_empty() {
        line.clear();
    }
    Ok(request)
}

/// The status, and the failovers in the newest events.
fn ask(socket: &Path) -> Result<(Status, Vec<Failover>), ClientError> {
    let mut client = Client::connect(socket)?;
    let status = client.status()?;
    let newest = EventsParameters { last: Some(MAX_EVENTS), ..EventsParameters::default() };
    // If the history is busy, omit only the failovers. Returning the error would report `belay_up 0` for a daemon that
    // is running.
    let failovers = client.call(&newest).map(|reply| failovers(&reply.events, &status)).unwrap_or_default();
    Ok((status, failovers))
}

/// Formats all metrics. Without a daemon they are still present with the value 0, except for the series that are
/// labelled with names of hosts or VMs.
fn metrics(known: Option<&(Status, Vec<Failover>)>) -> Result<String, Failure> {
    let mut text = Text(String::new());
    let status = known.map(|(status, _)| status);
    let number = |of: &dyn Fn(&Status) -> u64| status.map_or(0, of);
    text.one("belay_up", "Whether belayd on this host answers.", number(&|_| 1));
    let version = format!("{{version={}}}", json(&env!("CARGO_PKG_VERSION"))?);
    text.several("belay_build_info", "The version of Belay; always 1.", [(version, 1)]);
    text.one("belay_quorate", "Whether this host has quorum.", number(&|status| status.quorate.into()));
    text.one("belay_config_version", "The configuration in force.", number(&|status| status.config_version));
    let age = status.map_or(0, |status| status.age_ms);
    text.one("belay_ring_age_seconds", "The time since this host last heard from the ring.", seconds(age));
    text.one(
        "belay_locked",
        "Whether services are locked: stopped ones do not start.",
        number(&|status| status.locked.into()),
    );
    let disarmed = number(&|status| status.disarmed.is_some().into());
    text.one("belay_disarmed", "Whether the cluster is disarmed: no host is fenced.", disarmed);
    text.one("belay_alarms", "Problems that need an administrator.", number(&|status| count(&status.alarms, |_| true)));
    alarms(&mut text, status)?;
    members(&mut text, status)?;
    crashes(&mut text, status)?;
    for kind in [&VMS, &RESOURCE_GROUPS] {
        services(&mut text, status, kind)?;
        let last = known.and_then(|(_, failovers)| last_failover(failovers, kind)).unwrap_or_default();
        let (name, word) = (kind.failover, kind.word);
        let help = format!("When a host with {word} last failed; 0 if unknown.");
        text.one(&format!("{name}_timestamp_seconds"), &help, seconds(last.0.0));
        let help = format!("How long it took until all its {word} ran elsewhere.");
        text.one(&format!("{name}_duration_seconds"), &help, seconds(last.1.0));
    }
    Ok(text.0)
}

fn alarms(text: &mut Text, status: Option<&Status>) -> Result<(), Failure> {
    let alarms = status.map(Status::all_alarms).unwrap_or_default();
    let critical = count(&alarms, |alarm| alarm.critical);
    text.one("belay_alarms_critical", "Alarms about VMs or services that are down or in danger now.", critical);
    // The status never contains these two alarms. `belay_quorate` and `belay_hosts_unprotected` cover them.
    let kinds = AlarmKind::ALL.iter().filter(|kind| !matches!(kind, AlarmKind::NoQuorum | AlarmKind::HostUnprotected));
    let mut counts: BTreeMap<&str, u64> = kinds.map(|kind| (kind.row().name, 0)).collect();
    for alarm in &alarms {
        *counts.entry(&alarm.name).or_default() += 1;
    }
    let samples = counts.into_iter().map(|(name, count)| Ok((format!("{{name={}}}", json(&name)?), count)));
    let samples = samples.collect::<Result<Vec<_>, Failure>>()?;
    text.several("belay_alarms_by_name", "Alarms by name; belay help NAME explains one.", samples);
    Ok(())
}

fn crashes(text: &mut Text, status: Option<&Status>) -> Result<(), Failure> {
    let crashed: Vec<_> =
        VMS.of(status).into_iter().filter_map(|vm| Some((vm.name.name(), vm.crashes?.total))).collect();
    let all = crashed.iter().map(|(_, count)| *count).fold(0, u64::saturating_add);
    text.one("belay_services_crashes", "How often VMs have died, panicked, or were restarted because they hung.", all);
    let samples = crashed.into_iter().map(|(name, count)| Ok((format!("{{vm={}}}", json(&name)?), count)));
    let samples = samples.collect::<Result<Vec<_>, Failure>>()?;
    text.several("belay_service_crashes", "The same for each VM that has crashed.", samples);
    Ok(())
}

fn members(text: &mut Text, status: Option<&Status>) -> Result<(), Failure> {
    let members = status.map(|status| status.members.as_slice()).unwrap_or_default();
    let states = [MemberState::Unknown, MemberState::Online, MemberState::Lost, MemberState::Down, MemberState::Left];
    let of_state = |state| Ok((format!("{{state={}}}", json(&state)?), count(members, |member| member.state == state)));
    let states: Vec<_> = states.into_iter().map(of_state).collect::<Result<_, Failure>>()?;
    text.several("belay_hosts", "Hosts by state.", states);
    let unprotected = count(members, |member| member.unprotected.is_some());
    text.one("belay_hosts_unprotected", "Hosts whose VMs may not be recovered if they fail.", unprotected);
    let mut each = |name: &str, help: &str, value: &dyn Fn(&MemberStatus) -> u64| {
        let sample = |member: &MemberStatus| Ok((format!("{{host={}}}", json(&member.name)?), value(member)));
        text.several(name, help, members.iter().map(sample).collect::<Result<Vec<_>, Failure>>()?);
        Ok::<(), Failure>(())
    };
    each("belay_host_online", "Whether the host is a member.", &|member| member.online.into())?;
    each("belay_host_unprotected", "Whether the host's VMs may not be recovered if it fails.", &|member| {
        member.unprotected.is_some().into()
    })?;
    each("belay_host_fenced_timestamp_seconds", "When the host was last fenced; 0 for never.", &|member| {
        member.fenced.map_or(0, Timestamp::seconds)
    })?;
    for kind in [&VMS, &RESOURCE_GROUPS] {
        let services = kind.of(status);
        let has = |member: &MemberStatus| count(&services, |service| service.owner == Some(member.id));
        each(&format!("belay_host_{}", kind.name), &format!("The {} that the host has.", kind.word), &has)?;
    }
    Ok(())
}

fn services(text: &mut Text, status: Option<&Status>, kind: &Kind) -> Result<(), Failure> {
    let (services, name, word) = (kind.of(status), format!("belay_{}", kind.name), kind.word);
    let of_state = |state| Ok((format!("{{state={}}}", json(&state)?), count(&services, |it| it.state == state)));
    let states = ServiceState::ALL.into_iter().map(of_state).collect::<Result<Vec<_>, Failure>>()?;
    text.several(&name, &format!("The {word} by state."), states);
    let of_answer =
        |answer| Ok((format!("{{serving={}}}", json(&answer)?), count(&services, |it| it.serving() == answer)));
    let answers = Serving::ALL.into_iter().map(of_answer).collect::<Result<Vec<_>, Failure>>()?;
    text.several(&format!("{name}_by_serving"), &format!("The {word} by whether they serve, or why not."), answers);
    text.one(&format!("{name}_frozen"), &format!("Frozen {word}."), count(&services, |service| service.frozen));
    // A failed or disabled resource group may have a `waiting` text too, but it is not waiting to start.
    let is_inactive = |state| kind.is_resource_group && matches!(state, ServiceState::Failed | ServiceState::Disabled);
    let waits = |it: &ServiceStatus| {
        !matches!(it.state, ServiceState::Started | ServiceState::Migrating)
            && !is_inactive(it.state)
            && it.waiting.is_some()
    };
    let waits = count(&services, |service| service.serving().is_fault() || waits(service));
    text.one(&format!("{name}_waiting"), &format!("The {word} that should run and cannot."), waits);
    if kind.is_resource_group {
        let partial = count(&services, |service| service.partial);
        text.one(&format!("{name}_partial"), "The services that run without some of their resources.", partial);
    }
    Ok(())
}

/// When the last host with services of this kind failed, and how long it took until they ran again.
fn last_failover(failovers: &[Failover], kind: &Kind) -> Option<(Timestamp, Span)> {
    let mut failures = failovers.iter().rev().filter(|failover| !failover.requested && !failover.partial);
    let last = failures.find(|failover| {
        failover.services.iter().any(|it| {
            it.host.is_some() && !it.waits_for_fencing && it.name.is_resource_group() == kind.is_resource_group
        })
    })?;
    let running =
        last.services.iter().filter(|it| it.name.is_resource_group() == kind.is_resource_group && it.runs_on.is_some());
    Some((last.began, running.filter_map(|service| service.until).max()?.since(last.began)))
}

fn count<T>(items: &[T], is: impl Fn(&T) -> bool) -> u64 {
    items.iter().filter(|item| is(item)).count() as u64
}

fn seconds(millis: u64) -> String {
    format!("{}.{:03}", millis / 1000, millis % 1000)
}

/// A buffer in the Prometheus text format. All metrics are gauges.
struct Text(String);

impl Text {
    fn one(&mut self, name: &str, help: &str, value: impl Display) {
        self.several(name, help, [(String::new(), value)]);
    }

    fn several<V: Display>(&mut self, name: &str, help: &str, samples: impl IntoIterator<Item = (String, V)>) {
        let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} gauge");
        for (labels, value) in samples {
            let _ = writeln!(self.0, "{name}{labels} {value}");
        }
    }
}
