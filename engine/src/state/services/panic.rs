//! What Belay does about a guest whose kernel panicked. Its process lives, so this is no death yet.
//!
//! ```text
//!   libvirt keeps it (on_crash="preserve") ──► as its recovery says: stopped, then started here or elsewhere, or disabled
//!   it has started again (on_crash="restart") ──► counts as a restart. With too many of them: as above
//! ```

use super::managed::ManagedService;
use super::standstill::Standstill;
use super::trouble::Trouble;
use crate::life::recovery::{self, Decision};
use crate::life::{AfterStop, Phase};
use crate::state::journal::Cause;
use belay_config::model::Recovery;
use belay_proto::history::EventName;
use belay_proto::pause::PauseReason;
use belay_proto::{NodeId, Rule};

impl ManagedService<'_> {
    /// Its guest panicked. `restarted`: libvirt or the guest itself has reset it since.
    pub(super) fn panicked(&mut self, owner: NodeId, restarted: bool) {
        if self.record.frozen && !restarted {
            return self.show_trouble(owner, Some(Trouble::Paused(PauseReason::Crashed)));
        }
        let place = self.place(owner);
        let policy = self.context.policy(self.name).cloned().unwrap_or_default();
        let counts = matches!(policy.recovery, Recovery::Restart | Recovery::RestartDisable) && !self.record.frozen;
        if restarted && !counts {
            // Its definition wants this restart.
            let text = format!("its guest panicked on {place}, and has started again");
            return self.observe(owner, EventName::PanickedAndRestarted, text, Cause::Before);
        }
        self.observe(owner, EventName::Panicked, format!("its guest panicked on {place}"), Cause::Root);
        self.recover_living(owner, restarted);
    }

    /// Applies its recovery policy to a VM whose guest has failed, and whose process lives.
    pub(super) fn recover_living(&mut self, owner: NodeId, restarted: bool) {
        let (place, policy) = (self.place(owner), self.context.policy(self.name).cloned().unwrap_or_default());
        self.count_crash();
        let decision = recovery::decide(&policy, &mut self.record.restarts, self.context.time);
        self.note(
            EventName::RecoveryDecided,
            decision.words(&policy, &place, self.context.has(Rule::RecoveriesAreExplained)),
            Cause::Before,
        );
        let then = match decision {
            Decision::Restart(_) if restarted => {
                // The report may arrive twice, and counts once.
                self.record.epoch = self.record.epoch.next();
                self.record.decided = self.context.index;
                return;
            }
            Decision::Restart(_) => AfterStop::Start { prefer: Some(owner), avoid: None },
            Decision::RelocateExceeded | Decision::Relocate => AfterStop::Start { prefer: None, avoid: Some(owner) },
            Decision::DisableExceeded | Decision::Disable => AfterStop::Disable { even_if_failed: false },
        };
        self.begin_stop(then);
    }

    /// A service that is managed again panicked while it was frozen.
    pub(super) fn recover_panicked(&mut self) {
        if let Phase::Started { owner } = self.record.phase
            && self.record.standstill() == Some(Standstill::Panicked)
            && self.context.has(Rule::PanicsAreRecoveredAfterFreeze)
        {
            self.panicked(owner, false);
        }
    }
}
