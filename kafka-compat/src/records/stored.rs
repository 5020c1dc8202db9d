//! Reads the records of stored batches.

use std::ops::Range;

use bytes::Bytes;
use storage::{
    batch::{BatchHeader, BatchView, build_batch},
    record::{Record, RecordIter, RecordRef},
    varint::read_varint,
};

use crate::{
    compress::{self, CompressError, PLAIN_BYTES_MAX},
    walk::{self, Stop},
};

/// The largest decompressed batch that is cut. The work must not hold up a thread.
const CUT_BYTES_MAX: usize = 4 << 20;

/// The error for a stored batch whose records cannot be decoded.
#[derive(Debug, thiserror::Error)]
#[error("the batch at offset {0} cannot be read")]
pub struct Unreadable(pub(crate) i64);

/// Returns the offset and timestamp of the first record of a stored batch that is at offset `from` or later and has a timestamp of
/// `timestamp` or later.
pub fn first_record_at_or_after(
    batch: &BatchView,
    timestamp: i64,
    from: i64,
) -> Result<Option<(i64, i64)>, Unreadable> {
    let header = &batch.header;
    let plain = plain(batch)?;
    let mut found = None;
    let walked = walk::outlines(&plain, header.records_count, |record| {
        let at = header.timestamp_of(record.timestamp_delta);
        let offset = header.base_offset + i64::from(record.offset_delta);
        if offset >= from && at >= timestamp {
            found = Some((offset, at));
        }
        found.is_none()
    });
    match walked {
        Err(Stop::Malformed) => Err(Unreadable(header.base_offset)),
        Ok(()) | Err(Stop::Done) => Ok(found),
    }
}

/// Returns the offset and timestamp of the record with the largest timestamp among those at offset `from` or later. If several have it,
/// the first one counts.
pub fn latest_record(batch: &BatchView, from: i64) -> Result<Option<(i64, i64)>, Unreadable> {
    let header = &batch.header;
    let plain = plain(batch)?;
    let mut latest: Option<(i64, i64)> = None;
    let walked = walk::outlines(&plain, header.records_count, |record| {
        let at = header.base_timestamp.saturating_add(record.timestamp_delta);
        let offset = header.base_offset + i64::from(record.offset_delta);
        if offset >= from && latest.is_none_or(|(_, known)| at > known) {
            latest = Some((offset, at));
        }
        true
    });
    match walked {
        Err(Stop::Malformed) => Err(Unreadable(header.base_offset)),
        Ok(()) | Err(Stop::Done) => Ok(latest),
    }
}

/// Returns the offsets of the records of a stored batch, as ascending ranges. Decodes the batch only if it has gaps.
pub fn offsets(batch: &BatchView) -> Result<Vec<Range<i64>>, Unreadable> {
    let header = &batch.header;
    let span = header.base_offset..header.last_offset() + 1;
    if i64::from(header.records_count) == span.end - span.start {
        return Ok(vec![span]);
    }
    let mut ranges: Vec<Range<i64>> = Vec::new();
    if header.records_count > 0 {
        let walked = walk::outlines(&plain(batch)?, header.records_count, |record| {
            let offset = span.start + i64::from(record.offset_delta);
            match ranges.last_mut() {
                Some(last) if last.end == offset => last.end += 1,
                _ => ranges.push(offset..offset + 1),
            }
            true
        });
        walked.map_err(|_| Unreadable(span.start))?;
    }
    Ok(ranges)
}

/// Returns a stored batch with only the records at these ascending offsets; `None` if that saves nothing.
pub fn cut<'a>(batch: &BatchView, offsets: impl Iterator<Item = &'a Range<i64>>) -> Option<Bytes> {
    let plain = plain_within(batch, CUT_BYTES_MAX).ok()??;
    let has_gaps = batch.header.records_count - 1 != batch.header.last_offset_delta;
    let (mut rest, mut kept, mut records_count) = (&*plain, Vec::with_capacity(plain.len()), 0);
    let mut records = (0..).map_while(|index| {
        let mut body = rest;
        let len = usize::try_from(read_varint(&mut body).ok()?).ok()?;
        let record = rest.split_off(..rest.len() - body.len() + len)?;
        let delta = if has_gaps {
            RecordRef::read(record).ok()?.offset_delta
        } else {
            index
        };
        Some((batch.header.base_offset + i64::from(delta), record))
    });
    for offset in offsets.cloned().flatten() {
        kept.extend_from_slice(records.find(|(at, _)| *at == offset)?.1);
        records_count += 1;
    }
    let header = BatchHeader {
        records_count,
        ..batch.header.with_compression(0)
    };
    (kept.len() < batch.records().len()).then(|| build_batch(header, &kept))
}

/// Decompresses the records of a stored batch.
pub fn plain(batch: &BatchView) -> Result<Bytes, Unreadable> {
    plain_within(batch, PLAIN_BYTES_MAX)?.ok_or(Unreadable(batch.header.base_offset))
}

/// Decompresses the records of a stored batch. Returns `None` if they have more than `bytes_max`, and a higher limit can help.
pub fn plain_within(batch: &BatchView, bytes_max: usize) -> Result<Option<Bytes>, Unreadable> {
    let header = &batch.header;
    let cap = bytes_max.min(PLAIN_BYTES_MAX);
    match compress::decompress(header.compression(), &batch.records(), cap) {
        Ok(plain) => Ok(Some(plain)),
        Err(CompressError::TooLarge(_)) if cap < PLAIN_BYTES_MAX => Ok(None),
        Err(_) => Err(Unreadable(header.base_offset)),
    }
}

/// Decodes all records of a stored batch.
pub fn decode(batch: &BatchView) -> Result<Vec<Record>, Unreadable> {
    let header = &batch.header;
    RecordIter::new(plain(batch)?, header.records_count)
        .collect::<Result<_, _>>()
        .map_err(|_| Unreadable(header.base_offset))
}
