//! Decides whether to fence a member that still answers (invariant L5):
//!
//! > Unasked, Belay cuts the power of a host that shows signs of life only if that brings back a service that is down, and only
//! > after all that works there has left.
//!
//! Hanging storage, a silent libvirt and a failed stop all leave a service in a state that only the end of its host resolves,
//! because the kernel or libvirt may still carry out what it has accepted. [`weigh`] treats the three faults alike:
//!
//! 1. **Gain** (`outages.rs`, `cluster.rs`). A service is down or runs twice, placement finds another host for it, and the cluster
//!    can do without this one. Otherwise there is only an alarm.
//! 2. **Evacuation.** When the fault has lasted for its timeout, everything else migrates away, for at most `shutdown_timeout`.
//! 3. **Rest** (`bystanders.rs`). If anything that may work is left, the host is spared, unless the service has `self_fence`.
//!    Belay keeps trying to move what is left, and fences the host once it has gone.
//!
//! The result is never stored. The plan weighs again after each entry, and the alarms call the same function, so that they announce
//! exactly what the plan will do.

mod bystanders;
mod cluster;
mod outages;
mod released;

use super::{Plan, silent_libvirt};
use crate::overview::Overview;
use crate::state::State;
use crate::state::decision::{Cause, Decision, Draft, HostOrder, ServiceOrder};
use crate::state::membership::record::{Evacuation, NodeRecord};
use belay_proto::text::several;
use belay_proto::{NodeId, Rule, Span, Timestamp};
use bystanders::Bystander;
pub(crate) use cluster::NoGain;
pub(crate) use outages::{Fault, Gain, Outage};

pub(super) const PLAN: Plan = Plan { run, due };

/// An evacuation in which nothing can move is over after this time, which allows for a second round of migrations.
const BLOCKED_FOR: Span = Span::seconds(60);
/// After a failed stop, an empty host waits this long, so that its clients get their answers and its agent can see a resource that
/// has ended late.
const AFTER_FAILED_STOP: Span = Span::seconds(5);
/// It waits this long if it is repeating the stop.
const LAST_STOP_WITHIN: Span = Span::seconds(20);

/// What fencing a member would gain, and what it would cost.
pub(crate) struct Case<'a> {
    /// The services that are down until the fault or the host ends. The first one is the best reason to fence it.
    pub(crate) outages: Vec<Outage<'a>>,
    /// Whether fencing would bring that first service back.
    pub(crate) gain: Result<Gain, NoGain>,
    /// What may still work on the host.
    pub(crate) bystanders: Vec<Bystander>,
}

/// Weighs the fencing of a member. `None` if no service is down because of it.
pub(crate) fn weigh(state: &State, host: NodeId) -> Option<Case<'_>> {
    let mut judged = outages::judged(state, host);
    judged.sort_by_key(|(outage, gain)| (gain.is_err(), !outage.insists, gain.ok().map(|gain| gain.not_before)));
    let gain = judged.first()?.1;
    let outages: Vec<_> = judged.into_iter().map(|(outage, _)| outage).collect();
    Some(Case { bystanders: bystanders::on(state.overview(), host, &outages), outages, gain })
}

impl Case<'_> {
    /// The names of the bystanders for whose sake the host is spared if they do not leave.
    pub(crate) fn in_the_way(&self) -> Vec<String> {
        self.bystanders.iter().filter(|it| it.spares_host).map(|it| it.name.clone()).collect()
    }

    /// Whether it is certain that the host cannot be emptied, so that relocating its services would only interrupt them.
    pub(crate) fn is_hopeless(&self) -> bool {
        self.bystanders.iter().any(|it| it.spares_host && it.needs_libvirt)
    }
}

fn run(draft: &mut Draft<'_>) {
    if !draft.protocol().has(Rule::FencingIsWeighed) {
        return super::run(released::PLANS, draft);
    }
    if let Some(id) = released::needed_again(draft) {
        draft.decide(Decision::Host(id, HostOrder::Stay), Cause::Root);
    }
    super::run(&[silent_libvirt::PLAN], draft);
    for host in concerned(draft.overview()).map(|(id, _)| id).collect::<Vec<_>>() {
        let case = weigh(draft, host);
        let first = case.as_ref().and_then(|case| case.outages.first());
        let cause =
            first.filter(|it| it.fault != Fault::Storage).map_or(Cause::Root, |it| it.record.last_event().into());
        for decision in next_steps(draft, host, case.as_ref()) {
            draft.decide(decision, cause);
        }
    }
}

