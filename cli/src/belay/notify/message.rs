//! The content of a notification, and the wording of its text.

use super::incident::{Incident, ServiceFailure};
use crate::shared::checks::several;
use crate::shared::names::{self, members_by_id};
use crate::shared::tables::predicate;
use crate::shared::times::clock;
use belay_proto::alarm::Alarm;
use belay_proto::control::{MemberState, MemberStatus, ServiceStatus, Status};
use belay_proto::history::failover::{Failover, Outage};
use belay_proto::history::{EventName, HistoryEvent};
use belay_proto::kinds::{Kinds, probable_fate};
use belay_proto::serving::Serving;
use belay_proto::text::word;
use belay_proto::{NodeId, ServiceName, ServiceState, Timestamp};
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

/// How many services that failed independently of their hosts are described individually.
const LISTED: usize = 20;

/// What a message is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Kind {
    /// Hosts, VMs or services failed, and the cluster is still recovering.
    Failing,
    /// Hosts, VMs or services failed, and the cluster has done what it can.
    Failed,
    /// An alarm has persisted, and needs an administrator.
    Problem,
    /// A host has rejoined after a notification reported it as powered off or missing.
    Back,
    /// `belay notify --test`.
    Test,
}

/// A notification. Webhooks and hooks get it as JSON, so its field names must not change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Notification {
    /// The id by which a receiver can discard duplicates. It is the same whichever host sends the notification.
    pub(super) id: String,
    pub(super) kind: Kind,
    pub(super) cluster: String,
    /// When it began, in milliseconds since 1970.
    pub(super) time: Timestamp,
    /// One line.
    pub(super) summary: String,
    /// The full text. The field has this name because chat servers display a field called `text`.
    pub(super) text: String,
    /// What an administrator has to do.
    pub(super) to_do: Vec<String>,
    pub(super) hosts: Vec<String>,
    pub(super) services: Vec<String>,
    /// The alarms whose texts are the last items of `to_do`.
    #[serde(default)]
    pub(super) alarms: Vec<Alarm>,
}

impl Notification {
    /// A message without hosts and services.
    pub(super) fn new(id: String, kind: Kind, status: &Status, summary: String, alarms: Vec<Alarm>) -> Self {
        let (cluster, time) = (status.cluster.clone(), status.time);
        let to_do = alarms.iter().map(|alarm| alarm.text.clone()).collect();
        Self {
            id,
            kind,
            cluster,
            time,
            summary,
            text: String::new(),
            to_do,
            hosts: Vec::new(),
            services: Vec::new(),
            alarms,
        }
    }

    /// A notification about persistent alarms, with their hosts and services.
    pub(super) fn about_alarms(id: String, status: &Status, alarms: Vec<Alarm>) -> Self {
        let summary = match alarms.as_slice() {
            [only] => only.text.clone(),
            several => format!("{} problems need an administrator", several.len()),
        };
        let hosts: BTreeSet<String> = alarms.iter().flat_map(|alarm| &alarm.hosts).cloned().collect();
        let services: BTreeSet<String> =
            alarms.iter().flat_map(|alarm| &alarm.services).map(ToString::to_string).collect();
        let (hosts, services) = (Vec::from_iter(hosts), Vec::from_iter(services));
        Self { hosts, services, ..Self::new(id, Kind::Problem, status, summary, alarms) }.with_text(String::new())
    }

    /// A message that a host is a member again.
    pub(super) fn about_return(host: &MemberStatus, status: &Status, zone: &TimeZone) -> Self {
        let (name, time) = (&host.name, host.since.unwrap_or(status.time));
        let new = Self::new(
            format!("back-{}-{}", host.id, time.0),
            Kind::Back,
            status,
            format!("{name} is back"),
            Vec::new(),
        );
        Self { time, hosts: vec![name.clone()], ..new }
            .with_text(format!("{name} rejoined the cluster at {}.\n", clock(time, zone)))
    }

    /// Sets the full text: the given details, followed by what the administrator has to do.
    pub(super) fn with_text(mut self, mut text: String) -> Self {
        if !self.to_do.is_empty() {
            text.push_str("\nWhat you must do:\n");
            for action in self.to_do.iter().take(self.to_do.len().saturating_sub(self.alarms.len())) {
                let _ = writeln!(text, "* {action}");
            }
            for alarm in &self.alarms {
                let _ = writeln!(text, "* {alarm}");
            }
        }
        if let Some(kind) = self.alarms.iter().find_map(Alarm::kind) {
            let _ = writeln!(text, "More about an alarm: belay help {}", kind.row().name);
        }
        let _ = writeln!(text, "\nCluster {}. Details: belay status, belay events", self.cluster);
        self.text = text;
        self
    }
}

