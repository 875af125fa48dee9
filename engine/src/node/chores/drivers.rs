//! The list of work that this host's drivers have, and whether they may act.

use crate::mutant::{self, Mutant};
use crate::node::{Action, HUNG_AFTER_MS, Replica, Step};
use crate::work::{Assignments, Work};
use belay_proto::Index;

#[derive(Debug, Default)]
pub(crate) struct Drivers {
    assigned: Option<Assignments>,
    /// The last applied and the last committed entry for which the list was made in this term.
    assigned_for: Option<(Index, Index)>,
    /// Whether drivers were told that they may act. They are told only after they have the work list of this term,
    /// because an older list may contain work that the new view has cancelled.
    acting: bool,
    /// When the node took its last step.
    stepped_ms: Option<u64>,
    /// When it went on after a hang, until it has read all that the ring had for it then.
    woke_ms: Option<u64>,
}

impl Drivers {
    /// Stops drivers after a hang. The others may have taken back a start or a fencing meanwhile, and the node has yet to read that.
    pub(crate) fn notice_hang(&mut self, step: &mut Step) {
        let has_hung =
            self.stepped_ms.replace(step.now.mono_ms).is_some_and(|at| step.now.ms_since(at) > HUNG_AFTER_MS);
        if has_hung && !mutant::is(Mutant::HungDaemonsActAtOnce) {
            (self.woke_ms, self.acting) = (Some(step.now.mono_ms), false);
            step.push(Action::Quorate(false));
        }
    }

    /// Whether drivers wait for a sign of life of this host to come back. The ring delivers it after all earlier entries.
    pub(crate) fn catches_up(&self) -> bool {
        self.woke_ms.is_some()
    }

    /// The sign of life that this host gave at this time has come back. The first one does not count: a corosync that has hung too
    /// may deliver it with a token of the old ring.
    pub(crate) fn own_sign_arrived(&mut self, at_ms: u64) {
        self.woke_ms.take_if(|woke| *woke < at_ms);
    }

    /// Gives drivers the changes to their work.
    pub(crate) fn hand_out(&mut self, replica: &Replica, step: &mut Step) {
        // After taking over a snapshot, nothing counts as committed until a majority has this term's view. A list made
        // now would lack the work that drivers are doing, and they would begin it again when it returns.
        if !replica.quorate() || !replica.term_is_committed() && !mutant::is(Mutant::FormerTermCounts) {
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
            && !self.catches_up()
            && !replica.round().is_some_and(|round| replica.quorum_denied(round.ring()))
        {
            self.acting = true;
            step.push(Action::Quorate(true));
        }
    }

    /// Replaces the work by stops that the cluster has not decided. When the quorum returns, the difference to the state's list
    /// ends them.
    pub(super) fn stop_alone(&mut self, step: &mut Step, stops: &[Work]) {
        let mut assigned = self.assigned.clone().unwrap_or_default();
        assigned.work = stops.to_vec().into();
        self.assigned.iter_mut().for_each(|known| known.replace_work(&assigned.work));
        step.push(Action::StopAlone(assigned));
    }

    /// The daemon stops drivers at every report of lost quorum, even a late one about a former ring. So after each report, tell
    /// them again that they may act.
    pub(crate) fn may_be_stopped(&mut self) {
        self.acting = false;
    }

    pub(super) fn term_opened(&mut self) {
        (self.assigned_for, self.acting) = (None, false);
    }

    pub(super) fn state_replaced(&mut self) {
        self.assigned.iter_mut().for_each(Assignments::of_another_state);
    }

    /// The list and the committed entry for which it was made, if it belongs to the present state.
    pub(crate) fn current_list(&self, replica: &Replica) -> Option<(&Assignments, Index)> {
        let (applied, committed) = self.assigned_for?;
        (replica.quorate() && applied == replica.state().index()).then_some((self.assigned.as_ref()?, committed))
    }
}
