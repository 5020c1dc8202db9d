//! The life of a held record.
//!
//! ```text
//!  Produce ─> accept: the batch is split into a unit ─> HOLD (hidden) + DATA rest, one append, offsets reserved
//!                                                        │ committed
//!                                                        v
//!                                                   timers (derived, on disk, brought up to the log by `recovery`)
//!                                                        │ wall clock >= due
//!                                                        v
//!  consumers <──── committed <──── FIRE (an ordinary batch at the log end) <─ fire_loop: read HOLD, build, append
//! ```
//! - *Never early*: no FIRE is appended before its due time, so a cancel that was acked by then lies before it in the log (ADR 12).
//! - *Never lost*: the producer is acked when the HOLD is committed; timers come from committed HOLDs (but see `due_before_commit`),
//!   and are rebuilt from the log at start.
//! - *Exactly once*: pending = holds − fires − cancels, by log order. A fired record carries its schedule id in the same log,
//!   so there is no second place that could disagree. A crash between taking a timer and appending its FIRE leaves the HOLD
//!   unsettled; a crash after leaves it settled.
//!
//! A recurring schedule is a chain of held records: the unit that delivers one occurrence holds the next (`own_unit`, ADR 21).
//! The cancels and schedule keys of a transaction wait for its commit (`commands`, `settling`, ADR 42).

pub mod accept;
pub(crate) mod batch_changes;
pub mod change_request;
mod commands;
pub mod copy_forward;
mod copying;
mod due_times;
mod error;
mod find;
pub mod firing_order;
mod foreign_cancels;
pub mod frames;
mod hand;
pub mod hold_cache;
#[cfg(test)]
mod invariants;
pub mod key_index;
mod key_rollback;
mod key_sweep;
mod keys_in_use;
mod latest_due;
pub(crate) mod own_unit;
pub mod read;
mod records;
mod recovery;
mod recurring;
pub(crate) mod redirect_record;
pub(crate) mod redirects;
pub(crate) mod scan;
mod schedule_keys;
pub mod search;
pub mod settled;
pub(crate) mod settling;
mod size;
mod state;
mod timer_files;
mod transactional;
mod uncommitted;

#[cfg(test)]
mod tests;

pub use self::{
    copying::CopyingForward,
    error::{HeldError, RecoveryError},
    find::SettledRecords,
    keys_in_use::KeysInUse,
    records::HeldRecords,
    recovery::prepare,
    size::Backlog,
    state::HeldState,
};
pub(crate) use self::{key_rollback::roll_back_keys, schedule_keys::check_decided};
