//! Configuration edits for the case that a host loses power together with its BMC, so that fencing cannot succeed.
//!
//! The administrator either enables watchdog self-fencing as a fallback, or accepts the risk.

use super::edits::set;
use belay_config::Cluster;
use belay_config::edit::{Edit, Subject};
use belay_config::model::{FenceDaemon, WatchdogUse};
use belay_proto::Span;

/// The timeout for a watchdog that is only a fallback.
///
/// The BMC fences quickly in all other cases, so this timeout can be long enough to ride out a short network outage, or
/// a restart of `belayd` that takes as long as the default `daemon_grace`.
const TIMEOUT: Span = Span::seconds(30);

/// The watchdog timeout to configure. The current one is kept if the administrator has set it, or if the failover of
/// some host already relies on the watchdog.
fn timeout(cluster: &Cluster) -> Span {
    let present = cluster.fence_daemon.watchdog_timeout;
    let is_in_use = cluster.nodes.keys().any(|node| cluster.uses_watchdog(*node));
    if is_in_use || present != FenceDaemon::default().watchdog_timeout { present } else { TIMEOUT }
}

fn settings(pairs: &[(&str, &str)]) -> Vec<Edit> {
    set(&Subject::FenceDaemon, pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect())
}

/// The edits that enable the watchdog as a fallback for when the fence devices fail.
pub(crate) fn use_watchdog(cluster: &Cluster) -> Vec<Edit> {
    settings(&[("watchdog", "fallback"), ("watchdog_timeout", &timeout(cluster).to_string()), ("bmc_only", "")])
}

/// The edits that record that the administrator accepts the risk, and undo [`use_watchdog`].
pub(crate) fn accept_bmc_only(cluster: &Cluster) -> Vec<Edit> {
    let mut pairs = vec![("bmc_only", "accept")];
    if cluster.fence_daemon.watchdog == WatchdogUse::Fallback {
        pairs.push(("watchdog", ""));
        pairs.extend((cluster.fence_daemon.watchdog_timeout == TIMEOUT).then_some(("watchdog_timeout", "")));
    }
    settings(&pairs)
}

/// Explains to the administrator what the watchdog fallback does in this cluster, and which risk it adds.
pub(crate) fn explanation(cluster: &Cluster) -> String {
    let timeout = timeout(cluster);
    let risk = if cluster.has_two_links() {
        "Keep corosync's two links on separate switches: if both fail for that long, all\nhosts reset themselves."
    } else {
        "corosync has only one link here. If its switch is down for that long, as during a\n\
         reboot, ALL hosts reset themselves with their VMs. A second link or a bond across\n\
         two switches prevents that, and so does belay disarm before planned work."
    };
    let later = if cluster.nodes.len() < 3 && cluster.tie_breaker().is_none() {
        "The watchdog is armed only once the cluster has three hosts or a tie-breaker.\n"
    } else {
        ""
    };
    format!(
        "If a host loses power, so does its BMC. Nothing confirms that the host is off,\n\
         and its VMs stay down. The watchdog covers that case: a host that is cut off from\n\
         the majority resets itself after {timeout}, so the others can then start its VMs.\n{risk}\n\
         {later}Test the watchdog once on each model of server: belayd --test-watchdog\n"
    )
}
