//! The top level of the VM driver: turns the list of work into jobs, and routes events to the jobs and the monitor.
//!
//! A service has at most one job at a time, so new work waits until the previous job has finished. Work that has
//! reported an outcome is not repeated, even while it is still listed. Work whose job was dropped without an outcome is
//! retried after a short delay.

use super::checks::{Checks, Step};
use super::definitions::{Definitions, Next};
use super::guests::{GuestCall, GuestWatch};
use super::job::{
    CallOwner, EndedJob, Input, Job, JobContext, Kind, PendingCalls, Task, WakeCause, WorkId, WorkStatus, shorten,
};
use super::local_state::LocalStateReports;
use super::monitor::{DomainMonitor, uri_of};
use super::slots::Slots;
use super::unprotected_disks::UnprotectedDisks;
use super::{Call, CallId, NoticeKind, Reply, Request, Settings, VmAction, VmEvent};
use crate::Moment;
use belay_engine::work::{Assigned, Assignments};
use belay_proto::agent::{AgentEvent, Answer, CallKind};
use belay_proto::disk_lock::LockNews;
use belay_proto::entry::{EntryPayload, GoneReason, Observation};
use belay_proto::{OwnershipEpoch, ServiceName, ServiceState};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// The delay before retrying work whose job was dropped without an outcome, usually for lack of quorum.
const RETRY_DROPPED_AFTER: Duration = Duration::from_millis(200);

/// Carries out one host's work on the services of one kind.
#[derive(Debug)]
pub struct VmDriver {
    settings: Arc<Settings>,
    monitor: DomainMonitor,
    guests: GuestWatch,
    definitions: Definitions,
    local_state: LocalStateReports,
    unprotected_disks: UnprotectedDisks,
    /// The latest list of work and services from the engine.
    assignments: Arc<Assignments>,
    shuts_down_since: Option<Moment>,
    tasks: Vec<Task>,
    /// The services of these tasks.
    worked_on: Arc<BTreeSet<ServiceName>>,
    /// The requested agents by URI, and whether each takes calls.
    agents: BTreeMap<String, bool>,
    jobs: BTreeMap<ServiceName, Job>,
    /// Jobs to run next.
    ready: VecDeque<ServiceName>,
    calls: PendingCalls,
    /// For each service, the newest epoch in which work has reported an outcome, and the kinds of that work.
    done: BTreeMap<ServiceName, (OwnershipEpoch, BTreeSet<Kind>)>,
    /// Dropped work, not started again before `retry_dropped_at`.
    postponed: BTreeSet<WorkId>,
    retry_dropped_at: Option<Moment>,
    starts: Slots,
    stops: Slots,
    checks: Checks,
    out: Vec<VmAction>,
}

impl VmDriver {
    /// Creates a driver. Its first [`VmDriver::wake_at`] is already due, to list the domains.
    #[must_use]
    pub fn new(settings: Settings, now: Moment) -> Self {
        let settings = Arc::new(settings);
        Self {
            monitor: DomainMonitor::new(Arc::clone(&settings), now),
            guests: GuestWatch::new(Arc::clone(&settings)),
            definitions: Definitions::new(&settings.kind, settings.check_every, now),
            local_state: LocalStateReports::new(&settings.kind),
            unprotected_disks: UnprotectedDisks::default(),
            assignments: Arc::default(),
            shuts_down_since: None,
            tasks: Vec::new(),
            worked_on: Arc::default(),
            agents: BTreeMap::new(),
            jobs: BTreeMap::new(),
            ready: VecDeque::new(),
            calls: PendingCalls::default(),
            done: BTreeMap::new(),
            postponed: BTreeSet::new(),
            retry_dropped_at: None,
            starts: Slots::new(settings.starts_at_once),
            stops: Slots::new(settings.stops_at_once),
            checks: Checks::default(),
            out: Vec::new(),
            settings,
        }
    }

