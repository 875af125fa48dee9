//! Hands the committed work to this host's drivers, and tells them whether they may act on it.
//!
//! Drivers may act only while the work list is known to be current. That is not the case without quorum, nor after the
//! daemon has stalled, because the others may have cancelled work meanwhile. After a stall, the node sends an `Alive`
//! message through the ring as a barrier. When it comes back, all earlier entries have been applied.

use crate::mutant::{self, Mutant};
use crate::node::{Action, HUNG_AFTER_MS, Replica, Step};
use crate::work::{Assignments, Work};
use belay_proto::Index;

#[derive(Debug, Default)]
pub(crate) struct Drivers {
    assigned: Option<Assignments>,
    /// The applied index and the commit index for which the list was last computed in this term.
    assigned_for: Option<(Index, Index)>,
    /// Whether drivers were told that they may act. They are told only after they have the work list of this term,
    /// because an older list may contain work that the new view has cancelled.
    acting: bool,
    /// When the node took its last step.
    stepped_ms: Option<u64>,
    /// When the node resumed after a stall. Cleared when it has caught up with the ring.
    woke_ms: Option<u64>,
}

impl Drivers {
    /// Suspends the drivers if the daemon has stalled. The others may have cancelled a start or a fencing meanwhile,
    /// and the node has not read those entries yet.
    pub(crate) fn notice_hang(&mut self, step: &mut Step) {
        let has_hung =
            self.stepped_ms.replace(step.now.mono_ms).is_some_and(|at| step.now.ms_since(at) > HUNG_AFTER_MS);
        if has_hung && !mutant::is(Mutant::HungDaemonsActAtOnce) {
            (self.woke_ms, self.acting) = (Some(step.now.mono_ms), false);
            step.push(Action::DriversMayAct(false));
        }
    }

    /// Whether the drivers are suspended until one of this host's `Alive` messages comes back through the ring.
    pub(crate) fn is_catching_up(&self) -> bool {
        self.woke_ms.is_some()
    }

    /// This host's `Alive` message from time `at_ms` has come back.
    ///
    /// The one sent at the very moment of resuming is not enough. If corosync was stalled too, it may deliver that
    /// message with a token of the old ring, before it notices the new membership.
    pub(crate) fn own_sign_arrived(&mut self, at_ms: u64) {
        self.woke_ms.take_if(|woke| *woke < at_ms);
    }

    /// Updates the drivers' work list, and lets them act once it is current.
    pub(crate) fn hand_out(&mut self, replica: &Replica, step: &mut Step) {
        // After a snapshot was installed, nothing is committed until this term's `View` is. A list computed now would
        // lack the work that the drivers are doing, and they would begin it again when it reappears.
        if !replica.term_is_open() || !replica.term_is_committed() && !mutant::is(Mutant::FormerTermCounts) {
            return;
        }
        let committed = replica.committed();
        let key = (replica.state().index(), committed);
        if self.assigned_for != Some(key) {
            self.assigned_for = Some(key);
            let first = self.assigned.is_none();
            let assigned = self.assigned.get_or_insert_default();
            let changed = replica.state().assign(replica.me(), committed, assigned);
            if changed || first {
                step.push(Action::Assign(assigned.clone()));
            }
        }
        if !self.acting
            && !self.is_catching_up()
            && !replica.round().is_some_and(|round| replica.quorum_denied(round.ring()))
        {
            self.acting = true;
            step.push(Action::DriversMayAct(true));
        }
    }

    /// Replaces the work list with stops that the cluster has not decided. If quorum returns, the state's list replaces
    /// it again, which cancels them.
    pub(super) fn stop_alone(&mut self, step: &mut Step, stops: &[Work]) {
        let mut assigned = self.assigned.clone().unwrap_or_default();
        assigned.work = stops.to_vec().into();
        self.assigned.iter_mut().for_each(|known| known.replace_work(&assigned.work));
        step.push(Action::StopAlone(assigned));
    }

    /// Replaces the work list with the stops of a hand-over. A new value of `inventory` asks for new inventories.
    ///
    /// The rest of the assignments is brought up to date first, because a daemon that has never had quorum has none.
    pub(super) fn hand_over(&mut self, replica: &Replica, step: &mut Step, stops: Vec<Work>, inventory: u64) {
        let assigned = self.assigned.get_or_insert_default();
        replica.state().assign(replica.me(), replica.committed(), assigned);
        assigned.replace_work(&stops.into());
        // In a term, this is the term's number, so count from the other end.
        (assigned.hands_over, assigned.inventory_wanted) = (true, Some(u64::MAX - inventory));
        step.push(Action::StopAlone(assigned.clone()));
    }

    /// The daemon suspends the drivers at every report of lost quorum, even a late one about an earlier ring. So after
    /// any quorum report, they must be told again that they may act.
    pub(crate) fn note_possibly_suspended(&mut self) {
        self.acting = false;
    }

    pub(super) fn term_opened(&mut self) {
        (self.assigned_for, self.acting) = (None, false);
    }

    pub(super) fn state_replaced(&mut self) {
        self.assigned.iter_mut().for_each(Assignments::of_another_state);
    }

    /// The work list and the commit index for which it was computed, if it matches the current state.
    pub(crate) fn current_list(&self, replica: &Replica) -> Option<(&Assignments, Index)> {
        let (applied, committed) = self.assigned_for?;
        (replica.term_is_open() && applied == replica.state().index()).then_some((self.assigned.as_ref()?, committed))
    }
}
