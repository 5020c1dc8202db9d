//! Stores the progress of share groups in `__share_group_state`. One shard has all partitions of a group.

mod history;
mod missing;
mod page;
mod redriven;
mod shard;
mod snapshot;
mod store;
mod summary;

pub(crate) use history::LogHistory;
pub(crate) use page::{Pages, ParkedRecord, Reason};
pub use redriven::{LetterPosition, LetterSet};
pub use shard::StateChange;
pub(crate) use shard::{Operation, Response};
pub(crate) use snapshot::{Progress, Snapshot};
pub use store::StateStore;
pub(crate) use store::encode;
pub use summary::ParkedSummary;
pub(crate) use summary::{FULL_OF_KEY, Plan};
