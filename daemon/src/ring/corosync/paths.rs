//! Judges the network path to each other host from knet's ping counters.
//!
//! Corosync answers no query while it synchronises a new ring, and over a broken path that can last for ever. So the
//! counters are sampled as soon as the token is late, and the last verdicts stand until corosync answers again.

use super::pongs::Sample;
use belay_proto::NodeId;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// A link is silent after this many pings in a row without a pong.
const SILENT_AFTER: u64 = 4;
/// A longer silence is an outage. Once that has ended, it does not count as a loss of packets.
const OUTAGE_AFTER: u64 = 10;
/// One missing pong may only be on its way.
const LOST_MIN: u64 = 2;

/// How well another host answers corosync's pings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PathState {
    Works,
    /// This percentage of the pings gets no answer, which is a tenth or more.
    Loses(u64),
    Silent,
}

/// What this host can see of a running corosync.
#[derive(Clone, Debug)]
pub(crate) struct Sight {
    /// When the token last arrived.
    pub(crate) token_seen: Instant,
    /// The token timeout.
    pub(crate) token: Duration,
    /// The paths that have been judged since they were asked for.
    pub(crate) paths: BTreeMap<NodeId, PathState>,
}

/// What the thread that queries corosync shares with one that must never wait for it.
#[derive(Debug, Default)]
pub(crate) struct Watched {
    /// `None` while corosync is not running.
    pub(super) sight: Option<Sight>,
    /// When the queries began that are under way.
    pub(super) asked: Option<Instant>,
    /// Sampling costs two calls for each link to each host, so it is off while the ring is calm.
    pub(crate) wants_paths: bool,
}

impl Watched {
    /// A corosync that has not even answered the first query is running too. Its token timeout is unknown.
    pub(crate) fn sight(&self, now: Instant) -> Option<Sight> {
        let token = Duration::from_secs(1);
        let unanswered = self.asked.filter(|asked| now.saturating_duration_since(*asked) > 2 * token);
        self.sight.clone().or(unanswered.map(|token_seen| Sight { token_seen, token, paths: BTreeMap::new() }))
    }
}

pub(crate) type Watch = Arc<Mutex<Watched>>;

/// The samples of all links since sampling began.
#[derive(Default)]
pub(super) struct PathLog {
    links: BTreeMap<(NodeId, u8), LinkLog>,
    sampled: Option<Instant>,
}

struct LinkLog {
    /// Losses count from here.
    first: Sample,
    /// The sample that showed the latest pong.
    answered: Sample,
    last: Sample,
}

impl LinkLog {
    fn unanswered(&self) -> u64 {
        self.last.pings.saturating_sub(self.answered.pings)
    }

    fn state(&self) -> Option<PathState> {
        let pings = self.last.pings.saturating_sub(self.first.pings);
        let pongs = self.last.pongs.saturating_sub(self.first.pongs);
        let lost = pings.saturating_sub(pongs);
        if self.unanswered() >= SILENT_AFTER {
            Some(PathState::Silent)
        } else if pongs == 0 {
            None
        } else if lost >= LOST_MIN && lost.saturating_mul(10) >= pings {
            Some(PathState::Loses(lost.saturating_mul(100) / pings))
        } else {
            Some(PathState::Works)
        }
    }
}

impl PathLog {
    pub(super) fn is_due(&self, now: Instant, token: Duration) -> bool {
        self.sampled.is_none_or(|at| now.duration_since(at) >= token / 4)
    }

    pub(super) fn add(&mut self, node: NodeId, link: u8, sample: Sample) {
        self.sampled = Some(sample.at);
        let log = self.links.entry((node, link)).or_insert(LinkLog { first: sample, answered: sample, last: sample });
        if sample.pongs != log.last.pongs {
            if log.unanswered() >= OUTAGE_AFTER {
                log.first = sample;
            }
            log.answered = sample;
        }
        log.last = sample;
    }

    /// Corosync uses the first link that answers, even if that loses packets and a later one does not.
    pub(super) fn paths(&self) -> BTreeMap<NodeId, PathState> {
        let mut paths = BTreeMap::new();
        for ((node, _), log) in &self.links {
            let path = paths.entry(*node).or_insert(Some(PathState::Silent));
            if *path == Some(PathState::Silent) {
                *path = log.state();
            }
        }
        paths.into_iter().filter_map(|(node, path)| Some((node, path?))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(links: &[&[(u64, u64)]]) -> Option<PathState> {
        let mut log = PathLog::default();
        for (link, samples) in (0..).zip(links) {
            for &(pings, pongs) in *samples {
                log.add(NodeId(2), link, Sample { at: Instant::now(), pings, pongs });
            }
        }
        log.paths().remove(&NodeId(2))
    }

    #[test]
    fn a_path_is_judged_by_the_first_link_that_answers() {
        let (works, loses, silent) = (&[(50, 40), (60, 49)][..], &[(50, 40), (60, 46)][..], &[(50, 40), (54, 40)][..]);
        assert_eq!(path(&[works]), Some(PathState::Works));
        assert_eq!(path(&[loses, works]), Some(PathState::Loses(40)));
        assert_eq!(path(&[silent, works]), Some(PathState::Works));
        assert_eq!(path(&[silent, silent]), Some(PathState::Silent));
        assert_eq!(path(&[&[(50, 40), (53, 40)]]), None, "too few pings");
    }

    #[test]
    fn an_outage_that_has_ended_is_no_loss() {
        assert_eq!(path(&[&[(50, 40), (70, 40), (72, 41), (74, 43)]]), Some(PathState::Works));
    }
}
