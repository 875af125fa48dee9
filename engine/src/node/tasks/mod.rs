//! The tasks that this host performs because of the state, or because time passes.
//!
//! Each task has a little private state, reads the replica, and adds actions to the step. It cannot change the
//! replica. It may broadcast an entry once ([`Replica::send`]); a proposal that needs retries is returned to the caller
//! instead. `Node::run_tasks` runs the tasks in a fixed order.

mod corosync_conf;
mod definitions;
mod drivers;
mod false_quorum;
mod file;
mod hand_over;
mod health;
pub(super) mod heartbeat;
mod hypervisor;
mod in_flight;
mod lease;
mod leaving;
pub(super) mod patch;
mod power_off;
mod preference;
mod requests;
mod ring_stop;
pub(super) mod storage;
mod ticks;
mod votes;
mod witness;

use super::replica::{Observer, Replica};
use super::{Now, Step};
use crate::state::State;
use belay_proto::entry::{Departure, Entry, EntryPayload};
use belay_proto::witness::Report;
pub(super) use requests::ClientRequest;

/// The private state of each task.
#[derive(Debug)]
pub(super) struct NodeTasks {
    pub(super) false_quorum: false_quorum::FalseQuorum,
    pub(super) file: file::ConfigFile,
    pub(super) votes: votes::Votes,
    pub(super) corosync_conf: corosync_conf::CorosyncConf,
    pub(super) definitions: definitions::Definitions,
    pub(super) requests: requests::Requests,
    pub(super) lease: lease::Lease,
    pub(super) patch: patch::Patch,
    pub(super) preference: preference::Preference,
    pub(super) power_off: power_off::PowerOff,
    pub(super) cut_off: storage::CutOff,
    pub(super) health: health::Health,
    pub(super) hypervisor: hypervisor::Hypervisor,
    pub(super) leaving: leaving::Leaving,
    pub(super) hand_over: hand_over::HandOver,
    pub(super) ring_stop: ring_stop::RingStop,
    pub(super) heartbeat: heartbeat::Heartbeat,
    pub(super) ticks: ticks::Ticks,
    pub(super) in_flight: in_flight::InFlight,
    pub(super) drivers: drivers::Drivers,
    pub(super) witness: witness::WitnessTask,
}

impl NodeTasks {
    pub(super) fn new(stored: &State, now: Now) -> Self {
        Self {
            false_quorum: Default::default(),
            file: file::ConfigFile::new(stored),
            votes: Default::default(),
            corosync_conf: Default::default(),
            definitions: Default::default(),
            requests: Default::default(),
            lease: Default::default(),
            patch: Default::default(),
            preference: Default::default(),
            power_off: Default::default(),
            cut_off: Default::default(),
            health: Default::default(),
            hypervisor: Default::default(),
            leaving: Default::default(),
            hand_over: Default::default(),
            ring_stop: Default::default(),
            heartbeat: heartbeat::Heartbeat::new(now),
            ticks: ticks::Ticks::new(now),
            in_flight: Default::default(),
            drivers: Default::default(),
            witness: Default::default(),
        }
    }

    /// The earliest deadline of any task. For those that are not listed, the next heartbeat is soon enough.
    pub(super) fn due_ms(&self, replica: &Replica) -> u64 {
        let sooner = [
            self.requests.due_ms(replica),
            self.lease.due_ms(replica),
            self.ticks.due_ms(replica),
            self.witness.due_ms(),
            replica.contest_due_ms(),
        ];
        sooner.into_iter().flatten().fold(self.heartbeat.due_ms(), u64::min)
    }
}

impl Observer for NodeTasks {
    fn state_replaced(&mut self) {
        self.drivers.state_replaced();
    }

    fn term_opened(&mut self, replica: &Replica, step: &mut Step) {
        self.drivers.term_opened();
        self.witness.term_opened(step);
        self.in_flight.clear();
        self.ring_stop.tell_that_ring_runs(replica, step);
    }

    fn entry_applied(&mut self, replica: &Replica, step: &mut Step, entry: &Entry) {
        let me = replica.me();
        if entry.from == me {
            self.in_flight.delivered(&entry.what);
        }
        match entry.what {
            EntryPayload::Silent { node, .. } if node == me => {
                heartbeat::send_sign_of_life(replica, step, &mut self.in_flight);
            }
            EntryPayload::Leave { how: Departure::RingStops } if entry.from == me => self.ring_stop.announced(replica),
            EntryPayload::Witness(Report::Read(_)) if entry.from == me => self.witness.own_reading_applied(),
            _ => {}
        }
    }
}
