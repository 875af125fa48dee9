//! Decides when the members may announce a fenced host's restart to its NFS servers, which then drop its locks.
//!
//! A server does not check that the host is dead, and the announcement is no fence: a living host's guests lose their
//! locks, but writes that its kernel has queued can still land. So an announcement needs all of the following, and
//! otherwise the VMs wait for the lease:
//!
//! * A committed proof that the host is off, and not only cut off or assumed to be off (`work/addresses.rs`).
//! * A witness on which the host's heartbeat has stopped, as evidence that does not depend on the fence device.
//! * A name that only this host has. Otherwise the announcement would hit its twin.
//! * A server that has passed the test with a throw-away identity.
//!
//! The host may boot and rejoin while an announcement is still on its way. Members therefore send one only for
//! [`ANNOUNCE_WITHIN`] after the proof, and the host gets no service until [`NO_SERVICES_FOR`] after it. The difference
//! covers a call that is delayed in the network or in the server.

use crate::mutant::{self, Mutant};
use crate::overview::Overview;
use crate::reason::{EventDetail, NfsDoubt};
use crate::state::State;
use crate::state::context::Context;
use crate::state::fencing::proof::FencedProof;
use crate::state::journal::node_event;
use crate::state::membership::record::NodeRecord;
use belay_proto::history::EventName;
use belay_proto::nfs::{Identity, Share, Support};
use belay_proto::witness::Pulse;
use belay_proto::{NodeId, Span, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// For how long after the proof a member may send a call in the fenced host's name.
pub const ANNOUNCE_WITHIN: Span = Span::seconds(30);
/// For how long after the proof a host whose restart may have been announced gets no service.
const NO_SERVICES_FOR: Span = Span::seconds(60);

/// A fencing after which the host's restart may be announced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NfsRestart {
    pub(in crate::state) proven_at: Timestamp,
    /// The host may be running after all. A heartbeat is remembered here, because readings last only for one term.
    pub(in crate::state) is_withdrawn: bool,
}

/// Why the locks that a host has on a share would stay until its lease expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LeaseWait<'a> {
    /// This mount option rules an announcement out.
    Excluded(&'a str),
    TurnedOff,
    /// The host has a default name, which any other machine may have too.
    Nameless(&'a str),
    /// Another host has this name too.
    Twin(&'a str),
    Untested,
    TestFailed(&'a str),
    NoWitness,
}

impl Context {
    pub(crate) fn releases_nfs_locks(&self) -> bool {
        self.cluster().is_some_and(|config| config.fence_daemon.release_nfs_locks == Some(true))
    }
}

impl NodeRecord {
    /// Until when it gets no service, because a late announcement would break the locks of a new VM.
    pub(crate) fn nfs_pause_ends(&self) -> Option<Timestamp> {
        self.nfs_restart.map(|restart| restart.proven_at + NO_SERVICES_FOR)
    }
}

impl<'a> Overview<'a> {
    /// The identity whose restart would release the locks that a host has on one of its shares.
    pub(crate) fn nfs_identity(self, host: &'a NodeRecord, share: &'a Share) -> Result<Identity, LeaseWait<'a>> {
        let name = host.nfs.hostname.as_str();
        // Identifiers are not compared: a host gets its own only when it loads the NFS module for its first mount.
        let namesakes = self.membership.iter().filter(|(_, other)| other.nfs.hostname == name).count();
        match &share.support {
            Support::Excluded(option) => Err(LeaseWait::Excluded(option)),
            _ if !self.context.releases_nfs_locks() => Err(LeaseWait::TurnedOff),
            _ if matches!(name, "" | "(none)") || name.starts_with("localhost") => Err(LeaseWait::Nameless(name)),
            _ if namesakes > 1 && !mutant::is(Mutant::NfsTwinsAreAnnounced) => Err(LeaseWait::Twin(name)),
            Support::Untested => Err(LeaseWait::Untested),
            Support::Failed(reason) => Err(LeaseWait::TestFailed(reason)),
            Support::Tested(_) if !self.context.has_witness() => Err(LeaseWait::NoWitness),
            Support::Tested(server) => Ok(host.nfs.identity(*server)),
        }
    }

    /// Only the servers that the host itself has mounted. On any other, a foreign machine may use the same name.
    fn nfs_identities(self, host: &'a NodeRecord) -> BTreeSet<Identity> {
        host.nfs.shares.iter().filter_map(|share| self.nfs_identity(host, share).ok()).collect()
    }

    /// The identities of a fenced host whose restart may be announced.
    pub(crate) fn nfs_restarts(self, host: &'a NodeRecord) -> BTreeSet<Identity> {
        let is_allowed = host.nfs_restart == Some(NfsRestart { proven_at: host.since, is_withdrawn: false });
        if is_allowed { self.nfs_identities(host) } else { BTreeSet::new() }
    }
}

impl State {
    /// Allows the announcement of a host's restart if this proof is good enough, and otherwise records why its VMs have
    /// to wait. Call this before the proof is recorded.
    pub(super) fn review_nfs_locks(&mut self, node: NodeId, proof: &FencedProof) {
        let (overview, now) = (self.overview(), self.context.time);
        let is_fenced = proof.is_by_device() || proof.is_reset_or_off();
        let Some(host) = self.membership.get(node).filter(|it| is_fenced && !overview.nfs_identities(it).is_empty())
        else {
            return;
        };
        let has_stopped = self.context.pulse(&self.membership, node) == Some(Pulse::Silent)
            || mutant::is(Mutant::NfsRestartNeedsNoSilence);
        // A fence device shows that the host is off now. A watchdog may have reset it long ago, and a host that has
        // booted without joining writes no heartbeat. By then, part of the old lease has passed anyway.
        // A host with a lease from the witness runs on after its loss, so there the time counts from its last heartbeat.
        let has_just_written = host.watchdog.reads_witness()
            && self.context.witnesses.wrote_after(node, Timestamp(now.0.saturating_sub(ANNOUNCE_WITHIN.0)));
        let doubt = if !proof.is_by_device() && now.since(host.since) >= ANNOUNCE_WITHIN && !has_just_written {
            NfsDoubt::MayHaveBooted
        } else if !has_stopped {
            NfsDoubt::MayStillWrite
        } else {
            return self.membership.set_nfs_restart(node, Some(NfsRestart { proven_at: now, is_withdrawn: false }));
        };
        let detail = EventDetail::NfsLocksKept { host: self.context.node_name(node), doubt };
        self.context.note(node_event(EventName::NfsLocksKept, node, detail), Some(proof.event()));
    }
}

belay_proto::since! {
    struct NfsRestart { V0_5: proven_at, is_withdrawn; }
}
