//! What the control server asks the main loop.

use super::files::HostFiles;
use belay_proto::ServiceName;
use belay_proto::agent::{DomainDefinition, Fault, Objections};
use belay_proto::control::{
    ChecksReply, DefinitionReply, EventsParameters, ReloadReply, Status, SubmitParameters, ValidateParameters, Verdict,
    WhyReply,
};
use belay_proto::disk_claims::DiskClaims;
use belay_proto::history::HistoryEvent;
use std::sync::Arc;
use tokio::sync::{broadcast, oneshot};

/// The past events, and a subscription to later ones. The main loop must create both in one step, or an event between
/// the two would be lost.
pub type EventFeed = (Vec<HistoryEvent>, broadcast::Receiver<Arc<HistoryEvent>>);

/// Too many clients are reading the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Busy;

/// A query for the main loop. Sending the answer fails if the client has disconnected, which is harmless.
#[derive(Debug)]
pub enum ControlQuery {
    /// The status of the cluster, its members and its services.
    Status(oneshot::Sender<Status>),
    /// An operator's request. It is answered when it has taken effect or was rejected, which may take minutes.
    Submit {
        /// The request and its id.
        parameters: SubmitParameters,
        /// The operator's name for the history: `alice`, or `uid 1000` if the name is unknown.
        by: String,
        /// Receives the verdict.
        answer: oneshot::Sender<Verdict>,
    },
    /// The events that led to a service's current state.
    Why {
        /// The service's name.
        service: ServiceName,
        /// Receives the answer, or `None` if there is no such service.
        answer: oneshot::Sender<Option<WhyReply>>,
    },
    /// The latest results of the hosts' checks, such as whether each VM can run on each host.
    Checks(oneshot::Sender<ChecksReply>),
    /// The state of the last key rotation.
    Renewal(oneshot::Sender<belay_proto::renewal::RenewalReply>),
    /// What `belay backup` saves.
    Backup(oneshot::Sender<belay_proto::backup::SavedCluster>),
    /// The state, as [`belay_engine::state::State::snapshot_for_simulation`] writes it. The server removes the
    /// passwords.
    Snapshot(oneshot::Sender<String>),
    /// The cluster's stored definition of a VM.
    Definition {
        /// The VM.
        vm: ServiceName,
        /// Receives the answer, or `None` if there is no such service.
        answer: oneshot::Sender<Option<DefinitionReply>>,
    },
    /// A domain's definition according to libvirt on this host.
    Domain {
        /// The domain's name.
        name: String,
        /// Receives the answer.
        answer: oneshot::Sender<Result<DomainDefinition, Fault>>,
    },
    /// Validate a definition with libvirt on this host.
    Validate {
        /// The definition, and the name that it must have.
        parameters: ValidateParameters,
        /// Receives the answer.
        answer: oneshot::Sender<Result<Objections, Fault>>,
    },
    /// Whether a definition gives a VM a disk that another VM is using.
    DiskConflict {
        /// The VM and its new definition.
        parameters: ValidateParameters,
        /// What its disks resolve to on this host.
        claims: DiskClaims,
        /// Receives the reason to refuse the definition, if there is one.
        answer: oneshot::Sender<Option<String>>,
    },
    /// Where this host's files are.
    Files(oneshot::Sender<HostFiles>),
    /// Reload `cluster.conf`.
    Reload {
        /// Overwrite the file with the active configuration first.
        revert: bool,
        /// Receives the answer, or the reason why the file was not overwritten.
        answer: oneshot::Sender<Result<ReloadReply, String>>,
    },
    /// The newest events of the history, and a feed of all that follow.
    Events {
        /// The filter for past events. The server applies it to the feed itself.
        parameters: EventsParameters,
        /// Receives the events and the feed.
        answer: oneshot::Sender<Result<EventFeed, Busy>>,
    },
}

impl ControlQuery {
    /// Whether the query can be skipped, because its client has stopped waiting. Queries that change something are
    /// never skipped.
    #[must_use]
    pub fn is_abandoned(&self) -> bool {
        match self {
            Self::Status(answer) => answer.is_closed(),
            Self::Submit { .. } | Self::Reload { .. } => false,
            Self::Files(answer) => answer.is_closed(),
            Self::Why { answer, .. } => answer.is_closed(),
            Self::Checks(answer) => answer.is_closed(),
            Self::Backup(answer) => answer.is_closed(),
            Self::Renewal(answer) => answer.is_closed(),
            Self::Snapshot(answer) => answer.is_closed(),
            Self::Definition { answer, .. } => answer.is_closed(),
            Self::Domain { answer, .. } => answer.is_closed(),
            Self::Validate { answer, .. } => answer.is_closed(),
            Self::DiskConflict { answer, .. } => answer.is_closed(),
            Self::Events { answer, .. } => answer.is_closed(),
        }
    }
}
