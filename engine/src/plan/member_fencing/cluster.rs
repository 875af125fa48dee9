//! The cluster-wide preconditions for fencing a live member: the other hosts must keep their quorum and their storage,
//! and must be able to prove that the member is down.

use crate::life::Phase;
use crate::overview::Overview;
use crate::state::State;
use crate::state::fencing::methods::Purpose;
use crate::state::membership::record::{NodeRecord, NodeState};
use belay_proto::{NodeId, ReplayRule, Span, Timestamp};

/// Why fencing a member would not recover any service, or is not allowed at the moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoGain {
    /// The timeout for this fault is 0, which leaves the decision to the administrator.
    SwitchedOff,
    /// The failed stop followed an administrator's stop, enable or test command. The administrator got the failure as
    /// the answer, and decides what happens next.
    Attended,
    MostHostsHaveIt,
    Locked,
    Disarmed,
    /// The host or the whole cluster is shutting down.
    ShuttingDown,
    AnotherHostIsFenced,
    FencingHasFailed,
    StorageNeedsHost,
    NoFenceMethod,
    NeededForQuorum,
    NoOtherHost,
    /// The fence method only cuts off the storage, so the host would keep running with the service's virtual IP.
    AddressWouldStay,
    /// Another host was recently fenced for this service. A service whose stop fails everywhere must not get one host
    /// after another fenced.
    HasJustCostAHost,
}

/// The other online members, provided that they would keep their quorum and their storage without host `id`, and have a
/// way to prove that it is down.
pub(super) fn survivors(state: &State, id: NodeId) -> Result<Vec<NodeId>, NoGain> {
    let Overview { context, membership, .. } = state.overview();
    let record =
        membership.get(id).filter(|record| record.node_state == NodeState::Online).ok_or(NoGain::ShuttingDown)?;
    context.host(id).ok_or(NoGain::NoFenceMethod)?;
    let methods = state.usable_methods(id, Purpose::FenceMember);
    let has_method = !methods.is_empty() && state.overview().fails_for_all(id, &methods).is_none();
    if context.disarmed.is_some() {
        Err(NoGain::Disarmed)
    } else if record.health.report.needed_by_storage.is_some() {
        Err(NoGain::StorageNeedsHost)
    } else if record.spared_until.is_some_and(|until| until > context.time) {
        Err(NoGain::FencingHasFailed)
    } else if !has_method && record.watchdog.timeout.is_none() {
        Err(NoGain::NoFenceMethod)
    } else {
        majority_without(state, id).ok_or(NoGain::NeededForQuorum)
    }
}

/// The online members other than `id`, if they could go on without it.
pub(super) fn majority_without(state: &State, id: NodeId) -> Option<Vec<NodeId>> {
    let rest: Vec<NodeId> = state.overview().membership.online().into_iter().filter(|other| *other != id).collect();
    state.could_go_on(&rest).then_some(rest)
}

/// Whether more than half of the members have a fault. That points to a common cause, such as the storage server, which
/// fencing one host would not fix.
pub(super) fn majority_has(state: &State, trouble: impl Fn(&NodeRecord) -> bool) -> bool {
    let members = || state.overview().membership.iter().filter(|(_, record)| record.in_view());
    members().filter(|(_, record)| trouble(record)).count() * 2 > members().count()
}

/// Whether no host is being fenced or is about to be fenced.
pub(super) fn no_fencing_pending(state: &State) -> bool {
    let stays = |node: &NodeRecord| !node.in_view() || node.hanging_storage.fencing_decided().is_none();
    state.victims().next().is_none() && state.overview().membership.iter().all(|(_, node)| stays(node))
}

/// Until when fencing must be postponed because a start was just assigned to this host.
///
/// If both were decided at the same time, the guards would reject the start as one on a host that is to be fenced.
pub(super) fn held_until(state: &State, id: NodeId) -> Option<Timestamp> {
    let Overview { context, services, .. } = state.overview();
    let starts = services.on(id).filter(|(_, record)| record.phase == Phase::Starting { owner: id });
    let until = starts.filter_map(|(_, record)| record.transition).max()? + Span::seconds(1);
    (until > context.time && context.has(ReplayRule::HostsVoteUntilFenced)).then_some(until)
}