    /// Handles an event and all timers that are due. Returns the actions in order.
    pub fn step(&mut self, now: Moment, event: VmEvent) -> Vec<VmAction> {
        match event {
            VmEvent::Assigned(assignments) => self.assign(now, assignments),
            VmEvent::Notice { uri, what } => self.notice(now, &uri, what),
            VmEvent::Answered { call, reply } => self.answered(now, call, reply),
            VmEvent::Woken => {}
        }
        // This must precede the outcomes of jobs that finish in this step. The cluster accepts a VM's final TPM state
        // and other local state only until it learns that the VM has stopped.
        self.out.extend(self.local_state.reports().into_iter().map(VmAction::Report));
        if self.definitions.release(now) {
            self.start_jobs(now);
        }
        self.run_jobs(now);
        self.run_timers(now);
        self.call_for_lists(now);
        self.call_about_guests(now);
        self.call_about_idle_vms();
        self.call_about_unprotected_disks();
        self.call_for_checks();
        self.out.extend(std::iter::from_fn(|| self.monitor.next_report()).map(VmAction::Report));
        for action in &mut self.out {
            if let VmAction::Call(Call { question: Request::Agent(what), .. }) = action {
                if let CallKind::Start { name, xml, .. } = what {
                    self.definitions.note_start(name, xml);
                }
                self.definitions.add_choices(what);
            }
        }
        std::mem::take(&mut self.out)
    }

    /// When to send the next [`VmEvent::Woken`].
    #[must_use]
    pub fn wake_at(&self) -> Moment {
        let jobs = self.jobs.values().filter_map(Job::due).chain(self.guests.wake_at());
        jobs.chain(self.retry_dropped_at).chain([self.definitions.wake_at()]).fold(self.monitor.wake_at(), Moment::min)
    }

    fn assign(&mut self, now: Moment, assignments: Assignments) {
        self.shuts_down_since = assignments.migrations.shuts_down.then(|| self.shuts_down_since.unwrap_or(now));
        let assignments = Arc::new(assignments);
        let before = std::mem::replace(&mut self.assignments, Arc::clone(&assignments));
        let (list, older) = (&assignments.services, &before.services);
        let changed = list.changed_since(older);
        let is_worked_on = |assigned: &&Assigned| self.worked_on.contains(&assigned.service);
        let has_same_tasks = Arc::ptr_eq(&assignments.work, &before.work) && !changed.iter().any(is_worked_on);
        let to_wake = if has_same_tasks { Vec::new() } else { self.take_tasks() };
        if !list.has_names_of(older) {
            // Forget finished work only when its service is removed, not when the work leaves the list. The engine
            // hides work while an entry about its service is waiting to be committed, and lists it again afterwards.
            // The driver would take it for new work, and a second start would overtake the report that the first one
            // failed.
            self.done.retain(|service, _| list.get(service).is_some() || self.worked_on.contains(service));
        }
        if self.settings.kind == ServiceName::VM {
            self.checks.assign(now, assignments.check.as_ref());
            self.guests.assign(now, &assignments, &before);
            self.unprotected_disks.assign(&assignments, &before);
        }
        self.definitions.assign(Arc::clone(&assignments));
        self.local_state.assign(Arc::clone(&assignments));
        self.monitor.assign(now, Arc::clone(&assignments), Arc::clone(&self.worked_on));
        for service in to_wake {
            self.wake_job(now, &service, WakeCause::StatusChanged);
        }
        if !has_same_tasks {
            self.start_jobs(now);
        }
    }

    /// Rebuilds the tasks from the latest list, and returns the services whose jobs have changed their `WorkStatus`.
    fn take_tasks(&mut self) -> Vec<ServiceName> {
        let tasks = self.assignments.work.iter().filter_map(|work| Task::of(work, &self.assignments));
        self.tasks = tasks.filter(|task| task.id.service.kind() == self.settings.kind).collect();
        let listed: BTreeSet<&WorkId> = self.tasks.iter().map(|task| &task.id).collect();
        self.worked_on = Arc::new(self.tasks.iter().map(|task| task.id.service.clone()).collect());
        let mut changed = Vec::new();
        for (service, job) in &mut self.jobs {
            let status = if listed.contains(job.id()) {
                WorkStatus::Listed
            } else if self.worked_on.contains(service) {
                WorkStatus::Superseded
            } else {
                WorkStatus::Unlisted
            };
            if job.set_status(status) {
                changed.push(service.clone());
            }
        }
        changed
    }

