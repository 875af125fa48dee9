//! Whether the plans look at all services after an entry, or only at those that it has changed.
//!
//! The plans have come to rest after the last entry. So if nothing has changed about the hosts, the configuration or the
//! cluster, they can only decide about services that have changed, and about those that wait for them. Most entries of a large
//! cluster are like that: the outcome of one start.
//!
//! What must never happen here: the scope depends on anything but the state and the entry. Members would decide differently.

use super::{leaving, shutdown};
use crate::mutant;
use crate::overview::Overview;
use crate::state::State;
use crate::state::decision::{ClusterOrder, Decision, HostOrder};
use crate::state::membership::record::{Readiness, ReadyFor};
use crate::state::services::{Changes, IndexKey};
use belay_proto::entry::{Entry, Request, What};
use belay_proto::{Rule, ServiceName};
use std::collections::BTreeSet;

/// Up to so many waiting services, a plan weighs all of them again after each entry.
const SHORT_QUEUE_MAX: usize = 64;

/// What the plans have to look at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    All,
    Changes,
}

/// The scope of an entry that is about to be applied.
pub(crate) fn of(state: &State, entry: &Entry) -> Scope {
    let overview @ Overview { context, membership, services } = state.overview();
    let sender = membership.get(entry.from);
    let is_about_services = match &entry.what {
        What::Outcome { .. }
        | What::Observation { .. }
        | What::Request { request: Request::Service(_), .. }
        | What::FoundDefinition { .. }
        | What::SetAside { .. }
        | What::Choices { .. }
        | What::Disks { .. }
        | What::DisksInUse { .. }
        | What::Carried { .. }
        | What::PutBack { .. } => true,
        // No plan about services reads what these report.
        What::Tick
        | What::Delays(_)
        | What::Addresses(_)
        | What::UnprotectedDisks { .. }
        | What::TapPutBack(_)
        | What::WallClock { .. }
        | What::DevicesChecked { .. }
        | What::CorosyncFile(_)
        | What::CorosyncRead { .. }
        | What::SignOfLife { .. }
        | What::Watchdog { .. } => true,
        // Each member may propose these, and only the first has an effect.
        What::Config { text } => *text == context.config_text,
        What::Silent { node, .. } => !membership.is_online(*node),
        What::Facts { host, .. } => {
            sender.is_some_and(|sender| sender.facts == Some(*host) || !sender.takes_services())
        }
        What::Inventory { .. } => {
            membership.takes_services(entry.from)
                && membership
                    .iter()
                    .all(|(_, host)| !matches!(host.readiness(ReadyFor::All), Readiness::Unverified { .. }))
        }
        What::Checked { found, .. } => found.as_ref().is_none_or(|new| {
            let old = sender.into_iter().flat_map(|sender| &sender.check.found);
            old.chain(new).all(|found| !found.finding.kind.prevents_start())
        }),
        _ => false,
    };
    let moments = overview.hypervisor_wait_ends().into_iter().chain(leaving::next_moment(overview));
    let is_narrow = is_about_services
        && context.has(Rule::LongQueuesKeepTheirHosts)
        // Any entry brings a silent host back.
        && sender.is_none_or(|sender| sender.in_view())
        // Guards change records after the plans.
        && services.count(IndexKey::Tripped) == 0
        && moments.chain(shutdown::next_moment(overview)).all(|moment| moment > entry.time);
    if is_narrow { Scope::Changes } else { Scope::All }
}

/// Whether a decision may concern services that it does not name. One about hosts or the cluster does, unless it is listed here.
pub(crate) fn widens(decision: &Decision) -> bool {
    !matches!(
        decision,
        Decision::Service(..)
            | Decision::Host(_, HostOrder::Drain(_) | HostOrder::Watchdog { .. } | HostOrder::SwitchOn { .. })
            | Decision::Cluster(ClusterOrder::BeginChecks | ClusterOrder::RepeatChecks | ClusterOrder::BalanceAt(_))
    )
}

/// Whether so many services have a concern that a plan must not weigh all of them after each entry.
pub(crate) fn is_long(Overview { context, services, .. }: Overview<'_>, concern: IndexKey) -> bool {
    let most = if mutant::queues_are_long() { 0 } else { SHORT_QUEUE_MAX };
    context.has(Rule::LongQueuesKeepTheirHosts) && services.count(concern) > most
}

/// The services that have changed, and those that depend on them in up to so many steps.
pub(super) fn with_dependants(overview: Overview<'_>, changes: &Changes, steps: usize) -> BTreeSet<ServiceName> {
    let mut all = changes.services.clone();
    let mut last: Vec<&ServiceName> = changes.services.iter().collect();
    for _ in 0..steps {
        let next = last.into_iter().flat_map(|name| overview.context.rules().dependants_of(name));
        last = next.filter(|name| all.insert((*name).clone())).collect();
        if last.is_empty() {
            break;
        }
    }
    all
}
