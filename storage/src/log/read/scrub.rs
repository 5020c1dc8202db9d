//! Searches a log for damage: reads all batches, and verifies their checksums and that their offsets follow one another.
//!
//! Damaged ranges are kept in memory. Reads of them fail, and reads around them work. Nothing is changed on the disk, so that an operator can
//! repair the log or restore a copy.

use std::{
    ops::ControlFlow,
    sync::{Arc, Weak},
};

use super::{corrupt, header_at, limit, load};
use crate::{
    batch::{BatchHeader, HEADER_LEN},
    log::{
        log::Log,
        segment::{
            SEGMENT_HEADER_LEN,
            open::{Damage, Segment},
        },
    },
    units::Offset,
};

/// Damage that a scrub found.
#[derive(Clone, Debug)]
pub struct FoundDamage {
    /// The segment's file.
    pub path: std::path::PathBuf,
    /// The damaged range.
    pub damage: Damage,
}

impl Log {
    /// Reads the committed part of the log and notes damaged ranges. Returns those that were not known before. Blocks on the disk.
    ///
    /// `pace` is called with the size of each batch before it is read, and can wait or stop the pass. If it stops the pass, the current segment
    /// keeps the ranges that were known of it.
    pub fn scrub(&self, pace: &mut dyn FnMut(usize) -> ControlFlow<()>) -> Vec<FoundDamage> {
        let committed = self.committed();
        // A pass can take hours. Segments that are deleted meanwhile must free their space.
        let segments: Vec<_> = self.segments.read().iter().map(Arc::downgrade).collect();
        let mut found = Vec::new();
        for segment in segments.iter().filter_map(Weak::upgrade) {
            let Some(limit) = limit(&segment, &committed) else {
                break;
            };
            let ControlFlow::Continue(damages) = scrub_segment(&segment, limit, pace) else {
                break;
            };
            let mut known = segment.damages.write();
            let new = damages.iter().filter(|damage| !known.contains(damage));
            found.extend(new.map(|damage| FoundDamage {
                path: segment.path.clone(),
                damage: damage.clone(),
            }));
            *known = damages;
        }
        found
    }

    /// Returns the number of known damaged ranges.
    pub fn damaged(&self) -> usize {
        let segments = self.segments.read();
        segments.iter().map(|s| s.damages.read().len()).sum()
    }
}

fn scrub_segment(
    segment: &Segment,
    limit: u64,
    pace: &mut dyn FnMut(usize) -> ControlFlow<()>,
) -> ControlFlow<(), Vec<Damage>> {
    let mut damages: Vec<Damage> = Vec::new();
    let mut position = SEGMENT_HEADER_LEN as u64;
    let mut next = segment.first_offset;
    // First offset of the current unit, whose frames share its offsets.
    let mut unit = next;
    while position < limit {
        let header = header_at(segment, position);
        pace(header.as_ref().map_or(HEADER_LEN, BatchHeader::total_len))?;
        let batch = header.and_then(|header| {
            load(segment, position, &header)?;
            // The checksum does not cover the base offset. The frames behind a HOLD have offsets of the HOLD.
            let base = Offset(header.base_offset);
            if base == next || (unit..next).contains(&base) {
                return Ok(header);
            }
            let why = format!("it starts at offset {base}, {next} follows");
            Err(corrupt(segment, position, why))
        });
        match batch {
            Ok(header) => {
                position += header.total_len() as u64;
                next = next.max(Offset(header.last_offset() + 1));
                let base = Offset(header.base_offset);
                if base >= unit {
                    unit = if header.is_hidden() { base } else { next };
                }
            }
            Err(error) => {
                let (end, first_after) = next_sound(segment, position, limit);
                let last = first_after.unwrap_or_else(|| segment.index.read().next_offset);
                damages.push(Damage {
                    start: position,
                    end,
                    first: next,
                    last: Offset(last.0 - 1),
                    why: error.to_string(),
                });
                position = end;
                next = next.max(last);
                unit = next;
            }
        }
    }
    ControlFlow::Continue(damages)
}

/// Returns the position and first offset of the next valid batch. Only positions from the index are tried; if none of them has one, returns
/// `limit`.
fn next_sound(segment: &Segment, damaged: u64, limit: u64) -> (u64, Option<Offset>) {
    let mut positions = segment.index.read().batches_after(damaged);
    // If the header of the damaged batch is valid, it has the position of the next batch.
    if let Ok(header) = header_at(segment, damaged) {
        positions.insert(0, damaged + header.total_len() as u64);
    }
    for position in positions.into_iter().filter(|at| *at < limit) {
        let Ok(header) = header_at(segment, position) else {
            continue;
        };
        if load(segment, position, &header).is_ok() {
            return (position, Some(Offset(header.base_offset)));
        }
    }
    (limit, None)
}
