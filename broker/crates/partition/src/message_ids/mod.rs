//! Message ids: a record with header `chronos-message-id` is appended once to its partition within `chronos.dedup.window.ms`.
//! See `docs/using/message-ids.md` and `docs/adr/0011-dedup-by-the-log.md`.
//!
//! ```text
//! produce ──> MessageIdIndex::stored (filter, then RocksDB) ──┐
//!                                                             ├─> Partition::append: under its lock, RecentIds::seen decides
//!             RecentIds (memory: taken since the last run) ───┘   appended ──> RecentIds::take_all
//! every 128 Ki ids, or 10 s:  RecentIds ──> one sorted run ──> RocksDB, with how far each log is covered
//!                                  └──> saved filter: its ids, before
//! start:  the log from there on ──> RecentIds     index lost: the whole log, as far back as `chronos.dedup.window.ms`
//! ```
//! Only the index has the ids of removed records, so a replica that has missed those copies it from its leader. An id is written to the index only after its record is synced in the log.

pub(crate) mod dedup;
mod filter;
pub(crate) mod flush;
mod index;
mod recovery;
mod saved_filter;
mod state;
mod taken;

pub(crate) use index::IncomingIds;
pub use index::{
    Crowded, IDS_IN_MEMORY_MAX, IdPage, Mark, MessageIdIndex, OPEN_IDS_MAX, PageRequest,
};
pub use recovery::{RecoveryError, Rules, open, prepare};
pub use state::{IdLookup, Ids, Leaving, RecentIds, Stored};
pub use taken::{Seen, Taken};
