//! What this host does by itself when it has lost its storage.

use crate::node::{Action, Replica, Step};
use crate::state::services::IndexKey;
use belay_proto::history::Severity;
use belay_proto::request::NodeMode;
use belay_proto::{Rule, Span};

/// In older protocols, a host that gives up ends its daemon once that decision is committed.
pub(crate) fn give_up_if_told(replica: &Replica, step: &mut Step) {
    let decided = replica.own_record().and_then(|record| record.hanging_storage.gives_up());
    let ends = replica.quorate() && !replica.state().protocol().has(Rule::HostsVoteUntilFenced);
    if ends && decided.is_some_and(|decided| replica.is_committed(decided)) {
        step.push(Action::GiveUp);
    }
}

/// Restarts a host that was fenced by a switch and is back: only a new boot gets it its storage again.
#[derive(Debug, Default)]
pub(crate) struct CutOff {
    /// Since when nothing keeps this host from restarting.
    since_ms: Option<u64>,
}

impl CutOff {
    pub(crate) fn restart_if_due(&mut self, replica: &Replica, step: &mut Step) {
        let Some(timeout) = timeout(replica) else { return self.since_ms = None };
        let since = *self.since_ms.get_or_insert(step.now.mono_ms);
        if step.now.ms_since(since) >= timeout.0 {
            // A user who is logged in may block it for now.
            self.since_ms = None;
            let text = format!("this host restarts: it is empty, and has been cut off from its storage for {timeout}");
            step.log(Severity::Warning, text);
            step.push(Action::Reboot);
        }
    }
}

/// `None` if a restart would end anything, or an administrator may be working on the host.
fn timeout(replica: &Replica) -> Option<Span> {
    let (me, overview) = (replica.me(), replica.state().overview());
    let record = replica.own_record().filter(|record| record.in_view() && overview.membership.is_cut_off(me))?;
    let is_empty = record.unprotected.is_empty()
        && record.left_behind.is_empty()
        && record.has_reported()
        && overview.services.on(me).next().is_none()
        && overview.services.with(IndexKey::Copies).all(|(_, service)| !service.extra_copies.contains_key(&me));
    let may = replica.quorate() && record.mode != NodeMode::Maintenance && overview.context.disarmed.is_none();
    let timeout = overview.context.cluster()?.fence_daemon.cut_off_timeout;
    (is_empty && may && overview.context.has(Rule::ReturnedHostsUnfence) && !timeout.is_zero()).then_some(timeout)
}