/// Builds the notification for an incident. `alarms` are those that no earlier notification has reported.
pub(super) fn about_incident(
    incident: &Incident,
    failovers: &[Failover],
    over: bool,
    status: &Status,
    alarms: Vec<Alarm>,
    zone: &TimeZone,
) -> Notification {
    let hosts: Vec<&MemberStatus> = incident.failed_hosts(status).collect();
    let waiting = incident.waiting(failovers);
    let mut details = String::new();
    for host in &hosts {
        let at = incident.hosts.get(&host.id).map_or_else(String::new, |at| format!(" at {}", clock(*at, zone)));
        let words = match host.state {
            MemberState::Lost => describe_lost_host(host, &waiting),
            _ => describe_host(host, incident, status, zone),
        };
        let _ = match incident.requested.get(&host.id) {
            Some(request) => writeln!(details, "{request}{at}. It left the cluster{words}"),
            None => writeln!(details, "{} failed{at}{words}", host.name),
        };
        // The detail of a host that is still lost says this already.
        if host.state != MemberState::Lost {
            details.push_str(&describe_heartbeat(host, incident, failovers).unwrap_or_default());
        }
    }
    let alone = incident.services.iter().filter(|(_, trouble)| trouble.with_host.is_none());
    for (name, trouble) in alone.clone().take(LISTED) {
        let _ = writeln!(details, "{}", describe_service(name, trouble, status, zone));
    }
    let more = Kinds::of(alone.skip(LISTED).map(|(name, _)| name));
    if more.total() > 0 {
        let _ = writeln!(details, "The same for {} more {}.", more.total(), more.plural());
    }
    let down: Vec<&ServiceStatus> = incident.services(status).filter(|service| !runs(service)).collect();
    let (id, kind) = if over { ("over", Kind::Failed) } else { ("open", Kind::Failing) };
    let summary = summary(&hosts, incident, down.len(), &waiting, status);
    let mut message = Notification::new(format!("{}-{id}", incident.first), kind, status, summary, alarms);
    // A resource group's alarm has the same text as its status, so listing both would repeat it.
    let has_alarm = |name: &ServiceName| {
        name.is_resource_group() && message.alarms.iter().any(|alarm| alarm.services.contains(name))
    };
    let actions = down.iter().filter(|service| !has_alarm(&service.name)).filter_map(|service| action(service));
    // Belay does not fence a lost host that no service is waiting for, and so does not power it on again either. Tell
    // the administrator, because it will stay as it is.
    let left_alone = hosts.iter().filter(|host| host.state == MemberState::Lost && host.detail.is_empty());
    let left_alone = left_alone.map(|MemberStatus { name, .. }| {
        format!(
            "Belay does not fence {name}, because no VM or service is waiting for that. Check the host, or run: belay \
             fence {name}"
        )
    });
    let actions: Vec<String> = actions.chain(left_alone).collect();
    message.to_do.splice(0..0, actions);
    message.time = incident.began;
    message.hosts = hosts.iter().map(|host| host.name.clone()).collect();
    let services: BTreeSet<_> = incident.services.keys().chain(waiting.iter().map(|service| &service.name)).collect();
    message.services = services.into_iter().map(ToString::to_string).collect();
    message.with_text(details)
}

fn summary(hosts: &[&MemberStatus], incident: &Incident, down: usize, waiting: &[&Outage], status: &Status) -> String {
    let failed = hosts.iter().filter(|host| !incident.requested.contains_key(&host.id));
    let failed = failed.map(|host| host.name.as_str()).collect::<Vec<_>>().join(", ");
    let requests = hosts.iter().filter_map(|host| incident.requested.get(&host.id).cloned());
    let cause = requests.chain((!failed.is_empty()).then(|| format!("{failed} failed"))).collect::<Vec<_>>().join(", ");
    let kinds = Kinds::of(incident.services.keys());
    let all = kinds.total();
    let what = match (hosts, incident.services.first_key_value()) {
        ([], Some((name, trouble))) if all == 1 => return format!("{name} {}", trouble.text),
        ([], None) => return "All hosts are back".to_owned(),
        ([], _) => format!("{} failed", kinds.counted()),
        _ if !waiting.is_empty() => {
            let is_down = |name: &&ServiceName| names::service(status, name).is_some_and(|it| it.serving().is_fault());
            let down: Vec<_> = waiting.iter().map(|service| &service.name).filter(is_down).collect();
            if let Some(fate) = probable_fate(&down, false) {
                return format!("{cause}, and {fate}");
            }
            let waiting = Kinds::of(waiting.iter().map(|service| &service.name)).plural();
            return format!("{cause}, and {waiting} are waiting for fencing to succeed");
        }
        _ => cause,
    };
    let verb = if down == 1 { "is" } else { "are" };
    match (all, down) {
        (0, _) => what,
        (1, 0) => format!("{what}, and its {} is running again", kinds.word()),
        (_, 0) => format!("{what}, and all {all} {} are running again", kinds.plural()),
        _ => format!("{what}, and {down} of {all} {} {verb} not running", kinds.plural()),
    }
}

/// The name for lists. A VM drops its prefix, but a resource group keeps it, because a VM may have the same name.
fn short(name: &ServiceName) -> String {
    if name.is_resource_group() { name.as_str() } else { name.name() }.to_owned()
}

