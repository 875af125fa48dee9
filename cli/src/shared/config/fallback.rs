//! Configuration edits for the case that a host loses power together with its BMC, so that fencing cannot succeed.
//!
//! The administrator either enables watchdog self-fencing as a fallback, or accepts the risk.

use super::edits::set;
use crate::shared::paths::uses_dlm;
use belay_config::Cluster;
use belay_config::edit::{Edit, Subject};
use belay_config::model::{FenceDaemon, WatchdogUse};
use belay_proto::Span;

/// The timeout for a watchdog that is only a fallback.
///
/// The BMC fences quickly in all other cases, so this timeout can be long enough to ride out a short network outage, or
/// a restart of `belayd` that takes as long as the default `daemon_grace`.
const TIMEOUT: Span = Span::seconds(30);

/// The watchdog timeout to configure. The current one is kept if the administrator has set it, if the failover of some
/// host already relies on the watchdog, or with a tie-breaker, which has its own default.
fn timeout(cluster: &Cluster, has_tie_breaker: bool) -> Option<Span> {
    let is_in_use = cluster.nodes.keys().any(|node| cluster.uses_watchdog(*node));
    let is_set = cluster.fence_daemon.watchdog_timeout != FenceDaemon::default().watchdog_timeout;
    (!is_in_use && !is_set && !has_tie_breaker).then_some(TIMEOUT)
}

/// The ride-out time to configure, if this host knows better than the default.
///
/// Waiting for a switch gains nothing with the DLM, which does not accept a host that rejoins without a reboot. The storage
/// under a tie-breaker gets its time even if that delays every failover.
fn new_ride_out(cluster: &Cluster, has_tie_breaker: bool) -> Option<Span> {
    let had_tie_breaker = cluster.tie_breaker().is_some();
    let is_repeated = cluster.fence_daemon.watchdog == WatchdogUse::Fallback && has_tie_breaker == had_tie_breaker;
    if is_repeated || is_ride_out_set(cluster) {
        return None;
    }
    let default = cluster.default_ride_out(has_tie_breaker);
    let for_storage = if has_tie_breaker { FenceDaemon::STORAGE_FAILOVER } else { Span::ZERO };
    let suitable = if uses_dlm() { for_storage } else { default.unwrap_or(for_storage) };
    (suitable != default.unwrap_or_default()).then_some(suitable)
}

fn is_ride_out_set(cluster: &Cluster) -> bool {
    cluster.fence_daemon.ride_out != cluster.default_ride_out(cluster.tie_breaker().is_some())
}

/// The ride-out time once [`use_watchdog`] has been applied.
pub(crate) fn ride_out(cluster: &Cluster, has_tie_breaker: bool) -> Span {
    let unchanged = if is_ride_out_set(cluster) {
        cluster.fence_daemon.ride_out
    } else {
        cluster.default_ride_out(has_tie_breaker)
    };
    new_ride_out(cluster, has_tie_breaker).or(unchanged).unwrap_or_default()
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
    let times =
        [("watchdog_timeout", timeout(cluster, has_tie_breaker)), ("ride_out", new_ride_out(cluster, has_tie_breaker))];
    let times = times.into_iter().filter_map(|(name, time)| Some(settings(&[(name, &time?.to_string())])));
    settings(&[("watchdog", "fallback"), ("bmc_only", "")]).into_iter().chain(times.flatten()).collect()
}

/// The edits that record that the administrator accepts the risk, and undo [`use_watchdog`].
pub(crate) fn accept_bmc_only(cluster: &Cluster) -> Vec<Edit> {
    let mut pairs = vec![("bmc_only", "accept")];
    if cluster.fence_daemon.watchdog == WatchdogUse::Fallback {
        pairs.push(("watchdog", ""));
        pairs.extend((cluster.fence_daemon.watchdog_timeout == TIMEOUT).then_some(("watchdog_timeout", "")));
        let is_default =
            matches!(cluster.fence_daemon.ride_out, Some(FenceDaemon::SWITCH_REBOOT | FenceDaemon::STORAGE_FAILOVER));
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
        "Keep corosync's two links on separate switches: if both fail for that long, and\nthe storage too, all hosts reset themselves."
    } else {
        "corosync has only one link here. If its switch takes the storage away for longer,\n\
         ALL hosts reset themselves with their VMs. A second link or a bond across two\n\
         switches prevents that, and so does belay disarm before planned work."
    };
    let later = if cluster.nodes.len() < 3 && !has_tie_breaker {
        "The watchdog is armed only once the cluster has three hosts or a tie-breaker.\n"
    } else {
        ""
    };
    format!(
        "If a host loses power, so does its BMC. Nothing confirms that the host is off,\n\
         and its VMs stay down. The watchdog covers that case: a host that has lost both the\n\
         majority and the witness resets itself after {timeout}, so the others can start its VMs.\n{risk}\n\
         {later}Test the watchdog once on each model of server: belayd --test-watchdog\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shared::config::witness::give_vote;

    /// The watchdog's timeout and ride-out time after a command, in seconds.
    fn after(command: fn(&Cluster) -> Vec<Edit>, hosts: u8, link: &str, settings: &str) -> (u64, Option<u64>) {
        let node = |id| {
            let link = link.replace('N', &format!("{id}"));
            format!(
                "<clusternode name='n{id}' nodeid='{id}'>{link}<fence><method><device name='d' port='{id}'/></method></fence></clusternode>"
            )
        };
        let text = format!(
            "<cluster name='c' config_version='1'><fence_daemon {settings}/><witness path='/w' id='{}'/><clusternodes>{}</clusternodes>\
             <fencedevices><fencedevice name='d' agent='fence_apc'/></fencedevices></cluster>",
            "1".repeat(32),
            (1..=hosts).map(node).collect::<String>()
        );
        let read = |text: &str| belay_config::read("cluster.conf", text).cluster.unwrap();
        let new = read(&belay_config::edit::apply(&text, &command(&read(&text))).unwrap());
        (new.fence_daemon.watchdog_timeout.0 / 1000, new.fence_daemon.ride_out.map(|time| time.0 / 1000))
    }

    #[test]
    fn the_commands_share_their_defaults_and_keep_what_is_set() {
        let (vote, second) = (|cluster: &Cluster| give_vote(cluster, true), "<altname name='bN'/>");
        assert_eq!(after(use_watchdog, 3, "", ""), (30, Some(300)));
        assert_eq!(after(use_watchdog, 3, second, ""), (30, None));
        assert_eq!(after(vote, 2, "", ""), (10, Some(300)));
        assert_eq!(after(vote, 4, second, "watchdog='fallback' watchdog_timeout='30'"), (30, Some(60)));
        assert_eq!(after(use_watchdog, 3, "", "ride_out='0' watchdog_timeout='20'"), (20, Some(0)));
        assert_eq!(after(use_watchdog, 3, "", "watchdog='fallback' watchdog_timeout='30'"), (30, Some(300)));
        assert_eq!(
            after(accept_bmc_only, 3, "", "watchdog='fallback' watchdog_timeout='30' ride_out='5m'"),
            (5, Some(300))
        );
    }
}
