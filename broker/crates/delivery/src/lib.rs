//! Gives each record of a topic to one member of a share group (KIP-932), until it is accepted or given up. See `docs/delivery.md` and ADR 18.
//!
//! ```text
//! ShareFetch, ShareAcknowledge ──> Session ──> SharePartition, on the leader of the partition
//!                                               ├─ window/   decides who has which record
//!                                               ├─ reader    finds the records in the log
//!                                               └─ writer ──> StateStore ──> shard of the group in `__share_group_state`, on any node
//! ```
//! Locks are only in memory. An acknowledgement is answered when its effect is committed. The members of a group are in `coordinators`.

mod acknowledgement;
mod lag;
mod partitions;
mod reader;
mod sessions;
mod share_partition;
mod state;
mod window;
mod writer;

pub use lag::{PartitionLag, answer_visible_ends};
pub use partitions::SharePartitions;
pub use sessions::{Session, Sessions};
pub use share_partition::{Acquired, Fetched, PendingCommit};
pub use state::{StateChange, StateStore};
pub use window::Budget;
