//! Combines what the members have read about the heartbeat of an absent host.
//!
//! Every member reports its reading as soon as a host is absent, and again whenever that changes. For a dead host the
//! result is therefore there before its fence device has answered, and costs the failover no time. Readings are
//! discarded with each new term, because any amount of time may have passed since the last one.

use super::Witnesses;
use crate::overview::Overview;
use crate::reason::EventDetail;
use crate::state::State;
use crate::state::context::Context;
use crate::state::journal::node_event;
use crate::state::membership::Membership;
use crate::state::membership::record::{NodeRecord, NodeState};
use belay_proto::history::EventName;
use belay_proto::witness::{Pulse, Reading};
use belay_proto::{FeatureGate, Index, NodeId, Protocol, Timestamp};
use std::collections::BTreeMap;

/// Why the members watch the heartbeat of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Absence {
    /// It may be running services, so a proof that it is off must be checked.
    Unproven,
    /// It counts as off, so a heartbeat would show that the proof was false.
    ProvenDown,
}

fn absence(protocol: Protocol, record: &NodeRecord) -> Option<Absence> {
    match &record.node_state {
        NodeState::Unknown | NodeState::Lost { .. } | NodeState::Left { stopped: false } => Some(Absence::Unproven),
        NodeState::Left { .. } if record.is_unheard() && protocol.has(FeatureGate::UnheardHostsHoldStarts) => {
            Some(Absence::Unproven)
        }
        NodeState::Down(proof) if proof.is_hand_over() => None,
        // After fabric fencing a host keeps running, and may reach a witness on other storage.
        NodeState::Down(proof) if !record.past_fencing.only_cut_off && !proof.is_blocklisted() => {
            Some(Absence::ProvenDown)
        }
        _ => None,
    }
}

impl<'a> Overview<'a> {
    /// The hosts whose heartbeats the members watch.
    pub(crate) fn absent_hosts(self) -> impl Iterator<Item = (NodeId, Absence)> + use<'a> {
        self.membership.iter().filter_map(move |(id, record)| Some((id, absence(self.context.protocol, record)?)))
    }

    /// Whether the members have not finished reading the heartbeat of some host.
    pub(crate) fn awaits_readings(self) -> bool {
        let is_open =
            |(host, absence)| absence == Absence::Unproven && self.context.pulse(self.membership, host).is_none();
        self.context.has_witness() && self.absent_hosts().any(is_open)
    }
}

impl Context {
    /// What the heartbeat of an absent host shows. `None` without a witness, or while the members are still reading.
    ///
    /// One member that sees the heartbeat advance outweighs all others. One that has read every witness and found it
    /// stopped is enough for `Silent`. But a member that cannot read must not lift the veto of another one that is
    /// about to report, so `Unchecked` needs all of them. Each member reports within `silent_within` at the latest, and
    /// one whose daemon hangs loses its membership.
    pub(crate) fn pulse(&self, membership: &Membership, host: NodeId) -> Option<Pulse> {
        let readings = if self.has_witness() { self.witnesses.readings.get(&host) } else { None }?;
        let members = membership.iter().filter(|(_, record)| record.in_view());
        let pulses: Vec<Option<Pulse>> = members.map(|(member, _)| readings.get(&member)?.pulse).collect();
        let decisive = [Pulse::Writes, Pulse::Silent].into_iter().find(|pulse| pulses.contains(&Some(*pulse)));
        decisive.or_else(|| pulses.iter().all(Option::is_some).then_some(Pulse::Unchecked))
    }

    /// Whether the witnesses forbid, at least for now, to conclude that this host has stopped writing.
    pub(crate) fn witness_objects(&self, membership: &Membership, host: NodeId) -> bool {
        self.has_witness()
            && membership.get(host).and_then(|record| absence(self.protocol, record)) == Some(Absence::Unproven)
            && matches!(self.pulse(membership, host), None | Some(Pulse::Writes))
            && !crate::mutant::is(crate::mutant::Mutant::HeartbeatsAreIgnored)
    }
}

impl Witnesses {
    /// What a member has last reported about a host.
    pub(crate) fn reading(&self, host: NodeId, member: NodeId) -> Option<&Reading> {
        self.readings.get(&host)?.get(&member)
    }

    /// Whether a member has seen the host write after this moment.
    pub(crate) fn wrote_after(&self, host: NodeId, moment: Timestamp) -> bool {
        self.readings.get(&host).is_some_and(|by| by.values().any(|reading| reading.wrote_after >= Some(moment)))
    }

    pub(in crate::state) fn open_term(&mut self, index: Index) {
        if self.key.is_some() {
            self.readings.clear();
            self.term_opened = index;
        }
    }

    pub(super) fn note_readings(&mut self, from: NodeId, readings: &BTreeMap<NodeId, Reading>) {
        for (host, reading) in readings {
            let is_newer = self.reading(*host, from).is_none_or(|known| known.as_of < reading.as_of);
            if is_newer && reading.as_of >= self.term_opened && self.key.is_some() {
                self.readings.entry(*host).or_default().insert(from, *reading);
            }
        }
    }
}

impl State {
    /// Forgets the readings that no longer matter, and records in the history what the others show.
    pub(super) fn review_readings(&mut self) {
        let Self { context, membership, .. } = self;
        let protocol = context.protocol;
        let absence_of = |host: &NodeId| absence(protocol, membership.get(*host)?);
        context.witnesses.recorded.retain(|host, _| absence_of(host).is_some());
        context.witnesses.readings.retain(|host, by| {
            by.retain(|_, reading| match absence_of(host) {
                Some(Absence::Unproven) => true,
                Some(Absence::ProvenDown) => reading.pulse == Some(Pulse::Writes),
                None => false,
            });
            !by.is_empty()
        });
        // A host that is still in the ring is known to be running, so its heartbeat is no news.
        let is_cut_off = |host: &NodeId| {
            matches!(membership.node_state(*host), Some(NodeState::Lost { host_alive: false } | NodeState::Down(_)))
        };
        for host in Vec::from_iter(context.witnesses.readings.keys().copied().filter(is_cut_off)) {
            let Some(pulse) = context.pulse(membership, host) else { continue };
            if pulse == Pulse::Writes {
                membership.withdraw_nfs_restart(host);
            }
            let before = context.witnesses.recorded.insert(host, pulse);
            if before == Some(Pulse::Writes) && pulse != Pulse::Writes {
                membership.restart_daemon_grace(context, host);
            }
            if before != Some(pulse) {
                let name = match pulse {
                    Pulse::Writes => EventName::HostStillWrites,
                    Pulse::Silent => EventName::HostIsSilent,
                    Pulse::Unchecked => EventName::HeartbeatUnchecked,
                };
                let detail = EventDetail::Heartbeat { host: context.node_name(host), pulse };
                context.note(node_event(name, host, detail), membership.last_event(host));
            }
        }
    }
}
