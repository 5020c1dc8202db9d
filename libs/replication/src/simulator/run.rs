//! Runs one history.

use super::plan::Plan;
use super::simulated_log::SimulatedLog;
use super::world::{Outcome, World};
use crate::mutant::{Mutant, switch_to};

/// Runs the history of a plan, perhaps with a bug.
pub fn run<L: SimulatedLog>(plan: &Plan, mutant: Option<Mutant>, with_trace: bool) -> Outcome {
    switch_to(mutant);
    let outcome = World::<L>::run(plan, with_trace);
    switch_to(None);
    outcome
}
