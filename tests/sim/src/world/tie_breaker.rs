//! Stands in for the ballots and claims on the witness, and for the vote that a winning half gives to corosync.
//!
//! Each host's service makes one call at a time, and accesses the two copies of a record one after the other. A write
//! lands even if its host has lost power since it began, and may then be very late.

use crate::sim::{HostEvent, Sim, SimEvent, WorldEvent};
use crate::world::witness::WitnessEvent;
use belay_proto::NodeId;
use belay_proto::ring::RingId;
use belay_proto::witness::service::News;
use belay_proto::witness::vote::{Call, Claim, Place, Record, Records};
use belay_proto::witness::{Fault, Key};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

/// The slot, whether the record is a claim, and the copy.
pub(crate) type Sector = (u16, bool, u8);

const QUEUE: usize = 5;
const HANGS_FOR_MS: u64 = 200;
/// How long corosync keeps the vote of a daemon that has died.
const VOTE_LASTS_MS: u64 = 3000;

#[derive(Debug, Default)]
pub(crate) struct Votes {
    /// The records on the witness and on its clone.
    pub(super) sectors: [BTreeMap<Sector, (Key, Record)>; 2],
    /// The ring in which each host has the vote, and the run of the daemon that cast it.
    cast: BTreeMap<NodeId, (RingId, u64)>,
    /// A write that outlives its host. The protocol tolerates one for each record, so there is one for each host.
    late: BTreeMap<NodeId, (Sector, Place, Record)>,
}

/// The calls of one service.
#[derive(Debug, Default)]
pub(crate) struct Calls {
    queue: VecDeque<(u64, Place, Call)>,
    /// The copy that the first call accesses next, and what it has read so far.
    copy: u8,
    read: Records,
}

fn sector(place: &Place, record: &Record, copy: u8) -> Sector {
    (place.slot, matches!(record, Record::Claim(_)), copy)
}

impl Sim {
    pub(crate) fn order_vote(&mut self, host: NodeId, id: u64, place: Place, call: Call) {
        let calls = &mut self.witness_service(host).calls;
        if calls.queue.len() >= QUEUE {
            return self.tell_daemon(host, News::Vote { id, result: Err(Fault::Hangs) });
        }
        calls.queue.push_back((id, place, call));
        if calls.queue.len() == 1 {
            self.access_copy_soon(host);
        }
    }

    fn sectors(&mut self, host: NodeId) -> &mut BTreeMap<Sector, (Key, Record)> {
        let mounted = self.witness.mounted_by(host);
        &mut self.witness.votes.sectors[mounted]
    }

    fn access_copy_soon(&mut self, host: NodeId) {
        let takes = self.witness.latency();
        self.host_after(host, takes, HostEvent::Witness(WitnessEvent::AccessesCopy));
    }

    pub(crate) fn access_copy(&mut self, host: NodeId) {
        let fault = self.witness_fault(host);
        if fault == Some(Fault::Hangs) {
            return self.host_after(host, HANGS_FOR_MS, HostEvent::Witness(WitnessEvent::AccessesCopy));
        }
        let mut calls = std::mem::take(&mut self.witness_service(host).calls);
        let Some((id, place, call)) = calls.queue.front().cloned() else { return };
        let done = fault.map_or_else(|| self.access(host, &place, &call, calls.copy, &mut calls.read), Err);
        calls.copy += 1;
        if done.is_err() || calls.copy == 2 {
            let read = std::mem::take(&mut calls.read);
            calls.queue.pop_front();
            calls.copy = 0;
            self.tell_daemon(host, News::Vote { id, result: done.map(|()| read) });
        }
        if !calls.queue.is_empty() {
            self.access_copy_soon(host);
        }
        self.witness_service(host).calls = calls;
    }

