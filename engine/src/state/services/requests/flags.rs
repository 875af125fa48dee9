//! Freeze, unfreeze and convalesce. These requests never wait in the queue.

use super::Progress;
use crate::abilities::Abilities;
use crate::life::{Phase, StartWhen};
use crate::state::journal::Cause;
use crate::state::requests::Refusal;
use crate::state::services::managed::ManagedService;
use crate::state::services::record::ServiceRecord;
use belay_proto::history::EventName;
use belay_proto::{Code, FeatureGate};

impl ManagedService<'_> {
    pub(super) fn freeze(&mut self) -> Result<Progress, Refusal> {
        if !self.record.frozen {
            if !self.record.phase.is_idle() || matches!(self.record.phase, Phase::Failed { .. }) {
                return Err(busy(self.record));
            }
            // A host that loses its quorum on the way down stops its services without knowing of the freeze.
            if let Some(owner) = self.record.phase.owner()
                && self.host_shuts_down(owner)
                && self.context.has(FeatureGate::DefaultsAreSafe)
            {
                return Err((Code::Again, format!("its host {} is shutting down", self.host_name(owner))));
            }
            self.record.frozen = true;
            self.note(EventName::Frozen, "frozen: it is left untouched", Cause::Before);
        }
        Ok(Progress::Done)
    }

    pub(super) fn unfreeze(&mut self) -> Result<Progress, Refusal> {
        if !self.record.frozen {
            // For a service that is not frozen, answer as the Red Hat Cluster Suite does. That must not apply to a
            // frozen one, which may have failed in the meantime and still has to be unfrozen.
            let rests = self.record.phase.is_idle() && !matches!(self.record.phase, Phase::Failed { .. });
            return if rests { Ok(Progress::Done) } else { Err(busy(self.record)) };
        }
        if let Phase::Stopped { .. } = self.record.phase {
            self.forbid_starts_by_hand();
        }
        self.record.frozen = false;
        let text = match self.record.violation.take() {
            Some(violation) => {
                format!("unfrozen, though Belay had frozen it by itself ({}): it is managed again", violation.invariant)
            }
            None => "unfrozen: it is managed again".to_owned(),
        };
        self.note(EventName::Unfrozen, text, Cause::Before);
        self.recover_unfrozen();
        Ok(Progress::Done)
    }

    /// Tells the owner of a resource group to start the resources that it has left stopped.
    pub(super) fn convalesce(&mut self) -> Result<Progress, Refusal> {
        if !Abilities::of(self.name).stops_in_part {
            return Err(without_parts(self.record));
        }
        let refusal = match self.record.phase {
            Phase::Started { .. } if self.record.resource_group.stopped.is_empty() => {
                (Code::Running, "all its resources run".into())
            }
            Phase::Started { .. } if self.record.resource_group.convalesces.is_some() => {
                (Code::Again, "its resources are being started".into())
            }
            Phase::Started { owner } if !self.membership.is_online(owner) => {
                (Code::Again, format!("{} is not online", self.host_name(owner)))
            }
            Phase::Started { owner } => match self
                .overview()
                .in_the_way(self.record)
                .or_else(|| self.overview().program_in_the_way(self.record, Some(owner)))
            {
                Some(wait) => wait.refusal(self.context),
                None => {
                    // The owner's driver does each kind of work only once per epoch, so this needs a new one.
                    (self.record.epoch, self.record.decided) = (self.record.epoch.next(), self.context.index);
                    self.record.resource_group.convalesces = Some(self.context.time);
                    return Ok(Progress::UnderWay);
                }
            },
            Phase::Stopped { .. } | Phase::Disabled | Phase::Failed { .. } => (Code::Invalid, "it does not run".into()),
            _ => busy(self.record),
        };
        Err(refusal)
    }
}

/// The refusal of convalesce for a VM, which has no parts that could be stopped individually.
fn without_parts(record: &ServiceRecord) -> Refusal {
    match record.phase {
        Phase::Started { .. } | Phase::EndedFrozen { .. } | Phase::Locating { then: None, .. } => {
            (Code::Running, "a VM has no parts that could be left stopped".into())
        }
        Phase::Stopped { wanted: StartWhen::AtNextView | StartWhen::WhenArmed }
        | Phase::Disabled
        | Phase::Failed { .. } => (Code::Invalid, "it does not run, and a VM has no parts".into()),
        Phase::Stopped { .. }
        | Phase::Starting { .. }
        | Phase::Locating { .. }
        | Phase::Stopping { .. }
        | Phase::Migrating { .. } => busy(record),
    }
}

fn busy(record: &ServiceRecord) -> Refusal {
    (Code::Again, format!("it is {}", record.phase.shown()))
}
