//! Opens and closes terms. Entries are applied only while a term is open.
//!
//! After a round, each member promises the next term, and votes for it once the promise is on disk and its ring has
//! quorum. Votes and the loss of quorum travel through the ring, so all members open and close a term at the same place
//! in the order. `replica/mod.rs` explains why this is safe.

use super::claim::Contest;
use super::clock::Clock;
use super::sync::{Joined, Stage};
use super::term_votes::TermVotes;
use super::{Missed, Observer, Replica};
use crate::mutant::{self, Mutant};
use crate::node::{Action, Step};
use crate::state::VoterSet;
use belay_config::Validated;
use belay_proto::entry::{Entry, EntryPayload, View};
use belay_proto::history::Severity;
use belay_proto::ring::{RingId, RingMessage, RoundId};
use belay_proto::{NodeId, Term, Timestamp};

impl Replica {
    /// Records that this host's store was damaged or incomplete, which restricts its vote (see `voter`).
    pub(crate) fn start_without_state(&mut self) {
        self.voter.lose_state();
    }

    pub(crate) fn set_own_file(&mut self, file: Option<Validated>) {
        self.voter.set_file(file);
    }

    /// The daemon is leaving the ring, so it must not help to open another term.
    pub(crate) fn stop_voting(&mut self) {
        self.voter.leave();
    }

    /// Takes note of what the witness says about requests that this host of a pair has missed.
    pub(crate) fn note_missed(&mut self, step: &mut Step, missed: Missed) {
        let missed = match missed {
            // A term that is no later than that one would leave this host behind again.
            Missed::Request(_, term) if Some(term) <= self.voter.gives_up && self.next_term() > Some(term) => {
                Missed::Nothing
            }
            missed => missed,
        };
        if std::mem::replace(&mut self.voter.missed, missed) != missed {
            self.vote(step);
        }
    }

    /// Begins a round whose term is later than this one, and in which this host may vote alone.
    pub(crate) fn go_on_without(&mut self, step: &mut Step, host: NodeId, term: Term) {
        if self.voter.gives_up < Some(term) && self.members().len() == 1 {
            self.voter.gives_up = Some(term);
            let text = format!("continuing without the changes that only {} has", self.state.node_name(host));
            step.log(Severity::Warning, text);
            self.disk.promise(step, term);
            self.open_round(step, Vec::new());
        }
    }

    fn next_term(&self) -> Option<Term> {
        if let Stage::Joined(joined) = &self.stage { Some(joined.term_votes.term()) } else { None }
    }

    pub(crate) fn quorum_reported(&mut self, step: &mut Step, ring: RingId, quorate: bool) {
        self.ring.quorum_reported(step.now, ring, quorate);
        let lost = self.term_is_open && !quorate && self.round().is_some_and(|round| round.ring() == ring);
        if lost && let Some(round) = self.stage.round_id() {
            // Tell the local drivers at once not to act. The term itself closes only when the ring delivers the
            // message, so that all members stop applying entries at the same place.
            step.push(Action::DriversMayAct(false));
            step.broadcast(RingMessage::QuorumLost { round });
        }
        self.vote(step);
    }

    pub(super) fn promise(&mut self, step: &mut Step, term: Term) {
        self.disk.promise(step, term);
        self.vote(step);
    }

    /// Votes for the round's term if all conditions hold and this host has not voted yet. It is called whenever one of
    /// the conditions may have changed.
    pub(super) fn vote(&mut self, step: &mut Step) {
        if self.term_is_open || !self.may_vote() {
            return;
        }
        let Stage::Joined(Joined { id, round, term_votes, contest, .. }) = &mut self.stage else { return };
        let term = term_votes.term();
        if self.ring.quorum_of(round.ring()) == Some(true)
            && self.disk.keeps_promise(term)
            && term_votes.cast_own_vote()
        {
            let after_outage = self.ring.had_outage(contest.won.is_some());
            step.broadcast(RingMessage::Quorate { round: *id, term, time: self.clock.read(step.now), after_outage });
        }
    }

    fn may_vote(&self) -> bool {
        // A member with an empty state has no voter set, so it counts votes by its own `cluster.conf`. Without that
        // check, a single such daemon among running hosts would start a new history, which could become more advanced
        // than the real one and replace it.
        let own_file = if mutant::is(Mutant::BlankMemberIsQuorate) { None } else { self.own_file() };
        self.hosts_to_upgrade().next().is_none()
            && self.voter.may_vote(&self.state, self.members())
            && if self.half().is_some() { self.won().is_some() } else { self.members_suffice(own_file) }
    }

    /// The hosts in the ring that were last seen with an outdated protocol, and have not answered this round.
    ///
    /// A cluster with such a protocol is upgraded by stopping all daemons. The last ones to stop have no quorum to record
    /// that they leave, so they look like daemons that have crashed, whose hosts would be fenced. This build therefore
    /// does not vote while such a host is in the ring.
    pub(super) fn hosts_to_upgrade(&self) -> impl Iterator<Item = NodeId> {
        let silent =
            self.round().into_iter().flat_map(|round| round.hosts().iter().filter(|id| !round.has_answered(**id)));
        silent.copied().filter(|id| *id != self.me() && self.awaits_upgrade_of(*id))
    }

