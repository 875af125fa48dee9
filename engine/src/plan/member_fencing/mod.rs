//! Decides whether to fence a live member: a host that is still in the cluster, but has a fault that keeps a service
//! down.
//!
//! Three faults have this effect: hung storage, an unresponsive libvirt, and a failed stop. In each case the service
//! cannot safely start elsewhere while the host is up, because the kernel or libvirt may still complete a write or a
//! start that it has already accepted. Fencing resolves that, but it also kills every healthy guest on the host.
//! Invariant L5 sets the trade-off:
//!
//! > Unless asked to, Belay fences a host that shows signs of life only if that recovers a service that is down, and
//! > only after everything that still works there has left.
//!
//! [`assess`] and the plan treat all three faults alike:
//!
//! 1. **Check the benefit** (`outages.rs`, `cluster.rs`). A service must be down or running twice because of the fault,
//!    placement must find another host for it, and the cluster must be able to do without this host. Otherwise Belay
//!    only raises an alarm.
//! 2. **Evacuate.** Once the fault has lasted for its timeout, all other services move away. They get at most
//!    `shutdown_timeout` for that.
//! 3. **Fence or spare** (`bystanders.rs`). If nothing that may be working is left, the host is fenced. Otherwise it is
//!    spared, and Belay keeps trying to move the remaining guests and fences the host once they have left. There are
//!    two exceptions: no guest spares the host if the affected service has `self_fence`, and neither does an unfrozen
//!    guest that depends on the service whose stop failed.
//!
//! For example, an NFS mount hangs on node1, where VM `db` has its disk. VM `web` runs there too, on other storage.
//! After `storage_timeout`, Belay migrates `web` away, fences node1, and starts `db` on node2. If `web` is frozen,
//! node1 is spared and `db` stays down.
//!
//! The result of `assess` is never stored. The plan recomputes it after each entry, so an evacuation is cancelled as
//! soon as the fault clears. The alarms call the same function, and therefore announce exactly what the plan will do.

mod bystanders;
mod cluster;
mod outages;
mod released;

use super::{Plan, unresponsive_libvirt};
use crate::overview::Overview;
use crate::plan::Draft;
use crate::state::State;
use crate::state::decision::{Cause, Decision, HostOrder, ServiceOrder};
use crate::state::membership::record::{Evacuation, NodeRecord};
use belay_proto::text::several;
use belay_proto::{NodeId, ReplayRule, Span, Timestamp};
use bystanders::Bystander;
pub(crate) use cluster::NoGain;
pub(crate) use outages::{Fault, Gain, Outage};

/// Takes every step except the fencing itself.
pub(super) const PLAN: Plan = Plan { run, due };
/// Decides the fencing. It runs after placement, because a waiting service may take the very capacity that the affected
/// service would need, and fencing would then recover nothing.
pub(super) const FENCE: Plan = Plan { run: fence, due: super::never };

/// The timeout of an evacuation in which none of the remaining guests can move. It leaves time for a second round of
/// migration attempts.
const BLOCKED_FOR: Span = Span::seconds(60);
/// After a failed stop, fencing of an empty host is delayed by this much, so that its clients still get their answers
/// and its resource agent can notice a resource that stopped late.
const AFTER_FAILED_STOP: Span = Span::seconds(5);
/// Replaces `AFTER_FAILED_STOP` while the host is retrying the stop.
const LAST_STOP_WITHIN: Span = Span::seconds(20);

/// The benefit and the cost of fencing one member.
pub(crate) struct FencingAssessment<'a> {
    /// The services that stay down until the fault clears or the host is fenced. The first is the strongest reason to
    /// fence.
    pub(crate) outages: Vec<Outage<'a>>,
    /// Whether fencing would recover the first of `outages`.
    pub(crate) gain: Result<Gain, NoGain>,
    /// The VMs and services that may still be working on the host.
    pub(crate) bystanders: Vec<Bystander>,
}

