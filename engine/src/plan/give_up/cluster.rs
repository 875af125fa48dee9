//! Whether the cluster as a whole can afford to fence one of its members now.

use crate::life::Phase;
use crate::overview::Overview;
use crate::state::State;
use crate::state::fencing::unproven;
use crate::state::membership::record::{NodeRecord, Standing};
use belay_config::model::Method;
use belay_proto::{NodeId, Rule, Span, Timestamp};

/// Why fencing a member would bring no service back, or is not allowed now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoGain {
    /// The timeout for this fault is 0, which leaves the decision to the administrator.
    SwitchedOff,
    /// An administrator has just stopped, enabled or tested the service, and got the failure as the answer.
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
    /// The fence method leaves the host running with the service's IP address.
    AddressWouldStay,
    /// A service whose stop fails everywhere must not take one host after the other.
    HasJustCostAHost,
}

/// The other members, if they would keep their quorum and their storage without a host, and could prove that it is down.
pub(super) fn survivors(state: &State, id: NodeId) -> Result<Vec<NodeId>, NoGain> {
    let Overview { context, membership, .. } = state.overview();
    let record = membership.get(id).filter(|record| record.standing == Standing::Online).ok_or(NoGain::ShuttingDown)?;
    let proves = |method: &&Method| {
        !context.has(Rule::BlocklistsFence)
            || state.blocklist_gap(id, method).or_else(|| unproven::refusal(context, membership, id, method)).is_none()
    };
    let methods =
        &Vec::from_iter(context.host(id).ok_or(NoGain::NoFenceMethod)?.methods.iter().filter(proves).cloned());
    let has_method = methods.iter().any(|method| !state.fencing().is_wrong(id, method))
        && state.fencing().unusable(state.overview(), id, methods).is_none();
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

/// The other members, if they are a majority.
pub(super) fn majority_without(state: &State, id: NodeId) -> Option<Vec<NodeId>> {
    let rest: Vec<NodeId> = state.overview().membership.online().into_iter().filter(|other| *other != id).collect();
    state.are_majority(&rest).then_some(rest)
}

/// Whether most members have a trouble. Then its cause is not in one host.
pub(super) fn most_have(state: &State, trouble: impl Fn(&NodeRecord) -> bool) -> bool {
    let members = || state.overview().membership.iter().filter(|(_, record)| record.in_view());
    members().filter(|(_, record)| trouble(record)).count() * 2 > members().count()
}

/// Whether no host is being fenced, or is about to be.
pub(super) fn is_calm(state: &State) -> bool {
    let stays = |node: &NodeRecord| !node.in_view() || node.hanging_storage.gives_up().is_none();
    state.victims().next().is_none() && state.overview().membership.iter().all(|(_, node)| stays(node))
}

/// A host does not give up in the moment in which it gets a start, because the guards would refuse that start.
pub(super) fn held_until(state: &State, id: NodeId) -> Option<Timestamp> {
    let Overview { context, services, .. } = state.overview();
    let starts = services.on(id).filter(|(_, record)| record.phase == Phase::Starting { owner: id });
    let until = starts.filter_map(|(_, record)| record.transition).max()? + Span::seconds(1);
    (until > context.time && context.has(Rule::HostsVoteUntilFenced)).then_some(until)
}
