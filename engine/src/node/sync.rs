//! Synchronisation: after every change of membership, members compare their states before they apply another entry.
//!
//! The member with the lowest id opens a round, each member reports how far its state is, and the most advanced state
//! wins. The others take the winner's snapshot, and messages wait meanwhile. Each round has its own id, so that late
//! answers to an earlier round have no effect.

use super::large::PartialEntry;
use super::transfer::{Awaiting, Unsent};
use super::{Action, Node, Now, SILENT_AFTER_MS, survivor};
use crate::mutant::{self, Mutant};
use crate::state::{Electorate, State};
use crate::work::Assignments;
use belay_config::Validated;
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::entry::{Entry, Member, View, What};
use belay_proto::history::Severity;
use belay_proto::ring::{Hello, Progress, RingId, RingMessage, RoundId};
use belay_proto::{NodeId, Protocol, Term, Timestamp};
use std::collections::BTreeMap;

/// How long the member with the lowest id waits for the answers of all others. Each further member waits a little longer.
const HELLO_TIMEOUT_MS: u64 = 4000;
const HELLO_TIMEOUT_STEP_MS: u64 = 1000;

/// The stage of synchronisation.
#[derive(Debug)]
pub(super) enum Sync {
    /// This host is in no ring.
    Out,
    /// Some members of the ring have not answered yet.
    Syncing(Round),
    /// All members have answered.
    Joined(Round),
    /// All members have answered, and this host cannot follow them.
    LeftOut(Round),
}

/// One round, or the wait for it.
#[derive(Debug, Default)]
pub(super) struct Round {
    pub(super) ring: RingId,
    pub(super) ring_members: Vec<NodeId>,
    /// The members of the ring that take part.
    pub(super) members: Vec<NodeId>,
    pub(super) hosts: Vec<NodeId>,
    /// Its id, once a member has opened it.
    pub(super) id: Option<RoundId>,
    /// When it began, on the monotonic clock.
    opened_ms: u64,
    pub(super) hellos: BTreeMap<NodeId, Hello>,
    /// The snapshot that this host waits for, if it is behind.
    pub(super) awaiting: Option<Awaiting>,
    /// The rest of the snapshot that this host sends, if its state has won.
    pub(super) unsent: Unsent,
    /// The large entries that members are sending.
    pub(super) partial_entries: BTreeMap<NodeId, PartialEntry>,
    /// When each member was last heard, on the monotonic clock.
    pub(super) heard: BTreeMap<NodeId, u64>,
    /// Why this host cannot take part.
    pub(super) trouble: Option<String>,
    pub(super) quorate_proposed: bool,
    /// The term that this round opens once it is quorate and all members have answered.
    pub(super) term: Term,
    /// The members that promised this term and have quorum, in order, each with its clock.
    pub(super) promises: Vec<(NodeId, Timestamp)>,
    /// Those that answered, but cannot follow the protocol of the others.
    pub(super) cannot_follow: BTreeMap<NodeId, Hello>,
}

impl Round {
    pub(super) fn new(now: Now, ring: RingId, ring_members: Vec<NodeId>, hosts: Vec<NodeId>) -> Self {
        let heard = ring_members.iter().map(|id| (*id, now.mono_ms)).collect();
        let members = ring_members.clone();
        Self { ring, ring_members, members, hosts, opened_ms: now.mono_ms, heard, ..Self::default() }
    }

    pub(super) fn is_silent(&self, now: Now, node: NodeId) -> bool {
        self.heard.get(&node).is_none_or(|at| now.mono_ms.saturating_sub(*at) > SILENT_AFTER_MS)
    }
}

impl Sync {
    pub(super) fn round(&self) -> Option<&Round> {
        match self {
            Self::Out => None,
            Self::Syncing(round) | Self::Joined(round) | Self::LeftOut(round) => Some(round),
        }
    }

    pub(super) fn round_id(&self) -> Option<RoundId> {
        self.round()?.id
    }

