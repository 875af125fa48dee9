//! Restarts a hypervisor that does not answer. Its guests run on, and that may spare the host its fencing (`plan/silent_hosts.rs`).

use crate::node::{Action, Replica, Step};
use crate::state::services::IndexKey;
use belay_proto::history::Severity;
use belay_proto::request::NodeMode;
use belay_proto::{Span, Timestamp};

#[derive(Debug, Default)]
pub(crate) struct Hypervisor {
    /// The beginning of the last outage for which it was restarted.
    restarted_for: Option<Timestamp>,
}

impl Hypervisor {
    /// Once for each outage, and not while an administrator may be working on the host.
    pub(crate) fn restart_if_due(&mut self, replica: &Replica, step: &mut Step) {
        let record = replica.own_record().filter(|record| record.in_view() && record.mode != NodeMode::Maintenance);
        let Some((since, config)) = record.and_then(|record| record.silent_since).zip(replica.state().config()) else {
            return;
        };
        let after = Span(config.fence_daemon.hypervisor_timeout.0 / 2);
        let may = replica.quorate() && replica.state().disarmed().is_none() && !after.is_zero();
        if may
            && !migrates(replica, step)
            && since + after <= replica.time(step.now)
            && self.restarted_for.replace(since) != Some(since)
        {
            step.log(Severity::Warning, format!("libvirt has not answered for {after}, so belayd restarts it"));
            step.push(Action::RestartHypervisor);
        }
    }
}

/// Whether a migration from or to this host still has time. libvirt may only be busy with it, and a restart would end it.
fn migrates(replica: &Replica, step: &Step) -> bool {
    let overview = replica.state().overview();
    overview.services.with(IndexKey::Migrates).any(|(name, record)| {
        let due = overview.context.policy(name).and_then(|policy| record.work_due(policy));
        record.phase.may_run_on(replica.me()) && due.is_some_and(|due| due > replica.time(step.now))
    })
}
