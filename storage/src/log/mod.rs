//! The log of one partition.
//!
//! ```text
//! segments/<first offset>.log    64-byte header, then v2 batches, one after another          the truth
//! index/<first offset>.index     sparse: offset -> position, time -> position                derived
//! index/<first offset>.frames    runs of hidden frames, places of hidden and FIRE frames     derived
//! index/manifest.json            segments, offsets, sizes, high watermark                    derived
//! meta/checkpoint.json           where recovery starts to read
//! meta/compaction.json           how far the log is compacted
//! meta/log_start.json            the log start, after records were deleted
//! meta/producers.snapshot        producer state at the checkpoint                            derived
//! ```
//! A log has one writer at a time, which holds a mutex for one `pwritev`. Readers never wait for it. The log publishes its [`Offsets`] with a
//! `watch` channel. Consumers with `read_committed` stop at the first open transaction ([`ReadUpTo::Stable`]).
//!
//! `append.rs` writes units, `state.rs` derives the log's state from them, `progress.rs` decides which of them are committed, `commit.rs` and
//! `syncer.rs` sync them. `recovery.rs` derives the same state at a start.
//!
//! If other nodes have replicas of the log, `leadership.rs` fences appends and limits commits, `replica_read.rs` and `append_copied.rs` copy
//! units, `description.rs` has what the units do not say, and `truncate.rs` removes what a new leader lacks.

mod append;
mod append_copied;
mod append_times;
mod by_time;
mod checkpoint_file;
mod checkpointing;
mod clock;
mod commit;
mod compaction;
mod config;
mod description;
mod durability_notifier;
mod error;
mod estimate;
pub(crate) mod failed_sync;
mod journal_policy;
mod journal_writer;
mod journaling;
mod leader_epochs;
mod leadership;
#[expect(
    clippy::module_inception,
    reason = "the log is what this module is about"
)]
mod log;
mod log_start;
mod manifest;
#[cfg(any(test, feature = "crash-disk"))]
mod manual_syncer;
mod message_ids;
mod offsets;
mod open;
mod open_segment;
mod preallocation;
mod producer_state;
mod progress;
mod read;
mod recent_batches;
mod recovery;
mod remains;
mod replica_read;
mod retention;
mod retention_rules;
mod roll;
mod scan;
mod scrub;
mod segment;
mod segment_files;
mod segment_index;
mod sequence_gaps;
mod start_anew;
mod state;
mod stored_hold;
mod syncer;
mod tail_copies;
#[cfg(test)]
mod tests;
mod transactions;
mod truncate;
mod unit;
mod unit_ends;
mod walk;
mod withheld;

pub use append::Noted;
pub use append_times::AppendMark;
#[cfg(any(test, feature = "crash-disk"))]
pub use clock::ManualClock;
pub use compaction::{BYTES_PER_KEY, Compacted, CompactionHooks, CompactionRules, Dirt};
pub use config::{FlushPolicy, LogConfig};
pub use description::LogDescription;
pub use error::{AppendError, OpenError, ReadError};
pub use estimate::Estimate;
pub use journaling::JournalOptions;
pub use leadership::Role;
pub use log::{Log, LogOptions};
#[cfg(any(test, feature = "crash-disk"))]
pub use manual_syncer::ManualSyncer;
pub use offsets::Offsets;
pub use open_segment::Damage;
pub use preallocation::is_zero_padding;
pub use producer_state::ProducerInfo;
pub use read::{Chunk, FileSlice, ReadResult, ReadUpTo, StoredFrame};
pub use recovery::RecoveryReport;
pub use remains::{Remains, remains};
pub use retention::{Pinned, Retained};
pub use retention_rules::{NeededRecords, RetentionRules};
pub use scan::{ScanItem, ScanStop, Scanner};
pub use scrub::FoundDamage;
pub use segment::{SEGMENT_HEADER_LEN, SegmentHeader};
pub(crate) use segment::{file_name as segment_file_name, is_half_made};
pub use stored_hold::{HoldReadError, StoredHold};
pub use syncer::{OnSync, Synced, Syncer, SyncerOptions};
pub use tail_copies::{CopiedBytes, SegmentPlace, TailCopy};
pub use transactions::{AbortedTransaction, FirstBatch, Guard};
pub use truncate::TruncateError;
pub use unit::{Appended, Frame, Origin, Unit};
pub use walk::AppendTime;
pub use withheld::Shown;
