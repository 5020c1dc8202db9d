use super::*;
use crate::mutant::Mutant;

mod scenarios;
mod stored;

/// Returns the number of histories: `SIMULATOR_SEEDS`, or as many as take a few seconds.
fn seeds() -> u64 {
    let seeds = std::env::var("SIMULATOR_SEEDS").ok();
    seeds.map_or(2_000, |seeds| seeds.parse().expect("a number"))
}

#[test]
fn every_history_keeps_the_invariants() {
    for seed in 0..seeds() {
        let outcome = run::<MemoryLog>(&Plan::new(seed), None, false);
        let rerun = "cargo run -p replication --example simulate seeds=1 first=";
        assert_eq!(outcome.violation, None, "explained by: {rerun}{seed}");
    }
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    for seed in 0..20 {
        let trace = || run::<MemoryLog>(&Plan::new(seed), None, true).trace;
        let first = trace();
        assert!(first.len() > 20);
        assert_eq!(first, trace());
    }
}

#[test]
fn every_mutant_is_found() {
    for mutant in Mutant::ALL {
        let violates = |seed| {
            run::<MemoryLog>(&Plan::new(seed), Some(mutant), false)
                .violation
                .is_some()
        };
        assert!((0..10_000).any(violates), "{mutant:?}");
    }
}
