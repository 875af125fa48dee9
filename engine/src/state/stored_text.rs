//! The sentences for the data in [`crate::reason`] that the state itself can contain.
//!
//! **These texts are a format. Never reword them**, but change those in `show/` instead. Old stores have them in place of
//! that data, and the records of drains and rolling updates quote them under every protocol.

use super::context::Context;
use super::loss::UNKNOWN;
use super::services::wait::NEW_HOST_TIMEOUT;
use super::shutdown::GOES_DOWN;
use super::switches::LOCKED;
use crate::life::moved_away;
use crate::reason::{MoveBlocker, StartBlocker, VmFault, WaitReason};
use belay_proto::text::clean;
use belay_proto::{FeatureGate, NodeId, ReplayRule};

pub(crate) fn of_blocker(context: &Context, blocker: &StartBlocker, details: Option<&str>) -> String {
    let name = |id: &NodeId| context.node_name(*id);
    let summary = match blocker {
        StartBlocker::Locked => LOCKED.to_owned(),
        StartBlocker::GoesDown => GOES_DOWN.to_owned(),
        StartBlocker::NotConfigured => "it is not in the configuration".to_owned(),
        StartBlocker::StateLost => UNKNOWN.to_owned(),
        StartBlocker::OtherHalf(id) => {
            format!("{} may be quorate by itself and start it too, until it is back or proven to be down", name(id))
        }
        StartBlocker::NeverJoined(id) | StartBlocker::Unheard(id)
            if context.has(FeatureGate::UnheardHostsHoldStarts) =>
        {
            format!(
                "{0} has never reported what it runs, and may run it already: start libvirt and belayd there, or if \
                 the host is off, run: belay ack-fence {0}",
                name(id)
            )
        }
        StartBlocker::NeverJoined(id) => format!(
            "{0} has never joined and may run it already: start belayd there; if {1}, type: belay \
                 ack-fence {0}; otherwise it starts after {NEW_HOST_TIMEOUT}",
            name(id),
            if context.has(ReplayRule::RingMembersAreNotOff) { "the host is off" } else { "nothing runs there" }
        ),
        StartBlocker::Unheard(id) => format!(
            "the hypervisor of {} has never answered, and it may run it already; otherwise it starts after \
                 {NEW_HOST_TIMEOUT}",
            name(id)
        ),
        StartBlocker::JustJoined(id) => format!("{} has just joined and has not said yet what it runs", name(id)),
        StartBlocker::Unresponsive(id) => {
            format!("the hypervisor of {0} does not answer, and {0} may run it already", name(id))
        }
        StartBlocker::Asked => "the members are asked whether it runs already".to_owned(),
        StartBlocker::AskedAbsent(id) => format!("it may run on {}, which has to come back or be fenced", name(id)),
        StartBlocker::AskedSilent(id) => format!("it may run on {}, which cannot say so", name(id)),
        StartBlocker::Copy(id) => format!("a copy runs on {}, and must be gone first", name(id)),
        StartBlocker::Suspect(id) => {
            format!("a copy may have been left on {}, which has to come back or be fenced", name(id))
        }
        StartBlocker::Dependency { service, state } => format!("it depends on {service}, which is {state}"),
        StartBlocker::DependencyStops(service) => format!("it depends on {service}, which is to be stopped itself"),
        StartBlocker::DependencyLeaves(service) => {
            format!("it depends on {service}, which is to leave a host that shuts down")
        }
        StartBlocker::DependencyLost { service, host } => {
            format!("it depends on {service}, whose host {} is lost", name(host))
        }
        StartBlocker::Hypervisors(ids) => {
            format!("the hypervisor of {} has not answered yet", context.node_names(ids))
        }
        StartBlocker::Storage => "no access to storage yet".to_owned(),
        StartBlocker::NoMember(None) => "no member can run it".to_owned(),
        StartBlocker::NoMember(Some(domain)) => {
            format!("no member of its restricted failover domain {domain} is online")
        }
        StartBlocker::Units => "no host has the units that it requires".to_owned(),
        StartBlocker::Memory(needs) => format!("no host has {needs} MiB free"),
        StartBlocker::Cpus(needs) => format!("no host has {needs} CPUs free"),
        StartBlocker::NoRoom => "no host can take it now".to_owned(),
        StartBlocker::TakesOver { service, host } => {
            format!("{service} is being stopped on {}, which it takes over", name(host))
        }
        StartBlocker::Turn(host) => {
            let max = context.limit(|placement| placement.max_starts);
            format!("waits for its turn: {} starts {max} at once", name(host))
        }
        StartBlocker::Flaw => "it has a mistake in cluster.conf".to_owned(),
        StartBlocker::Unmanaged(id) => format!("{} is in its way", name(id)),
        StartBlocker::Unchecked(id) => {
            format!("{} has not said whether it has its address or its device", name(id))
        }
        StartBlocker::Renamed { host, domain } => {
            format!("it runs on {} under the name {}", name(host), clean(domain))
        }
    };
    match details {
        Some(details) => format!("{summary}: {details}"),
        None => summary,
    }
}

