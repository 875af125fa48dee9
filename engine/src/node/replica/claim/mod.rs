//! The tie-breaker: a round with exactly half of the votes opens its term only after it has won a claim on the witness.
//!
//! ```text
//!   round complete ──► each voter stores the promise ──► the lowest voter makes ──► ClaimWon ──► each member gives
//!                      and sends ReadyToClaim            an attempt                              corosync the vote
//!                             ▲                            │ outbid                                     │
//!                             └──────── a new round ◄──────┘                                    Quorate, as usual
//! ```
//!
//! A majority never needs the witness. The argument of `replica/mod.rs` still holds, because every majority shares a
//! host with every half, provided that a half commits only what all its voters have stored. Two halves need not share a
//! host, and the claims on the witness order them instead (`attempt.rs`).
//!
//! A win holds for one term. A claim is never withdrawn and never expires, because the half may have committed entries
//! that no other host has. A later term supersedes it without a write, as soon as a host has stored that term.
//!
//! `model.rs` checks the protocol exhaustively for small clusters.

mod attempt;
#[cfg(test)]
mod model;

use super::Replica;
use super::sync::{Joined, Stage};
use crate::mutant::{self, Mutant};
use crate::node::{Action, HEARTBEAT_MS, Now, SILENT_AFTER_MS, Step};
use crate::state::Half;
use attempt::{Attempt, End};
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::history::Severity;
use belay_proto::ring::{RingMessage, RoundId};
use belay_proto::text::clean;
use belay_proto::witness::Fault;
use belay_proto::witness::service::Order;
use belay_proto::witness::vote::{Ballot, Base, Claim, Records};
use belay_proto::{NodeId, NodeMode, Term, hash};
use std::collections::BTreeMap;

/// After this time an access to the witness is reported as hanging.
const SLOW_AFTER_MS: u64 = 5000;
/// After this time the attempt begins again, because the order or its answer may have been lost.
const LOST_AFTER_MS: u64 = 30_000;
/// A half leaves out a member that has been silent for this long. It must do so before its own watchdogs fire, which it
/// cannot feed without that member.
const LEFT_OUT_AFTER_MS: u64 = 3000;
/// For how long a request makes an idle half claim the witness. That is longer than the request waits, so that the
/// command succeeds when it is repeated after a slow attempt.
const ASKED_FOR_MS: u64 = 60_000;

/// A half's progress towards one term.
#[derive(Debug, Default)]
pub(super) struct Contest {
    has_announced: bool,
    /// When this member last asked for a claim.
    asked_ms: Option<u64>,
    /// The voters that are ready, with what they have on disk.
    ready: BTreeMap<NodeId, Base>,
    /// Only the lowest voter makes attempts.
    run: Run,
    obstacle: Option<Obstacle>,
    pub(super) won: Option<Half>,
}

#[derive(Debug, Default)]
enum Run {
    #[default]
    NotBegun,
    /// An attempt begins at this time.
    Pauses(u64),
    Calls {
        attempt: Attempt,
        id: u64,
        since_ms: u64,
    },
    /// A new round, and with it a higher term, is due at this time.
    Outbid(u64),
    Ended,
}

#[derive(Debug, PartialEq, Eq)]
enum Obstacle {
    Refused(Claim),
    Fails(Fault),
    /// The half is idle, and makes no attempt.
    Abstains,
}

impl Replica {
    fn joined(&self) -> Option<&Joined> {
        if let Stage::Joined(joined @ Joined { incoming: None, .. }) = &self.stage { Some(joined) } else { None }
    }

    fn contest_mut(&mut self) -> Option<&mut Contest> {
        if let Stage::Joined(joined) = &mut self.stage { Some(&mut joined.contest) } else { None }
    }

    /// The half that has won the current term, or the one that is about to open.
    pub(crate) fn won(&self) -> Option<&Half> {
        self.joined()?.contest.won.as_ref()
    }

    /// The members that can vote, if they need the witness's vote to open a term.
    pub(crate) fn half(&self) -> Option<Half> {
        self.half_without(&[])
    }

