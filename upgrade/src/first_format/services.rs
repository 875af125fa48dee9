//! Reconstructs the state of the services from the entries and events of the first release.

use super::journal::Event;
use super::read_config;
use super::records::{AfterStop, ExtraCopy, Failure, LostEnd, MigrationStage, Phase, ServiceRecord, Standing, Wanted};
use super::stored::{Entry, Stored, What, service_of};
use belay_proto::entry::GoneReason;
use belay_proto::history::{EventKind, Severity};
use belay_proto::{NodeId, NodeMode, ServiceName};

/// The failure to record for a failed stop. The first release never restarted a failed service by itself, even when its
/// host was down, so the service ends up disabled.
pub(super) const NOT_STOPPED: Failure = Failure::NotStopped { then: AfterStop::Disable { even_if_failed: false } };

pub(super) fn is_refusal(event: &Event) -> bool {
    (event.kind, event.severity) == (EventKind::Request, Severity::Info)
}

pub(super) fn no_copy_on(service: &mut ServiceRecord, host: NodeId) {
    service.extra_copies.remove(&host);
    service.suspects.remove(&host);
    service.unanswered.remove(&host);
}

fn runs_on(service: &mut ServiceRecord, host: NodeId) {
    if service.phase.counts_as_started() && service.phase.owner() == Some(host) {
        service.phase = Phase::Started { owner: host };
        service.unanswered.clear();
    }
}

impl Stored {
    /// Applies the changes that an entry made without recording an event.
    pub(super) fn follow_report(&mut self, entry: &Entry) {
        let Some(host) = self.nodes.get_mut(&entry.from) else { return };
        match &entry.what {
            What::Inventory { boot, running } if host.boot.as_ref() == Some(boot) => {
                host.running = running.iter().filter_map(|domain| service_of(domain)).collect();
                host.left_behind.retain(|name| host.running.contains(name));
                host.unverified = false;
                for (name, service) in &mut self.services {
                    let learn = if host.running.contains(name) { runs_on } else { no_copy_on };
                    learn(service, entry.from);
                }
            }
            What::Observation { service, seen } if seen == "running" => {
                self.services.get_mut(service).into_iter().for_each(|service| runs_on(service, entry.from));
            }
            What::Facts { host: facts, domains } => {
                host.facts = Some(facts.clone());
                for (domain, size) in domains {
                    if let Some(service) = service_of(domain).and_then(|name| self.services.get_mut(&name)) {
                        service.size = Some(*size);
                    }
                }
            }
            _ => {}
        }
        if let What::View(_) = entry.what {
            self.want_now(Wanted::AtNextView);
        }
    }

    fn want_now(&mut self, wanted: Wanted) {
        let waiting = self.services.values_mut().filter(|service| service.phase == Phase::Stopped { wanted });
        waiting.for_each(|service| service.phase = Phase::WAITING);
    }

    /// Applies the changes that the first release made after every entry without recording an event.
    pub(super) fn end_entry(&mut self) {
        if self.disarmed.is_none() {
            self.want_now(Wanted::WhenArmed);
        }
        for service in self.services.values_mut() {
            let is_active = |id| self.nodes.get(&id).is_some_and(|host| host.mode == NodeMode::Active);
            service.home.take_if(|home| service.phase == Phase::Started { owner: *home } && is_active(*home));
        }
    }

    /// Applies an event about a service. `None` if the first release could not have written this event.
    pub(super) fn follow_service(
        &mut self,
        name: &ServiceName,
        entry: &Entry,
        event: &Event,
        next: Option<&Event>,
    ) -> Option<()> {
        let says = |start| event.text.starts_with(start);
        let mut service =
            self.services.remove(name).or_else(|| says("is configured, ").then(ServiceRecord::default))?;
        match event.kind {
            EventKind::Config if says("was removed") => {
                for (_, host) in self.nodes.iter_mut().filter(|(id, _)| service.phase.may_run_on(**id)) {
                    host.left_behind.insert(name.clone());
                }
                return Some(());
            }
            EventKind::Config => {
                service.phase = if says("is configured, to be") { Phase::WAITING } else { Phase::Disabled };
                service.unanswered = self.hosts_that_may_run();
                for (id, host) in &mut self.nodes {
                    let had_it = host.left_behind.remove(name) || host.running.contains(name);
                    service.unanswered.extend((had_it && matches!(host.standing, Standing::Left { .. })).then_some(id));
                }
            }
            EventKind::Request if !next.is_some_and(is_refusal) => {
                service.home.take_if(|_| matches!(verb(event), Some("enable" | "disable" | "relocate" | "migrate")));
            }
            EventKind::Observation => observe(&mut service, entry, event)?,
            EventKind::Blocked if says("its start waits") => {
                service.suspects.extend(self.nodes.iter().filter(|(_, host)| !host.in_view()).map(|(id, _)| id));
            }
            // A restart that has to wait was announced with the same text as one that begins, so it has been taken for
            // a start. Undo that.
            EventKind::Blocked if matches!(service.phase, Phase::Starting { .. }) => {
                (service.last_owner, service.phase) = (service.phase.owner(), Phase::WAITING);
            }
            // The event does not say which state the guard restored. Be conservative: freeze the service, and assume
            // that any host may have a copy.
            EventKind::Guard => {
                (service.phase, service.frozen, service.suspects) = (Phase::Disabled, true, self.hosts_that_may_run());
            }
            EventKind::Service if says("frozen") || says("unfrozen") => {
                (service.frozen, service.tripped) = (says("frozen"), None);
            }
            EventKind::Service if is_remark(event) => {}
            EventKind::Service => {
                // If a view completes a stop because the stop's host is down, that view already counts as the
                // membership change at which a stopped service starts again.
                let in_view = matches!(entry.what, What::View(_)) && event.text == "stopped" && event.node.is_some();
                let phase = if in_view { Phase::WAITING } else { self.phase_after(&service, event)? };
                self.note_details(&mut service, &phase, entry, event);
                enter(&mut service, phase, event);
            }
            _ => {}
        }
        self.services.insert(name.clone(), service);
        Some(())
    }