    pub(super) fn round_mut(&mut self) -> Option<&mut Round> {
        match self {
            Self::Out => None,
            Self::Syncing(round) | Self::Joined(round) | Self::LeftOut(round) => Some(round),
        }
    }

    pub(super) fn joined_mut(&mut self) -> Option<&mut Round> {
        match self {
            Self::Joined(round) => Some(round),
            Self::Out | Self::Syncing(_) | Self::LeftOut(_) => None,
        }
    }

    pub(super) fn joined(&self) -> Option<&Round> {
        match self {
            Self::Joined(round) if round.awaiting.is_none() => Some(round),
            _ => None,
        }
    }

    pub(super) fn members(&self) -> &[NodeId] {
        self.round().map_or(&[], |round| &round.members)
    }
}

impl Node {
    pub(super) fn ring_view(&mut self, now: Now, ring: RingId, mut members: Vec<NodeId>, mut hosts: Vec<NodeId>) {
        members.sort_unstable();
        hosts.sort_unstable();
        self.stop_working();
        self.last_ring_ms = now.mono_ms;
        self.unreadable_state = None;
        let initiator = members.first() == Some(&self.identity.node);
        self.sync = Sync::Syncing(Round::new(now, ring, members, hosts));
        if initiator {
            self.open_round(Vec::new());
        }
    }

    /// Asks all members of the ring, except these, to compare their states.
    pub(super) fn open_round(&mut self, without: Vec<NodeId>) {
        let Some((ring, hosts)) = self.sync.round().map(|round| (round.ring, round.hosts.clone())) else { return };
        let round = self.proposals.next_round(&self.identity);
        self.actions.push(Action::Propose(RingMessage::Sync { round, ring, hosts, without }));
    }

    /// A daemon that hangs is still a member of the ring. The others do not wait for it longer than this: they leave it
    /// out if they have quorum without it. It joins again when it answers.
    pub(super) fn leave_out_silent_members(&mut self, now: Now) {
        let Sync::Syncing(round) = &mut self.sync else { return };
        let rank = round.members.iter().position(|id| *id == self.identity.node).unwrap_or(0) as u64;
        if now.mono_ms.saturating_sub(round.opened_ms) < HELLO_TIMEOUT_MS + rank * HELLO_TIMEOUT_STEP_MS {
            return;
        }
        round.opened_ms = now.mono_ms;
        let silent = |id: &&NodeId| round.id.is_some() && !round.hellos.contains_key(*id);
        let without: Vec<NodeId> = round.ring_members.iter().filter(silent).copied().collect();
        // If not even this host's own message came back, the ring is slow, not the members.
        if !without.contains(&self.identity.node) {
            self.open_round(without);
        }
    }

    pub(super) fn ring_down(&mut self, reason: &str) {
        self.stop_working();
        self.sync = Sync::Out;
        (self.ring_quorum, self.ring_stop) = (None, None);
        self.log(Severity::Warning, format!("the ring is down, waiting for it: {reason}"));
    }

    pub(super) fn sync_opened(
        &mut self,
        now: Now,
        from: NodeId,
        (id, ring): (RoundId, RingId),
        hosts: Vec<NodeId>,
        without: &[NodeId],
    ) {
        let Some(old) = self.sync.round() else { return };
        if !old.ring_members.contains(&from) || id.initiator != from || ring != old.ring {
            return;
        }
        let mut round = Round::new(now, ring, old.ring_members.clone(), hosts);
        self.stop_working();
        if without.contains(&self.identity.node) {
            // The others go on without this host, which can answer again. It takes no part until the next round.
            self.sync = Sync::Syncing(round);
            return self.open_round(Vec::new());
        }
        round.id = Some(id);
        round.members.retain(|member| !without.contains(member));
        self.sync = Sync::Syncing(round);
        let hello = Hello {
            round: id,
            boot: self.identity.boot.clone(),
            incarnation: self.identity.incarnation,
            progress: self.progress(),
            quorate_round: self.lost_round.or_else(|| self.state.quorate_round()),
            promised: self.promised,
            outlived: self.state.outlived(self.identity.node),
            protocol: self.state.protocol(),
            software: self.software_told(),
        };
        self.actions.push(Action::Propose(RingMessage::Hello(hello)));
    }

