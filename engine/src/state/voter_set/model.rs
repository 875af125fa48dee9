//! An exhaustive model check of joint consensus: no committed entry is lost while the votes change.
//!
//! It enumerates the ways in which a few hosts can open terms, store entries and lose power, up to a bound on the
//! number of terms and entries. A host is reduced to its log and its promise on disk. The voter sets come from the real
//! `State`.

use super::VoterSet;
use crate::state::State;
use belay_proto::entry::{Entry, EntryPayload, Member, View};
use belay_proto::ring::RoundId;
use belay_proto::{Incarnation, Index, NodeId, Term, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// An entry of the model.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    /// A term is opened.
    Opened(u64),
    /// The `cluster.conf` with this number becomes active.
    Votes(usize),
    /// A majority has this change of votes on disk.
    Stored(usize),
    /// An administrator's request.
    Request,
}

type Log = Vec<Step>;

/// What the hosts have on disk, and the longest log that was ever committed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Disks {
    logs: Vec<Log>,
    /// The last term that each host has promised not to open again.
    promised: Vec<u64>,
    counted: Log,
}

struct Model {
    /// The votes of each host, in each `cluster.conf`.
    files: Vec<Vec<u32>>,
    /// Whether joint consensus is used. Without it, the model must find a lost entry.
    both: bool,
    voter_sets: BTreeMap<Log, Vec<VoterSet>>,
}

impl Model {
    fn new(files: &[&[u32]], both: bool) -> Self {
        Self { files: files.iter().map(|file| file.to_vec()).collect(), both, voter_sets: BTreeMap::new() }
    }

