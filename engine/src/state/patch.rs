//! The state of a rolling update (`belay patch`), and how requests and decisions change it.
//!
//! Hosts take turns. Each is drained, updated, rebooted and checked, and its VMs then migrate back (`PatchStep`).
//! `plan/patch` decides when to advance. The run is part of the replicated state, so it survives the reboot of any
//! host, including the one on which it was started. Once it has paused, only an administrator can resume it.

use super::State;
use super::checks::Checks;
use super::context::Context;
use super::journal::{event, node_event};
use super::membership::Membership;
use super::requests::Requests;
use super::services::Services;
use crate::overview::Overview;
use belay_proto::check::Found;
use belay_proto::history::{EventId, EventName};
use belay_proto::patch::{PatchChoice, PatchOptions, PatchOrder, PatchStep, PatchTask};
use belay_proto::text::{clean, several};
use belay_proto::{BootId, Code, NodeId, NodeMode, ReplayRule, RequestId, ServiceName, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum length of a failure message, in characters.
const FAILURE_MAX: usize = 400;
/// The reason recorded for the maintenance mode that a run sets.
///
/// A run ends maintenance only if it has this reason, so it leaves an administrator's alone, but does end one left by
/// an aborted run.
pub(crate) const MODE_REASON: &str = "belay patch";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct PatchRun {
    pub(crate) by: String,
    pub(crate) began: Timestamp,
    pub(crate) options: PatchOptions,
    /// The hosts that remain to be updated. The first is the current one.
    #[serde(rename = "left")]
    pub(crate) remaining: Vec<NodeId>,
    pub(crate) done: Vec<NodeId>,
    pub(crate) skipped: Vec<NodeId>,
    pub(crate) has_ended: bool,
    pub(crate) step: PatchStep,
    pub(crate) since: Timestamp,
    /// The boot id of each member when the current step began.
    pub(crate) boots: BTreeMap<NodeId, BootId>,
    pub(crate) order: Option<PatchOrder>,
    /// The hosts that have not yet reported on the current `order`.
    pub(crate) awaited: BTreeSet<NodeId>,
    /// The latest failure in this step, with the order that failed.
    pub(crate) failure: Option<(PatchOrder, String)>,
    /// Each host's check findings from before its drain, as a baseline for detecting new ones. A later run inherits
    /// them, in case this one leaves the host in maintenance.
    #[serde(rename = "known")]
    pub(crate) baseline_findings: BTreeMap<NodeId, Vec<Found>>,
    /// Whether the current host's update has begun, in this run or in an aborted one.
    pub(crate) is_touched: bool,
    /// The start of the period in which the host's VMs must run without problems.
    #[serde(rename = "refilled")]
    pub(crate) watch_since: Timestamp,
    pub(crate) paused: Option<String>,
    /// Set while the host cleans up, before it is skipped or the run is aborted.
    pub(crate) choice: Option<PatchChoice>,
    /// The services that the run has shut down in this turn because they could not migrate.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) restarted: BTreeSet<ServiceName>,
    /// Whether it is certain that no update is in progress on the host, and that none has failed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_intact: bool,
    /// The run has skipped the update or the reboot in order to return the host to service, so its turn must start
    /// over.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_cut_short: bool,
    /// The host was made active before the end of its turn, because a service had no other host.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_given_back: bool,
}

/// A decision of `plan/patch` about the run.
#[derive(Debug)]
pub(crate) enum PatchChange {
    Begin(PatchStep),
    Order(PatchTask, BTreeSet<NodeId>),
    /// Withdraw the current order, because its results would be stale.
    Withdraw,
    Pause(String),
    /// Skip the host's update or reboot, and go on to clean up.
    CutShort,
    /// Make the host active again, because these services have no other host.
    GiveBack(String),
    /// The turn of the host is over.
    EndTurn,
}

/// The parts of the state that a rolling update changes. The run itself is in the context.
pub(super) struct RollingUpdate<'a> {
    context: &'a mut Context,
    membership: &'a mut Membership,
    services: &'a mut Services,
    requests: &'a mut Requests,
    checks: &'a mut Checks,
}

