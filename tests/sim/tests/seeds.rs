//! Runs some seeds for a short time.

use belay_sim::seed::{Options, run_seed};

/// Few, since the debug build is slow. The piece `simulator` runs more than a thousand in the optimised build.
#[test]
fn no_invariant_breaks_in_ten_short_seeds() {
    for seed in 0..10 {
        let report = run_seed(seed, &Options { steps: 1200, ..Options::default() });
        let broken_links = report.failure.map(|failure| format!("{}\n{failure}", report.trace));
        let again = format!("make sim SEED={seed} STEPS=1200 TRACE=1");
        assert!(broken_links.is_none(), "{}\nseed {seed}; to run it again: {again}", broken_links.unwrap_or_default());
    }
}

#[test]
#[ignore = "slow"]
fn no_invariant_breaks_while_vms_wait_in_queues() {
    for seed in 100..112 {
        let report = run_seed(seed, &Options { steps: 1200, long_queues: true, ..Options::default() });
        assert!(report.failure.is_none(), "{}\n{:?}\nseed {seed}, with --long-queues", report.trace, report.failure);
    }
}

#[test]
#[ignore = "slow"]
fn the_same_seed_gives_the_same_run_to_the_last_byte() {
    for seed in [3, 17, 29] {
        let options = Options { steps: 1500, keep_all: true, ..Options::default() };
        let [one, other] = [0, 1].map(|_| run_seed(seed, &options));
        assert!(one.trace.lines().count() > 100, "{}", one.trace);
        assert_eq!(one.trace, other.trace);
        assert_eq!((one.hash, one.steps, one.simulated_ms), (other.hash, other.steps, other.simulated_ms));
    }
    assert_ne!(run_seed(3, &Options::default()).hash, run_seed(4, &Options::default()).hash);
}
