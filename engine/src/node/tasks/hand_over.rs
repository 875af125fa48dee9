//! The victim's side of a hand-over: without quorum, this host stops its services because the members have asked it to.
//!
//! ```text
//!   request ──► list what runs ──► stop it ──► list again ──► nothing runs: `Released`
//!                    │                ▲            │
//!                    └► refuse        └────────────┘ something does
//! ```
//!
//! The first list shows that the hypervisor works before any guest is stopped. The stops also cover the services that
//! the state has on this host although they are not listed, because a stop waits for a start in flight and cancels a
//! migration. Once the stops have begun, the host finishes even if the request is withdrawn: the members can restart
//! nothing until all has stopped.
//!
//! `Released` promises that nothing starts here until this host has joined a later term than the request's. Any term
//! that opens from now on is later. Only messages that corosync delivered earlier could still open an older one, and
//! [`HandOver::holds_work`] covers that. A restarted daemon has no such messages, so the promise needs no file.

use super::drivers::Drivers;
use crate::mutant::{self, Mutant};
use crate::node::{Action, HEARTBEAT_MS, Replica, Step};
use belay_proto::entry::{EntryPayload, WorkOutcome};
use belay_proto::history::Severity;
use belay_proto::witness::hand_over::{Answer, Progress, Request, boot_of};
use belay_proto::{ServiceName, Term};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(crate) struct HandOver {
    run: Option<Run>,
    /// The highest term of a request that this host has begun to obey, until it has joined a later one.
    promised: Option<Term>,
    /// How often the drivers have been asked for inventories.
    inventories_requested: u64,
}

/// The work on one request.
#[derive(Debug)]
struct Run {
    request: Request,
    stage: Stage,
    progress: Option<Progress>,
    /// The services whose failed stop is already queued for the cluster.
    failed: BTreeSet<ServiceName>,
    /// Limits the rate of lists if something keeps running.
    next_list_ms: u64,
}

#[derive(Debug)]
enum Stage {
    /// The drivers are about to be asked for inventories.
    Pauses,
    /// The names in the inventories that have arrived, by kind.
    Lists(BTreeMap<String, Vec<String>>),
    Stops {
        left: BTreeSet<ServiceName>,
        is_assigned: bool,
    },
    Done,
}

impl HandOver {
    /// What this host should answer in its heartbeat.
    pub(crate) fn answer(&self) -> Option<Answer> {
        let run = self.run.as_ref()?;
        Some(Answer { boot: run.request.boot, index: run.request.index, progress: run.progress? })
    }

    /// Whether the drivers must get no work from the state, even if a term is open.
    pub(crate) fn holds_work(&self) -> bool {
        self.promised.is_some()
    }

