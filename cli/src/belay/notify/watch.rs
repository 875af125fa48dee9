//! Turns events and the status into messages: one for each failover, and one for problems that stay.
//!
//! Each host does this, and one of them sends: the first member that was online when the matter began and still is. The
//! others keep the message for a minute. If the sender fails, the next one sends it, perhaps a second time with the same
//! id. A host that was away or has just booted does not know the matter, and sends nothing.

use super::incident::{Incident, Loss, is_trouble, losses};
use super::message::{Message, about_incident, runs};
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::control::{MAX_EVENTS, MemberStatus, Status};
use belay_proto::history::failover::{Failover, failovers};
use belay_proto::history::{EventId, HistoryEvent};
use belay_proto::kinds::Kinds;
use belay_proto::{NodeId, ServiceName, Span, Timestamp, hash};
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// An incident is over when nothing has happened for this long.
const CALM: Span = Span::seconds(3);
/// After this time there is a first message about an incident that goes on.
const LONG: Span = Span::seconds(60);
/// Messages about VMs and services that failed and run again have this distance at least. A VM may die every few seconds.
const PAUSE: Span = Span::seconds(600);
/// A problem that lasts shorter gets no message.
const STAYS: Span = Span::seconds(120);
/// A problem that returns within this time is the same one.
const SAME: Span = Span::seconds(3600);
/// How long the other hosts keep a message, and how old an event is that only they have to tell.
const KEPT: Span = Span::seconds(60);

/// After these alarms, the return of the host gets a message.
const ABSENCES: [AlarmKind; 2] = [AlarmKind::HostStaysOff, AlarmKind::HostMissing];

/// What a host remembers between two looks. All times are this host's, unless they say otherwise.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Watch {
    seen: Option<EventId>,
    /// Those that are not over. The last one takes new failures until there is a message about it.
    #[serde(rename = "failovers")]
    incidents: Vec<Incident>,
    /// The newest events, in which the failovers are. After a restart, the daemon sends them again.
    #[serde(skip)]
    recent: BTreeMap<EventId, HistoryEvent>,
    /// By their [`key`].
    problems: BTreeMap<String, Problem>,
    outbox: Vec<Ready>,
    /// The hosts that a message has called off or missing, each with the hosts that may tell of its return.
    #[serde(default)]
    awaited: BTreeMap<String, BTreeSet<NodeId>>,
    /// When the last message about VMs that run again was ready.
    told_of_vms: Option<Timestamp>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Problem {
    since: Timestamp,
    /// Since when it is not there any more.
    gone: Option<Timestamp>,
    witnesses: BTreeSet<NodeId>,
    told: bool,
    /// Its key if the daemon is replaced by an older one.
    #[serde(default)]
    gist: String,
}

/// A message, and the hosts that may send it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Ready {
    message: Message,
    witnesses: BTreeSet<NodeId>,
    since: Timestamp,
}

impl Watch {
    /// Begins after the last event. Other hosts have told of everything before.
    pub(super) fn new(events: &[HistoryEvent], status: &Status, now: Timestamp) -> Self {
        let mut watch = Self { seen: events.last().map(|event| event.id), ..Self::default() };
        watch.note_problems(status, now);
        watch.problems.values_mut().for_each(|problem| problem.told = true);
        watch
    }

    /// Whether a message may be ready within seconds, also without a new event.
    pub(super) fn is_busy(&self, now: Timestamp) -> bool {
        self.incidents.iter().any(|incident| now.since(incident.active) < LONG) || !self.outbox.is_empty()
    }

    /// Takes new events and the status after them. Returns the messages that this host has to send.
    pub(super) fn look(
        &mut self,
        events: &[HistoryEvent],
        status: &Status,
        now: Timestamp,
        zone: &TimeZone,
    ) -> Vec<Message> {
        if status.quorate {
            self.forget_absent_witnesses(&online(status));
        }
        self.recent.extend(events.iter().map(|event| (event.id, event.clone())));
        let failovers = failovers(self.recent.values(), status);
        while self.recent.len() > MAX_EVENTS as usize {
            self.recent.pop_first();
        }
        let losses = losses(&failovers);
        for event in events {
            self.take(event, losses.get(&event.id).copied(), status, now);
        }
        self.note_problems(status, now);
        let mut incidents = std::mem::take(&mut self.incidents);
        incidents.retain_mut(|incident| self.review(incident, &failovers, status, now, zone));
        // The message about an incident also names new problems.
        if incidents.iter().all(|incident| incident.told || now.since(incident.active) >= LONG) {
            self.review_problems(status, now);
        }
        self.incidents = incidents;
        self.review_returns(status, now, zone);
        self.outbox.retain(|ready| now.since(ready.since) < KEPT);
        let mine = self.outbox.extract_if(.., |ready| ready.witnesses.first() == Some(&status.node));
        mine.map(|ready| ready.message).collect()
    }