fn concerned(overview: Overview<'_>) -> impl Iterator<Item = (NodeId, &NodeRecord)> {
    overview.membership.iter().filter(move |(id, node)| node.evacuation.is_some() || overview.has_fencing_fault(*id))
}

fn next_steps(state: &State, host: NodeId, case: Option<&Case<'_>>) -> Vec<Decision> {
    let (overview, now, order) = (state.overview(), state.time(), |order| Decision::Host(host, order));
    let evacuation = state.node(host).and_then(|node| node.evacuation.as_ref());
    let mut ended = Vec::from_iter(evacuation.map(|_| order(HostOrder::Evacuate(None))));
    let Some(case) = case.filter(|case| !case.is_hopeless()) else { return ended };
    let (Ok(gain), Some(outage)) = (case.gain, case.outages.first()) else { return ended };
    if now < gain.not_before.max(cluster::held_until(state, host).unwrap_or_default()) {
        return Vec::new();
    }
    let service = outage.service.clone();
    match evacuation {
        None if case.bystanders.is_empty() && outage.fault != Fault::FailedStop => {}
        None => {
            let until = now + overview.context.shutdown_timeout();
            let for_storage = outage.fault == Fault::Storage;
            let evacuation = Evacuation { since: Some(now), for_storage, ..Evacuation::new(service, until) };
            return vec![order(HostOrder::Evacuate(Some(evacuation)))];
        }
        Some(evacuation) if now < end_of(evacuation, case, outage) => return Vec::new(),
        // Whoever has cleared the way may have repaired the host too, and the next regular stop may be minutes away.
        Some(evacuation)
            if evacuation.has_failed && outage.fault == Fault::FailedStop && case.in_the_way().is_empty() =>
        {
            let last_try = Evacuation { since: Some(now), ..Evacuation::new(service.clone(), now + LAST_STOP_WITHIN) };
            let stop = outage.record.next_stop().map(|_| Decision::Service(service, ServiceOrder::StopAgain));
            return stop.into_iter().chain([order(HostOrder::Evacuate(Some(last_try)))]).collect();
        }
        Some(_) if case.in_the_way().is_empty() => {}
        Some(evacuation) if evacuation.has_failed => return Vec::new(),
        Some(_) => {
            let other = several(&case.in_the_way());
            let spare = order(HostOrder::FailEvacuation { left: other.clone() });
            let stay_failed = Decision::Service(service, ServiceOrder::StayFailed { host, other });
            return if outage.fault == Fault::FailedStop { vec![spare, stay_failed] } else { vec![spare] };
        }
    }
    ended.push(order(match outage.fault {
        Fault::Storage => {
            let place = state.node(host).and_then(|node| node.hanging_storage.place_of(&service));
            HostOrder::GiveUp { place: place.unwrap_or_default().to_owned(), service, other: gain.other_host }
        }
        Fault::Libvirt => HostOrder::GiveUpForHypervisor(service),
        Fault::FailedStop => HostOrder::GiveUpForStop(service),
    }));
    ended
}

/// When an evacuation is over, so that the host is either fenced or spared.
fn end_of(evacuation: &Evacuation, case: &Case<'_>, outage: &Outage<'_>) -> Timestamp {
    let since = evacuation.since.unwrap_or_default();
    match outage.fault {
        _ if case.bystanders.iter().any(|it| it.is_leaving) => evacuation.until,
        _ if !case.bystanders.is_empty() => evacuation.until.min(since + BLOCKED_FOR),
        Fault::FailedStop if outage.record.is_stopped_again_by().is_some() => since + LAST_STOP_WITHIN,
        Fault::FailedStop => since + AFTER_FAILED_STOP,
        Fault::Storage | Fault::Libvirt => since,
    }
}

fn due(state: &State) -> Option<Timestamp> {
    if !state.protocol().has(Rule::FencingIsWeighed) {
        return super::due(released::PLANS, state);
    }
    let mut moments = vec![super::due(&[silent_libvirt::PLAN], state)];
    for (host, node) in concerned(state.overview()) {
        let Some(case) = weigh(state, host) else { continue };
        let end = node.evacuation.as_ref().zip(case.outages.first()).map(|(it, outage)| end_of(it, &case, outage));
        moments.extend([
            end,
            case.gain.ok().map(|it| it.not_before),
            node.spared_until,
            cluster::held_until(state, host),
        ]);
        moments.extend(case.outages.iter().map(Outage::may_cost_a_host_from));
        moments.extend(state.overview().services.on(host).map(|(_, record)| bystanders::boots_until(record)));
    }
    moments.into_iter().flatten().filter(|at| *at > state.time()).min()
}
