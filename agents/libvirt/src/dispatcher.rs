//! Runs the daemon's calls, each on its own thread, and guarantees that each gets exactly one answer by its deadline.
//!
//! A call into libvirt can hang forever, and nothing can interrupt it. A separate thread therefore answers with the
//! fault `deadline` when the time is up, and the late result of the hung call is dropped. A call that has been answered
//! this way aborts before its next step, because the cluster may have made other decisions meanwhile.
//!
//! Hung threads accumulate, so the number of threads inside libvirt is limited by *slots* ([`OpenCall::in_libvirt`]). A
//! call that finds no free slot waits for one until its deadline. Two rules keep hung calls from starving the others:
//!
//! * Only one thread at a time performs the same step on the same domain, so retries for one hung domain cannot use up
//!   all slots.
//! * Each `CallClass` has its own slots (a bulkhead), so stuck starts do not block migrations or cancellations.

use crate::log::log;
use crate::output::Output;
use crate::threads::spawn;
use belay_proto::agent::{Answer, Call, CallKind, Fault, FaultKind};
use belay_system::lock;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The maximum number of calls in progress. Further calls are refused.
pub(crate) const CALLS_MAX: usize = 512;

/// Longer deadlines are clamped to this.
const DEADLINE_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// Each class of calls has its own slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CallClass {
    Domain,
    Migration,
    Steering,
    Cancellation,
    Check,
    Guest,
}

impl CallClass {
    fn of(what: &CallKind) -> Self {
        match what {
            CallKind::Migrate { .. } => Self::Migration,
            CallKind::SteerMigration { .. } => Self::Steering,
            CallKind::AbortJob { .. } | CallKind::CancelMigration { .. } => Self::Cancellation,
            CallKind::AskGuestAgent { .. } | CallKind::Screenshot { .. } | CallKind::StatusProgram { .. } => {
                Self::Guest
            }
            CallKind::Check { .. }
            | CallKind::Validate { .. }
            | CallKind::DisksInUse { .. }
            | CallKind::CheckHost { .. } => Self::Check,
            CallKind::List
            | CallKind::Vitals { .. }
            | CallKind::Start { .. }
            | CallKind::Stop { .. }
            | CallKind::Resume { .. }
            | CallKind::Definition { .. }
            | CallKind::Define { .. }
            | CallKind::Undefine { .. }
            | CallKind::Rename { .. }
            | CallKind::PutBack { .. } => Self::Domain,
        }
    }

    fn domain(what: &CallKind) -> Option<String> {
        match what {
            CallKind::List | CallKind::Vitals { .. } | CallKind::DisksInUse { .. } | CallKind::CheckHost { .. } => None,
            CallKind::Start { name, .. }
            | CallKind::Stop { name, .. }
            | CallKind::Resume { name }
            | CallKind::AskGuestAgent { name }
            | CallKind::Screenshot { name, .. }
            | CallKind::StatusProgram { name, .. }
            | CallKind::Migrate { name, .. }
            | CallKind::SteerMigration { name, .. }
            | CallKind::Check { name, .. }
            | CallKind::Validate { name, .. }
            | CallKind::CancelMigration { name }
            | CallKind::AbortJob { name }
            | CallKind::Definition { name }
            | CallKind::Define { name, .. }
            | CallKind::Undefine { name, .. }
            | CallKind::Rename { name, .. }
            | CallKind::PutBack { name, .. } => Some(name.clone()),
        }
    }

    /// How many threads may be inside libvirt at once.
    fn slots(self) -> usize {
        match self {
            Self::Domain => 64,
            Self::Migration | Self::Steering => 16,
            Self::Cancellation | Self::Check | Self::Guest => 4,
        }
    }
}

pub(crate) struct CallDispatcher {
    state: Mutex<State>,
    changed: Condvar,
    output: Arc<Output>,
}

#[derive(Default)]
struct State {
    /// The number of calls whose threads are still running.
    calls: usize,
    /// How many of them are neither a start nor a list. `drain` does not wait for these.
    long_calls: usize,
    in_libvirt: Vec<LibvirtCall>,
    /// The calls that the deadline thread may still have to answer.
    deadlines: Vec<Arc<OpenCall>>,
}

/// A thread that occupies a slot. It is *stuck* once its call has been answered with `deadline`.
struct LibvirtCall {
    open_call: Arc<OpenCall>,
    doing: &'static str,
}

