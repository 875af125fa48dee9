//! Generates `docs/developers/life-of-a-service.md` by calling [`next`] for every event in every phase.

use super::recovery::RecoveryAction;
use super::{AfterStop, Event, Failure, MigrationStage, Phase, StartWhen, next};
use belay_config::model::Policy;
use belay_proto::disk_lock::HeldLock;
use belay_proto::entry::GoneReason;
use belay_proto::{NodeId, Timestamp};
use std::collections::BTreeSet;
use std::fmt::Write;

static LOCK: HeldLock = HeldLock { image: None, error: String::new() };

const OWNER: NodeId = NodeId(1);
const OTHER: NodeId = NodeId(2);

/// A sample of each phase, and of each variant of a phase that has different transitions.
fn phases() -> Vec<Phase> {
    let then = AfterStop::Disable { even_if_failed: false };
    vec![
        Phase::Stopped { wanted: StartWhen::Now },
        Phase::Stopped { wanted: StartWhen::Queued },
        Phase::Stopped { wanted: StartWhen::AtNextView },
        Phase::Stopped { wanted: StartWhen::WhenArmed },
        Phase::Stopped { wanted: StartWhen::OnReturn { of: OWNER, until: Timestamp(1) } },
        Phase::Disabled,
        Phase::Starting { owner: OWNER },
        Phase::Started { owner: OWNER },
        Phase::EndedFrozen { owner: OWNER, how: GoneReason::Died },
        Phase::Locating { owner: OWNER, left: GoneReason::Missing, then: None },
        Phase::Locating { owner: OWNER, left: GoneReason::Migrated, then: None },
        Phase::Locating { owner: OWNER, left: GoneReason::Interrupted, then: None },
        Phase::Locating { owner: OWNER, left: GoneReason::Halted, then: None },
        Phase::Locating { owner: OWNER, left: GoneReason::Missing, then: Some(then) },
        Phase::Stopping { owner: OWNER, then },
        Phase::Migrating { from: OWNER, to: OTHER, stage: MigrationStage::Moving },
        Phase::Failed { at: OWNER, why: Failure::NotStopped { then } },
        Phase::Failed { at: OWNER, why: Failure::MovedAway },
    ]
}

/// The name of the phase on the generated page.
fn title(phase: &Phase) -> &'static str {
    match phase {
        Phase::Stopped { wanted: StartWhen::Now } => "to be started",
        Phase::Stopped { wanted: StartWhen::Queued } => "waits for its turn",
        Phase::Stopped { wanted: StartWhen::AtNextView } => "stopped",
        Phase::Stopped { wanted: StartWhen::WhenArmed } => "waits until armed",
        Phase::Stopped { wanted: StartWhen::OnReturn { .. } } => "waits for its host",
        Phase::Disabled => "disabled",
        Phase::Starting { .. } => "starting",
        Phase::Started { .. } => "started",
        Phase::EndedFrozen { .. } => "ended while frozen",
        Phase::Locating { left: GoneReason::Migrated, then: None, .. } => "sought after a migration",
        Phase::Locating { left: GoneReason::Interrupted, then: None, .. } => "sought, died during a migration",
        Phase::Locating { left: GoneReason::Halted, then: None, .. } => "sought, halted by a migration",
        Phase::Locating { then: None, .. } => "sought",
        Phase::Locating { .. } => "sought, to be stopped",
        Phase::Stopping { .. } => "stopping",
        Phase::Migrating { .. } => "migrating",
        Phase::Failed { why: Failure::NotStopped { .. }, .. } => "failed",
        Phase::Failed { why: Failure::MovedAway, .. } => "failed, moved away",
    }
}

