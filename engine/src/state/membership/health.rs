//! The health of one host, with hysteresis so that VMs do not move back and forth.
//!
//! `plan/health.rs` finds the problems, and `overview/health.rs` works out what they mean for a service. A problem
//! passes through these stages:
//!
//! | stage | begins | effect |
//! |---|---|---|
//! | found | with the report | No VM leaves yet, while other hosts may report the same problem. |
//! | confirmed | after 3 s, or 5 s for a silent network | VMs may be migrated away. |
//! | `Fresh` | when the problem clears | The host is still avoided. |
//! | `Steady` | 60 s after it cleared | The host takes VMs that must leave another host. |
//! | `Over` | 10 minutes after it cleared, doubling with each relapse | VMs migrate back. |
//! | forgotten | a day after it cleared | A recurrence is no longer a relapse. |
//!
//! Health only affects where VMs run. A problem must never stop a VM, keep one down, fence a host or remove its vote.

use super::Membership;
use crate::state::context::Context;
use crate::state::fencing::nfs_locks::NfsRestart;
use crate::state::journal::node_event;
use belay_proto::disk_lock::Addresses;
use belay_proto::health::{HealthReport, Level, Network, NetworkReport, Source, Tap, Uplink};
use belay_proto::history::{EventId, EventName};
use belay_proto::nfs::NfsClient;
use belay_proto::text::clean;
use belay_proto::{NodeId, Span, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A problem is confirmed only after this time, so that other hosts can report the same one if it has a common cause.
const CONFIRMED_AFTER: Span = Span::seconds(3);
/// Hosts send beacons and probe the gateway every 2 s, so they can notice the same outage that much apart.
const SILENCE_CONFIRMED_AFTER: Span = Span::seconds(5);
const STEADY_AFTER: Span = Span::seconds(60);
/// How long a host must be free of a problem before VMs return. Each relapse doubles it.
const RETURN_AFTER: Span = Span::seconds(600);
pub(super) const DAY: Span = Span::seconds(24 * 3600);

/// The health of one host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    /// Its last report in its present boot.
    pub(crate) report: Arc<HealthReport>,
    /// The probes that have ever succeeded. The failure of any other probe means nothing, because a bridge may be local
    /// to the host and a router may ignore the probe.
    pub(crate) worked: BTreeSet<(Network, Probe)>,
    /// Set after its daemon has started. Until this time, a network or symptom that its report does not mention is
    /// treated as unknown.
    pub(crate) awaited_until: Option<Timestamp>,
    pub(crate) problems: Vec<Problem>,
    pub(crate) recoveries: Vec<Recovery>,
    /// When it was lost on its own, if it has not returned since.
    pub(super) lost_at: Option<Timestamp>,
    /// When it returned from each crash, within a day of the last one.
    pub(super) crashes: Vec<Timestamp>,
    /// When it returned from its last few dropouts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) dropouts: Vec<Timestamp>,
    /// The latest event in which a problem cleared.
    pub(crate) better_since: Option<EventId>,
}

/// How a host finds out whether a network works.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Probe {
    Uplink,
    Beacons,
    Gateway,
}

/// What a problem is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Subject {
    Network { network: Network, probe: Probe },
    Hardware(Source),
    Crashes,
    Dropouts,
}

/// Something that makes a host worse than others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Problem {
    pub(crate) subject: Subject,
    pub(crate) level: Level,
    /// A description for administrators, including the name of the host.
    pub(crate) text: String,
    pub(crate) since: Timestamp,
    /// The event that confirmed it.
    pub(crate) confirmed: Option<EventId>,
    /// An administrator has told Belay to ignore it (`belay node trust`).
    pub(crate) trusted: bool,
}

/// A confirmed problem that has cleared.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Recovery {
    pub(crate) subject: Subject,
    pub(crate) stage: Stage,
    ended: Timestamp,
    relapses: u32,
}

/// See the module's description.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Stage {
    Fresh,
    Steady,
    Over,
}

/// A decision about the health of a host.
#[derive(Debug)]
pub(crate) enum HealthChange {
    /// A problem begins, or has another level or text.
    Found {
        subject: Subject,
        level: Level,
        text: String,
    },
    Ended(Subject),
    /// A deadline from [`Health::due`] has passed, so problems and recoveries advance to their next stage.
    TimePassed,
}

impl Subject {
    /// A noun phrase for the subject, for use in messages.
    pub(crate) fn describe(&self) -> String {
        clean(&match self {
            Self::Network { network, probe: Probe::Uplink } => format!("the uplink of {network}"),
            Self::Network { network, probe: Probe::Beacons } => network.to_string(),
            Self::Network { network, probe: Probe::Gateway } => format!("the gateway of {network}"),
            Self::Hardware(Source::Program(name)) => format!("the check {name}"),
            Self::Hardware(_) => "the memory".to_owned(),
            Self::Crashes => "the system".to_owned(),
            Self::Dropouts => "the cluster network".to_owned(),
        })
    }
}

