//! Words the events that the state has as data. No snapshot contains these sentences, so they can be reworded freely.

use super::reasons;
use crate::reason::{
    Absence, EventDetail, EventText, FenceMeans, FenceWait, NfsDoubt, RoutineEvent, Vetoed, WaitReason,
};
use crate::state::State;
use crate::state::context::Context;
use crate::state::journal::RecordedEvent;
use crate::state::services::disk_locks::describe_lock;
use belay_proto::Span;
use belay_proto::history::HistoryEvent;
use belay_proto::text::clean;
use belay_proto::witness::Pulse;

impl State {
    /// The newest events, oldest first.
    pub fn recent_events(&self) -> impl Iterator<Item = HistoryEvent> {
        let context = self.overview().context;
        context.journal.recent().map(|recorded| event(context, recorded.clone()))
    }
}

/// An event as clients and the history get it.
pub(crate) fn event(context: &Context, recorded: RecordedEvent) -> HistoryEvent {
    let RecordedEvent { id, time, kind, name, severity, node, service, state, text, cause } = recorded;
    let text = match text {
        EventText::Text(text) => text,
        EventText::Data { data } => describe(context, &data),
    };
    HistoryEvent { id, time, kind, name, severity, node, service, state, text, cause }
}

/// The sentence of an event. The name of its service is shown before it.
fn describe(context: &Context, detail: &EventDetail) -> String {
    match detail {
        EventDetail::Waits(reason @ WaitReason::Blocked { .. }) => {
            format!("cannot be started: {}", reasons::wait(context, reason))
        }
        EventDetail::Waits(reason) => reasons::wait(context, reason),
        EventDetail::Fault { host, fault } => format!("on {host}: {}", reasons::fault(fault)),
        EventDetail::DiskLocked(held) => format!("has to wait, because {}", describe_lock(held)),
        EventDetail::LockRemoved { host, image, holder } => {
            clean(&format!("had a stale lock on {image} from {holder}, which {host} has removed"))
        }
        EventDetail::LockNotRemoved { host, image, error } => {
            clean(&format!("may be unable to write to {image}, because {host} did not remove its lock: {error}"))
        }
        EventDetail::MigrationPostponed { to, job } => format!("the migration to {to} waits for its {job}"),
        EventDetail::JobAborted { host, job } => {
            format!("its {job} was aborted, because {host} is shutting down")
        }
        EventDetail::StopWithdrawn { host, error } => {
            format!("keeps running on {host}, because its stop did not reach libvirt: {error}")
        }
        EventDetail::WitnessCreated { path } => {
            clean(&format!("the hosts now write heartbeats to a witness in {path}"))
        }
        EventDetail::WitnessRetired { path } => clean(&format!("the witness in {path} is no longer used")),
        EventDetail::Heartbeat { host, pulse } => match pulse {
            Pulse::Writes => format!("{host} is cut off, and still writes to the storage"),
            Pulse::Silent => format!("{host} is silent everywhere: its heartbeat on the storage has stopped"),
            Pulse::Unchecked => {
                format!("the heartbeat of {host} is unchecked, so only fencing shows whether it is off")
            }
        },
        EventDetail::NfsLocksKept { host, doubt } => {
            let because = match doubt {
                NfsDoubt::MayHaveBooted => {
                    "it was lost so long ago that it may have booted and mounted its shares again"
                }
                NfsDoubt::MayStillWrite => "no witness has confirmed that it has stopped writing",
            };
            format!("the NFS locks of {host} stay until its lease expires, because {because}")
        }
        EventDetail::ProofVetoed { host, claim } => {
            let although = match claim {
                Vetoed::Method(method) => {
                    format!("method {method} says that it is off: check whether another machine has lost its power")
                }
                Vetoed::Watchdog => "its watchdog should have reset it".to_owned(),
                Vetoed::Administrator(user) => {
                    format!("{user} confirmed that it is down: that confirmation was refused")
                }
            };
            format!("{host} still writes to the storage, although {although}")
        }
        EventDetail::LeaseRevoked { host, within } => format!(
            "the lease of {host} is revoked on the witness, so its watchdog resets it within {} unless it rejoins",
            within.rounded_up()
        ),
        EventDetail::HandOverRequested { host } => {
            format!("{host} cannot be fenced, so it is asked through the storage to stop its services")
        }
        EventDetail::HandedOver { host, took } => {
            format!("{host} has confirmed through the storage that its services have stopped, {took} after it was lost")
        }
        EventDetail::HandOverDoubted { host } => {
            format!("{host} counts as lost again, because its hand-over does not prove that it is off")
        }
        EventDetail::Routine(event) => routine(event),
    }
}