/// Evaluates the benefit and the cost of fencing a member. `None` if no fault on that host keeps a service down.
pub(crate) fn assess(state: &State, host: NodeId) -> Option<FencingAssessment<'_>> {
    let mut judged = outages::judged(state, host);
    // Strongest reason first: an outage that fencing would resolve, then one with `self_fence`, then the one whose
    // timeout expires first.
    judged.sort_by_key(|(outage, gain)| (gain.is_err(), !outage.has_self_fence, gain.ok().map(|gain| gain.not_before)));
    let gain = judged.first()?.1;
    let outages: Vec<_> = judged.into_iter().map(|(outage, _)| outage).collect();
    Some(FencingAssessment { bystanders: bystanders::on(state.overview(), host, &outages), outages, gain })
}

impl FencingAssessment<'_> {
    /// The names of the bystanders that prevent the fencing unless they leave.
    pub(crate) fn in_the_way(&self) -> Vec<String> {
        self.bystanders.iter().filter(|it| it.spares_host).map(|it| it.name.clone()).collect()
    }

    /// Whether the host certainly cannot be evacuated, because a VM that prevents the fencing cannot migrate without
    /// libvirt. Relocating its resource groups would then interrupt them for nothing.
    pub(crate) fn is_hopeless(&self) -> bool {
        self.bystanders.iter().any(|it| it.spares_host && it.needs_libvirt)
    }
}

fn run(draft: &mut Draft<'_>) {
    if !draft.protocol().has(ReplayRule::FencingIsWeighed) {
        return super::run(released::PLANS, draft);
    }
    if let Some(id) = released::needed_again(draft) {
        draft.decide(Decision::Host(id, HostOrder::CancelFencing), Cause::Root);
    }
    super::run(&[unresponsive_libvirt::PLAN], draft);
    take_steps(draft, |steps| !steps.iter().any(is_fencing));
}

fn fence(draft: &mut Draft<'_>) {
    if draft.protocol().has(ReplayRule::FencingIsWeighed) {
        take_steps(draft, |steps| steps.iter().any(is_fencing));
    }
}

fn is_fencing(decision: &Decision) -> bool {
    matches!(
        decision,
        Decision::Host(
            _,
            HostOrder::FenceForStorage { .. } | HostOrder::FenceForHypervisor(_) | HostOrder::FenceForFailedStop(_)
        )
    )
}

/// Takes the next steps for each host whose steps `is_wanted` accepts.
fn take_steps(draft: &mut Draft<'_>, is_wanted: fn(&[Decision]) -> bool) {
    for host in concerned(draft.overview()).map(|(id, _)| id).collect::<Vec<_>>() {
        let assessment = assess(draft, host);
        let first = assessment.as_ref().and_then(|assessment| assessment.outages.first());
        let cause =
            first.filter(|it| it.fault != Fault::Storage).map_or(Cause::Root, |it| it.record.last_event().into());
        let steps = next_steps(draft, host, assessment.as_ref());
        if is_wanted(&steps) {
            for decision in steps {
                draft.decide(decision, cause);
            }
        }
    }
}

/// The hosts that have one of the three faults, or an evacuation that may have to be cancelled.
fn concerned(overview: Overview<'_>) -> impl Iterator<Item = (NodeId, &NodeRecord)> {
    overview.membership.iter().filter(move |(id, node)| node.evacuation.is_some() || overview.has_fencing_fault(*id))
}

