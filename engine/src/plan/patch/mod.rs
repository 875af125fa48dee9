//! The rolling update (`belay patch`): drains, updates, reboots and checks one host at a time.
//!
//! The run is a state machine in the replicated state (`state/patch.rs`), so it survives the reboot of any host,
//! including the one on which it was started. Each host's update goes through these steps (`PatchStep`):
//!
//! 1. `Wait` until the other hosts have quorum and capacity without this one, and the `ready` hooks pass everywhere.
//! 2. `Empty`: put the host into maintenance, wait until it is drained, and run the `ready` hooks again.
//! 3. `Before` and `Update`: run the hooks of these names on the host.
//! 4. `Confirm` and `Reboot`, unless reboots are disabled: repeat the readiness checks, because the update may have
//!    taken a long time, and then reboot.
//! 5. `After`: run the `after` hooks.
//! 6. `Check` that the storage is ready again and that the host's checks find nothing new.
//! 7. `Return`: end the maintenance, and wait for the VMs to migrate back.
//! 8. `Watch` the VMs for `--watch`. This applies to the first host, as a canary, and to any host whose VMs the run had
//!    to restart.
//!
//! The plan runs no hook itself. It records an order, the hosts carry it out, and their reports arrive as entries.
//!
//! A host must never be updated or rebooted while it runs a VM or while the cluster needs it. So a host that has not
//! answered counts as not ready, and a timeout never advances the run: it pauses the run until an administrator resumes
//! it, skips the host or aborts.

pub(crate) mod give_back;
mod obstacles;
mod restarts;

use super::Plan;
use crate::life::{AfterStop, Phase};
use crate::plan::Draft;
use crate::state::State;
use crate::state::decision::{Cause, ClusterOrder, Decision, ServiceOrder, StopReason};
use crate::state::membership::record::NodeRecord;
use crate::state::patch::{PatchChange, PatchRun};
use crate::state::services::IndexKey;
use crate::state::services::record::ServiceRecord;
use crate::state::services::stored_reasons::MoveWait;
use belay_proto::check::FindingKind;
use belay_proto::patch::{PatchOrder, PatchStep, PatchTask};
use belay_proto::text::several;
use belay_proto::{NodeId, NodeMode, ReplayRule, ServiceName, Span, Timestamp};

pub(super) const PLAN: Plan = Plan { run, due };

/// The timeout of a step, after which the run pauses. It does not apply while migrations are running, which have their
/// own timeouts, or to the `Watch` step.
const STEP_TIMEOUT: Span = Span::seconds(3600);
/// The interval at which the `ready` hooks or the host checks are repeated while they report a problem.
const ASK_EVERY: Span = Span::seconds(15);
/// After a reboot, clocks, links and systemd units need time to settle. During this grace period, a new finding or a
/// blocked VM does not pause the run.
const SETTLES_WITHIN: Span = Span::seconds(180);
/// A VM counts as unable to migrate after this many failed rounds. A single round may have failed only because a daemon
/// was restarting.
const FAILED_ROUNDS: u32 = 2;

/// A view of the run together with the host that is currently being patched.
#[derive(Clone, Copy)]
struct HostUpdate<'a> {
    state: &'a State,
    run: &'a PatchRun,
    host: NodeId,
}

/// Why a step is not complete: it is waiting for the given reason, or it needs the given decision to be applied.
enum Pending {
    Waits(String),
    Needs(Box<Decision>),
}

/// `Ok` means that the step is complete. Returning `Pending` as the error lets a step chain its conditions with `?`.
type StepResult = Result<(), Pending>;

impl From<PatchChange> for Pending {
    fn from(change: PatchChange) -> Self {
        Self::Needs(Box::new(Decision::Cluster(ClusterOrder::Patch(change))))
    }
}

fn wait_for(reason: Option<String>) -> StepResult {
    reason.map_or(Ok(()), |reason| Err(Pending::Waits(reason)))
}

fn pause_for(reason: Option<String>) -> StepResult {
    reason.map_or(Ok(()), |reason| Err(PatchChange::Pause(reason).into()))
}

