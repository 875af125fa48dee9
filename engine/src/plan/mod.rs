//! Plans: the reconciliation loop that runs after each log entry and decides what to start, stop, migrate or fence.
//!
//! A plan is a level-triggered controller for one concern. It looks at the current state, not at the event that led to
//! it, and keeps nothing between entries. Every member runs the same plans on the same state and so reaches the same
//! decisions, which is why Belay needs no leader.
//!
//! Plans cannot write to the state. They pass each [`Decision`](crate::state::decision::Decision) to the [`Draft`],
//! which applies it immediately, so that the next decision sees its effect: a second start already finds the memory of
//! the first one taken. After each entry:
//!
//! 1. All `PLANS` run in order. One such run is a pass.
//! 2. Passes repeat until a fixed point is reached, because a decision can create work for a plan that ran earlier.
//!    Without the repetition, that work would wait for the next entry, which may never come in an idle cluster.
//! 3. The guards check the invariants and roll back decisions that violate them. Then the `AFTER_GUARDS` plans run.
//!
//! The engine has no timers. A plan that depends on time reports its next deadline through `due`, and the node proposes
//! a `Tick` entry when that time has come. `scope.rs` explains how plans avoid visiting every service after every
//! entry.

mod asked_moves;
mod balance;
mod cancel_moves;
pub(crate) mod checks;
mod copies;
mod dependants;
mod dependants_first;
mod detect_shutdown;
mod draft;
mod drains;
mod exclusive;
mod failback;
mod failback_targets;
mod fence_requests;
mod fencing;
mod groups;
mod hand_over;
mod hangs;
mod health;
mod homes;
mod leaving;
mod lock_managers;
mod long_queue;
pub(crate) mod member_fencing;
mod moves;
mod nfs_pause;
pub(crate) mod patch;
mod place;
mod rearm;
mod reboots;
mod request_timeouts;
mod revocations;
pub(crate) mod scope;
mod shutdown;
mod starts;
mod stop_retry;
mod switch_on;
mod unfencing;
pub(crate) mod unresponsive_libvirt;
mod watchdogs;

use crate::mutant::{self, Mutant};
use crate::state::State;
use belay_proto::{ReplayRule, Timestamp};
pub(crate) use draft::Draft;

/// A controller for one concern, such as starting services or fencing lost hosts.
#[derive(Clone, Copy)]
struct Plan {
    run: fn(&mut Draft<'_>),
    /// The next time at which the plan must run even if no entry arrives. The node proposes a `Tick` at that time.
    due: fn(&State) -> Option<Timestamp>,
}

/// The `due` function of a plan that has no deadlines of its own.
fn never(_: &State) -> Option<Timestamp> {
    None
}

/// The plans in the order in which they run: first those about the cluster, then hosts, then services. The watchdog
/// plan comes last because it depends on the results of all the others.
const PLANS: &[Plan] = &[
    rearm::PLAN,
    detect_shutdown::PLAN,
    checks::PLAN,
    nfs_pause::PLAN,
    stop_retry::PLAN,
    member_fencing::PLAN,
    request_timeouts::PLAN,
    cancel_moves::PLAN,
    hangs::PLAN,
    leaving::PLAN,
    reboots::PLAN,
    fence_requests::PLAN,
    hand_over::DOUBT,
    lock_managers::DOUBT,
    fencing::PLAN,
    revocations::PLAN,
    switch_on::PLAN,
    unfencing::PLAN,
    copies::PLAN,
    health::PLAN,
    patch::PLAN,
    failback_targets::PLAN,
    dependants_first::PLAN,
    place::PLAN,
    // This follows `place`, because only placement shows which services are left without a host.
    patch::give_back::PLAN,
    member_fencing::FENCE,
    // `place` may just have found that a service cannot migrate off a host that is shutting down. Run `leaving` again
    // so that the service is stopped in this entry, even under an older protocol that allows only one pass.
    leaving::AGAIN,
    shutdown::PLAN,
    dependants::PLAN,
    failback::PLAN,
    balance::PLAN,
    hand_over::ASK,
    watchdogs::PLAN,
];

/// Plans that run after the guards, because a guard may roll back the verdict that a host is down, and an answer to a
/// client cannot be rolled back. They only answer requests.
const AFTER_GUARDS: &[Plan] = &[lock_managers::ANSWER];

/// Bounds the fixed-point iteration. If plans still make decisions after this many passes, they are undoing each
/// other's decisions, which is a bug.
const PASSES_MAX: usize = 8;

/// Makes all decisions that follow from an entry. A plan may depend on what a later plan decides, so the plans repeat
/// until they reach a fixed point.
pub(crate) fn decide(draft: &mut Draft<'_>) {
    let repeats = draft.protocol().has(ReplayRule::PlansRepeat) && !mutant::is(Mutant::PlansRunOnce);
    for _ in 0..PASSES_MAX {
        if !pass(draft) || !repeats {
            return;
        }
    }
}

/// Runs the plans once, and returns whether they need another pass.
pub(crate) fn pass(draft: &mut Draft<'_>) -> bool {
    run(PLANS, draft);
    draft.end_pass()
}

/// Answers the requests that wait for the guards.
pub(crate) fn answer(draft: &mut Draft<'_>) {
    run(AFTER_GUARDS, draft);
}

/// The earliest deadline of any plan.
pub(crate) fn next_due(state: &State) -> Option<Timestamp> {
    due(PLANS, state).into_iter().chain(due(AFTER_GUARDS, state)).min()
}

fn run(plans: &[Plan], draft: &mut Draft<'_>) {
    plans.iter().for_each(|plan| (plan.run)(draft));
}

fn due(plans: &[Plan], state: &State) -> Option<Timestamp> {
    plans.iter().filter_map(|plan| (plan.due)(state)).min()
}
