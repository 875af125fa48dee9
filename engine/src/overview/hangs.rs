//! Whether Belay may end a VM that hangs.

use super::Overview;
use crate::state::services::record::ServiceRecord;
use belay_config::model::GuestHang;
use belay_proto::ServiceName;
use belay_proto::guest::Doubt;

/// Why a VM that hangs is left as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Spared {
    /// `guest_hang` asks for no restart.
    NotAsked,
    /// It was restarted too often today.
    UsedUp,
    Doubt(Doubt),
    Frozen,
    NoKill,
    Locked,
    /// Its host cannot take the verdict back, or something else is going on with the VM.
    Unclear,
}

impl Overview<'_> {
    /// What keeps Belay from ending the VM for any purpose.
    pub(crate) fn spares_hung(self, name: &ServiceName, record: &ServiceRecord) -> Option<Spared> {
        let is_seen = record.phase.owner().is_some_and(|owner| self.membership.can_look(owner));
        // The dump of a paused guest may be under way. A QEMU that hangs does no such thing.
        let is_paused = record.standstill().is_some() && record.hung_qemu().is_none();
        match record.hang()?.doubt {
            _ if record.frozen => Some(Spared::Frozen),
            _ if self.context.policy(name).is_some_and(|policy| policy.no_kill) => Some(Spared::NoKill),
            _ if self.context.locked => Some(Spared::Locked),
            Some(doubt) => Some(Spared::Doubt(doubt)),
            None => (!is_seen || is_paused || self.context.goes_down()).then_some(Spared::Unclear),
        }
    }

    /// What keeps Belay from restarting it.
    pub(crate) fn keeps_from_restart(self, name: &ServiceName, record: &ServiceRecord) -> Option<Spared> {
        let vm = self.context.cluster().and_then(|cluster| cluster.services.get(name)?.kind.vm());
        if vm.is_none_or(|vm| vm.guest_hang != GuestHang::Restart) {
            Some(Spared::NotAsked)
        } else if !record.guest.has_restarts_left() {
            Some(Spared::UsedUp)
        } else {
            self.spares_hung(name, record)
        }
    }
}