    fn notice(&mut self, now: Moment, uri: &str, mut what: NoticeKind) {
        // A guest that may only have wanted to reboot must not stay off.
        if let NoticeKind::Event(AgentEvent::Gone { name, why: why @ GoneReason::GuestShutdown, .. }) = &mut what
            && self.definitions.exits_at_reboot(name)
        {
            *why = GoneReason::Died;
        }
        if let NoticeKind::Event(
            AgentEvent::Redefined { name } | AgentEvent::Started { name, .. } | AgentEvent::Gone { name, .. },
        ) = &what
        {
            self.unprotected_disks.changed(&self.assignments, name);
        }
        match &what {
            NoticeKind::Up => {
                self.agents.insert(uri.to_owned(), true);
                let here = self.jobs.iter().filter(|(_, job)| job.uri() == uri);
                for service in here.map(|(service, _)| service.clone()).collect::<Vec<_>>() {
                    self.wake_job(now, &service, WakeCause::AgentUp);
                }
            }
            NoticeKind::Down { .. } => {
                self.agents.insert(uri.to_owned(), false);
            }
            NoticeKind::Event(AgentEvent::Redefined { name }) => return self.definitions.redefined(name),
            NoticeKind::Event(AgentEvent::Replaced { name, before, now }) => {
                return self.out.extend(self.definitions.replaced(name, before, now).map(VmAction::Report));
            }
            NoticeKind::Event(AgentEvent::DiskLock { name, news }) => {
                return self.out.extend(self.report_about_lock(name, news).map(VmAction::Report));
            }
            NoticeKind::Event(AgentEvent::QemuDidNotStart { name, error }) => {
                let seen = Observation::QemuDidNotStart { error: shorten(error.clone()) };
                return self.out.extend(self.observation(name, |_| Some(seen)).map(VmAction::Report));
            }
            NoticeKind::Event(AgentEvent::Connected) => self.definitions.queue_running_vms(),
            NoticeKind::Event(AgentEvent::Carried { name, part, carried }) => {
                return self.local_state.changed(name, *part, carried.clone());
            }
            NoticeKind::Event(event) => self.guests.notice(now, uri, event),
        }
        self.monitor.notice(now, uri, what);
    }

    /// The observation for news about a disk lock. The agent announces a release several times, and that matters only
    /// while the VM is stopped, so it is dropped otherwise.
    fn report_about_lock(&self, domain: &str, news: &LockNews) -> Option<EntryPayload> {
        let matters = |state| *news != LockNews::Released || state == ServiceState::Stopped;
        self.observation(domain, |state| matters(state).then(|| Observation::DiskLock(news.clone())))
    }

    /// The report of what has been `seen` of a protected domain, which may depend on the state of its VM.
    fn observation(
        &self,
        domain: &str,
        seen: impl FnOnce(ServiceState) -> Option<Observation>,
    ) -> Option<EntryPayload> {
        let service = ServiceName::of_kind(&self.settings.kind, domain).ok()?;
        let &Assigned { epoch, state, .. } = self.assignments.services.get(&service)?;
        Some(EntryPayload::Observation { service, epoch, seen: seen(state)? })
    }

