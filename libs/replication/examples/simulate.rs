//! Runs seeded histories of a cluster, and prints what happened. `make simulate SEEDS=N` starts it.
//!
//! - `log=stored`: the nodes have the log of the crate `storage`, on simulated disks. `log=memory` is faster, and the default.
//! - `seeds=N first=SEED`: run N histories. Those that violate an invariant are shortened and explained.
//! - `trace=LINES`: how much of their traces to print.
//! - `mutant=NAME`: run them with a known bug.
//! - `mutants=N`: print for each known bug how many of N histories it takes to find it.

use std::io::{self, Write};
use std::process::ExitCode;

use replication::mutant::Mutant;
use replication::simulator::{
    MemoryLog, Plan, SimulatedLog, Stats, StoredLog, Violation, run, shorten,
};

/// Returns what follows `name=` on the command line.
fn option(name: &str) -> Option<String> {
    std::env::args().find_map(|a| Some(a.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
}

fn number(name: &str, otherwise: u64) -> u64 {
    option(name)
        .and_then(|value| value.parse().ok())
        .unwrap_or(otherwise)
}

fn main() -> io::Result<ExitCode> {
    match option("log").as_deref() {
        None | Some("memory") => simulate::<MemoryLog>(),
        Some("stored") => simulate::<StoredLog>(),
        Some(other) => {
            let why = format!("log={other} is unknown: use memory or stored");
            Err(io::Error::other(why))
        }
    }
}

fn simulate<L: SimulatedLog>() -> io::Result<ExitCode> {
    let mut out = io::stdout().lock();
    if let Some(seeds) = option("mutants") {
        return find_mutants::<L>(&mut out, seeds.parse().unwrap_or(10_000));
    }
    let wanted = option("mutant");
    let mutant = Mutant::ALL
        .into_iter()
        .find(|m| Some(format!("{m:?}")) == wanted);
    let (first, seeds) = (number("first", 0), number("seeds", 10_000));
    let mut total = Stats::default();
    let mut violations = 0;
    for seed in first..first + seeds {
        let outcome = run::<L>(&Plan::new(seed), mutant, false);
        total.add(&outcome.stats);
        if let Some(violation) = outcome.violation {
            violations += 1;
            if violations <= 3 {
                explain::<L>(&mut out, seed, mutant, &violation)?;
            }
        }
    }
    for (name, count) in &total.0 {
        writeln!(out, "{count:>12}  {name}")?;
    }
    writeln!(out, "{seeds:>12}  histories\n{violations:>12}  violations")?;
    Ok(ExitCode::from(u8::from(violations > 0)))
}

/// Prints the steps that a violation needs, and the end of the trace.
fn explain<L: SimulatedLog>(
    out: &mut impl Write,
    seed: u64,
    mutant: Option<Mutant>,
    found: &Violation,
) -> io::Result<()> {
    writeln!(
        out,
        "seed {seed}: not true: {}\n  {}",
        found.invariant, found.detail
    )?;
    let mut plan = shorten::<L>(&Plan::new(seed), mutant);
    let outcome = run::<L>(&plan, mutant, true);
    let steps = std::mem::take(&mut plan.steps);
    writeln!(out, "shortened: {plan:?}")?;
    for step in steps {
        writeln!(out, "{:>6} ms  {:?}", step.at, step.action)?;
    }
    if let Some(found) = outcome.violation {
        writeln!(out, "it then ends with: {}", found.detail)?;
    }
    let lines = usize::try_from(number("trace", 25)).unwrap_or(usize::MAX);
    let skipped = outcome.trace.len().saturating_sub(lines);
    for line in outcome.trace.iter().skip(skipped) {
        writeln!(out, "    {line}")?;
    }
    Ok(())
}

/// Prints how many histories it takes to find each known bug.
fn find_mutants<L: SimulatedLog>(out: &mut impl Write, seeds: u64) -> io::Result<ExitCode> {
    let mut all_found = true;
    for mutant in Mutant::ALL {
        let violation = |seed| run::<L>(&Plan::new(seed), Some(mutant), false).violation;
        let found = (0..seeds).find_map(|seed| Some((seed + 1, violation(seed)?.invariant)));
        all_found &= found.is_some();
        let (needed, invariant) = found.unwrap_or((seeds, "not found"));
        writeln!(
            out,
            "{:<34} {needed:>6}  {invariant}",
            format!("{mutant:?}")
        )?;
    }
    Ok(ExitCode::from(u8::from(!all_found)))
}
