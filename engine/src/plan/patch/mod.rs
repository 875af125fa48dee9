//! Takes `belay patch` through the steps of one host after the other.
//!
//! What must never happen here: a host is updated or rebooted while it has a VM, or while the cluster needs it. What is unknown is
//! not ready, and no time limit lets the run go on.

pub(crate) mod give_back;
mod obstacles;
mod restarts;

use super::Plan;
use crate::life::{AfterStop, Phase};
use crate::state::State;
use crate::state::decision::{Cause, ClusterOrder, Decision, Draft, ServiceOrder, StopReason};
use crate::state::membership::record::NodeRecord;
use crate::state::patch::{PatchChange, PatchRun};
use crate::state::services::IndexKey;
use crate::state::services::record::ServiceRecord;
use crate::state::services::stored_waits::MoveWait;
use belay_proto::check::FindingKind;
use belay_proto::patch::{PatchOrder, PatchStep, PatchTask};
use belay_proto::text::several;
use belay_proto::{NodeId, NodeMode, Rule, ServiceName, Span, Timestamp};

pub(super) const PLAN: Plan = Plan { run, due };

/// A step that takes longer pauses the run. Migrations have limits of their own.
const PATIENCE: Span = Span::seconds(3600);
/// How often hosts are asked again whose storage is not ready, or whose checks have found something.
const ASK_EVERY: Span = Span::seconds(15);
/// After a reboot, clocks, links and units need some time. So long, a new finding or a blocked VM does not pause the run.
const SETTLES_WITHIN: Span = Span::seconds(180);
/// One round of migrations may have failed only because a daemon restarted.
const FAILED_ROUNDS: u32 = 2;

/// The run, and the host whose turn it is.
#[derive(Clone, Copy)]
struct Turn<'a> {
    state: &'a State,
    run: &'a PatchRun,
    host: NodeId,
}

/// Why a step is not over.
enum Open {
    Waits(String),
    Needs(Box<Decision>),
}

type Step = Result<(), Open>;

impl From<PatchChange> for Open {
    fn from(change: PatchChange) -> Self {
        Self::Needs(Box::new(Decision::Cluster(ClusterOrder::Patch(change))))
    }
}

fn wait_for(reason: Option<String>) -> Step {
    reason.map_or(Ok(()), |reason| Err(Open::Waits(reason)))
}

fn pause_for(reason: Option<String>) -> Step {
    reason.map_or(Ok(()), |reason| Err(PatchChange::Pause(reason).into()))
}

fn run(draft: &mut Draft<'_>) {
    // Each decision takes a step, stops a VM, or leads to a wait for a host.
    while let Some(Open::Needs(decision)) = Turn::of(draft).map(Turn::next) {
        draft.decide(*decision, Cause::Root);
    }
}

fn due(state: &State) -> Option<Timestamp> {
    let turn @ Turn { run, .. } = Turn::of(state)?;
    let asked = run.order.map(|order| order.time).into_iter().chain([state.checks().begun()]);
    let limits = [SETTLES_WITHIN, PATIENCE, run.options.watch].map(|span| run.since + span);
    asked.map(|at| at + ASK_EVERY).chain(limits).chain(turn.restart_deadlines()).filter(|at| *at > state.time()).min()
}

/// What the present step waits for; may be empty.
pub(crate) fn waits_for(state: &State) -> String {
    if let Some(Open::Waits(reason)) = Turn::of(state).map(Turn::next) { reason } else { String::new() }
}

/// What a host has to do now. It may learn of an order late, so the conditions must still hold.
pub(crate) fn order_for(state: &State, me: NodeId) -> Option<PatchOrder> {
    let turn = Turn::even_if_paused(state)
        .filter(|turn| turn.run.awaited.contains(&me) && state.overview().membership.is_online(me))?;
    turn.run.order.filter(|order| match order.task {
        // A paused run may have to give its host back, which cleans up first.
        PatchTask::After if state.protocol().has(Rule::PatchGivesItsHostBack) => true,
        _ if turn.run.paused.is_some() => false,
        PatchTask::Ready | PatchTask::After => true,
        PatchTask::Before | PatchTask::Update | PatchTask::Reboot => !turn.has_rebooted(me) && turn.in_use().is_none(),
    })
}

impl<'a> Turn<'a> {
    /// None while the run has paused.
    fn of(state: &'a State) -> Option<Self> {
        Self::even_if_paused(state).filter(|turn| turn.run.paused.is_none())
    }

    fn even_if_paused(state: &'a State) -> Option<Self> {
        let run = state.overview().context.patch_run()?;
        Some(Self { state, run, host: *run.left.first()? })
    }

