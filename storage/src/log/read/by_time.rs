//! Looking up offsets by the timestamps of records, and by the times of appends.

use std::{io, ops::ControlFlow, sync::Arc};

use common::units::Offset;

use super::{frames::verify_offsets, header_at, limit, load};
use crate::{
    batch::{BatchHeader, BatchView},
    log::{
        append::times::{AppendMark, Marks},
        error::ReadError,
        log::Log,
        segment::open::Segment,
    },
};

impl Log {
    /// Returns the first visible batch that ends at `from` or later and has a timestamp of `timestamp` or more.
    pub fn first_batch_at_or_after_time(
        &self,
        timestamp: i64,
        from: Offset,
    ) -> Result<Option<BatchView>, ReadError> {
        let committed = self.committed();
        for segment in self.segments_from(from).iter() {
            let Some(limit) = limit(segment, &committed) else {
                break;
            };
            let start = {
                let index = segment.index.read();
                if index.max_timestamp < timestamp {
                    continue;
                }
                let by_time = index.position_for_time(timestamp);
                by_time.max(index.position_for_offset(from))
            };
            for frame in unhidden(segment, start, limit) {
                let (position, header) = frame?;
                verify_offsets(segment, position, &header)?;
                if header.last_offset() < from.0 {
                    continue;
                }
                // A damaged timestamp must not make the search pass its batch.
                let batch = load(segment, position, &header)?;
                if header.is_visible() && header.max_timestamp >= timestamp {
                    return Ok(Some(batch));
                }
            }
        }
        Ok(None)
    }

    /// Returns the offset of the first visible batch from `from` on, or `from` if that is within one. Returns `None` behind the last one.
    ///
    /// Offsets do not count records: held records take some, and a restore leaves over a billion unused.
    pub fn next_visible(&self, from: Offset) -> Result<Option<Offset>, ReadError> {
        let batch = self.first_batch_at_or_after_time(i64::MIN, from)?;
        Ok(batch.map(|batch| from.max(Offset(batch.header.base_offset))))
    }

    /// Returns the end of the last segment that may have a record older than `timestamp`. No visible record behind it is older.
    pub fn end_before_time(&self, timestamp: i64) -> Offset {
        let segments = self.segments_from(Offset(0));
        let mut newest_first = segments.iter().rev();
        newest_first
            .find_map(|segment| {
                let index = segment.index.read();
                (index.oldest < timestamp).then_some(index.next_offset)
            })
            .unwrap_or(Offset(0))
    }

    /// Returns the first visible batch with the largest timestamp of the log.
    pub fn max_timestamp(&self) -> Result<Option<BatchView>, ReadError> {
        let committed = self.committed();
        let log_start = self.offsets().log_start;
        let mut best: Option<(i64, Arc<Segment>, u64)> = None;
        for segment in self.segments_from(log_start).iter() {
            let Some(limit) = limit(segment, &committed) else {
                break;
            };
            let (max, position) = {
                let index = segment.index.read();
                (index.max_timestamp, u64::from(index.max_timestamp_position))
            };
            let better = |max: i64| max >= 0 && best.as_ref().is_none_or(|(b, _, _)| max > *b);
            if !better(max) {
                continue;
            }
            let mut found = if position < limit {
                Some((max, position))
            } else {
                // The batch with the largest timestamp of the segment is not committed yet.
                max_timestamp_below(segment, limit)?
            };
            if segment.first_offset < log_start
                && let Some((_, position)) = found
                && header_at(segment, position)?.last_offset() < log_start.0
            {
                found = max_timestamp_from(segment, log_start, limit)?;
            }
            if let Some((max, position)) = found.filter(|(max, _)| better(*max)) {
                best = Some((max, Arc::clone(segment), position));
            }
        }
        let Some((_, segment, position)) = best else {
            return Ok(None);
        };
        let header = header_at(&segment, position)?;
        verify_offsets(&segment, position, &header)?;
        load(&segment, position, &header).map(Some)
    }