fn run(draft: &mut Draft<'_>) {
    // This loop terminates because each decision advances the run, stops a VM, or makes the run wait for a host.
    while let Some(Pending::Needs(decision)) = HostUpdate::of(draft).map(HostUpdate::next) {
        draft.decide(*decision, Cause::Root);
    }
}

fn due(state: &State) -> Option<Timestamp> {
    let update @ HostUpdate { run, .. } = HostUpdate::of(state)?;
    let asked = run.order.map(|order| order.time).into_iter().chain([state.checks().begun()]);
    let limits = [SETTLES_WITHIN, STEP_TIMEOUT, run.options.watch].map(|span| run.since + span);
    asked.map(|at| at + ASK_EVERY).chain(limits).chain(update.restart_deadlines()).filter(|at| *at > state.time()).min()
}

/// What the current step is waiting for, for the status display. May be empty.
pub(crate) fn waits_for(state: &State) -> String {
    if let Some(Pending::Waits(reason)) = HostUpdate::of(state).map(HostUpdate::next) { reason } else { String::new() }
}

/// The task that host `me` should carry out now.
///
/// A host may learn of an order late, for example after a restart of its daemon. So the preconditions of the disruptive
/// tasks are checked again here, and not only when the order is issued.
pub(crate) fn order_for(state: &State, me: NodeId) -> Option<PatchOrder> {
    let update = HostUpdate::even_if_paused(state)
        .filter(|update| update.run.awaited.contains(&me) && state.overview().membership.is_online(me))?;
    update.run.order.filter(|order| match order.task {
        // A paused run may have to give its host back (`give_back.rs`), and the `after` hooks must run before that.
        PatchTask::After if state.protocol().has(ReplayRule::PatchGivesItsHostBack) => true,
        _ if update.run.paused.is_some() => false,
        PatchTask::Ready | PatchTask::After => true,
        PatchTask::Before | PatchTask::Update | PatchTask::Reboot => {
            !update.has_rebooted(me) && update.in_use_reason().is_none()
        }
    })
}

impl<'a> HostUpdate<'a> {
    /// The update of the current host. `None` if there is no run, or if it is paused.
    fn of(state: &'a State) -> Option<Self> {
        Self::even_if_paused(state).filter(|update| update.run.paused.is_none())
    }

    fn even_if_paused(state: &'a State) -> Option<Self> {
        let run = state.overview().context.patch_run()?;
        Some(Self { state, run, host: *run.remaining.first()? })
    }

    fn has_lasted(self, span: Span) -> bool {
        self.run.since + span <= self.state.time()
    }

    /// What the run does next: pause after an unexpected event or a timeout, advance if the step is complete, or keep
    /// working on the step.
    fn next(self) -> Pending {
        let has_own_limit = || self.run.step == PatchStep::Watch || self.migrating().next().is_some();
        match pause_for(self.unexpected_event()).and_then(|()| self.step()) {
            Ok(()) => self.following().map_or(PatchChange::EndTurn, PatchChange::Begin).into(),
            Err(Pending::Waits(reason)) if self.has_lasted(STEP_TIMEOUT) && !has_own_limit() => {
                let reason = if reason.is_empty() { "see journalctl -u belay-patch on the hosts" } else { &reason };
                PatchChange::Pause(format!("{} has taken {STEP_TIMEOUT}; {reason}", self.run.step.describe())).into()
            }
            Err(open) => open,
        }
    }