/// A call in progress.
pub(crate) struct OpenCall {
    id: u64,
    deadline: Instant,
    class: CallClass,
    domain: Option<String>,
    dispatcher: Arc<CallDispatcher>,
    progress: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    answered: bool,
    /// The call is waiting for a slot.
    queued: bool,
    /// The call is a migration that was cancelled, and must take no further step.
    cancelled: bool,
}

impl CallDispatcher {
    pub(crate) fn start(output: Arc<Output>) -> Arc<Self> {
        let this = Arc::new(Self { state: Mutex::default(), changed: Condvar::new(), output });
        let clock = Arc::clone(&this);
        spawn("deadlines", move || clock.watch_deadlines());
        this
    }

    /// Runs `work` for the call on a new thread, and returns without waiting for it.
    pub(crate) fn take(
        self: &Arc<Self>,
        call: Call,
        work: impl FnOnce(&CallKind, &Arc<OpenCall>) -> Result<Answer, Fault> + Send + 'static,
    ) {
        let deadline = Instant::now() + Duration::from_millis(call.deadline_ms).min(DEADLINE_MAX);
        let open_call = Arc::new(OpenCall {
            id: call.id,
            deadline,
            class: CallClass::of(&call.what),
            domain: CallClass::domain(&call.what),
            dispatcher: Arc::clone(self),
            progress: Mutex::default(),
        });
        let mut state = lock(&self.state);
        if open_call.class == CallClass::Cancellation {
            // libvirt knows nothing of a migration that this agent is still preparing, so it cannot cancel it. Mark the
            // call, so that it aborts before its next step.
            let migrations = state.deadlines.iter().filter(|other| other.class == CallClass::Migration);
            migrations
                .filter(|other| other.domain == open_call.domain)
                .for_each(|other| lock(&other.progress).cancelled = true);
        }
        if state.calls >= CALLS_MAX {
            drop(state);
            let message = format!("{CALLS_MAX} calls are open, so this one was not started");
            return open_call.answer(Err(Fault { kind: FaultKind::Unreachable, message }));
        }
        let long = !matches!(call.what, CallKind::List | CallKind::Start { .. });
        state.calls += 1;
        state.long_calls += usize::from(long);
        state.deadlines.push(Arc::clone(&open_call));
        drop(state);
        self.changed.notify_all();
        let dispatcher = Arc::clone(self);
        let begun = spawn("call", move || {
            let result = catch_unwind(AssertUnwindSafe(|| work(&call.what, &open_call)));
            open_call.answer(result.unwrap_or_else(|_| {
                let message = "the agent failed during this call; see its log".to_owned();
                // `Unreachable` tells the daemon that the outcome is unknown: the call may have changed something
                // before it panicked.
                Err(Fault { kind: FaultKind::Unreachable, message })
            }));
            open_call.dispatcher.leave(long);
        });
        if !begun {
            // No thread could be started. The deadline thread will answer the call.
            dispatcher.leave(long);
        }
    }

    fn leave(&self, long: bool) {
        let mut state = lock(&self.state);
        state.calls -= 1;
        state.long_calls -= usize::from(long);
        drop(state);
        self.changed.notify_all();
    }

    /// Waits until all starts and lists have finished, because an interrupted start would leave a half-started domain.
    /// Does not wait for other calls, which may be waiting for a guest or a migration.
    pub(crate) fn drain(&self, at_most: Duration) {
        drop(self.changed.wait_timeout_while(lock(&self.state), at_most, |state| state.calls > state.long_calls));
    }

    fn watch_deadlines(&self) {
        let mut state = lock(&self.state);
        loop {
            state.deadlines.iter().filter(|call| call.left().is_zero()).for_each(|call| call.expire(&state));
            state.deadlines.retain(|call| !lock(&call.progress).answered);
            let left = state.deadlines.iter().map(|call| call.left()).min().unwrap_or(DEADLINE_MAX);
            state = self.changed.wait_timeout(state, left).unwrap_or_else(PoisonError::into_inner).0;
        }
    }
}

impl State {
    fn calls_inside(&self, class: CallClass) -> impl Iterator<Item = &LibvirtCall> {
        self.in_libvirt.iter().filter(move |inside| inside.open_call.class == class)
    }

    fn is_full_for(&self, open_call: &OpenCall, doing: &str) -> bool {
        let same = |inside: &LibvirtCall| inside.doing == doing && inside.open_call.domain == open_call.domain;
        self.calls_inside(open_call.class).count() >= open_call.class.slots() || self.in_libvirt.iter().any(same)
    }