    fn answered(&mut self, now: Moment, call: CallId, mut reply: Reply) {
        match self.calls.end(call) {
            Some(CallOwner::DomainMonitor { uri, issued }) => self.monitor.listed(now, &uri, issued, reply.listing()),
            Some(CallOwner::Resume { uri, domain }) => self.monitor.resume_answered(now, &uri, &domain, reply.answer()),
            Some(CallOwner::Guests(purpose)) => self.out.extend(self.guests.answered(now, purpose, reply.answer())),
            Some(CallOwner::Definitions { uri }) => self.definition_answered(uri, reply),
            Some(CallOwner::LocalState) => {
                self.out.extend(self.local_state.answered(reply.answer()).map(VmAction::Report));
            }
            Some(CallOwner::UnprotectedDisks) => {
                self.out
                    .extend(self.unprotected_disks.answered(&self.assignments, reply.answer()).map(VmAction::Report));
            }
            Some(CallOwner::Job(service)) => {
                match &reply {
                    Reply::Definition(Ok(text)) => {
                        if self.definitions.read_from_file(service.clone(), text) {
                            self.monitor.note_definition(&service, text);
                        }
                        // The cluster ordered this start without having read the file, so it may not have known the
                        // UUID. If that UUID is running on another host under another name, fail the start to avoid a
                        // second copy.
                        if let Some(domain) = self.monitor.note_uuid_in_file(&service, text) {
                            self.monitor.report_uuids();
                            reply = Reply::Definition(Err(format!("it runs on another host under the name {domain}")));
                        }
                    }
                    Reply::List(Ok(list)) => {
                        if let Some(job) = self.jobs.get(&service) {
                            self.monitor.note_uuids(job.uri(), None, list);
                        }
                    }
                    // libvirt may still report migration progress while it cannot start or stop anything, so this
                    // answer is no evidence that it works.
                    Reply::Answer(Ok(Answer::Transfers(_))) => {}
                    Reply::Answer(Ok(_)) => {
                        if let Some(job) = self.jobs.get(&service) {
                            self.monitor.carried_out_a_call(now, job.uri());
                        }
                    }
                    _ => {}
                }
                self.with_job(now, &service, |job, context| job.answered(context, call, reply));
            }
            Some(CallOwner::Check { run, step }) => {
                if let (Step::Read(vm), Reply::Definition(Ok(text))) = (&step, &reply) {
                    self.monitor.note_checked_uuid(vm, text);
                }
                if let Some(checked) = self.checks.answered(now, run, step, reply) {
                    // The first host reports the UUIDs before its result, so that a client that waits for this round of
                    // checks also sees which VMs are running under another name.
                    self.monitor.checks_have_ended(now);
                    let uuids = std::iter::from_fn(|| self.monitor.next_report());
                    self.out.extend(uuids.chain([checked]).map(VmAction::Report));
                }
            }
            None => {}
        }
    }

    /// Queues a service's job to run, if this cause is one that it is waiting for.
    fn wake_job(&mut self, now: Moment, service: &ServiceName, cause: WakeCause) {
        if self.jobs.get(service).is_some_and(|job| job.wakes_on(now, cause)) {
            self.ready.push_back(service.clone());
        }
    }

    /// Starts a job for each listed piece of work that is not done and whose service has no job.
    fn start_jobs(&mut self, now: Moment) {
        for task in &self.tasks {
            let id = &task.id;
            if self.jobs.contains_key(&id.service) || already_done(&self.done, id) || self.postponed.contains(id) {
                continue;
            }
            let uri = task.service.kind.agent_uri().unwrap_or(&self.settings.hypervisor);
            if self.agents.get(uri).is_some_and(|up| *up) && self.definitions.holds_back(now, id) {
                continue;
            }
            self.monitor.job_began(&id.service);
            ensure_agent(&mut self.agents, uri, &mut self.out);
            match id.kind {
                Kind::Start => self.starts.enqueue(id.service.clone()),
                Kind::Stop | Kind::HandOver => self.stops.enqueue(id.service.clone()),
                // These are cheap or urgent, so they have no limit.
                Kind::Migrate | Kind::Probe | Kind::StopStray => self.ready.push_back(id.service.clone()),
            }
            let mut task = task.clone();
            if task.id.kind == Kind::Start {
                task.local_state.beside = self.definitions.files_beside(&task.id.service, &task.local_state.disks);
                task.local_state.undecided = self.definitions.undecided(&task.id.service);
            }
            self.jobs.insert(task.id.service.clone(), Job::new(task, uri.clone()));
        }
    }