    /// Whether the members are a half that has no term yet.
    pub(crate) fn is_tied(&self) -> bool {
        !self.term_is_open && self.half().is_some()
    }

    fn half_without(&self, silent: &[NodeId]) -> Option<Half> {
        let round = if self.state.has_tie_breaker() { &self.joined()?.round } else { return None };
        let able = round.hellos().iter().filter(|(id, hello)| !hello.stalls && !silent.contains(id));
        Half::of(&self.state.voter_sets(), &Vec::from_iter(able.map(|(id, _)| *id)))
    }

    /// See [`belay_proto::ring::Hello::stalls`].
    pub(super) fn stalls(&self) -> bool {
        self.state.has_tie_breaker() && self.disk.blocked_by().is_some()
    }

    /// Opens a new round if the present one counts on a member that cannot acknowledge anything: this host, whose store
    /// hangs, or one whose daemon does. The other half could otherwise commit nothing, although it may go on alone.
    pub(crate) fn review_voters(&mut self, step: &mut Step) {
        let Some(Joined { round, .. }) = self.joined() else { return };
        let me = self.me();
        // A member sends nothing while it receives a snapshot.
        let limit_ms = |id| if self.commit.has_acknowledged(id) { LEFT_OUT_AFTER_MS } else { SILENT_AFTER_MS };
        let silent = Vec::from_iter(round.members().iter().copied().filter(|id| round.lag_ms(*id, me) > limit_ms(*id)));
        if !silent.is_empty() && self.half_without(&silent).is_some_and(|half| Some(&half) != self.won()) {
            self.open_round(step, silent);
        } else if round.hellos().get(&me).is_some_and(|hello| hello.stalls != self.stalls()) {
            self.open_round(step, Vec::new());
        }
    }

    /// Tells the lowest voter that a request is waiting on this host, by repeating `ReadyToClaim`.
    ///
    /// A message of its own could not be sent during a rolling upgrade. Older members ignore the repetition, and always
    /// claim.
    pub(crate) fn ask_for_claim(&mut self, step: &mut Step) {
        let Some(Joined { id, term_votes, contest, .. }) = self.joined() else { return };
        let Some(&stored) = contest.ready.get(&self.me()) else { return };
        if contest.asked_ms.is_none_or(|at| step.now.ms_since(at) >= HEARTBEAT_MS) {
            step.broadcast(RingMessage::ReadyToClaim { round: *id, term: term_votes.term(), stored });
            self.contest_mut().into_iter().for_each(|contest| contest.asked_ms = Some(step.now.mono_ms));
        }
    }

    /// Whether a member has recently asked for a claim, and no term has opened since.
    pub(crate) fn is_asked_to_claim(&self, now: Now) -> bool {
        self.claim_asked.is_some_and(|(at, term)| term == self.state.term() && now.ms_since(at) < ASKED_FOR_MS)
    }

