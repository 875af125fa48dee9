//! An exhaustive, bounded model check of the tie-breaker, around the real attempt, voter sets and state.
//!
//! There is no clock. Any hosts can form a round at any moment, and those that they leave behind do not notice. A
//! term's `View` stands for all its requests. Forming a round and storing its promises is one step. `Violation` lists
//! what is checked in every state, and each `Sabotage` shows that the model would notice if a rule were missing.

use super::attempt::{Attempt, End, may_follow};
use crate::state::{Half, State, VoterSet};
use belay_proto::entry::{Entry, EntryPayload, Member, View};
use belay_proto::ring::RoundId;
use belay_proto::witness::vote::{Ballot, Base, Call, Claim, Record, Records};
use belay_proto::{Incarnation, Index, NodeId, Term, Timestamp};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Violation {
    /// Two rounds are able to commit at the same time.
    TwoWinners,
    /// A term opens without an entry that an earlier one commits.
    LostEntry,
    /// The witness is intact, but would refuse every half; or some half, although all hosts have the latest term.
    Refusal,
    /// A term relies on the watchdog of an absent host, which has disarmed it or can feed it.
    Watchdog,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sabotage {
    NoBallot,
    NoLastRead,
    OneCopy,
    DamageIsEmpty,
    BaseFromMemory,
    ClaimLacksBase,
    PartOfHalfCommits,
    HalfFeeds,
    NoJointConsensus,
}

/// One version of `cluster.conf`: the votes of each host, where 0 means that it is not listed, and the voting witness.
type File = (&'static [u32], Option<u8>);

#[derive(Clone, Copy, Debug, Default)]
struct Bounds {
    /// The first is active at the beginning, and terms activate the others in order.
    files: &'static [File],
    rounds: u8,
    /// Copies are read and written one at a time, and entries are in memory before they are on disk.
    is_fine: bool,
    /// Whether the calls of one attempt can interleave with anything else.
    interleaves: bool,
    crashes: u8,
    /// How many crashes leave a write behind, which may land at any later time.
    late_writes: u8,
    damage: u8,
    take_overs: u8,
    sabotage: Option<Sabotage>,
}

/// A set of hosts, one bit each.
type Hosts = u8;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Item {
    /// The members of a term that a half has won disarm their watchdogs.
    View {
        term: u64,
        members: Hosts,
        is_won: bool,
    },
    File(usize),
    VotesStored(usize),
}

type Log = Rc<[Item]>;

#[derive(Clone, Debug, Hash)]
struct Host {
    promised: u64,
    memory: Log,
    stored: Log,
    round: Option<(u64, Hosts)>,
    job: Option<Job>,
    has_disarmed: bool,
}

#[derive(Clone, Debug, Hash)]
struct Job {
    attempt: Attempt,
    round: (u64, Hosts),
    witness: u8,
    calls: u8,
    /// The copy that the current call accesses next, and what it has read so far.
    copy: usize,
    read: Records,
}

#[derive(Clone, Debug, Hash)]
struct Round {
    log: Log,
    /// The index of its `View`.
    opened: usize,
    half: Option<Half>,
    is_open: bool,
    acked: BTreeMap<NodeId, Index>,
    committed: usize,
}

/// The witness, the host, whether it is a claim or a ballot, and the copy.
type Sector = (u8, usize, bool, usize);

#[derive(Clone, Debug, Hash)]
struct World {
    hosts: Vec<Host>,
    rounds: BTreeMap<(u64, Hosts), Round>,
    /// `None` if the sector is damaged.
    sectors: BTreeMap<Sector, Option<Record>>,
    late: Vec<(Sector, Record)>,
    /// The longest log that was committed, as far as no administrator has given it up.
    committed: Log,
    has_forked: bool,
    /// The rounds, crashes, late writes, damage and take-overs that are left.
    budget: [u8; 5],
}

const ROUNDS: usize = 0;
const CRASHES: usize = 1;
const LATE_WRITES: usize = 2;
const DAMAGE: usize = 3;
const TAKE_OVERS: usize = 4;

fn id(host: usize) -> NodeId {
    NodeId(u32::try_from(host).unwrap() + 1)
}

fn each(hosts: Hosts) -> impl Iterator<Item = usize> + Clone {
    (0..8).filter(move |host| hosts >> host & 1 == 1)
}

fn ids(hosts: Hosts) -> Vec<NodeId> {
    each(hosts).map(id).collect()
}

fn base(log: &[Item]) -> Base {
    let term = log.iter().rev().find_map(|item| if let Item::View { term, .. } = item { Some(*term) } else { None });
    Base { term: Term(term.unwrap_or(0)), index: Index(log.len() as u64) }
}

fn with(log: &[Item], item: Item) -> Log {
    log.iter().copied().chain([item]).collect()
}

impl World {
    fn spend(&self, what: usize) -> Option<Self> {
        let left = self.budget[what].checked_sub(1)?;
        let mut next = self.clone();
        next.budget[what] = left;
        Some(next)
    }

    fn in_round(&self, key: (u64, Hosts)) -> Hosts {
        each(key.1).filter(|host| self.hosts[*host].round == Some(key)).fold(0, |all, host| all | 1 << host)
    }

    fn crash(&mut self, host: usize) {
        let host = &mut self.hosts[host];
        (host.memory, host.round, host.job) = (host.stored.clone(), None, None);
    }

    /// Reads these copies of all records. `None` if one is damaged.
    fn read(&self, witness: u8, copies: &[usize], mut records: Records, ignores_damage: bool) -> Option<Records> {
        for (_, content) in self.sectors.iter().filter(|((of, _, _, copy), _)| *of == witness && copies.contains(copy))
        {
            match content {
                Some(record) => records.add(record.clone()),
                None if ignores_damage => {}
                None => return None,
            }
        }
        Some(records)
    }
}

/// The voter sets that follow from a log, and the version of its active configuration.
type Applied = (Rc<[VoterSet]>, u64);

struct Model {
    bounds: Bounds,
    states: RefCell<BTreeMap<Log, Applied>>,
}

impl Model {
    fn is(&self, sabotage: Sabotage) -> bool {
        self.bounds.sabotage == Some(sabotage)
    }

    fn all(&self) -> Hosts {
        (1 << self.bounds.files[0].0.len()) - 1
    }

    fn copies(&self) -> usize {
        if self.bounds.is_fine && !self.is(Sabotage::OneCopy) { 2 } else { 1 }
    }

    fn text(&self, number: usize) -> String {
        let (votes, witness) = self.bounds.files[number];
        let node = |(id, votes)| format!(r#"<clusternode name="n{id}" nodeid="{id}" votes="{votes}"/>"#);
        let nodes: String = (1..).zip(votes).filter(|(_, votes)| **votes > 0).map(node).collect();
        let witness = witness.map(|it| format!(r#"<witness path="/w" id="{it:02x}{}" vote="1"/>"#, "00".repeat(15)));
        let (version, witness) = (number + 1, witness.unwrap_or_default());
        format!(
            r#"<cluster name="c" config_version="{version}">{witness}<clusternodes>{nodes}</clusternodes></cluster>"#
        )
    }

    fn state(&self, log: &[Item]) -> Applied {
        if let Some(known) = self.states.borrow().get(log) {
            return known.clone();
        }
        let mut state = State::new();
        for item in log {
            let what = match *item {
                Item::View { term, members, .. } => {
                    let member = |node| Member::new(node, "boot".parse().unwrap(), Incarnation(1));
                    let (round, members) = (RoundId { serial: term, ..RoundId::default() }, ids(members));
                    let members = members.into_iter().map(member).collect();
                    EntryPayload::View(View { round, term: Term(term), members, ..View::default() })
                }
                Item::File(number) => EntryPayload::Config { text: self.text(number) },
                Item::VotesStored(changed) => EntryPayload::VotesStored { changed: Index(changed as u64) },
            };
            state.apply(&Entry::new(NodeId(1), Timestamp(1), what));
        }
        let kept = if self.is(Sabotage::NoJointConsensus) { 1 } else { usize::MAX };
        let found = (state.voter_sets().into_iter().take(kept).collect(), state.config().map_or(0, |it| it.version));
        self.states.borrow_mut().entry(log.into()).or_insert(found).clone()
    }

    fn claim(&self, world: &World, term: u64, voters: &[NodeId]) -> Claim {
        let hosts = voters.iter().map(|voter| &world.hosts[voter.0 as usize - 1]);
        let logs = hosts.map(|host| if self.is(Sabotage::BaseFromMemory) { &host.memory } else { &host.stored });
        let base = logs.map(|log| base(log)).max().unwrap();
        Claim { ballot: Ballot { term: Term(term), node: voters[0] }, voters: voters.to_vec(), base }
    }

    /// The commit index that follows from these acknowledgements, for a member that has applied this much.
    fn quorum_index(&self, round: &Round, applied: usize, acked: &BTreeMap<NodeId, Index>) -> usize {
        let mut acked = acked.clone();
        if self.is(Sabotage::PartOfHalfCommits) {
            let highest = acked.values().copied().max().unwrap_or_default();
            acked.extend(round.half.iter().flat_map(|half| &half.voters).map(|voter| (*voter, highest)));
        }
        let sets = self.state(&round.log[..applied]).0;
        let index = sets.iter().map(|set| set.quorum_index(&acked, round.half.as_ref())).min().unwrap();
        usize::try_from(index.0).unwrap().min(applied)
    }

    fn new_rounds(&self, world: &World, next: &mut Vec<World>) {
        for members in 1..=self.all() {
            let Some(begun) = world.spend(ROUNDS) else { return };
            let log = each(members).map(|host| &world.hosts[host].memory).max_by_key(|log| base(log)).unwrap();
            let sets = self.state(log).0;
            let half = Half::of(&sets, &ids(members));
            if half.is_none() && !sets.iter().all(|set| set.has_quorum(&ids(members))) {
                continue;
            }
            let promised = each(members).map(|host| world.hosts[host].promised).max().unwrap().max(base(log).term.0);
            // An earlier attempt of this half may have been outbid.
            let seen = half.as_ref().and_then(|it| world.read(it.witness.0[0], &[0, 1], Records::default(), true));
            for term in BTreeSet::from([promised + 1, promised.max(seen.map_or(0, |it| it.term().0)) + 1]) {
                let (mut after, key) = (begun.clone(), (term, members));
                for host in each(members) {
                    let host = &mut after.hosts[host];
                    (host.promised, host.round) = (term, Some(key));
                    if self.bounds.is_fine {
                        host.memory = log.clone();
                    }
                }
                if let Some(half) = &half {
                    let (attempt, witness) = (Attempt::new(self.claim(world, term, &half.voters)), half.witness.0[0]);
                    let job = Job { attempt, round: key, witness, calls: 0, copy: 0, read: Records::default() };
                    after.hosts[half.voters[0].0 as usize - 1].job = Some(job);
                }
                let (log, is_open) = (with(log, Item::View { term, members, is_won: half.is_some() }), half.is_none());
                let round =
                    Round { opened: log.len(), log, half: half.clone(), is_open, acked: BTreeMap::new(), committed: 0 };
                after.rounds.insert(key, round);
                next.push(after);
            }
        }
    }

    /// The sector and the record of the write that a job makes next.
    fn write_of(&self, host: usize, job: &Job) -> Option<(Sector, Record)> {
        let Call::Write(mut record) = job.attempt.call() else { return None };
        match &mut record {
            Record::Ballot(_) if self.is(Sabotage::NoBallot) => return None,
            Record::Claim(claim) if self.is(Sabotage::ClaimLacksBase) => claim.base = Base::default(),
            _ => {}
        }
        Some(((job.witness, host, matches!(record, Record::Claim(_)), job.copy), record))
    }

    /// Accesses one copy for this host's attempt.
    fn work(&self, world: &mut World, host: usize) {
        let Some(mut job) = world.hosts[host].job.take() else { return };
        if let Some((sector, record)) = self.write_of(host, &job) {
            world.sectors.insert(sector, Some(record));
        } else if job.attempt.call() == Call::Read && !(job.calls == 4 && self.is(Sabotage::NoLastRead)) {
            let read = world.read(job.witness, &[job.copy], job.read, self.is(Sabotage::DamageIsEmpty));
            let Some(read) = read else { return };
            job.read = read;
        }
        job.copy += 1;
        if job.copy == self.copies() {
            (job.copy, job.calls) = (0, job.calls + 1);
            match job.attempt.advance(&std::mem::take(&mut job.read)) {
                Some(End::Won) => return world.rounds.get_mut(&job.round).into_iter().for_each(|it| it.is_open = true),
                Some(End::Refused(_) | End::Outbid(_)) => return,
                None => {}
            }
        }
        world.hosts[host].job = Some(job);
    }

    /// A member applies the entries of its open term, or stores and acknowledges them.
    fn store(&self, world: &World, host: usize) -> Option<World> {
        let key = world.hosts[host].round?;
        let round = world.rounds.get(&key).filter(|it| it.is_open && world.hosts[host].stored != it.log)?;
        let mut after = world.clone();
        after.hosts[host].memory = round.log.clone();
        if self.bounds.is_fine && world.hosts[host].memory != round.log {
            return Some(after);
        }
        after.hosts[host].stored = round.log.clone();
        let mut round = round.clone();
        round.acked.insert(id(host), Index(round.log.len() as u64));
        let indexes = (round.opened..=round.log.len()).map(|applied| self.quorum_index(&round, applied, &round.acked));
        if let Some(index) = indexes.max().filter(|index| *index >= round.opened.max(round.committed)) {
            round.committed = index;
            if round.log[..index].starts_with(&world.committed) {
                after.committed = round.log[..index].into();
            } else {
                after.has_forked |= !world.committed.starts_with(&round.log[..index]);
            }
            each(world.in_round(key)).for_each(|member| after.hosts[member].has_disarmed |= round.half.is_some());
        }
        after.rounds.insert(key, round);
        Some(after)
    }

    /// An open term activates the next file, if the state accepts it, or ends joint consensus.
    fn changes_of_votes(&self, world: &World, next: &mut Vec<World>) {
        for (key, round) in world.rounds.iter().filter(|(_, round)| round.is_open) {
            let (sets, version) = self.state(&round.log);
            let number = usize::try_from(version).unwrap();
            let changed = round.log.iter().rposition(|item| matches!(item, Item::File(_))).unwrap() + 1;
            let file = (number < self.bounds.files.len()).then(|| with(&round.log, Item::File(number)));
            let stored =
                (sets.len() > 1 && round.committed >= changed).then(|| with(&round.log, Item::VotesStored(changed)));
            for log in file.filter(|log| self.state(log).1 > version).into_iter().chain(stored) {
                let mut after = world.clone();
                after.rounds.insert(*key, Round { log, ..round.clone() });
                next.push(after);
            }
        }
    }

    fn faults(&self, world: &World, host: usize, next: &mut Vec<World>) {
        if let Some(mut crashed) = world.hosts[host].round.and_then(|_| world.spend(CRASHES)) {
            crashed.crash(host);
            let write = world.hosts[host].job.as_ref().and_then(|job| self.write_of(host, job));
            if let Some((write, mut late)) = write.zip(crashed.spend(LATE_WRITES)) {
                late.late.push(write);
                next.push(late);
            }
            next.push(crashed);
        }
        for (is_claim, copies) in [false, true].into_iter().flat_map(|it| [0..1, 1..2, 0..2].map(|copies| (it, copies)))
        {
            let Some(mut damaged) = world.spend(DAMAGE) else { return };
            damaged.sectors.extend(copies.map(|copy| ((1, host, is_claim, copy), None)));
            next.push(damaged);
        }
    }

    /// All hosts lose power, and an administrator lets one half go on. The others may return at any time.
    fn take_overs(&self, world: &World, next: &mut Vec<World>) {
        for members in (1..self.all()).filter(|members| 2 * members.count_ones() == self.all().count_ones()) {
            let Some(mut after) = world.spend(TAKE_OVERS) else { return };
            let (Some(records), Some(first)) =
                (world.read(1, &[0, 1], Records::default(), false), each(members).next())
            else {
                return;
            };
            each(self.all()).for_each(|host| after.crash(host));
            let claim = records.take_over(id(first), ids(members));
            for copy in 0..self.copies() {
                after.sectors.insert((1, first, false, copy), Some(Record::Ballot(claim.ballot)));
                after.sectors.insert((1, first, true, copy), Some(Record::Claim(claim.clone())));
            }
            let kept = each(members).map(|host| &world.hosts[host].stored).max_by_key(|log| base(log)).unwrap();
            after.committed =
                kept.iter().zip(world.committed.iter()).map_while(|(a, b)| (a == b).then_some(*a)).collect();
            // The administrator vouches for the absent hosts, so nothing relies on their watchdogs.
            after.hosts.iter_mut().for_each(|host| host.has_disarmed = false);
            next.push(after);
        }
    }

    fn steps(&self, world: &World) -> Vec<World> {
        let mut next = Vec::new();
        self.new_rounds(world, &mut next);
        self.changes_of_votes(world, &mut next);
        self.take_overs(world, &mut next);
        for host in each(self.all()) {
            if world.hosts[host].job.is_some() {
                let mut after = world.clone();
                self.work(&mut after, host);
                while !self.bounds.interleaves && after.hosts[host].job.is_some() {
                    self.work(&mut after, host);
                }
                next.push(after);
            }
            next.extend(self.store(world, host));
            self.faults(world, host, &mut next);
        }
        for at in 0..world.late.len() {
            let mut after = world.clone();
            let (sector, record) = after.late.remove(at);
            after.sectors.insert(sector, Some(record));
            next.push(after);
        }
        for after in &mut next {
            let present = BTreeSet::from_iter(after.hosts.iter().filter_map(|host| host.round));
            after.rounds.retain(|key, _| present.contains(key));
        }
        next
    }

    fn can_commit(&self, world: &World, key: (u64, Hosts), round: &Round) -> bool {
        let acked = ids(world.in_round(key)).into_iter().map(|id| (id, Index(u64::MAX >> 1))).collect();
        round.is_open && self.quorum_index(round, round.log.len(), &acked) > 0
    }

    fn relies_on_dead_watchdog(&self, world: &World, key: (u64, Hosts), round: &Round) -> bool {
        let was_disarmed = |host: usize| {
            round
                .log
                .iter()
                .any(|item| matches!(item, Item::View { members, is_won: true, .. } if members >> host & 1 == 1))
        };
        each(self.all() & !key.1).filter(|host| !was_disarmed(*host)).any(|host| {
            let Host { round, memory, has_disarmed, .. } = &world.hosts[host];
            let (echoes, sets) = (ids(round.map_or(0, |key| world.in_round(key))), self.state(memory).0);
            let feeds = sets.iter().all(|set| set.intersects_every_quorum(&echoes, &echoes))
                || self.is(Sabotage::HalfFeeds) && Half::of(&sets, &echoes).is_some();
            *has_disarmed || feeds
        })
    }

    fn refuses_needlessly(&self, world: &World) -> bool {
        let Some(Records { claim: Some(newest), .. }) = world.read(1, &[0, 1], Records::default(), false) else {
            return false;
        };
        let latest = world.hosts.iter().map(|host| host.promised).max().unwrap().max(newest.ballot.term.0);
        let halves = (1..self.all()).filter(|half| 2 * half.count_ones() == self.all().count_ones());
        let mut admitted = halves.map(|half| may_follow(&self.claim(world, latest + 1, &ids(half)), &newest));
        let is_current = |host: &Host| base(&host.stored).term.0 == latest && latest > newest.ballot.term.0;
        if world.hosts.iter().all(is_current) { !admitted.all(|it| it) } else { !admitted.any(|it| it) }
    }

    fn violation(&self, world: &World) -> Option<Violation> {
        let able = Vec::from_iter(world.rounds.iter().filter(|(key, round)| self.can_commit(world, **key, round)));
        let is_later = |key: &(u64, Hosts), round: &Round| round.is_open && key.0 >= base(&world.committed).term.0;
        let has_one_file = self.bounds.files.len() == 1;
        if able.len() > 1 {
            Some(Violation::TwoWinners)
        } else if world.has_forked
            || world.rounds.iter().any(|(key, round)| is_later(key, round) && !round.log.starts_with(&world.committed))
        {
            Some(Violation::LostEntry)
        } else if has_one_file && self.refuses_needlessly(world) {
            Some(Violation::Refusal)
        } else if has_one_file
            && able.iter().any(|(key, round)| round.committed > 0 && self.relies_on_dead_watchdog(world, **key, round))
        {
            Some(Violation::Watchdog)
        } else {
            None
        }
    }
}

/// Searches all states, and returns the first violation.
fn search(bounds: Bounds) -> Option<(Violation, World)> {
    let model = Model { bounds, states: RefCell::default() };
    let log: Log = [Item::View { term: 1, members: model.all(), is_won: false }, Item::File(0)].into();
    let host =
        Host { promised: 1, memory: log.clone(), stored: log.clone(), round: None, job: None, has_disarmed: false };
    let mut open = vec![World {
        hosts: vec![host; bounds.files[0].0.len()],
        rounds: BTreeMap::new(),
        sectors: BTreeMap::new(),
        late: Vec::new(),
        committed: log,
        has_forked: false,
        budget: [bounds.rounds, bounds.crashes, bounds.late_writes, bounds.damage, bounds.take_overs],
    }];
    let (mut seen, mut half_has_committed) = (BTreeSet::new(), false);
    while let Some(world) = open.pop() {
        if let Some(violation) = model.violation(&world) {
            return Some((violation, world));
        }
        half_has_committed |= world.committed.iter().any(|item| matches!(item, Item::View { is_won: true, .. }));
        for after in model.steps(&world) {
            let mut hasher = DefaultHasher::new();
            after.hash(&mut hasher);
            open.extend(seen.insert(hasher.finish()).then_some(after));
        }
    }
    assert!(half_has_committed, "the search has not reached what it should check");
    None
}

const PAIR: &[File] = &[(&[1, 1], Some(1))];
const FOUR: &[File] = &[(&[1, 1, 1, 1], Some(1))];

fn pair(rounds: u8) -> Bounds {
    Bounds { files: PAIR, rounds, interleaves: true, ..Bounds::default() }
}

fn check(bounds: Bounds) {
    let found = search(bounds);
    assert!(found.is_none(), "{bounds:?}: {found:?}");
}

fn sabotaged(bounds: Bounds, sabotage: Sabotage) -> Option<Violation> {
    search(Bounds { sabotage: Some(sabotage), ..bounds }).map(|(violation, _)| violation)
}

#[test]
fn of_two_hosts_one_wins_and_nothing_is_lost() {
    check(Bounds { crashes: 1, ..pair(3) });
    assert_eq!(sabotaged(pair(2), Sabotage::NoBallot), Some(Violation::TwoWinners));
    assert_eq!(sabotaged(pair(2), Sabotage::NoLastRead), Some(Violation::TwoWinners));
    assert_eq!(sabotaged(pair(2), Sabotage::HalfFeeds), Some(Violation::Watchdog));
}

#[test]
fn a_take_over_loses_only_what_the_absent_host_had() {
    check(Bounds { take_overs: 1, interleaves: false, ..pair(4) });
}

#[test]
#[ignore = "slow"]
fn a_late_write_erases_no_claim() {
    let bounds = Bounds { is_fine: true, crashes: 2, late_writes: 1, ..pair(3) };
    check(bounds);
    assert!(sabotaged(bounds, Sabotage::OneCopy).is_some());
    assert_eq!(sabotaged(bounds, Sabotage::BaseFromMemory), Some(Violation::Refusal));
}

#[test]
#[ignore = "slow"]
fn damage_lets_no_claim_win() {
    let bounds = Bounds { is_fine: true, crashes: 1, late_writes: 1, damage: 1, ..pair(2) };
    check(bounds);
    assert!(sabotaged(bounds, Sabotage::DamageIsEmpty).is_some());
}

#[test]
#[ignore = "slow"]
fn of_four_hosts_one_half_wins_and_nothing_is_lost() {
    let bounds = Bounds { files: FOUR, rounds: 3, ..Bounds::default() };
    check(bounds);
    check(Bounds { rounds: 2, interleaves: true, ..bounds });
    assert_eq!(sabotaged(bounds, Sabotage::ClaimLacksBase), Some(Violation::LostEntry));
    assert!(sabotaged(bounds, Sabotage::PartOfHalfCommits).is_some());
}

#[test]
#[ignore = "slow"]
fn nothing_is_lost_while_the_votes_or_the_witness_change() {
    let changes: [(&[File], u8); 7] = [
        (&[(&[1, 1], None), (&[1, 1], Some(1))], 4),
        (&[(&[1, 1], Some(1)), (&[1, 1], None)], 4),
        (&[(&[1, 1], Some(1)), (&[1, 1], Some(2))], 4),
        (&[(&[1, 1], Some(1)), (&[1, 0], Some(1))], 4),
        (&[(&[1, 1, 0], Some(1)), (&[1, 1, 1], Some(1))], 3),
        (&[(&[1, 1, 1], Some(1)), (&[1, 1, 0], Some(1))], 3),
        (&[(&[1, 1, 1], Some(1)), (&[2, 1, 1], Some(1))], 3),
    ];
    for (files, rounds) in changes {
        check(Bounds { files, rounds, ..Bounds::default() });
    }
    let new_witness = Bounds { files: changes[2].0, rounds: 3, ..Bounds::default() };
    assert!(sabotaged(new_witness, Sabotage::NoJointConsensus).is_some());
}
