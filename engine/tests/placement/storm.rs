//! A cluster with long queues, whose hosts carry out one piece of work at a time, in the order that a seed decides.

use crate::cluster::{conf, vm};
use belay_engine::life::Phase;
use belay_engine::state::State;
use belay_engine::work::{Assignments, WorkKind};
use belay_proto::control::Verdict;
use belay_proto::entry::{Entry, EntryPayload, FenceOutcome, Member, Request, View, WorkOutcome};
use belay_proto::history::{EventKind, HistoryEvent};
use belay_proto::ring::{RingId, RoundId};
use belay_proto::{HostFacts, Incarnation, NodeId, Protocol, ServiceName, Size, Span, Term, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) struct Storm {
    pub(crate) state: State,
    pub(crate) events: Vec<HistoryEvent>,
    /// Of a hundred starts and migrations, so many fail.
    pub(crate) failures: u64,
    /// After each of so many entries, on average, the plans are checked. 0 for never.
    pub(crate) checks_every: u64,
    /// The memory of each host, as it reports it.
    pub(crate) memory_mib: fn(NodeId) -> u64,
    /// Adds the rest of what each host reports about its hardware.
    pub(crate) hardware: fn(NodeId, &mut HostFacts),
    pub(crate) hosts: BTreeMap<NodeId, Host>,
    protocol: Protocol,
    boots: u64,
    random: u64,
}

#[derive(Default)]
pub(crate) struct Host {
    boot: u64,
    pub(crate) runs: BTreeSet<ServiceName>,
    list: Assignments,
    inventory: Option<u64>,
}

pub(crate) fn name(number: u64) -> ServiceName {
    vm(&format!("v{number:04}"))
}

impl Storm {
    /// Hosts that have just been switched on. A VM without a size in `rm` has 100 MiB, which its first start shows.
    pub(crate) fn new(seed: u64, hosts: u32, protocol: Protocol, rm: impl FnOnce(&mut Self) -> String) -> Self {
        let hosts: BTreeMap<_, _> = (1..=hosts).map(|id| (NodeId(id), Host::default())).collect();
        let (state, events, memory_mib) = (State::new(), Vec::new(), |_| 1 << 20);
        let mut storm = Self {
            state,
            events,
            failures: 0,
            checks_every: 0,
            memory_mib,
            hardware: |_, _| {},
            hosts,
            protocol,
            boots: 0,
            random: seed,
        };
        let text = conf(storm.hosts.len().try_into().unwrap(), "", &rm(&mut storm));
        storm.view();
        storm.apply(NodeId(1), EntryPayload::Config { text });
        assert!(storm.state.config().is_some(), "{:?}", storm.events);
        storm
    }