    /// Takes the next step of a half that has no term yet. `delay_ms` says how long it lets the other half go first, or
    /// that it must not begin an attempt at present.
    pub(crate) fn contest(&mut self, step: &mut Step, delay_ms: impl FnOnce(&Self, &Half) -> Option<u64>) {
        if self.term_is_open || self.won().is_some() {
            return;
        }
        let Some((half, Joined { id, term_votes, contest, .. })) = self.half().zip(self.joined()) else { return };
        let (round, term, now_ms) = (*id, term_votes.term(), step.now.mono_ms);
        if let Some(stored) = self.disk.base_for(term)
            && !contest.has_announced
            && self.voter.may_claim()
        {
            step.broadcast(RingMessage::ReadyToClaim { round, term, stored });
            return self.contest_mut().into_iter().for_each(|contest| contest.has_announced = true);
        }
        let bases: Option<Vec<Base>> = half.voters.iter().map(|voter| contest.ready.get(voter).copied()).collect();
        let Some(base) = bases.and_then(|bases| bases.into_iter().max()) else { return };
        if half.voters.first() != Some(&self.me()) {
            return;
        }
        let claim = Claim { ballot: Ballot { term, node: self.me() }, voters: half.voters.clone(), base };
        match contest.run {
            Run::NotBegun if mutant::is(Mutant::HalfNeedsNoClaim) => self.end_attempt(step, End::Won),
            Run::NotBegun => match delay_ms(self, &half) {
                None => self.abstain(step),
                Some(0) => self.call_witness(step, Attempt::new(claim)),
                Some(delay_ms) => self.set_run(Run::Pauses(now_ms + delay_ms)),
            },
            Run::Pauses(until_ms) => match delay_ms(self, &half) {
                None => self.abstain(step),
                Some(_) if until_ms <= now_ms => self.call_witness(step, Attempt::new(claim)),
                Some(_) => {}
            },
            Run::Calls { since_ms, .. } if step.now.ms_since(since_ms) > LOST_AFTER_MS => {
                self.call_witness(step, Attempt::new(claim));
            }
            Run::Calls { since_ms, .. } if step.now.ms_since(since_ms) > SLOW_AFTER_MS => {
                self.note_obstacle(step, Obstacle::Fails(Fault::Hangs));
            }
            Run::Outbid(at_ms) if at_ms <= now_ms => {
                self.set_run(Run::Ended);
                self.open_round(step, Vec::new());
            }
            _ => {}
        }
    }

    pub(crate) fn contest_due_ms(&self) -> Option<u64> {
        match self.joined()?.contest.run {
            Run::Pauses(at_ms) | Run::Outbid(at_ms) => Some(at_ms),
            Run::NotBegun | Run::Calls { .. } | Run::Ended => None,
        }
    }

    fn set_run(&mut self, run: Run) {
        if let Some(contest) = self.contest_mut() {
            contest.run = run;
        }
    }

    fn abstain(&mut self, step: &mut Step) {
        self.set_run(Run::NotBegun);
        // A refusal stays true, and tells the administrator more. A host that is only leaving has nothing to report.
        let is_refused = self.joined().is_some_and(|it| matches!(it.contest.obstacle, Some(Obstacle::Refused(_))));
        if !is_refused && self.own_record().is_some_and(|record| record.mode.current != NodeMode::Active) {
            self.note_obstacle(step, Obstacle::Abstains);
        }
    }

    fn call_witness(&mut self, step: &mut Step, attempt: Attempt) {
        let is_right = |id| self.half().is_some_and(|half| half.witness == id);
        let place = self.state.place_of_vote(self.me()).filter(|place| is_right(place.witness.id));
        let Some(place) = place else {
            return self.retry_later(step, Obstacle::Fails(Fault::Fails("its key is not known yet".to_owned())));
        };
        // The service outlives this daemon, and may still answer an earlier one. The monotonic clock tells them apart.
        self.last_call = (self.last_call + 1).max(step.now.mono_ms.saturating_mul(1000));
        let (id, call) = (self.last_call, attempt.call());
        step.push(Action::Witness(Order::Vote { id, place: Box::new(place), call }));
        self.set_run(Run::Calls { attempt, id, since_ms: step.now.mono_ms });
    }

    /// The connection to `belay-witness.service` has been made or lost, so an open call gets no answer.
    pub(crate) fn witness_reconnects(&mut self, step: &Step) {
        if self.joined().is_some_and(|joined| matches!(joined.contest.run, Run::Calls { .. })) {
            self.set_run(Run::Pauses(step.now.mono_ms));
        }
    }

    pub(crate) fn witness_answered(&mut self, step: &mut Step, answered: u64, result: Result<Records, Fault>) {
        let Some(Run::Calls { attempt, id, .. }) = self.joined().map(|joined| &joined.contest.run) else { return };
        if *id != answered {
            return;
        }
        let mut attempt = attempt.clone();
        match result.map(|read| attempt.advance(&read)) {
            Ok(None) => self.call_witness(step, attempt),
            Ok(Some(end)) => self.end_attempt(step, end),
            Err(fault) => self.retry_later(step, Obstacle::Fails(fault)),
        }
    }

