//! The life cycle of a service, as a finite state machine.
//!
//! [`next`] is the whole transition function. It maps a phase and an event to the next phase and a text for the
//! history, and it neither reads nor changes the cluster state. Each host derives its work from the phase
//! ([`Phase::task`]). In the comments here, "it" is the service, and its owner is the host to which it is assigned.
//!
//! Two properties keep a service from running twice. A service is started elsewhere only on evidence: a report that it
//! does not run on its former host, or proof that this host is down. If its location is uncertain, it stays in
//! `Locating`, `Migrating` or `Failed`. And each new decision gets a new epoch, so a late report about an earlier
//! decision is ignored.
//!
//! `docs/developers/life-of-a-service.md` lists every event in every phase. `make pages` generates it from this
//! function.

mod phase;
pub(crate) mod recovery;
#[cfg(test)]
mod table;

use crate::mutant::{self, Mutant};
use crate::reason::{EventDetail, EventText};
use belay_config::model::Policy;
use belay_proto::NodeId;
use belay_proto::disk_lock::HeldLock;
use belay_proto::entry::GoneReason;
use belay_proto::history::EventName;
pub(crate) use phase::Task;
pub use phase::{AfterStop, Failure, MigrationStage, Phase, StartWhen};
use recovery::RecoveryAction;

