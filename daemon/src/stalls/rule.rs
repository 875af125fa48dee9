//! Decides when this host steps aside and when it returns. This file does no I/O.
//!
//! Both ends of a bad path see it, and they cannot talk. So each waits for a time that follows from what it sees, and the
//! stall is over before the second one's turn comes. All times count in token timeouts.

use crate::ring::corosync::{PathState, Sight};
use belay_proto::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The token is late after this long, and the paths are sampled for `SAMPLED_FOR` from then.
const LATE: f64 = 0.45;
const SAMPLED_FOR: f64 = 15.0;
/// An interruption counts as a stall after this long. Hosts that merely join cause shorter ones.
const STALLED: f64 = 0.9;
/// A stall is over when the ring has worked for this long. Over a broken path, it breaks again within 3.5.
const CALM: f64 = 5.0;
/// A path that breaks is judged to be bad within this time.
const JUDGED_WITHIN: f64 = 2.0;
/// A stall is reported when it has lasted this much longer than the loss of a host does.
const REPORTED: f64 = 4.0;
/// After a cold start, both ends step aside at once. This lets one return first.
const RETURNS_LATER: f64 = 10.0;

/// The first absence is short, so that the host is back before it is fenced. Each further one is twice as long, because
/// each try stalls the others again.
const FIRST_ABSENCE: Duration = Duration::from_secs(15);
const LONGEST_ABSENCE: Duration = Duration::from_secs(300);
/// The start of corosync is repeated after this long.
const STARTS_WITHIN: Duration = Duration::from_secs(10);

/// Where a host stands in a stall. The first one steps aside first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Turn {
    /// It has had no quorum before the stall, so its arrival is the cause.
    Newcomer,
    /// The same, but its corosync has stopped answering before any path was judged.
    BlindNewcomer,
    /// It has dropped out of the majority, or most of its paths are bad.
    Outsider,
    HigherId,
    LowerId,
    /// It has quorum without the other end.
    Insider,
    /// All other hosts may be seeing the same, and would go together.
    PeerOfLossyHost,
}

impl Turn {
    /// How much longer than the loss of a host the stall must last. The steps leave the others time to form their ring.
    fn wait(self) -> Option<f64> {
        match self {
            Self::Newcomer => Some(1.5),
            Self::Outsider | Self::BlindNewcomer => Some(5.0),
            Self::HigherId => Some(8.5),
            Self::LowerId => Some(12.0),
            Self::Insider => Some(19.0),
            Self::PeerOfLossyHost => None,
        }
    }
}

/// What the daemon knows of the ring and the cluster. During a stall, this may be from before it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Known {
    /// The hosts in the ring. Empty while the daemon is not connected.
    pub(crate) ring: BTreeSet<NodeId>,
    pub(crate) quorate: bool,
    /// How long the loss of a host interrupts the ring.
    pub(crate) settles_within: Option<Duration>,
    /// The votes of each configured host, and how many the cluster needs.
    pub(crate) votes: BTreeMap<NodeId, u32>,
    pub(crate) votes_needed: u32,
    pub(crate) may_step_aside: bool,
}

/// The bad paths of this host, by their other ends.
pub(super) type BadPaths = BTreeMap<NodeId, PathState>;

/// A stall that an administrator should know of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Trouble {
    pub(super) paths: BadPaths,
    pub(super) has_stepped_aside: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    StopCorosync,
    StartCorosync,
}

#[derive(Clone, Copy, Debug)]
struct Stall {
    began: Instant,
    last: Instant,
}