    pub(super) fn hello(&mut self, now: Now, from: NodeId, hello: Hello) {
        let Sync::Syncing(round) = &mut self.sync else { return };
        if round.id != Some(hello.round) || !round.members.contains(&from) {
            return;
        }
        round.hellos.insert(from, hello);
        if round.members.iter().all(|member| round.hellos.contains_key(member)) {
            self.complete_round(now);
        }
    }

    /// The most advanced state wins. Between equal states, the one that most members have wins, then the one of the
    /// lowest member. Of two separated hosts, the one that outlived the other wins.
    fn winner(round: &Round) -> Option<(NodeId, Progress)> {
        let count = |progress: &Progress| round.hellos.values().filter(|h| h.progress == *progress).count();
        round
            .hellos
            .iter()
            .filter(|(id, _)| !survivor::is_outlived(**id, &round.hellos))
            .max_by_key(|(id, h)| {
                let progress = (h.progress.term, h.progress.index, count(&h.progress), std::cmp::Reverse(**id));
                let youngest = mutant::is(Mutant::OldestStateWins);
                (youngest.then_some(std::cmp::Reverse(progress)), progress)
            })
            .map(|(id, hello)| (*id, hello.progress))
    }

    fn complete_round(&mut self, now: Now) {
        let Sync::Syncing(mut round) = std::mem::replace(&mut self.sync, Sync::Out) else { return };
        let (Some((winner, best)), Some(_)) = (Self::winner(&round), round.id) else { return };
        let protocol = round.protocol(winner);
        round.leave_out(protocol);
        if round.cannot_follow.contains_key(&self.identity.node) {
            return self.left_out(round, protocol, winner);
        }
        let behind = |member: &NodeId| round.hellos.get(member).is_some_and(|hello| hello.progress != best);
        let me_behind = behind(&self.identity.node);
        let others_behind = round.members.iter().any(behind);
        self.commit.new_round(&round.members);
        round.term = Self::next_term(&round, best);
        let term = round.term;
        if me_behind {
            round.awaiting = Some(Awaiting::from(winner));
        }
        self.sync = Sync::Joined(round);
        if winner == self.identity.node && others_behind {
            self.send_snapshot();
        }
        if !me_behind {
            self.acknowledge();
        }
        self.promise(now, term);
    }

    /// A number that no term has had, not even a term that was opened by one member and then lost. Otherwise that lost
    /// term could look more advanced than entries that a majority has. The member that opened it had promises of a
    /// majority, so one member of this round has promised it.
    fn next_term(round: &Round, best: Progress) -> Term {
        let promised = round.hellos.values().map(|hello| hello.promised).max().unwrap_or_default();
        let promised = if mutant::is(Mutant::LostTermWins) { Term::default() } else { promised };
        Term(promised.max(best.term).0.saturating_add(1))
    }

    /// Promises to open no term up to this one again. The promise counts once it is on disk. A member that forgot it
    /// could help to open another term with the same number.
    fn promise(&mut self, now: Now, term: Term) {
        if term > self.promised {
            self.promised = term;
            self.actions.push(Action::Promise(term));
        }
        self.propose_quorate(now);
    }

    /// The promise is on disk.
    pub(super) fn promised(&mut self, now: Now, term: Term) {
        self.promised_on_disk = self.promised_on_disk.max(term);
        self.propose_quorate(now);
    }

