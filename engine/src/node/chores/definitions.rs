//! The copies of the VMs' definitions that this host keeps in files.

use crate::node::{Action, History, Replica, Step};
use belay_proto::Index;

#[derive(Debug, Default)]
pub(crate) struct Definitions {
    /// The last change that the files have, and its history.
    history: History,
    kept: Index,
}

impl Definitions {
    /// Keeps new definitions once they are committed.
    pub(crate) fn keep(&mut self, replica: &Replica, step: &mut Step) {
        let (history, changed) = (replica.history(), replica.state().definitions_changed());
        if (history, changed) == (self.history, self.kept) || !replica.quorate() || !replica.is_committed(changed) {
            return;
        }
        // Another history may have other versions with the same numbers.
        let since = if history == self.history { self.kept } else { Index(0) };
        for (vm, version, text) in replica.state().definitions_since(since) {
            step.push(Action::KeepDefinition { vm: vm.clone(), version, text: text.clone() });
        }
        *self = Self { history, kept: changed };
    }
}