impl Problem {
    /// Whether VMs leave the host for it.
    pub(crate) fn drives_away(&self) -> bool {
        self.level == Level::Leave && self.confirmed.is_some()
    }

    fn due(&self) -> Option<Timestamp> {
        let is_silence = matches!(self.subject, Subject::Network { probe: Probe::Beacons | Probe::Gateway, .. });
        let after = if is_silence { SILENCE_CONFIRMED_AFTER } else { CONFIRMED_AFTER };
        (self.confirmed.is_none() && !self.trusted).then(|| self.since + after)
    }
}

impl Recovery {
    /// How long the host must be without the problem before VMs return.
    pub(crate) fn lasts(&self) -> Span {
        Span(RETURN_AFTER.0 << self.relapses.min(8)).min(DAY)
    }

    fn due(&self) -> Timestamp {
        self.ended
            + match self.stage {
                Stage::Fresh => STEADY_AFTER,
                Stage::Steady => self.lasts(),
                Stage::Over => DAY,
            }
    }
}

impl Health {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// The problems that an administrator has not overridden.
    pub(crate) fn problems(&self) -> impl Iterator<Item = &Problem> {
        self.problems.iter().filter(|problem| !problem.trusted)
    }

    /// The problems that have cleared too recently for VMs to return.
    pub(crate) fn recoveries(&self) -> impl Iterator<Item = &Recovery> {
        self.recoveries.iter().filter(|recovery| recovery.stage != Stage::Over)
    }

    /// Whether any VM may have to leave the host.
    pub(crate) fn drives_away(&self) -> bool {
        self.problems().any(Problem::drives_away)
    }

    pub(crate) fn sees(&self, network: &Network) -> Option<&NetworkReport> {
        self.report.networks.iter().find(|seen| seen.network == *network)
    }

    pub(crate) fn has_worked(&self, network: &Network, probe: Probe) -> bool {
        self.worked.contains(&(network.clone(), probe))
    }

    /// Whether a systemd unit is active on the host, or `None` if the host has not reported that.
    #[must_use]
    pub fn has_unit(&self, unit: &str) -> Option<bool> {
        self.report.units.get(unit).copied()
    }

    /// Whether its kernel has just killed a process for lack of memory.
    #[must_use]
    pub fn is_out_of_memory(&self) -> bool {
        self.problems().any(|problem| problem.subject == Subject::Hardware(Source::OutOfMemory))
    }

    /// The next time at which a problem or a recovery advances without a new report.
    pub(crate) fn due(&self) -> Option<Timestamp> {
        let steps = self.problems.iter().filter_map(Problem::due).chain(self.recoveries.iter().map(Recovery::due));
        steps.chain(self.awaited_until).min()
    }

    fn found(&mut self, now: Timestamp, subject: Subject, level: Level, text: String) {
        let new = Problem { subject, level, text, since: now, confirmed: None, trusted: false };
        match self.problems.iter_mut().find(|known| known.subject == new.subject) {
            Some(known) if level > known.level => *known = new,
            Some(known) => (known.level, known.text) = (level, new.text),
            None => self.problems.push(new),
        }
    }

    fn ended(&mut self, context: &mut Context, node: NodeId, subject: Subject) {
        let confirmed = self.problems().find(|known| known.subject == subject).and_then(|known| known.confirmed);
        self.problems.retain(|known| known.subject != subject);
        if confirmed.is_none() {
            return;
        }
        let name = context.node_name(node);
        let text = if subject == Subject::Crashes {
            format!("{name} has not crashed again, and gets VMs as before")
        } else {
            let former = self.recoveries.iter().find(|former| former.subject == subject);
            let relapses = former.map_or(0, |former| former.relapses.saturating_add(1));
            self.recoveries.retain(|former| former.subject != subject);
            let recovery = Recovery { subject, stage: Stage::Fresh, ended: context.time, relapses };
            let (what, lasts) = (recovery.subject.describe(), recovery.lasts());
            self.recoveries.push(recovery);
            format!("{name} has no trouble with {what} any more; VMs can return after {lasts}")
        };
        self.better_since = Some(context.note(node_event(EventName::HostHealthy, node, text), None));
    }

    fn time_passed(&mut self, context: &mut Context, node: NodeId) {
        let now = context.time;
        for problem in self.problems.iter_mut().filter(|problem| problem.due().is_some_and(|due| due <= now)) {
            let event = node_event(EventName::HostUnhealthy, node, problem.text.clone());
            problem.confirmed = Some(context.note(event, None));
        }
        self.recoveries.retain(|recovery| now < recovery.ended + DAY);
        for recovery in self.recoveries.iter_mut().filter(|recovery| recovery.due() <= now) {
            recovery.stage = if now < recovery.ended + recovery.lasts() { Stage::Steady } else { Stage::Over };
        }
        self.awaited_until.take_if(|until| *until <= now);
    }
}

impl Membership {
    /// A member says whether its resource agent answers.
    pub(in crate::state) fn note_resource_agent(&mut self, node: NodeId, is_dead: bool) {
        if let Some(record) = self.nodes.get_mut(&node).filter(|record| record.in_view()) {
            record.lacks_resource_agent = is_dead;
        }
    }

