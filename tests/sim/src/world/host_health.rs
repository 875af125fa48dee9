//! Stands in for `daemon/src/health`: each host's guest networks, hardware and systemd units, and the daemon's probes
//! of them.

use crate::checks::placement::violated_rule;
use crate::rng::Rng;
use crate::shape::ClusterSpec;
use crate::sim::Sim;
use belay_engine::node::Event;
use belay_engine::state::State;
use belay_engine::state::membership::health::Health;
use belay_proto::health::{
    Carrier, HealthReport, InactiveState, InactiveUnit, Level, Network, NetworkReport, NetworksByDomain, Source,
    Symptom, Uplink, Watchlist,
};
use belay_proto::{NodeId, ServiceName};
use std::collections::{BTreeMap, BTreeSet};

/// The bridges that seeds use. The hosts have a route to the gateway of the second one.
const BRIDGES: [&str; 2] = ["br0", "br1"];
const UNIT: &str = "dlm.service";
const UPLINK_LOST_AFTER_MS: u64 = 5000;
const SILENT_AFTER_MS: u64 = 10_000;
pub(crate) const FOR_GOOD: u64 = u64::MAX;

/// What a host can lose.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HostPart {
    /// The link below this bridge.
    Uplink(String),
    /// The link of corosync's port. A partition must go with it.
    Cable,
    /// Everything beyond this bridge's switch port. The link itself stays up.
    Switch(String),
    /// The gateway of this bridge.
    Gateway(String),
    /// Its loss makes a health program report the level "avoid".
    Fan,
    /// Its loss makes a health program report the level "leave".
    Cooling,
    /// Its loss means that the OOM killer has killed a process.
    Memory,
    /// This systemd unit.
    Unit(String),
    /// The replicas that other hosts keep of the storage that this host serves.
    Replicas,
}

#[derive(Debug, Default)]
pub(crate) struct HostHealth {
    pub(crate) networks: NetworksByDomain,
    /// From when until when each part is lost.
    lost: BTreeMap<(NodeId, HostPart), (u64, u64)>,
}

/// What one daemon has seen.
#[derive(Debug, Default)]
pub(crate) struct Sensors {
    pub(crate) watched: Watchlist,
    listeners: BTreeMap<Network, Listener>,
    report: Option<HealthReport>,
    networks: NetworksByDomain,
    carrier: Carrier,
    pub(crate) nfs: Option<belay_proto::nfs::NfsClient>,
}

#[derive(Debug, Default)]
struct Listener {
    since: u64,
    beacons: BTreeMap<NodeId, u64>,
    gateway: Option<u64>,
}

impl HostHealth {
    /// Gives the VMs of a seed their networks, and lets some require a unit.
    pub(crate) fn draw(shape: &mut ClusterSpec, rng: &mut Rng) -> Self {
        let mut health = Self::default();
        for vm in &mut shape.vms {
            health.networks.insert(vm.name.clone(), rng.subset(BRIDGES, 60).into_iter().map(Network::device).collect());
            if rng.chance(15) {
                vm.attributes.push_str(&format!(" requires_units=\"{UNIT}\""));
            }
        }
        health
    }
}

impl Sim {
    /// Makes a part of a host fail for this time. A time of 0 repairs it.
    pub(crate) fn lose_part(&mut self, host: NodeId, part: HostPart, for_ms: u64) {
        self.trace.fault(self.now, &format!("node{host} is without {part:?} for {for_ms} ms"));
        let since = self.lost_since(host, part.clone()).unwrap_or(self.now);
        self.host_health.lost.insert((host, part), (since, self.now.saturating_add(for_ms)));
    }

