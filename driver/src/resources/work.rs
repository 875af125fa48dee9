//! Carries out the engine's work on a resource group, and derives the outcome.
//!
//! The outcome depends on what is left on the host, and not only on the agent's answer. For example, a failed start is
//! `StartFailed` only if nothing is left, because the group may then start elsewhere. Otherwise it is `StopFailed`.

use super::link::{AgentView, no_agent};
use super::service::{Facts, Output, Purpose, Service};
use crate::Moment;
use crate::vm::shorten;
use belay_engine::mutant::{self, Mutant};
use belay_engine::work::{Work, WorkKind};
use belay_proto::entry::{EntryPayload, WorkOutcome};
use belay_proto::resources::{Answer, Condition, Order, Presence};
use belay_proto::tree::ResourceGroup;
use belay_proto::{OwnershipEpoch, ServiceName};
use std::time::Duration;

/// How long work waits for an unreachable agent before it fails, if the group may have resources on this host.
const WITHOUT_AGENT_FOR: Duration = Duration::from_secs(60);
/// Work fails after it has lost the connection this many times, because its order may be what crashes the agent.
const INTERRUPTIONS_MAX: u32 = 3;
/// How long a start waits for all hosts to confirm that they have none of the group's addresses or devices.
const HELD_FOR: Duration = Duration::from_secs(10);
/// How often the start checks for that confirmation.
const HELD_AGAIN_AFTER: Duration = Duration::from_millis(100);
/// The interval between attempts to stop a stray copy, or a group that is handed over.
const STRAY_AGAIN_AFTER: Duration = Duration::from_secs(10);

const IN_THE_WAY: &str = "another host may still be using this service's IP address or device";

/// Identifies a piece of work. The driver reports one outcome for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Job {
    epoch: OwnershipEpoch,
    kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Start,
    Stop,
    /// A stop for a hand-over, which is repeated for as long as it is listed.
    HandOver,
    StopStray,
    Probe,
    Convalesce,
}

#[derive(Clone, Debug)]
pub(super) struct Task {
    job: Job,
    tree: ResourceGroup,
}

impl Task {
    pub(super) fn job(&self) -> Job {
        self.job
    }

    /// `None` if the work is not about a resource group.
    pub(super) fn of(work: &Work, hands_over: bool) -> Option<(ServiceName, Self)> {
        let (kind, of) = match &work.what {
            WorkKind::Start(of) => (Kind::Start, of),
            WorkKind::Stop(of) if hands_over => (Kind::HandOver, of),
            WorkKind::Stop(of) => (Kind::Stop, of),
            WorkKind::StopStray(of) => (Kind::StopStray, of),
            WorkKind::Probe(of) => (Kind::Probe, of),
            WorkKind::RestartStoppedResources(of) => (Kind::Convalesce, of),
            WorkKind::Migrate { .. } | WorkKind::Fence(_) | WorkKind::SwitchOn(_) | WorkKind::Unfence(_) => {
                return None;
            }
        };
        let tree = of.service.kind.tree()?.clone();
        Some((of.name.clone(), Self { job: Job { epoch: of.epoch, kind }, tree }))
    }
}

