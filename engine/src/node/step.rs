//! The input and output of one step of the node: the whole interface between the node and its caller.

use super::FileRefusal;
use crate::work::Assignments;
use crate::work::CorosyncWork;
use belay_proto::control::Verdict;
use belay_proto::disk_lock::Addresses;
use belay_proto::entry::{Departure, Entry, EntryPayload, Request};
use belay_proto::health::{Carrier, HealthReport, NetworksByDomain, Watchlist};
use belay_proto::history::{HistoryEvent, Severity};
use belay_proto::ring::{RingId, RingMessage};
use belay_proto::witness::service::{News, Order};
use belay_proto::{
    BootId, DefinitionText, Incarnation, Index, NodeId, RequestId, ServiceName, Software, Span, Term, Timestamp,
};

/// The present moment, as the caller measures it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Now {
    /// Milliseconds on a monotonic clock that also runs during suspend.
    pub mono_ms: u64,
    /// The host's wall clock.
    pub wall: Timestamp,
}

impl Now {
    /// How long ago a moment of the monotonic clock was.
    pub(super) fn ms_since(self, mono_ms: u64) -> u64 {
        self.mono_ms.saturating_sub(mono_ms)
    }
}

/// One step in progress: its time, and the actions collected so far.
pub(super) struct Step {
    pub(super) now: Now,
    actions: Vec<Action>,
}

impl Step {
    pub(super) fn at(now: Now) -> Self {
        Self { now, actions: Vec::new() }
    }

    pub(super) fn push(&mut self, action: Action) {
        self.actions.push(action);
    }

    /// Sends a message to all members, including this one.
    pub(super) fn broadcast(&mut self, message: RingMessage) {
        self.push(Action::Broadcast(message));
    }

    pub(super) fn log(&mut self, severity: Severity, text: impl Into<String>) {
        self.push(Action::Log(severity, text.into()));
    }

    pub(super) fn into_actions(self) -> Vec<Action> {
        self.actions
    }
}

/// This host and this run of its daemon.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The host's id.
    pub node: NodeId,
    /// The boot id of the host.
    pub boot: BootId,
    /// The number of this run of the daemon.
    pub incarnation: Incarnation,
    /// This build of Belay.
    pub software: Software,
}

/// An event on this host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The ring's membership changed.
    RingView {
        /// The ring's id.
        ring: RingId,
        /// The members, including this one.
        members: Vec<NodeId>,
        /// The hosts in the ring, including those without a daemon.
        hosts: Vec<NodeId>,
    },
    /// The ring delivered a message.
    RingMessage {
        /// The sender.
        from: NodeId,
        /// The message.
        message: RingMessage,
    },
    /// The ring delivered a message that this build cannot read.
    Unreadable {
        /// The sender.
        from: NodeId,
        /// The error.
        reason: String,
    },
    /// The quorum service reported.
    RingQuorum {
        /// The ring it reports about.
        ring: RingId,
        /// Whether that ring is quorate.
        quorate: bool,
    },
    /// The ring failed.
    RingDown {
        /// The error.
        reason: String,
    },
    /// The store has all entries up to this one on disk.
    Persisted {
        /// The history with which the write was labelled.
        history: HistoryGeneration,
        /// The last entry.
        index: Index,
    },
    /// The store has this promise on disk.
    Promised(Term),
    /// The mark of [`Action::MarkIncomplete`] is on disk.
    MarkedIncomplete,
    /// A write to the store has failed. The store retries by itself.
    PersistFailed {
        /// The error.
        reason: String,
    },
    /// A client sends a request through this host.
    Submit {
        /// The request's id.
        id: RequestId,
        /// The user.
        by: String,
        /// The request.
        request: Request,
    },
    /// A driver reports an observation or the outcome of work.
    Report(EntryPayload),
    /// The health of this host's networks, hardware or systemd units has changed.
    Health(HealthReport),
    /// The networks of the domains that run here have changed. This is the complete list.
    Networks(NetworksByDomain),
    /// The IP addresses of this host have changed.
    Addresses(Addresses),
    /// The NFS identity or the NFS shares of this host have changed.
    Nfs(belay_proto::nfs::NfsClient),
    /// Whether this host's network ports have a link has changed.
    Carrier(Carrier),
    /// The answer to [`Action::ArmWatchdog`] or [`Action::KeepWatchdog`].
    WatchdogIsArmed {
        /// The index of the entry that requested it.
        asked: Index,
        /// The longest time from a feeding to the reset.
        resets_within: Span,
    },
    /// A message from `belay-witness.service`.
    Witness(News),
    /// The local `cluster.conf` is new or changed, and valid.
    ConfigFile {
        /// Its `config_version`.
        version: u64,
        /// Its text.
        text: String,
    },
    /// The local `cluster.conf` cannot be used.
    ConfigFileRefused(FileRefusal),
    /// Whether the local `cluster.conf` differs from what was last read there.
    ConfigFileEdited(bool),
    /// The outcome of [`Action::SaveConfig`]. An error names the file and the cause.
    ConfigKept(Result<(), String>),
    /// The time of the last [`Action::WakeAt`] has come. A spurious timer event is harmless.
    Timer,
    /// Corosync on this host is about to stop, and waits for [`Action::ReleaseRing`].
    RingStops,
    /// The daemon is asked to exit.
    Leave {
        /// What happens to its services first.
        how: Departure,
    },
}

