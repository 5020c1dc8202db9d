//! Partitions of this node.
//!
//! ```text
//! metadata image ──> registry (opens, closes, removes) ──> Partition ──┬─> Log          append, read, offsets
//!                                                                      └─> HeldRecords  held records not yet fired
//! ```
//! A [`Partition`] is shared by handlers, the fire loop and the registry. Its log has a mutex for its writer and views for
//! its readers; its held records have a mutex that is locked around an append, or for the
//! read of a few timer blocks. No lock is held across an await.

mod change;
mod confirmations;
mod copy_forward;
mod created_partitions;
mod deleted;
mod folder_owner;
mod leadership;
mod lease;
mod message_id_flush;
pub mod message_id_task;
mod message_ids;
mod missing_folder;
mod parallel;
#[expect(
    clippy::module_inception,
    reason = "a partition is what this module is about"
)]
mod partition;
pub mod prepare;
mod reconcile;
mod registry;
mod removal;
mod replica;
mod reserve;
#[cfg(test)]
mod tests;

pub use crate::offset_and_epoch::OffsetAndEpoch;
pub use leadership::AppendedUnit;
pub use lease::Lease;
pub use message_id_flush::Flushed;
pub use message_ids::{DedupState, NotAppended, Once};
pub use missing_folder::{how_to_give_up, waits_for_replica};
pub use partition::{Ended, Partition};
pub use registry::{BUSY_LOG_BYTES, Offline, Registry, RegistryOptions, Slot, UNSYNCED_BYTES};
pub use replica::Replica;
