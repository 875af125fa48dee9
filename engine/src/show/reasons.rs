//! Words the reasons that the state has as data. No snapshot contains these sentences, so they can be reworded freely.
//!
//! A reason whose stored text is clear enough is shown in that text. To reword it, give it an arm of its own here.

use crate::reason::{MoveBlocker, StartBlocker, Stored, VmFault, WaitReason};
use crate::state::context::Context;
use crate::state::services::record::ServiceRecord;
use crate::state::services::stored_reasons::{MoveWait, StartWait};
use crate::state::{State, stored_text};
use belay_proto::NodeId;
use belay_proto::text::command;

impl State {
    /// Why a service is not running, if its record has a reason.
    #[must_use]
    pub fn describe_wait(&self, record: &ServiceRecord) -> Option<String> {
        Some(match record.waiting.as_ref()? {
            StartWait::Text(text) | StartWait::For { text, .. } => text.clone(),
            StartWait::Data { data } => wait(self.overview().context, data),
        })
    }
}

pub(super) fn move_wait(context: &Context, wait: &MoveWait) -> String {
    match wait.blocker() {
        Stored::Text(text) => text.clone(),
        Stored::Data { data } => move_blocker(context, data),
    }
}

pub(super) fn wait(context: &Context, reason: &WaitReason) -> String {
    let name = |id: &NodeId| context.node_name(*id);
    match reason {
        WaitReason::Blocked { blocker, details } => start_blocker(context, blocker, details.as_deref()),
        WaitReason::Saved(host) => format!("it was saved with virsh on {}; enable it to start it again", name(host)),
        WaitReason::PoweredOff => "its guest powered itself off; enable it to start it again".to_owned(),
        WaitReason::DiedFrozen(host) => {
            format!("it died on {} while frozen; unfreeze it to let Belay recover it", name(host))
        }
        WaitReason::HaltedFrozen(host) => {
            format!("a migration left it paused on {}; unfreeze it to let Belay resume it", name(host))
        }
        WaitReason::MovedAway(host) => format!(
            "it was migrated from {} to a host outside the cluster, or to one that failed at that moment; migrate it \
             back, or make sure that it runs nowhere and then disable and enable it",
            name(host)
        ),
        WaitReason::HostShutsDown(host) => {
            format!("{} is shutting down; Belay starts it again when that host is back", name(host))
        }
        WaitReason::LastHostAsked => "Belay is checking whether it is already running on its last host".to_owned(),
        WaitReason::OtherHostMayHaveIt => {
            "the other host may have started it meanwhile, so that host must return or be fenced first".to_owned()
        }
        WaitReason::StartsFailed(error) => format!("no host could start it, and Belay keeps retrying: {error}"),
        WaitReason::Disarmed(_) | WaitReason::StaysFailed { .. } => stored_text::of_wait(context, reason),
    }
}

