//! Handles a guest kernel panic. The QEMU process is still running, so it must be stopped before the VM is recovered.
//!
//! ```text
//!   on_crash="preserve" ──► the recovery policy applies: stop, then restart, relocate or disable
//!   on_crash="restart"  ──► libvirt has reset it, which counts as a restart; beyond max_restarts, as above
//! ```

use super::guest_pause::GuestPause;
use super::managed::ManagedService;
use crate::life::recovery::{self, RecoveryAction};
use crate::life::{AfterStop, Phase};
use crate::reason::VmFault;
use crate::state::journal::Cause;
use belay_config::model::Recovery;
use belay_proto::history::EventName;
use belay_proto::pause::PauseReason;
use belay_proto::{NodeId, ReplayRule};

impl ManagedService<'_> {
    /// The guest has panicked. `restarted` says that libvirt or the guest itself has reset it since.
    pub(super) fn panicked(&mut self, owner: NodeId, restarted: bool) {
        if self.record.frozen && !restarted {
            return self.note_fault(owner, Some(VmFault::Paused(PauseReason::Crashed)));
        }
        let host_name = self.host_name(owner);
        let policy = self.context.policy(self.name).cloned().unwrap_or_default();
        let counts = matches!(policy.recovery, Recovery::Restart | Recovery::RestartDisable) && !self.record.frozen;
        if restarted && !counts {
            // The VM's definition asks for this restart, and Belay has no restart limit to apply.
            let text = format!("its guest panicked on {host_name}, and has started again");
            return self.observe(owner, EventName::PanickedAndRestarted, text, Cause::Before);
        }
        self.observe(owner, EventName::Panicked, format!("its guest panicked on {host_name}"), Cause::Root);
        self.recover_living(owner, restarted);
    }

    /// Applies the recovery policy to a VM whose guest has failed while its QEMU process is still running.
    pub(super) fn recover_living(&mut self, owner: NodeId, restarted: bool) {
        let (host_name, policy) = (self.host_name(owner), self.context.policy(self.name).cloned().unwrap_or_default());
        self.count_crash();
        let decision = recovery::decide(&policy, &mut self.record.restarts, self.context.time);
        self.note(EventName::RecoveryDecided, decision.describe(&policy, &host_name), Cause::Before);
        let then = match decision {
            RecoveryAction::Restart(_) if restarted => {
                // The guest has already restarted. Advance the epoch, so that a duplicate report is not counted again.
                self.record.epoch = self.record.epoch.next();
                self.record.decided = self.context.index;
                return;
            }
            RecoveryAction::Restart(_) => AfterStop::Start { prefer: Some(owner), avoid: None },
            RecoveryAction::RelocateExceeded | RecoveryAction::Relocate => {
                AfterStop::Start { prefer: None, avoid: Some(owner) }
            }
            RecoveryAction::DisableExceeded | RecoveryAction::Disable => AfterStop::Disable { even_if_failed: false },
        };
        self.begin_stop(then);
    }

    /// When a VM is unfrozen, handles a panic that happened while it was frozen.
    pub(super) fn recover_panicked(&mut self) {
        if let Phase::Started { owner } = self.record.phase
            && self.record.guest_pause() == Some(GuestPause::Panicked)
            && self.context.has(ReplayRule::PanicsAreRecoveredAfterFreeze)
        {
            self.panicked(owner, false);
        }
    }
}
