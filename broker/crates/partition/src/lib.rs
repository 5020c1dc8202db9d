//! Partitions of this node.
//!
//! ```text
//! metadata image ──> registry (opens, closes, removes) ──> Partition ──┬─> Log          append, read, offsets
//!                                                                      └─> HeldRecords  held records not yet fired
//! ```
//! A [`Partition`] is shared by handlers, the fire loop and the registry. Its log has a mutex for its writer and views for
//! its readers; its held records have a mutex that is locked around an append, or for the
//! read of a few timer blocks. Neither is held across an await.
//!
//! | module | job |
//! |---|---|
//! | [`registry`] | opens, closes and removes partitions |
//! | [`produce`] | appends the batch of a producer |
//! | [`held`], [`firing`] | know the held records of a partition; deliver them |
//! | [`history`] | reads what has happened to the records of a schedule key |
//! | [`undo`] | holds cancelled records again, and those of another topic |
//! | [`message_ids`] | finds duplicates, and keeps the index of message ids |
//! | [`background`] | compaction, the search for damage, changes of time zones, and the writes to that index |

pub mod background;
mod bookkeeping;
mod by_time;
mod change;
mod change_by_key;
mod confirmations;
mod copy_forward;
mod earlier_keys;
pub mod firing;
mod header_faults;
pub mod held;
mod held_log;
pub mod history;
mod huge_pages;
mod inbox_wait;
mod leadership;
mod lease;
pub mod message_ids;
mod offset_and_epoch;
mod partition;
mod produce;
mod protection;
pub mod registry;
mod replica;
pub mod request_ids;
mod reserve;
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod testing;
#[cfg(test)]
mod tests;
mod topic_config;
pub mod undo;
mod workers;

pub use self::by_time::{SearchError, TimedOffset};
pub use change_by_key::KeyChange;
pub use confirmations::Confirmation;
pub use held::batch_changes::COMMANDS_MAX;
pub use huge_pages::disable_huge_pages;
pub use inbox_wait::InboxWait;
pub use leadership::AppendedUnit;
pub use lease::Lease;
pub use message_ids::dedup::{DedupState, NotAppended, Once};
pub use message_ids::flush::Flushed;
pub use offset_and_epoch::OffsetAndEpoch;
pub use partition::{Ended, Partition};
pub use produce::{Admits, AppendedBatch, ProduceError, ProducedBatch};
pub use protection::{HeldBack, Protection, Protector};
pub use registry::missing_folder::{how_to_give_up, waits_for_replica};
pub use registry::{BUSY_LOG_BYTES, Offline, Registry, RegistryOptions, Slot, UNSYNCED_BYTES};
pub use replica::Replica;
pub use topic_config::TopicConfig;
pub use workers::{WorkPermit, wait_for_workers};