    /// Whether this host had an outdated protocol when it was last seen, and could be fenced if it stayed away.
    fn awaits_upgrade_of(&self, host: NodeId) -> bool {
        self.state.node(host).is_some_and(|record| {
            record.software.as_ref().is_some_and(|software| software.newest.is_outdated())
                && (record.in_view() || self.state.is_waited_for(host))
        })
    }

    /// Whether the members of the round are a majority of every voter set. `own_file` is the fallback for an empty
    /// state.
    ///
    /// Corosync's quorum is not enough, because it counts hosts, including those without a daemon. With five hosts up,
    /// the daemons on two could otherwise commit entries, and later the daemons on two others could continue without
    /// knowing them.
    pub(super) fn members_suffice(&self, own_file: Option<&Validated>) -> bool {
        let mut voter_sets = self.state.voter_sets();
        if voter_sets.is_empty() {
            voter_sets.extend(own_file.map(|config| VoterSet::of(config)));
        }
        let members = self.members();
        voter_sets.iter().all(|voter_set| voter_set.has_quorum(members)) || mutant::is(Mutant::HostsVoteForDaemons)
    }

    /// Counts a vote, and opens the term when enough members have voted.
    pub(super) fn vote_arrived(
        &mut self,
        step: &mut Step,
        from: NodeId,
        (id, term): (RoundId, Term),
        (time, after_outage): (Timestamp, bool),
        observer: &mut impl Observer,
    ) {
        let Some(Joined { term_votes, .. }) = self.stage.joined(id) else { return };
        if term_votes.term() != term || self.term_is_open {
            return;
        }
        let voters = term_votes.count(from, time, after_outage);
        let suffice = match self.half() {
            Some(half) => self.won().is_some() && half.voters.iter().all(|voter| voters.contains(voter)),
            None => self.members_suffice(None) && self.is_sufficient_majority(&self.voter_sets(), &voters),
        };
        if suffice {
            self.open_term(step, observer);
        }
    }

    /// Builds the `View` and applies it. The `View` is never broadcast: every member derives the same one from the
    /// `Hello`s and the votes.
    fn open_term(&mut self, step: &mut Step, observer: &mut impl Observer) {
        let Stage::Joined(Joined { id, round, term_votes, .. }) = &self.stage else { return };
        let view = round.view(*id, term_votes.term(), &self.state);
        let staying: Vec<NodeId> = view.members.iter().filter(|m| self.state.stays(m)).map(|m| m.node).collect();
        let view = View { after_outage: term_votes.follows_outage(&staying), ..view };
        let entry = Entry::new(id.initiator, term_votes.time(round, &self.state, &staying), EntryPayload::View(view));
        self.term_is_open = true;
        self.lost_round = None;
        // No event can be recorded without quorum, so this may be the only trace of a switch that has rebooted.
        if let Some(outage) = self.ring.take_outage() {
            step.log(Severity::Notice, format!("this host had no quorum for {outage}"));
        }
        if self.voter.regain_state() && self.state.config().is_none() {
            let text = "no host has the cluster's state any more, so the cluster starts afresh from cluster.conf";
            step.log(Severity::Critical, text);
        }
        // An installed snapshot must reach the store before the entries that follow it.
        self.disk.save_installed_snapshot(step, &self.state);
        self.apply(step, &entry);
        self.commit.term_opened(self.state.index());
        self.disk.term_begins(&self.state);
        if self.won().is_none() && std::mem::take(&mut self.has_voted_in_ring) {
            step.push(Action::VoteInRing(None));
        }
        // A joining host adopts the cluster's time, even if that sets its own cluster clock back.
        if !staying.contains(&self.me()) {
            self.clock = Clock::showing(step.now, self.state.time());
        }
        self.propose_again(step);
        // The state forgets a host's store error when that host joins, so report the error again.
        if let Some(trouble) = self.disk.trouble() {
            self.send(step, EntryPayload::Store { trouble: Some(trouble.to_owned()) });
        }
        observer.term_opened(self, step);
    }

    /// Handles `QuorumLost`: closes the term, and prepares the next one within the same round.
    pub(super) fn quorum_lost(&mut self, step: &mut Step, id: RoundId) {
        if self.term_is_open
            && let Some(Joined { term_votes, contest, .. }) = self.stage.joined(id)
        {
            let next = Term(term_votes.term().0.saturating_add(1));
            (*term_votes, *contest) = (TermVotes::of(next), Contest::default());
            self.close_term(step);
            step.log(Severity::Critical, "quorum is lost: nothing is started, moved or fenced");
            // Promise and vote right away. Corosync may have reported the return of quorum before this message arrived,
            // and then no further report would trigger the vote.
            self.promise(step, next);
        }
    }

    /// Stops applying entries.
    ///
    /// The drivers keep their work list, so that a membership change does not cancel work in progress, such as fencing
    /// the lost host. They begin nothing that needs quorum, because they check it right before they act.
    pub(super) fn close_term(&mut self, step: &mut Step) {
        if std::mem::take(&mut self.term_is_open) {
            step.push(Action::DriversMayAct(false));
        }
    }
}