    fn end_attempt(&mut self, step: &mut Step, end: End) {
        let Some(Joined { id, term_votes, .. }) = self.joined() else { return };
        match end {
            End::Won => {
                step.broadcast(RingMessage::ClaimWon { round: *id, term: term_votes.term() });
                self.set_run(Run::Ended);
            }
            End::Refused(claim) => self.retry_later(step, Obstacle::Refused(claim)),
            // The next round's term is above every promise. The pause differs between rivals, so that one gets ahead.
            End::Outbid(term) => {
                self.disk.promise(step, term);
                let pause_ms = hash::extend(hash::of(&term.0.to_le_bytes()), &self.me().0.to_le_bytes()) % 251;
                self.set_run(Run::Outbid(step.now.mono_ms + pause_ms));
            }
        }
    }

    fn retry_later(&mut self, step: &mut Step, obstacle: Obstacle) {
        self.note_obstacle(step, obstacle);
        self.set_run(Run::Pauses(step.now.mono_ms + HEARTBEAT_MS));
    }

    fn note_obstacle(&mut self, step: &mut Step, obstacle: Obstacle) {
        let Some(contest) = self.contest_mut().filter(|it| it.obstacle.as_ref() != Some(&obstacle)) else { return };
        contest.obstacle = Some(obstacle);
        self.claim_alarm().into_iter().for_each(|alarm| step.log(Severity::Critical, alarm.text));
    }

    pub(super) fn ready_to_claim(&mut self, now: Now, from: NodeId, (round, term): (RoundId, Term), stored: Base) {
        let Some(joined) = self.stage.joined(round).filter(|joined| joined.term_votes.term() == term) else { return };
        // A repetition comes from `ask_for_claim`, whose request cannot wait for the end of a long pause.
        if joined.contest.ready.insert(from, stored).is_some() && !self.term_is_open {
            self.claim_asked = Some((now.mono_ms, self.state.term()));
            if let Run::Pauses(until_ms) = &mut joined.contest.run {
                *until_ms = (*until_ms).min(now.mono_ms + HEARTBEAT_MS);
            }
        }
    }

    /// Executors and the DLM ask corosync for quorum, and each host's corosync counts only its own vote of the device.
    pub(super) fn claim_won(&mut self, step: &mut Step, round: RoundId, term: Term) {
        let half = if self.term_is_open { None } else { self.half() };
        let joined = self.stage.joined(round).filter(|joined| joined.term_votes.term() == term);
        let Some((half, joined)) = half.zip(joined) else { return };
        (joined.contest.won, joined.contest.obstacle) = (Some(half), None);
        step.push(Action::VoteInRing(Some(joined.round.ring())));
        step.log(Severity::Notice, "this half of the cluster has won the witness's vote");
        self.has_voted_in_ring = true;
        self.vote(step);
    }

    /// Why this half does not get the witness's vote.
    pub(super) fn claim_alarm(&self) -> Option<Alarm> {
        let text = match self.joined()?.contest.obstacle.as_ref()? {
            Obstacle::Refused(claim) => {
                let names = self.state.overview().context.node_names(&claim.voters);
                format!(
                    "the witness shows that {names} went on alone, and this host may lack changes from that time, so \
                     it starts no VM. Start or reconnect the missing hosts. If they are off and will stay off, see: \
                     belay witness take-over --help"
                )
            }
            Obstacle::Fails(fault) => clean(&format!(
                "half of the cluster needs the witness's vote, but cannot use the witness: {fault}. No VM starts until \
                 its storage works again, or the missing hosts are back. If neither is possible, see: belay help \
                 witness-refuses"
            )),
            Obstacle::Abstains => format!(
                "this host is drained, so it leaves the witness's vote to the missing hosts, and has no quorum. If they \
                 are off, and VMs should start here, run: belay {} {} --off",
                self.own_record()?.mode.current.word(),
                self.state.node_name(self.me())
            ),
        };
        Some(self.own_alarm(AlarmKind::WitnessRefuses, text))
    }
}
