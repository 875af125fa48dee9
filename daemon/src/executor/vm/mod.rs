//! The VM executor: carries out the decisions of [`VmDriver`](belay_driver::vm::VmDriver) with real agents, files and
//! timers.
//!
//! ```text
//!  Assignments ──► actor ◄──────► VmDriver (pure): which calls to make, what an answer means
//!                  │   ▲
//!   reports ◄──────┘   └── answers, notices ◄── one task per call ◄──► libvirt agents, definitions
//!  (one queue)
//! ```
//!
//! A single task owns the driver and sends all reports, so that reports keep the order of events. Each call runs as a
//! separate task.
//!
//! Two invariants of ARCHITECTURE.md depend on this module. A missing answer is always reported as "unknown", and never
//! as "stopped" (S8). A call that needs quorum is made only right after checking it (S3).

mod actor;
mod definition;
mod last_guests;

use actor::ClientCall;
pub use actor::VmSettings;
use belay_engine::work::Assignments;
use belay_proto::Span;
use belay_proto::agent::{Answer, CallKind, DomainDefinition, Fault, FaultKind, Objections};
use belay_proto::control::ValidateParameters;
use belay_proto::entry::EntryPayload;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;

/// How many such calls may be queued.
const CLIENT_CALL_QUEUE: usize = 16;
/// The timeout of a client's call about a domain.
const CLIENT_CALL_WITHIN: Duration = Duration::from_secs(5);

/// The handle of the executor.
#[derive(Debug)]
pub struct VmExecutor {
    assignments: watch::Sender<Assignments>,
    domains: mpsc::Sender<ClientCall>,
    actor: JoinHandle<()>,
}

impl VmExecutor {
    /// Starts the executor. Needs a tokio runtime.
    ///
    /// It calls `quorate` right before each start and migration. When the handle is dropped, the executor and its
    /// agents exit, and the VMs keep running.
    #[must_use]
    pub fn spawn(
        settings: VmSettings,
        reports: mpsc::UnboundedSender<EntryPayload>,
        quorate: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Self {
        let (assignments, incoming) = watch::channel(Assignments::default());
        let (domains, asked) = mpsc::channel(CLIENT_CALL_QUEUE);
        let actor = actor::Actor::new(settings, reports, Arc::new(quorate), asked);
        let actor = tokio::spawn(actor.run(incoming));
        Self { assignments, domains, actor }
    }

    /// Replaces this host's work list without blocking. The driver sees only the newest list.
    pub fn assign(&self, assignments: Assignments) {
        self.assignments.send_replace(assignments);
    }

    /// Asks libvirt for a domain's definition.
    pub fn read_domain(&self, name: String, answer: oneshot::Sender<Result<DomainDefinition, Fault>>) {
        self.ask(CallKind::Definition { name }, answer, |found| match found {
            // The details about the disks and the CPU are for the cluster, and the client does not need them.
            Answer::Definition(definition) => {
                Some(DomainDefinition { disks: Default::default(), claims: None, cpu: None, ..definition })
            }
            _ => None,
        });
    }

    /// Asks libvirt to validate a definition, which must have no disk on the device of the `witness`.
    pub fn validate(
        &self,
        parameters: ValidateParameters,
        witness: Option<String>,
        answer: oneshot::Sender<Result<Objections, Fault>>,
    ) {
        let what = CallKind::Validate { name: parameters.name, xml: parameters.definition, witness };
        self.ask(what, answer, |found| if let Answer::Validated(objections) = found { Some(objections) } else { None });
    }

    /// Queues a call without blocking. If the queue is full, the call is dropped, and `to` is closed without an answer.
    fn ask<T: Send + 'static>(
        &self,
        what: CallKind,
        to: oneshot::Sender<Result<T, Fault>>,
        read: fn(Answer) -> Option<T>,
    ) {
        let other = || Fault { kind: FaultKind::Unreachable, message: "the agent gave another answer".to_owned() };
        let _ = self.domains.try_send(Box::new(move |agent| {
            Box::pin(async move {
                let result = agent.call(what, CLIENT_CALL_WITHIN).await;
                // The client may have disconnected.
                drop(to.send(result.and_then(|it| read(it).ok_or_else(other))));
            })
        }));
    }

    /// Shuts down all guests that are still running, and forces off those that need longer than `grace`, unless they are
    /// `spared`.
    pub fn shut_down_guests(&self, grace: Span, spared: BTreeSet<String>) -> impl Future<Output = ()> + use<> {
        let (calls, (done, is_done)) = (self.domains.clone(), oneshot::channel());
        let call: ClientCall = Box::new(move |agent| {
            Box::pin(async move {
                last_guests::shut_down(agent, grace, spared).await;
                let _ = done.send(());
            })
        });
        async move {
            // Both fail only if the executor has exited.
            let _ = calls.send(call).await;
            let _ = is_done.await;
        }
    }

    /// Stops the executor, and waits a few seconds for its agents to exit. The VMs keep running.
    pub async fn end(self) {
        drop(self.assignments);
        let _ = self.actor.await;
    }
}