    /// The step after the current one. `None` if the host's update is complete.
    fn following(self) -> Option<PatchStep> {
        let PatchRun { options, done, remaining: left, .. } = self.run;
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
            // The first host is the canary: watch its VMs before any other host gets the update.
            PatchStep::Return if done.is_empty() && left.len() > 1 && !options.watch.is_zero() => PatchStep::Watch,
            PatchStep::Return if !self.run.restarted.is_empty() => PatchStep::Watch,
            PatchStep::Return | PatchStep::Watch => return None,
        })
    }

    fn step(self) -> StepResult {
        match self.run.step {
            PatchStep::Wait => self.run_ready_hooks(
                self.cannot_spare_reason().or_else(|| self.checks_pending()).or_else(|| self.capacity_blocker()),
            ),
            PatchStep::Empty => self.handle_unmovable_vms().and_then(|()| self.run_ready_hooks(self.in_use_reason())),
            PatchStep::Before => self.run_task(PatchTask::Before, self.in_use_reason()),
            PatchStep::Update => self.run_task(PatchTask::Update, self.in_use_reason()),
            PatchStep::Confirm => self.run_ready_hooks(self.in_use_reason()),
            PatchStep::Reboot if self.has_rebooted(self.host) => wait_for(self.offline_reason(self.host)),
            // The run was resumed after a pause and the host has not rebooted. The results of the `ready` hooks are
            // stale by now, so go back to `Confirm` and run them again.
            PatchStep::Reboot if self.run.order.is_none() => {
                wait_for(self.offline_reason(self.host))?;
                Err(PatchChange::Begin(PatchStep::Confirm).into())
            }
            PatchStep::Reboot => {
                self.run_task(PatchTask::Reboot, self.in_use_reason())?;
                Err(Pending::Waits(self.offline_reason(self.host).unwrap_or_default()))
            }
            PatchStep::After => self.run_task(PatchTask::After, self.offline_reason(self.host)),
            PatchStep::Check => self.run_ready_hooks(self.any_unready()).and_then(|()| self.check()),
            PatchStep::Return => self.bring_back(),
            PatchStep::Watch => {
                pause_for(self.post_update_failure())?;
                self.run.restarted.iter().try_for_each(|name| self.await_restart(name))?;
                let time = self.run.options.watch;
                wait_for((!self.has_lasted(time)).then(|| format!("for {time}")))
            }
        }
    }

    /// Runs the `ready` hooks on all required hosts, and repeats that until they all pass in the same round.
    ///
    /// While there is an `obstacle`, the current order is withdrawn, because its results would be stale by the time the
    /// obstacle clears.
    fn run_ready_hooks(self, obstacle: Option<String>) -> StepResult {
        if obstacle.is_some() && self.run.order.is_some() {
            return Err(PatchChange::Withdraw.into());
        }
        wait_for(obstacle)?;
        let ask = || PatchChange::Order(PatchTask::Ready, self.required_hosts().collect()).into();
        let order = self.run.order.ok_or_else(ask)?;
        let (is_late, failure) = (order.time + ASK_EVERY <= self.state.time(), self.run.failure.clone());
        // While a retry is in progress, keep showing the previous round's failure as the reason for waiting.
        match (self.run.awaited.first(), failure) {
            (None, Some((of, _))) if of == order && is_late => Err(ask()),
            (awaited, Some((of, why))) if of == order || awaited.is_some() => Err(Pending::Waits(why)),
            (Some(host), _) if is_late => {
                Err(Pending::Waits(format!("{} has not answered", self.state.node_name(*host))))
            }
            (awaited, _) => wait_for(awaited.map(|_| String::new())),
        }
    }

    /// Orders the host being patched to run a task once there is no `obstacle`, and waits for the result. A failure
    /// pauses the run.
    fn run_task(self, task: PatchTask, obstacle: Option<String>) -> StepResult {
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

    /// The reason why a service that has to move is blocked for good, so that further waiting is pointless.
    fn stuck(self, (name, record): (&ServiceName, &ServiceRecord)) -> Option<String> {
        let (Phase::Started { .. }, Some(wait @ MoveWait::Blocked(_))) = (&record.phase, &record.moves.waits) else {
            return None;
        };
        // After a failed migration, the target may have filled up. No retry is scheduled in that case, so
        // `moves.rounds` would never reach `FAILED_ROUNDS`.
        let has_no_next_round = record.moves.failure.is_none()
            || record.moves.retry_at.is_none() && self.state.protocol().has(ReplayRule::PatchWaitsForRestartedVms);
        let has_no_host = has_no_next_round && self.has_lasted(SETTLES_WITHIN) && self.migrating().next().is_none();
        (has_no_host || record.moves.rounds >= FAILED_ROUNDS)
            .then(|| format!("{name}: {}", wait.stored_text(self.state.overview().context)))
    }

    /// Handles the VMs that the drain cannot migrate: with `--restart-vms` it shuts them down, and otherwise it pauses
    /// the run.
    fn handle_unmovable_vms(self) -> StepResult {
        let (overview, host) = (self.state.overview(), self.host);
        // Do not stop any VM while the cluster cannot spare the host. The caller goes on to wait for that, through
        // `in_use_reason`.
        if self.cannot_spare_reason().is_some() {
            return Ok(());
        }
        if self.run.options.restart_vms
            && let Some(input) = overview.placement_input()
        {
            let mut running = overview.services.on(host).filter(|(_, it)| matches!(it.phase, Phase::Started { .. }));
            if let Some((name, _)) = running.find(|(name, it)| {
                let is_free = !it.frozen && !it.has_requests();
                // Some VMs can migrate despite a host device, so stop a VM only after the drain has reported it as
                // blocked.
                let is_blocked = matches!(it.moves.waits, Some(MoveWait::Blocked(_)));
                is_free && is_blocked && (it.moves.rounds >= FAILED_ROUNDS || overview.pinned(name, &input).is_some())
            }) {
                self.await_replicas(name)?;
                let then = AfterStop::Start { prefer: None, avoid: None };
                let stop = ServiceOrder::Stop { then, why: StopReason::Patch { host } };
                return Err(Pending::Needs(Box::new(Decision::Service(name.clone(), stop))));
            }
        }
        pause_for(overview.services.on(host).find_map(|service| self.stuck(service)))
    }

    /// Waits until the host's checks find nothing new. They are repeated during `SETTLES_WITHIN`, and a finding from a
    /// later round pauses the run.
    fn check(self) -> StepResult {
        wait_for(self.checks_pending())?;
        let (finding, checked) = (self.new_finding(FindingKind::suggests_bad_update), self.state.checks().begun());
        if self.run.since + SETTLES_WITHIN <= checked {
            pause_for(finding)
        } else if finding.is_some() && checked + ASK_EVERY <= self.state.time() {
            Err(Pending::Needs(Box::new(Decision::Cluster(ClusterOrder::BeginChecks))))
        } else {
            wait_for(finding)
        }
    }

    /// Waits until the VMs have migrated back. There is nothing to wait for if the host keeps a mode that an
    /// administrator set.
    fn bring_back(self) -> StepResult {
        if self.node().is_none_or(|node| node.mode.current != NodeMode::Active) {
            return Ok(());
        }
        wait_for(self.any_unready())?;
        let away = || self.state.overview().services.with(IndexKey::AwayFrom(self.host)).filter(|(_, it)| !it.frozen);
        pause_for(away().find_map(|service| self.stuck(service)))?;
        let names: Vec<String> = self.migrating().chain(away()).map(|(name, _)| name.to_string()).collect();
        away().try_for_each(|service| self.wait_for_health(service))?;
        wait_for((!names.is_empty()).then(|| several(&names)))
    }

    /// Handles a VM that cannot return because of the host's health.
    ///
    /// A problem that has cleared only delays the return, so the run waits. A problem that persists may have been
    /// caused by the update, so the run pauses.
    fn wait_for_health(self, (name, record): (&ServiceName, &ServiceRecord)) -> StepResult {
        let overview = self.state.overview();
        if record.phase.owner().is_none_or(|from| overview.may_return(name, from, self.host)) {
            return Ok(());
        }
        let reason =
            overview.describe_health_penalty(name, self.host).map(|why| format!("{name} cannot return: {why}"));
        let lasts = self.node().is_some_and(|node| overview.worst_problem(name, &node.health).is_some());
        if lasts && self.has_lasted(SETTLES_WITHIN) { pause_for(reason) } else { wait_for(reason) }
    }

    fn node(self) -> Option<&'a NodeRecord> {
        self.state.node(self.host)
    }
}
