//! Decides which notifications to send, and which host sends them.
//!
//! Events about failures are grouped into incidents. An incident gets one notification when the cluster has settled,
//! and an earlier one if it is still unresolved after a minute. An alarm that no such notification has included gets
//! its own once it has lasted for two minutes.
//!
//! Every host runs this logic, and the hosts do not coordinate. Each incident or alarm has *witnesses*: the hosts that
//! were online when it began, and have been ever since. The witness with the lowest node id sends the notification, and
//! the others keep it for a minute. If the sender fails in that time, the next witness sends it. The receiver may then
//! get it twice, with the same id.
//!
//! A host that was away or has just booted is not a witness, because it may not know of the incident, and so sends
//! nothing about it.

use super::incident::{Incident, Loss, is_trouble, losses};
use super::message::{Notification, about_incident, runs};
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::control::{MAX_EVENTS, MemberStatus, Status};
use belay_proto::history::failover::{Failover, failovers};
use belay_proto::history::{EventId, HistoryEvent};
use belay_proto::kinds::Kinds;
use belay_proto::{NodeId, ServiceName, Span, Timestamp, hash};
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A settled incident is over once it has had no event for this long.
const QUIET_PERIOD: Span = Span::seconds(3);
/// An incident that has not settled after this time gets a first notification.
const FIRST_REPORT_AFTER: Span = Span::seconds(60);
/// The minimum interval between notifications about services that have failed and are running again. A VM in a crash
/// loop may fail every few seconds.
const RATE_LIMIT: Span = Span::seconds(600);
/// An alarm gets a notification of its own only after it has lasted this long.
const ALARM_MIN_AGE: Span = Span::seconds(120);
/// An alarm that clears and returns within this time is not reported again.
const DEDUP_WINDOW: Span = Span::seconds(3600);
/// How long the other witnesses keep a notification in case its sender fails. Events that are older than this on
/// arrival are ignored.
const STANDBY_RETENTION: Span = Span::seconds(60);

/// If one of these alarms was reported for a host, its return gets a notification too.
const ABSENCES: [AlarmKind; 2] = [AlarmKind::HostStaysOff, AlarmKind::HostMissing];

/// The notifier's state between two polls. All times are from this host's clock, unless they say otherwise.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Notifier {
    seen: Option<EventId>,
    /// The incidents that are not over. New failures join the last one, until it has had a notification.
    #[serde(rename = "failovers")]
    incidents: Vec<Incident>,
    /// The recent events, from which the failovers are computed. They need not be saved, because the daemon sends them
    /// again after a restart.
    #[serde(skip)]
    recent: BTreeMap<EventId, HistoryEvent>,
    /// The current and the recently cleared alarms, by their [`key`].
    problems: BTreeMap<String, Problem>,
    outbox: Vec<QueuedNotification>,
    /// The hosts that a notification has reported as off or missing, each with the witnesses that may report its
    /// return.
    #[serde(default)]
    awaited: BTreeMap<String, BTreeSet<NodeId>>,
    /// When the last notification about services that are running again was queued, for the rate limit `RATE_LIMIT`.
    told_of_vms: Option<Timestamp>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Problem {
    since: Timestamp,
    /// When the alarm cleared, or `None` while it is active.
    gone: Option<Timestamp>,
    witnesses: BTreeSet<NodeId>,
    told: bool,
}

/// A queued notification, and the witnesses that may send it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct QueuedNotification {
    message: Notification,
    witnesses: BTreeSet<NodeId>,
    since: Timestamp,
}

impl Notifier {
    /// Starts after the last of these events, and treats all current alarms as reported. Other hosts have sent the
    /// notifications for them.
    pub(super) fn new(events: &[HistoryEvent], status: &Status, now: Timestamp) -> Self {
        let mut notifier = Self { seen: events.last().map(|event| event.id), ..Self::default() };
        notifier.note_problems(status, now);
        notifier.problems.values_mut().for_each(|problem| problem.told = true);
        notifier
    }

    /// Whether a notification may become due within seconds even without a new event, so that the caller must poll
    /// frequently.
    pub(super) fn is_busy(&self, now: Timestamp) -> bool {
        self.incidents.iter().any(|incident| now.since(incident.active) < FIRST_REPORT_AFTER) || !self.outbox.is_empty()
    }

