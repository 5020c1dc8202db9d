//! Runs whole clusters from a seed: the state machines of this crate, logs that lose what was not synced, a network that drops, delays, doubles and reorders
//! messages, wrong clocks, and what clients and operators do. The same seed gives the same trace.
//!
//! [`plan`] draws a history, [`world`] runs it, [`checker`] compares it with the invariants after each step, and [`shorten`] leaves out the steps that a violation
//! does not need.
//!
//! The simulator proves only the rules of this crate and, with stored logs, the crate `storage`. Held records, message ids and the order of a node's
//! steps are stand-ins, which make the effects of those rules visible. `make torture` tests the node's own.

#![expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "random numbers of small ranges"
)]

mod actions;
mod checker;
mod clients;
mod controller;
mod derived;
mod env;
mod following;
mod held_records;
mod leading;
mod log;
mod memory_log;
mod message;
mod network;
mod node;
mod plan;
mod random;
mod run;
mod shorten;
mod simulated_log;
#[cfg(feature = "stored-log")]
mod stored_log;
#[cfg(feature = "stored-log")]
mod stored_process;
#[cfg(feature = "stored-log")]
mod stored_unit;
mod waits;
mod world;

pub use checker::Violation;
pub use env::Stats;
pub use log::{AppendError, Frame, Log, OutOfRange, ReadUpTo, Role, Unit};
pub use memory_log::MemoryLog;
pub use plan::{Action, Noise, Plan, Step};
pub use random::Random;
pub use run::run;
pub use shorten::shorten;
pub use simulated_log::SimulatedLog;
#[cfg(feature = "stored-log")]
pub use stored_log::StoredLog;
pub use world::Outcome;

#[cfg(test)]
mod tests;