fn events(policy: &Policy) -> Vec<(&'static str, Event<'_>)> {
    let died = |decision, in_place| Event::Died { decision, policy, in_place };
    vec![
        ("an administrator enables it", Event::Enabled),
        ("an administrator relocates it while it is stopped", Event::Relocated),
        ("an administrator disables it while it runs nowhere", Event::Rests { disabled: true }),
        ("an administrator stops it while it runs nowhere", Event::Rests { disabled: false }),
        ("the membership changes", Event::ViewChanged),
        ("the cluster is armed again", Event::Armed),
        ("its host is back, or is not back in time", Event::WaitOver),
        ("placement chooses a host", Event::Placed { on: OTHER }),
        ("placement chooses a host that is busy", Event::Queued),
        ("placement looks for a host again", Event::Unqueued),
        ("its host is told to stop it", Event::ToStop { then: AfterStop::Stop }),
        ("its host is told to migrate it", Event::ToMigrate { to: OTHER }),
        ("its owner started it", Event::Started),
        ("its owner could not start it", Event::StartFailed { reason: "" }),
        ("its disk is locked", Event::DiskLocked(&LOCK)),
        ("its owner could not start it, and left resources", Event::UndoFailed { reason: "" }),
        ("its owner stopped it", Event::Stopped),
        ("it was not there to be stopped", Event::NothingToStop),
        ("its stop did not reach libvirt", Event::StopNotDelivered { reason: "" }),
        ("its owner could not stop it", Event::StopFailed { reason: "", is_repeated: true }),
        ("its owner could not stop some of its resources", Event::ResourcesLeft { reason: "" }),
        ("it died, and is restarted", died(RecoveryAction::Restart(1), true)),
        ("it died, and moves", died(RecoveryAction::Relocate, false)),
        ("it died, and is disabled", died(RecoveryAction::Disable, false)),
        ("its guest powered itself off, as its policy allows", Event::PoweredOff),
        ("an administrator saved it", Event::Saved),
        ("it ended, and is frozen", Event::EndedFrozen { how: GoneReason::Died }),
        ("it is not on its owner any more", Event::Left { how: GoneReason::Missing }),
        ("no host has it", Event::FoundNowhere),
        ("it runs on its owner after all", Event::RunsOnOwner),
        ("its migration was not ended, and it ran nowhere else", Event::GoesOn),
        ("it runs on another host, which becomes its owner", Event::Adopted { on: OTHER, allowed: true }),
        ("it runs on another host, and must be stopped there", Event::FoundElsewhere { on: OTHER }),
        ("the call that migrates it ended", Event::MigrationEnded),
        ("one end of its migration answered", Event::EndAnswered { end: OWNER, running: false }),
        ("both ends answered: it runs on the target", Event::Migrated { at_source: false, at_target: true }),
        ("both ends answered: it runs on the source", Event::Migrated { at_source: true, at_target: false }),
        ("its host is proven down", Event::HostDown { host: OWNER, proof: "", disarmed: false }),
    ]
}

fn page() -> String {
    let policy = Policy::default();
    let (mut arrows, mut rows) = (BTreeSet::new(), String::new());
    for phase in phases() {
        let _ = writeln!(rows, "\n### {}\n\n| event | then it is |\n|---|---|", title(&phase));
        for (label, event) in events(&policy) {
            let Some(after) = next(&phase, &event, &|node| format!("node{node}")) else { continue };
            let _ = writeln!(rows, "| {label} | {} |", title(&after.phase));
            let by_hand = matches!(event, Event::Adopted { .. } | Event::FoundElsewhere { .. });
            let (from, to) = (drawn(&phase), drawn(&after.phase));
            if from != to && !by_hand {
                arrows.insert(format!("    {from} --> {to}\n"));
            }
        }
    }
    let drawing: String = arrows.into_iter().collect();
    format!(
        "# The life of a service\n\n`engine/src/life/mod.rs` decides what follows when something happens to a service.\
         \n\n```mermaid\nstateDiagram-v2\n{drawing}```\n\nThe drawing leaves out what \
         administrators do without Belay: in most phases, Belay manages a service where it finds it.\n\n## Every event in every \
         phase\n\nAn event that is not listed for a phase changes nothing there.\n{rows}"
    )
}

/// The phase in the drawing, which has one box for all variants.
fn drawn(phase: &Phase) -> &'static str {
    match phase {
        Phase::Stopped { .. } => "stopped",
        Phase::Disabled => "disabled",
        Phase::Failed { .. } => "failed",
        Phase::Starting { .. } => "starting",
        Phase::Started { .. } => "started",
        Phase::EndedFrozen { .. } => "ended",
        Phase::Locating { .. } => "sought",
        Phase::Stopping { .. } => "stopping",
        Phase::Migrating { .. } => "migrating",
    }
}

#[test]
fn the_generated_page_about_the_life_of_a_service_is_what_the_engine_does() {
    belay_tidy::generated_page("docs/developers/life-of-a-service.md", &page());
}