/// An action for the caller.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Send this message through the ring.
    Broadcast(RingMessage),
    /// Write these entries to the store, and report [`Event::Persisted`] when they are on disk.
    Persist(Vec<PersistRecord>),
    /// Replace the whole store by this snapshot, and report [`Event::Persisted`] when it is on disk.
    PersistSnapshot {
        /// The history of the snapshot.
        history: HistoryGeneration,
        /// The last entry in it.
        index: Index,
        /// Its term.
        term: Term,
        /// The state.
        json: String,
        /// The newest events that the state remembers, since this host may have missed them.
        events: Vec<HistoryEvent>,
    },
    /// Store the promise that later rounds will use a higher term than this one, and report [`Event::Promised`]. The
    /// promise must survive the replacement of the store by a snapshot.
    Promise(Term),
    /// Set or remove the mark that the store is incomplete. After setting it, report [`Event::MarkedIncomplete`].
    ///
    /// The mark must be written in place, so that this works on a full disk. A daemon that starts with a marked store
    /// treats its state as lost.
    MarkIncomplete(bool),
    /// Replace the drivers' work list with this one.
    Assign(Assignments),
    /// Tell drivers whether they may act.
    DriversMayAct(bool),
    /// Answer a client of this host.
    Reply {
        /// The request.
        id: RequestId,
        /// The answer.
        verdict: Verdict,
    },
    /// Send these events to clients that follow the history.
    Publish(Vec<HistoryEvent>),
    /// Send [`Event::Timer`] at this time of the monotonic clock. This replaces the former time.
    WakeAt(u64),
    /// Save a copy of this configuration, which has become active.
    SaveConfig {
        /// Its version.
        version: u64,
        /// Its text.
        text: String,
        /// Whether to write it to `cluster.conf` too, and report it as [`Event::ConfigFile`].
        replace_file: bool,
    },
    /// Write `corosync.conf`, and report it as [`EntryPayload::CorosyncFile`] if it differs from the last report; then
    /// ask corosync to read it, if this work says so, and report [`EntryPayload::CorosyncRead`].
    MaintainCorosync(CorosyncWork),
    /// Monitor what this list names from now on, and report [`Event::Health`], [`Event::Networks`] and
    /// [`Event::Carrier`].
    WatchHealth(Watchlist),
    /// Pass this on to `belay-witness.service`, if that is connected.
    Witness(Order),
    /// Keep a copy of this definition of a VM.
    SaveDefinition {
        /// The VM.
        vm: ServiceName,
        /// Its version.
        version: u64,
        /// The definition.
        text: DefinitionText,
    },
    /// Arm this host's watchdog with at least this timeout, and report [`Event::WatchdogIsArmed`].
    ///
    /// If it is already armed for the same request, only report it. Arming also feeds the watchdog, which is harmless
    /// because no other host relies on it yet.
    ArmWatchdog {
        /// The index of the entry that requested it, to be repeated in the report.
        asked: Index,
        /// The minimum timeout.
        timeout: Span,
    },
    /// The other hosts rely on the watchdog as an earlier run of the daemon armed it. Keep it armed that way and report
    /// [`Event::WatchdogIsArmed`], or report [`EntryPayload::WatchdogOutdated`].
    KeepWatchdog {
        /// The index of the entry that requested it.
        asked: Index,
        /// The time that the earlier daemon reported, which includes its ride-out time.
        resets_within: Span,
    },
    /// Disarm the watchdog. No other host relies on it any more.
    DisarmWatchdog,
    /// Feed the watchdog now, but not after this time of the monotonic clock.
    FeedWatchdog {
        /// When the lease and the ride-out time have expired.
        until_ms: u64,
    },
    /// Ask the operating system to reboot this host cleanly.
    Reboot,
    /// Ask the operating system to restart libvirt, unless an administrator has stopped it.
    RestartHypervisor,
    /// Start `belay-patch.service`, unless it is already running.
    Patch,
    /// The whole cluster is shutting down. Ask the operating system to power this host off cleanly.
    PowerOff,
    /// This host is shutting down or handing over without quorum. Give this list of stops only to the drivers of
    /// services, because the cluster has not decided it.
    StopAlone(Assignments),
    /// This host begins to hand its services over, after which the cluster does not look for VMs here. Have libvirt
    /// refuse migrations to it until the drivers may act again, even if the daemon is restarted in between.
    RefuseIncomingMigrations,
    /// Leave the ring and exit.
    LeaveRing,
    /// Give corosync the witness's vote for as long as this ring lasts, or take it back.
    VoteInRing(Option<RingId>),
    /// Let corosync stop.
    ReleaseRing,
    /// Write this to the host's log.
    Log(Severity, String),
}

/// Counts how often this node has installed a peer's snapshot.
///
/// Writes are labelled with it and the store returns the label, so that a late write from a replaced history is not
/// mistaken for an entry of the current one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct HistoryGeneration(pub u64);

/// An entry for the store.
#[derive(Clone, Debug, PartialEq)]
pub struct PersistRecord {
    /// Its history.
    pub history: HistoryGeneration,
    /// Its position.
    pub index: Index,
    /// The term in which it was applied.
    pub term: Term,
    /// The running hash up to this entry.
    pub chain: u64,
    /// The entry.
    pub entry: Entry,
    /// The events that it caused.
    pub events: Vec<HistoryEvent>,
}