    /// A member says which IP addresses it has.
    pub(in crate::state) fn note_own_addresses(&mut self, node: NodeId, addresses: &Addresses) {
        if let Some(record) = self.nodes.get_mut(&node).filter(|record| record.in_view()) {
            record.addresses = addresses.clone();
        }
    }

    /// A member says how NFS servers know it.
    pub(in crate::state) fn note_nfs_client(&mut self, node: NodeId, client: &Arc<NfsClient>) {
        if let Some(record) = self.nodes.get_mut(&node).filter(|record| record.in_view()) {
            record.nfs = Arc::clone(client);
        }
    }

    /// Sets or clears `NodeRecord::nfs_restart`.
    pub(in crate::state) fn set_nfs_restart(&mut self, node: NodeId, restart: Option<NfsRestart>) {
        self.nodes.entry(node).and_modify(|record| record.nfs_restart = restart);
    }

    /// A fenced host may be running after all, so its restart must not be announced any more.
    pub(in crate::state) fn withdraw_nfs_restart(&mut self, node: NodeId) {
        if let Some(restart) = self.nodes.get_mut(&node).and_then(|record| record.nfs_restart.as_mut()) {
            restart.is_withdrawn = true;
        }
    }

    /// Applies a member's health report. `is_used` says whether any VM still uses a network.
    pub(in crate::state) fn note_health(
        &mut self,
        now: Timestamp,
        node: NodeId,
        report: &Arc<HealthReport>,
        is_used: impl Fn(&Network) -> bool,
    ) {
        let Some(record) = self.nodes.get_mut(&node).filter(|record| record.in_view()) else { return };
        if record.health.report.libvirt_unit.is_some() && report.libvirt_unit.is_none() {
            // An administrator has just started libvirt. Give it the full timeout before Belay restarts it.
            record.hypervisor.restart_timeouts(now);
        }
        let health = &mut record.health;
        for seen in &report.networks {
            let probes = [
                (Probe::Uplink, seen.uplink != Uplink::Absent),
                (Probe::Beacons, seen.hears_any()),
                (Probe::Gateway, seen.gateway_answers == Some(true)),
            ];
            let working = probes.into_iter().filter(|(_, works)| *works);
            health.worked.extend(working.map(|(probe, _)| (seen.network.clone(), probe)));
        }
        health.worked.retain(|(network, _)| is_used(network));
        health.report = Arc::clone(report);
    }

    pub(in crate::state) fn change_health(&mut self, context: &mut Context, node: NodeId, change: HealthChange) {
        let Some(record) = self.nodes.get_mut(&node) else { return };
        match change {
            HealthChange::Found { subject, level, text } => record.health.found(context.time, subject, level, text),
            HealthChange::Ended(subject) => record.health.ended(context, node, subject),
            HealthChange::TimePassed => record.health.time_passed(context, node),
        }
    }

    /// `belay node trust`: forgets a host's history, and ignores its current problems until they clear or get worse.
    /// Returns the answer, or `None` if there is no such host.
    pub(in crate::state) fn trust(&mut self, context: &mut Context, node: NodeId, by: &str) -> Option<String> {
        let (health, name) = (&mut self.nodes.get_mut(&node)?.health, context.node_name(node));
        let had_any = health.problems().next().is_some() || health.recoveries().next().is_some();
        (health.recoveries, health.crashes, health.dropouts, health.lost_at) = Default::default();
        health.problems.iter_mut().for_each(|problem| problem.trusted = true);
        let lasting = health.problems.iter().filter(|it| !matches!(it.subject, Subject::Crashes | Subject::Dropouts));
        let ignored: String =
            lasting.flat_map(|problem| ["; still so, and now without an alarm: ", &problem.text]).collect();
        if !had_any {
            return Some(format!("nothing kept VMs from {name}{ignored}"));
        }
        let text = format!("{by} trusts {name}, which gets VMs as before{ignored}");
        health.better_since = Some(context.note(node_event(EventName::HostTrusted, node, text), None));
        Some(format!("{name} gets VMs as before{ignored}"))
    }
}

/// Records that a host has reattached a VM's tap device to its bridge.
pub(in crate::state) fn note_tap(context: &mut Context, node: NodeId, Tap { domain, device, bridge }: &Tap) {
    let text =
        format!("{device} of {domain} had dropped out of {bridge}, and {} has put it back", context.node_name(node));
    context.note(node_event(EventName::TapPutBack, node, clean(&text)), None);
}

belay_proto::since! {
    struct Health { V0_3: report, worked, awaited_until, problems, recoveries, lost_at, crashes, better_since; V0_5: dropouts; }
    enum Probe { V0_3: Uplink, Beacons, Gateway; }
    enum Subject { V0_3: Network { network, probe }, Hardware(source), Crashes; V0_5: Dropouts; }
    struct Problem { V0_3: subject, level, text, since, confirmed, trusted; }
    struct Recovery { V0_3: subject, stage, ended, relapses; }
    enum Stage { V0_3: Fresh, Steady, Over; }
}
