//! Health checks: each running resource has a monitor thread.
//!
//! A check runs when its interval has elapsed, when one of the resource's main processes exits, and when a client asks
//! with `Look`. An event from the kernel or systemd triggers only the cheap `quick_check`.
//!
//! A failed check does not always mean a failed resource:
//!
//! * If the check could not even be launched, the resource is reported as `unchecked`, and the check is retried.
//! * A program that was stopped cleanly from outside gets `RESTARTS_WITHIN` to come back.
//! * With a `tolerance`, only a number of failures within a time window counts.
//!
//! A failed resource is rechecked every `AGAIN_AFTER`, at the depth that failed, until that check succeeds.

use super::record::RecordedPart;
use crate::agent::Agent;
use crate::host::program::Runner;
use crate::host::wait;
use crate::log;
use crate::parts::Part;
use crate::step::{StepResult, limit};
use belay_proto::time::Span;
use belay_proto::tree::{Check, Resource};
use belay_system::Waker;
use belay_system::process::Pidfd;
use std::io;
use std::os::fd::AsFd;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// The time between checks of a failed resource.
const AGAIN_AFTER: Duration = Duration::from_secs(1);
/// How long a program that was stopped from outside may stay down before it counts as failed. logrotate and package
/// scripts restart a daemon with separate stop and start commands.
const RESTARTS_WITHIN: Duration = Duration::from_secs(5);
/// The maximum number of a resource's processes that are watched with pidfds.
const PROCESSES_MAX: usize = 16;

/// The handle of a monitor thread. Dropping it cancels the thread and waits for it.
pub(super) struct Monitor {
    resource: Resource,
    wake: Arc<Waker>,
    cancel: Arc<Waker>,
    requests: mpsc::Sender<mpsc::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

struct Watcher {
    agent: Arc<Agent>,
    service: String,
    resource: Resource,
    parts: Vec<Part>,
    wake: Arc<Waker>,
    cancel: Arc<Waker>,
    /// The regular checks, and when each is due.
    schedule: Vec<(Check, Instant)>,
    /// A check outside of the schedule, and when it is due.
    extra: Option<(Check, Instant)>,
    /// The times of the failed checks within the tolerance's window.
    failures: Vec<Instant>,
    health: Health,
    /// Whether a client waits for the result of this check.
    is_asked: bool,
    /// Why the last check could not be launched.
    unchecked: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Health {
    Good,
    /// It was found cleanly stopped at this time, and may be in the middle of a restart from outside.
    Stopped(Instant),
    /// The last check has failed, but the tolerance is not used up yet.
    Tolerated,
    /// This check has failed. A shallower check cannot clear the failure.
    Failed(Check),
}

pub(super) fn lightest_check(resource: &Resource) -> Check {
    let default = Check { depth: 0, interval: Span(0), timeout: Span::seconds(20) };
    Check { depth: 0, ..resource.checks.iter().min_by_key(|check| check.depth).copied().unwrap_or(default) }
}

fn next_time(check: Check) -> Instant {
    Instant::now() + Duration::from_millis(check.interval.0.min(u64::from(u32::MAX)))
}

impl Monitor {
    pub(super) fn start(
        agent: &Arc<Agent>,
        service: &str,
        resource: &Resource,
        held: &[RecordedPart],
    ) -> io::Result<Self> {
        let (wake, cancel) = (Arc::new(Waker::new()?), Arc::new(Waker::new()?));
        let parts: Vec<Part> = held.iter().map(|held| held.part.clone()).collect();
        parts.iter().filter_map(|part| part.topic()).for_each(|topic| agent.events.listen(topic, &wake));
        // Run a quick check at once, in case an event occurred before the subscription.
        wake.wake();
        let regular = resource.checks.iter().filter(|check| !check.interval.is_zero());
        let schedule: Vec<_> = regular.map(|check| (*check, next_time(*check))).collect();
        // Delay the first check of a script, because its daemon may write the pid file only after the script has
        // exited.
        let delay = if matches!(parts[..], [Part::Script(_)]) { AGAIN_AFTER } else { Duration::ZERO };
        let watcher = Watcher {
            agent: agent.clone(),
            service: service.to_owned(),
            resource: resource.clone(),
            parts,
            wake: wake.clone(),
            cancel: cancel.clone(),
            extra: (!schedule.is_empty()).then(|| (lightest_check(resource), Instant::now() + delay)),
            schedule,
            failures: Vec::new(),
            health: Health::Good,
            is_asked: false,
            unchecked: None,
        };
        let (requests, received) = mpsc::channel();
        let thread = std::thread::Builder::new().spawn(move || watcher.run(&received))?;
        Ok(Self { resource: resource.clone(), wake, cancel, requests, thread: Some(thread) })
    }

