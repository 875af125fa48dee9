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

/// A managed switch reboots within this time.
const SWITCH_REBOOT: Span = Span::seconds(300);
/// The storage under a tie-breaker fails over within this time, when a controller loses power together with a host.
const STORAGE_FAILOVER: Span = Span::seconds(60);
/// The `silent_grace` of a new cluster. A cable is plugged in again within this time.
pub(crate) const SILENT_GRACE: Span = Span::seconds(10);

/// The watchdog timeout to configure. The current one is kept if the administrator has set it, if the failover of some
/// host already relies on the watchdog, or with a tie-breaker, which has its own default.
fn timeout(cluster: &Cluster, has_tie_breaker: bool) -> Option<Span> {
    let is_in_use = cluster.nodes.keys().any(|node| cluster.uses_watchdog(*node));
    let is_set = cluster.fence_daemon.watchdog_timeout != FenceDaemon::default().watchdog_timeout;
    (!is_in_use && !is_set && !has_tie_breaker).then_some(TIMEOUT)
}

/// The ride-out time that suits a cluster with watchdogs.
///
/// With fence devices it delays a failover only if they fail, so it can be long enough for the only switch to reboot.
pub(crate) fn recommended_ride_out(cluster: &Cluster, has_tie_breaker: bool) -> Option<Span> {
    if cluster.nodes.values().all(|node| !node.methods.is_empty()) && !cluster.has_two_links() {
        Some(SWITCH_REBOOT)
    } else {
        has_tie_breaker.then_some(STORAGE_FAILOVER)
    }
}

/// The ride-out time once [`use_watchdog`] has been applied.
pub(crate) fn ride_out(cluster: &Cluster, has_tie_breaker: bool) -> Span {
    cluster.fence_daemon.ride_out.or_else(|| recommended_ride_out(cluster, has_tie_breaker)).unwrap_or_default()
}

fn settings(pairs: &[(&str, &str)]) -> Vec<Edit> {
    set(&Subject::FenceDaemon, pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect())
}

/// The edits that enable the watchdog as a fallback for when the fence devices fail.
pub(crate) fn use_watchdog(cluster: &Cluster) -> Vec<Edit> {
    use_watchdog_if(cluster, cluster.tie_breaker().is_some())
}

/// The same, for a cluster that may get its tie-breaker in the same change.
pub(super) fn use_watchdog_if(cluster: &Cluster, has_tie_breaker: bool) -> Vec<Edit> {
    let ride_out =
        if cluster.fence_daemon.ride_out.is_none() { recommended_ride_out(cluster, has_tie_breaker) } else { None };
    let times = [("watchdog_timeout", timeout(cluster, has_tie_breaker)), ("ride_out", ride_out)];
    let times = times.into_iter().filter_map(|(name, time)| Some(settings(&[(name, &time?.to_string())])));
    settings(&[("watchdog", "fallback"), ("bmc_only", "")]).into_iter().chain(times.flatten()).collect()
}

/// The edits that record that the administrator accepts the risk, and undo [`use_watchdog`].
pub(crate) fn accept_bmc_only(cluster: &Cluster) -> Vec<Edit> {
    let mut pairs = vec![("bmc_only", "accept")];
    if cluster.fence_daemon.watchdog == WatchdogUse::Fallback {
        pairs.push(("watchdog", ""));
        pairs.extend((cluster.fence_daemon.watchdog_timeout == TIMEOUT).then_some(("watchdog_timeout", "")));
        let is_default = matches!(cluster.fence_daemon.ride_out, Some(SWITCH_REBOOT | STORAGE_FAILOVER));
        pairs.extend(is_default.then_some(("ride_out", "")));
    }
    settings(&pairs)
}

/// Explains to the administrator what the watchdog fallback does in this cluster, and which risk it adds.
pub(crate) fn explanation(cluster: &Cluster) -> String {
    let has_tie_breaker = cluster.tie_breaker().is_some();
    let timeout = timeout(cluster, has_tie_breaker).unwrap_or(cluster.fence_daemon.watchdog_timeout);
    let timeout = Span(timeout.0 + ride_out(cluster, has_tie_breaker).0);
    let risk = if cluster.has_two_links() {
        "Keep corosync's two links on separate switches: if both fail for that long, all\nhosts reset themselves."
    } else {
        "corosync has only one link here. If its switch is down for longer than that, ALL\n\
         hosts reset themselves with their VMs. A second link or a bond across two\n\
         switches prevents that, and so does belay disarm before planned work."
    };
    let later = if cluster.nodes.len() < 3 && !has_tie_breaker {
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