pub(crate) fn of_wait(context: &Context, reason: &WaitReason) -> String {
    let name = |id: &NodeId| context.node_name(*id);
    match reason {
        WaitReason::Blocked { blocker, details } => of_blocker(context, blocker, details.as_deref()),
        WaitReason::Saved(host) => format!("to be enabled, since it was saved on {}", name(host)),
        WaitReason::PoweredOff => "to be enabled, since its guest powered itself off".to_owned(),
        WaitReason::DiedFrozen(host) => {
            format!("died on {} while frozen; unfreeze it to have it recovered", name(host))
        }
        WaitReason::HaltedFrozen(host) => {
            format!("stands still on {} while frozen; unfreeze it to have it resumed", name(host))
        }
        WaitReason::MovedAway(host) => moved_away(&name(host)),
        WaitReason::HostShutsDown(host) => format!("{} shuts down; it starts when that host is back", name(host)),
        WaitReason::Disarmed(reason) => format!("the cluster is disarmed ({reason}); enable it to start it now"),
        WaitReason::LastHostAsked => "the host that ran it last is asked whether it runs already".to_owned(),
        WaitReason::OtherHostMayHaveIt => "its start waits: the other host may have started it meanwhile".to_owned(),
        WaitReason::StartsFailed(error) => format!("no member could start it: {error}"),
        WaitReason::StaysFailed { host, other } => {
            format!("stays failed: {} is not fenced, because {other} is still there", name(host))
        }
    }
}

pub(crate) fn of_move(context: &Context, blocker: &MoveBlocker) -> String {
    let name = |id: &NodeId| context.node_name(*id);
    match blocker {
        MoveBlocker::Blocked { blocker, details } => of_blocker(context, blocker, details.as_deref()),
        MoveBlocker::Job(job) => format!("waits for its {job}"),
        MoveBlocker::Slot(host) => {
            let max = context.limit(|placement| placement.max_migrations);
            format!("waits for its turn: {} migrates {max} at once", name(host))
        }
        MoveBlocker::TargetLacks { host, finding } => format!("could not start on {}: {finding}", name(host)),
        MoveBlocker::Obstacle(obstacle) => obstacle.clone(),
        MoveBlocker::Failed(error) => {
            format!("could not be migrated ({})", error.as_deref().unwrap_or("no other member can take it"))
        }
        MoveBlocker::SourceIsUnresponsive(host) => format!("the hypervisor of {} does not answer", name(host)),
        MoveBlocker::TargetsAreNotReady => "the other hypervisors have not answered yet".to_owned(),
        MoveBlocker::StorageHangs(place) => format!("cannot migrate, because {place} does not answer"),
        MoveBlocker::QemuHangs => "cannot migrate, because its QEMU does not answer".to_owned(),
        MoveBlocker::Copy(host) => format!("a copy of it may be on {}, and must be gone first", name(host)),
        MoveBlocker::Cpus(obstacles) => format!("cannot migrate, because {obstacles}"),
        MoveBlocker::GroupIsTooLarge => "no host has room for it and for those that must run with it".to_owned(),
    }
}