    fn has_lasted(self, span: Span) -> bool {
        self.run.since + span <= self.state.time()
    }

    fn next(self) -> Open {
        let has_own_limit = || self.run.step == PatchStep::Watch || self.migrating().next().is_some();
        match pause_for(self.accident()).and_then(|()| self.step()) {
            Ok(()) => self.following().map_or(PatchChange::EndTurn, PatchChange::Begin).into(),
            Err(Open::Waits(reason)) if self.has_lasted(PATIENCE) && !has_own_limit() => {
                let reason = if reason.is_empty() { "see journalctl -u belay-patch on the hosts" } else { &reason };
                PatchChange::Pause(format!("{} has taken {PATIENCE}; {reason}", self.run.step.words())).into()
            }
            Err(open) => open,
        }
    }

    fn following(self) -> Option<PatchStep> {
        let PatchRun { options, done, left, .. } = self.run;
        Some(match self.run.step {
            _ if self.run.choice.is_some() => return None,
            PatchStep::Wait => PatchStep::Empty,
            PatchStep::Empty => PatchStep::Before,
            PatchStep::Before => PatchStep::Update,
            PatchStep::Update if options.reboot => PatchStep::Confirm,
            PatchStep::Confirm => PatchStep::Reboot,
            PatchStep::Update | PatchStep::Reboot => PatchStep::After,
            PatchStep::After => PatchStep::Check,
            PatchStep::Check => PatchStep::Return,
            PatchStep::Return if done.is_empty() && left.len() > 1 && !options.watch.is_zero() => PatchStep::Watch,
            PatchStep::Return if !self.run.restarted.is_empty() => PatchStep::Watch,
            PatchStep::Return | PatchStep::Watch => return None,
        })
    }

    fn step(self) -> Step {
        match self.run.step {
            PatchStep::Wait => self.ask_all(self.needed().or_else(|| self.unchecked()).or_else(|| self.lack_of_room())),
            PatchStep::Empty => self.empty().and_then(|()| self.ask_all(self.in_use())),
            PatchStep::Before => self.ask_host(PatchTask::Before, self.in_use()),
            PatchStep::Update => self.ask_host(PatchTask::Update, self.in_use()),
            PatchStep::Confirm => self.ask_all(self.in_use()),
            PatchStep::Reboot if self.has_rebooted(self.host) => wait_for(self.away(self.host)),
            // After a pause. The host has not gone, and the answers are old.
            PatchStep::Reboot if self.run.order.is_none() => {
                wait_for(self.away(self.host))?;
                Err(PatchChange::Begin(PatchStep::Confirm).into())
            }
            PatchStep::Reboot => {
                self.ask_host(PatchTask::Reboot, self.in_use())?;
                Err(Open::Waits(self.away(self.host).unwrap_or_default()))
            }
            PatchStep::After => self.ask_host(PatchTask::After, self.away(self.host)),
            PatchStep::Check => self.ask_all(self.any_unready()).and_then(|()| self.check()),
            PatchStep::Return => self.bring_back(),
            PatchStep::Watch => {
                pause_for(self.ailment())?;
                self.run.restarted.iter().try_for_each(|name| self.await_restart(name))?;
                let time = self.run.options.watch;
                wait_for((!self.has_lasted(time)).then(|| format!("for {time}")))
            }
        }
    }

    /// All members say whether their storage is ready, until all say so in one round.
    fn ask_all(self, obstacle: Option<String>) -> Step {
        if obstacle.is_some() && self.run.order.is_some() {
            return Err(PatchChange::Withdraw.into());
        }
        wait_for(obstacle)?;
        let ask = || PatchChange::Order(PatchTask::Ready, self.required_hosts().collect()).into();
        let order = self.run.order.ok_or_else(ask)?;
        let (is_late, failure) = (order.time + ASK_EVERY <= self.state.time(), self.run.failure.clone());
        match (self.run.awaited.first(), failure) {
            (None, Some((of, _))) if of == order && is_late => Err(ask()),
            (awaited, Some((of, why))) if of == order || awaited.is_some() => Err(Open::Waits(why)),
            (Some(host), _) if is_late => Err(Open::Waits(format!("{} has not answered", self.state.node_name(*host)))),
            (awaited, _) => wait_for(awaited.map(|_| String::new())),
        }
    }