fn routine(event: &RoutineEvent) -> String {
    match event {
        RoutineEvent::Quorate { members, by_witness, .. } => {
            let vote = if *by_witness { " and the witness's vote" } else { "" };
            format!("the cluster is quorate with {}{vote}", members.join(", "))
        }
        RoutineEvent::HostShutsDown { host } => {
            format!("{host} is shutting down; any VMs on it are moved or stopped first")
        }
        RoutineEvent::HostLeft { host } => format!("{host} left the cluster cleanly, and is running no VMs"),
        RoutineEvent::HostLost { host, is_expected: true } => {
            format!("{host} has stopped responding, as expected while it is being fenced")
        }
        RoutineEvent::HostLost { host, .. } => {
            format!("{host} is lost: it has stopped responding, and its VMs may still be running")
        }
        RoutineEvent::HostExcluded { host } => format!("{host} gets no more work, because it is about to be fenced"),
        RoutineEvent::FencingDecided { host, absence, wait } => {
            let why = match absence {
                Absence::DaemonStillSilent => "belayd there is still not responding",
                Absence::DaemonGone => "belayd there has stopped responding",
                Absence::LeftWithLocks => "it left the cluster without stopping its lock manager",
                Absence::LeftWithVms => "it left the cluster while its VMs were running",
                Absence::Vanished => "it stopped responding without shutting down",
            };
            format!("{host} will be fenced {}: {why}", fence_wait(*wait))
        }
        RoutineEvent::HostFenced { host, by, means, took } => {
            let proof = match means {
                FenceMeans::Method(method) => format!("is fenced: {by} has run fence method {method}"),
                FenceMeans::FoundOff(method) => {
                    format!("is off: {by} has checked its power with fence method {method}")
                }
                FenceMeans::Watchdog => format!("has been reset by its own watchdog: {by} has waited for the timeout"),
                FenceMeans::Blocklist => format!("is fenced: {by} confirmed that it is on Ceph's blocklist"),
            };
            format!("{host} {proof}; fencing took {took}")
        }
        RoutineEvent::MigrationSwitched { to, throttle_percent: 0, pause } => {
            format!("has switched over to {to}; the guest was paused for {pause}")
        }
        RoutineEvent::MigrationSwitched { to, throttle_percent, pause } => format!(
            "has switched over to {to}; the guest was paused for {pause}, and slowed by {throttle_percent} % during the copy"
        ),
        RoutineEvent::RunsUnprotected { host } => {
            format!("was found running on {host}; Belay leaves it running, but does not protect it")
        }
        RoutineEvent::ConfigActive { cluster, version } => {
            format!("configuration version {version} of cluster {cluster} is active")
        }
        RoutineEvent::DefinitionActive { version, by } => {
            format!("version {version} of its definition is active, from {by}")
        }
        RoutineEvent::ProtocolActive(protocol) => format!("all hosts are upgraded, and now use protocol {protocol}"),
    }
}

fn fence_wait(wait: FenceWait) -> String {
    match wait {
        FenceWait::Delay(Span::ZERO) => "now".to_owned(),
        FenceWait::Delay(delay) => format!("in {delay} unless it comes back"),
        FenceWait::Grace(grace) => format!("in {grace} unless it comes back or is found to be off"),
        FenceWait::ByHeartbeat { silent: Span::ZERO, writing } => {
            format!("now, or in {writing} if it is still writing to the storage")
        }
        FenceWait::ByHeartbeat { silent, writing } => {
            format!(
                "in {silent} ({writing} if it is still writing to the storage) unless it comes back or is found to be off"
            )
        }
    }
}