    /// Fails a random part on one host or on all. It often stays failed after the other faults, to check that poor
    /// health never keeps a VM down.
    pub(crate) fn lose_any_part(&mut self, host: NodeId, long: u64, rng: &mut Rng) {
        use HostPart::{Cooling, Fan, Gateway, Memory, Switch, Unit, Uplink};
        let bridge = rng.pick(&BRIDGES).unwrap_or_default();
        let of_bridge = [Uplink, Uplink, Switch, Switch, Gateway].map(|part| part(bridge.to_owned()));
        let Some(part) = rng.pick(&[&of_bridge[..], &[Fan, Cooling, Memory, Unit(UNIT.into())]].concat()) else {
            return;
        };
        let for_ms = if !matches!(part, Unit(_)) && rng.chance(30) { FOR_GOOD } else { long * 2 };
        for host in if rng.chance(15) { self.ids() } else { vec![host] } {
            self.lose_part(host, part.clone(), for_ms);
        }
    }

    fn lost_since(&self, host: NodeId, part: HostPart) -> Option<u64> {
        self.host_health.lost.get(&(host, part)).filter(|(_, until)| *until > self.now).map(|(since, _)| *since)
    }

    fn is_connected(&self, host: NodeId, network: &Network) -> bool {
        [HostPart::Uplink, HostPart::Switch]
            .iter()
            .all(|part| self.lost_since(host, part(network.name.clone())).is_none())
    }

    /// Probes the host's health, and passes any change to its node.
    pub(crate) fn read_sensors(&mut self, host: NodeId) {
        let is_plain = self.host_health.networks.is_empty()
            && self.host_health.lost.is_empty()
            && self.hosts.get(&host).is_some_and(|h| h.hypervisor.stopped_until == 0);
        let Some(daemon) = self.daemon_mut(host).filter(|it| !is_plain || !it.sensors.watched.units.is_empty()) else {
            return;
        };
        let mut sensors = std::mem::take(&mut daemon.sensors);
        // Like the real daemon, send a first report before the health programs have finished.
        let symptoms = if sensors.report.is_some() { self.symptoms(host) } else { Vec::new() };
        let is_needed = sensors.watched.may_be_fenced && self.lost_since(host, HostPart::Replicas).is_some();
        let needed_by_storage = is_needed.then(|| "it has the last replica".to_owned());
        let libvirt_unit = (sensors.watched.libvirt_is_silent && self.libvirt_is_stopped(host))
            .then(|| InactiveUnit { name: "libvirtd.service".into(), state: InactiveState::Stopped });
        let mut report = HealthReport { symptoms, libvirt_unit, needed_by_storage, ..HealthReport::default() };
        for (network, gateway) in &sensors.watched.networks {
            let listener =
                sensors.listeners.entry(network.clone()).or_insert(Listener { since: self.now, ..Listener::default() });
            report.networks.push(self.listen(host, network, gateway.is_some() || network.name == BRIDGES[1], listener));
        }
        for unit in &sensors.watched.units {
            report.units.insert(unit.clone(), self.lost_since(host, HostPart::Unit(unit.clone())).is_none());
        }
        let mut networks = self.host_health.networks.clone();
        networks.retain(|vm, _| self.hosts.get(&host).is_some_and(|h| h.hypervisor.domains.contains_key(vm)));
        let carrier = self.carrier(host, &sensors.watched);
        let events = [
            (sensors.carrier != carrier).then_some(Event::Carrier(carrier)),
            (sensors.networks != networks).then(|| Event::Networks(networks.clone())),
            (sensors.report.as_ref() != Some(&report)).then(|| Event::Health(report.clone())),
        ];
        if let Some(daemon) = self.daemon_mut(host) {
            daemon.sensors = Sensors { report: Some(report), networks, carrier, ..sensors };
        }
        for event in events.into_iter().flatten() {
            self.trace.note(self.now, host, || format!("sees {event:?}"));
            self.node_event(host, event);
        }
    }

    fn carrier(&self, host: NodeId, watched: &Watchlist) -> Carrier {
        let lacks = |part| self.lost_since(host, part).is_some();
        if watched.networks.keys().any(|network| lacks(HostPart::Uplink(network.name.clone()))) {
            Carrier::LostForGuests
        } else if !watched.corosync_links.is_empty() && lacks(HostPart::Cable) {
            Carrier::LostForCorosync
        } else {
            Carrier::Present
        }
    }

