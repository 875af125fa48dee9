//! Stands in for `belay-witness.service` and for one witness on the shared storage.
//!
//! The service belongs to a boot of its host, so it outlives the daemon, and hangs with the host. A write lands some time
//! after it began, even if its host has lost power by then, and a read can find a record half written.
//!
//! It has its own random numbers, and does nothing in a cluster without a witness.

use crate::rng::Rng;
use crate::sim::{HostEvent, Sim, SimEvent, WorldEvent};
use crate::world::storage_faults::StorageFault;
use crate::world::tie_breaker::{Calls, Votes};
use belay_engine::node::Event;
use belay_proto::NodeId;
use belay_proto::witness::hand_over::Message;
use belay_proto::witness::service::{Beat, News, Order, Pace, Revoked, Scan, Setup, Written};
use belay_proto::witness::{Fault, Key};
use std::collections::{BTreeMap, BTreeSet};

/// The attributes of `<witness>`.
pub(crate) const ATTRIBUTES: &str = r#" path="/dev/mapper/witness" id="000102030405060708090a0b0c0d0e0f""#;

/// How often a call that hangs is looked at again.
const HANGS_FOR_MS: u64 = 200;
/// See [`WitnessFault::Lags`]. A watchdog outlasts this.
const LAG_MS: u64 = 7000;

/// What is wrong with the witness itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WitnessFault {
    /// No call returns.
    Hangs,
    /// It has been overwritten.
    Garbled,
    /// Heartbeats that advance contain old requests. No attacker without the key can do as much.
    Replays,
    /// It refuses the heartbeats of this host, which can still read. So no veto hides a lease that has ended too late.
    Refuses(NodeId),
    /// The same, and what this host has read takes seconds to reach it.
    Lags(NodeId),
}

#[derive(Clone, Debug)]
pub(crate) struct Record {
    slot: u16,
    key: Key,
    host: NodeId,
    beat: Beat,
    message: Message,
}

#[derive(Debug)]
pub(crate) enum WitnessEvent {
    Write,
    /// The pause before a read has ended. A new pace replaces the pause, which the number tells.
    Read(u64),
    ReadReturns {
        began_ms: u64,
    },
    /// What a read has found reaches the host late.
    ReadArrives(Box<Scan>),
    /// A write with revocations is acknowledged.
    Wrote(Written),
    /// A call about ballots and claims reaches the storage.
    AccessesCopy,
    /// Corosync drops the vote that this run of the daemon has cast.
    VoteExpires(u64),
}

#[derive(Debug, Default)]
pub(super) struct Service {
    /// The boot to which all else here belongs.
    boot: u32,
    setup: Option<Setup>,
    is_writing: bool,
    /// The run of the daemon that is connected.
    daemon: Option<u64>,
    pace: Pace,
    message: Message,
    revoked: Revoked,
    last_requests: Message,
    /// libvirt's hook refuses migrations, because the host has begun to hand over and has not had quorum since.
    refuses_migrations: bool,
    pause: u64,
    is_reading: bool,
    pub(super) calls: Calls,
}

#[derive(Debug)]
pub(crate) struct SimWitness {
    rng: Rng,
    /// The heartbeats on the witness and on its clone.
    records: [BTreeMap<u16, Record>; 2],
    /// The hosts that have mounted the clone.
    on_clone: BTreeSet<NodeId>,
    services: BTreeMap<NodeId, Service>,
    pub(super) votes: Votes,
    pub(crate) fault: Option<WitnessFault>,
    /// In percent: the calls that take seconds, and the records that a read finds torn.
    pub(crate) late: u64,
    pub(crate) torn: u64,
}

impl SimWitness {
    pub(crate) fn new(seed: u64) -> Self {
        let rng = Rng::new(seed.rotate_left(23));
        Self {
            rng,
            records: Default::default(),
            on_clone: BTreeSet::new(),
            services: BTreeMap::new(),
            votes: Votes::default(),
            fault: None,
            late: 0,
            torn: 0,
        }
    }

