//! Collects all alarms: the conditions that need an administrator's attention.
//!
//! These alarms are not stored as such. They are derived from the state on each call.

use super::serving::serving;
use super::status::{member_detail, waits_for};
use super::{cluster, corosync, fencing, hosts, vms};
use crate::life::{Failure, Phase, moved_away};
use crate::overview::Overview;
use crate::plan::member_fencing::Fault;
use crate::reason::WaitReason;
use crate::state::State;
use crate::state::context::Context;
use crate::state::membership::LONG_MISSING;
use crate::state::services::IndexKey;
use crate::state::services::record::{ExtraCopy, ServiceRecord};
use crate::state::services::stored_reasons::MoveWait;
use crate::state::services::stored_reasons::StartWait;
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::serving::Serving;
use belay_proto::text::command;
use belay_proto::{FeatureGate, NodeId, ServiceName, Span, Timestamp};

/// A service that should be running raises an alarm once it has been down for this long.
const LONG_DOWN: Span = Span::seconds(600);

impl State {
    /// All current alarms, the most urgent first.
    #[must_use]
    pub fn alarms(&self) -> Vec<Alarm> {
        self.alarms_at(self.time())
    }

    /// The alarms as of `now`. The state's own time advances only with entries, so it lags behind in an idle cluster.
    pub(crate) fn alarms_at(&self, now: Timestamp) -> Vec<Alarm> {
        let overview @ Overview { context, membership, services } = self.overview();
        let mut alarms: Vec<Alarm> = cluster::switch_alarms(context).collect();
        alarms.extend(cluster::loss_alarms(self));
        alarms.extend(guard_alarms(overview));
        for (name, record) in services.iter() {
            for (node, copy) in &record.extra_copies {
                alarms.push(copy_alarm(context, name, record, *node, *copy));
            }
            if !record.ran_twice_on.is_empty() && record.extra_copies.is_empty() {
                let hosts = context.node_names(&Vec::from_iter(record.ran_twice_on.iter().copied()));
                let clear = command(&["belay", "vm", "clear-alarm", name.name()]);
                let text = format!(
                    "{name} has run on several hosts at once ({hosts}): check its file systems, then run: {clear}"
                );
                alarms.push(AlarmKind::VmRanTwice.alarm(text).of([name]));
            }
        }
        alarms.extend(vms::renamed_alarms(overview));
        alarms.extend(vms::disk_alarms(overview));
        alarms.extend(super::resource_groups::alarms(overview));
        alarms.extend(fencing::victim_alarms(self));
        alarms.extend(super::daemon_grace::alarms(self, now));
        alarms.extend(fencing::watchdog_alarms(overview));
        alarms.extend(super::witness::alarms(overview));
        alarms.extend(fencing::unproven_alarms(overview));
        alarms.extend(fencing::device_alarms(self.fencing(), overview));
        alarms.extend(fencing::lock_manager_alarms(self.fencing(), overview));
        alarms.extend(hosts::hanging_storage_alarms(self, now));
        alarms.extend(hosts::alarms(self, now));
        alarms.extend(super::health::alarms(overview));
        alarms.extend(corosync::alarms(self.corosync(), overview, self.rotation_is_running()));
        alarms.extend(super::patch::alarm(self));
        alarms.extend(cluster::rotation_alarm(self));
        for (id, record) in membership.missing(context).filter(|(id, _)| !fencing::has_failed(self.fencing(), *id)) {
            let (name, detail) = (context.node_name(id), member_detail(self, id, record, now));
            let detail = if detail.is_empty() { "power it on, or start belayd on it".to_owned() } else { detail };
            let text =
                format!("{name} has been missing for more than {LONG_MISSING}{}: {detail}", fencing::quorum_risk(self));
            alarms.push(AlarmKind::HostMissing.alarm(text).on([name]));
        }
        alarms.extend(rule_alarms(overview));
        alarms.extend(vms::definition_alarms(self.definitions(), overview));
        alarms.extend(vms::local_state_alarms(self.local_state(), overview));
        alarms.extend(super::checks::alarms(overview));
        for (name, record) in services.iter() {
            let owner = || record.phase.owner().map(|owner| context.node_name(owner));
            if let Some((why, words)) = record.guest_pause().zip(overview.describe_guest_pause(name, record)) {
                let text = format!("{name} is paused: {words}");
                alarms.push(vms::guest_pause_alarm(why, record.frozen).alarm(text).on(owner()).of([name]));
            }
            let down = record.down_since.map(|since| now.since(since)).filter(|down| *down >= LONG_DOWN);
            if let Some(down) = down
                && !matches!(record.phase, Phase::Failed { .. })
            {
                let reason = waits_for(self, name, record).unwrap_or_else(|| record.phase.shown().to_string());
                let place = owner().map(|owner| format!(" on {owner}")).unwrap_or_default();
                let text = format!("{name} has been down for {down}{place}: {reason}");
                let kind = if name.is_resource_group() { AlarmKind::ServiceDown } else { AlarmKind::VmDown };
                alarms.push(kind.alarm(text).on(owner()).of([name]));
            }
            alarms.extend(exited_guest_alarm(overview, name, record, now));
            alarms.extend(dead_frozen_alarm(self, name, record, now));
            alarms.extend(super::guests::alarms(overview, name, record, now));
            alarms.extend(super::disk_locks::alarm(overview, name, record, now));
            alarms.extend(vms::unknown_image_alarm(context, name, record));
            alarms.extend(vms::job_alarm(overview, name, record, now));
            alarms.extend(failure_alarm(self, name, record, now));
        }
        by_urgency(overview, alarms)
    }
}

