//! Alarms that apply only to VMs: about their names, disks, definitions and local state, and about paused guests.

use crate::life::Phase;
use crate::overview::Overview;
use crate::state::context::Context;
use crate::state::definitions::Definitions;
use crate::state::local_state::{AllLocalState, why_not_replicated};
use crate::state::services::guest_pause::GuestPause;
use crate::state::services::record::ServiceRecord;
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::migration::Unmigratable;
use belay_proto::text::{clean, command, word};
use belay_proto::{ServiceName, Timestamp};

/// VMs that run under another name.
pub(super) fn renamed_alarms(overview: Overview<'_>) -> impl Iterator<Item = Alarm> {
    overview.services.iter().flat_map(move |(vm, record)| {
        overview.renamed(record).map(move |(id, domain)| {
            let (host, domain) = (overview.context.node_name(id), clean(domain));
            let (old, new) = (word(vm.name()), word(&domain));
            let rest = match record.phase {
                Phase::Started { owner } => format!(
                    ", and also under its own name on {}. Two copies corrupt its disks: stop one of them now",
                    overview.context.node_name(owner)
                ),
                _ => format!(
                    ", so Belay does not start it. To finish the rename, run on {host}: belay vm remove {old}, then \
                     belay vm add {new}. To undo it, shut {new} down, then run on {host}: virsh domrename {new} {old}"
                ),
            };
            AlarmKind::VmRenamed.alarm(format!("{vm} runs on {host} under the name {domain}{rest}")).on([host]).of([vm])
        })
    })
}

/// Alarms for VMs that are not started because another VM is using their disk, and for VMs that are already running on
/// the same disk.
pub(super) fn disk_alarms(overview: Overview<'_>) -> impl Iterator<Item = Alarm> {
    overview.services.iter().filter_map(move |(vm, record)| {
        let (held, context) = (&record.claims, overview.context);
        let (text, other) = if record.phase.serves() {
            // Raise one alarm per pair of VMs. A VM that runs under a second name is covered by `renamed_alarms`.
            let conflict = overview.disk_conflicts(vm, held, held.iter()).find(|it| match &it.protected {
                Some(other) => other > vm || overview.services.get(other).is_some_and(|it| !it.phase.serves()),
                None => overview.renamed(record).next().is_none(),
            })?;
            let words = conflict.describe(context);
            (
                format!("{vm} is running although {words}. This corrupts their data: stop one of them now"),
                conflict.protected,
            )
        } else if record.awaits_start() || record.phase.owner().is_some() {
            let conflict = overview.disk_conflicts(vm, held, record.refused_claim.iter()).next()?;
            (format!("{vm} is not started, because {}", conflict.refusal(context)), conflict.protected)
        } else {
            return None;
        };
        Some(AlarmKind::VmsConflict.alarm(text).of([vm].into_iter().chain(&other)))
    })
}

/// Alarms for definitions in libvirt that differ from the cluster's, which an administrator has to adopt or revert.
pub(super) fn definition_alarms(definitions: &Definitions, overview: Overview<'_>) -> impl Iterator<Item = Alarm> {
    let found = definitions.iter().flat_map(|(vm, record)| record.undecided().map(move |found| (vm, record, found)));
    found.filter_map(move |(vm, record, (id, found))| {
        let (host_name, name) = (overview.context.node_name(id), word(vm.name()));
        let in_file = !definitions.keeps(vm, overview.context.cluster()?.services.get(vm)?);
        let is_there = overview.membership.is_present(id) && record.found.get(&id) == Some(found);
        let alarm = if record.text.is_none() && !in_file {
            is_there.then(|| {
                AlarmKind::DefinitionMissing.alarm(format!(
                    "the cluster has no definition of {vm}, but libvirt on {host_name} has one; to store it in the \
                     cluster, run: belay vm adopt {name}"
                ))
            })?
        } else {
            let differences = if in_file { "its XML file lacks the change" } else { &found.differences };
            let what = if is_there {
                format!("the definition of {vm} in libvirt on {host_name} differs from the cluster's")
            } else {
                format!("{vm} starts without a change that was made in libvirt on {host_name}")
            };
            AlarmKind::DefinitionDiffers.alarm(format!(
                "{what}: {differences}. Run belay vm diff {name} to see the change, then belay vm adopt {name} to keep \
                 it, or belay vm revert {name} to discard it"
            ))
        };
        Some(alarm.on([host_name]).of([vm]))
    })
}