impl Service {
    /// Begins the work, or reports its outcome at once if it needs no call or cannot be done.
    pub(super) fn work(&mut self, facts: Facts<'_>, Task { job, tree }: &Task, out: &mut Output) {
        let (service, name) = (&facts.assigned.service, facts.name());
        if job.kind != Kind::HandOver && self.done.iter().any(|done| done == job || done.epoch > job.epoch) {
            return;
        }
        let may_run = facts.view.may_run();
        let failure = match facts.view {
            _ if job.kind == Kind::Probe => {
                return self.finish(service, *job, WorkOutcome::Looked { running: may_run }, out);
            }
            AgentView::Blind { since, .. } if may_run && facts.now.since(since) < WITHOUT_AGENT_FOR => return,
            AgentView::Blind { reason, .. } => no_agent(reason),
            AgentView::Clear(condition) if condition.presence == Presence::Busy => return,
            AgentView::Clear(_) if self.interruptions >= INTERRUPTIONS_MAX => {
                "the resource agent exited during every attempt; run: journalctl -u belay-resources".to_owned()
            }
            AgentView::Clear(Condition { presence: Presence::Running(running), .. })
                if job.kind == Kind::Convalesce && running.outdated =>
            {
                "its resources have not been updated to the active configuration yet; try again when they have"
                    .to_owned()
            }
            // Since the start was decided, a configuration change may have given the service an address that another
            // host still has. Wait until the configuration is committed and all hosts are clear.
            AgentView::Clear(Condition { presence: Presence::Absent | Presence::Remains(_), .. })
                if job.kind == Kind::Start && !(facts.settled && facts.state.is_clear) =>
            {
                let since = self.held.filter(|(held, _)| held == job).map_or(facts.now, |(_, since)| since);
                self.held = Some((*job, since));
                if facts.now.since(since) < HELD_FOR {
                    return self.not_before = Some(facts.now + HELD_AGAIN_AFTER);
                }
                if may_run {
                    return self.call(Purpose::Work(*job), Order::Stop { name }, out);
                }
                IN_THE_WAY.to_owned()
            }
            AgentView::Clear(_) => {
                let order = match job.kind {
                    Kind::Start if facts.state.is_tested => Order::Test { name, tree: tree.clone() },
                    Kind::Start => Order::Start { name, tree: tree.clone() },
                    Kind::Convalesce => Order::Convalesce { name },
                    Kind::Stop | Kind::HandOver | Kind::StopStray | Kind::Probe => Order::Stop { name },
                };
                return self.call(Purpose::Work(*job), order, out);
            }
        };
        self.conclude(facts.now, (service, *job), Err(failure), may_run, out);
    }

    /// Handles the agent's answer to the call for a piece of work.
    pub(super) fn work_answered(
        &mut self,
        now: Moment,
        work: (&ServiceName, Job),
        (answer, presence): (Answer, &Presence),
        out: &mut Output,
    ) {
        let is_believed = answer == Answer::Done && work.1.kind == Kind::Stop && mutant::is(Mutant::StopIsBelieved);
        let result = match (answer, presence) {
            (Answer::Failed(reason), _) => Err(reason),
            (_, Presence::Remains(reason)) => Err(reason.clone()),
            (Answer::Done, Presence::Running(_))
                if !matches!(work.1.kind, Kind::Stop | Kind::HandOver | Kind::StopStray) =>
            {
                Ok(())
            }
            (_, Presence::Absent) if self.held.is_some_and(|(held, _)| held == work.1) => Err(IN_THE_WAY.to_owned()),
            _ => Err("the resource agent left the service in an unexpected state".to_owned()),
        };
        self.conclude(now, work, result, *presence != Presence::Absent && !is_believed, out);
    }

    fn conclude(
        &mut self,
        now: Moment,
        (service, job): (&ServiceName, Job),
        result: Result<(), String>,
        may_run: bool,
        out: &mut Output,
    ) {
        self.interruptions = 0;
        let outcome = match (job.kind, result.map_err(shorten)) {
            (Kind::Start, Ok(())) => {
                (self.changed_to, self.refusal) = (None, None);
                self.recoveries.reset(now);
                WorkOutcome::Started
            }
            (Kind::Convalesce, result) => {
                self.recoveries.reset(now);
                WorkOutcome::Convalesced { trouble: result.err() }
            }
            (Kind::Start, Err(reason)) if !may_run => WorkOutcome::StartFailed { reason },
            (Kind::Stop | Kind::HandOver, _) if !may_run => WorkOutcome::Stopped,
            (Kind::StopStray, _) if !may_run => WorkOutcome::StrayStopped,
            (Kind::Start | Kind::Stop | Kind::HandOver, Err(reason)) => WorkOutcome::StopFailed { reason },
            // A stray copy may be writing to the same device as the owner, so keep trying to stop it indefinitely.
            _ => return self.not_before = Some(now + STRAY_AGAIN_AFTER),
        };
        self.has_reported_copy &= may_run;
        if job.kind == Kind::HandOver {
            self.not_before = Some(now + STRAY_AGAIN_AFTER);
            return out.report(EntryPayload::Outcome { service: service.clone(), epoch: job.epoch, outcome });
        }
        self.finish(service, job, outcome, out);
    }

    fn finish(&mut self, service: &ServiceName, job: Job, outcome: WorkOutcome, out: &mut Output) {
        self.done.retain(|done| done.epoch >= job.epoch);
        self.done.push(job);
        self.has_reported_copy |= outcome == WorkOutcome::Looked { running: true };
        out.report(EntryPayload::Outcome { service: service.clone(), epoch: job.epoch, outcome });
    }
}