    /// Runs the queued jobs, then fills the free slots, until no job can continue.
    fn run_jobs(&mut self, now: Moment) {
        loop {
            while let Some(service) = self.ready.pop_front() {
                self.with_job(now, &service, |job, context| job.step(context, Input::Wake));
            }
            // Hand out a slot only when `ready` is empty. By then, jobs that were dropped while they waited for a slot
            // have left the slot queues.
            let Some(service) = self.starts.next().or_else(|| self.stops.next()) else { return };
            self.wake_job(now, &service, WakeCause::Slot);
        }
    }

    /// Runs a step of a service's job, and handles its end.
    fn with_job(
        &mut self,
        now: Moment,
        service: &ServiceName,
        act: impl FnOnce(&mut Job, &mut JobContext<'_>) -> Option<EndedJob>,
    ) {
        let Self { jobs, agents, settings, calls, out, monitor, guests, assignments, .. } = self;
        let shuts_down_since = self.shuts_down_since;
        let Some(job) = jobs.get_mut(service) else { return };
        let agent_up = agents.get(job.uri()).is_some_and(|up| *up);
        let mut context =
            JobContext { now, settings, agent_up, calls, out, monitor, guests, assignments, shuts_down_since };
        let Some(ended) = act(job, &mut context) else { return };
        let Some(job) = self.jobs.remove(&ended.service) else { return };
        self.starts.leave(&ended.service);
        self.stops.leave(&ended.service);
        if ended.outcome.is_some() && job.id().kind != Kind::HandOver {
            let WorkId { service, epoch, kind } = job.id().clone();
            let (newest, kinds) = self.done.entry(service).or_insert_with(|| (epoch, BTreeSet::new()));
            if *newest < epoch {
                (*newest, *kinds) = (epoch, BTreeSet::new());
            }
            kinds.insert(kind);
        } else {
            self.retry_dropped_at.get_or_insert(now + RETRY_DROPPED_AFTER);
            self.postponed.insert(job.id().clone());
        }
        self.monitor.job_ended(now, ended);
        self.start_jobs(now);
    }

    /// Runs the timers that are due.
    fn run_timers(&mut self, now: Moment) {
        let due = self.jobs.iter().filter(|(_, job)| job.wakes_on(now, WakeCause::Time));
        self.ready.extend(due.map(|(service, _)| service.clone()));
        if self.retry_dropped_at.is_some_and(|at| at <= now) {
            self.retry_dropped_at = None;
            self.postponed.clear();
            self.start_jobs(now);
        }
        self.run_jobs(now);
        if self.definitions.sweep_if_due(now) {
            self.local_state.retry_restores();
            self.unprotected_disks.schedule_lookup();
        }
        self.monitor.timers(now);
    }

    fn call_for_lists(&mut self, now: Moment) {
        for uri in self.monitor.uris() {
            ensure_agent(&mut self.agents, uri, &mut self.out);
        }
        for (uri, issued) in self.monitor.due_lists(now) {
            self.call_agent(CallOwner::DomainMonitor { uri: uri.clone(), issued }, uri, CallKind::List);
        }
        for (uri, domain) in self.monitor.due_resumes(now) {
            let owner = CallOwner::Resume { uri: uri.clone(), domain: domain.clone() };
            self.call_agent(owner, uri, CallKind::Resume { name: domain });
        }
    }

    fn call_about_guests(&mut self, now: Moment) {
        for GuestCall { purpose, uri, what, within } in self.guests.step(now, &mut self.out) {
            let (id, question) = (self.calls.begin(CallOwner::Guests(purpose)), Request::Agent(what));
            self.out.push(VmAction::Call(Call { id, uri, question, within, needs_quorum: false, work: None }));
        }
    }

    /// Makes a short call that belongs to no job.
    fn call_agent(&mut self, owner: CallOwner, uri: String, what: CallKind) {
        // Resuming a guest needs quorum like a start, because without it the VM may be running on another host.
        let needs_quorum = matches!(what, CallKind::Resume { .. });
        let (id, question, within) = (self.calls.begin(owner), Request::Agent(what), self.settings.list_within);
        self.out.push(VmAction::Call(Call { id, uri, question, within, needs_quorum, work: None }));
    }

    /// Makes the next background calls for VMs that have no job.
    ///
    /// One call checks a definition that may have changed in libvirt, and one restores the snapshot metadata of a VM
    /// that came from another host.
    fn call_about_idle_vms(&mut self) {
        let Self { jobs, agents, settings, .. } = self;
        let uri_of = |assigned: &Assigned| uri_of(assigned, &settings.hypervisor).to_owned();
        let ready = |assigned: &Assigned| {
            !jobs.contains_key(&assigned.service) && agents.get(&uri_of(assigned)).is_some_and(|up| *up)
        };
        let to_compare = self.definitions.next(ready).map(|assigned| (uri_of(&assigned), assigned.service));
        let put_back = self.local_state.next(ready).map(|(assigned, what)| (uri_of(&assigned), what));
        if let Some((uri, service)) = to_compare {
            self.call_about_definition(uri, CallKind::Definition { name: service.name().to_owned() });
        }
        if let Some((uri, what)) = put_back {
            self.call_agent(CallOwner::LocalState, uri, what);
        }
    }

    fn call_about_unprotected_disks(&mut self) {
        let uri = &self.settings.hypervisor;
        if self.settings.kind == ServiceName::VM
            && self.agents.get(uri).is_some_and(|up| *up)
            && let Some(what) = self.unprotected_disks.next(&self.assignments)
        {
            self.call_agent(CallOwner::UnprotectedDisks, uri.clone(), what);
        }
    }

    fn call_about_definition(&mut self, uri: String, what: CallKind) {
        self.call_agent(CallOwner::Definitions { uri: uri.clone() }, uri, what);
    }

    fn definition_answered(&mut self, uri: String, reply: Reply) {
        match self.definitions.answered(reply, |vm| self.jobs.contains_key(vm)) {
            Next::Report(what) => self.out.push(VmAction::Report(what)),
            Next::Call(what) => self.call_about_definition(uri, what),
            Next::ReadFile(vm, kind) => {
                let id = self.calls.begin(CallOwner::Definitions { uri: uri.clone() });
                let question = Request::Definition { name: vm.name().to_owned(), kind };
                let within = self.settings.definition_within;
                self.out.push(VmAction::Call(Call { id, uri, question, within, needs_quorum: false, work: None }));
            }
            Next::Warn(service, text) => self.out.push(VmAction::Warn { service, text }),
            Next::Nothing => {}
        }
    }

    /// Continues the round of `belay vm check`, unless VMs are being started or renamed here, or the agent is down.
    fn call_for_checks(&mut self) {
        if !self.starts.idle()
            || self.definitions.is_renaming()
            || !self.agents.get(&self.settings.hypervisor).is_some_and(|up| *up)
        {
            return;
        }
        while let Some((run, step, uri, question)) = self.checks.next(&self.settings) {
            ensure_agent(&mut self.agents, &uri, &mut self.out);
            let id = self.calls.begin(CallOwner::Check { run, step });
            let within = match question {
                Request::Agent(_) | Request::Resources(_) => self.settings.check_within,
                Request::Definition { .. } => self.settings.definition_within + self.settings.slack,
            };
            self.out.push(VmAction::Call(Call { id, uri, question, within, needs_quorum: false, work: None }));
        }
    }
}

/// Whether this work, or work of a newer epoch, was done and reported.
fn already_done(done: &BTreeMap<ServiceName, (OwnershipEpoch, BTreeSet<Kind>)>, id: &WorkId) -> bool {
    id.kind != Kind::HandOver
        && done
            .get(&id.service)
            .is_some_and(|(epoch, kinds)| id.epoch < *epoch || id.epoch == *epoch && kinds.contains(&id.kind))
}

/// Requests an agent when a hypervisor is used for the first time.
fn ensure_agent(agents: &mut BTreeMap<String, bool>, uri: &str, out: &mut Vec<VmAction>) {
    if !agents.contains_key(uri) {
        agents.insert(uri.to_owned(), false);
        out.push(VmAction::EnsureAgent(uri.to_owned()));
    }
}
