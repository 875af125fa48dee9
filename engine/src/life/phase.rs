//! The phases of a service, and the work that each gives a host.

use crate::mutant::{self, Mutant};
use belay_proto::entry::GoneReason;
use belay_proto::{NodeId, ServiceState, Timestamp};
use serde::{Deserialize, Serialize};

/// Where a service is in its life.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// It runs on no host.
    Stopped {
        /// Whether and when Belay starts it again.
        wanted: Wanted,
    },
    /// It runs on no host until an administrator enables it.
    #[default]
    Disabled,
    /// It may run where Belay cannot stop it, and an administrator must look.
    Failed {
        /// The host that had it.
        at: NodeId,
        /// What happened.
        why: Failure,
    },
    /// Its owner is to start it.
    Starting {
        /// The host that starts it.
        owner: NodeId,
    },
    /// It runs on its owner.
    Started {
        /// The host that runs it.
        owner: NodeId,
    },
    /// It ended on its owner while it was frozen. Belay recovers it when it is unfrozen.
    EndedFrozen {
        /// The host that ran it.
        owner: NodeId,
        /// How it ended.
        how: GoneReason,
    },
    /// It left its owner and may run on another host. Belay asks all hosts that may have it.
    Seeking {
        /// The host that ran it.
        owner: NodeId,
        /// How it left.
        left: GoneReason,
        /// Set if it was to be stopped: what to do after that.
        then: Option<AfterStop>,
    },
    /// Its owner is to stop it.
    Stopping {
        /// The host that stops it.
        owner: NodeId,
        /// What to do after the stop.
        then: AfterStop,
    },
    /// It is being migrated.
    Migrating {
        /// The source.
        from: NodeId,
        /// The target.
        to: NodeId,
        /// The progress.
        stage: MigrationStage,
    },
}

/// When Belay starts a stopped service again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Wanted {
    /// As soon as a host can take it.
    Now,
    /// When its turn comes: it has a host, which starts other services first.
    InTurn,
    /// At the next change of membership, since an administrator stopped it.
    AtNextView,
    /// When the cluster is armed again: its host was lost while the cluster was disarmed.
    WhenArmed,
    /// When this host is back after its reboot, or when the time is over.
    OnReturn {
        /// The host.
        of: NodeId,
        /// When Belay starts it elsewhere.
        until: Timestamp,
    },
}

/// Why a service is failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Failure {
    /// Its host could not stop it. When that host is down, what was planned for after the stop follows.
    NotStopped {
        /// What was planned.
        then: AfterStop,
    },
    /// It was migrated by hand to a host that is no member.
    MovedAway,
}

/// What to do after a stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AfterStop {
    /// Leave it stopped until the next change of membership.
    Stop,
    /// Disable it.
    Disable {
        /// Disable it even if the stop fails. This is how a service leaves `failed`.
        even_if_failed: bool,
    },
    /// Start it again.
    Start {
        /// The preferred host.
        prefer: Option<NodeId>,
        /// The host to use only if no other can start it.
        avoid: Option<NodeId>,
    },
    /// Start it here again after the reboot of its host, or elsewhere after this time.
    Return {
        /// When Belay starts it elsewhere.
        until: Timestamp,
    },
}

/// The progress of a migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MigrationStage {
    /// The source is moving it.
    Moving,
    /// The migration call ended. Both ends are asked whether they run it.
    Looking {
        /// The source's answer.
        source: Option<bool>,
        /// The target's answer.
        target: Option<bool>,
    },
}

/// What a phase asks of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Task {
    /// Start the service.
    Start,
    /// Stop it.
    Stop,
    /// Migrate it to this host.
    Migrate(NodeId),
    /// Say whether it runs there.
    Look,
}

impl Phase {
    /// It should run, and needs a host.
    pub const WAITING: Self = Self::Stopped { wanted: Wanted::Now };

    /// It has a host, and waits for its turn there.
    pub(crate) const IN_TURN: Self = Self::Stopped { wanted: Wanted::InTurn };

    /// The state that commands print.
    #[must_use]
    pub fn shown(&self) -> ServiceState {
        match self {
            Self::Stopped { .. } => ServiceState::Stopped,
            Self::Disabled => ServiceState::Disabled,
            Self::Failed { .. } => ServiceState::Failed,
            Self::Starting { .. } => ServiceState::Starting,
            Self::Started { .. } | Self::EndedFrozen { .. } | Self::Seeking { then: None, .. } => ServiceState::Started,
            Self::Stopping { .. } | Self::Seeking { then: Some(_), .. } => ServiceState::Stopping,
            Self::Migrating { .. } => ServiceState::Migrating,
        }
    }