/// Alarms for local state that exists on only one host and would be lost with it, and for snapshot metadata that
/// libvirt has refused.
pub(super) fn local_state_alarms(local_state: &AllLocalState, overview: Overview<'_>) -> impl Iterator<Item = Alarm> {
    let only_on_one_host = local_state.iter().filter_map(|(vm, part, carried)| {
        let (why, words) = (why_not_replicated(carried)?, part.describe());
        let record = overview.services.get(vm)?;
        let host = overview.context.node_name(record.kept_on()?);
        let text = if part.precedes_start() {
            format!("{vm} cannot start without {host}, the only host that has its {words}: {why}")
        } else {
            format!("{vm} loses its {words} without {host}: {why}")
        };
        Some(AlarmKind::VmFilesOnOneHost.alarm(text).on([host]).of([vm]))
    });
    let refused = local_state.refused().filter_map(|(vm, why)| {
        let record = overview.services.get(vm)?;
        let owner = record.phase.owner().filter(|owner| record.host_history.snapshots_on != Some(*owner))?;
        let host = overview.context.node_name(owner);
        let text = format!("libvirt on {host} has rejected the snapshots and checkpoints of {vm}: {why}");
        Some(AlarmKind::SnapshotsRefused.alarm(text).on([host]).of([vm]))
    });
    only_on_one_host.chain(refused)
}

/// The kind of alarm for a paused guest. A frozen VM gets a separate kind, because Belay will neither restart nor
/// resume it.
pub(super) fn guest_pause_alarm(why: GuestPause<'_>, frozen: bool) -> AlarmKind {
    match why {
        GuestPause::Panicked | GuestPause::DiskFull(_) | GuestPause::DiskFailed(_) if frozen => {
            AlarmKind::FrozenGuestStandsStill
        }
        GuestPause::Panicked => AlarmKind::GuestPanicked,
        GuestPause::Sleeps => AlarmKind::GuestSleeps,
        GuestPause::DiskFull(_) => AlarmKind::GuestDiskFull,
        GuestPause::DiskFailed(_) => AlarmKind::GuestDiskFailed,
        GuestPause::Watchdog | GuestPause::Suspended => AlarmKind::GuestPaused,
        GuestPause::Operation(_) => AlarmKind::GuestHeld,
    }
}

/// The alarm for a migration that has been blocked for too long by another libvirt job, such as a backup.
pub(super) fn job_alarm(
    overview: Overview<'_>,
    vm: &ServiceName,
    record: &ServiceRecord,
    now: Timestamp,
) -> Option<Alarm> {
    let is_wanted =
        record.moves.waits.is_some() || matches!(record.phase, Phase::Migrating { .. }) && record.transfer.is_none();
    let wait = record.moves.job.filter(|wait| is_wanted && wait.is_overdue(now))?;
    let host = overview.context.node_name(record.phase.owner()?);
    let text =
        format!("{vm} has to leave {host}, and has waited for its {} for over an hour; Belay keeps retrying", wait.job);
    Some(AlarmKind::MigrationWaits.alarm(text).on([host]).of([vm]))
}

/// The alarm for a VM whose QEMU writes to another image than libvirt names.
pub(super) fn unknown_image_alarm(context: &Context, name: &ServiceName, record: &ServiceRecord) -> Option<Alarm> {
    let (Phase::Started { owner }, Some(Unmigratable::UnknownImage)) = (&record.phase, record.unmigratable) else {
        return None;
    };
    let (host, restart) = (context.node_name(*owner), command(&["belay", "restart", name.name()]));
    let text = format!(
        "libvirt on {host} has lost track of a disk image of {name}, so the VM cannot migrate, and a backup may copy an \
         outdated image. When the guest can reboot, run: {restart}"
    );
    Some(AlarmKind::ImageUnknownToLibvirt.alarm(text).on([host]).of([name]))
}
