//! Runs histories over the log of the crate `storage`. `make simulate LOG=stored` runs more of them.

use super::*;

const SEEDS: u64 = 500;

#[test]
fn every_history_of_stored_logs_keeps_the_invariants() {
    for seed in 0..SEEDS {
        let outcome = run::<StoredLog>(&Plan::new(seed), None, false);
        let rerun = "cargo run -p replication --example simulate log=stored seeds=1 first=";
        assert_eq!(outcome.violation, None, "explained by: {rerun}{seed}");
    }
}

#[test]
fn the_same_seed_gives_the_same_trace_of_stored_logs() {
    for seed in 0..10 {
        let trace = || run::<StoredLog>(&Plan::new(seed), None, true).trace;
        assert_eq!(trace(), trace());
    }
}