    fn ask_host(self, task: PatchTask, obstacle: Option<String>) -> Step {
        if self.run.order.is_none() {
            wait_for(obstacle)?;
            return Err(PatchChange::Order(task, [self.host].into()).into());
        }
        wait_for(self.run.awaited.first().map(|_| obstacle.unwrap_or_default()))?;
        pause_for(self.run.failure.as_ref().map(|(_, why)| why.clone()))
    }

    fn migrating(self) -> impl Iterator<Item = (&'a ServiceName, &'a ServiceRecord)> {
        self.state.overview().services.with(IndexKey::Migrates).filter(move |(_, it)| it.phase.may_run_on(self.host))
    }

    /// Why waiting will not help a service that has to move.
    fn stuck(self, (name, record): (&ServiceName, &ServiceRecord)) -> Option<String> {
        let (Phase::Started { .. }, Some(MoveWait::Blocked(why))) = (&record.phase, &record.moves.waits) else {
            return None;
        };
        // Its target may have filled up after a failed migration. No further round comes then, so waiting for one would never end.
        let has_no_next_round = record.moves.failure.is_none()
            || record.moves.retry_at.is_none() && self.state.protocol().has(Rule::PatchWaitsForRestartedVms);
        let has_no_host = has_no_next_round && self.has_lasted(SETTLES_WITHIN) && self.migrating().next().is_none();
        (has_no_host || record.moves.rounds >= FAILED_ROUNDS).then(|| format!("{name}: {why}"))
    }

    /// Deals with the VMs that do not leave by themselves.
    fn empty(self) -> Step {
        let (overview, host) = (self.state.overview(), self.host);
        if self.needed().is_some() {
            return Ok(());
        }
        if self.run.options.restart_vms
            && let Some(input) = overview.placement_input()
        {
            let mut running = overview.services.on(host).filter(|(_, it)| matches!(it.phase, Phase::Started { .. }));
            if let Some((name, _)) = running.find(|(name, it)| {
                let is_free = !it.frozen && !it.has_requests();
                // Some devices can migrate, so each VM gets its attempt.
                let is_blocked = matches!(it.moves.waits, Some(MoveWait::Blocked(_)));
                is_free && is_blocked && (it.moves.rounds >= FAILED_ROUNDS || overview.pinned(name, &input).is_some())
            }) {
                self.await_replicas(name)?;
                let then = AfterStop::Start { prefer: None, avoid: None };
                let stop = ServiceOrder::Stop { then, why: StopReason::Patch { host } };
                return Err(Open::Needs(Box::new(Decision::Service(name.clone(), stop))));
            }
        }
        pause_for(overview.services.on(host).find_map(|service| self.stuck(service)))
    }

    fn check(self) -> Step {
        wait_for(self.unchecked())?;
        // An older Belay did not report skipped programs, so they would seem to come from the update that replaces it.
        let (finding, checked) =
            (self.new_finding(|kind| kind != FindingKind::SkippedProgram), self.state.checks().begun());
        if self.run.since + SETTLES_WITHIN <= checked {
            pause_for(finding)
        } else if finding.is_some() && checked + ASK_EVERY <= self.state.time() {
            Err(Open::Needs(Box::new(Decision::Cluster(ClusterOrder::BeginChecks))))
        } else {
            wait_for(finding)
        }
    }

    fn bring_back(self) -> Step {
        if self.node().is_none_or(|node| node.mode != NodeMode::Active) {
            return Ok(());
        }
        wait_for(self.any_unready())?;
        let away = || self.state.overview().services.with(IndexKey::AwayFrom(self.host)).filter(|(_, it)| !it.frozen);
        pause_for(away().find_map(|service| self.stuck(service)))?;
        let names: Vec<String> = self.migrating().chain(away()).map(|(name, _)| name.to_string()).collect();
        away().try_for_each(|service| self.wait_for_health(service))?;
        wait_for((!names.is_empty()).then(|| several(&names)))
    }

    /// Trouble that has ended keeps a VM away for a while. Trouble that lasts may come from the update.
    fn wait_for_health(self, (name, record): (&ServiceName, &ServiceRecord)) -> Step {
        let overview = self.state.overview();
        if record.phase.owner().is_none_or(|from| overview.may_return(name, from, self.host)) {
            return Ok(());
        }
        let reason = overview.weakness_words(name, self.host).map(|why| format!("{name} cannot return: {why}"));
        let lasts = self.node().is_some_and(|node| overview.worst_problem(name, &node.health).is_some());
        if lasts && self.has_lasted(SETTLES_WITHIN) { pause_for(reason) } else { wait_for(reason) }
    }

    fn node(self) -> Option<&'a NodeRecord> {
        self.state.node(self.host)
    }
}