    pub(super) fn is_for(&self, resource: &Resource) -> bool {
        let own = &self.resource;
        (&own.id, &own.checks, own.tolerance) == (&resource.id, &resource.checks, resource.tolerance)
    }

    /// Requests an immediate check. The returned channel closes when the result is in the status table.
    pub(super) fn check_now(&self) -> mpsc::Receiver<()> {
        let (done, receiver) = mpsc::channel();
        let _ = self.requests.send(done);
        self.wake.wake();
        receiver
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.cancel.wake();
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

impl Watcher {
    fn run(mut self, requests: &mpsc::Receiver<mpsc::Sender<()>>) {
        let mut processes: Vec<Pidfd> = Vec::new();
        loop {
            let times = self.schedule.iter().chain(&self.extra).map(|(_, due)| *due);
            let deadline = times.min();
            let descriptors =
                [self.cancel.as_fd(), self.wake.as_fd()].into_iter().chain(processes.iter().map(AsFd::as_fd));
            let woken = wait(&descriptors.collect::<Vec<_>>(), deadline);
            if woken == Some(0) {
                break;
            }
            self.wake.clear();
            let asked: Vec<_> = requests.try_iter().collect();
            self.is_asked = !asked.is_empty();
            // `woken` is a position in `descriptors`: 0 is `cancel`, 1 is `wake`, and the others are processes.
            let process_has_exited = woken > Some(1);
            let due = self.take_due().or((process_has_exited || self.is_asked).then(|| lightest_check(&self.resource)));
            if process_has_exited {
                // Check again shortly, because a script may take a zombie for a running process until it has been
                // reaped.
                self.extra = Some((lightest_check(&self.resource), Instant::now() + AGAIN_AFTER));
                processes.clear();
            }
            match (due, self.health) {
                (Some(check), Health::Failed(failed)) if failed.depth > check.depth => self.run_check(failed, false),
                (Some(check), _) => self.run_check(check, false),
                (None, Health::Good) if woken.is_some() => self.run_check(lightest_check(&self.resource), true),
                (None, _) => {}
            }
            drop(asked);
            // After a process has exited, watch the processes again only after that second check. This limits the rate
            // of checks for a program that forks often.
            if processes.is_empty() && due.is_some() && self.extra.is_none() && !self.schedule.is_empty() {
                processes = self.main_processes();
            }
        }
        self.agent.status.set_health(&self.service, &self.resource.id, None);
        self.agent.status.set_unchecked(&self.service, &self.resource.id, None);
    }

    /// Returns the deepest check that is due, and reschedules all that are due, since it covers them.
    fn take_due(&mut self) -> Option<Check> {
        let now = Instant::now();
        let mut due: Vec<Check> =
            self.extra.take_if(|(_, due)| *due <= now).map(|(check, _)| check).into_iter().collect();
        for (check, time) in self.schedule.iter_mut().filter(|(_, time)| *time <= now) {
            due.push(*check);
            *time = next_time(*check);
        }
        due.into_iter().max_by_key(|check| check.depth)
    }

    fn runner(&self, part: &Part, check: Check) -> Runner<'_> {
        Runner::new(&self.agent.folder, &part.identity(), limit(check.timeout)).cancelled_by(Some(&self.cancel))
    }

    fn run_check(&mut self, check: Check, is_quick: bool) {
        let (mut was_not_launched, mut may_be_restarting) = (false, false);
        let outcome = self.parts.iter().try_for_each(|part| {
            let runner = self.runner(part, check);
            // Fail at once while an earlier check is stuck. On hung storage, each further one would leave another
            // unkillable process.
            let outcome = if is_quick {
                part.quick_check(&runner)
            } else {
                runner.ensure_nothing_stuck().and_then(|()| part.check(&runner, check))
            };
            was_not_launched = runner.could_not_launch();
            may_be_restarting = outcome.is_err() && self.may_be_restarting(part, &runner);
            outcome
        });
        // A check that was cancelled, because the resource is being stopped, says nothing about its health.
        if wait(&[self.cancel.as_fd()], Some(Instant::now())).is_some() {
            return;
        }
        match outcome {
            Err(reason) if was_not_launched => {
                self.extra = Some((check, Instant::now() + AGAIN_AFTER));
                self.note_unchecked(Some(reason));
            }
            Err(_) if may_be_restarting => {
                if self.health == Health::Good {
                    self.health = Health::Stopped(Instant::now());
                }
                self.extra = Some((check, Instant::now() + AGAIN_AFTER));
            }
            outcome => {
                self.record_result(check, outcome);
                if !is_quick {
                    self.note_unchecked(None);
                }
            }
        }
    }

    /// Whether to wait for a part that has failed its check, because something else may be restarting it.
    fn may_be_restarting(&self, part: &Part, runner: &Runner) -> bool {
        match self.health {
            _ if self.is_asked => false,
            Health::Good => part.was_stopped_cleanly(runner),
            Health::Stopped(since) => since.elapsed() < RESTARTS_WITHIN,
            Health::Tolerated | Health::Failed(_) => false,
        }
    }

    fn note_unchecked(&mut self, reason: Option<String>) {
        if reason == self.unchecked {
            return;
        }
        let (service, id) = (&self.service, &self.resource.id);
        match &reason {
            Some(reason) => log::warn(format_args!("service:{service}: cannot check {id}: {reason}")),
            None => log::info(format_args!("service:{service}: health checks of {id} have resumed")),
        }
        self.agent.status.set_unchecked(service, id, reason.clone());
        self.unchecked = reason;
    }

    fn record_result(&mut self, check: Check, outcome: StepResult) {
        let (service, id) = (&self.service, &self.resource.id);
        let had_failed = matches!(self.health, Health::Failed(_));
        let Err(reason) = outcome else {
            if had_failed {
                log::info(format_args!("service:{service}: {id} works again"));
                self.agent.status.set_health(service, id, None);
            }
            self.health = Health::Good;
            return;
        };
        if !had_failed {
            log::warn(format_args!("service:{service}: a check of {id} failed: {reason}"));
            if let Some(tolerance) = self.resource.tolerance {
                let within = Duration::from_millis(tolerance.within.0);
                self.failures.retain(|time| within.is_zero() || time.elapsed() < within);
                self.failures.push(Instant::now());
                if self.failures.len() < tolerance.count as usize {
                    self.health = Health::Tolerated;
                    // Do not retry early if there is a schedule, or a single incident would use up the whole tolerance
                    // within seconds.
                    self.extra = self.schedule.is_empty().then(|| (check, Instant::now() + AGAIN_AFTER));
                    return;
                }
                self.failures.clear();
            }
        }
        self.health = Health::Failed(check);
        self.extra = Some((check, Instant::now() + AGAIN_AFTER));
        self.agent.status.set_health(service, id, Some(reason));
    }

    /// The top-level processes that the start has left running. Their children are not watched, because workers come
    /// and go.
    fn main_processes(&self) -> Vec<Pidfd> {
        let owners = self.parts.iter().filter(|part| part.owns_processes());
        let all: Vec<_> =
            owners.flat_map(|part| self.runner(part, lightest_check(&self.resource)).kept().members()).collect();
        let main = all.iter().filter(|process| all.iter().all(|other| other.pid != process.parent));
        main.take(PROCESSES_MAX).filter_map(|process| Pidfd::open(process.pid).ok()).collect()
    }
}
