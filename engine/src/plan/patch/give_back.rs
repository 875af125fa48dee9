//! Takes the host of a rolling update out of maintenance early if a service has no other host to run on, for example
//! because another host has failed.
//!
//! This plan also runs while the update is paused. What it does depends on how far the host has got:
//!
//! ```text
//!   no hook has run yet ─────────────────────────────────────────► active; --resume starts this host over
//!   before the update or the reboot ──► after hooks ──► checks ──► active; --resume starts this host over
//!   updated and rebooted ─────────────► after hooks ──► checks ──► active; the run continues with this host
//! ```
//!
//! It does not consult the `ready` hooks. Replicated storage that has lost a host is not ready until that host returns,
//! so they would block in exactly the situation that this plan is for.
//!
//! A host must never become active while its update or reboot is in progress, or after its update has failed.

use super::{HostUpdate, Pending, SETTLES_WITHIN, StepResult, wait_for};
use crate::overview::Place;
use crate::plan::Draft;
use crate::plan::{Plan, starts};
use crate::reason::StartBlocker;
use crate::state::State;
use crate::state::decision::Cause;
use crate::state::patch::{MODE_REASON, PatchChange};
use crate::state::services::IndexKey;
use crate::state::services::record::ServiceRecord;
use belay_proto::check::FindingKind;
use belay_proto::patch::{PatchStep, PatchTask};
use belay_proto::text::several;
use belay_proto::{NodeMode, ReplayRule, ServiceName, Timestamp};

pub(in crate::plan) const PLAN: Plan = Plan { run, due };

fn run(draft: &mut Draft<'_>) {
    while let Some(Err(Pending::Needs(decision))) = holding(draft).map(HostUpdate::give_back) {
        draft.decide(*decision, Cause::Root);
    }
}

fn due(state: &State) -> Option<Timestamp> {
    let run = holding(state)?.run;
    Some(run.since + SETTLES_WITHIN).filter(|at| run.step == PatchStep::Reboot && *at > state.time())
}

/// The services that only the host being patched could run, and the reason why that host cannot be given back yet.
pub(crate) fn waiting(state: &State) -> Option<(Vec<&ServiceName>, String)> {
    let update = holding(state)?;
    let Err(Pending::Waits(why)) = update.give_back() else { return None };
    Some((update.stranded(), why))
}

/// The current update, if its host is in maintenance because of the run. Maintenance that an administrator set is left
/// alone.
fn holding(state: &State) -> Option<HostUpdate<'_>> {
    let update = HostUpdate::even_if_paused(state)?;
    let node = update.node()?;
    let holds =
        node.mode.current == NodeMode::Maintenance && node.mode.reason == MODE_REASON && update.run.choice.is_none();
    (holds && state.protocol().has(ReplayRule::PatchGivesItsHostBack)).then_some(update)
}

impl<'a> HostUpdate<'a> {
    /// The next step towards returning the host to service. `Ok` means that there is nothing to do.
    fn give_back(self) -> StepResult {
        let run = self.run;
        let failure = || run.failure.as_ref().map(|(_, why)| why.clone());
        let is_answered = run.order.is_some() && run.awaited.is_empty();
        if run.step == PatchStep::Update && is_answered && run.failure.is_none() {
            // The update finished while the run was paused. Advance the step so that the status shows this, whether or
            // not a service needs the host.
            return Err(
                PatchChange::Begin(if run.options.reboot { PatchStep::Confirm } else { PatchStep::After }).into()
            );
        }
        let names: Vec<String> = self.stranded().iter().map(ToString::to_string).collect();
        if names.is_empty() {
            return Ok(());
        }
        wait_for(self.offline_reason(self.host))?;
        let waits = |why: &str| Err(Pending::Waits(why.to_owned()));
        let change = match run.step {
            PatchStep::Return | PatchStep::Watch => return Ok(()),
            PatchStep::Update if run.order.is_some() && !is_answered => return waits("its update has not ended"),
            step if step == PatchStep::Wait || step <= PatchStep::Update && run.is_touched && !run.is_intact => {
                return waits("its update has failed, or was interrupted");
            }
            PatchStep::Reboot if self.has_rebooted(self.host) => PatchChange::Begin(PatchStep::After),
            // The host may have just received the reboot order, so it must not get VMs now. If it is still online after
            // `SETTLES_WITHIN`, it evidently did not act on the order.
            PatchStep::Reboot if run.order.is_some() && run.failure.is_none() && !self.has_lasted(SETTLES_WITHIN) => {
                return waits("it is about to reboot");
            }
            PatchStep::After if run.order.is_none() => PatchChange::Order(PatchTask::After, [self.host].into()),
            PatchStep::After if !is_answered => return waits("it is cleaning up"),
            PatchStep::After => wait_for(failure()).map(|()| PatchChange::Begin(PatchStep::Check))?,
            PatchStep::Check => {
                // Only findings that prevent a start matter here. Others, such as a broken link, may merely be a
                // consequence of the other host's failure.
                wait_for(self.checks_pending().or_else(|| self.new_finding(FindingKind::prevents_start)))?;
                PatchChange::GiveBack(several(&names))
            }
            // The host's update has to start over. Pause first, or the run could drain this host and give it back in an
            // endless loop.
            _ if run.paused.is_none() => {
                PatchChange::Pause(format!("it was needed: no other host could run {}", several(&names)))
            }
            _ if run.is_touched => PatchChange::CutShort,
            _ => PatchChange::GiveBack(several(&names)),
        };
        Err(change.into())
    }

    /// The services that are down and that only the host being patched could run.
    fn stranded(self) -> Vec<&'a ServiceName> {
        let overview = self.state.overview();
        let counts = |(name, record): &(&ServiceName, &ServiceRecord)| {
            // With `--restart-vms`, the administrator accepted an outage for the duration of one host's update, but not
            // for a pause that may last hours.
            let is_planned = self.run.restarted.contains(*name) && self.run.paused.is_none();
            let gets_a_host = matches!(record.blocker(), Some(StartBlocker::Turn(_) | StartBlocker::TakesOver { .. }));
            // Ignore a service that was already down before the run began. It could have used this host then, and
            // counting it would keep the host from ever being patched.
            !is_planned && !gets_a_host && record.down_since.is_none_or(|since| since >= self.run.began)
        };
        let mut waiting = overview.services.with(IndexKey::NeedsHost).filter(counts).peekable();
        let Some(input) = waiting.peek().and_then(|_| overview.placement_input()) else { return Vec::new() };
        let stranded = |(name, record): (&'a ServiceName, &'a ServiceRecord)| {
            let wanted = record.placement_request(name, overview.context.policy(name)?);
            let (place, candidates) = starts::place(overview, name, record, &input);
            // `candidates` is empty if the service waits for something other than a host, such as its dependency. Giving
            // the host back would not help then.
            let has_no_host = !matches!(place, Place::On(_)) && !candidates.is_empty();
            (has_no_host && input.obstacle_if_available(&wanted, self.host).is_none()).then_some(name)
        };
        waiting.filter_map(stranded).collect()
    }
}
