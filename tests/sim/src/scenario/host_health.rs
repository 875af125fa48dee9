//! The lines of a scenario about guest networks, hardware and systemd units.

use super::event::Names;
use super::words::{LineError, Words, line_error};
use crate::sim::Sim;
use crate::world::host_health::{FOR_GOOD, HostPart};
use belay_proto::NodeId;
use belay_proto::health::Network;

const HELP: &str = "write: connect VM to BRIDGE, or lose|regain PART on HOST…|all; the parts are uplink BRIDGE, switch BRIDGE, \
                    gateway BRIDGE, cable, fan, cooling, memory, replicas and unit NAME";

/// Something that concerns the health of hosts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HealthEvent {
    /// A VM gets an interface on a bridge.
    Connect(String, Network),
    /// Hosts lose a part for so many milliseconds.
    Lose(Vec<NodeId>, HostPart, u64),
}

/// `None` if the line is about something else.
pub(super) fn read(words: &mut Words<'_>, names: Names<'_>) -> Result<Option<HealthEvent>, LineError> {
    if words.take("connect") {
        let vm = names.vm(words)?;
        words.take("to");
        let network = Network::device(words.need("a bridge", HELP)?);
        return words.end(HELP).map(|()| Some(HealthEvent::Connect(vm, network)));
    }
    let Some((_, for_ms)) = [("lose", FOR_GOOD), ("regain", 0)].into_iter().find(|(verb, _)| words.take(verb)) else {
        return Ok(None);
    };
    let part = match words.need("a part", HELP)? {
        "uplink" => HostPart::Uplink(words.need("a bridge", HELP)?.to_owned()),
        "switch" => HostPart::Switch(words.need("a bridge", HELP)?.to_owned()),
        "gateway" => HostPart::Gateway(words.need("a bridge", HELP)?.to_owned()),
        "unit" => HostPart::Unit(words.need("a unit", HELP)?.to_owned()),
        "replicas" => HostPart::Replicas,
        "cable" => HostPart::Cable,
        "fan" => HostPart::Fan,
        "cooling" => HostPart::Cooling,
        "memory" => HostPart::Memory,
        other => return line_error(format!("a host has no '{other}'"), HELP),
    };
    words.take("on");
    Ok(Some(HealthEvent::Lose(names.hosts(words)?, part, for_ms)))
}

impl HealthEvent {
    pub(super) fn happen(&self, sim: &mut Sim) {
        match self {
            Self::Connect(vm, network) => {
                sim.host_health.networks.entry(vm.clone()).or_default().insert(network.clone());
            }
            Self::Lose(hosts, part, for_ms) => {
                hosts.iter().for_each(|host| sim.lose_part(*host, part.clone(), *for_ms))
            }
        }
    }
}