    fn symptoms(&self, host: NodeId) -> Vec<Symptom> {
        let all = [
            (HostPart::Memory, Source::OutOfMemory, Level::Avoid, "it ran out of memory"),
            (HostPart::Cooling, Source::Program("cooling".into()), Level::Leave, "it is too hot"),
            (HostPart::Fan, Source::Program("fan".into()), Level::Avoid, "a fan stands still"),
        ];
        let present = all.into_iter().filter(|(part, ..)| self.lost_since(host, part.clone()).is_some());
        present.map(|(_, source, level, text)| Symptom { source, level, text: text.into() }).collect()
    }

    fn listen(&self, host: NodeId, network: &Network, has_gateway: bool, listener: &mut Listener) -> NetworkReport {
        let (now, lost) = (self.now, |part: fn(String) -> HostPart| self.lost_since(host, part(network.name.clone())));
        let is_down = lost(HostPart::Uplink).is_some_and(|since| now - since >= UPLINK_LOST_AFTER_MS);
        if is_down {
            *listener = Listener { since: now, ..Listener::default() };
        }
        if self.is_connected(host, network) {
            let watches =
                |id: NodeId| self.daemon(id).is_some_and(|it| it.sensors.watched.networks.contains_key(network));
            let sends = |id: &NodeId| watches(*id) && self.can_be_asked(*id) && self.is_connected(*id, network);
            listener.beacons.extend(self.ids().into_iter().filter(sends).map(|id| (id, now)));
            if lost(HostPart::Gateway).is_none() {
                listener.gateway = Some(now);
            }
        }
        listener.beacons.retain(|_, at| now - *at < SILENT_AFTER_MS);
        let answers = listener.gateway.is_some_and(|at| now - at < SILENT_AFTER_MS);
        let has_listened = now - listener.since >= SILENT_AFTER_MS;
        NetworkReport {
            network: network.clone(),
            uplink: if is_down { Uplink::Down { lost: vec!["eno2".into()] } } else { Uplink::Up { lost: Vec::new() } },
            hears: (has_listened || !listener.beacons.is_empty()).then(|| listener.beacons.keys().copied().collect()),
            gateway_answers: (has_gateway && (has_listened || answers)).then_some(answers),
        }
    }

    /// What the cluster knows of the health of each host.
    pub(crate) fn known_health(&self) -> BTreeMap<NodeId, Health> {
        let of = |id| Some((id, self.member()?.1.node(id)?.health.clone()));
        self.ids().into_iter().filter_map(of).collect()
    }

    pub(crate) fn hot_hosts(&self) -> BTreeSet<NodeId> {
        self.ids().into_iter().filter(|host| self.lost_since(*host, HostPart::Cooling).is_some()).collect()
    }

    /// Whether a VM stays on a host that has lost its uplink, although two fully healthy hosts could take it.
    pub(crate) fn stays_without_uplink(&self, state: &State, vm: &ServiceName, owner: NodeId) -> bool {
        let mut networks = self.host_health.networks.get(vm.name()).into_iter().flatten();
        let is_whole =
            |id: NodeId| self.host_health.lost.iter().all(|((of, _), (_, until))| *of != id || *until <= self.now);
        let takes = |id: &NodeId| is_whole(*id) && self.can_run(vm, *id) && violated_rule(state, vm, *id).is_none();
        networks.any(|network| self.lost_since(owner, HostPart::Uplink(network.name.clone())).is_some())
            // No VM migrates from a broken host, or while a copy may be on one.
            && self.is_usable(owner)
            && state.service(vm).is_some_and(|record| record.suspects.is_empty() && record.extra_copies.is_empty())
            && self.ids().into_iter().filter(takes).count() > 1
    }
}
