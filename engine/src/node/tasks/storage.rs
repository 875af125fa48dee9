//! Reboots a host that fabric fencing has cut off from its storage.

use crate::node::{Action, Replica, Step};
use crate::state::services::IndexKey;
use belay_proto::Span;
use belay_proto::history::Severity;
use belay_proto::request::NodeMode;

/// Reboots a host that has rejoined after fabric fencing, because its access to the storage is restored only after a
/// new boot.
#[derive(Debug, Default)]
pub(crate) struct CutOff {
    /// Since when all conditions for the reboot have held.
    since_ms: Option<u64>,
}

impl CutOff {
    pub(crate) fn restart_if_due(&mut self, replica: &Replica, step: &mut Step) {
        let Some(timeout) = timeout(replica) else { return self.since_ms = None };
        let since = *self.since_ms.get_or_insert(step.now.mono_ms);
        if step.now.ms_since(since) >= timeout.0 {
            // Restart the timer to retry later, because a logged-in user may inhibit the reboot.
            self.since_ms = None;
            let text = format!(
                "rebooting this host to restore its access to storage: it has been empty and cut off from its storage \
                 for {timeout}"
            );
            step.log(Severity::Warning, text);
            step.push(Action::Reboot);
        }
    }
}

/// The delay before the reboot. `None` if it is not needed or disabled, if it would kill anything, or if an
/// administrator may be working on the host.
fn timeout(replica: &Replica) -> Option<Span> {
    let (me, overview) = (replica.me(), replica.state().overview());
    let record = replica.own_record().filter(|record| record.in_view() && overview.membership.is_cut_off(me))?;
    let is_empty = record.unmanaged.domains.is_empty()
        && record.left_behind.is_empty()
        && record.has_reported()
        && overview.services.on(me).next().is_none()
        && overview.services.with(IndexKey::Copies).all(|(_, service)| !service.extra_copies.contains_key(&me));
    let is_allowed =
        replica.term_is_open() && record.mode.current != NodeMode::Maintenance && overview.context.disarmed.is_none();
    let timeout = overview.context.cluster()?.fence_daemon.cut_off_timeout;
    (is_empty && is_allowed && !timeout.is_zero()).then_some(timeout)
}