    pub(super) fn is_torn(&mut self) -> bool {
        self.rng.chance(self.torn)
    }

    /// How late a write lands whose host has lost power.
    pub(super) fn lateness(&mut self) -> u64 {
        self.rng.range(1, 120_000)
    }

    pub(super) fn latency(&mut self) -> u64 {
        if self.rng.chance(self.late) { self.rng.range(200, 6000) } else { self.rng.range(1, 20) }
    }

    pub(crate) fn write_lands(&mut self, record: Record) {
        self.records[self.mounted_by(record.host)].insert(record.slot, record);
    }

    /// 0 if the host uses the witness itself, and 1 if it uses the clone.
    pub(super) fn mounted_by(&self, host: NodeId) -> usize {
        usize::from(self.on_clone.contains(&host))
    }

    /// Copies the witness, as `cp -a` does when a file server is replaced, and mounts the clone on these hosts.
    pub(crate) fn clone_for(&mut self, hosts: &[NodeId]) {
        self.records[1] = self.records[0].clone();
        self.votes.sectors[1] = self.votes.sectors[0].clone();
        self.on_clone = hosts.iter().copied().collect();
    }

    /// Ends a fault or begins another one. In both cases all hosts use the witness itself again.
    pub(crate) fn set_fault(&mut self, fault: Option<WitnessFault>) {
        (self.fault, self.on_clone) = (fault, BTreeSet::new());
    }

    pub(crate) fn is_cloned(&self) -> bool {
        !self.on_clone.is_empty()
    }
}

impl Sim {
    pub(super) fn witness_service(&mut self, host: NodeId) -> &mut Service {
        let boot = self.hosts.get(&host).map_or(0, |h| h.boots);
        let service = self.witness.services.entry(host).or_default();
        if service.boot != boot {
            *service = Service { boot, ..Service::default() };
        }
        service
    }

    pub(crate) fn connect_witness_service(&mut self, host: NodeId) {
        let Some(daemon) = self.daemon(host) else { return };
        let run_id = daemon.run_id;
        let has_witness = daemon.node.state().config().is_some_and(|config| config.witness.configured.is_some());
        if has_witness && self.witness_service(host).daemon.replace(run_id) != Some(run_id) {
            let service = self.witness_service(host);
            (service.pace, service.message, service.revoked) = Default::default();
            self.node_event(host, Event::Witness(News::Connected(true)));
        }
    }

    pub(crate) fn order_witness_service(&mut self, host: NodeId, order: Order) {
        let service = self.witness_service(host);
        match order {
            Order::Use(setup) => {
                service.setup = setup;
                if !std::mem::replace(&mut service.is_writing, true) {
                    self.host_after(host, 0, HostEvent::Witness(WitnessEvent::Write));
                }
            }
            Order::Read(pace) => service.pace = pace,
            Order::Say(message) => {
                service.last_requests.requests.extend(message.requests.clone());
                return service.message = message;
            }
            Order::Revoke(revoked) => return service.revoked = revoked,
            Order::Vote { id, place, call } => return self.order_vote(host, id, *place, call),
            Order::MakeKey => {
                let key = Key(std::array::from_fn(|_| self.witness.rng.draw().to_le_bytes()[0]));
                return self.tell_daemon(host, News::Key(key));
            }
            // Simulated VMs have no disks.
            Order::Create { .. } | Order::Delete(_) => return,
        }
        self.read_after(host, 0);
    }

    pub(crate) fn refuse_migrations_to(&mut self, host: NodeId, refuses: bool) {
        self.witness_service(host).refuses_migrations = refuses;
    }

    pub(crate) fn refuses_migrations(&mut self, host: NodeId) -> bool {
        self.witness_service(host).refuses_migrations
    }

    fn read_after(&mut self, host: NodeId, delay: u64) {
        let service = self.witness_service(host);
        service.pause += 1;
        let pause = service.pause;
        self.host_after(host, delay, HostEvent::Witness(WitnessEvent::Read(pause)));
    }