    /// The host that has it now.
    #[must_use]
    pub fn owner(&self) -> Option<NodeId> {
        match self {
            Self::Starting { owner }
            | Self::Started { owner }
            | Self::EndedFrozen { owner, .. }
            | Self::Seeking { owner, .. }
            | Self::Stopping { owner, .. } => Some(*owner),
            Self::Migrating { from, .. } => Some(*from),
            Self::Stopped { .. } | Self::Disabled | Self::Failed { .. } => None,
        }
    }

    /// Whether a copy may run on this host in this phase.
    #[must_use]
    pub fn may_run_on(&self, node: NodeId) -> bool {
        self.hosts().contains(&Some(node))
    }

    /// The hosts where a copy may run in this phase, each once. A service that ended keeps its room on its owner, where
    /// it is restarted.
    #[must_use]
    pub fn hosts(&self) -> [Option<NodeId>; 2] {
        match self {
            Self::Failed { at, .. } => [Some(*at), None],
            Self::Migrating { from, to, .. } => [Some(*from), Some(*to).filter(|to| to != from)],
            _ => [self.owner(), None],
        }
    }

    /// Whether it is failed because this host could not stop it.
    #[must_use]
    pub fn is_stuck_on(&self, host: NodeId) -> bool {
        matches!(self, Self::Failed { at, why: Failure::NotStopped { .. } } if *at == host)
    }

    /// Whether it should run, and this host has to end a start, a stop or a migration first.
    pub(crate) fn is_on_its_way_at(&self, host: NodeId) -> bool {
        match *self {
            Self::Starting { owner: at } | Self::Migrating { from: at, .. } => at == host,
            Self::Stopping { owner: at, then } | Self::Failed { at, why: Failure::NotStopped { then } } => {
                at == host && matches!(then, AfterStop::Start { .. } | AfterStop::Return { .. })
            }
            _ => false,
        }
    }

    /// Whether no work on it is under way, so that its next request can begin.
    #[must_use]
    pub fn rests(&self) -> bool {
        matches!(self, Self::Stopped { .. } | Self::Disabled | Self::Failed { .. }) || self.counts_as_started()
    }

    /// Whether it is started, or was started until it ended or left its owner.
    #[must_use]
    pub fn counts_as_started(&self) -> bool {
        matches!(self, Self::Started { .. } | Self::EndedFrozen { .. } | Self::Seeking { then: None, .. })
    }

    /// Whether its users have it: it is started, or left its owner a moment ago, or is migrating.
    #[must_use]
    pub fn serves(&self) -> bool {
        matches!(self, Self::Started { .. } | Self::Seeking { then: None, .. } | Self::Migrating { .. })
    }

    /// Whether it should run now and is not being started yet.
    #[must_use]
    pub fn needs_host(&self) -> bool {
        matches!(self, Self::Stopped { wanted: Wanted::Now | Wanted::InTurn })
    }

    /// The work that the phase gives this host.
    pub(crate) fn task(&self, host: NodeId) -> Option<Task> {
        match self {
            Self::Starting { owner } if *owner == host => Some(Task::Start),
            Self::Stopping { owner, .. } if *owner == host => Some(Task::Stop),
            Self::Migrating { from, to, stage: MigrationStage::Moving } if *from == host => Some(Task::Migrate(*to)),
            Self::Migrating { from, to, stage: MigrationStage::Looking { source, target } } => {
                // The target answers after the source. Before that, the VM may still arrive after a look at the target.
                let source_answered = source.is_some() || mutant::is(Mutant::MigrationByTargetOnly);
                let source_looks = *from == host && source.is_none();
                (source_looks || *to == host && target.is_none() && source_answered).then_some(Task::Look)
            }
            _ => None,
        }
    }
}

belay_proto::since! {
    enum Phase {
        FIRST: Stopped { wanted }, Disabled, Failed { at, why }, Starting { owner }, Started { owner },
            EndedFrozen { owner, how }, Seeking { owner, left, then }, Stopping { owner, then },
            Migrating { from, to, stage };
    }
    enum Wanted { FIRST: Now, InTurn, AtNextView, WhenArmed, OnReturn { of, until }; }
    enum Failure { FIRST: NotStopped { then }, MovedAway; }
    enum AfterStop { FIRST: Stop, Disable { even_if_failed }, Start { prefer, avoid }, Return { until }; }
    enum MigrationStage { FIRST: Moving, Looking { source, target }; }
}