/// An input of the state machine. Each event carries the facts on which the transition depends, so that `next` does not
/// have to read the state.
#[derive(Clone, Debug)]
pub(crate) enum Event<'a> {
    /// An administrator enables it.
    Enabled,
    /// An administrator relocates it while it is stopped.
    Relocated,
    /// An administrator stops or disables it while it is not running.
    Rests { disabled: bool },
    /// The membership changed.
    ViewChanged,
    /// The cluster is armed again.
    Armed,
    /// The host whose reboot it was waiting for is back, or the wait has timed out.
    WaitOver,
    /// Placement chose a host.
    Placed { on: NodeId },
    /// Placement chose a host, but the service has to wait for a start slot there.
    Queued,
    /// It leaves the queue of its host, and needs to be placed again.
    Unqueued,
    /// Its host is told to stop it.
    ToStop { then: AfterStop },
    /// Its host is told to migrate it.
    ToMigrate { to: NodeId },
    /// Its owner started it.
    Started,
    /// Its owner could not start it.
    StartFailed { reason: &'a str },
    /// Its owner found one of its disks locked, and it does not run there.
    DiskLocked(&'a HeldLock),
    /// Its start failed, and its owner could not roll back the resources that it had already started.
    UndoFailed { reason: &'a str },
    /// Its owner stopped it.
    Stopped,
    /// Its owner was told to stop it but did not find it, so it may be running on another host.
    NothingToStop,
    /// Its guest was never asked to stop, because its owner could not reach libvirt.
    StopNotDelivered { reason: &'a str },
    /// Its owner could not stop it.
    StopFailed { reason: &'a str, is_repeated: bool },
    /// Like `StopFailed`, for a resource group. Belay may be able to recover it without an administrator.
    ResourcesLeft { reason: &'a str },
    /// It crashed. `in_place` says whether its owner may restart it immediately, without placement.
    Died { decision: RecoveryAction, policy: &'a Policy, in_place: bool },
    /// Its guest powered itself off, and its policy accepts that.
    PoweredOff,
    /// An administrator saved the VM's memory through libvirt, which stops the VM.
    Saved,
    /// It exited or crashed while it was frozen.
    EndedFrozen { how: GoneReason },
    /// It is not on its owner any more, and may run on another host.
    Left { how: GoneReason },
    /// All hosts that might have it answered that they do not.
    FoundNowhere,
    /// It runs on its owner after all.
    RunsOnOwner,
    /// An unfinished migration left its guest paused on the owner. It has run nowhere else, so it can be resumed.
    GoesOn,
    /// It runs on another host, and Belay manages it there, even if its failover domain does not allow that host.
    Adopted { on: NodeId, allowed: bool },
    /// It runs on another host, and must be stopped there.
    FoundElsewhere { on: NodeId },
    /// The migration call returned, or the host that made the call is gone. This does not yet say where the VM runs.
    MigrationEnded,
    /// The source or the target of its migration reported whether the VM runs there.
    EndAnswered { end: NodeId, running: bool },
    /// Both ends of its migration answered.
    Migrated { at_source: bool, at_target: bool },
    /// Its host is proven to be down. `proof` is a phrase that completes "ran on node1, which …".
    HostDown { host: NodeId, proof: &'a str, disarmed: bool },
}

/// The result of a transition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Transition {
    /// The new phase.
    pub(crate) phase: Phase,
    /// Whether this is a new decision. If so, the service gets a new epoch, and late reports about the previous
    /// decision are ignored.
    pub(crate) new_epoch: bool,
    /// The event to record in the history. `None` if the caller records one itself, or none is needed.
    pub(crate) reason: Option<(EventName, EventText)>,
}

impl Transition {
    fn new_epoch(phase: Phase, name: EventName, reason: impl Into<EventText>) -> Self {
        Self { phase, new_epoch: true, reason: Some((name, reason.into())) }
    }

    fn enters(phase: Phase, name: EventName, reason: impl Into<EventText>) -> Self {
        Self { phase, new_epoch: false, reason: Some((name, reason.into())) }
    }

    fn quietly(phase: Phase) -> Self {
        Self { phase, new_epoch: false, reason: None }
    }
}

/// The transition for `event` in `phase`. `None` if the event has no effect in this phase.
#[must_use]
pub(crate) fn next(phase: &Phase, event: &Event<'_>, name: &dyn Fn(NodeId) -> String) -> Option<Transition> {
    use Phase::{Disabled, EndedFrozen, Failed, Locating, Migrating, Started, Starting, Stopped, Stopping};
    let waiting = Phase::WAITING;
    Some(match (phase, event) {
        // The service is not running anywhere.
        (Stopped { .. } | Disabled, Event::Enabled) => Transition::new_epoch(waiting, EventName::Enabled, "enabled"),
        (Stopped { .. }, Event::Relocated) => {
            Transition::new_epoch(waiting, EventName::Relocates, "to be started on another member")
        }
        (Stopped { .. } | Failed { .. }, Event::Rests { disabled: true }) => {
            Transition::new_epoch(Disabled, EventName::Disabled, "disabled")
        }
        (Stopped { .. }, Event::Rests { disabled: false }) => {
            Transition::new_epoch(Stopped { wanted: StartWhen::AtNextView }, EventName::Stopped, "stopped")
        }
        (Stopped { wanted: StartWhen::AtNextView }, Event::ViewChanged)
        | (Stopped { wanted: StartWhen::WhenArmed }, Event::Armed)
        | (Stopped { wanted: StartWhen::OnReturn { .. } }, Event::WaitOver) => Transition::quietly(waiting),
        (Stopped { wanted: StartWhen::Now }, Event::Queued) => {
            Transition::quietly(Stopped { wanted: StartWhen::Queued })
        }
        (Stopped { wanted: StartWhen::Queued }, Event::Unqueued) => Transition::quietly(waiting),
        (Stopped { wanted: StartWhen::Now | StartWhen::Queued }, Event::Placed { on }) => {
            Transition::new_epoch(Starting { owner: *on }, EventName::Starting, format!("starting on {}", name(*on)))
        }

        // Results of a start.
        (Starting { owner }, Event::Started) => {
            Transition::enters(Started { owner: *owner }, EventName::Started, format!("started on {}", name(*owner)))
        }
        (Starting { owner }, Event::StartFailed { reason }) => Transition::enters(
            waiting,
            EventName::StartFailed,
            format!("could not be started on {}: {reason}", name(*owner)),
        ),
        (Starting { .. }, Event::DiskLocked(held)) => {
            Transition::enters(waiting, EventName::DiskLocked, EventDetail::DiskLocked((*held).clone()))
        }
        (Starting { owner }, Event::UndoFailed { reason }) => {
            let text = format!("could not be started on {}, and is partly left there: {reason}", name(*owner));
            let why = Failure::NotStopped { then: AfterStop::Start { prefer: None, avoid: Some(*owner) } };
            Transition::enters(Failed { at: *owner, why }, EventName::UndoFailed, text)
        }

        // Stopping. This is also allowed for a migration whose VM is still on the source, so that a leaving host need
        // not wait until a lost target is proven down.
        (
            Started { owner }
            | Starting { owner }
            | Failed { at: owner, .. }
            | Migrating { from: owner, stage: MigrationStage::Probing { source: Some(true), target: None }, .. },
            Event::ToStop { then },
        ) => Transition::new_epoch(
            Stopping { owner: *owner, then: *then },
            EventName::Stopping,
            format!("stopping on {}", name(*owner)),
        ),
        (Stopping { owner, .. }, Event::StopNotDelivered { reason }) => {
            let detail = EventDetail::StopWithdrawn { host: name(*owner), error: (*reason).to_owned() };
            Transition::new_epoch(Started { owner: *owner }, EventName::StopWithdrawn, detail)
        }
        (Stopping { then, .. }, Event::Stopped)
        | (Stopping { then: then @ AfterStop::Start { .. }, .. }, Event::NothingToStop)
        | (Locating { then: Some(then), .. }, Event::FoundNowhere) => after_stop(phase, *then),
        (Failed { why: Failure::NotStopped { then: then @ AfterStop::Start { .. } }, .. }, Event::NothingToStop) => {
            after_stop(phase, *then)
        }
        (Stopping { owner, then } | Failed { at: owner, why: Failure::NotStopped { then } }, Event::NothingToStop) => {
            Transition::quietly(Locating { owner: *owner, left: GoneReason::Missing, then: Some(*then) })
        }
        (
            Stopping { owner, then: AfterStop::Disable { even_if_failed: true } },
            Event::StopFailed { reason, .. } | Event::ResourcesLeft { reason },
        ) => {
            let text = format!("disabled, but a copy may be left on {}: {reason}", name(*owner));
            Transition::enters(Disabled, EventName::StopFailed, text)
        }
        (Stopping { owner, then }, Event::StopFailed { reason, .. } | Event::ResourcesLeft { reason }) => {
            let advice = if let Event::StopFailed { is_repeated: false, .. } = event {
                "; check it there, then disable it"
            } else {
                ""
            };
            let text = format!("could not be stopped on {}{advice}: {reason}", name(*owner));
            Transition::enters(
                Failed { at: *owner, why: Failure::NotStopped { then: *then } },
                EventName::StopFailed,
                text,
            )
        }

        // The service has exited or crashed on its owner.
        (
            Started { owner }
            | EndedFrozen { owner, .. }
            | Locating { owner, left: GoneReason::Missing | GoneReason::Interrupted | GoneReason::Halted, then: None },
            Event::Died { decision, policy, in_place },
        ) => {
            let phase = match decision {
                RecoveryAction::Restart(_) if *in_place => Starting { owner: *owner },
                RecoveryAction::Restart(_) | RecoveryAction::RelocateExceeded | RecoveryAction::Relocate => waiting,
                RecoveryAction::DisableExceeded | RecoveryAction::Disable => Disabled,
            };
            Transition::new_epoch(phase, EventName::RecoveryDecided, decision.describe(policy, &name(*owner)))
        }
        (
            Started { .. } | EndedFrozen { .. } | Locating { left: GoneReason::Missing, then: None, .. },
            Event::PoweredOff | Event::Saved,
        ) => {
            let why = if let Event::Saved = event { "it was saved" } else { "guest_shutdown=\"stop\" says" };
            Transition::new_epoch(
                Disabled,
                EventName::Disabled,
                format!("disabled, as {why}: it stays so until it is enabled"),
            )
        }
        (
            Started { owner }
            | Locating { owner, left: GoneReason::Missing | GoneReason::Interrupted | GoneReason::Halted, then: None },
            Event::EndedFrozen { how },
        ) => Transition::quietly(EndedFrozen { owner: *owner, how: *how }),
        (
            Locating { owner, left: GoneReason::Halted, then: None } | EndedFrozen { owner, how: GoneReason::Halted },
            Event::GoesOn,
        ) => {
            let text = format!("ran nowhere else; its guest goes on on {}", name(*owner));
            Transition::new_epoch(Starting { owner: *owner }, EventName::Starting, text)
        }

        // The service may be running on a host other than its owner.
        (Started { owner } | Migrating { from: owner, .. }, Event::Left { how })
        | (
            Locating { owner, left: GoneReason::Missing, then: None },
            Event::Left { how: how @ GoneReason::Migrated },
        ) => Transition::quietly(Locating { owner: *owner, left: *how, then: None }),
        (Locating { owner, left, then: None }, Event::FoundNowhere) if left.may_run_elsewhere() => Transition::enters(
            Failed { at: *owner, why: Failure::MovedAway },
            EventName::MovedAway,
            moved_away(&name(*owner)),
        ),
        (Locating { owner, then: None, .. } | EndedFrozen { owner, .. }, Event::RunsOnOwner) => {
            Transition::quietly(Started { owner: *owner })
        }
        (phase, Event::Adopted { on, allowed }) => {
            let mut text = adopted(phase, *on, name)?;
            if !allowed {
                text.push_str(
                    ", though its failover domain does not allow it: migrate it to a member that may have it",
                );
            }
            Transition::new_epoch(Started { owner: *on }, EventName::Adopted, text)
        }
        (Stopped { .. } | Starting { .. } | Started { .. } | Locating { .. }, Event::FoundElsewhere { on }) => {
            let then = match phase {
                Stopped { wanted: StartWhen::AtNextView } => AfterStop::Stop,
                Locating { then: Some(then), .. } => *then,
                _ => AfterStop::Start { prefer: None, avoid: None },
            };
            let text = format!("was found running on {}, and is stopped there", name(*on));
            Transition::new_epoch(Stopping { owner: *on, then }, EventName::Stopping, text)
        }

        // Migration. The result of the migration call is not trusted: both hosts are asked where the VM runs (invariant
        // S10).
        (Started { owner: from }, Event::ToMigrate { to }) => {
            let text = format!("migrating from {} to {}", name(*from), name(*to));
            Transition::new_epoch(
                Migrating { from: *from, to: *to, stage: MigrationStage::Moving },
                EventName::Migrating,
                text,
            )
        }
        (Migrating { from, to, stage: MigrationStage::Moving }, Event::MigrationEnded) => {
            let stage = MigrationStage::Probing { source: None, target: None };
            Transition::quietly(Migrating { from: *from, to: *to, stage })
        }
        (Migrating { from, to, stage }, Event::EndAnswered { end, running }) => {
            let (source, target) = match stage {
                MigrationStage::Moving => (None, None),
                MigrationStage::Probing { source, target } => (*source, *target),
            };
            let (source, target) = match () {
                () if end == from => (Some(*running), target),
                () if end == to && mutant::is(Mutant::MigrationByTargetOnly) => (Some(!running), Some(*running)),
                () if end == to => (source, Some(*running)),
                () => return None,
            };
            Transition::quietly(Migrating { from: *from, to: *to, stage: MigrationStage::Probing { source, target } })
        }
        (Migrating { from, to, .. }, Event::Migrated { at_source, at_target }) => {
            let (here, there) = (name(*from), name(*to));
            match (at_source, at_target) {
                (false, true) => {
                    Transition::new_epoch(Started { owner: *to }, EventName::Migrated, format!("migrated to {there}"))
                }
                (true, false) => Transition::new_epoch(
                    Started { owner: *from },
                    EventName::Stays,
                    format!("stays on {here}, where it runs"),
                ),
                (true, true) => {
                    let text = format!("runs on {here}; the copy the migration left on {there} is being destroyed");
                    Transition::new_epoch(Started { owner: *from }, EventName::Stays, text)
                }
                (false, false) => return None,
            }
        }

        // The service's host is proven down, or a stop that had failed has now succeeded.
        (Stopping { then, .. } | Failed { why: Failure::NotStopped { then }, .. }, Event::HostDown { .. })
        | (Failed { why: Failure::NotStopped { then }, .. }, Event::Stopped) => {
            Transition { new_epoch: true, ..after_stop(phase, *then) }
        }
        (Starting { .. } | Started { .. } | Migrating { .. }, Event::HostDown { host, proof, disarmed }) => {
            let place = name(*host);
            let text = match phase {
                Migrating { from, to, .. } if host == from => {
                    format!("ran on {place}, which {proof}, before its migration to {} was done", name(*to))
                }
                Migrating { from, .. } => {
                    let here = name(*from);
                    format!("was on its way to {place}, which {proof}, and does not run on {here} any more")
                }
                _ => format!("ran on {place}, which {proof}"),
            };
            let wanted = if *disarmed { StartWhen::WhenArmed } else { StartWhen::Now };
            Transition {
                phase: Stopped { wanted },
                new_epoch: true,
                reason: Some((EventName::EndedWithHost, text.into())),
            }
        }
        _ => return None,
    })
}

/// The transition after a completed stop, according to what was planned for afterwards.
fn after_stop(phase: &Phase, then: AfterStop) -> Transition {
    match then {
        AfterStop::Stop => {
            Transition::enters(Phase::Stopped { wanted: StartWhen::AtNextView }, EventName::Stopped, "stopped")
        }
        AfterStop::Disable { .. } => Transition::enters(Phase::Disabled, EventName::Disabled, "disabled"),
        AfterStop::Start { .. } => {
            Transition::enters(Phase::WAITING, EventName::StoppedForRestart, "stopped, to be started again")
        }
        AfterStop::Return { until } => {
            let wanted = phase.owner().map_or(StartWhen::Now, |of| StartWhen::OnReturn { of, until });
            let text = "stopped, to be started again when its host is back";
            Transition::enters(Phase::Stopped { wanted }, EventName::StoppedForRestart, text)
        }
    }
}

/// The history text for a service that was found running on a host other than its owner. `None` in phases in which it
/// is not adopted.
fn adopted(phase: &Phase, on: NodeId, name: &dyn Fn(NodeId) -> String) -> Option<String> {
    let there = name(on);
    Some(match phase {
        Phase::Failed { why: Failure::MovedAway, .. } => format!("is back on {there}; Belay manages it there"),
        Phase::Stopped { .. } => format!("was found running on {there}; Belay manages it there"),
        Phase::Starting { .. } => format!("was started on {there} meanwhile; Belay manages it there"),
        Phase::Locating { then: Some(_), .. } => {
            format!("was found running on {there}; it is left alone there, since it is frozen")
        }
        Phase::Started { owner }
        | Phase::EndedFrozen { owner, .. }
        | Phase::Locating { owner, .. }
        | Phase::Migrating { from: owner, .. } => {
            format!("was moved from {} to {there} without Belay; it is managed there now", name(*owner))
        }
        Phase::Disabled | Phase::Stopping { .. } | Phase::Failed { .. } => return None,
    })
}

/// The error text for a service that was migrated to a host outside the cluster.
#[must_use]
pub(crate) fn moved_away(from: &str) -> String {
    format!(
        "was migrated from {from} to a host that is no member: bring it back, or stop it there and then disable and \
         enable it"
    )
}