/// Advances one host through the steps in the module description: wait for the timeout, evacuate, then fence or spare.
fn next_steps(state: &State, host: NodeId, assessment: Option<&FencingAssessment<'_>>) -> Vec<Decision> {
    let (overview, now, order) = (state.overview(), state.time(), |order| Decision::Host(host, order));
    let evacuation = state.node(host).and_then(|node| node.evacuation.as_ref());
    // `orders` cancels the evacuation, if there is one. It is all that happens when there is no case for fencing.
    let mut orders = Vec::from_iter(evacuation.map(|_| order(HostOrder::Evacuate(None))));
    let Some(assessment) = assessment.filter(|assessment| !assessment.is_hopeless()) else { return orders };
    let (Ok(gain), Some(outage)) = (assessment.gain, assessment.outages.first()) else { return orders };
    if now < gain.not_before.max(cluster::held_until(state, host).unwrap_or_default()) {
        return Vec::new();
    }
    let service = outage.service.clone();
    // An arm that does not return falls through to the fencing below.
    match evacuation {
        None if assessment.bystanders.is_empty() && outage.fault != Fault::FailedStop => {}
        None => {
            let until = now + overview.context.shutdown_timeout();
            let for_storage = outage.fault == Fault::Storage;
            let evacuation = Evacuation { since: Some(now), for_storage, ..Evacuation::new(service, until) };
            return vec![order(HostOrder::Evacuate(Some(evacuation)))];
        }
        Some(evacuation) if now < end_of(evacuation, assessment, outage) => return Vec::new(),
        // The host was spared earlier, and the last bystander has now left. Whoever moved it may also have repaired the
        // host, and the next regular retry of the stop may be minutes away. Retry the stop once more before fencing.
        Some(evacuation)
            if evacuation.has_failed && outage.fault == Fault::FailedStop && assessment.in_the_way().is_empty() =>
        {
            let last_try = Evacuation { since: Some(now), ..Evacuation::new(service.clone(), now + LAST_STOP_WITHIN) };
            let stop = outage.record.next_stop().map(|_| Decision::Service(service, ServiceOrder::StopRetry));
            return stop.into_iter().chain([order(HostOrder::Evacuate(Some(last_try)))]).collect();
        }
        Some(_) if assessment.in_the_way().is_empty() => {}
        Some(evacuation) if evacuation.has_failed => return Vec::new(),
        Some(_) => {
            let other = several(&assessment.in_the_way());
            let spare = order(HostOrder::FailEvacuation { left: other.clone() });
            let stay_failed = Decision::Service(service, ServiceOrder::StayFailed { host, other });
            return if outage.fault == Fault::FailedStop { vec![spare, stay_failed] } else { vec![spare] };
        }
    }
    orders.push(order(match outage.fault {
        Fault::Storage => {
            let place = state.node(host).and_then(|node| node.hanging_storage.place_of(&service));
            HostOrder::FenceForStorage { place: place.unwrap_or_default().to_owned(), service, other: gain.other_host }
        }
        Fault::Libvirt => HostOrder::FenceForHypervisor(service),
        Fault::FailedStop => HostOrder::FenceForFailedStop(service),
    }));
    orders
}

/// When the evacuation is over, at which point the host is either fenced or spared.
fn end_of(evacuation: &Evacuation, assessment: &FencingAssessment<'_>, outage: &Outage<'_>) -> Timestamp {
    let since = evacuation.since.unwrap_or_default();
    match outage.fault {
        _ if assessment.bystanders.iter().any(|it| it.is_leaving) => evacuation.until,
        _ if !assessment.bystanders.is_empty() => evacuation.until.min(since + BLOCKED_FOR),
        Fault::FailedStop if outage.record.retries_stop_on().is_some() => since + LAST_STOP_WITHIN,
        Fault::FailedStop => since + AFTER_FAILED_STOP,
        Fault::Storage | Fault::Libvirt => since,
    }
}

fn due(state: &State) -> Option<Timestamp> {
    if !state.protocol().has(ReplayRule::FencingIsWeighed) {
        return super::due(released::PLANS, state);
    }
    let mut moments = vec![super::due(&[unresponsive_libvirt::PLAN], state)];
    for (host, node) in concerned(state.overview()) {
        let Some(assessment) = assess(state, host) else { continue };
        let end = node
            .evacuation
            .as_ref()
            .zip(assessment.outages.first())
            .map(|(it, outage)| end_of(it, &assessment, outage));
        moments.extend([
            end,
            assessment.gain.ok().map(|it| it.not_before),
            node.spared_until,
            cluster::held_until(state, host),
        ]);
        moments.extend(assessment.outages.iter().map(Outage::rate_limit_ends));
        moments.extend(state.overview().services.on(host).map(|(_, record)| bystanders::boots_until(record)));
    }
    moments.into_iter().flatten().filter(|at| *at > state.time()).min()
}
