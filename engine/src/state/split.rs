//! After a split brain in a two-node cluster, moves counters past all values that either side has used (invariant S9).
//!
//! With `two_node`, both sides of a network partition may continue alone. They count ownership epochs, inventory
//! requests and fencing attempts up from the same values. When they meet again one state wins, but the losing host may
//! still retry a report from its own history, or its driver may believe that it has already answered a request with
//! some number. If the winning state reused that number, the stale report would be accepted, or new work would be
//! skipped.
//!
//! So the `View` that records the divergence raises these counters to a value derived from its term, which is higher
//! than any term of either side. In term 8, for example, epochs continue from 8 × 2^20.

use super::State;
use belay_proto::{OwnershipEpoch, Term};

/// The range of epochs and inventory requests that is reserved for each term. It must exceed the number of decisions
/// about one service, and the number of requests, that one side makes per term.
const EPOCHS_PER_TERM: u64 = 1 << 20;
/// The range of attempts to fence one host that is reserved for each term. So many attempts would take hours.
const ATTEMPTS_PER_TERM: u64 = 1 << 12;

/// The first epoch or inventory request in the range of this term.
pub(super) fn first_of_term(term: Term) -> u64 {
    term.0.saturating_mul(EPOCHS_PER_TERM)
}

impl State {
    /// Raises the counters, because a member of the new view has a diverged history.
    pub(super) fn skip_diverged_counters(&mut self) {
        self.services.skip_numbers_to(OwnershipEpoch(first_of_term(self.term)), self.context.index);
        let attempts = u32::try_from(self.term.0.saturating_mul(ATTEMPTS_PER_TERM)).unwrap_or(u32::MAX / 2);
        self.fencing.skip_numbers_to(attempts, self.membership.iter().map(|(id, _)| id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::life::{AfterStop, Phase};
    use crate::state::two_hosts::{CONF, ONE, TWO, apply, meet};
    use belay_proto::entry::{EntryPayload, FenceOutcome, ServiceRequest, WorkOutcome};
    use belay_proto::{HostFacts, NodeId, ServiceName};
    use std::collections::BTreeMap;

    fn a() -> ServiceName {
        "vm:a".parse().unwrap()
    }

    fn lists(state: &mut State, node: NodeId, running: &[&str]) {
        let running = running.iter().map(|name| (*name).parse().unwrap()).collect();
        apply(
            state,
            node,
            EntryPayload::Inventory { kind: "vm".into(), boot: format!("boot{node}").parse().unwrap(), running },
        );
    }

    fn disable(state: &mut State, id: &str) {
        let request = ServiceRequest::Disable { service: a() };
        apply(
            state,
            ONE,
            EntryPayload::Request { id: id.parse().unwrap(), by: "root".into(), request: request.into() },
        );
    }

    /// Two hosts in one view. The second runs the VM.
    fn cluster() -> State {
        let mut state = State::new();
        meet(&mut state, 1, &[(ONE, 1), (TWO, 1)], None);
        apply(&mut state, ONE, EntryPayload::Config { text: CONF.into() });
        lists(&mut state, ONE, &[]);
        lists(&mut state, TWO, &["a"]);
        assert_eq!(state.service(&a()).unwrap().phase, Phase::Started { owner: TWO });
        state
    }

    #[test]
    fn a_host_that_takes_over_the_other_sides_state_is_asked_again_what_it_runs() {
        let (mut one, mut two) = (cluster(), cluster());
        let host = HostFacts::new(1000, 1);
        apply(&mut one, TWO, EntryPayload::Facts { kind: "vm".into(), host, domains: BTreeMap::new() });
        // Both had the same number of views, but the first has promised more terms and wins.
        meet(&mut one, 7, &[(ONE, 1)], None);
        meet(&mut two, 3, &[(TWO, 2)], None);
        meet(&mut two, 4, &[(TWO, 3)], None);
        meet(&mut one, 8, &[(ONE, 1), (TWO, 3)], Some(TWO));
        let asked = |state: &State| state.assignments(TWO, state.index()).inventory_wanted;
        assert!(asked(&one).is_some() && asked(&two).is_some());
        assert_ne!(asked(&one), asked(&two), "with the same number, the host would believe that it has answered");
        assert!(!one.assignments(TWO, one.index()).facts_known, "it may have reported new sizes only to itself");
    }

    #[test]
    fn an_outcome_of_the_losing_side_has_no_effect() {
        let (mut one, mut two) = (cluster(), cluster());
        meet(&mut two, 3, &[(TWO, 1)], None);
        disable(&mut two, "r1");
        let stopped = two.service(&a()).unwrap().clone();
        let then = AfterStop::Disable { even_if_failed: false };
        assert_eq!(stopped.phase, Phase::Stopping { owner: TWO, then });
        // The other side stopped and enabled the service again. This side does not know that.
        meet(&mut one, 7, &[(ONE, 1)], None);
        meet(&mut one, 8, &[(ONE, 1), (TWO, 1)], Some(TWO));
        lists(&mut one, TWO, &["a"]);
        disable(&mut one, "r2");
        apply(
            &mut one,
            TWO,
            EntryPayload::Outcome { service: a(), epoch: stopped.epoch, outcome: WorkOutcome::Stopped },
        );
        assert_eq!(one.service(&a()).unwrap().phase, Phase::Stopping { owner: TWO, then }, "it may still run");
    }

    #[test]
    fn a_start_gets_a_new_number_while_it_waits_for_the_other_host() {
        let mut state = State::new();
        meet(&mut state, 1, &[(ONE, 1), (TWO, 1)], None);
        apply(&mut state, ONE, EntryPayload::Config { text: CONF.into() });
        lists(&mut state, ONE, &[]);
        lists(&mut state, TWO, &[]);
        let before = state.service(&a()).unwrap().clone();
        assert_eq!(before.phase, Phase::Starting { owner: ONE });
        // The second host continues alone. The first installs its snapshot, and is alone again before a view has both.
        meet(&mut state, 2, &[(TWO, 1)], None);
        meet(&mut state, 3, &[(ONE, 1)], Some(ONE));
        let after = state.service(&a()).unwrap();
        assert_eq!((&after.phase, after.frozen), (&before.phase, false), "it is no new decision");
        assert!(after.epoch > before.epoch && after.suspects.contains(&TWO));
    }

    #[test]
    fn a_service_that_only_the_losing_side_had_begins_with_an_epoch_that_its_drivers_have_not_seen() {
        let (mut one, mut two) = (cluster(), cluster());
        let more = EntryPayload::Config {
            text: CONF
                .replace(r#"config_version="1""#, r#"config_version="2""#)
                .replace("<vm ", r#"<vm name="b"/><vm "#),
        };
        let b = "vm:b".parse().unwrap();
        meet(&mut two, 3, &[(TWO, 1)], None);
        apply(&mut two, TWO, more.clone());
        let used = two.service(&b).unwrap().epoch;
        meet(&mut one, 7, &[(ONE, 1)], None);
        meet(&mut one, 8, &[(ONE, 1), (TWO, 1)], Some(TWO));
        apply(&mut one, ONE, more);
        assert!(one.service(&b).unwrap().epoch > used);
    }

    #[test]
    fn a_fencing_report_of_the_losing_side_proves_nothing_later() {
        let mut one = cluster();
        meet(&mut one, 7, &[(ONE, 1)], None);
        meet(&mut one, 8, &[(ONE, 1), (TWO, 1)], Some(TWO));
        lists(&mut one, TWO, &["a"]);
        meet(&mut one, 9, &[(ONE, 1)], None);
        apply(&mut one, ONE, EntryPayload::Tick);
        let attempt = one.victims().find_map(|(_, victim)| Some(victim.attempt.as_ref()?.number)).unwrap();
        let confirmed = |attempt| {
            let outcome = FenceOutcome::Confirmed { method: "m".into(), switch_on: Vec::new() };
            EntryPayload::FenceOutcome { victim: TWO, attempt, outcome }
        };
        for late in 1..20 {
            apply(&mut one, ONE, confirmed(late));
        }
        assert!(one.victims().next().is_some(), "those attempts belong to the other side");
        apply(&mut one, ONE, confirmed(attempt));
        assert!(one.victims().next().is_none());
    }
}