    /// Processes new events and the status after them. Returns the notifications that this host has to send.
    pub(super) fn poll(
        &mut self,
        events: &[HistoryEvent],
        status: &Status,
        now: Timestamp,
        zone: &TimeZone,
    ) -> Vec<Notification> {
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
            self.handle_event(event, losses.get(&event.id).copied(), status, now);
        }
        self.note_problems(status, now);
        let mut incidents = std::mem::take(&mut self.incidents);
        incidents.retain_mut(|incident| self.review(incident, &failovers, status, now, zone));
        // The notification for an incident also lists new alarms. While one is pending, hold back the separate
        // notification about alarms.
        if incidents.iter().all(|incident| incident.told || now.since(incident.active) >= FIRST_REPORT_AFTER) {
            self.review_problems(status, now);
        }
        self.incidents = incidents;
        self.review_returns(status, now, zone);
        self.outbox.retain(|ready| now.since(ready.since) < STANDBY_RETENTION);
        let mine = self.outbox.extract_if(.., |ready| ready.witnesses.first() == Some(&status.node));
        mine.map(|ready| ready.message).collect()
    }

    /// Removes offline hosts from all witness sets. They are not added again when they return, because they may have
    /// rebooted and lost their state.
    fn forget_absent_witnesses(&mut self, online: &BTreeSet<NodeId>) {
        let of_incidents = self.incidents.iter_mut().map(|incident| &mut incident.witnesses);
        let of_problems = self.problems.values_mut().map(|problem| &mut problem.witnesses);
        let of_messages = self.outbox.iter_mut().map(|ready| &mut ready.witnesses);
        for witnesses in of_incidents.chain(of_problems).chain(of_messages).chain(self.awaited.values_mut()) {
            witnesses.retain(|host| online.contains(host));
        }
    }

    fn handle_event(&mut self, event: &HistoryEvent, loss: Option<Loss<'_>>, status: &Status, now: Timestamp) {
        if self.seen.is_some_and(|seen| event.id <= seen) {
            return;
        }
        self.seen = Some(event.id);
        // An event this old happened while this host was away, and the hosts that saw it have dealt with it.
        if status.time.since(event.time) > STANDBY_RETENTION {
            return;
        }
        let is_failure = loss.is_some() || is_trouble(event);
        // Add the event to the incident that already has its service or host. Otherwise a failure joins the incident
        // that has not been reported yet, or opens a new one.
        let known = self.incidents.iter().position(|incident| incident.knows(event));
        let open = self.incidents.iter().position(|incident| is_failure && !incident.told);
        let at = known.or(open).unwrap_or(self.incidents.len());
        if at == self.incidents.len() && is_failure {
            let (first, began) = loss.map_or((event.id, event.time), Loss::beginning);
            self.incidents.push(Incident::new(first, began, witnesses_of(began, status), now));
        }
        let Some(incident) = self.incidents.get_mut(at) else { return };
        if now.since(incident.active) >= FIRST_REPORT_AFTER {
            incident.noticed = now;
        }
        incident.active = now;
        if is_failure {
            incident.note(event, loss);
        }
    }

    /// Queues the notification for an incident if one is due. Returns whether to keep the incident.
    fn review(
        &mut self,
        incident: &mut Incident,
        failovers: &[Failover],
        status: &Status,
        now: Timestamp,
        zone: &TimeZone,
    ) -> bool {
        let settled = incident.is_settled(status);
        let due = if settled {
            now.since(incident.active) >= QUIET_PERIOD
        } else {
            now.since(incident.noticed) >= FIRST_REPORT_AFTER
        };
        let hosts = incident.failed_hosts(status).count();
        let all_run = settled && hosts == 0 && incident.services(status).all(runs);
        // Apply the rate limit only while all online hosts are witnesses. In a rolling reboot the witnesses drop out
        // one by one, and a delayed notification would have nobody left to send it.
        let is_known_to_all = incident.witnesses.is_superset(&online(status));
        let too_soon = all_run && is_known_to_all && self.told_of_vms.is_some_and(|told| now.since(told) < RATE_LIMIT);
        if !due || too_soon || !settled && incident.told {
            return true;
        }
        // A host that was only briefly unreachable needs no notification, unless an earlier one has reported it.
        if hosts > 0 || !incident.services.is_empty() || incident.told {
            incident.told = true;
            let message = about_incident(
                incident,
                failovers,
                settled,
                status,
                self.take_unreported(alarms(status), status),
                zone,
            );
            self.outbox.push(QueuedNotification { message, witnesses: incident.witnesses.clone(), since: now });
            if all_run {
                self.told_of_vms = Some(now);
            }
        }
        !settled
    }

    /// Updates when each alarm began or cleared, and forgets those that have expired.
    fn note_problems(&mut self, status: &Status, now: Timestamp) {
        let present: BTreeSet<String> = problems(status).iter().map(key).collect();
        for (key, problem) in &mut self.problems {
            problem.gone = if present.contains(key) { None } else { problem.gone.or(Some(now)) };
        }
        self.problems
            .retain(|_, problem| problem.gone.is_none_or(|gone| problem.told && now.since(gone) < DEDUP_WINDOW));
        for key in present {
            let new = || Problem { since: now, gone: None, witnesses: online(status), told: false };
            self.problems.entry(key).or_insert_with(new);
        }
    }

    /// Filters the alarms down to those that no notification has reported yet, and marks them as reported.
    fn take_unreported(&mut self, mut alarms: Vec<Alarm>, status: &Status) -> Vec<Alarm> {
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
            self.outbox.push(QueuedNotification {
                message: Notification::about_return(host, status, zone),
                witnesses,
                since: now,
            });
            // Forget the old alarms, so that the host's next absence is reported even if it comes within
            // `DEDUP_WINDOW`.
            for kind in ABSENCES {
                self.problems.remove(&key(&kind.alarm("").on([&host.name])));
            }
        }
    }

    fn review_problems(&mut self, status: &Status, now: Timestamp) {
        let is_due = |(_, problem): &(&String, &Problem)| !problem.told && now.since(problem.since) >= ALARM_MIN_AGE;
        let Some((key, problem)) = self.problems.iter().find(is_due) else { return };
        // The id includes the hour, so that a later recurrence of the alarm is not taken for a duplicate.
        let id = format!("problem-{:x}-{}", hash::of(key.as_bytes()), status.time.0 / DEDUP_WINDOW.0);
        let witnesses = problem.witnesses.clone();
        let message = Notification::about_alarms(id, status, self.take_unreported(problems(status), status));
        self.outbox.push(QueuedNotification { message, witnesses, since: now });
    }
}