    fn access(&mut self, host: NodeId, place: &Place, call: &Call, copy: u8, read: &mut Records) -> Result<(), Fault> {
        // A read can meet a record that is half written only while a rival writes, which is rare.
        let is_torn = *call == Call::Read && self.witness.is_torn() && self.witness.is_torn();
        let sectors = self.sectors(host);
        if let Call::Write(record) = call {
            sectors.insert(sector(place, record, copy), (place.key.clone(), record.clone()));
            return Ok(());
        }
        for (_, (key, record)) in sectors.iter().filter(|((slot, _, of), _)| *slot < place.slots && *of == copy) {
            if *key != place.key || is_torn {
                return Err(Fault::Damaged);
            }
            read.add(record.clone());
        }
        Ok(())
    }

    /// Must be called before a host loses power.
    pub(crate) fn leave_write_behind(&mut self, host: NodeId) {
        let calls = &self.witness_service(host).calls;
        let Some((_, place, Call::Write(record))) = calls.queue.front() else { return };
        let write = (sector(place, record, calls.copy), place.clone(), record.clone());
        if let Entry::Vacant(place) = self.witness.votes.late.entry(host) {
            place.insert(write);
            let delay = self.witness.lateness();
            self.after(delay, SimEvent::World(WorldEvent::VoteLands(host)));
        }
    }

    pub(crate) fn late_vote_lands(&mut self, host: NodeId) {
        if let Some((sector, place, record)) = self.witness.votes.late.remove(&host) {
            self.trace.fault(self.now, &format!("a write of node{host} lands late: {record:?}"));
            self.sectors(host).insert(sector, (place.key, record));
        }
    }

    /// The newest claim on the witness or its clone.
    pub(crate) fn newest_claim(&self) -> Option<Claim> {
        let mut records = Records::default();
        self.witness
            .votes
            .sectors
            .iter()
            .flat_map(BTreeMap::values)
            .for_each(|(_, record)| records.add(record.clone()));
        records.claim
    }

    /// Does what `belay witness take-over` writes.
    pub(crate) fn take_over(&mut self, host: NodeId) {
        let Some(node) = self.daemon(host).map(|daemon| &daemon.node) else { return };
        let status = node.status(self.now_of(host));
        let voters = status.members.iter().filter(|member| member.online).map(|member| member.id).collect();
        let Some(place) = node.state().place_of_vote(host) else { return };
        let mut records = Records::default();
        self.sectors(host).values().for_each(|(_, record)| records.add(record.clone()));
        let claim = records.take_over(host, voters);
        self.trace.fault(self.now, &format!("an administrator lets node{host} take over"));
        for record in [Record::Ballot(claim.ballot), Record::Claim(claim)] {
            for copy in 0..2 {
                self.sectors(host).insert(sector(&place, &record, copy), (place.key.clone(), record.clone()));
            }
        }
        // The command counts as `belay ack-fence`, and its question names the loss of what was committed alone.
        for absent in status.members.iter().filter(|member| !member.online) {
            self.believe_administrator(host, absent.id, false);
        }
        (self.facts.committed, self.facts.last_committed, self.facts.epochs) = Default::default();
        self.facts.requests.values_mut().for_each(|asked| asked.answered_alone = true);
    }

    pub(crate) fn vote_in_ring(&mut self, host: NodeId, ring: Option<RingId>) {
        match ring.zip(self.daemon(host).map(|daemon| daemon.run_id)) {
            Some(vote) => drop(self.witness.votes.cast.insert(host, vote)),
            None => drop(self.witness.votes.cast.remove(&host)),
        }
        self.count_witness_vote(host);
    }

    /// Corosync keeps the vote for a while after the daemon has gone.
    pub(crate) fn let_vote_expire(&mut self, host: NodeId) {
        if let Some(&(_, run_id)) = self.witness.votes.cast.get(&host) {
            self.host_after(host, VOTE_LASTS_MS, HostEvent::Witness(WitnessEvent::VoteExpires(run_id)));
        }
    }

    pub(crate) fn vote_expires(&mut self, host: NodeId, run_id: u64) {
        if self.witness.votes.cast.get(&host).is_some_and(|(_, by)| *by == run_id) {
            self.vote_in_ring(host, None);
        }
    }

    pub(crate) fn has_witness_vote(&self, host: NodeId, ring: RingId) -> bool {
        self.witness.votes.cast.get(&host).is_some_and(|(voted_in, _)| *voted_in == ring)
    }
}
