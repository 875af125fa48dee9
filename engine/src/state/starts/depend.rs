//! Services that depend on another one. They start only while it runs. With a hard dependency they are stopped when it
//! is gone.
//!
//! A dependency is gone if it has no host: it is stopped, disabled, failed, or has no place. If it is restarted, or
//! starts on another host at once, its dependants keep running: a short outage is better for them than a restart.
//! Belay starts the stopped dependants when the dependency is back.

use super::{Place, wait};
use crate::life::{AfterStop, Phase};
use crate::mutant::{self, Mutant};
use crate::state::State;
use crate::state::journal::Cause;
use crate::state::moves::is_emptied;
use crate::state::overview::Overview;
use belay_config::model::{DependMode, Policy};
use belay_proto::history::{EventKind, Severity};
use belay_proto::{Code, Protocol, ServiceName};

impl Overview<'_> {
    /// What a service must wait for because of its dependency.
    pub(in crate::state) fn dependency_missing(self, policy: &Policy) -> Option<Place> {
        let other = policy.depend.as_ref().filter(|_| !mutant::is(Mutant::DependencyIgnored))?;
        // An unknown service counts as started, as in the original. The configuration's reader reports it.
        let phase = &self.services.get(other)?.phase;
        let is = match phase {
            // The dependency is about to be stopped, and the service would be stopped with it.
            Phase::Started { .. }
                if !self.context.locked
                    && self.context.disarmed.is_none()
                    && self.hard_dependency_gone(other).is_some() =>
            {
                "to be stopped itself".to_owned()
            }
            // Its host may stop it in the same entry.
            Phase::Started { owner } if self.membership.get(*owner).is_some_and(is_emptied) => {
                "to leave a host that shuts down".to_owned()
            }
            phase if phase.serves() => return None,
            phase => phase.shown().to_string(),
        };
        // Without its hypervisor or its daemon, a host may not end the start for a long time.
        let is_present = |owner| self.membership.is_present(owner) || !self.context.follows(Protocol::ELECTORATE);
        let answers =
            |owner| is_present(owner) && self.membership.get(owner).is_some_and(|node| node.unresponsive.is_none());
        let is_soon = matches!(phase, Phase::Starting { .. })
            && (phase.owner().is_some_and(answers) || !self.context.follows(Protocol::BELONGINGS));
        let code = if is_soon { Code::Again } else { Code::Depend };
        Some(wait(code, format!("it depends on {other}, which is {is}")))
    }

    /// The hard dependency that a running service lacks.
    fn hard_dependency_gone(self, name: &ServiceName) -> Option<ServiceName> {
        let policy = self.context.policy(name)?;
        let other = policy.depend.as_ref().filter(|_| policy.depend_mode == DependMode::Hard)?;
        let gone = self.services.get(other)?.phase.owner().is_none();
        let record = self.services.get(name)?;
        let stoppable = matches!(record.phase, Phase::Started { .. }) && !record.frozen;
        (gone && stoppable).then(|| other.clone())
    }
}

impl State {
    /// Stops services whose hard dependency is gone.
    pub(in crate::state) fn stop_dependants(&mut self) {
        if self.context.locked || self.context.disarmed.is_some() || mutant::is(Mutant::DependantsRunOn) {
            return;
        }
        let overview = self.overview();
        let dependants = overview.context.rules().dependants().iter();
        let alone: Vec<(ServiceName, ServiceName)> =
            dependants.filter_map(|name| Some((name.clone(), overview.hard_dependency_gone(name)?))).collect();
        for (name, other) in alone {
            let cause = self.services.get(&other).and_then(|record| record.chain.last()).map(|last| last.id);
            self.change(&name, |service| {
                let text = format!("is stopped, because {other}, which it depends on, is gone");
                service.note(EventKind::Service, Severity::Warning, text, Cause::from(cause));
                service.begin_stop(AfterStop::Start { prefer: None, avoid: None });
            });
        }
    }
}