const PAUSED: &str = "paused (";
const IO_ERROR: &str = "I/O error: ";
const STATE_UNKNOWN: &str = "its state is unknown, so Belay leaves it alone: ";
const MIGRATED_BY_HAND: &str = "was migrated away by hand; the other members are asked whether they have it";
const MISSING: &str = "is not where it should be; the other members are asked whether they have it";

pub(crate) fn of_fault(fault: &VmFault) -> String {
    match fault {
        VmFault::Paused(why) => format!("{PAUSED}{why})"),
        VmFault::IoError(detail) => format!("{IO_ERROR}{detail}"),
        VmFault::Unknown(reason) => format!("{STATE_UNKNOWN}{reason}"),
        VmFault::MigratedByHand => MIGRATED_BY_HAND.to_owned(),
        VmFault::Missing => MISSING.to_owned(),
        VmFault::Other(text) => text.clone(),
    }
}

/// The inverse of [`of_fault`]. The other texts need no parser, because no decision depends on what they say.
pub(super) fn parse_fault(text: String) -> VmFault {
    if let Some(why) = text.strip_prefix(PAUSED).and_then(|rest| rest.strip_suffix(')')) {
        VmFault::Paused(why.into())
    } else if let Some(detail) = text.strip_prefix(IO_ERROR) {
        VmFault::IoError(detail.into())
    } else if let Some(reason) = text.strip_prefix(STATE_UNKNOWN) {
        VmFault::Unknown(reason.to_owned())
    } else {
        match text.as_str() {
            MIGRATED_BY_HAND => VmFault::MigratedByHand,
            MISSING => VmFault::Missing,
            _ => VmFault::Other(text),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use belay_proto::pause::PauseReason;

    #[test]
    fn each_fault_has_the_text_that_releases_have_written() {
        let of = |text: &str| text.to_owned();
        for (fault, stored) in [
            (VmFault::Paused(PauseReason::DiskFull(of("/vms/a (1).img"))), "paused (enospc: /vms/a (1).img)"),
            (VmFault::Paused(PauseReason::Crashed), "paused (crashed)"),
            (VmFault::IoError("vda eio paused".into()), "I/O error: vda eio paused"),
            (VmFault::Unknown(of("no answer")), "its state is unknown, so Belay leaves it alone: no answer"),
            (VmFault::MigratedByHand, "was migrated away by hand; the other members are asked whether they have it"),
            (VmFault::Missing, "is not where it should be; the other members are asked whether they have it"),
            (VmFault::Other(of("paused (without an end")), "paused (without an end"),
        ] {
            assert_eq!(of_fault(&fault), stored);
            assert_eq!(parse_fault(stored.to_owned()), fault);
        }
    }

    #[test]
    fn each_wait_has_the_text_that_releases_have_written() {
        let (host, of) = (NodeId(2), |text: &str| text.to_owned());
        for (reason, stored) in [
            (
                WaitReason::Blocked { blocker: StartBlocker::NoRoom, details: Some(of("full")) },
                "no host can take it now: full",
            ),
            (WaitReason::Saved(host), "to be enabled, since it was saved on node 2"),
            (WaitReason::PoweredOff, "to be enabled, since its guest powered itself off"),
            (WaitReason::DiedFrozen(host), "died on node 2 while frozen; unfreeze it to have it recovered"),
            (WaitReason::HaltedFrozen(host), "stands still on node 2 while frozen; unfreeze it to have it resumed"),
            (
                WaitReason::MovedAway(host),
                "was migrated from node 2 to a host that is no member: bring it back, or stop it there and then \
                 disable and enable it",
            ),
            (WaitReason::HostShutsDown(host), "node 2 shuts down; it starts when that host is back"),
            (WaitReason::Disarmed(of("switch")), "the cluster is disarmed (switch); enable it to start it now"),
            (WaitReason::LastHostAsked, "the host that ran it last is asked whether it runs already"),
            (WaitReason::OtherHostMayHaveIt, "its start waits: the other host may have started it meanwhile"),
            (WaitReason::StartsFailed(of("no disk")), "no member could start it: no disk"),
            (
                WaitReason::StaysFailed { host, other: of("vm:a") },
                "stays failed: node 2 is not fenced, because vm:a is still there",
            ),
        ] {
            assert_eq!(of_wait(&Context::default(), &reason), stored);
        }
    }
}
