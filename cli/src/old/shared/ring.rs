//! Reads membership, votes and quorum from the local corosync. `cman_tool` shows them, and `clustat` falls back to them
//! while `belayd` is not running.

use crate::shared::client::{ClientError, status_at};
use crate::shared::paths::cluster_conf;
use belay_config::Cluster;
use belay_proto::control::{ControlError, MemberState, MemberStatus, Phase, QuorumDevice, Status};
use belay_proto::{Index, NodeId, NodeMode, Term, Timestamp};
use belay_system::program::Program;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

/// Corosync's current membership and its votes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ring {
    /// This host.
    pub(crate) node: NodeId,
    /// Grows with each change of the members.
    pub(crate) generation: u64,
    pub(crate) quorate: bool,
    pub(crate) expected_votes: u32,
    pub(crate) total_votes: u32,
    /// The votes that make a quorum.
    pub(crate) quorum: u32,
    /// The votes of the quorum device.
    pub(crate) device_votes: u32,
    pub(crate) members: BTreeMap<NodeId, RingMember>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RingMember {
    pub(crate) votes: u32,
    pub(crate) addresses: Vec<String>,
}

impl Ring {
    /// Asks corosync. `None` if it is not running, or if this user may not query it.
    pub(crate) fn ask() -> Option<Self> {
        let asked = Program::new("corosync-quorumtool", Duration::from_secs(10)).args(["-s", "-i", "-a"]).run().ok()?;
        Self::read(&asked.stdout)
    }

    fn read(text: &str) -> Option<Self> {
        let field = |name: &str| {
            let mut fields = text.lines().filter_map(|line| line.split_once(':'));
            fields.find(|(own, _)| *own == name)?.1.split_whitespace().next()
        };
        let number = |name: &str| field(name)?.parse().ok();
        let mut ring = Self {
            node: NodeId(number("Node ID")?),
            generation: u64::from_str_radix(field("Ring ID")?.rsplit('.').next()?, 16).ok()?,
            quorate: field("Quorate")? == "Yes",
            expected_votes: number("Expected votes")?,
            total_votes: number("Total votes")?,
            quorum: number("Quorum")?,
            ..Self::default()
        };
        for row in text.lines().skip_while(|line| !line.contains("Nodeid ")).skip(1) {
            let mut words = row.split_whitespace();
            let (Some(Ok(id)), Some(Ok(votes))) = (words.next().map(str::parse), words.next().map(str::parse)) else {
                continue;
            };
            // The remaining words are addresses, the state of the quorum device, and "(local)". Keep only the
            // addresses.
            let addresses = words.map(|word| word.trim_end_matches(',')).filter(|word| word.parse::<IpAddr>().is_ok());
            let member = RingMember { votes, addresses: addresses.map(str::to_owned).collect() };
            match id {
                0 => ring.device_votes = votes,
                id => drop(ring.members.insert(NodeId(id), member)),
            }
        }
        Some(ring)
    }

    /// Derives the votes from the status of `belayd`, for when there is no corosync, as in the demo.
    pub(crate) fn of_daemon(status: &Status, conf: &Cluster) -> Self {
        let votes = |member: &MemberStatus| conf.nodes.get(&member.id).map_or(1, |node| node.votes);
        let online = status.members.iter().filter(|member| member.online);
        let members = online.map(|member| (member.id, RingMember { votes: votes(member), addresses: Vec::new() }));
        let members: BTreeMap<NodeId, RingMember> = members.collect();
        let all = status.members.iter().filter(|member| member.configured).map(votes).sum();
        let expected_votes = conf.expected_votes.map_or(all, |expected| expected.max(all));
        Self {
            node: status.node,
            generation: status.term.0,
            quorate: status.quorate,
            expected_votes,
            total_votes: members.values().map(|member| member.votes).sum(),
            quorum: if conf.two_node { 1 } else { expected_votes / 2 + 1 },
            device_votes: 0,
            members,
        }
    }

    /// The status without `belayd`: only members and quorum are known.
    fn status(&self, conf: &Cluster) -> Status {
        let ids: BTreeSet<NodeId> = conf.nodes.keys().chain(self.members.keys()).copied().collect();
        let member = |id| MemberStatus {
            id,
            name: conf.node_name(id),
            online: self.members.contains_key(&id),
            local: id == self.node,
            configured: conf.nodes.contains_key(&id),
            state: MemberState::Unknown,
            mode: NodeMode::Active,
            since: None,
            detail: String::new(),
            fenced: None,
            unprotected: None,
            agent_output: Vec::new(),
            memory_mib: None,
            used_mib: 0,
            needed_for_quorum: false,
            heartbeat: None,
            unmanaged_vms: Vec::new(),
        };
        Status {
            cluster: conf.name.clone(),
            config_version: conf.version,
            node: self.node,
            phase: Phase::Joining,
            quorate: self.quorate,
            term: Term(self.generation),
            index: Index(0),
            committed: Index(0),
            time: Timestamp(0),
            age_ms: 0,
            members: ids.into_iter().map(member).collect(),
            services: Vec::new(),
            locked: false,
            disarmed: None,
            witnesses: Vec::new(),
            quorum_device: belay_config::corosync::quorum_device(conf)
                .map(|host| QuorumDevice { host: host.to_owned(), votes: self.device_votes > 0 }),
            forecast: None,
            alarms: Vec::new(),
            alarm_details: Vec::new(),
            rights: belay_proto::control::Rights::default(),
            balance: None,
            patch: None,
        }
    }
}

/// The status from `belayd`, or from corosync while `belayd` does not run or loads its state.
pub(crate) fn status(socket: &Path) -> Result<Status, ClientError> {
    let answer = status_at(socket);
    let is_away = match &answer {
        Err(ClientError::Unreachable { .. }) => true,
        Err(ClientError::Refused(ControlError::Unavailable { reason })) => reason == ControlError::LOADING,
        _ => false,
    };
    match is_away.then(Ring::ask).flatten() {
        Some(ring) => Ok(ring.status(&configuration().unwrap_or_default())),
        None => answer,
    }
}

/// This host's `cluster.conf`; none if it is not valid, or only root can read it.
pub(crate) fn configuration() -> Option<Cluster> {
    let bytes = std::fs::read(cluster_conf()).ok()?;
    belay_config::read_bytes("cluster.conf", &bytes).cluster.as_deref().cloned()
}

/// The 16-bit cluster id that cman derived from a cluster's name.
pub(crate) fn cluster_id(name: &str) -> u16 {
    name.bytes().fold(0, |id: u16, byte| (id << 1).wrapping_add(u16::from(byte)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As corosync 3.1.7 prints it.
    const WITH_DEVICE: &str = "\
Nodes:            1
Node ID:          1
Ring ID:          1.a
Quorate:          Yes

Votequorum information
----------------------
Expected votes:   2
Highest expected: 2
Total votes:      2
Quorum:           2  
Flags:            Quorate Qdevice 

Membership information
----------------------
    Nodeid      Votes    Qdevice Name
         1          1    A,V,NMW 10.9.0.1, 10.8.0.1 (local)
         0          1            Qdevice
";

    #[test]
    fn the_status_of_corosync_is_understood() {
        let ring = Ring::read(WITH_DEVICE).unwrap();
        assert_eq!((ring.generation, ring.quorate, ring.device_votes, ring.members.len()), (10, true, 1, 1));
        assert_eq!(ring.members[&NodeId(1)].addresses, ["10.9.0.1", "10.8.0.1"]);
        assert_eq!(Ring::read("Cannot initialize CMAP service\n"), None);
    }
}
