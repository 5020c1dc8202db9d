//! Keeps each schedule key in one partition: a command that could miss its record is refused, or else reported (ADR 37).
//!
//! A partition asks an `admission` about each batch while it is locked. `rules` decides on the next step, which can be a refusal for a `fault`, a search at the
//! other [`leaders`], or one of the `notes` in the metadata. The faults of accepted records become [`Findings`] for the health check, and [`missed_cancels`] searches
//! for a sample of all cancels that find nothing.

mod admission;
mod fault;
mod findings;
pub mod leaders;
pub mod missed_cancels;
mod notes;
mod rules;

pub(crate) use self::{admission::Admission, rules::Sender};
pub use self::{
    findings::Findings,
    notes::{CopiedKeys, Notes},
    rules::refuses,
};
