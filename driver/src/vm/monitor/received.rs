//! What became of domains that a migration brought to this host, and that Belay did not order.
//!
//! If the migration was interrupted, only the target knows whether the guest has run there. The domain may have ended before
//! the cluster asks for it, so the monitor remembers its end for a short time. What it remembers must be about the migration
//! that the cluster asks for: an earlier one may have failed here, and the next one may have reached a host that is no member.

use super::DomainMonitor;
use super::hypervisor::DomainRecord;
use crate::Moment;
use belay_proto::OwnershipEpoch;
use belay_proto::agent::AgentEvent;
use belay_proto::entry::{GoneReason, WorkOutcome};
use std::time::Duration;

/// How long an end is remembered. The owner notices within a few seconds that a migration was interrupted.
const REMEMBERED_FOR: Duration = Duration::from_secs(30);

/// A domain that a migration brought here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Received {
    /// Whether its guest has run here.
    ran: bool,
    /// When it ended, and the epoch of the service at that moment. `None` while it runs.
    ended: Option<(Moment, OwnershipEpoch)>,
}

impl Received {
    /// The answer to the cluster's question whether the service runs here, if it has ended just now.
    fn answer(&self, now: Moment, asked: OwnershipEpoch) -> Option<WorkOutcome> {
        let (at, epoch) = self.ended?;
        // The question itself was one decision. With any other since the end, it is about another migration.
        (now.since(at) <= REMEMBERED_FOR && asked <= epoch.next()).then_some(WorkOutcome::Received { ran: self.ran })
    }
}

impl DomainMonitor {
    /// Notes what an event says about a migration to this host.
    pub(super) fn note_received(&mut self, now: Moment, uri: &str, domain: &str, event: &AgentEvent) {
        let Some(assigned) = self.assigned(uri, domain) else { return };
        let adopted = self.expects(&assigned);
        let Some(hypervisor) = self.hypervisors.get_mut(uri) else { return };
        let known = hypervisor.known(domain);
        let ended = Some((now, assigned.epoch));
        match event {
            // An earlier migration ended before this start.
            AgentEvent::Started { .. } => drop(known.received.take_if(|received| received.ended.is_some())),
            AgentEvent::Received { runs, .. } => {
                known.received = Some(Received { ran: *runs, ended: if *runs { None } else { ended } });
            }
            AgentEvent::Gone { why: GoneReason::Died | GoneReason::GuestShutdown, .. } if !adopted => {
                if let Some(received) = known.received.as_mut().filter(|received| received.ended.is_none()) {
                    received.ended = ended;
                }
            }
            AgentEvent::Gone { .. } => known.received = None,
            _ => {}
        }
    }
}

/// What a look found, with what the monitor knows of a migration.
pub(super) fn completed(known: &DomainRecord, now: Moment, asked: OwnershipEpoch, found: WorkOutcome) -> WorkOutcome {
    match (&found, &known.received) {
        (WorkOutcome::Looked { running: false }, Some(received)) => received.answer(now, asked).unwrap_or(found),
        _ => found,
    }
}
