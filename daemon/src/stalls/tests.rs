//! Plays what hosts have seen of real corosync stalls, with a token timeout of one second.

use super::rule::{Known, Rule, Step};
use crate::ring::corosync::PathState::{self, Loses, Silent, Works};
use crate::ring::corosync::Sight;
use belay_proto::NodeId;
use std::time::{Duration, Instant};

const TICK: Duration = Duration::from_millis(200);

struct Host {
    rule: Rule,
    now: Instant,
    sight: Option<Sight>,
    known: Known,
}

impl Host {
    /// One of `count` hosts, whose corosync has just started.
    fn new(me: u32, count: u32) -> Self {
        let now = Instant::now();
        let votes = (1..=count).map(|id| (NodeId(id), 1)).collect();
        let known = Known { votes, votes_needed: count / 2 + 1, may_step_aside: true, ..Known::default() };
        let mut host = Self { rule: Rule::new(NodeId(me), now), now, sight: None, known };
        host.start_corosync();
        host
    }

    fn in_calm_ring(me: u32, count: u32) -> Self {
        let mut host = Self::new(me, count);
        host.enter(&Vec::from_iter(1..=count));
        assert_eq!(host.run(10.0, true), None);
        assert!(!host.rule.wants_paths());
        host
    }

    fn start_corosync(&mut self) {
        self.sight = Some(Sight { token_seen: self.now, token: Duration::from_secs(1), paths: [].into() });
    }

    fn enter(&mut self, ring: &[u32]) {
        self.known.ring = ring.iter().copied().map(NodeId).collect();
        self.known.quorate = ring.len() * 2 > self.known.votes.len();
    }

    fn see(&mut self, paths: &[(u32, PathState)]) {
        self.sight.as_mut().unwrap().paths = paths.iter().map(|(id, path)| (NodeId(*id), *path)).collect();
    }

    /// Returns after how many seconds the host took a step.
    fn run(&mut self, seconds: f64, token_runs: bool) -> Option<u64> {
        let began = self.now;
        while (self.now - began).as_secs_f64() < seconds {
            self.now += TICK;
            if token_runs && let Some(sight) = &mut self.sight {
                sight.token_seen = self.now;
            }
            match self.rule.advance(self.now, self.sight.as_ref(), &self.known) {
                Some(Step::StopCorosync) => {
                    (self.sight, self.known.quorate, self.known.ring) = (None, false, [].into())
                }
                Some(Step::StartCorosync) => self.start_corosync(),
                None => continue,
            }
            return Some((self.now - began).as_secs());
        }
        None
    }

    fn stall(mut self, paths: &[(u32, PathState)]) -> Option<u64> {
        self.see(paths);
        self.run(60.0, false)
    }
}

#[test]
fn the_ends_of_a_broken_path_take_turns_and_the_host_between_them_stays() {
    assert_eq!(Host::in_calm_ring(2, 3).stall(&[(1, Silent), (3, Works)]), Some(10));
    assert_eq!(Host::in_calm_ring(1, 3).stall(&[(2, Silent), (3, Works)]), Some(14));
    assert_eq!(Host::in_calm_ring(3, 3).stall(&[(1, Works), (2, Works)]), None);
}

#[test]
fn the_end_that_has_dropped_out_goes_first_and_the_one_with_quorum_last() {
    let (mut outside, mut inside) = (Host::in_calm_ring(1, 3), Host::in_calm_ring(2, 3));
    assert_eq!([outside.run(2.0, false), inside.run(2.0, false)], [None, None]);
    outside.enter(&[1]);
    outside.see(&[(2, Silent), (3, Works)]);
    assert_eq!(outside.run(60.0, true), Some(5), "its token runs in the ring of one");
    inside.enter(&[2, 3]);
    assert_eq!(inside.stall(&[(1, Silent), (3, Works)]), Some(19));
}

#[test]
fn a_host_that_loses_packets_goes_and_its_peers_stay() {
    assert_eq!(Host::in_calm_ring(1, 3).stall(&[(2, Loses(35)), (3, Loses(30))]), Some(7));
    assert_eq!(Host::in_calm_ring(2, 3).stall(&[(1, Loses(35)), (3, Works)]), None);
}

