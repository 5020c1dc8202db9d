//! Stores the progress of share groups in `__share_group_state`. One shard has all partitions of a group.

mod history;
mod shard;
mod snapshot;
mod store;

pub(crate) use history::LogHistory;
pub(crate) use shard::Operation;
pub use shard::StateChange;
pub(crate) use snapshot::{Progress, Snapshot};
pub use store::StateStore;
pub(crate) use store::encode;