    pub(super) fn tell_daemon(&mut self, host: NodeId, news: News) {
        let run_id = self.daemon(host).map(|daemon| daemon.run_id);
        if self.witness_service(host).daemon == run_id {
            self.daemon_after(host, 0, crate::sim::DaemonEvent::Witness(Box::new(news)));
        }
    }

    /// Fabric fencing is not among the faults, because the witness may lie on other storage than the disks.
    pub(super) fn witness_fault(&self, host: NodeId) -> Option<Fault> {
        match (self.witness.fault, self.storage_fault(host)) {
            (Some(WitnessFault::Hangs), _) | (_, Some(StorageFault::Hangs)) => Some(Fault::Hangs),
            (Some(WitnessFault::Garbled), _) => Some(Fault::Damaged),
            (_, Some(StorageFault::Errors)) => Some(Fault::Fails("access fails: input/output error".to_owned())),
            (None | Some(WitnessFault::Replays | WitnessFault::Refuses(_) | WitnessFault::Lags(_)), None) => None,
        }
    }

    fn takes_heartbeats_of(&self, host: NodeId) -> bool {
        self.witness_fault(host).is_none()
            && ![WitnessFault::Refuses(host), WitnessFault::Lags(host)].map(Some).contains(&self.witness.fault)
    }

    /// Whether the witness tells this host of a pair that the other one has accepted a request which it lacks.
    pub(crate) fn has_missed_request(&self, host: NodeId) -> bool {
        let own = self.daemon(host).map(|daemon| daemon.node.state().term());
        let mut records = self.witness.records.iter().flat_map(BTreeMap::values);
        own.is_some() && records.any(|record| record.host != host && record.message.last_request > own)
    }

    /// Whether the host is writing heartbeats that the others can read, so that they must not believe that it is off.
    pub(crate) fn writes_heartbeats(&self, host: NodeId) -> bool {
        let h = self.hosts.get(&host).filter(|h| h.powered && h.held_events.is_none());
        let service = self.witness.services.get(&host).filter(|service| h.is_some_and(|h| h.boots == service.boot));
        service.and_then(|it| it.setup.as_ref()).is_some_and(|setup| setup.writes) && self.takes_heartbeats_of(host)
    }

    pub(crate) fn witness_event(&mut self, host: NodeId, event: WitnessEvent) {
        match event {
            WitnessEvent::Write => self.write_heartbeat(host),
            WitnessEvent::Wrote(written) => {
                self.tell_daemon(host, News::Wrote(Written { ended_ms: self.now_of(host).mono_ms, ..written }));
            }
            WitnessEvent::AccessesCopy => self.access_copy(host),
            WitnessEvent::VoteExpires(run_id) => self.vote_expires(host, run_id),
            WitnessEvent::Read(pause) => {
                let (began_ms, run_id) = (self.now_of(host).mono_ms, self.daemon(host).map(|daemon| daemon.run_id));
                let service = self.witness_service(host);
                if service.pause == pause
                    && service.daemon == run_id
                    && service.pace != Pace::Never
                    && !service.is_reading
                {
                    service.is_reading = true;
                    let takes = self.witness.latency();
                    self.host_after(host, takes, HostEvent::Witness(WitnessEvent::ReadReturns { began_ms }));
                }
            }
            WitnessEvent::ReadReturns { began_ms } if self.witness_fault(host) == Some(Fault::Hangs) => {
                self.host_after(host, HANGS_FOR_MS, HostEvent::Witness(WitnessEvent::ReadReturns { began_ms }));
            }
            WitnessEvent::ReadReturns { began_ms } => self.read_returns(host, began_ms),
            WitnessEvent::ReadArrives(scan) => {
                let scan = Scan { ended_ms: self.now_of(host).mono_ms, ..*scan };
                self.end_read(host, scan.began_ms, Some(News::Scan(scan)));
            }
        }
    }

