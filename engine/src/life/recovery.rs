//! The recovery policy: decides whether a crashed service is restarted in place, relocated or disabled.
//!
//! Restarts in place are rate-limited with a sliding window. A restart is allowed if fewer than `max_restarts` restarts
//! happened within the last `restart_expire_time`. With `max_restarts="2"` and a window of 600 s, crashes at 10 s and
//! 20 s are restarted in place, and a third at 30 s exceeds the limit. A `max_restarts` of 0 means no limit, and a
//! `restart_expire_time` of 0 means that restarts never expire.

use crate::mutant::{self, Mutant};
use belay_config::model::{Policy, Recovery};
use belay_proto::Timestamp;

/// What the recovery policy says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecoveryAction {
    /// Restart it on the same host. This is the n-th restart in the window.
    Restart(u32),
    /// Start it on another host, because it has reached `max_restarts`.
    RelocateExceeded,
    /// Start it on another host, since the policy is `relocate`.
    Relocate,
    /// Disable it, because it has reached `max_restarts`.
    DisableExceeded,
    /// Disable it, since the policy is `disable`.
    Disable,
}

impl RecoveryAction {
    /// The history text for the decision. `host_name` is the host on which the service crashed.
    pub(crate) fn describe(self, policy: &Policy, host_name: &str) -> String {
        let (max, window) = (policy.max_restarts, policy.restart_expire_time);
        let restarts = if max == 1 { "restart is" } else { "restarts are" };
        match self {
            Self::Restart(_) if max == 0 => format!("restarting on {host_name}"),
            Self::Restart(count) if window.is_zero() => format!("restarting on {host_name} (restart {count} of {max})"),
            Self::Restart(count) => format!("restarting on {host_name} (restart {count} of {max} within {window})"),
            Self::RelocateExceeded => format!("{max} {restarts} used up; moving it to another member"),
            Self::Relocate => "moving it to another member".into(),
            Self::DisableExceeded => format!("{max} {restarts} used up; disabled"),
            Self::Disable => "disabled, as its recovery says".into(),
        }
    }
}

/// Applies the policy to a crash at `now`, and updates the sliding window `restarts`.
pub(crate) fn decide(policy: &Policy, restarts: &mut Vec<Timestamp>, now: Timestamp) -> RecoveryAction {
    let window = policy.restart_expire_time;
    if !window.is_zero() && !mutant::is(Mutant::WindowNeverExpires) {
        restarts.retain(|at| now.since(*at) < window);
    }
    // With `max_restarts` 0 there is no limit, so restarts are not recorded. The list would otherwise grow forever.
    let counted = policy.max_restarts > 0;
    let spare = usize::from(mutant::is(Mutant::MiscountRestarts));
    let exceeded = counted && restarts.len() >= policy.max_restarts as usize + spare;
    let decision = match policy.recovery {
        Recovery::Relocate => RecoveryAction::Relocate,
        Recovery::Disable => RecoveryAction::Disable,
        Recovery::Restart if exceeded => RecoveryAction::RelocateExceeded,
        Recovery::RestartDisable if exceeded => RecoveryAction::DisableExceeded,
        Recovery::Restart | Recovery::RestartDisable => {
            if counted {
                restarts.push(now);
            }
            RecoveryAction::Restart(u32::try_from(restarts.len()).unwrap_or(u32::MAX))
        }
    };
    if !matches!(decision, RecoveryAction::Restart(_)) {
        restarts.clear();
    }
    decision
}

#[cfg(test)]
mod tests {
    use super::*;
    use belay_proto::Span;
    use proptest::prelude::*;

    fn policy(recovery: Recovery, max_restarts: u32, window: u64) -> Policy {
        Policy { recovery, max_restarts, restart_expire_time: Span::seconds(window), ..Policy::default() }
    }

    fn at(seconds: u64) -> Timestamp {
        Timestamp(seconds * 1000)
    }

    #[test]
    fn the_third_death_within_the_window_relocates_when_two_restarts_are_allowed() {
        let (policy, mut restarts) = (policy(Recovery::Restart, 2, 600), Vec::new());
        assert_eq!(decide(&policy, &mut restarts, at(10)), RecoveryAction::Restart(1));
        assert_eq!(decide(&policy, &mut restarts, at(20)), RecoveryAction::Restart(2));
        assert_eq!(decide(&policy, &mut restarts, at(30)), RecoveryAction::RelocateExceeded);
        assert_eq!(decide(&policy, &mut restarts, at(40)), RecoveryAction::Restart(1), "the move clears the window");
    }

    #[test]
    fn a_restart_exactly_as_old_as_the_window_does_not_count() {
        let (policy, mut restarts) = (policy(Recovery::Restart, 1, 600), vec![at(0)]);
        assert_eq!(decide(&policy, &mut restarts.clone(), at(599)), RecoveryAction::RelocateExceeded);
        assert_eq!(decide(&policy, &mut restarts, at(600)), RecoveryAction::Restart(1));
    }

    #[test]
    fn without_an_expire_time_restarts_are_never_forgotten() {
        let (policy, mut restarts) = (policy(Recovery::RestartDisable, 1, 0), vec![at(0)]);
        assert_eq!(decide(&policy, &mut restarts, at(1_000_000_000)), RecoveryAction::DisableExceeded);
    }

    #[test]
    fn without_max_restarts_it_is_restarted_for_ever_and_nothing_is_kept() {
        let (policy, mut restarts) = (policy(Recovery::Restart, 0, 600), Vec::new());
        for n in 0..1000 {
            assert!(matches!(decide(&policy, &mut restarts, at(n)), RecoveryAction::Restart(_)));
        }
        assert!(restarts.is_empty());
    }

    proptest! {
        #[test]
        fn no_window_ever_holds_more_restarts_than_allowed(
            max in 1u32..5,
            window in 1u64..100,
            gaps in proptest::collection::vec(0u64..50, 1..60),
        ) {
            let policy = policy(Recovery::Restart, max, window);
            let (mut restarts, mut now) = (Vec::new(), 0);
            let mut in_place: Vec<u64> = Vec::new();
            for gap in gaps {
                now += gap;
                match decide(&policy, &mut restarts, at(now)) {
                    RecoveryAction::Restart(_) => in_place.push(now),
                    _ => in_place.clear(),
                }
                let recent = in_place.iter().filter(|t| now - **t < window).count();
                prop_assert!(recent <= max as usize, "{recent} restarts within {window} s");
            }
        }
    }
}
