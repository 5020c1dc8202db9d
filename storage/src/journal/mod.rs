//! The journal of a node makes the tails of many logs durable with one sync. A tail is the unsynced end of a log.
//!
//! An append writes to the log's segment, and all reads use the segment. A group commit only has to ensure that the bytes survive a power loss.
//! With a few records in each of sixteen logs, that would take sixteen `fdatasync`s of growing files, each with a journal commit of the file
//! system. Instead, the bytes are written again, together, to a file that already has its size and blocks, and synced once. The segments are
//! synced before that file is used again, with seconds of records at once (`docs/adr/0008-node-journal.md`).
//!
//! The journal has two files: one is filled while the logs with tails in the other one are synced. A round has the tails of one group commit.
//! ```text
//! journal/a.journal, journal/b.journal
//!
//!  0  magic             8 bytes  "CRNJNL1\0"
//!  8  version           u32      3; version 1 has no entries of kind 3 and 4, version 2 none of kind 4
//! 12  closed            u32      1 after a clean stop: no round is needed
//! 16  salt              u64      the checksums of rounds start from it, so that produced bytes never look like a round
//! 24  first generation  u64      rounds of earlier generations are obsolete: the segments have their bytes
//! 32  crc               u32      CRC32C of bytes 0 to 31
//! 36  zeros up to 4096, then rounds, each at a multiple of 4096
//!
//!  0  magic             4 bytes  "JRND"
//!  4  crc               u32      CRC32C of the salt and of bytes 8 to length
//!  8  length            u32      from the magic on, without the zeros behind it
//! 12  generation        u64      of the file: higher each time that it is filled again
//! 20  number            u64      of the round in its generation, from 0
//! 28  entries:           u8 1    names a segment: u32 id, 16 bytes topic id, i32 partition, i64 first offset,
//!                                u16 length and UTF-8 of the partition's folder, relative to the node's folder
//!                        u8 2    bytes of the segment: u32 id, u64 position, u32 length, the bytes
//!                        u8 3    bytes of the segment, some of which repeat bytes before that position: u32 id, u64 position, u32 length,
//!                                u32 number of copies, then for each copy (u32 length of the new bytes before it, u32 length,
//!                                u32 distance back to the same bytes), then all new bytes
//!                        u8 4    the only entry of its round: u32 length, then all entries, compressed as one LZ4 block
//! ```
//! All integers are big-endian. Each round is synced before the next one is written. Before the first round of a generation, the file header that
//! makes earlier generations obsolete is synced. So an invalid round with a valid later one behind it is damage.
//!
//! **At a start**, before any log is opened, the bytes in the rounds are written to the segments, and these are synced. Then the rounds are
//! obsolete ([`Journal::open`]). To repeat this is harmless: while a process runs, committed bytes of a segment are never replaced by others.
//! Uncommitted ones can be, after a change of leader. The header of a truncated segment says so, and a start passes over it
//! (`log/truncate.rs`).

mod copied;
pub mod damaged;
mod error;
mod file;
mod format;
mod recovery;
mod rounds;

pub use error::JournalError;
pub use file::JournalFile;
pub use recovery::JournalRecovery;
pub use rounds::{Journal, Tail};