#[test]
fn an_ordinary_loss_or_split_moves_no_host_and_raises_no_alarm() {
    for (ring, paths) in [
        (&[1, 2, 3, 4][..], [(1, Works), (2, Works), (3, Works), (5, Silent)]),
        (&[3, 4], [(1, Silent), (2, Silent), (3, Works), (5, Silent)]),
        (&[4], [(1, Silent), (2, Silent), (3, Silent), (5, Silent)]),
    ] {
        let mut host = Host::in_calm_ring(4, 5);
        host.see(&paths);
        assert_eq!((host.run(5.0, false), host.rule.trouble()), (None, None));
        host.enter(ring);
        assert_eq!((host.run(600.0, true), host.rule.trouble()), (None, None));
    }
}

#[test]
fn a_host_that_was_dead_before_is_no_cause() {
    let mut host = Host::in_calm_ring(4, 5);
    host.enter(&[2, 3, 4, 5]);
    host.run(10.0, true);
    assert_eq!(host.stall(&[(1, Silent), (2, Works), (3, Works), (5, Works)]), None);
}

#[test]
fn a_host_only_reports_if_the_others_need_its_vote_or_it_may_not_go() {
    let (mut needed, mut disarmed) = (Host::in_calm_ring(2, 3), Host::in_calm_ring(2, 3));
    needed.enter(&[1, 2]);
    needed.run(10.0, true);
    disarmed.known.may_step_aside = false;
    for mut host in [needed, disarmed] {
        host.see(&[(1, Loses(35)), (3, Silent)]);
        assert_eq!(host.run(60.0, false), None);
        assert_eq!(host.rule.trouble().map(|it| it.has_stepped_aside), Some(false));
        host.run(6.0, true);
        assert_eq!(host.rule.trouble(), None);
    }
}

#[test]
fn the_time_in_which_a_host_was_frozen_does_not_count() {
    let mut host = Host::in_calm_ring(2, 3);
    host.see(&[(1, Silent), (3, Works)]);
    host.run(2.0, false);
    host.now += Duration::from_secs(60);
    assert_eq!(host.run(5.0, false), None);
}

#[test]
fn a_host_that_returns_in_vain_leaves_at_once_and_for_longer() {
    let mut host = Host::new(1, 3);
    for absence in [15, 30, 60, 120, 240, 300, 300] {
        host.see(&[(2, Silent), (3, Works)]);
        assert_eq!(host.run(60.0, false), Some(3));
        assert_eq!(host.run(1000.0, false), Some(absence));
    }
    host.enter(&[1, 2, 3]);
    host.run(600.0, true);
    host.see(&[(2, Silent), (3, Works)]);
    assert_eq!([host.run(60.0, false), host.run(1000.0, false)], [Some(14), Some(15)]);
}

#[test]
fn after_a_cold_start_the_ends_return_one_after_the_other() {
    let absences = [(1, 2), (2, 1)].map(|(me, other)| {
        let mut host = Host::new(me, 3);
        host.see(&[(other, Silent), (3, Works)]);
        host.run(60.0, false);
        host.run(60.0, false)
    });
    assert_eq!(absences, [Some(15), Some(25)]);
}

#[test]
fn an_administrator_ends_the_absence_by_starting_corosync() {
    let mut host = Host::new(1, 3);
    host.see(&[(2, Silent), (3, Works)]);
    host.run(60.0, false);
    assert_eq!(host.run(2.0, false), None);
    host.start_corosync();
    host.enter(&[1, 2, 3]);
    assert_eq!((host.run(60.0, true), host.rule.trouble()), (None, None));
}

#[test]
fn a_host_that_comes_and_goes_moves_no_other() {
    let mut host = Host::in_calm_ring(2, 3);
    for _ in 0..20 {
        host.see(&[(1, Silent), (3, Works)]);
        assert_eq!(host.run(2.2, false), None);
        host.see(&[(1, Works), (3, Works)]);
        assert_eq!(host.run(3.0, true), None);
    }
}

#[test]
fn a_host_that_boots_into_a_stall_goes_without_knowing_its_paths() {
    assert_eq!(Host::new(1, 3).stall(&[]), Some(7));
    assert_eq!(Host::in_calm_ring(1, 3).stall(&[]), None, "its corosync may only hang");
}

#[test]
fn a_start_of_corosync_that_has_failed_is_repeated() {
    let mut host = Host::new(1, 3);
    host.see(&[(2, Silent), (3, Works)]);
    assert_eq!([host.run(60.0, false), host.run(60.0, false)], [Some(3), Some(15)]);
    host.sight = None;
    assert_eq!(host.run(60.0, false), Some(10));
}
