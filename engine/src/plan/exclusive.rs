//! Exclusive services run alone on their hosts, and the most important ones get a host first.
//!
//! The number is the priority, and 1 is the highest. A service that finds no empty host displaces a less important
//! one, which then looks for another host. Each displaced service has a lower priority than the one before, so two
//! services never displace each other in turn. A service is as important as those that depend on it. A service that failed to
//! start displaces no other until an administrator asks for it again. Otherwise it would stop other services again and again
//! without starting.

use crate::life::{AfterStop, Phase};
use crate::mutant::{self, Mutant};
use crate::overview::Overview;
use crate::placement::{Input, Obstacle, Weighed};
use crate::state::decision::{Cause, Decision, Draft, ServiceOrder, StopReason};
use crate::state::services::record::ServiceRecord;
use crate::state::services::wait::Hindrance;
use belay_proto::{NodeId, ServiceName};
use std::cmp::Reverse;

/// A service, and the host that it has for itself.
type Occupant<'a> = (&'a ServiceName, &'a ServiceRecord, NodeId);

/// Stops a less important exclusive service if that gives this one a host. Returns what this one then waits for.
pub(super) fn make_room(
    draft: &mut Draft<'_>,
    name: &ServiceName,
    weighed: &[Weighed],
    input: &Input,
) -> Option<Hindrance> {
    let overview @ Overview { context, services, .. } = draft.overview();
    context.policy(name)?.exclusive?;
    context.rules().importance(name)?;
    let record = services.get(name)?;
    let failed = record.search.rounds > 0 || record.search.last_failure.is_some();
    if failed || context.locked || context.disarmed.is_some() {
        return None;
    }
    let is_alone =
        |host: &&Weighed| host.obstacle == Some(Obstacle::NotEmpty) && input.host(host.node).load.services == 1;
    let occupied: Vec<NodeId> = weighed.iter().filter(is_alone).map(|host| host.node).collect();
    let owner = |other: &ServiceRecord| other.phase.owner().filter(|id| occupied.contains(id));
    let mut occupants: Vec<Occupant<'_>> = occupied
        .iter()
        .flat_map(|id| services.on(*id))
        .filter_map(|(other, known)| Some((other, known, owner(known)?)))
        .collect();
    occupants.sort_by_key(|(other, ..)| *other);
    if let Some((other, _, host)) = occupants.iter().find(|(_, known, _)| matches!(known.phase, Phase::Stopping { .. }))
    {
        return Some(Hindrance::TakesOver { service: (*other).clone(), host: *host });
    }
    let (other, host) = least_important(overview, name, record, &occupants, input)?;
    let then = AfterStop::Start { prefer: None, avoid: Some(host) };
    let stop = ServiceOrder::Stop { then, why: StopReason::MakesRoom { host, service: name.clone() } };
    let cause = Cause::from(record.last_event());
    draft.decide(Decision::Service(other.clone(), stop), cause);
    Some(Hindrance::TakesOver { service: other, host })
}

/// The service to displace: on the preferred host, else the least important one.
fn least_important(
    overview: Overview<'_>,
    name: &ServiceName,
    record: &ServiceRecord,
    occupants: &[Occupant<'_>],
    input: &Input,
) -> Option<(ServiceName, NodeId)> {
    let context = overview.context;
    let (policy, number) = (context.policy(name)?, context.rules().importance(name)?);
    let equals = mutant::is(Mutant::EqualsDisplaceEachOther);
    let found = occupants.iter().filter_map(|&(other, known, host)| {
        context.policy(other)?.exclusive?;
        let lower =
            context.rules().importance(other).filter(|theirs| *theirs > number || equals && *theirs == number)?;
        if !matches!(known.phase, Phase::Started { .. }) || known.request.is_some() || known.frozen {
            return None;
        }
        let mut without = input.clone();
        overview.take_out(&mut without, other);
        let is_preferred = record.search.prefer == Some(host);
        let rank = (!is_preferred, Reverse(overview.preference(policy, host, None)), Reverse(lower), host);
        without.obstacle(&record.wanted(name, policy), host).is_none().then_some((rank, other))
    });
    found.min().map(|((.., host), other)| (other.clone(), host))
}