/// The online hosts, which are the witnesses of what happens now. Without quorum a host cannot rely on the others, so
/// it counts only itself and sends its own notifications.
fn online(status: &Status) -> BTreeSet<NodeId> {
    let online = |member: &&MemberStatus| if status.quorate { member.online } else { member.id == status.node };
    status.members.iter().filter(online).map(|member| member.id).collect()
}

/// The witnesses of an incident that began at this time. Hosts that have joined since are excluded, because they learn
/// of it late, when another host may have reported it already.
fn witnesses_of(began: Timestamp, status: &Status) -> BTreeSet<NodeId> {
    let all = online(status);
    let early =
        status.members.iter().filter(|host| all.contains(&host.id) && host.since.is_none_or(|since| since < began));
    let early: BTreeSet<NodeId> = early.map(|host| host.id).collect();
    if early.is_empty() { all } else { early }
}

/// The current alarms, plus `NoQuorum`, which the status does not list as an alarm.
fn alarms(status: &Status) -> Vec<Alarm> {
    let local = status.members.iter().find(|member| member.local);
    let me = local.map_or("this host", |member| &member.name);
    let no_quorum = (!status.quorate).then(|| {
        let kinds = Kinds::in_cluster(status).plural();
        let advice = "start the missing hosts, or repair the network between them";
        // This says how long the host has left if its watchdog is armed.
        let detail = local.map(|member| &member.detail).filter(|detail| !detail.is_empty());
        let detail = detail.map(|detail| format!(" ({detail})")).unwrap_or_default();
        AlarmKind::NoQuorum.alarm(format!("{me} has no quorum and starts no {kinds}{detail}: {advice}")).on([me])
    });
    no_quorum.into_iter().chain(status.all_alarms()).collect()
}

/// Everything that needs an administrator: the current alarms, and the hosts that could not be fenced if they failed.
pub(super) fn problems(status: &Status) -> Vec<Alarm> {
    let unprotected = |member: &MemberStatus| {
        let text = format!("{} is unprotected: {}", member.name, member.unprotected.as_ref()?);
        Some(AlarmKind::HostUnprotected.alarm(text).on([&member.name]))
    };
    alarms(status).into_iter().chain(status.members.iter().filter_map(unprotected)).collect()
}

/// The identity of an alarm over time: its name, hosts and services.
fn key(alarm: &Alarm) -> String {
    use AlarmKind::*;
    let services = alarm.services.iter().map(ServiceName::as_str);
    let subject: BTreeSet<&str> = alarm.hosts.iter().map(String::as_str).chain(services).collect();
    let key = format!("{}\n{}", alarm.name, Vec::from_iter(subject).join("\n"));
    match alarm.kind() {
        // This alarm stands for a changing set of VMs, and one more of them is not a new alarm.
        Some(ManyVmsUnprotected) => alarm.name.clone(),
        // The same host or VM can have these for several devices, files or reasons, and each needs its own
        // notification.
        Some(
            FenceDeviceFails | FenceMethodWrong | HostUnprotected | LockManagerProblem | VmFilesOnOneHost | VmsConflict,
        ) => {
            format!("{key}\n{}", gist(&alarm.text))
        }
        _ => key,
    }
}

/// The text without its numbers, such as durations, which change while the alarm stays the same.
fn gist(problem: &str) -> String {
    let number = |word: &&str| word.starts_with(|c: char| c.is_ascii_digit());
    problem.split_whitespace().filter(|word| !number(word)).collect::<Vec<_>>().join(" ")
}