    /// A host that was away does not send, also when it is back: it may have rebooted.
    fn forget_absent_witnesses(&mut self, online: &BTreeSet<NodeId>) {
        let of_incidents = self.incidents.iter_mut().map(|incident| &mut incident.witnesses);
        let of_problems = self.problems.values_mut().map(|problem| &mut problem.witnesses);
        let of_messages = self.outbox.iter_mut().map(|ready| &mut ready.witnesses);
        for witnesses in of_incidents.chain(of_problems).chain(of_messages).chain(self.awaited.values_mut()) {
            witnesses.retain(|host| online.contains(host));
        }
    }

    fn take(&mut self, event: &HistoryEvent, loss: Option<Loss<'_>>, status: &Status, now: Timestamp) {
        if self.seen.is_some_and(|seen| event.id <= seen) {
            return;
        }
        self.seen = Some(event.id);
        // This host was away when it happened, and learns of it now.
        if status.time.since(event.time) > KEPT {
            return;
        }
        let bad = loss.is_some() || is_trouble(event);
        let known = self.incidents.iter().position(|incident| incident.knows(event));
        let open = self.incidents.iter().position(|incident| bad && !incident.told);
        let at = known.or(open).unwrap_or(self.incidents.len());
        if at == self.incidents.len() && bad {
            let (first, began) = loss.map_or((event.id, event.time), Loss::beginning);
            self.incidents.push(Incident::new(first, began, witnesses_of(began, status), now));
        }
        let Some(incident) = self.incidents.get_mut(at) else { return };
        if now.since(incident.active) >= LONG {
            incident.noticed = now;
        }
        incident.active = now;
        if bad {
            incident.note(event, loss);
        }
    }

    /// Writes the messages that are due about an incident. Returns whether it goes on.
    fn review(
        &mut self,
        incident: &mut Incident,
        failovers: &[Failover],
        status: &Status,
        now: Timestamp,
        zone: &TimeZone,
    ) -> bool {
        let settled = incident.is_settled(status);
        let due = if settled { now.since(incident.active) >= CALM } else { now.since(incident.noticed) >= LONG };
        let hosts = incident.failed_hosts(status).count();
        let all_run = settled && hosts == 0 && incident.services(status).all(runs);
        // If the hosts reboot one after the other, soon none knows of it.
        let is_known_to_all = incident.witnesses.is_superset(&online(status));
        let too_soon = all_run && is_known_to_all && self.told_of_vms.is_some_and(|told| now.since(told) < PAUSE);
        if !due || too_soon || !settled && incident.told {
            return true;
        }
        // A host that was only away for a moment is not worth a message.
        if hosts > 0 || !incident.services.is_empty() || incident.told {
            incident.told = true;
            let message =
                about_incident(incident, failovers, settled, status, self.not_told(alarms(status), status), zone);
            self.outbox.push(Ready { message, witnesses: incident.witnesses.clone(), since: now });
            if all_run {
                self.told_of_vms = Some(now);
            }
        }
        !settled
    }

    /// Updates since when there are which problems.
    fn note_problems(&mut self, status: &Status, now: Timestamp) {
        let present: BTreeMap<String, Alarm> = problems(status).into_iter().map(|alarm| (key(&alarm), alarm)).collect();
        for (key, alarm) in &present {
            if let Some(problem) = self.remembered_otherwise(key, alarm) {
                self.problems.insert(key.clone(), problem);
            }
        }
        for (key, problem) in &mut self.problems {
            problem.gone = if present.contains_key(key) { None } else { problem.gone.or(Some(now)) };
        }
        self.problems.retain(|_, problem| problem.gone.is_none_or(|gone| problem.told && now.since(gone) < SAME));
        for (key, alarm) in present {
            let new =
                || Problem { since: now, gone: None, witnesses: online(status), told: false, gist: String::new() };
            self.problems.entry(key).or_insert_with(new).gist = gist(&alarm.text);
        }
    }

    /// Takes out a problem that is known from a daemon of another version: without its name, or with it.
    fn remembered_otherwise(&mut self, key: &str, alarm: &Alarm) -> Option<Problem> {
        if self.problems.contains_key(key) {
            return None;
        }
        let former = if alarm.name.is_empty() {
            self.problems.iter().find(|(_, problem)| problem.gist == key)?.0.clone()
        } else {
            gist(&alarm.text)
        };
        self.problems.remove(&former)
    }

