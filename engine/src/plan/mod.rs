//! Plans: what follows from the state after each entry, and when time alone makes something due.
//!
//! A plan reads all of the state and writes nothing. It hands each [`Decision`](crate::state::decision::Decision) to the
//! [`Draft`], which applies it at once, so the next decision sees its effect. A plan keeps nothing between entries.

mod asked_moves;
mod balance;
mod better_hosts;
mod cancel_moves;
pub(crate) mod checks;
mod copies;
mod dependants;
mod dependants_first;
mod drains;
mod exclusive;
mod failback;
mod fence_requests;
mod fencing;
pub(crate) mod give_up;
mod going_down;
mod groups;
mod hangs;
mod health;
mod homes;
mod leaving;
mod lock_managers;
mod long_queue;
mod moves;
pub(crate) mod patch;
mod place;
mod rearm;
mod reboots;
pub(crate) mod scope;
mod shutdown;
pub(crate) mod silent_libvirt;
mod starts;
mod stop_again;
mod stuck;
mod switch_on;
mod unfencing;
mod watchdogs;

use crate::mutant::{self, Mutant};
use crate::state::State;
use crate::state::decision::Draft;
use belay_proto::{Rule, Timestamp};

/// One kind of decision.
#[derive(Clone, Copy)]
struct Plan {
    run: fn(&mut Draft<'_>),
    /// The next moment at which the plan decides something although no entry arrives. The node proposes a `Tick` then.
    due: fn(&State) -> Option<Timestamp>,
}

/// For a plan that does not read the time.
fn never(_: &State) -> Option<Timestamp> {
    None
}

/// The plans in their order: the cluster, then hosts, then services. Watchdogs depend on all of them.
const PLANS: &[Plan] = &[
    rearm::PLAN,
    going_down::PLAN,
    checks::PLAN,
    stop_again::PLAN,
    give_up::PLAN,
    stuck::PLAN,
    cancel_moves::PLAN,
    hangs::PLAN,
    leaving::PLAN,
    reboots::PLAN,
    fence_requests::PLAN,
    lock_managers::DOUBT,
    fencing::PLAN,
    switch_on::PLAN,
    unfencing::PLAN,
    copies::PLAN,
    health::PLAN,
    patch::PLAN,
    better_hosts::PLAN,
    dependants_first::PLAN,
    place::PLAN,
    // Only placement shows which services are left without a host.
    patch::give_back::PLAN,
    // A service that found no host to migrate to is stopped now, also where an older protocol allows only one pass.
    leaving::AGAIN,
    shutdown::PLAN,
    dependants::PLAN,
    failback::PLAN,
    balance::PLAN,
    watchdogs::PLAN,
];

/// The plans that wait for the guards, which may take back that a host is down. They only answer requests.
const AFTER_GUARDS: &[Plan] = &[lock_managers::ANSWER];

/// Plans that still decide after so many passes undo each other's decisions, which is a fault.
const PASSES_MAX: usize = 8;

/// Decides all that follows from an entry. A plan may need what a later one decides, so they run until none has more to do.
pub(crate) fn decide(draft: &mut Draft<'_>) {
    let repeats = draft.protocol().has(Rule::PlansRepeat) && !mutant::is(Mutant::PlansRunOnce);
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

/// When the next plan is due.
pub(crate) fn next_due(state: &State) -> Option<Timestamp> {
    due(PLANS, state).into_iter().chain(due(AFTER_GUARDS, state)).min()
}

fn run(plans: &[Plan], draft: &mut Draft<'_>) {
    plans.iter().for_each(|plan| (plan.run)(draft));
}

fn due(plans: &[Plan], state: &State) -> Option<Timestamp> {
    plans.iter().filter_map(|plan| (plan.due)(state)).min()
}
