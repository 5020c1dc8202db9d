//! Shortens a history that violates an invariant.

use super::plan::{Noise, Plan};
use super::run::run;
use super::simulated_log::SimulatedLog;
use crate::mutant::Mutant;

/// Leaves out steps, and the noise of the network, as long as the same invariant is violated.
pub fn shorten<L: SimulatedLog>(plan: &Plan, mutant: Option<Mutant>) -> Plan {
    let violated = |plan: &Plan| run::<L>(plan, mutant, false).violation.map(|v| v.invariant);
    let invariant = violated(plan);
    let mut shortest = plan.clone();
    let quiet = Plan {
        noise: Noise::default(),
        ..plan.clone()
    };
    if violated(&quiet) == invariant {
        shortest = quiet;
    }
    let mut width = shortest.steps.len() / 2;
    while width > 0 {
        let mut from = 0;
        while from < shortest.steps.len() {
            let mut shorter = shortest.clone();
            let to = (from + width).min(shorter.steps.len());
            shorter.steps.drain(from..to);
            if violated(&shorter) == invariant {
                shortest = shorter;
            } else {
                from += width;
            }
        }
        width /= 2;
    }
    shortest
}
