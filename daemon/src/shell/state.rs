//! What the main loop owns. The other files of the shell add its methods.

use super::after_fencing::AfterFencing;
use super::hook_updater::HookUpdater;
use super::may_act::MayAct;
use super::recorder::Recorder;
use super::stamp::Stamp;
use super::systemd;
use super::writes::Writes;
use crate::delays::DelayMeter;
use crate::executor::fence::FenceExecutor;
use crate::executor::resources::ResourceExecutor;
use crate::executor::vm::VmExecutor;
use crate::health::Sensors;
use crate::redundancy::Redundancy;
use crate::ring::Ring;
use crate::settings::Settings;
use crate::stalls::Stalls;
use crate::store::StoreHandle;
use crate::watchdog::Watchdog;
use belay_engine::node::{Event, Node, PersistRecord};
use belay_engine::work::CorosyncWork;
use belay_proto::control::{SubmitParameters, Verdict};
use belay_proto::entry::Departure;
use belay_proto::witness::service as witness;
use belay_proto::{DefinitionText, NodeId, Protocol, RequestId, ServiceName};
use std::collections::{BTreeMap, VecDeque};
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

pub(super) struct Shell {
    pub(super) settings: Settings,
    pub(super) node: Node,
    pub(super) ring: Ring,
    pub(super) store: Arc<StoreHandle>,
    /// The oldest protocol that a replay of the store may need, which is that of the stored snapshot.
    pub(super) snapshot_protocol: Protocol,
    pub(super) recorder: Recorder,
    /// The stamp of `cluster.conf` when it was last checked for edits.
    pub(super) seen_file: Option<Stamp>,
    pub(super) unsaved_definitions: FailedWrites,
    pub(super) corosync: CorosyncConf,
    pub(super) vms: VmExecutor,
    pub(super) resource_groups: ResourceExecutor,
    /// `None` if the hypervisor has no hooks.
    pub(super) hook: Option<HookUpdater>,
    pub(super) fencing: FenceExecutor,
    pub(super) after_fencing: AfterFencing,
    pub(super) watchdog: Watchdog,
    pub(super) witness: mpsc::UnboundedSender<witness::Order>,
    pub(super) sensors: Sensors,
    pub(super) delays: DelayMeter,
    pub(super) stalls: Stalls,
    pub(super) redundancy: Option<Redundancy>,
    /// Executors check this right before they start, migrate or fence.
    pub(super) may_act: Arc<MayAct>,
    /// The clients that wait for the verdict on a request.
    pub(super) waiting: BTreeMap<RequestId, Vec<oneshot::Sender<Verdict>>>,
    /// Returns a request such as `belay ack-fence` to the main loop once its host has been pinged.
    pub(super) pinged: mpsc::UnboundedSender<Pinged>,
    /// Sets or clears the mark that the store is incomplete.
    pub(super) marks: mpsc::UnboundedSender<bool>,
    /// Lets background tasks send any event to the node.
    pub(super) node_events: mpsc::UnboundedSender<Event>,
    pub(super) systemd: systemd::Systemd,
    pub(super) wake: Instant,
    /// The entries that this turn of the main loop has applied, and not yet handed to the store.
    pub(super) unwritten: Vec<PersistRecord>,
    pub(super) writes: Writes,
    pub(super) leaving: Option<Leaving>,
    /// The host began to shut down before this daemon started.
    pub(super) has_missed_shutdown: bool,
    /// Receives a termination signal's name, with systemd's answer to whether the whole host is shutting down.
    pub(super) end: mpsc::UnboundedSender<(&'static str, bool)>,
    pub(super) ended: bool,
}

/// The last work from the cluster, when it was begun, and the stamps of the watched files at that time.
#[derive(Default)]
pub(super) struct CorosyncConf {
    pub(super) work: CorosyncWork,
    pub(super) seen: [Option<Stamp>; 5],
    pub(super) since: Option<std::time::Instant>,
}

/// The progress of a daemon that is leaving the cluster.
pub(super) struct Leaving {
    pub(super) how: Departure,
    pub(super) stage: Stage,
    /// When the current stage times out.
    pub(super) deadline: Instant,
    /// The part of the deadline that is due to the progress of migrations.
    pub(super) extension: Duration,
    /// The inhibitor lock. logind delays the shutdown while it is open.
    pub(super) inhibitor: Option<OwnedFd>,
    /// The daemon has received a termination signal, so systemd is waiting for it to exit.
    pub(super) was_signalled: bool,
    pub(super) next_report: (Instant, Duration),
    /// Becomes true once the guests that stay on a host that shuts down have ended.
    pub(super) last_guests: Option<watch::Receiver<bool>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The node is waiting for its VMs to migrate or stop.
    Waits,
    /// The node has nothing left to wait for, and is still in the ring.
    Ready,
    /// The daemon has left the ring, and is waiting for SIGTERM.
    Out,
    /// The timeout has expired before the node was ready, and the shutdown continues anyway.
    Overdue,
}

/// The definitions whose write has failed and is to be retried.
pub(super) type FailedWrites = Arc<Mutex<VecDeque<Definition>>>;

/// A request, and the client that waits for its verdict.
pub(super) struct Submission {
    pub(super) parameters: SubmitParameters,
    pub(super) by: String,
    pub(super) answer: oneshot::Sender<Verdict>,
}

/// A request whose hosts have been pinged. `echo` has the first host that answered, and where it did.
pub(super) struct Pinged {
    pub(super) submission: Submission,
    pub(super) echo: Option<(NodeId, String)>,
}

/// A VM, and the number and the text of a version of its definition.
pub(super) type Definition = (ServiceName, u64, DefinitionText);
