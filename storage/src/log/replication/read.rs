//! Reads for replicas: whole units up to the log end, as they are stored.

use std::{io, mem, ops::Range, sync::Arc};

use common::units::Offset;
use tokio::sync::watch;

use crate::{
    batch::HEADER_LEN,
    frame::UnitHead,
    log::{
        error::ReadError,
        log::{Log, Writer},
        read::{Chunk, FileSlice, ReadResult, corrupt, header_at, load, verify_base},
        segment::open::Segment,
    },
};

/// A unit in a segment.
pub(super) struct StoredUnit {
    pub(super) first: Offset,
    /// One past its last offset.
    next: Offset,
    pub(super) position: u64,
    /// The end of all its frames.
    end: u64,
}

impl Log {
    /// Returns a receiver for the log start and the log end, which also has what is not committed yet. Replicas wait for them. Unlike [`Log::watch`], it
    /// does not wake them for syncs and commits.
    pub fn watch_extent(&self) -> watch::Receiver<Range<Offset>> {
        let receiver = self.extent.subscribe();
        // While nobody waits, appends do not update it.
        self.publish_extent(&self.writer());
        receiver
    }

    pub(in crate::log) fn publish_extent(&self, writer: &Writer) {
        let new = writer.log_start..writer.state.log_end;
        self.extent
            .send_if_modified(|old| mem::replace(old, new.clone()) != new);
    }

    /// Returns units from the one that has `from` on, also hidden and uncommitted ones. A unit is never split. If the first one has more than
    /// `max_bytes`, it is returned alone with `min_one`, and otherwise nothing is. A replica that starts anew reads from [`Log::first_kept`] on.
    ///
    /// The first unit can begin before `from` only if compaction has merged removed offsets there. [`Log::append_copied`] takes such a unit.
    pub fn read_for_replica(
        &self,
        from: Offset,
        max_bytes: usize,
        min_one: bool,
    ) -> Result<ReadResult, ReadError> {
        if let Some(read) = self.read_copies(from).filter(|r| r.bytes <= max_bytes) {
            return Ok(read);
        }
        let log_end = self.offsets().log_end;
        let segments = self.segments_from(from);
        let first_kept = self.first_kept();
        if from < first_kept || from > log_end {
            return Err(ReadError::OutOfRange {
                log_start: first_kept,
                log_end,
            });
        }
        read_units(&segments, from, max_bytes, min_one)
    }

    /// Returns all units from `from` on, if they are in memory. Like a read of the file, this stays in one segment.
    fn read_copies(&self, from: Offset) -> Option<ReadResult> {
        let writer = self.writer();
        if from < writer.active.first_offset {
            return None;
        }
        let end = writer.state.log_end;
        let units = writer.uncommitted.read(from, end)?;
        let chunks: Vec<_> = units.cloned().map(Chunk::Bytes).collect();
        Some(ReadResult {
            first_offset: Some(from),
            bytes: chunks.iter().map(Chunk::len).sum(),
            chunks,
            end,
            ..ReadResult::default()
        })
    }
}

/// Reads from the first of these segments that has a unit with `from` or behind it.
pub(super) fn read_units(
    segments: &[Arc<Segment>],
    from: Offset,
    max_bytes: usize,
    min_one: bool,
) -> Result<ReadResult, ReadError> {
    for (i, segment) in segments.iter().enumerate() {
        let (size, next_offset) = {
            let index = segment.index.read();
            (index.size, index.next_offset)
        };
        let Some(unit) = find_unit(segment, from, size)? else {
            if from < next_offset {
                return Err(corrupt(
                    segment,
                    size,
                    format!("no batch has offset {from}"),
                ));
            }
            continue;
        };
        let max_end = unit.position + max_bytes as u64;
        let (end, next) = if size <= max_end {
            (size, next_offset)
        } else if unit.end > max_end && !min_one {
            return Ok(ReadResult::default());
        } else {
            // The index has the start of a unit for each few KiB.
            let known = segment.index.read().last_start_up_to(max_end);
            known
                .filter(|(at, _)| *at > unit.end)
                .unwrap_or((unit.end, unit.next))
        };
        if let Some(damage) = segment.damage_after(unit.position).filter(|at| *at < end) {
            return Err(corrupt(segment, damage, "a scrub found damage".into()));
        }
        let bytes = usize::try_from(end - unit.position).map_err(io::Error::other)?;
        return Ok(ReadResult {
            chunks: vec![Chunk::File(FileSlice {
                file: Arc::clone(&segment.file),
                position: unit.position,
                len: bytes,
            })],
            first_offset: Some(unit.first),
            bytes,
            end: next,
            has_more: i + 1 < segments.len(),
            segment: Some(Arc::clone(segment)),
        });
    }
    Ok(ReadResult::default())
}

/// Finds the unit that has `from`, or the next one behind it.
pub(super) fn find_unit(
    segment: &Segment,
    from: Offset,
    size: u64,
) -> Result<Option<StoredUnit>, ReadError> {
    let (mut position, mut expected) = segment.index.read().start_for_offset(from);
    // The offset of a damaged unit that was passed. Some of its frames can follow the damage.
    let mut passed = None;
    while position < size {
        if let Some(damage) = segment.damage_at(position) {
            if from <= damage.last {
                return Err(corrupt(segment, damage.start, damage.why));
            }
            (position, expected, passed) = (damage.end, damage.last.plus(1), Some(damage.first));
            continue;
        }
        let unit = unit_at(segment, position)?;
        if passed == Some(unit.first) {
            position = unit.end;
            continue;
        }
        verify_base(segment, position, unit.first, expected)?;
        if unit.next > from {
            if unit.first < from {
                // Its last offset decides what a replica keeps.
                load(segment, position, &header_at(segment, position)?)?;
            }
            return Ok(Some(unit));
        }
        (position, expected) = (unit.end, unit.next);
    }
    Ok(None)
}

fn unit_at(segment: &Segment, position: u64) -> Result<StoredUnit, ReadError> {
    let header = header_at(segment, position)?;
    let mut end = position + header.total_len() as u64;
    if header.is_hidden() {
        let mut head = [0; UnitHead::LEN];
        let len = head.len().min(header.total_len() - HEADER_LEN);
        let (head, _) = head.split_at_mut(len);
        let body = position + HEADER_LEN as u64;
        segment.read_exact_at(head, body)?;
        let head = UnitHead::parse(&header, head)
            .map_err(|error| corrupt(segment, position, error.to_string()))?;
        end += head.map_or(0, |head| u64::from(head.following_bytes));
    }
    Ok(StoredUnit {
        first: Offset(header.base_offset),
        next: Offset(header.last_offset() + 1),
        position,
        end,
    })
}