    /// This host's status text, which the state knows nothing about.
    pub(crate) fn describe(&self) -> Option<&'static str> {
        match self.run.as_ref()?.progress? {
            Progress::Outdated | Progress::Frozen => None,
            Progress::Stopping => Some("cut off, and stopping its services to hand them over"),
            Progress::StopFails => Some("cut off, and unable to stop all its services to hand them over"),
            Progress::Released => Some("cut off, and has handed its services over"),
        }
    }

    /// Takes note of a driver's report. Returns false if it only repeats a failure, and need not reach the cluster.
    pub(crate) fn note(&mut self, report: &EntryPayload) -> bool {
        let Some(run) = &mut self.run else { return true };
        match (&mut run.stage, report) {
            (Stage::Lists(lists), EntryPayload::Inventory { kind, running, .. }) => {
                lists.insert(kind.clone(), running.clone());
            }
            (Stage::Stops { left, is_assigned }, EntryPayload::Outcome { service, outcome, .. }) => match outcome {
                WorkOutcome::Stopped | WorkOutcome::Killed | WorkOutcome::NothingToStop => {
                    *is_assigned &= !left.remove(service);
                }
                WorkOutcome::StopFailed { .. } | WorkOutcome::StopNotDelivered { .. } => {
                    run.progress = Some(Progress::StopFails);
                    return run.failed.insert(service.clone());
                }
                _ => {}
            },
            _ => {}
        }
        true
    }

    /// Ends the hand-over if this host has rejoined.
    pub(crate) fn end_if_joined(&mut self, replica: &Replica) {
        if replica.term_is_open() && self.promised < Some(replica.state().term()) {
            (self.run, self.promised) = (None, None);
        }
    }

    /// Takes the next step. `request` is what the members' current heartbeats ask of this host.
    pub(crate) fn advance(
        &mut self,
        replica: &Replica,
        step: &mut Step,
        drivers: &mut Drivers,
        request: Option<Request>,
    ) {
        let request = request.filter(|request| applies(replica, request));
        if let Some(request) = request.filter(|new| self.run.as_ref().is_none_or(|run| run.request.index < new.index)) {
            self.begin(replica, step, request);
        }
        let Some(run) = &mut self.run else { return };
        if let Stage::Lists(lists) = &run.stage
            && replica.state().overview().context.kinds().iter().all(|kind| lists.contains_key(*kind))
        {
            let running = managed(replica, lists);
            // The first list may have taken long, and the members may no longer be there to start anything.
            if run.progress.is_none() && request.is_none() {
                return self.run = None;
            }
            run.listed(replica, step, running);
        }
        if let Stage::Stops { left, is_assigned } = &mut run.stage
            && !std::mem::replace(is_assigned, true)
        {
            let stops = replica.state().stops_for_hand_over(replica.me(), left);
            if stops.is_empty() {
                run.stage = Stage::Pauses;
            }
            drivers.hand_over(replica, step, stops, self.inventories_requested);
        }
        if matches!(run.stage, Stage::Pauses) && run.next_list_ms <= step.now.mono_ms {
            run.stage = Stage::Lists(BTreeMap::new());
            self.inventories_requested += 1;
            drivers.hand_over(replica, step, Vec::new(), self.inventories_requested);
        }
    }

    fn begin(&mut self, replica: &Replica, step: &mut Step, request: Request) {
        let mut run = Run { request, stage: Stage::Pauses, progress: None, failed: BTreeSet::new(), next_list_ms: 0 };
        if request.services == replica.state().overview().context.hash_of_service_names() {
            self.promised = self.promised.max(Some(request.term));
            step.push(Action::RefuseIncomingMigrations);
        } else {
            run.refuse(step, Progress::Outdated, "its configuration has other services than theirs");
        }
        self.run = Some(run);
    }
}

impl Run {
    fn listed(&mut self, replica: &Replica, step: &mut Step, mut left: BTreeSet<ServiceName>) {
        let (state, me) = (replica.state(), replica.me());
        if self.progress.is_none() {
            left.extend(state.services().filter(|(_, it)| it.may_have_copy_on(me)).map(|(name, _)| name.clone()));
            if let Some(name) = left.iter().find(|name| state.service(name).is_some_and(|it| it.frozen)) {
                return self.refuse(step, Progress::Frozen, &format!("{name} is frozen"));
            }
            let text =
                "the other hosts cannot fence this host, and have asked it through the storage to stop its services";
            step.log(Severity::Warning, text);
            self.progress = Some(Progress::Stopping);
            if mutant::is(Mutant::HandOverStopsNothing) {
                (self.stage, self.progress) = (Stage::Done, Some(Progress::Released));
                return;
            }
        } else if left.is_empty() {
            step.log(Severity::Notice, "all services have stopped on this host, so the other hosts may start them");
            (self.stage, self.progress) = (Stage::Done, Some(Progress::Released));
            return;
        } else {
            self.next_list_ms = step.now.mono_ms + HEARTBEAT_MS;
        }
        self.stage = Stage::Stops { left, is_assigned: false };
    }

    fn refuse(&mut self, step: &mut Step, progress: Progress, why: &str) {
        step.log(Severity::Warning, format!("the other hosts ask this host to stop its services, but {why}"));
        (self.stage, self.progress) = (Stage::Done, Some(progress));
    }
}

/// Whether a request is about this host's present absence. One from before it last rejoined has an older term.
fn applies(replica: &Replica, request: &Request) -> bool {
    request.boot == boot_of(&replica.identity().boot)
        && request.term > replica.state().term()
        && !replica.term_is_open()
        && !replica.has_lost_state()
}

/// The configured services in these inventories.
fn managed(replica: &Replica, lists: &BTreeMap<String, Vec<String>>) -> BTreeSet<ServiceName> {
    let names =
        lists.iter().flat_map(|(kind, names)| names.iter().filter_map(|it| ServiceName::of_kind(kind, it).ok()));
    names.filter(|name| replica.state().overview().context.policy(name).is_some()).collect()
}