    fn slots_in_use(&self, class: CallClass) -> String {
        let stuck = self.calls_inside(class).filter(|inside| lock(&inside.open_call.progress).answered).count();
        format!("{} of {} slots are in use, {stuck} by stuck calls", self.calls_inside(class).count(), class.slots())
    }
}

impl OpenCall {
    /// The time until the deadline.
    pub(crate) fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Fails if the deadline has passed or the call was cancelled. Call this before each step that changes something.
    pub(crate) fn ensure_may_continue(&self) -> Result<(), Fault> {
        if lock(&self.progress).cancelled {
            return Err(Fault { kind: FaultKind::Failed, message: "it was cancelled before it began".to_owned() });
        }
        if lock(&self.progress).answered || self.left().is_zero() { Err(self.overdue("")) } else { Ok(()) }
    }

    /// Waits for a free slot, and then runs `work`, which calls libvirt. Fails if the deadline passes before `work`
    /// begins. `doing` names the step, both in messages and for the rule of one thread per step and domain.
    pub(crate) fn in_libvirt<T>(self: &Arc<Self>, doing: &'static str, work: impl FnOnce() -> T) -> Result<T, Fault> {
        self.enter(doing)?;
        // Catch a panic in the libvirt bindings, or the slot would never be freed.
        let result = catch_unwind(AssertUnwindSafe(work));
        self.leave(doing);
        result.map_err(|_| Fault {
            kind: FaultKind::Unreachable,
            message: format!("the libvirt binding failed while {doing}; see the agent's log"),
        })
    }

    fn enter(self: &Arc<Self>, doing: &'static str) -> Result<(), Fault> {
        let mut state = lock(&self.dispatcher.state);
        while state.is_full_for(self, doing) {
            lock(&self.progress).queued = true;
            let left = self.left();
            if left.is_zero() || lock(&self.progress).answered {
                return Err(self.overdue(&self.describe_queue(&state)));
            }
            state = self.dispatcher.changed.wait_timeout(state, left).unwrap_or_else(PoisonError::into_inner).0;
        }
        self.ensure_may_continue()?;
        state.in_libvirt.push(LibvirtCall { open_call: Arc::clone(self), doing });
        lock(&self.progress).queued = false;
        Ok(())
    }

    fn leave(self: &Arc<Self>, doing: &'static str) {
        let mut state = lock(&self.dispatcher.state);
        let mine = |inside: &LibvirtCall| Arc::ptr_eq(&inside.open_call, self) && inside.doing == doing;
        if let Some(slot) = state.in_libvirt.iter().position(mine) {
            state.in_libvirt.swap_remove(slot);
        }
        if lock(&self.progress).answered {
            log!("note: libvirt finished {doing} (call {}) after the call had timed out", self.id);
        }
        drop(state);
        self.dispatcher.changed.notify_all();
    }

    /// Answers the call with the fault `deadline`, unless it has been answered already.
    fn expire(self: &Arc<Self>, state: &State) {
        let queued = {
            let mut progress = lock(&self.progress);
            if std::mem::replace(&mut progress.answered, true) {
                return;
            }
            progress.queued
        };
        let inside = state.in_libvirt.iter().find(|inside| Arc::ptr_eq(&inside.open_call, self));
        let detail = match inside {
            Some(LibvirtCall { doing, .. }) => {
                log!("warning: call {} is stuck in libvirt while {doing}; {}", self.id, state.slots_in_use(self.class));
                format!(": libvirt has not finished {doing}; {}", state.slots_in_use(self.class))
            }
            None if queued => self.describe_queue(state),
            None => String::new(),
        };
        self.dispatcher.output.answer(self.id, Err(self.overdue(&detail)));
    }

    /// The detail for a call that timed out while it was waiting for a slot.
    fn describe_queue(&self, state: &State) -> String {
        format!(": it was still waiting for other libvirt calls to finish; {}", state.slots_in_use(self.class))
    }

    fn overdue(&self, detail: &str) -> Fault {
        let message = format!("the call to libvirt timed out, and its outcome is unknown{detail}");
        Fault { kind: FaultKind::Deadline, message }
    }

    fn answer(&self, result: Result<Answer, Fault>) {
        if !std::mem::replace(&mut lock(&self.progress).answered, true) {
            self.dispatcher.output.answer(self.id, result);
        }
    }
}