    /// A number below this one (SplitMix64).
    pub(crate) fn below(&mut self, end: u64) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mix = |z: u64, shift: u32, factor: u64| (z ^ (z >> shift)).wrapping_mul(factor);
        mix(mix(mix(self.random, 30, 0xbf58_476d_1ce4_e5b9), 27, 0x94d0_49bb_1331_11eb), 31, 1) % end
    }

    fn view(&mut self) {
        let member = |(id, host): (&NodeId, &Host)| {
            let mut member = Member::new(*id, format!("boot-{}", host.boot).parse().unwrap(), Incarnation(host.boot));
            member.software.newest = self.protocol;
            member
        };
        let (serial, first) = (self.state.index().0, self.first());
        self.apply(
            first,
            EntryPayload::View(View {
                round: RoundId { initiator: first, incarnation: Incarnation(1), serial },
                ring: RingId { representative: first, sequence: serial },
                term: Term(0),
                members: self.hosts.iter().map(member).collect(),
                hosts: self.hosts.keys().copied().collect(),
                cannot_follow: Vec::new(),
                after_outage: false,
            }),
        );
    }

    fn first(&self) -> NodeId {
        *self.hosts.keys().next().unwrap()
    }

    /// Switches a host off, or on.
    pub(crate) fn switch(&mut self, id: NodeId) {
        self.boots += 1;
        if self.hosts.remove(&id).is_none() {
            self.hosts.insert(id, Host { boot: self.boots, ..Host::default() });
        }
        self.view();
    }

    pub(crate) fn ask(&mut self, request: Request) {
        let id = format!("r{}", self.state.index()).parse().unwrap();
        self.apply(self.first(), EntryPayload::Request { id, by: "root".to_owned(), request });
    }

    pub(crate) fn apply(&mut self, from: NodeId, what: EntryPayload) {
        let time = self.state.time() + Span(self.below(300));
        self.apply_at(from, time, what);
    }

    fn apply_at(&mut self, from: NodeId, time: Timestamp, what: EntryPayload) {
        let entry = Entry::new(from, time, what);
        let is_checked = self.checks_every > 0 && self.below(self.checks_every) == 0;
        let mut joiner = is_checked.then(|| self.state.restore_reusing_config(&self.state.snapshot()).unwrap());
        let events = self.state.apply(&entry);
        assert!(events.iter().all(|event| event.kind != EventKind::Guard), "{events:?}");
        if let Some(joiner) = &mut joiner {
            assert_eq!(joiner.apply(&entry), events, "a member that has just read a snapshot decides otherwise");
            assert!(*joiner == self.state, "the states differ after {entry:?}");
            assert_eq!(self.state.needless_tick_decides(), None, "after {entry:?}");
        }
        self.events.extend(events);
    }

    /// Lets one host do one thing, or time pass. Returns whether there was anything to do within ten minutes.
    pub(crate) fn step(&mut self) -> bool {
        let mut ids: Vec<NodeId> = self.hosts.keys().copied().collect();
        let first = self.below(ids.len() as u64);
        ids.rotate_left(first.try_into().unwrap());
        if ids.into_iter().any(|id| self.work(id)) {
            return true;
        }
        let due = self.state.next_deadline().filter(|due| *due <= self.state.time() + Span::seconds(600));
        due.map(|due| self.apply_at(self.first(), due, EntryPayload::Tick)).is_some()
    }

    /// Goes on until nothing is left to do.
    pub(crate) fn finish(&mut self) {
        let rests = (0..10_000).any(|_| !self.step());
        let last = self.events.iter().rev().take(12).rev();
        let last: Vec<_> = last.map(|event| format!("{:?} {:?} {}", event.time, event.service, event.text)).collect();
        assert!(rests, "the cluster does not come to rest: {last:#?}");
    }

    fn work(&mut self, id: NodeId) -> bool {
        let (choice, fails) = (self.below(1000), self.below(100) < self.failures);
        let host = self.hosts.get_mut(&id).unwrap();
        self.state.assign(id, self.state.index(), &mut host.list);
        if host.list.inventory_wanted != std::mem::replace(&mut host.inventory, host.list.inventory_wanted) {
            let running = host.runs.iter().map(|name| name.name().to_owned()).collect();
            let boot = format!("boot-{}", host.boot).parse().unwrap();
            self.report_sizes(id, None);
            self.apply(id, EntryPayload::Inventory { kind: "vm".into(), boot, running });
            return true;
        }
        let is_real = |what: &&WorkKind| !matches!(what, WorkKind::SwitchOn(_) | WorkKind::Unfence(_));
        let all: Vec<&WorkKind> = host.list.work.iter().map(|work| &work.what).filter(is_real).collect();
        let Some(work) = all.get(usize::try_from(choice).unwrap() % all.len().max(1)).copied().cloned() else {
            return false;
        };
        let (of, outcome) = match work {
            WorkKind::Start(of) if fails => (of, WorkOutcome::StartFailed { reason: "no storage".into() }),
            WorkKind::Start(of) => {
                host.runs.insert(of.name.clone());
                if of.service.policy.memory_mib.is_none() {
                    self.report_sizes(id, Some((&of.name, Size::new(100, 1))));
                }
                (of, WorkOutcome::Started)
            }
            WorkKind::RestartStoppedResources(of) => (of, WorkOutcome::Convalesced { trouble: None }),
            WorkKind::Stop(of) | WorkKind::StopStray(of) => {
                host.runs.remove(&of.name);
                (of, WorkOutcome::Stopped)
            }
            WorkKind::Probe(of) => {
                let running = host.runs.contains(&of.name);
                (of, WorkOutcome::Looked { running })
            }
            WorkKind::Migrate { service, to, .. } => {
                let ok = !fails && self.hosts.contains_key(&to);
                if ok && self.hosts.get_mut(&id).unwrap().runs.remove(&service.name) {
                    self.hosts.get_mut(&to).unwrap().runs.insert(service.name.clone());
                }
                (service, WorkOutcome::MigrateEnded { ok, reason: String::new() })
            }
            WorkKind::Fence(fence) => {
                let outcome = FenceOutcome::Confirmed { method: "m".into(), switch_on: Vec::new() };
                self.apply(id, EntryPayload::FenceOutcome { victim: fence.victim, attempt: fence.attempt, outcome });
                return true;
            }
            WorkKind::SwitchOn(_) | WorkKind::Unfence(_) => return false,
        };
        self.apply(id, EntryPayload::Outcome { service: of.name, epoch: of.epoch, outcome });
        true
    }

    /// A host reports its own size and hardware, and the size of a VM.
    pub(crate) fn report_sizes(&mut self, id: NodeId, vm: Option<(&ServiceName, Size)>) {
        let mut host = HostFacts::new((self.memory_mib)(id), 10_000);
        (self.hardware)(id, &mut host);
        let domains = vm.map(|(vm, size)| (vm.name().to_owned(), size)).into_iter().collect();
        self.apply(
            id,
            EntryPayload::Facts { kind: "vm".into(), host, domains }.for_members_with(self.state.protocol()),
        );
    }

    /// Sends a request, goes on until nothing is left to do, and returns the answer.
    pub(crate) fn answer(&mut self, request: impl Into<Request>) -> Verdict {
        let id = format!("r{}", self.state.index()).parse().unwrap();
        self.ask(request.into());
        self.finish();
        self.state.answer_to(&id).expect("an answer").0.clone()
    }

    /// The number of the host that runs a VM.
    pub(crate) fn on(&self, name: &str) -> Option<u32> {
        self.hosts.iter().find(|(_, host)| host.runs.contains(&vm(name))).map(|(id, _)| id.0)
    }

    /// The number of VMs that the state has as running on each host. Panics if the hosts run others.
    pub(crate) fn running(&self) -> Vec<usize> {
        let count = |(id, host): (&NodeId, &Host)| {
            let there = self.state.services().filter(|(_, record)| record.phase == Phase::Started { owner: *id });
            assert!(there.map(|(name, _)| name).eq(&host.runs), "{id:?} runs other VMs than the state says");
            host.runs.len()
        };
        self.hosts.iter().map(count).collect()
    }
}