    pub(super) fn take_over(&mut self, now: Now, state: State) {
        // The next view says that this host comes from another history. If this round ends before that, the next round
        // must learn it from this host, because its state does not show it any more.
        let last = self.state.quorate_round();
        if state.diverged(self.state.term(), last) {
            self.lost_round = last;
        }
        self.replace_state(state);
        self.assigned.iter_mut().for_each(Assignments::of_another_state);
        // If this host is in the last view without having applied it, the next round trusts its clock, so set it now.
        // The clock of another host counts only if no member goes on, as after a power failure. Setting it back to the
        // state's time would then lose the time of the failure.
        let (boot, incarnation) = (self.identity.boot.clone(), self.identity.incarnation);
        let me = Member::new(self.identity.node, boot, incarnation);
        if self.state.stays(&me) || self.state.time() > self.clock(now) {
            self.anchor = (now.mono_ms, self.state.time());
        }
        self.commit.taken_over();
        self.proposals.taken_over();
        self.unsaved = true;
        let buffer = self.sync.joined_mut().and_then(|round| round.awaiting.take()).map(|a| a.buffer);
        for (from, message) in buffer.unwrap_or_default() {
            self.in_order(now, from, message);
        }
        self.propose_quorate(now);
    }

    /// Stores the state that this host took over. Until the view is quorate, the store keeps this host's own history: a
    /// daemon that starts from it reports that history, and not one in which it has never been quorate.
    fn save_taken_over(&mut self) {
        if !std::mem::take(&mut self.unsaved) {
            return;
        }
        let (index, term, json) = (self.state.index(), self.state.term(), self.state.snapshot());
        let events = self.state.remembered().cloned().collect();
        self.actions.push(Action::PersistSnapshot { history: self.commit.history, index, term, json, events });
    }

    pub(super) fn ring_quorum_says(&mut self, now: Now, ring: RingId, quorate: bool) {
        self.ring_quorum = Some((ring, quorate));
        let lost = self.sync.round().is_some_and(|round| round.ring == ring) && !quorate && self.quorate;
        if let (true, Some(id)) = (lost, self.sync.round_id()) {
            // Stop at once. The message then tells all members in order.
            self.acting = false;
            self.actions.push(Action::Quorate(false));
            self.actions.push(Action::Propose(RingMessage::QuorumLost { round: id }));
        } else if self.quorate {
            // The daemon stops drivers at every report of lost quorum, even a late one about a former ring. So tell them
            // again that they may act.
            self.acting = false;
        }
        self.propose_quorate(now);
    }

    /// Whether the daemons of the round, not only their hosts, have enough votes. The quorum service counts hosts. If
    /// a few daemons among many living hosts were enough, the next few could be others that know none of these
    /// decisions.
    fn members_suffice(&self, own_file: Option<&Validated>) -> bool {
        let mut electorates = self.state.electorates();
        if electorates.is_empty() {
            electorates.extend(own_file.map(|config| Electorate::of(config)));
        }
        let members = self.sync.members();
        electorates.iter().all(|electorate| electorate.decides(members)) || mutant::is(Mutant::HostsVoteForDaemons)
    }

    /// Why a ring with enough hosts decides nothing: the daemons of too many hosts are missing, or hosts that have joined for
    /// the first time wait for the others.
    pub(super) fn votes_alarm(&self) -> Option<Alarm> {
        let ring = self.sync.joined()?.ring;
        let config = self.state.config()?;
        if self.quorate || self.ring_quorum != Some((ring, true)) || self.members_suffice(None) {
            return None;
        }
        let electorates = self.state.electorates();
        let votes = |id: NodeId| electorates.iter().any(|electorate| electorate.has(id));
        let absent = |id: &&NodeId| votes(**id) && !self.sync.members().contains(id);
        let absent: Vec<String> = config.nodes.keys().filter(absent).map(|id| self.state.node_name(*id)).collect();
        let text =
            format!("corosync has a quorum, but belayd runs on too few hosts: start it on {}", absent.join(" or "));
        Some(AlarmKind::TooFewDaemons.alarm(text).on(absent))
    }