#[derive(Debug)]
pub(super) struct Rule {
    me: NodeId,
    /// The last call, and since when the calls have been punctual. A host that was frozen has not watched the ring.
    called: Instant,
    awake_since: Instant,
    late_at: Option<Instant>,
    /// Since when this host has no quorum, although a host outside its ring answers.
    left_out_since: Option<Instant>,
    stall: Option<Stall>,
    /// Since when each bad path has been bad without a break.
    bad_since: BTreeMap<NodeId, Instant>,
    /// The hosts of the last calm ring, if that had quorum.
    calm_ring: Option<BTreeSet<NodeId>>,
    trouble: Option<Trouble>,
    /// When this host starts its corosync again.
    returns_at: Option<Instant>,
    /// The length and the end of the last absence.
    absence: Option<(Duration, Instant)>,
}

impl Rule {
    pub(super) fn new(me: NodeId, now: Instant) -> Self {
        Self {
            me,
            called: now,
            awake_since: now,
            late_at: None,
            left_out_since: None,
            stall: None,
            bad_since: BTreeMap::new(),
            calm_ring: None,
            trouble: None,
            returns_at: None,
            absence: None,
        }
    }

    pub(super) fn trouble(&self) -> Option<&Trouble> {
        self.trouble.as_ref()
    }

    pub(super) fn returns_at(&self) -> Option<Instant> {
        self.returns_at
    }

    pub(super) fn wants_paths(&self) -> bool {
        self.late_at.is_some() || self.stall.is_some() || self.calm_ring.is_none()
    }

    /// Call this several times a second. `sight` is `None` while corosync is not running.
    pub(super) fn advance(&mut self, now: Instant, sight: Option<&Sight>, known: &Known) -> Option<Step> {
        let is_aside = self.trouble.as_ref().is_some_and(|it| it.has_stepped_aside);
        let is_due = self.returns_at.take_if(|at| *at <= now).is_some();
        let Some(sight) = sight else {
            let trouble = if is_aside { self.trouble.take() } else { None };
            let returns_at = if is_due { Some(now + STARTS_WITHIN) } else { self.returns_at };
            *self = Self { trouble, returns_at, absence: self.absence, ..Self::new(self.me, now) };
            return is_due.then_some(Step::StartCorosync);
        };
        // Corosync needs a moment to exit, which ends the stall.
        if is_aside && self.stall.is_some() && !is_due {
            return None;
        }
        if is_aside {
            self.trouble = None;
        }
        self.judge(now, sight, known)
    }

    fn judge(&mut self, now: Instant, sight: &Sight, known: &Known) -> Option<Step> {
        let tokens = |count: f64| sight.token.max(Duration::from_secs(1)).mul_f64(count);
        let stall = self.follow_stall(now, sight, known, tokens);
        let peers = self.peers(known);
        let is_bad = |(node, path): &(NodeId, PathState)| *path != PathState::Works && peers.contains(node);
        let paths = BadPaths::from_iter(sight.paths.iter().map(|(node, path)| (*node, *path)).filter(is_bad));
        self.bad_since = paths.keys().map(|peer| (*peer, self.bad_since.get(peer).copied().unwrap_or(now))).collect();
        // Hosts that fail one after another, or one that comes and goes, are separate causes and do not add up.
        let last_cause = self.bad_since.values().filter_map(|since| since.checked_sub(tokens(JUDGED_WITHIN))).max();
        let began = stall?.began;
        let lasts = now.saturating_duration_since(last_cause.map_or(began, |cause| cause.max(began)));
        let usual = known.settles_within.unwrap_or_else(|| sight.token.mul_f64(2.2));
        let turn = self.turn(sight, &paths, &peers, known)?;
        let others_go_on = peers.len() >= 2
            && peers.iter().filter_map(|peer| known.votes.get(peer)).sum::<u32>() >= known.votes_needed;
        if known.may_step_aside && others_go_on && turn.wait().is_some_and(|wait| lasts >= usual + tokens(wait)) {
            // The others must have settled before this host returns.
            let end = self.next_absence(now).max(now + usual + tokens(CALM + 1.0));
            let later = if paths.keys().any(|peer| *peer < self.me) { tokens(RETURNS_LATER) } else { Duration::ZERO };
            self.returns_at = Some(end + later);
            self.trouble = Some(Trouble { paths, has_stepped_aside: true });
            return Some(Step::StopCorosync);
        }
        if lasts >= usual + tokens(REPORTED) && !paths.is_empty() {
            self.trouble = Some(Trouble { paths, has_stepped_aside: false });
        }
        None
    }

