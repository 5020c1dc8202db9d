//! Finds the first record of a partition that is not forwarded.

use common::units::Offset;
use partition::Partition;
use storage::{
    batch::{BatchHeader, HEADER_LEN},
    log::{Log, ReadUpTo},
};

/// How many batches without records for consumers are skipped.
const SKIPPED_MAX: usize = 1_000;

/// A batch with records that are not forwarded.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unforwarded {
    /// The first offset that is not forwarded.
    pub(super) offset: Offset,
    /// The highest timestamp of the batch.
    pub(super) timestamp: i64,
}

/// Returns the first batch behind `next` that a consumer with `read_committed` gets; `None` if there is none. A worker does not report that it
/// has passed markers and aborted records, because it never sees them.
pub(super) fn first(partition: &Partition, next: Offset) -> Option<Unforwarded> {
    let log = partition.log();
    let mut next = next.max(log.offsets().log_start);
    for _ in 0..SKIPPED_MAX {
        let header = match header_at(log, next) {
            Ok(header) => header?,
            // Records that cannot be read now must not count as forwarded. The error is reported where records are read.
            Err(Unreadable) if next < log.offsets().visible_stable => break,
            Err(Unreadable) => return None,
        };
        let offset = next.max(Offset(header.base_offset));
        if !header.is_control() && !is_aborted(log, &header) {
            return Some(Unforwarded {
                offset,
                timestamp: header.max_timestamp,
            });
        }
        next = Offset(header.last_offset() + 1);
    }
    // The worker has to read them.
    Some(Unforwarded {
        offset: next,
        timestamp: partition.log().latest_timestamp(),
    })
}

/// A batch cannot be read.
struct Unreadable;

fn header_at(log: &Log, from: Offset) -> Result<Option<BatchHeader>, Unreadable> {
    let found = log
        .read(from, HEADER_LEN, ReadUpTo::Stable, true)
        .map_err(|_| Unreadable)?;
    let Some(chunk) = found.chunks.first() else {
        return Ok(None);
    };
    let mut bytes = [0; HEADER_LEN];
    chunk.read_exact_at(&mut bytes, 0).map_err(|_| Unreadable)?;
    BatchHeader::parse(&bytes).map(Some).map_err(|_| Unreadable)
}

fn is_aborted(log: &Log, header: &BatchHeader) -> bool {
    let (first, end) = (Offset(header.base_offset), Offset(header.last_offset() + 1));
    header.is_transactional()
        && log.aborted_transactions(first, end).iter().any(|aborted| {
            aborted.producer_id == header.producer_id
                && aborted.first_offset <= first
                && first < aborted.marker
        })
}
