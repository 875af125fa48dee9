//! Relocate (stop, then start elsewhere) and migrate (live): requests that move a service to another member.

use super::Progress;
use crate::abilities::Abilities;
use crate::life::{AfterStop, Event, Phase, StartWhen};
use crate::overview::{Place, Slots};
use crate::placement::Obstacle;
use crate::state::journal::Cause;
use crate::state::requests::Refusal;
use crate::state::services::managed::ManagedService;
use crate::state::services::record::{Moves, PlacementAttempts, ServiceRecord};
use belay_proto::{Code, NodeId, ReplayRule};

impl ManagedService<'_> {
    pub(super) fn relocate(&mut self, target: Option<NodeId>) -> Result<Progress, Refusal> {
        match self.record.phase {
            Phase::Started { owner } => {
                let attempts = self.search_elsewhere(target, Some(owner))?;
                self.refuse_without_place(&attempts, owner)?;
                self.note_move();
                self.begin_stop(AfterStop::Start { prefer: attempts.prefer, avoid: attempts.avoid });
                Ok(Progress::UnderWay)
            }
            Phase::Stopped { .. } => {
                self.record.attempts = self.search_elsewhere(target, self.record.last_owner)?;
                self.transition(&Event::Relocated, Cause::Before);
                Ok(Progress::UnderWay)
            }
            _ => Err(self.refuse_in_phase(Code::Aborted)),
        }
    }

    fn search_elsewhere(&self, target: Option<NodeId>, from: Option<NodeId>) -> Result<PlacementAttempts, Refusal> {
        self.context.refuse_while_locked()?;
        if let Some(target) = target {
            self.overview().refuse_target(self.name, target)?;
        }
        Ok(PlacementAttempts {
            prefer: target,
            avoid: from.filter(|from| target != Some(*from)),
            ..PlacementAttempts::default()
        })
    }

    /// Checks that another host can take the service before stopping it, by running placement on a copy of its record.
    fn refuse_without_place(&self, attempts: &PlacementAttempts, owner: NodeId) -> Result<(), Refusal> {
        let left = |reason: String| format!("{reason}; it was left on {}", self.host_name(owner));
        if let Some(prefer) = attempts.prefer {
            self.refuse_without_room(prefer).map_err(|(code, reason)| (code, left(reason)))?;
        }
        let tried = attempts.avoid.into_iter().collect();
        let trial = ServiceRecord { attempts: PlacementAttempts { tried, ..attempts.clone() }, ..self.record.clone() };
        let overview = self.overview();
        let Some(input) = overview.placement_input() else { return Ok(()) };
        match overview.place(self.name, &trial, &input).0 {
            Place::On(place) if attempts.prefer.is_some_and(|prefer| prefer != place) => {
                let prefer = attempts.prefer.map(|prefer| self.host_name(prefer)).unwrap_or_default();
                Err((Code::Depend, left(format!("{prefer} cannot take it now"))))
            }
            Place::On(_) => Ok(()),
            Place::Wait(wait) => Err(wait.refusal(self.context)),
            Place::Exhausted => Err((Code::RunningOnOriginal, left(overview.why_nowhere(self.name, &trial)))),
        }
    }

    /// The checks are in the same order as in the Red Hat Cluster Suite, because the first to fail sets the exit code.
    pub(super) fn migrate(&mut self, to: NodeId) -> Result<Progress, Refusal> {
        let target_name = self.host_name(to);
        if !Abilities::of(self.name).migrates {
            let kind = self.name.kind();
            let reason = format!("a {kind} cannot move while it runs: relocate it, which stops it first");
            return Err((Code::Invalid, reason));
        }
        if self.context.host(to).is_none() {
            return Err((Code::Invalid, format!("{target_name} is not in the configuration")));
        }
        self.context.refuse_while_going_down()?;
        self.overview().refuse_migration_to(self.name, to)?;
        match self.record.phase {
            Phase::Started { owner } if owner == to => Ok(Progress::Done),
            Phase::Started { owner } if !self.membership.is_present(owner) => {
                let reason = format!("{} is lost: it is started elsewhere once that is fenced", self.host_name(owner));
                Err((Code::Fencing, self.advice_for_stopped_daemon(owner).unwrap_or(reason)))
            }
            Phase::Started { owner }
                if !self.membership.can_probe(owner) && self.context.has(ReplayRule::SilenceHasAnEnd) =>
            {
                Err((Code::Depend, format!("the hypervisor of {} does not answer", self.host_name(owner))))
            }
            Phase::Started { .. } if self.record.hung_qemu().is_some() => {
                Err((Code::Depend, "its QEMU does not answer: relocate it, which kills that process".into()))
            }
            Phase::Started { owner } => {
                self.refuse_unfit(to)?;
                if let Ok(problem) = self.overview().leaves_for(self.name, to) {
                    let advice = format!(
                        "it would leave again at once; to use {target_name} anyway: belay node trust {target_name}"
                    );
                    return Err((Code::Failure, format!("{}, so {advice}", problem.text)));
                }
                self.ask_move(owner, to);
                Ok(Progress::UnderWay)
            }
            Phase::Locating { .. } => Err((Code::Again, "the members are being asked where it is".into())),
            Phase::Starting { .. } | Phase::Stopping { .. } | Phase::Migrating { .. } => {
                Err((Code::Again, format!("it is {}", self.record.phase.shown())))
            }
            Phase::Stopped { wanted: StartWhen::Now | StartWhen::Queued } => {
                Err((Code::Again, "it is about to be started".into()))
            }
            Phase::Stopped { .. } | Phase::Disabled | Phase::Failed { .. } | Phase::EndedFrozen { .. } => {
                Err((Code::Failure, format!("it does not run; to start it on {target_name}, enable it there")))
            }
        }
    }

    /// Refuses a target that lacks capacity, a required unit or the guest's CPU. If the target is not ready yet, the client is told to
    /// try again.
    fn refuse_unfit(&self, to: NodeId) -> Result<(), Refusal> {
        // Only the first obstacle is returned. These two do not refuse a request, and must not hide one that does.
        let mut record = self.record.clone();
        if self.context.has(ReplayRule::SuspectsHideNoObstacle) {
            record.suspects.clear();
            record.attempts.tried.clear();
        }
        match self.overview().obstacle_on(self.name, &record, to, record.phase.owner()) {
            Some((Obstacle::NotReady | Obstacle::CutOff | Obstacle::NfsPause, reason)) => Err((Code::Again, reason)),
            Some((Obstacle::Cpu, reason)) => {
                let mut text = format!("{reason}, which its guest may be using; relocate it, which restarts it there");
                if self.context.has(ReplayRule::OnlyHardwareOfCpusCounts) {
                    let set = belay_proto::text::command(&["belay", "vm", "set", self.name.name(), "compare_cpu=0"]);
                    text += &format!(". If the hosts differ only in their version of QEMU, allow it with: {set}");
                }
                Err((Code::Depend, text))
            }
            Some((what, reason)) if what.is_caused_by_other_services() || what == Obstacle::Unit => {
                Err((Code::Depend, reason))
            }
            _ => Ok(()),
        }
    }

    /// Begins the migration now, or queues it if either host has no free migration slot.
    fn ask_move(&mut self, from: NodeId, to: NodeId) {
        self.record.moves = Moves::default();
        if Slots::of_migrations(self.overview()).has_free_slot([from, to]) {
            self.begin_move(from, to, Cause::Before);
        } else {
            // `plan/moves.rs` records what it is waiting for, later in this same entry.
            self.record.moves.asked = Some(to);
        }
    }
}