/// The alarm for a VM that still counts as started, because only libvirt could say why its QEMU has exited.
fn exited_guest_alarm(
    overview: Overview<'_>,
    name: &ServiceName,
    record: &ServiceRecord,
    now: Timestamp,
) -> Option<Alarm> {
    let Phase::Started { owner } = record.phase else { return None };
    let node = overview.membership.get(owner).filter(|node| node.in_view())?;
    let outage = now.since(node.hypervisor.unresponsive_since()?);
    let is_late = outage >= LONG_DOWN;
    let has_exited = !name.is_resource_group() && !overview.may_have_process(node, name);
    (is_late && has_exited && !record.frozen && overview.context.has(FeatureGate::ExitedGuestsAreDown)).then(|| {
        let host = overview.context.node_name(owner);
        let text = format!("{name} is down: its QEMU on {host} has exited, and libvirt there does not answer");
        AlarmKind::VmDown.alarm(text).on([host]).of([name])
    })
}

/// The alarm for a frozen VM that has died. It comes late, because a VM is often frozen in order to restart it by hand.
fn dead_frozen_alarm(state: &State, name: &ServiceName, record: &ServiceRecord, now: Timestamp) -> Option<Alarm> {
    let Some(StartWait::Data { data: WaitReason::DiedFrozen(host) }) = &record.waiting else { return None };
    let down = now.since(record.transition?);
    let text = format!("{name} has been down for {down}: {}", state.describe_wait(record)?);
    let alarm = AlarmKind::FrozenGuestStandsStill.alarm(text).on([state.node_name(*host)]).of([name]);
    (record.frozen && record.phase.is_idle() && down >= LONG_DOWN && !name.is_resource_group()).then_some(alarm)
}

/// Marks alarms as critical if they concern a service that is not serving its users, and sorts all alarms by urgency.
fn by_urgency(overview: Overview<'_>, mut alarms: Vec<Alarm>) -> Vec<Alarm> {
    // A service on a lost host does not make other alarms critical. The lost host has its own alarm, which is the one
    // that matters.
    let has_fault = |name: &ServiceName| {
        let serving = overview.services.get(name).map(|record| serving(overview, name, record));
        serving.is_some_and(|serving| serving.is_fault() && serving != Serving::HostLost)
    };
    for alarm in &mut alarms {
        alarm.critical |=
            alarm.is(AlarmKind::VmDown) || alarm.is(AlarmKind::ServiceDown) || alarm.services.iter().any(has_fault);
    }
    alarms.sort_by_cached_key(Alarm::rank);
    alarms
}

/// Alarms for decisions that a guard rolled back because they violated an invariant. Each indicates a bug in Belay.
fn guard_alarms(overview: Overview<'_>) -> Vec<Alarm> {
    let services = overview.services.iter().filter_map(|(name, record)| {
        let words = record.violation.as_ref()?.describe();
        let text = format!(
            "Belay froze {name} after an internal error, and no longer manages it. Find out where it is running, then \
             unfreeze it. The safety check that failed: {words}"
        );
        Some(AlarmKind::VmFrozenByBelay.alarm(text).of([name]))
    });
    let hosts = overview.membership.iter().filter_map(|(id, node)| {
        let (words, name) = (node.refused.as_ref()?.describe(), overview.context.node_name(id));
        let text = format!(
            "Belay discarded one of its own decisions about {name}; please report this bug. The safety check that \
             failed: {words}"
        );
        Some(AlarmKind::DecisionRefused.alarm(text).on([name]))
    });
    services.chain(hosts).collect()
}

