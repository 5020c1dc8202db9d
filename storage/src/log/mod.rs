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
//! | folder | job |
//! |---|---|
//! | [`append`], [`read`] | write and read units |
//! | [`state`] | derives the ends, producers, transactions and leader epochs from the units |
//! | [`commit`] | syncs units, and decides which of them are committed |
//! | [`segment`] | the files of a segment, and their indexes |
//! | [`recovery`] | checkpoints; derives the same state at a start |
//! | [`retention`], [`compaction`] | remove records |
//! | [`replication`] | the log as one of several replicas |

mod append;
pub(crate) mod commit;
mod compaction;
mod config;
mod error;
#[expect(
    clippy::module_inception,
    reason = "the log is what this module is about"
)]
mod log;
mod offsets;
mod read;
mod recovery;
mod replication;
mod retention;
mod segment;
mod state;
#[cfg(test)]
mod tests;
mod unit;

pub use append::Noted;
pub use append::times::AppendMark;
#[cfg(any(test, feature = "crash-disk"))]
pub use commit::clock::ManualClock;
pub use commit::journaling::JournalOptions;
#[cfg(any(test, feature = "crash-disk"))]
pub use commit::manual_syncer::ManualSyncer;
pub use commit::syncer::{OnSync, Synced, Syncer, SyncerOptions};
pub use commit::tail_copies::{CopiedBytes, SegmentPlace, TailCopy};
pub use compaction::{BYTES_PER_KEY, Compacted, CompactionHooks, CompactionRules, Dirt};
pub use config::{FlushPolicy, LogConfig};
pub use error::{AppendError, OpenError, ReadError};
pub use log::{Log, LogOptions};
pub use offsets::Offsets;
pub use read::estimate::Estimate;
pub use read::scrub::FoundDamage;
pub use read::stored_hold::{HoldReadError, StoredHold, StoredRecord};
pub use read::walk::AppendTime;
pub use read::{Batches, Chunk, FileSlice, ReadResult, ReadUpTo, StoredFrame};
pub use recovery::RecoveryReport;
pub use recovery::segments_left::{SegmentsLeft, segments_left};
pub(crate) use recovery::unreplayed;
pub use replication::cut::{Cut, CutUnits, UnitId};
pub use replication::description::LogDescription;
pub use replication::role::Role;
pub use replication::truncate::TruncateError;
pub use retention::log_start::missing_front;
pub use retention::rules::{NeededRecords, RetentionRules};
pub use retention::{NeededSegments, Pinned, Retained};
pub use segment::open::Damage;
pub use segment::preallocation::is_zero_padding;
pub use segment::scan::{ScanItem, ScanStop, Scanner};
pub use segment::{SEGMENT_HEADER_LEN, SegmentHeader};
pub(crate) use segment::{file_name as segment_file_name, is_half_made};
pub use state::producers::ProducerInfo;
pub use state::transactions::{AbortedTransaction, FirstBatch, Guard};
pub use state::undoable::KeptForUndo;
pub use unit::{Appended, Frame, Origin, Unit};