impl State {
    pub(super) fn rolling_update(&mut self) -> RollingUpdate<'_> {
        let Self { context, membership, services, requests, checks, .. } = self;
        RollingUpdate { context, membership, services, requests, checks }
    }
}

impl RollingUpdate<'_> {
    pub(super) fn begin(&mut self, id: &RequestId, by: &str, options: &PatchOptions) {
        let left = self.overview().hosts_to_patch(options);
        if let Some(run) = self.context.patch_run() {
            return self.answer(
                id,
                Code::Invalid,
                format!("the run of {} has not ended; see it with: belay patch --follow", run.by),
            );
        } else if left.is_empty() || left.iter().any(|host| self.context.host(*host).is_none()) {
            return self.answer(id, Code::NoNode, "not all of these hosts are in the configuration");
        }
        let blockers: Vec<String> =
            left.iter().flat_map(|host| self.overview().patch_blockers(*host, options.restart_vms)).collect();
        if !blockers.is_empty() {
            return self.answer(id, Code::Depend, several(&blockers));
        }
        let text = format!("{by} patches {}", self.context.node_names(&left));
        self.context.note(event(EventName::PatchRequested, text), None);
        self.checks.begin(self.context);
        let known = self.context.patch.take().map(|last| last.baseline_findings).unwrap_or_default();
        self.context.patch = Some(PatchRun {
            by: by.to_owned(),
            began: self.context.time,
            options: PatchOptions { hosts: left.clone(), ..*options },
            remaining: left,
            done: Vec::new(),
            skipped: Vec::new(),
            has_ended: false,
            step: PatchStep::Wait,
            since: self.context.time,
            boots: BTreeMap::new(),
            order: None,
            awaited: BTreeSet::new(),
            failure: None,
            baseline_findings: known,
            is_touched: false,
            watch_since: self.context.time,
            paused: None,
            choice: None,
            restarted: BTreeSet::new(),
            is_intact: false,
            is_cut_short: false,
            is_given_back: false,
        });
        self.change(PatchChange::Begin(PatchStep::Wait));
        self.answer(id, Code::Success, "");
    }

    pub(super) fn steer(&mut self, id: &RequestId, by: &str, choice: PatchChoice, meant: Option<NodeId>) {
        if let Some(host) =
            meant.filter(|host| self.context.patch_run().is_some_and(|run| run.remaining.first() != Some(host)))
        {
            return self.answer(id, Code::Invalid, format!("the turn of {} is over", self.context.node_name(host)));
        }
        let Some((mut run, host)) = self.take_run() else {
            return self.answer(id, Code::Invalid, "no run is under way; begin one with: belay patch");
        };
        if choice != PatchChoice::Resume || run.paused.is_some() {
            let text = match choice {
                PatchChoice::Resume => format!("{by} resumed belay patch"),
                PatchChoice::Skip => format!("{by} told belay patch to skip {}", self.context.node_name(host)),
                PatchChoice::Abort => format!("{by} aborted belay patch"),
            };
            self.context.note(event(EventName::PatchRequested, text), None);
            run.paused = None;
            if choice == PatchChoice::Resume {
                // The run may have been paused for hours, so the results of the `ready` hooks are stale. Go back to the
                // drain step, so that they run again before the update.
                let starts_over = matches!(run.step, PatchStep::Before | PatchStep::Update)
                    || std::mem::take(&mut run.is_cut_short) && run.choice.is_none();
                let step = if starts_over { PatchStep::Empty } else { run.step };
                run.watch_since = self.context.time;
                self.begin_step(&mut run, host, step);
            } else if run.choice.replace(choice).is_none()
                && run.is_touched
                && (PatchStep::Empty..=PatchStep::After).contains(&run.step)
            {
                // The update has begun, so run the `after` hooks to clean up first. A second skip or abort ends the
                // turn without waiting for them.
                self.begin_step(&mut run, host, PatchStep::After);
            } else {
                self.end_turn(&mut run, host);
            }
        }
        self.context.patch = Some(run);
        self.answer(id, Code::Success, "");
    }

    /// A host reports the result of an order. A late or duplicate report has no effect.
    pub(super) fn note_result(&mut self, id: &RequestId, from: NodeId, order: PatchOrder, failure: Option<&str>) {
        let name = self.context.node_name(from);
        if let Some(run) = self.context.patch.as_mut().filter(|run| run.order == Some(order))
            && run.awaited.remove(&from)
            && let Some(failure) = failure
        {
            let failure: String = clean(failure).chars().take(FAILURE_MAX).collect();
            run.failure = Some((order, format!("{name}: {failure}")));
        }
        self.answer(id, Code::Success, "");
    }

    /// Restarts the current step's timer after all daemons have been down. No host could report or monitor anything in
    /// that time, and only a wall clock says how long it was.
    pub(super) fn restart_step_timer(&mut self) {
        if let Some(run) = self.context.patch.as_mut().filter(|run| !run.has_ended && run.paused.is_none()) {
            run.since = self.context.time;
        }
    }

    fn overview(&self) -> Overview<'_> {
        Overview { context: self.context, membership: self.membership, services: self.services }
    }

    fn answer(&mut self, id: &RequestId, code: Code, reason: impl Into<String>) {
        self.requests.answer(self.context, id, code, reason, None);
    }

    fn take_run(&mut self) -> Option<(PatchRun, NodeId)> {
        let host = *self.context.patch_run()?.remaining.first()?;
        Some((self.context.patch.take()?, host))
    }

    pub(super) fn change(&mut self, change: PatchChange) {
        let Some((mut run, host)) = self.take_run() else { return };
        match change {
            PatchChange::Begin(step) => self.begin_step(&mut run, host, step),
            PatchChange::Order(task, hosts) => {
                run.is_intact &= task != PatchTask::Update;
                (run.order, run.awaited) = (Some(self.order(task)), hosts);
            }
            PatchChange::CutShort => {
                (run.is_cut_short, run.is_intact) = (true, true);
                self.begin_step(&mut run, host, PatchStep::After);
            }
            PatchChange::GiveBack(services) => self.give_back(&mut run, host, &services),
            PatchChange::Withdraw => run.order = None,
            PatchChange::Pause(why) => {
                let text = format!("belay patch has paused at {}: {why}", self.context.node_name(host));
                self.context.note(node_event(EventName::PatchPaused, host, text), None);
                run.paused = Some(why);
            }
            PatchChange::EndTurn => self.end_turn(&mut run, host),
        }
        self.context.patch = Some(run);
    }

    fn give_back(&mut self, run: &mut PatchRun, host: NodeId, services: &str) {
        let text = format!(
            "belay patch gives {} back, because no other host can run {services}",
            self.context.node_name(host)
        );
        let cause = self.context.note(node_event(EventName::PatchStep, host, text), None);
        self.set_mode(host, NodeMode::Active, cause);
        run.is_given_back = true;
        if std::mem::take(&mut run.is_cut_short) || run.step == PatchStep::Empty {
            self.begin_step(run, host, PatchStep::Wait);
        }
    }

    fn order(&self, task: PatchTask) -> PatchOrder {
        PatchOrder { number: self.context.index, time: self.context.time, task }
    }

    fn begin_step(&mut self, run: &mut PatchRun, host: NodeId, step: PatchStep) {
        let mut boots = self.membership.boots();
        if step == PatchStep::Reboot {
            // Keep the host's boot id from before the reboot. When this step resumes after a pause, the host may be
            // absent or already back with a new one.
            boots.extend(run.boots.remove_entry(&host));
        }
        let mut order = None;
        match (run.step, step, self.membership.get(host)) {
            (PatchStep::Wait, PatchStep::Empty, Some(node)) => {
                run.is_touched = node.mode.reason == MODE_REASON;
                run.is_intact = !run.is_touched && self.context.has(ReplayRule::PatchGivesItsHostBack);
                // Do not take a new baseline from a host that was returned to service or left by an aborted run. It may
                // have findings caused by its update, which must still count as new.
                if !std::mem::take(&mut run.is_given_back) && !run.is_touched {
                    run.baseline_findings.insert(host, node.check.found.clone());
                }
            }
            (_, PatchStep::Before, _) => run.is_touched = true,
            (PatchStep::Confirm, PatchStep::Reboot, _) => {
                (order, run.awaited) = (Some(self.order(PatchTask::Reboot)), [host].into())
            }
            (_, PatchStep::Return, _) => {
                run.baseline_findings.remove(&host);
                run.watch_since = self.context.time;
            }
            _ => {}
        }
        (run.step, run.since, run.boots, run.order, run.failure) = (step, self.context.time, boots, order, None);
        let text = format!("patching {}: {}", self.context.node_name(host), step.describe());
        let cause = self.context.note(node_event(EventName::PatchStep, host, text), None);
        match step {
            PatchStep::Wait => {}
            // Require a new pass of each health check. A VM may have crashed since its last one, for example before the
            // run was paused.
            PatchStep::Watch => self.services.await_passes(&run.restarted, true),
            PatchStep::Return => self.set_mode(host, NodeMode::Active, cause),
            _ if run.choice.is_some() || run.is_given_back => {}
            _ => self.set_mode(host, NodeMode::Maintenance, cause),
        }
        if step == PatchStep::Check {
            self.checks.begin(self.context);
        }
    }

    /// Sets a host's mode, unless an administrator has set one. Its failed migrations are retried either way.
    fn set_mode(&mut self, host: NodeId, mode: NodeMode, cause: EventId) {
        let Some(node) = self.membership.get(host) else { return };
        let mode = if node.mode.current == NodeMode::Active || node.mode.reason == MODE_REASON {
            mode
        } else {
            node.mode.current
        };
        if mode != node.mode.current {
            if let Some(former) = self.membership.take_drain_request(host) {
                self.answer(&former, Code::Again, "superseded by belay patch");
            }
            let text = format!("{} is {} by belay patch", self.context.node_name(host), mode.verb());
            let cause = self.context.note(node_event(EventName::ModeChanged, host, text), Some(cause));
            let reason = if mode == NodeMode::Active { "" } else { MODE_REASON };
            self.membership.set_mode(self.context, host, mode, reason, None, cause);
        }
        self.services.mode_changed(host, mode);
    }

    fn end_turn(&mut self, run: &mut PatchRun, host: NodeId) {
        let (name, aborts) = (self.context.node_name(host), run.choice.take() == Some(PatchChoice::Abort));
        let text = match run.step {
            step if step == PatchStep::Wait || !run.is_touched => format!("{name} is not patched"),
            PatchStep::Return | PatchStep::Watch => format!("{name} is patched"),
            _ if run.is_given_back => format!("{name} is updated, but has not passed all checks; run: belay doctor"),
            _ => format!(
                "{name} may be patched in part, and keeps its mode; after a look at it: belay maintenance {name} --off"
            ),
        };
        let cause = self.context.note(node_event(EventName::PatchStep, host, text), None);
        if run.step == PatchStep::Empty && !run.is_touched {
            self.set_mode(host, NodeMode::Active, cause);
        }
        self.services.await_passes(&std::mem::take(&mut run.restarted), false);
        (run.is_intact, run.is_cut_short, run.is_given_back) = (false, false, false);
        if run.step >= PatchStep::Return {
            run.done.push(run.remaining.remove(0));
        } else if !aborts {
            run.skipped.push(run.remaining.remove(0));
        }
        match run.remaining.first() {
            Some(&next) if !aborts => self.begin_step(run, next, PatchStep::Wait),
            _ => {
                (run.has_ended, run.since, run.order) = (true, self.context.time, None);
                let text =
                    format!("belay patch has ended; patched hosts: {} of {}", run.done.len(), run.options.hosts.len());
                self.context.note(event(EventName::PatchEnded, text), None);
            }
        }
    }
}

belay_proto::since! {
    struct PatchRun {
        V0_3: by, began, options, remaining, done, skipped, has_ended, step, since, boots, order, awaited, failure, baseline_findings, paused,
            choice, is_touched, watch_since;
        V0_4: restarted, is_intact, is_cut_short, is_given_back;
    }
}
