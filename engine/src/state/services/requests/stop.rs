//! Disable and stop: requests that stop a service.

use super::Progress;
use crate::life::{AfterStop, Event, Phase, StartWhen};
use crate::state::journal::Cause;
use crate::state::requests::Refusal;
use crate::state::services::managed::ManagedService;
use crate::state::services::record::PlacementAttempts;
use belay_proto::{Code, ReplayRule};

impl ManagedService<'_> {
    pub(super) fn stop(&mut self, then: AfterStop) -> Result<Progress, Refusal> {
        let disabled = matches!(then, AfterStop::Disable { .. });
        match self.record.phase {
            Phase::Started { .. } => {
                self.begin_stop(then);
                Ok(Progress::UnderWay)
            }
            // Try the stop again only if a copy may still be there. If the host has since been fenced, there is nothing
            // to stop and it could not answer.
            Phase::Failed { at, .. } if disabled && self.record.suspects.contains(&at) => {
                self.begin_stop(AfterStop::Disable { even_if_failed: true });
                Ok(Progress::UnderWay)
            }
            Phase::Failed { .. } if !disabled => Err(self.refuse_in_phase(Code::Failure)),
            Phase::Disabled => {
                // From now on it is disabled on request, which a start in libvirt does not undo.
                if self.record.was_stopped_in_libvirt() && self.context.has(ReplayRule::StartsInLibvirtEnable) {
                    self.record.waiting = None;
                }
                Ok(Progress::Done)
            }
            Phase::Stopped { wanted: StartWhen::AtNextView } if !disabled => Ok(Progress::Done),
            Phase::Stopped { .. } | Phase::Failed { .. } => {
                self.record.attempts = PlacementAttempts::default();
                self.record.restarts.clear();
                self.transition(&Event::Rests { disabled }, Cause::Before);
                Ok(Progress::Done)
            }
            _ => Err(self.refuse_in_phase(Code::Failure)),
        }
    }
}
