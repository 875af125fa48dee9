//! What a simulated loss of hosts takes for granted. `belay simulate` and `belay check --survives` print the same warnings.

use crate::shared::checks::several;
use belay_engine::state::State;
use belay_proto::check::FindingKind;
use belay_proto::control::CheckReport;
use belay_proto::{NodeId, ServiceName};
use std::collections::BTreeSet;

/// The warnings about the loss of these hosts. `real` is the state of the running cluster, if the simulation began with it.
pub(crate) fn of_loss(simulated: &State, real: Option<&State>, failed: &BTreeSet<NodeId>) -> Vec<String> {
    let power_losses = failed.iter().filter_map(|host| power_loss_warning(simulated, real, *host));
    let locks = real.into_iter().flat_map(|real| lock_warnings(simulated, real, failed));
    power_losses.chain(locks).collect()
}

/// Names the tie-breaker if the remaining hosts have quorum only with its vote.
pub(crate) fn assumption(simulated: &State, failed: &BTreeSet<NodeId>) -> Option<String> {
    let config = simulated.config()?;
    let remaining = simulated.online().filter(|host| !failed.contains(host));
    let votes: u32 = remaining.filter_map(|host| Some(config.nodes.get(&host)?.votes)).sum();
    let witness = config.tie_breaker()?;
    (votes == config.votes_to_go_on()).then(|| {
        format!(
            "half of the hosts can go on only if the tie-breaker {} does not fail with the other half",
            witness.path
        )
    })
}

/// Warns if the host's BMC may lose power with it. Fencing always succeeds in a simulation, which would be a false
/// promise for such a host.
fn power_loss_warning(simulated: &State, real: Option<&State>, host: NodeId) -> Option<String> {
    let has_fallback = |state: &&State| {
        let Some((config, node)) = state.config().and_then(|it| Some((it, it.nodes.get(&host)?))) else { return false };
        config.uses_watchdog(host) || node.methods.iter().any(|method| config.relies_on_blocklist(node, method))
    };
    // Only the real cluster knows whether a configured fallback works. Without such a real state, assume that it does.
    let judged = if has_fallback(&simulated) { real.filter(has_fallback)? } else { simulated };
    let (name, risk) = (simulated.node_name(host), judged.power_loss_risk(host)?);
    Some(format!("if the BMC of {name} fails with it, its services wait for belay ack-fence instead: {risk}"))
}

/// Warns about VMs whose storage would keep the locks of the failed hosts.
fn lock_warnings(simulated: &State, real: &State, failed: &BTreeSet<NodeId>) -> Vec<String> {
    let owner = |vm: &str| simulated.service(&ServiceName::vm(vm).ok()?)?.phase.owner();
    let locks = real.check_results().findings.into_iter().filter(|it| it.finding.kind == FindingKind::StorageLock);
    let warning = |CheckReport { finding, mut vms, .. }| {
        vms.retain(|vm| owner(vm).is_some_and(|host| failed.contains(&host)));
        (!vms.is_empty()).then(|| format!("{}: {}", several(&vms), finding.text))
    };
    locks.filter_map(warning).collect()
}