    /// Returns a range of offsets that has everything that was appended from `from_ms` on and before `to_ms`. If no mark was lost, it begins
    /// at most a second of appends too early and ends at most a second too late; in old parts of the log, some seconds. If nothing was
    /// appended from `from_ms` on, the range is empty. An end of `None` stands for the end of the log.
    ///
    /// Blocks on the disk.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn appended_between(
        &self,
        from_ms: Option<i64>,
        to_ms: Option<i64>,
    ) -> io::Result<(Offset, Option<Offset>)> {
        {
            let writer = self.writer();
            if from_ms.is_some_and(|from| from > writer.append_times.latest_ms()) {
                return Ok((writer.state.log_end, None));
            }
        }
        let log_start = self.offsets().log_start;
        let Some(marks) = Marks::open(self.files())? else {
            return Ok(self.segments_made_between(from_ms, to_ms, None));
        };
        let at = |ms: Option<i64>| match ms {
            Some(ms) => marks.first(|mark| mark.ms >= ms),
            None => Ok(None),
        };
        let (first, behind) = (at(from_ms)?, at(to_ms)?);
        // Records before the first mark only have the creation times of their segments.
        let (mut start, mut end) = match marks.get(0)? {
            Some(older) => self.segments_made_between(from_ms, to_ms, Some(older)),
            None => (log_start, None),
        };
        if let Some(mark) = first.and_then(|at| at.checked_sub(1)) {
            start = start.max(marks.get(mark)?.map_or(log_start, |mark| mark.offset));
        }
        if end.is_none()
            && let Some(at) = behind
        {
            end = marks.get(at)?.map(|mark| mark.offset);
        }
        Ok((start, end))
    }

    /// Returns a range like [`Self::appended_between`], found by the creation times of the segments that begin at the mark `before` or earlier.
    fn segments_made_between(
        &self,
        from_ms: Option<i64>,
        to_ms: Option<i64>,
        before: Option<AppendMark>,
    ) -> (Offset, Option<Offset>) {
        let segments = Arc::clone(&self.segments.read());
        // A replica creates its segments when it copies them, which can be long after the leader's marks.
        let (last, latest_ms) = before.map_or((Offset(i64::MAX), i64::MAX), |m| (m.offset, m.ms));
        let known = segments
            .iter()
            .map(|s| (s.first_offset, s.created_ms.min(latest_ms)))
            .filter(|(first, _)| *first <= last);
        let log_start = self.offsets().log_start;
        // A segment is created when its first batch is appended, or earlier.
        let start = from_ms.and_then(|from| known.clone().take_while(|(_, ms)| *ms < from).last());
        let end = to_ms.and_then(|to| known.clone().find(|(_, ms)| *ms >= to));
        (
            start.map_or(log_start, |(first, _)| first.max(log_start)),
            end.map(|(first, _)| first),
        )
    }
}

/// Returns the largest timestamp of the visible batches before `limit`, and the position of the first batch that has it.
fn max_timestamp_below(segment: &Segment, limit: u64) -> Result<Option<(i64, u64)>, ReadError> {
    let (max, position) = segment.index.read().max_timestamp_before(limit);
    let mut max = max;
    for_each_visible(segment, position, limit, |_, header| {
        max = max.max(header.max_timestamp);
        ControlFlow::Continue(())
    })?;
    let mut found = None;
    let start = segment.index.read().position_for_time(max);
    for_each_visible(segment, start, limit, |position, header| {
        if header.max_timestamp < max {
            return ControlFlow::Continue(());
        }
        found = Some((max, position));
        ControlFlow::Break(())
    })?;
    Ok(found)
}

/// Returns the largest timestamp of the visible batches before `limit` that end at `from` or later, and the position of the first batch that
/// has it. It is needed if a deleted record has the largest timestamp of the segment. The index has only that one, so headers are read one by
/// one.
fn max_timestamp_from(
    segment: &Segment,
    from: Offset,
    limit: u64,
) -> Result<Option<(i64, u64)>, ReadError> {
    let start = segment.index.read().position_for_offset(from);
    let mut found: Option<(i64, u64)> = None;
    for_each_visible(segment, start, limit, |position, header| {
        let is_later = found.is_none_or(|(max, _)| header.max_timestamp > max);
        if header.last_offset() >= from.0 && is_later {
            found = Some((header.max_timestamp, position));
        }
        ControlFlow::Continue(())
    })?;
    Ok(found)
}

/// Calls `each` with the position and header of each visible batch from `from` up to `limit`.
pub(crate) fn for_each_visible(
    segment: &Segment,
    from: u64,
    limit: u64,
    mut each: impl FnMut(u64, &BatchHeader) -> ControlFlow<()>,
) -> Result<(), ReadError> {
    for frame in unhidden(segment, from, limit) {
        let (position, header) = frame?;
        if header.is_visible() && each(position, &header).is_break() {
            break;
        }
    }
    Ok(())
}

/// Returns the position and header of each batch and marker from `from` up to `limit`. An error ends them.
fn unhidden(
    segment: &Segment,
    from: u64,
    limit: u64,
) -> impl Iterator<Item = Result<(u64, BatchHeader), ReadError>> {
    let mut next = Some(from);
    std::iter::from_fn(move || {
        let position = segment.index.read().skip_hidden(next.take()?);
        (position < limit).then(|| {
            let header = header_at(segment, position)?;
            next = Some(position + header.total_len() as u64);
            Ok((position, header))
        })
    })
}

impl Log {
    /// Returns the [marks](LogFiles::marks) of the units from `from` up to `to`.
    pub(crate) fn append_times(&self, from: Offset, to: Offset) -> Vec<AppendMark> {
        if from >= to {
            return Vec::new();
        }
        // A replica that is in sync needs the file only once a second.
        let last = self.writer().append_times.last();
        if let Some(last) = last.filter(|last| last.offset <= from) {
            return vec![last];
        }
        self.files().marks(from, to)
    }
}
