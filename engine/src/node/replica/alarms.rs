//! Alarms that explain why this host takes no part in the cluster, or why no term opens.
//!
//! They come from the replica, because the replicated state cannot change in these situations.

use super::Missed;
use super::Replica;
use super::sync::Stage;
use crate::node::{FRESH_MS, Now};
use belay_config::corosync::quorum_device;
use belay_proto::NodeId;
use belay_proto::alarm::{Alarm, AlarmKind};

impl Replica {
    pub(crate) fn own_alarms(&self, now: Now) -> impl Iterator<Item = Alarm> {
        let incompatible = match &self.stage {
            Stage::Incompatible { why, .. } => why.clone(),
            _ => None,
        };
        let unwritten = |why| {
            format!("this host cannot write its store, so it cannot acknowledge changes to the cluster's state: {why}")
        };
        let alarms = [
            self.unreadable.store().map(|text| self.own_alarm(AlarmKind::StoreTooNew, text.to_owned())),
            self.ring_alarm(now),
            incompatible.map(|text| self.own_alarm(AlarmKind::HostLeftOut, text)),
            self.cannot_store().map(|why| self.own_alarm(AlarmKind::StoreNotWritable, unwritten(why))),
            self.claim_alarm(),
            self.missed_request_alarm(),
            self.upgrade_alarm().or_else(|| self.lost_state_alarm()).or_else(|| self.votes_alarm()),
        ];
        alarms.into_iter().flatten()
    }

    /// An alarm about this host.
    pub(crate) fn own_alarm(&self, kind: AlarmKind, text: String) -> Alarm {
        let me = self.me();
        kind.alarm(text)
            .on([self.config_or_file().map_or_else(|| self.state.node_name(me), |config| config.node_name(me))])
    }

    /// An alarm if the ring does not even deliver this host's own heartbeats, or if corosync withholds quorum until it
    /// has seen the second host of a two-node cluster.
    fn ring_alarm(&self, now: Now) -> Option<Alarm> {
        let round = self.synced_round()?;
        let silent_ms = self.ring_silent_ms(now);
        if silent_ms > FRESH_MS {
            return Some(self.own_alarm(
                AlarmKind::RingSilent,
                format!(
                    "corosync has delivered nothing for {} s, so this status is stale and Belay cannot recover VMs; to \
                     see why, run: belay doctor",
                    silent_ms / 1000
                ),
            ));
        }
        let config = self.config_or_file()?;
        let other = &config.nodes.values().find(|node| !round.hosts().contains(&node.id))?.name;
        let waits = config.two_node && quorum_device(config).is_none() && self.quorum_denied(round.ring());
        waits.then(|| {
            AlarmKind::SecondHostAwaited
                .alarm(format!(
                    "corosync waits for {other} before it grants quorum for the first time, so no VM starts. Start \
                     {other}. If that host is off and will stay off, run: belay start-alone"
                ))
                .on([other])
        })
    }

    fn missed_request_alarm(&self) -> Option<Alarm> {
        let (Missed::Request(host, _), [_]) = (self.voter.missed, self.members()) else { return None };
        let other = self.state.node_name(host);
        let text = format!(
            "{other} has accepted changes that this host does not know, so no VM starts here. Start belayd on {other}. If \
             that host is off and will stay off, run: belay start-alone"
        );
        Some(AlarmKind::StateIsOutdated.alarm(text).on([other]))
    }

    fn upgrade_alarm(&self) -> Option<Alarm> {
        let names: Vec<String> = self.hosts_to_upgrade().map(|id| self.state.node_name(id)).collect();
        (!names.is_empty() && !self.term_is_open).then(|| {
            AlarmKind::HostNeedsUpgrade.alarm(format!(
                "{0} has not joined since the upgrade of this host: install this version and start belayd on {0}. Until \
                 then VMs keep running, and nothing is started or fenced",
                names.join(", ")
            )).on(names)
        })
    }

    fn lost_state_alarm(&self) -> Option<Alarm> {
        if !self.voter.has_lost_state() {
            return None;
        }
        let present = self.members();
        let absent = self.voter.newest_config(&self.state).into_iter().flat_map(|config| config.nodes.values());
        let absent: Vec<&str> =
            absent.filter(|node| !present.contains(&node.id)).map(|node| node.name.as_str()).collect();
        Some(self.own_alarm(
            AlarmKind::HostLostState,
            format!(
                "this host lost its copy of the cluster's state, and does not vote until it has fetched the state from \
                 a majority of other hosts, or from all of them; absent: {}. Start them, or remove those that will not \
                 return from cluster.conf, increase its config_version, and restart belayd",
                if absent.is_empty() { "none".to_owned() } else { absent.join(", ") }
            ),
        ))
    }

    /// An alarm if corosync has quorum, but the daemons in the round are not a majority of every voter set.
    fn votes_alarm(&self) -> Option<Alarm> {
        let ring = self.synced_round()?.ring();
        let config = self.state.config()?;
        if self.term_is_open
            || self.ring.quorum_of(ring) != Some(true)
            || self.members_suffice(None)
            || self.half().is_some()
        {
            return None;
        }
        let voter_sets = self.state.voter_sets();
        let votes = |id: NodeId| voter_sets.iter().any(|voter_set| voter_set.has_vote(id));
        let absent = |id: &&NodeId| votes(**id) && !self.members().contains(id);
        let absent: Vec<String> = config.nodes.keys().filter(absent).map(|id| self.state.node_name(*id)).collect();
        let text = format!(
            "corosync has quorum, but belayd runs on too few hosts, so no VM is started or recovered: start belayd on \
             {}",
            absent.join(" or ")
        );
        Some(AlarmKind::TooFewDaemons.alarm(text).on(absent))
    }
}
