//! Incompatible members: hosts whose build does not support the active protocol, or cannot read its own store or the
//! winner's snapshot.
//!
//! Such a host still answers each round, so that it is not fenced, but it neither votes nor acts. Its VMs keep running
//! without supervision, and the other members continue without it.

use crate::state::snapshot::SnapshotError;
use belay_proto::{Protocol, Software};

/// A build reports this as its oldest protocol to declare itself incompatible. Its range of protocols is then empty, so
/// every version excludes it without needing a new kind of message.
pub(super) const SUPPORTS_NONE: Protocol = Protocol(u16::MAX);

/// What this build cannot read.
#[derive(Debug, Default)]
pub(super) struct Unreadable {
    /// Advice for the administrator, if only a newer version can read the store.
    store: Option<String>,
    /// Why this build could not read the snapshot of the current members.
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

    /// Forgets the error, because after a membership change another state may win, which this build can read.
    pub(super) fn forget_state(&mut self) {
        self.state = None;
    }

    /// This build as reported in a `Hello`: with `SUPPORTS_NONE` if it could not read the snapshot.
    pub(super) fn reported_software(&self, software: &Software) -> Software {
        let oldest = if self.state.is_some() { SUPPORTS_NONE } else { software.oldest };
        Software { oldest, ..software.clone() }
    }

    /// The message that says why this host is excluded, and what to do.
    pub(super) fn describe(&self, software: &Software, protocol: Protocol) -> String {
        if protocol.is_outdated() {
            return format!(
                "the other hosts use protocol {protocol}, which is too old for Belay {}, so this host takes no part in \
                 the cluster; its VMs keep running. Upgrade the other hosts too",
                software.version
            );
        }
        let why = match &self.state {
            Some(error) => format!("cannot read the cluster's state ({error})"),
            None if self.store.is_some() => "cannot read its store".to_owned(),
            None => format!("does not know protocol {protocol}, which the cluster uses"),
        };
        format!(
            "Belay {} on this host {why}, so this host takes no part in the cluster; its VMs keep running. Install the \
             same version as on the other hosts",
            software.version
        )
    }
}