    /// Tells all members once that the quorum service reports quorum for this round's ring.
    pub(super) fn propose_quorate(&mut self, now: Now) {
        // A member with a new or lost store uses its own file. Alone among living hosts, it would begin a new history
        // that could become more advanced than theirs.
        let own_file = self.file.config.as_ref().filter(|_| !mutant::is(Mutant::BlankMemberIsQuorate));
        if self.quorate || self.left || !self.may_vote() || !self.members_suffice(own_file) {
            return;
        }
        let time = self.clock(now);
        let said = self.ring_quorum;
        // A marked store protects a promise as well as the disk does.
        let kept = if self.in_memory.is_some() { self.promised } else { self.promised_on_disk };
        let Some(round) = self.sync.joined_mut() else { return };
        if said != Some((round.ring, true)) || round.quorate_proposed || round.term > kept {
            return;
        }
        if let Some(id) = round.id {
            round.quorate_proposed = true;
            self.actions.push(Action::Propose(RingMessage::Quorate { round: id, term: round.term, time }));
        }
    }

    pub(super) fn lost_quorum(&mut self, now: Now, id: RoundId) {
        if self.sync.round_id() == Some(id) && self.quorate {
            self.stop_working();
            self.log(Severity::Critical, "quorum is lost: nothing is started, moved or fenced");
            let Some(round) = self.sync.joined_mut() else { return };
            round.quorate_proposed = false;
            round.promises.clear();
            round.term = Term(round.term.0.saturating_add(1));
            let term = round.term;
            // Quorum may have been lost and regained before this message arrived, and no further message would follow.
            self.promise(now, term);
        }
    }

    pub(super) fn became_quorate(&mut self, now: Now, from: NodeId, (id, term): (RoundId, Term), time: Timestamp) {
        let Some(round) = self.sync.joined_mut() else { return };
        if round.id != Some(id) || round.term != term || self.quorate {
            return;
        }
        round.promises.push((from, time));
        let promised: Vec<NodeId> = round.promises.iter().map(|(node, _)| *node).collect();
        if self.members_suffice(None) && self.enough(&self.deciding(), &promised) {
            self.open_term(now, id);
        }
    }

    fn open_term(&mut self, now: Now, id: RoundId) {
        let Some(round) = self.sync.joined() else { return };
        let member = |(node, hello): (&NodeId, &Hello)| Member {
            diverged: self.state.diverged(hello.progress.term, hello.quorate_round),
            ..hello.member(*node)
        };
        let members: Vec<Member> = round.hellos.iter().map(member).collect();
        let staying: Vec<NodeId> = members.iter().filter(|m| self.state.stays(m)).map(|m| m.node).collect();
        // If the cluster has been running, its clock continues. A joining host has only its wall clock, and a wrong
        // one would end all grace periods and drop all answers at once. So has one that has not applied the last view yet.
        let current = |node| round.hellos.get(node).is_some_and(|hello| hello.progress.term == self.state.term());
        let goes_on = |node| staying.contains(node) && current(node);
        let trusted = |node| staying.is_empty() || goes_on(node) || mutant::is(Mutant::JoinersSetTheClock);
        let mut clocks = round.promises.iter().filter(|(node, _)| trusted(node)).map(|(_, time)| *time);
        // Only wall clocks know for how long all daemons were down. With the earliest one, no wait ends too soon.
        let was_down = staying.is_empty() && self.state.protocol() >= Protocol::POWER;
        let clock = if was_down { clocks.min() } else { clocks.next() };
        let time = clock.unwrap_or(self.state.time());
        let cannot_follow = round.cannot_follow.iter().map(|(node, hello)| hello.member(*node)).collect();
        let (ring, term, hosts) = (round.ring, round.term, round.hosts.clone());
        let view = View { round: id, ring, term, members, hosts, cannot_follow };
        self.quorate = true;
        self.lost_round = None;
        self.found_state();
        self.save_taken_over();
        self.apply(now, &Entry::new(id.initiator, time, What::View(view)));
        self.opened = self.state.index();
        if !staying.contains(&self.identity.node) {
            self.anchor = (now.mono_ms, self.state.time());
        }
        self.repropose(now);
        self.repeat_disk_trouble(now);
        self.propose_that_ring_runs(now);
    }
}