fn start_blocker(context: &Context, blocker: &StartBlocker, details: Option<&str>) -> String {
    let name = |id: &NodeId| context.node_name(*id);
    let summary = match blocker {
        StartBlocker::GoesDown => "the cluster is shutting down".to_owned(),
        StartBlocker::OtherHalf(host) => format!(
            "{} is absent and could start it too (split brain), so that host must return or be fenced first",
            name(host)
        ),
        StartBlocker::NeverJoined(host) => format!(
            "{0} has never joined and may already be running it; start belayd on {0}, or if that host is off, \
             run: {1}",
            name(host),
            command(&["belay", "ack-fence", &name(host)])
        ),
        StartBlocker::Unheard(host) => format!(
            "{0} has never reported its VMs and may already be running it; get libvirt and belayd running on {0}, or \
             power that host off and run: {1}",
            name(host),
            command(&["belay", "ack-fence", &name(host)])
        ),
        StartBlocker::JustJoined(host) => {
            format!("{} has just joined and has not yet reported what it is running", name(host))
        }
        StartBlocker::Unresponsive(host) | StartBlocker::AskedSilent(host) => {
            format!("it may be running on {}, whose libvirt is unresponsive", name(host))
        }
        StartBlocker::Asked => "Belay is checking whether it is already running on another host".to_owned(),
        StartBlocker::AskedAbsent(host) => {
            format!("it may be running on {}, so that host must return or be fenced first", name(host))
        }
        StartBlocker::Copy(host) => format!("a second copy is running on {}, and must be stopped first", name(host)),
        StartBlocker::Suspect(host) => {
            format!("a copy may have been left on {}, so that host must return or be fenced first", name(host))
        }
        StartBlocker::DependencyStops(service) => format!("it depends on {service}, which is about to be stopped"),
        StartBlocker::DependencyLeaves(service) => {
            format!("it depends on {service}, which must first leave a host that is shutting down")
        }
        StartBlocker::Hypervisors(hosts) => format!("libvirt on {} has not responded yet", context.node_names(hosts)),
        StartBlocker::Storage => "these hosts have no access to their storage yet".to_owned(),
        StartBlocker::NoMember(None) => "no host is available to run it".to_owned(),
        StartBlocker::NoMember(Some(domain)) => {
            format!("no host of its restricted failover domain {domain} is available")
        }
        StartBlocker::TakesOver { service, host } => {
            format!("{service} is being stopped on {} to make room for it", name(host))
        }
        StartBlocker::Turn(host) => {
            let max = context.limit(|placement| placement.max_starts);
            format!("queued, because {} starts at most {max} at a time", name(host))
        }
        StartBlocker::Flaw => "its settings in cluster.conf have an error".to_owned(),
        StartBlocker::Unmanaged(host) => format!("{} uses one of its resources outside Belay's control", name(host)),
        StartBlocker::Unchecked(host) => {
            format!("{} has not yet confirmed that it is not using this service's IP address or device", name(host))
        }
        StartBlocker::Locked
        | StartBlocker::NotConfigured
        | StartBlocker::StateLost
        | StartBlocker::Dependency { .. }
        | StartBlocker::DependencyLost { .. }
        | StartBlocker::Units
        | StartBlocker::Memory(_)
        | StartBlocker::Cpus(_)
        | StartBlocker::NoRoom
        | StartBlocker::Renamed { .. } => stored_text::of_blocker(context, blocker, None),
    };
    match details {
        Some(details) => format!("{summary}: {details}"),
        None => summary,
    }
}

fn move_blocker(context: &Context, blocker: &MoveBlocker) -> String {
    let name = |id: &NodeId| context.node_name(*id);
    match blocker {
        MoveBlocker::Blocked { blocker, details } => start_blocker(context, blocker, details.as_deref()),
        MoveBlocker::Slot(host) => {
            let max = context.limit(|placement| placement.max_migrations);
            format!("queued, because {} migrates at most {max} at a time", name(host))
        }
        MoveBlocker::SourceIsUnresponsive(host) => format!("libvirt on {} is unresponsive", name(host)),
        MoveBlocker::TargetsAreNotReady => "libvirt on the other hosts has not responded yet".to_owned(),
        MoveBlocker::Copy(host) => format!("a second copy may be running on {}, and must be stopped first", name(host)),
        MoveBlocker::GroupIsTooLarge => "no host has enough capacity for its whole affinity group".to_owned(),
        MoveBlocker::Job(_)
        | MoveBlocker::TargetLacks { .. }
        | MoveBlocker::Obstacle(_)
        | MoveBlocker::Cpus(_)
        | MoveBlocker::Failed(_)
        | MoveBlocker::StorageHangs(_)
        | MoveBlocker::QemuHangs => stored_text::of_move(context, blocker),
    }
}

pub(super) fn fault(fault: &VmFault) -> String {
    match fault {
        VmFault::MigratedByHand => {
            "it was migrated outside Belay, which is checking where it is running now".to_owned()
        }
        VmFault::Missing => {
            "it has disappeared from its host, and Belay is checking whether it is running on another one".to_owned()
        }
        VmFault::Paused(_) | VmFault::IoError(_) | VmFault::Unknown(_) | VmFault::Other(_) => {
            stored_text::of_fault(fault)
        }
    }
}