    /// The host named at the end of the text, after " to ".
    fn target(&self, text: &str) -> Option<NodeId> {
        let name = text.rsplit_once(" to ")?.1;
        let config = read_config(&self.config_text).ok().or_else(|| self.file.clone())?;
        self.nodes.keys().copied().find(|id| config.node_name(*id) == name)
    }

    /// The phase that an event's text announces. The event's host is the new owner, or the previous one if there is no
    /// new owner.
    fn phase_after(&self, service: &ServiceRecord, event: &Event) -> Option<Phase> {
        let text = event.text.as_str();
        let says = |starts: &[&str]| starts.iter().any(|start| text.starts_with(start));
        Some(if says(&["could not be started on ", "enabled", "to be started on ", "stopped, to be", "moving it "]) {
            Phase::WAITING
        } else if says(&["could not be stopped on "]) {
            Phase::Failed { at: event.node?, why: NOT_STOPPED }
        } else if says(&["was migrated from "]) {
            Phase::Failed { at: event.node?, why: Failure::MovedAway }
        } else if says(&["disabled", "stopped: it is not in"]) || text.ends_with(" used up; disabled") {
            Phase::Disabled
        } else if text.ends_with(" used up; moving it to another member") {
            Phase::WAITING
        } else if text == "stopped" {
            Phase::Stopped { wanted: Wanted::AtNextView }
        } else if says(&["ran on ", "was on its way to "]) {
            let waits = self.disarmed.is_some() && !text.contains("an administrator vouched");
            Phase::Stopped { wanted: if waits { Wanted::WhenArmed } else { Wanted::Now } }
        } else if says(&["starting on ", "restarting on "]) {
            Phase::Starting { owner: event.node? }
        } else if says(&["started on ", "migrated to ", "stays on ", "runs on "]) || text.contains(ADOPTED) {
            Phase::Started { owner: event.node? }
        } else if says(&["stopping on "]) {
            Phase::Stopping { owner: event.node?, then: self.after_stop(service, event) }
        } else if says(&["migrating from "]) {
            Phase::Migrating { from: event.node?, to: self.target(text)?, stage: MigrationStage::Moving }
        } else {
            return None;
        })
    }

    /// Infers what was planned for after a stop. A requested stop directly follows its request in the same entry.
    /// Without a request, the host was leaving or a dependency was gone.
    fn after_stop(&self, service: &ServiceRecord, stop: &Event) -> AfterStop {
        let before = service.chain.last().filter(|event| event.id.index == stop.id.index);
        match before.and_then(verb) {
            Some("stop") => AfterStop::Stop,
            Some("disable") => AfterStop::Disable { even_if_failed: matches!(service.phase, Phase::Failed { .. }) },
            Some("restart") => AfterStop::Start { prefer: stop.node, avoid: None },
            Some("relocate") => {
                let prefer = before.and_then(|request| self.target(&request.text));
                AfterStop::Start { prefer, avoid: if prefer == stop.node { None } else { stop.node } }
            }
            _ if before.is_some_and(|event| event.text.starts_with("is stopped, because ")) => {
                AfterStop::Start { prefer: None, avoid: None }
            }
            _ => AfterStop::Start { prefer: None, avoid: stop.node },
        }
    }

