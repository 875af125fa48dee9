//! Requests whose work cannot end, because libvirt on a host does not answer or `belayd` does not run there. That may take
//! days, so administrators get their answers when the time for the work is over.

use crate::life::{MigrationStage, Phase};
use crate::state::State;
use crate::state::context::Context;
use crate::state::services::managed::ManagedService;
use crate::state::services::record::ServiceRecord;
use belay_config::model::Policy;
use belay_proto::{Code, NodeId, Protocol, Span, Timestamp};

impl State {
    /// Answers the requests whose work cannot end.
    pub(in crate::state) fn answer_stuck_requests(&mut self) {
        if self.membership.iter().any(|(_, node)| !node.in_view() || node.cannot_report().is_some()) {
            for name in self.services.names_under_review(ServiceRecord::has_requests) {
                self.change(&name, |service| service.answer_if_stuck());
            }
        }
    }

    /// When the time for work on a host without its hypervisor is over, for which an administrator waits.
    pub(in crate::state) fn stuck_due(&self) -> Option<Timestamp> {
        let silent = |id: NodeId| self.membership.get(id).is_some_and(|node| node.cannot_report().is_some());
        let asked = self.services.under_review().filter(|(_, record)| record.has_requests());
        let stuck = asked.filter(|(_, record)| record.awaited_hosts(&self.context).any(silent));
        let due = stuck.filter_map(|(name, record)| record.work_due(self.context.policy(name)?));
        due.filter(|due| *due > self.context.time).min()
    }
}

impl ManagedService<'_> {
    /// If the present work cannot end, administrators get their answers now.
    fn answer_if_stuck(&mut self) {
        if let Some(reason) = self.cannot_end().filter(|_| self.record.has_requests()) {
            self.answer(Code::Failure, reason.clone());
            for id in std::mem::take(&mut self.record.queue) {
                self.answer_request(&id, Code::Again, reason.clone());
            }
        }
    }

    /// Why the present work does not end, although its time is over: a host that works on it, or was asked for the service,
    /// cannot report.
    pub(super) fn cannot_end(&self) -> Option<String> {
        if matches!(self.record.phase, Phase::Seeking { .. }) {
            return self.overview().cannot_say(self.record);
        }
        let due = self.record.work_due(self.context.policy(self.name)?)?;
        let mut hosts = self.record.awaited_hosts(self.context).filter(|_| due <= self.context.time);
        hosts.find_map(|host| {
            let reason = self.membership.get(host)?.cannot_report()?;
            Some(format!("{} cannot say whether it runs there: {reason}", self.place(host)))
        })
    }
}

impl ServiceRecord {
    /// Whether an administrator waits for it.
    fn has_requests(&self) -> bool {
        self.request.is_some() || !self.queue.is_empty()
    }

    /// The hosts that must report before its present work can end. A start also waits for hosts that may have a copy.
    fn awaited_hosts(&self, context: &Context) -> impl Iterator<Item = NodeId> {
        let starts = matches!(self.phase, Phase::Starting { .. }) && context.follows(Protocol::ELECTORATE);
        self.phase.hosts().into_iter().flatten().chain(self.suspects.iter().copied().filter(move |_| starts))
    }

    /// When the time for its present work is over.
    fn work_due(&self, policy: &Policy) -> Option<Timestamp> {
        let within = match self.phase {
            Phase::Starting { .. } => policy.start_timeout,
            Phase::Stopping { .. } => policy.stop_timeout,
            Phase::Migrating { stage: MigrationStage::Moving, .. } => policy.migrate_timeout,
            Phase::Migrating { .. } => Span::ZERO,
            _ => return None,
        };
        Some(self.transition? + within)
    }
}