    /// Returns the stall if the ring is not working at this moment.
    fn follow_stall(
        &mut self,
        now: Instant,
        sight: &Sight,
        known: &Known,
        tokens: impl Fn(f64) -> Duration,
    ) -> Option<Stall> {
        if now.duration_since(std::mem::replace(&mut self.called, now)) > tokens(1.0) {
            (self.awake_since, self.left_out_since) = (now, None);
            self.stall = self.stall.map(|_| Stall { began: now, last: now });
        }
        let token_seen = sight.token_seen.max(self.awake_since);
        if now.duration_since(token_seen) >= sight.token.mul_f64(LATE) {
            self.late_at = Some(now);
        }
        self.late_at.take_if(|at| now.duration_since(*at) > tokens(SAMPLED_FOR));
        let hears_outsider =
            sight.paths.iter().any(|(node, it)| *it != PathState::Silent && !known.ring.contains(node));
        let is_left_out = !known.ring.is_empty() && !known.quorate && hears_outsider;
        self.left_out_since = is_left_out.then(|| self.left_out_since.unwrap_or(now));
        let since = self.left_out_since.map_or(token_seen, |since| since.min(token_seen));
        if now.duration_since(since) >= sight.token.mul_f64(STALLED) {
            self.stall = Some(Stall { began: self.stall.map_or(since, |stall| stall.began), last: now });
            return self.stall;
        }
        if self.stall.is_none_or(|stall| now.duration_since(stall.last) >= tokens(CALM)) {
            (self.stall, self.trouble) = (None, None);
            self.calm_ring = known.quorate.then(|| known.ring.clone());
            if known.quorate {
                self.returns_at = None;
            }
        }
        None
    }

    /// The hosts whose paths count. One that was absent before the stall is silent for every host, and is no cause.
    fn peers(&self, known: &Known) -> BTreeSet<NodeId> {
        let mut peers = self.calm_ring.clone().unwrap_or_else(|| known.votes.keys().copied().collect());
        peers.remove(&self.me);
        peers
    }

    /// `None` if this host has no part in the stall.
    fn turn(&self, sight: &Sight, paths: &BadPaths, peers: &BTreeSet<NodeId>, known: &Known) -> Option<Turn> {
        let is_new = self.calm_ring.is_none();
        if is_new && sight.paths.is_empty() {
            return Some(Turn::BlindNewcomer);
        }
        // A host that hears nobody disturbs nobody.
        if paths.is_empty() || sight.paths.values().all(|path| *path == PathState::Silent) {
            return None;
        }
        let are_most_bad = paths.len() * 2 > peers.len();
        Some(if !are_most_bad && paths.values().all(|path| *path != PathState::Silent) {
            Turn::PeerOfLossyHost
        } else if is_new {
            Turn::Newcomer
        } else if !known.quorate || are_most_bad {
            Turn::Outsider
        } else if paths.keys().all(|peer| !known.ring.contains(peer)) {
            Turn::Insider
        } else if paths.keys().any(|peer| *peer < self.me) {
            Turn::HigherId
        } else {
            Turn::LowerId
        })
    }

    /// Begins an absence, and returns its end.
    fn next_absence(&mut self, now: Instant) -> Instant {
        let recent = self.absence.filter(|(_, ended)| now.saturating_duration_since(*ended) < LONGEST_ABSENCE);
        let length = recent.map_or(FIRST_ABSENCE, |(length, _)| (length * 2).min(LONGEST_ABSENCE));
        self.absence = Some((length, now + length));
        now + length
    }
}