    /// Those of the present problems that no message had so far. They count as told now.
    fn not_told(&mut self, mut alarms: Vec<Alarm>, status: &Status) -> Vec<Alarm> {
        alarms.retain(|alarm| self.problems.get(&key(alarm)).is_some_and(|problem| !problem.told));
        for alarm in &alarms {
            self.problems.entry(key(alarm)).and_modify(|problem| problem.told = true);
            if ABSENCES.iter().any(|kind| alarm.is(*kind)) {
                self.awaited.extend(alarm.hosts.iter().map(|host| (host.clone(), online(status))));
            }
        }
        alarms
    }

    fn review_returns(&mut self, status: &Status, now: Timestamp, zone: &TimeZone) {
        for host in status.members.iter().filter(|host| status.quorate && host.online) {
            let Some(witnesses) = self.awaited.remove(&host.name) else { continue };
            self.outbox.push(Ready { message: Message::about_return(host, status, zone), witnesses, since: now });
            // Its next absence is news.
            for kind in ABSENCES {
                self.problems.remove(&key(&kind.alarm("").on([&host.name])));
            }
        }
    }

    fn review_problems(&mut self, status: &Status, now: Timestamp) {
        let stays = |(_, problem): &(&String, &Problem)| !problem.told && now.since(problem.since) >= STAYS;
        let Some((key, problem)) = self.problems.iter().find(stays) else { return };
        // A problem that returns on another day has another id.
        let id = format!("problem-{:x}-{}", hash::of(key.as_bytes()), status.time.0 / SAME.0);
        let witnesses = problem.witnesses.clone();
        let message = Message::about_alarms(id, status, self.not_told(problems(status), status));
        self.outbox.push(Ready { message, witnesses, since: now });
    }
}

/// The hosts that notice what happens now. Without quorum, a host does not know which others are online.
fn online(status: &Status) -> BTreeSet<NodeId> {
    let online = |member: &&MemberStatus| if status.quorate { member.online } else { member.id == status.node };
    status.members.iter().filter(online).map(|member| member.id).collect()
}

/// The hosts that may tell of what began at this time. One that has joined since learns of it late, when another one has told of it.
fn witnesses_of(began: Timestamp, status: &Status) -> BTreeSet<NodeId> {
    let all = online(status);
    let early =
        status.members.iter().filter(|host| all.contains(&host.id) && host.since.is_none_or(|since| since < began));
    let early: BTreeSet<NodeId> = early.map(|host| host.id).collect();
    if early.is_empty() { all } else { early }
}

/// What is wrong now.
fn alarms(status: &Status) -> Vec<Alarm> {
    let me = status.members.iter().find(|member| member.local).map_or("this host", |member| &member.name);
    let no_quorum = (!status.quorate).then(|| {
        let kinds = Kinds::in_cluster(status).plural();
        let advice = "start the missing hosts, or repair the network between them";
        AlarmKind::NoQuorum.alarm(format!("{me} has no quorum and starts no {kinds}: {advice}")).on([me])
    });
    no_quorum.into_iter().chain(status.all_alarms()).collect()
}

/// All that needs an administrator: what is wrong now, and what will be when a host fails.
pub(super) fn problems(status: &Status) -> Vec<Alarm> {
    let unprotected = |member: &MemberStatus| {
        let text = format!("{} is unprotected: {}", member.name, member.unprotected.as_ref()?);
        Some(AlarmKind::HostUnprotected.alarm(text).on([&member.name]))
    };
    alarms(status).into_iter().chain(status.members.iter().filter_map(unprotected)).collect()
}

/// What stays the same while it is the same alarm: its name, hosts and services. An older daemon sends only texts.
fn key(alarm: &Alarm) -> String {
    use AlarmKind::*;
    if alarm.name.is_empty() {
        return gist(&alarm.text);
    }
    let services = alarm.services.iter().map(ServiceName::as_str);
    let subject: BTreeSet<&str> = alarm.hosts.iter().map(String::as_str).chain(services).collect();
    let key = format!("{}\n{}", alarm.name, Vec::from_iter(subject).join("\n"));
    match alarm.kind() {
        // It stands for a set that changes.
        Some(ManyVmsUnprotected) => alarm.name.clone(),
        // One subject can have these for several devices, files or reasons, and each is news.
        Some(
            FenceDeviceFails | FenceMethodWrong | HostUnprotected | LockManagerProblem | VmFilesOnOneHost | VmsConflict,
        ) => {
            format!("{key}\n{}", gist(&alarm.text))
        }
        _ => key,
    }
}

/// A text without the numbers in it, which may change while it is the same alarm.
fn gist(problem: &str) -> String {
    let number = |word: &&str| word.starts_with(|c: char| c.is_ascii_digit());
    problem.split_whitespace().filter(|word| !number(word)).collect::<Vec<_>>().join(" ")
}
