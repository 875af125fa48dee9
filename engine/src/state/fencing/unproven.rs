//! Fence agents that report success although their host may be running, such as `fence_sbd` when no `sbd` reads its message.
//!
//! Earlier releases took that as proof, and an upgrade must not take the failover away from a cluster that has nothing else. So by
//! default such a method still counts unless the host's watchdog is a better proof, and the host is reported as unprotected.

use super::{Context, Membership};
use belay_config::model::{Method, UnprovenFencing};
use belay_proto::NodeId;

/// Why Belay does not use this method.
pub(crate) fn refusal(context: &Context, membership: &Membership, node: NodeId, method: &Method) -> Option<String> {
    let config = context.cluster()?;
    let device = config.unproven_device(method)?;
    let is_refused = match config.fence_daemon.unproven_fencing {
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
    let effect = match config.fence_daemon.unproven_fencing {
        _ if config.uses_watchdog(node)
            && membership.get(node).is_some_and(|it| it.watchdog.timeout.is_some() || !it.watchdog.wanted) =>
        {
            return None;
        }
        UnprovenFencing::Warn => "could run twice",
        UnprovenFencing::Refuse if methods.iter().all(|method| config.unproven_device(method).is_some()) => {
            "would wait for belay ack-fence"
        }
        UnprovenFencing::Accept | UnprovenFencing::Refuse => return None,
    };
    Some(format!(
        "{agent} succeeds even if the host keeps running, so its VMs {effect}; use the watchdog or a power switch"
    ))
}