    fn write_heartbeat(&mut self, host: NodeId) {
        let (counter, works) = (self.now_of(host).mono_ms, self.takes_heartbeats_of(host));
        let run_id = self.daemon(host).map(|daemon| daemon.run_id);
        let replays = self.witness.fault == Some(WitnessFault::Replays);
        let service = self.witness_service(host);
        let (mut message, revoked) = if service.daemon == run_id {
            (service.message.clone(), service.revoked.clone())
        } else {
            Default::default()
        };
        if replays {
            message.requests.clone_from(&service.last_requests.requests);
        }
        let setup = service.setup.as_ref().filter(|setup| setup.writes);
        let Some((setup, &slot)) = setup.and_then(|setup| Some((setup, setup.slots.get(&host)?))) else {
            return service.is_writing = false;
        };
        (message.last_request, message.revoked) = (setup.last_request, revoked.slots);
        let is_reported = service.pace == Pace::Urgent && !message.revoked.is_empty();
        let written = setup.witnesses.first().map(|it| Written {
            witness: it.id,
            order: revoked.order,
            began_ms: counter,
            ended_ms: 0,
        });
        let record =
            Record { slot, key: setup.key.clone(), host, beat: Beat { boot: service.boot.into(), counter }, message };
        let mut pause = setup.token.0 / 4;
        if works {
            let takes = self.witness.latency();
            self.after(takes, SimEvent::World(WorldEvent::HeartbeatLands(Box::new(record))));
            if is_reported && let Some(written) = written {
                self.host_after(host, takes, HostEvent::Witness(WitnessEvent::Wrote(written)));
            }
            pause = pause.max(takes);
        }
        self.host_after(host, pause, HostEvent::Witness(WitnessEvent::Write));
    }

    fn read_returns(&mut self, host: NodeId, began_ms: u64) {
        let news = self.witness_service(host).setup.clone().and_then(|setup| self.read_records(host, &setup, began_ms));
        match news {
            Some(News::Scan(scan)) if self.witness.fault == Some(WitnessFault::Lags(host)) => {
                self.host_after(host, LAG_MS, HostEvent::Witness(WitnessEvent::ReadArrives(Box::new(scan))));
            }
            news => self.end_read(host, began_ms, news),
        }
    }

    fn read_records(&mut self, host: NodeId, setup: &Setup, began_ms: u64) -> Option<News> {
        let (witness, ended_ms) = (setup.witnesses.first()?.id, self.now_of(host).mono_ms);
        if let Some(fault) = self.witness_fault(host) {
            return Some(News::ReadFailed(witness, fault));
        }
        let mounted = self.witness.mounted_by(host);
        let SimWitness { rng, records, torn, .. } = &mut self.witness;
        let (beats, messages, invalid) = Default::default();
        let mut scan = Scan { witness, began_ms, ended_ms, beats, messages, invalid, is_direct: true };
        for (&writer, slot) in &setup.slots {
            let record = records[mounted].get(slot);
            let invalid = record.and_then(|it| {
                let is_foreign = it.host != writer || it.key != setup.key;
                if is_foreign { Some(it.beat.counter) } else { rng.chance(*torn).then_some(!ended_ms) }
            });
            if let Some(hash) = invalid {
                scan.invalid.insert(writer, hash);
            } else {
                scan.beats.insert(writer, record.map(|it| it.beat));
                let says = record.filter(|it| it.message != Message::default());
                scan.messages.extend(says.map(|it| (writer, it.message.clone())));
            }
        }
        Some(News::Scan(scan))
    }

    fn end_read(&mut self, host: NodeId, began_ms: u64, news: Option<News>) {
        let took_ms = self.now_of(host).mono_ms.saturating_sub(began_ms);
        let service = self.witness_service(host);
        service.is_reading = false;
        let interval = service.setup.as_ref().and_then(|setup| service.pace.interval(setup.token));
        if let Some(news) = news {
            self.tell_daemon(host, news);
        }
        if let Some(interval) = interval {
            self.read_after(host, interval.0.saturating_sub(took_ms));
        }
    }
}
