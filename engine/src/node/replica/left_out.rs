//! A host that cannot follow the others: its build of Belay does not know the cluster's protocol, or cannot read its store
//! or the state.
//!
//! Such a host says so and stops acting. Its VMs keep running, and the others go on without it.

use crate::state::snapshot::SnapshotError;
use belay_proto::{Protocol, Software};

/// As the oldest protocol of a build, this says that it follows none. Members of all builds understand that.
pub(super) const FOLLOWS_NONE: Protocol = Protocol(u16::MAX);

/// What this build cannot read.
#[derive(Debug, Default)]
pub(super) struct Unreadable {
    /// What to do about a store that only a newer version can read.
    store: Option<String>,
    /// Why this build cannot read the state of the present members.
    state: Option<String>,
}

impl Unreadable {
    pub(super) fn store(&self) -> Option<&str> {
        self.store.as_deref()
    }

    pub(super) fn note_store(&mut self, advice: String) {
        self.store = Some(advice);
    }

    pub(super) fn state(&self) -> Option<&str> {
        self.state.as_deref()
    }

    pub(super) fn note_state(&mut self, error: &SnapshotError) {
        self.state = Some(error.to_string());
    }

    /// Other members may have another state.
    pub(super) fn forget_state(&mut self) {
        self.state = None;
    }

    /// This build, as this host describes it in a round.
    pub(super) fn software_told(&self, software: &Software) -> Software {
        let oldest = if self.state.is_some() { FOLLOWS_NONE } else { software.oldest };
        Software { oldest, ..software.clone() }
    }

    /// Why a host with this build is left out of a cluster with this protocol, and what to do.
    pub(super) fn words(&self, software: &Software, protocol: Protocol) -> String {
        let why = match &self.state {
            Some(error) => format!("cannot read the cluster's state ({error})"),
            None if self.store.is_some() => "cannot read its store".to_owned(),
            None => format!("does not know protocol {protocol}, which the cluster uses"),
        };
        format!(
            "Belay {} on this host {why}, so it takes no part; its VMs keep running. Install the version of the other hosts",
            software.version
        )
    }
}
