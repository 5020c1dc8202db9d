//! Writes the records that a group has given up to its dead-letter topic, exactly once. See ADR 19.
//!
//! ```text
//! leader of the source:  letters reads the records ──> sender commits a plan ──┐   ┌──> sender finishes the records
//! leader of the target:                      target appends the batch, unless it has it
//! ```

mod copies;
mod letters;
mod sender;
mod target;
mod topic;

pub(crate) use copies::{Letter, LetterRequest, Wanted, copy_of};
pub(crate) use sender::Sender;
pub(crate) use topic::takes_dead_letters;
pub use topic::{DEAD_LETTER_OWNER, check_dead_letter_topic};