    /// Updates the restart window, the hosts that may have a copy, and the home host.
    fn note_details(&self, service: &mut ServiceRecord, phase: &Phase, entry: &Entry, event: &Event) {
        let text = event.text.as_str();
        let stop_failed = matches!(service.phase, Phase::Stopping { .. }) && event.severity == Severity::Critical;
        let count = text.strip_prefix("restarting on ").and_then(|rest| rest.split_once(" (restart "));
        if let Some(count) = count.and_then(|(_, rest)| rest.split(' ').next()?.parse::<usize>().ok()) {
            service.restarts.push(event.time);
            service.restarts.drain(..service.restarts.len().saturating_sub(count));
        } else if *phase == Phase::Disabled && !stop_failed
            || text == "enabled"
            || text == "stopped" && event.node.is_none()
            || text.ends_with("moving it to another member")
        {
            service.restarts.clear();
        }
        match (&service.phase, phase) {
            _ if stop_failed => service.suspects.extend(event.node),
            (Phase::Stopping { owner, .. }, _) if entry.from == *owner => service.suspects.retain(|id| id != owner),
            (Phase::Migrating { to, .. }, _) if text.starts_with("runs on ") => {
                service.extra_copies.insert(*to, ExtraCopy::Tolerated);
            }
            (Phase::Migrating { .. }, Phase::Started { owner }) => service.extra_copies.retain(|id, _| id != owner),
            (_, Phase::Started { owner }) => no_copy_on(service, *owner),
            (_, Phase::Migrating { from, .. }) if service.chain.last().and_then(verb) != Some("migrate") => {
                let returns = self.nodes.get(from).is_some_and(|host| host.mode == NodeMode::Maintenance);
                service.home = service.home.or(returns.then_some(*from));
            }
            _ => {}
        }
    }

    /// Resets all probes that were in progress. The hosts' answers left no events, so the new daemons have to ask
    /// again.
    pub(super) fn ask_again(&mut self) {
        let hosts = self.hosts_that_may_run();
        let down = |node: NodeId| match &self.nodes.get(&node)?.standing {
            Standing::Down(proof) => Some(LostEnd { node, proof: *proof }),
            _ => None,
        };
        for service in self.services.values_mut() {
            service.extra_copies.values_mut().for_each(|copy| *copy = ExtraCopy::Tolerated);
            match service.phase {
                Phase::Migrating { from, to, .. } => {
                    let [source, target] = [from, to].map(|end| down(end).map(|_| false));
                    service.phase = Phase::Migrating { from, to, stage: MigrationStage::Looking { source, target } };
                    service.lost_end = down(from).or_else(|| down(to));
                }
                Phase::Seeking { owner, .. } => {
                    service.unanswered = hosts.iter().copied().filter(|id| *id != owner).collect();
                    if service.unanswered.is_empty() {
                        service.phase = Phase::Started { owner };
                    }
                }
                _ => {}
            }
        }
    }
}

const ADOPTED: &str = "; it is looked after there";

/// What an administrator asked for, if the event is a request.
fn verb(event: &Event) -> Option<&str> {
    if event.kind != EventKind::Request || is_refusal(event) {
        return None;
    }
    event.text.rsplit_once(" asked to ")?.1.split(' ').next()
}

/// Whether the event only explains another event, and does not change the phase.
fn is_remark(event: &Event) -> bool {
    let changes = ["enabled", "disabled", "stopped", "to be started on another member"];
    event.node.is_none() && !changes.contains(&event.text.as_str())
}

fn observe(service: &mut ServiceRecord, entry: &Entry, event: &Event) -> Option<()> {
    let says = |start| event.text.starts_with(start);
    if says("a copy runs on ") {
        service.extra_copies.insert(event.node?, ExtraCopy::Tolerated);
    } else if says("the copy on ") {
        service.extra_copies.remove(&entry.from);
    } else if says("died on ") && service.frozen {
        let how = if event.text.ends_with("powered itself off") { GoneReason::GuestShutdown } else { GoneReason::Died };
        let how = if event.text.ends_with("found not running") { GoneReason::Missing } else { how };
        service.phase = Phase::EndedFrozen { owner: event.node?, how };
        service.unanswered.clear();
    } else if says("left ") || says("is not on ") {
        let left = if says("left ") { GoneReason::Migrated } else { GoneReason::Missing };
        service.phase = Phase::Seeking { owner: event.node?, left };
    }
    Some(())
}

fn enter(service: &mut ServiceRecord, phase: Phase, event: &Event) {
    service.last_owner = service.phase.owner().filter(|owner| phase.owner() != Some(*owner)).or(service.last_owner);
    if event.node.is_some() {
        service.unanswered.clear();
    }
    service.failback_targets.clear();
    (service.phase, service.epoch, service.decided) = (phase, service.epoch.next(), event.id.index);
    (service.transition, service.waiting, service.lost_end) = (Some(event.time), None, None);
}