    fn file(&self, number: usize) -> String {
        let node = |(id, votes)| format!(r#"<clusternode name="n{id}" nodeid="{id}" votes="{votes}"/>"#);
        let nodes: String = (1..).zip(&self.files[number]).filter(|(_, votes)| **votes > 0).map(node).collect();
        let version = number + 1;
        format!(r#"<cluster name="c" config_version="{version}"><clusternodes>{nodes}</clusternodes></cluster>"#)
    }

    /// The voter sets of a host with this log. Without a configuration in the log, the first file applies.
    fn voter_sets(&mut self, log: &[Step]) -> Vec<VoterSet> {
        if let Some(known) = self.voter_sets.get(log) {
            return known.clone();
        }
        let mut state = State::new();
        for step in log {
            let what = match step {
                Step::Opened(term) => {
                    let member = |id| Member::new(NodeId(id), "boot".parse().expect("an id"), Incarnation(1));
                    let round = RoundId { serial: *term, ..RoundId::default() };
                    let members = (1..=self.files[0].len()).map(|id| member(u32::try_from(id).expect("few")));
                    EntryPayload::View(View { round, term: Term(*term), members: members.collect(), ..View::default() })
                }
                Step::Votes(number) => EntryPayload::Config { text: self.file(*number) },
                Step::Stored(changed) => EntryPayload::VotesStored { changed: Index(*changed as u64) },
                Step::Request => EntryPayload::Tick,
            };
            state.apply(&Entry::new(NodeId(1), Timestamp(1), what));
        }
        let mut voter_sets = state.voter_sets();
        if voter_sets.is_empty() {
            let file = belay_config::read("f", &self.file(0)).cluster.expect("a configuration");
            voter_sets.push(VoterSet::of(&file));
        } else if !self.both {
            voter_sets.truncate(1);
        }
        self.voter_sets.insert(log.to_vec(), voter_sets.clone());
        voter_sets
    }

    /// The log with which these hosts would open a term, if they may.
    fn opens(&mut self, disks: &Disks, hosts: &[usize]) -> Option<Log> {
        let last_term = |log: &Log| log.iter().rev().find_map(|step| matches!(step, Step::Opened(_)).then_some(*step));
        let best = hosts.iter().map(|host| &disks.logs[*host]).max_by_key(|log| (last_term(log), log.len()))?.clone();
        let ids: Vec<NodeId> = hosts.iter().map(|host| NodeId(u32::try_from(host + 1).expect("few"))).collect();
        self.voter_sets(&best).iter().all(|voter_set| voter_set.has_quorum(&ids)).then_some(best)
    }

    /// Everything that can be on the disks after these hosts have opened a term and appended up to `more` entries.
    fn terms(&mut self, disks: &Disks, hosts: &[usize], log: &Log, more: usize) -> Vec<Disks> {
        let term = hosts.iter().map(|host| disks.promised[*host]).max().unwrap_or_default() + 1;
        let mut begun = disks.clone();
        hosts.iter().for_each(|host| begun.promised[*host] = term);
        let mut found = Vec::new();
        let mut first = log.clone();
        first.push(Step::Opened(term));
        let mut unfinished = vec![first];
        while let Some(entries) = unfinished.pop() {
            let opened = log.len() + 1;
            // Each host has written a part of the new entries, or nothing.
            let lengths = entries.len() - log.len() + 1;
            for mut choice in 0..lengths.pow(u32::try_from(hosts.len()).expect("few")) {
                let mut after = begun.clone();
                let mut written = BTreeMap::new();
                for host in hosts {
                    let new = choice % lengths;
                    choice /= lengths;
                    let length = log.len() + new;
                    if new > 0 {
                        after.logs[*host] = entries[..length].to_vec();
                        written.insert(NodeId(u32::try_from(host + 1).expect("few")), length);
                    }
                }
                let mut counted = 0;
                for applied in opened..=entries.len() {
                    if let Some(Step::Stored(changed)) = entries.get(applied - 1)
                        && *changed > counted
                    {
                        // This path is impossible: no host proposes `VotesStored` before the change is committed.
                        counted = usize::MAX;
                        break;
                    }
                    let on_disk =
                        written.iter().map(|(id, length)| (*id, Index((*length).min(applied) as u64))).collect();
                    let voter_sets = self.voter_sets(&entries[..applied]);
                    let stored = voter_sets.iter().map(|voter_set| voter_set.quorum_index(&on_disk, None)).min();
                    let stored = usize::try_from(stored.unwrap_or_default().0).expect("few");
                    if stored >= opened {
                        counted = counted.max(stored);
                    }
                }
                if counted != usize::MAX {
                    if counted > after.counted.len() {
                        after.counted = entries[..counted].to_vec();
                    }
                    found.push(after);
                }
            }
            if entries.len() <= log.len() + more {
                let votes = entries.iter().rposition(|step| matches!(step, Step::Votes(_)));
                let in_force = votes.map(|at| entries[at]);
                let next = (0..self.files.len()).map(Step::Votes).find(|step| in_force.is_none_or(|old| *step > old));
                let stored = votes.map(|at| Step::Stored(at + 1));
                // The first configuration comes before everything else.
                let request = in_force.map(|_| Step::Request);
                for step in [next, stored, request].into_iter().flatten() {
                    unfinished.push([entries.as_slice(), &[step]].concat());
                }
            }
        }
        found
    }

    /// Explores all ways to open `terms` terms, and describes one that loses a committed entry, if there is one.
    fn loss(&mut self, terms: usize, more: usize) -> Option<String> {
        let count = self.files[0].len();
        let blank = Disks { logs: vec![Log::new(); count], promised: vec![0; count], counted: Log::new() };
        let mut all = BTreeSet::from([blank]);
        for number in 1..=terms + 1 {
            let mut next = BTreeSet::new();
            for disks in &all {
                for chosen in 1..1_usize << count {
                    let hosts: Vec<usize> = (0..count).filter(|host| chosen >> host & 1 == 1).collect();
                    let Some(log) = self.opens(disks, &hosts) else { continue };
                    if !log.starts_with(&disks.counted) {
                        return Some(format!("hosts {hosts:?} go on with {log:?}, and this is lost: {disks:?}"));
                    }
                    if number <= terms {
                        next.extend(self.terms(disks, &hosts, &log, more));
                    }
                }
            }
            all = next;
        }
        None
    }
}

#[test]
#[ignore = "slow"]
fn three_hosts_forget_nothing_while_their_votes_change() {
    let files: &[&[u32]] = &[&[1, 1, 1], &[3, 1, 1]];
    assert_eq!(Model::new(files, true).loss(2, 2), None);
    assert!(Model::new(files, false).loss(2, 2).is_some(), "the model must find what the rule prevents");
}

#[test]
#[ignore = "slow"]
fn five_hosts_forget_nothing_while_their_votes_change() {
    let files: &[&[u32]] = &[&[1, 1, 1, 1, 1], &[3, 1, 1, 1, 1]];
    assert_eq!(Model::new(files, true).loss(1, 3), None);
    assert!(Model::new(files, false).loss(1, 3).is_some());
}
