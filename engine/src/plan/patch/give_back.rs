//! Gives the host of a patch run back when a service has no other one, for example after the loss of another host. This plan also
//! works while the run has paused.
//!
//! ```text
//!   no program has run there ───────────────────────────────────► active; the turn starts over at --resume
//!   before the update, or before the reboot ──► after ──► checks ──► the same
//!   updated and rebooted ─────────────────────► after ──► checks ──► active; the turn goes on
//! ```
//!
//! It does not ask the `ready` programs, because storage that has lost a host is not ready for as long as that host is away.
//!
//! What must never happen here: a host becomes active while its update or its reboot is under way, or after its update has failed.

use super::{Open, SETTLES_WITHIN, Step, Turn, wait_for};
use crate::overview::Place;
use crate::plan::{Plan, starts};
use crate::state::State;
use crate::state::decision::{Cause, Draft};
use crate::state::patch::{MODE_REASON, PatchChange};
use crate::state::services::IndexKey;
use crate::state::services::record::ServiceRecord;
use crate::state::services::wait::Hindrance;
use belay_proto::check::FindingKind;
use belay_proto::patch::{PatchStep, PatchTask};
use belay_proto::text::several;
use belay_proto::{NodeMode, Rule, ServiceName, Timestamp};

pub(in crate::plan) const PLAN: Plan = Plan { run, due };

fn run(draft: &mut Draft<'_>) {
    while let Some(Err(Open::Needs(decision))) = holding(draft).map(Turn::give_back) {
        draft.decide(*decision, Cause::Root);
    }
}

fn due(state: &State) -> Option<Timestamp> {
    let run = holding(state)?.run;
    Some(run.since + SETTLES_WITHIN).filter(|at| run.step == PatchStep::Reboot && *at > state.time())
}

/// The services that only the host of the run could take, and why they do not have it yet.
pub(crate) fn waiting(state: &State) -> Option<(Vec<&ServiceName>, String)> {
    let turn = holding(state)?;
    let Err(Open::Waits(why)) = turn.give_back() else { return None };
    Some((turn.stranded(), why))
}

/// The turn, if the run itself keeps its host in maintenance.
fn holding(state: &State) -> Option<Turn<'_>> {
    let turn = Turn::even_if_paused(state)?;
    let node = turn.node()?;
    let holds = node.mode == NodeMode::Maintenance && node.mode_reason == MODE_REASON && turn.run.choice.is_none();
    (holds && state.protocol().has(Rule::PatchGivesItsHostBack)).then_some(turn)
}

impl<'a> Turn<'a> {
    fn give_back(self) -> Step {
        let run = self.run;
        let failure = || run.failure.as_ref().map(|(_, why)| why.clone());
        let is_answered = run.order.is_some() && run.awaited.is_empty();
        if run.step == PatchStep::Update && is_answered && run.failure.is_none() {
            // The update has ended during a pause. The status must say so, whether or not a service needs the host.
            return Err(
                PatchChange::Begin(if run.options.reboot { PatchStep::Confirm } else { PatchStep::After }).into()
            );
        }
        let names: Vec<String> = self.stranded().iter().map(ToString::to_string).collect();
        if names.is_empty() {
            return Ok(());
        }
        wait_for(self.away(self.host))?;
        let waits = |why: &str| Err(Open::Waits(why.to_owned()));
        let change = match run.step {
            PatchStep::Return | PatchStep::Watch => return Ok(()),
            PatchStep::Update if run.order.is_some() && !is_answered => return waits("its update has not ended"),
            step if step == PatchStep::Wait || step <= PatchStep::Update && run.is_touched && !run.is_intact => {
                return waits("its update has failed, or was interrupted");
            }
            PatchStep::Reboot if self.has_rebooted(self.host) => PatchChange::Begin(PatchStep::After),
            // The host may have read the order just now. If it is still online minutes later, it has not.
            PatchStep::Reboot if run.order.is_some() && run.failure.is_none() && !self.has_lasted(SETTLES_WITHIN) => {
                return waits("it is about to reboot");
            }
            PatchStep::After if run.order.is_none() => PatchChange::Order(PatchTask::After, [self.host].into()),
            PatchStep::After if !is_answered => return waits("it is cleaning up"),
            PatchStep::After => wait_for(failure()).map(|()| PatchChange::Begin(PatchStep::Check))?,
            PatchStep::Check => {
                // Other new findings, such as a broken link, may only be about the host that was lost.
                wait_for(self.unchecked().or_else(|| self.new_finding(FindingKind::prevents_start)))?;
                PatchChange::GiveBack(several(&names))
            }
            // The turn has to start over. Without a pause, the run could take and return its host for ever.
            _ if run.paused.is_none() => {
                PatchChange::Pause(format!("it was needed: no other host could run {}", several(&names)))
            }
            _ if run.is_touched => PatchChange::CutShort,
            _ => PatchChange::GiveBack(several(&names)),
        };
        Err(change.into())
    }

    /// The services that are down, and that only the host of the run could take.
    fn stranded(self) -> Vec<&'a ServiceName> {
        let overview = self.state.overview();
        let counts = |(name, record): &(&ServiceName, &ServiceRecord)| {
            // The administrator has accepted the outage of `--restart-vms` for one turn, but not for a pause of hours.
            let is_planned = self.run.restarted.contains(*name) && self.run.paused.is_none();
            let gets_a_host = matches!(record.hindrance(), Some(Hindrance::Turn(_) | Hindrance::TakesOver { .. }));
            // One that was down before the run had this host to choose from, and would keep it from ever being patched.
            !is_planned && !gets_a_host && record.down_since.is_none_or(|since| since >= self.run.began)
        };
        let mut waiting = overview.services.with(IndexKey::NeedsHost).filter(counts).peekable();
        let Some(input) = waiting.peek().and_then(|_| overview.placement_input()) else { return Vec::new() };
        let stranded = |(name, record): (&'a ServiceName, &'a ServiceRecord)| {
            let wanted = record.wanted(name, overview.context.policy(name)?);
            let (place, weighed) = starts::place(overview, name, record, &input);
            // Placement weighs no host while the service waits for something else, such as its dependency.
            let has_no_host = !matches!(place, Place::On(_)) && !weighed.is_empty();
            (has_no_host && input.obstacle_if_available(&wanted, self.host).is_none()).then_some(name)
        };
        waiting.filter_map(stranded).collect()
    }
}
