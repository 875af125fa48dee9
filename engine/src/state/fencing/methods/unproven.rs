//! Handles fence agents that report success although the host may still be running, such as `fence_sbd` when no `sbd`
//! daemon reads its message.
//!
//! That is no proof, so such a method is skipped unless `unproven_fencing` overrides this. A host that has nothing else is
//! reported as unprotected.

use crate::state::context::Context;
use crate::state::membership::Membership;
use belay_config::model::{Cluster, Method, UnprovenFencing};
use belay_proto::{FeatureGate, NodeId};

pub(in crate::state) fn setting(context: &Context, config: &Cluster) -> UnprovenFencing {
    let refuses = context.has(FeatureGate::UnprovenAgentsAreRefused);
    config.fence_daemon.unproven_fencing.unwrap_or(if refuses {
        UnprovenFencing::Refuse
    } else {
        UnprovenFencing::Warn
    })
}

/// Why Belay skips this method, if it is unproven and the `unproven_fencing` setting rules it out.
pub(super) fn refusal(context: &Context, membership: &Membership, node: NodeId, method: &Method) -> Option<String> {
    let config = context.cluster()?;
    let device = config.unproven_device(method)?;
    let is_refused = match setting(context, config) {
        UnprovenFencing::Warn => membership.get(node)?.watchdog.timeout.is_some(),
        UnprovenFencing::Accept => false,
        UnprovenFencing::Refuse => true,
    };
    is_refused.then(|| format!("the success of {} does not prove that the host is off", device.agent))
}

/// Why the VMs of a host could run twice or stay down because of such a method, and what to do.
pub(crate) fn risk(context: &Context, membership: &Membership, node: NodeId) -> Option<String> {
    let (config, methods) = (context.cluster()?, &context.host(node)?.methods);
    let agent = &methods.iter().find_map(|method| config.unproven_device(method))?.agent;
    let effect = match setting(context, config) {
        _ if config.uses_watchdog(node)
            && membership.get(node).is_some_and(|it| it.watchdog.timeout.is_some() || !it.watchdog.wanted) =>
        {
            return None;
        }
        UnprovenFencing::Warn => "could run twice",
        UnprovenFencing::Refuse if methods.iter().all(|method| config.unproven_device(method).is_some()) => {
            "would not fail over until you run belay ack-fence"
        }
        UnprovenFencing::Accept | UnprovenFencing::Refuse => return None,
    };
    Some(format!(
        "{agent} reports success even if the host keeps running, so its VMs {effect}; use the watchdog, or a fence \
         device that cuts the power"
    ))
}