/// Running services that break a required rule and cannot be migrated.
fn rule_alarms(overview: Overview<'_>) -> impl Iterator<Item = Alarm> {
    let misplaced = overview.services.with(IndexKey::Misplaced).filter(|(_, record)| record.misplaced);
    misplaced.filter_map(move |(name, record)| {
        let Phase::Started { owner } = record.phase else { return None };
        let why = match &record.moves.waits {
            _ if record.frozen => "it is frozen".to_owned(),
            _ if overview.context.locked => "the cluster is locked".to_owned(),
            Some(wait @ MoveWait::Blocked(_)) => super::reasons::move_wait(overview.context, wait),
            _ => return None,
        };
        let (rule, host) = (overview.broken_by(name, record)?, overview.context.node_name(owner));
        let text = format!("{name} violates {rule} by running on {host}, and cannot be moved: {why}");
        Some(AlarmKind::VmBreaksRule.alarm(text).on([host]).of([name]))
    })
}

fn copy_alarm(context: &Context, name: &ServiceName, record: &ServiceRecord, node: NodeId, copy: ExtraCopy) -> Alarm {
    let (host_name, owner) = (context.node_name(node), record.phase.owner().map(|owner| context.node_name(owner)));
    let twice = |more: &str| {
        let proper = owner.as_deref().unwrap_or("another host");
        let text = format!("{name} is running on {host_name}, although it belongs on {proper}{more}");
        AlarmKind::VmRunsTwice.alarm(text).on([&host_name].into_iter().chain(&owner))
    };
    let there = |kind: AlarmKind, words: String| kind.alarm(format!("{name} {words}")).on([&host_name]);
    let alarm = match (copy, &record.phase) {
        _ if name.is_resource_group() => {
            there(AlarmKind::ServiceHasCopy, format!("has active resources on {host_name}, where it should not run"))
        }
        (ExtraCopy::AskingOwner, _) if record.frozen => {
            twice("; only that host can tell whether it is running on both, and Belay fences no host for a frozen VM")
        }
        (ExtraCopy::AskingOwner, _) => twice("; Belay is checking whether it is running on both"),
        (ExtraCopy::BeingStopped, _) => {
            twice(&format!("; it is running on both, so Belay is killing the copy on {host_name}"))
        }
        (ExtraCopy::Tolerated, _) if record.frozen => there(
            AlarmKind::FrozenVmHasCopy,
            format!(
                "is running on {host_name}, where it should not. Belay does not stop that copy while the VM is frozen: \
                 stop it yourself, or unfreeze the VM"
            ),
        ),
        (ExtraCopy::Tolerated, Phase::Disabled) => there(
            AlarmKind::DisabledVmRuns,
            format!("is disabled and runs on {host_name}: stop it there, or enable it to let Belay manage it"),
        ),
        (ExtraCopy::Tolerated, Phase::Stopped { .. }) => there(
            AlarmKind::StoppedVmRuns,
            format!("was found running on {host_name}; Belay adopts it once that host confirms this"),
        ),
        (ExtraCopy::Tolerated, Phase::Failed { .. }) => there(
            AlarmKind::FailedVmHasCopy,
            format!("has failed, but a copy is running on {host_name}: stop that copy, then disable and enable the VM"),
        ),
        (ExtraCopy::Tolerated, _) => twice("; it may be running twice"),
    };
    alarm.of([name])
}

/// The alarm of a failed service that may still run.
fn failure_alarm(state: &State, name: &ServiceName, record: &ServiceRecord, now: Timestamp) -> Option<Alarm> {
    let Phase::Failed { at, why } = &record.phase else { return None };
    let host_name = state.node_name(*at);
    let alarm = match why {
        Failure::MovedAway => AlarmKind::VmLeftCluster.alarm(format!("{name} {}", moved_away(&host_name))),
        Failure::NotStopped { .. } if name.is_resource_group() => {
            let why = command(&["belay", "why", name.as_str()]);
            let outlook = super::member_fencing::outlook(state, *at, Fault::FailedStop, now);
            let next = outlook.map(|it| format!(". {it}")).unwrap_or_default();
            AlarmKind::ServiceNotStopped.alarm(format!(
                "{name} could not be stopped on {host_name} (run {why} to see which resources are still active){next}"
            ))
        }
        Failure::NotStopped { .. } => AlarmKind::VmNotStopped.alarm(format!(
            "{name} could not be stopped on {host_name}, and may still be running. Belay keeps retrying. Check its \
             QEMU process and storage on {host_name}"
        )),
    };
    Some(alarm.on([host_name]).of([name]))
}