/// Says why a host is not fenced yet, and which services are waiting for that. The text continues "node1 failed".
fn describe_lost_host(host: &MemberStatus, waiting: &[&Outage]) -> String {
    let there: Vec<_> = waiting.iter().filter(|it| it.host == Some(host.id)).map(|it| &it.name).collect();
    let kinds = Kinds::of(there.iter().copied());
    let names: Vec<String> = there.into_iter().map(short).collect();
    let names = if names.is_empty() { String::new() } else { format!(" ({})", several(&names)) };
    let detail = if host.detail.is_empty() { String::new() } else { format!(": {}", host.detail) };
    format!(
        ", and is not proven to be off{detail}. {} waiting for failover: {}{names}.",
        kinds.capital(),
        kinds.total()
    )
}

/// Says what became of a host, and where its services run now. The text continues "node1 failed".
fn describe_host(host: &MemberStatus, incident: &Incident, status: &Status, zone: &TimeZone) -> String {
    let end = match host.fenced.is_some_and(|fenced| fenced >= incident.began) {
        true => " and was fenced".to_owned(),
        false if host.state == MemberState::Down => format!(" ({})", host.detail),
        false => String::new(),
    };
    let back = if host.online { ". It is online again" } else { "" };
    let ran_there = |service: &&ServiceStatus| {
        incident.services.get(&service.name).is_some_and(|trouble| trouble.with_host == Some(host.id))
    };
    let running: Vec<&ServiceStatus> = incident.services(status).filter(ran_there).filter(|s| runs(s)).collect();
    let Some(last) = running.iter().filter_map(|service| service.transition).max() else {
        return format!("{end}{back}.");
    };
    let mut places: BTreeMap<Option<NodeId>, Vec<String>> = BTreeMap::new();
    for ServiceStatus { name, owner, .. } in &running {
        places.entry(*owner).or_default().push(short(name));
    }
    let place = |(owner, vms): (_, Vec<String>)| format!("{}: {}", name_of(owner, status), several(&vms));
    let places = places.into_iter().map(place).collect::<Vec<_>>().join("; ");
    let (kinds, last) = (Kinds::of(running.iter().map(|service| &service.name)), clock(last, zone));
    let its = if kinds.total() == 1 {
        format!("Its {} has been running again", kinds.word())
    } else {
        format!("Its {} have been running again", kinds.counted())
    };
    format!("{end}{back}. {its} since {last} ({places}).")
}

/// What happened to a VM or service whose host did not fail.
fn describe_service(name: &ServiceName, trouble: &ServiceFailure, status: &Status, zone: &TimeZone) -> String {
    let times = if trouble.times > 1 { format!(" ({} times)", trouble.times) } else { String::new() };
    let began = format!("{} {name} {}{times}.", clock(trouble.at, zone), trouble.text);
    match names::service(status, name) {
        Some(service) if runs(service) => {
            let partly = if service.partial { ", without some resources" } else { "" };
            format!("{began} It is running on {}{partly}.", name_of(service.owner, status))
        }
        Some(service) => format!("{began} It is {}.", predicate(service)),
        None => began,
    }
}

/// Whether to report a service as running. `Unknown` counts as running, so that a mere restart of a daemon does not
/// cause a notification that services are down.
pub(super) fn runs(service: &ServiceStatus) -> bool {
    matches!(service.serving(), Serving::Yes | Serving::Unknown)
}

/// What the administrator should do about a service that is not running.
///
/// Returns `None` for a service with a fault or a stray copy, because its alarm already says that. A service in the
/// state `failed` has an alarm too.
fn action(service: &ServiceStatus) -> Option<String> {
    let name = &service.name;
    match (service.state, &service.waiting) {
        _ if service.serving().is_fault() || !service.copies.is_empty() => None,
        (ServiceState::Disabled, _) => {
            let typed = word(name.as_str());
            Some(format!("{name} stays off (see belay why {typed}). To start it, run: belay enable {typed}"))
        }
        (_, Some(reason)) => Some(format!("{name} is not running: {reason}")),
        _ => None,
    }
}

fn name_of(node: Option<NodeId>, status: &Status) -> String {
    let members = members_by_id(status);
    node.and_then(|node| members.get(&node).copied()).unwrap_or("an unknown host").to_owned()
}

/// What the host's heartbeat first showed after this loss, which tells a failed network from a failed host.
fn describe_heartbeat(host: &MemberStatus, incident: &Incident, failovers: &[Failover]) -> Option<String> {
    let lost_at = *incident.hosts.get(&host.id)?;
    let events = failovers.iter().flat_map(|failover| &failover.events);
    let words = |event: &HistoryEvent| match event.name? {
        EventName::HostStillWrites => Some((event.id, "was cut off, and still wrote to the storage")),
        EventName::HostIsSilent => Some((event.id, "was silent everywhere, also on the storage")),
        _ => None,
    };
    let (_, first) = events.filter(|it| it.node == Some(host.id) && it.time >= lost_at).filter_map(words).min()?;
    Some(format!("{} {first}.\n", host.name))
}
