//! Incremental planning: decides whether the plans must examine all services after an entry, or only those that the
//! entry changed.
//!
//! The plans reached a fixed point after the previous entry. If the new entry changes nothing about the hosts, the
//! configuration or the cluster, they can therefore only have something to decide about the services that changed, and
//! about services that wait for those. Most entries in a large cluster are of this kind, for example the outcome of one
//! start. Examining all services each time would make a cold start of n VMs cost O(n²).
//!
//! The scope must depend only on the replicated state and the entry. If it depended on a local cache, members would
//! make different decisions.

use super::{leaving, shutdown};
use crate::mutant;
use crate::overview::Overview;
use crate::state::State;
use crate::state::decision::{ClusterOrder, Decision, HostOrder};
use crate::state::membership::record::{Readiness, ReadyFor};
use crate::state::services::{Changes, IndexKey};
use belay_proto::entry::{Entry, EntryPayload, Request};
use belay_proto::{ReplayRule, ServiceName};
use std::collections::BTreeSet;

/// While at most this many services are waiting, a plan re-evaluates all of them after each entry.
const SHORT_QUEUE_MAX: usize = 64;

/// Which services the plans have to examine.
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
        EntryPayload::Outcome { .. }
        | EntryPayload::Observation { .. }
        | EntryPayload::Request { request: Request::Service(_), .. }
        | EntryPayload::FoundDefinition { .. }
        | EntryPayload::Edited { .. }
        | EntryPayload::FileRead { .. }
        | EntryPayload::StartedWith { .. }
        | EntryPayload::SetAside { .. }
        | EntryPayload::Choices { .. }
        | EntryPayload::Disks { .. }
        | EntryPayload::DisksInUse { .. }
        | EntryPayload::Carried { .. }
        | EntryPayload::PutBack { .. } => true,
        // No plan that decides about services reads the data in these entries.
        EntryPayload::Tick
        | EntryPayload::Delays(_)
        | EntryPayload::Addresses(_)
        | EntryPayload::Nfs(_)
        | EntryPayload::UnprotectedDisks { .. }
        | EntryPayload::TapPutBack(_)
        | EntryPayload::WallClock { .. }
        | EntryPayload::CorosyncFile(_)
        | EntryPayload::CorosyncRead { .. }
        | EntryPayload::SignOfLife { .. }
        | EntryPayload::Watchdog { .. } => true,
        EntryPayload::DevicesChecked { .. } => overview.unheard_absentees().next().is_none(),
        // The heartbeat of a host that has never reported its VMs decides whether first starts wait for it.
        EntryPayload::Witness(_) => !overview.has_unseen_hosts(),
        // Several members may propose the same `Config` or `Silent` entry. Only the first copy has an effect.
        EntryPayload::Config { text } => *text == context.config_text,
        EntryPayload::Silent { node, .. } => !membership.is_online(*node),
        EntryPayload::Facts { host, .. } => {
            sender.is_some_and(|sender| sender.facts.as_ref() == Some(host) || !sender.takes_services())
        }
        EntryPayload::Inventory { .. } => {
            membership.takes_services(entry.from)
                && membership
                    .iter()
                    .all(|(_, host)| !matches!(host.readiness(ReadyFor::All), Readiness::Unverified { .. }))
        }
        EntryPayload::Checked { found, .. } => found.as_ref().is_none_or(|new| {
            let old = sender.into_iter().flat_map(|sender| &sender.check.found);
            old.chain(new).all(|found| !found.finding.kind.prevents_start())
        }),
        _ => false,
    };
    let moments = overview.hypervisor_wait_ends().into_iter().chain(leaving::next_moment(overview));
    let is_narrow = is_about_services
        && context.has(ReplayRule::LongQueuesKeepTheirHosts)
        // Any entry from a host that was considered unresponsive brings it back into the membership.
        && sender.is_none_or(|sender| sender.in_view())
        // A claim that waits for the witness may become a proof with any entry.
        && state.held_claims().next().is_none()
        // Guards change service records after the plans have run, so the state may not be at a fixed point.
        && services.count(IndexKey::InvariantViolation) == 0
        && moments.chain(shutdown::next_moment(overview)).all(|moment| moment > entry.time);
    if is_narrow { Scope::Changes } else { Scope::All }
}

/// Whether a decision may affect services that it does not name, so that the scope must widen to all services.
///
/// Decisions about a host or the cluster do, except for those listed here.
pub(crate) fn widens(decision: &Decision) -> bool {
    !matches!(
        decision,
        Decision::Service(..)
            | Decision::Host(_, HostOrder::Drain(_) | HostOrder::Watchdog { .. } | HostOrder::SwitchOn { .. })
            | Decision::Cluster(ClusterOrder::BeginChecks | ClusterOrder::RepeatChecks | ClusterOrder::BalanceAt(_))
    )
}

/// Whether so many services are indexed under `key` that re-evaluating all of them after each entry would be too
/// slow.
pub(crate) fn is_long(Overview { context, services, .. }: Overview<'_>, key: IndexKey) -> bool {
    let most = if mutant::queues_are_long() { 0 } else { SHORT_QUEUE_MAX };
    context.has(ReplayRule::LongQueuesKeepTheirHosts) && services.count(key) > most
}

/// The changed services, plus those that depend on them through at most `steps` dependency links.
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
