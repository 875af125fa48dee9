//! Detects dead corosync links from knet's ping counters, sooner than knet itself declares them down.
//!
//! After a link has come up, knet waits up to ten times the link's timeout before it declares it down. Fencing waits
//! until the victim has stopped answering on all links, so that would delay the failover. This module applies the plain
//! timeout instead: a link is dead if pings were sent and no pong has arrived for that long.
//!
//! That needs two samples of the counters. The first is taken when the token is late, which precedes every loss of a
//! host, and the second when fencing asks.

use super::connection::read_millis;
use belay_proto::NodeId;
use belay_system::lock;
use rust_corosync::cmap;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// The minimum interval between samples. Each counter costs a call to corosync, which is busy forming the new ring.
const READ_EVERY: Duration = Duration::from_secs(5);
/// An older sample may predate a restart of corosync, which resets the counters.
const VALID_FOR: Duration = Duration::from_secs(30);
/// Fewer lost pings prove nothing, because this host itself may have been stalled.
const LOST_PINGS_MIN: u64 = 3;

/// The last sample of each link, and the link's timeout.
static SAMPLES: Mutex<BTreeMap<(NodeId, u8), (Sample, Duration)>> = Mutex::new(BTreeMap::new());

#[derive(Clone, Copy)]
pub(super) struct Sample {
    pub(super) at: Instant,
    pub(super) pings: u64,
    pub(super) pongs: u64,
}

impl Sample {
    pub(super) fn read(stats: &cmap::Handle, node: NodeId, link: u8) -> Option<Self> {
        let count = |name| match cmap::get(stats, &format!("stats.knet.node{node}.link{link}.{name}_packets")) {
            Ok(cmap::Data::UInt64(count)) => Some(count),
            _ => None,
        };
        Some(Self { pings: count("tx_ping")?, pongs: count("rx_pong")?, at: Instant::now() })
    }

    fn is_silent_since(self, before: Self, timeout: Duration) -> bool {
        self.pongs == before.pongs
            && self.pings.saturating_sub(before.pings) >= LOST_PINGS_MIN
            && (timeout..VALID_FOR).contains(&self.at.duration_since(before.at))
    }
}

/// Whether the last samples are old enough to take new ones.
pub(super) fn are_due() -> bool {
    lock(&SAMPLES).values().all(|(sample, _)| sample.at.elapsed() >= READ_EVERY)
}

/// Samples the counters of these links to each host.
pub(super) fn take_samples(
    stats: &cmap::Handle,
    settings: &cmap::Handle,
    nodes: impl Iterator<Item = NodeId>,
    links: &[u8],
) {
    let Ok(token) = read_millis(settings, "runtime.config.totem.token") else { return };
    let timeout = |link| read_millis(settings, &format!("runtime.config.totem.interface.{link}.knet_ping_timeout"));
    let links = Vec::from_iter(links.iter().map(|&link| (link, timeout(link).unwrap_or_default().max(token))));
    let read = |node, (link, timeout)| Some(((node, link), (Sample::read(stats, node, link)?, timeout)));
    let new = nodes.flat_map(|node| links.iter().filter_map(move |link| read(node, *link))).collect();
    *lock(&SAMPLES) = new;
}

/// Whether no pong has arrived on a link since its last sample, for at least the link's timeout and the token timeout.
pub(super) fn link_is_silent(stats: &cmap::Handle, node: NodeId, link: u8) -> bool {
    let known = lock(&SAMPLES).get(&(node, link)).copied();
    known.is_some_and(|(before, timeout)| {
        Sample::read(stats, node, link).is_some_and(|now| now.is_silent_since(before, timeout))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pings_without_any_answer_for_the_whole_timeout_are_silence() {
        let before = Sample { at: Instant::now(), pings: 50, pongs: 40 };
        for (ms, pings, pongs, is_silent) in [
            (1000, 55, 40, true),
            (999, 55, 40, false),
            (1000, 55, 41, false),
            (1000, 52, 40, false),
            (9000, 41, 40, false),
            (30_000, 99, 40, false),
        ] {
            let now = Sample { at: before.at + Duration::from_millis(ms), pings, pongs };
            assert_eq!(now.is_silent_since(before, Duration::from_secs(1)), is_silent, "{ms} {pings} {pongs}");
        }
    }
}
