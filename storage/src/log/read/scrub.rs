//! Searches a log for damage: reads all batches, and verifies their checksums, their offsets and their leader epochs.
//!
//! Only a scrub declares an open log damaged. A reader that fails makes its segment suspect, and that one can be searched at once.
//! Damaged ranges are kept in memory. Reads of them fail, and reads around them work. Nothing is changed on the disk.

use std::{
    io,
    ops::ControlFlow,
    sync::{Arc, Weak, atomic::Ordering::Relaxed},
};

use bytes::Bytes;
use common::units::Offset;

use super::{ReadResult, corrupt, frames::Sequence, header_at, limit, load, verify_base};
use crate::{
    batch::{BatchHeader, HEADER_LEN},
    disk::{OpenMode, is_of_place},
    log::{
        log::{Log, Status},
        segment::{
            SEGMENT_HEADER_LEN, SegmentHeader,
            open::{Damage, Segment},
            scan::Scanner,
        },
        state::leader_epochs::LeaderEpochs,
    },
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
        let mut is_complete = true;
        let found = self.scrub_where(&|segment| limit(segment, &committed), &mut |bytes| {
            let flow = pace(bytes);
            is_complete &= flow.is_continue();
            flow
        });
        self.is_scrubbed.fetch_or(is_complete, Relaxed);
        found
    }

    /// Returns whether a scrub has read all segments, and no read has failed that is still to be explained.
    pub fn is_scrubbed(&self) -> bool {
        self.is_scrubbed.load(Relaxed) && !self.is_suspect()
    }

    /// Returns whether a read has failed since the last [`Self::scrub_suspects`].
    pub fn is_suspect(&self) -> bool {
        let segments = self.segments.read();
        segments.iter().any(|s| s.is_suspect.load(Relaxed))
    }

    /// Works like [`Self::scrub`] for the segments in which a read has failed, but also reads what is not committed.
    pub fn scrub_suspects(
        &self,
        pace: &mut dyn FnMut(usize) -> ControlFlow<()>,
    ) -> Vec<FoundDamage> {
        let end = |s: &Segment| {
            s.is_suspect
                .swap(false, Relaxed)
                .then(|| s.index.read().size)
        };
        self.scrub_where(&end, pace)
    }

    /// Notes that bytes of the unit with this offset could not be read, or made no sense.
    pub fn suspect(&self, offset: Offset) {
        if let Some(segment) = self.segments_from(offset).first() {
            segment.suspect();
        }
    }

    /// Returns whether the units that [`Self::read_for_replica`] has returned for `from` are valid.
    pub fn are_valid(&self, from: Offset, units: Bytes) -> bool {
        let first = BatchHeader::parse(&units).map_or(from, |h| from.min(Offset(h.base_offset)));
        let epochs = self.epochs_to_verify();
        let mut scanner = Scanner::of_bytes(units, first);
        std::iter::from_fn(|| scanner.next_unit()).all(|unit| {
            unit.is_ok_and(|unit| {
                unit.frames
                    .iter()
                    .all(|f| epochs.contradict(&f.header).is_none())
            })
        })
    }

    /// Returns whether the whole batches of a read are valid, and have no later epoch than the log. Blocks on the disk.
    pub fn verify(&self, read: &ReadResult) -> bool {
        // A single node begins no leader epoch in its logs.
        let epoch = Some(self.offsets().epoch.0).filter(|epoch| *epoch >= 0);
        let has_known_epoch = |of_batch| epoch.is_none_or(|epoch| of_batch <= epoch);
        let is_valid = read.batches().is_ok_and(|mut batches| {
            batches.all(|batch| batch.is_ok_and(|batch| has_known_epoch(batch.header.leader_epoch)))
        });
        if !is_valid && let Some(segment) = &read.segment {
            segment.suspect();
        }
        is_valid
    }

    /// Returns the number of known damaged ranges.
    pub fn damaged(&self) -> usize {
        let segments = self.segments.read();
        segments.iter().map(|s| s.damages.read().len()).sum()
    }

    /// Returns the first known damage.
    pub fn first_damage(&self) -> Option<Damage> {
        let segments = self.segments.read();
        segments
            .iter()
            .find_map(|s| s.damages.read().first().cloned())
    }

    /// Returns the offset behind all known damage. Replicas can copy the log from there on.
    pub fn damage_end(&self) -> Offset {
        let segments = self.segments.read();
        let lasts = segments
            .iter()
            .filter_map(|s| s.damages.read().iter().map(|d| d.last).max());
        lasts.max().map_or(Offset(0), |last| last.plus(1))
    }

    /// Returns the leader epochs that the batches must have; none on a single node, which compares its log with no other.
    fn epochs_to_verify(&self) -> LeaderEpochs {
        let writer = self.writer();
        let epochs = writer.epoch.map(|_| writer.state.epochs.clone());
        epochs.unwrap_or_default()
    }

    /// Reads each segment for which `end` returns a position, up to there.
    fn scrub_where(
        &self,
        end: &dyn Fn(&Segment) -> Option<u64>,
        pace: &mut dyn FnMut(usize) -> ControlFlow<()>,
    ) -> Vec<FoundDamage> {
        // A pass can take hours. Segments that are deleted meanwhile must free their space.
        let segments: Vec<_> = self.segments.read().iter().map(Arc::downgrade).collect();
        let mut found = Vec::new();
        for segment in segments.iter().filter_map(Weak::upgrade) {
            let Some(end) = end(&segment) else { continue };
            let epochs = self.epochs_to_verify();
            let ControlFlow::Continue(damages) = scrub_segment(&segment, end, &epochs, pace) else {
                break;
            };
            let Some(mut damages) = damages else {
                segment.suspect();
                continue;
            };
            // Truncation, retention and compaction change files under this lock, and replace their segments.
            let _unchanged = self.checkpointing.lock();
            damages.splice(0..0, self.damage_of_file(&segment));
            let is_current = self
                .segments
                .read()
                .iter()
                .any(|s| Arc::ptr_eq(s, &segment));
            if !is_current || self.offsets().closed {
                continue;
            }
            self.poison_if_removed();
            if !damages.is_empty() {
                // The reads of the scrub itself have failed.
                segment.is_suspect.store(false, Relaxed);
            }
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

    /// Ends the acks if the file of the active segment was removed: no start would find their records. The caller holds `checkpointing`.
    pub(crate) fn poison_if_removed(&self) {
        let active = Arc::clone(&self.writer().active);
        if self.has_lost_name(&active) {
            let mut writer = self.writer();
            if writer.status == Status::Open {
                self.poison(
                    &mut writer,
                    format!("{} was removed", active.path.display()),
                );
            }
        }
    }

    fn has_lost_name(&self, segment: &Segment) -> bool {
        // A file also seems not to exist if its folder cannot be read for a moment.
        let is_not_found = |cause: io::Error| cause.kind() == io::ErrorKind::NotFound;
        !self.disk.exists(&segment.path)
            && self
                .disk
                .open(&segment.path, OpenMode::Read)
                .is_err_and(is_not_found)
    }

    /// Returns damage that only the next start would meet: the open file has lost its name, or its header.
    fn damage_of_file(&self, segment: &Segment) -> Option<Damage> {
        let mut header = [0; SEGMENT_HEADER_LEN];
        let why = match segment.file.read_exact_at(&mut header, 0) {
            _ if self.has_lost_name(segment) => "the file was removed".to_owned(),
            Err(cause) => is_of_place(&cause).then(|| cause.to_string())?,
            Ok(()) => SegmentHeader::parse(&header).err()?,
        };
        Some(Damage {
            start: 0,
            end: SEGMENT_HEADER_LEN as u64,
            first: segment.first_offset,
            last: segment.index.read().next_offset.plus(-1),
            why: format!("{}: {why}", segment.path.display()),
        })
    }
}

/// Returns the damaged ranges; `None` after an error that says nothing about the bytes, such as a lack of memory.
fn scrub_segment(
    segment: &Segment,
    limit: u64,
    epochs: &LeaderEpochs,
    pace: &mut dyn FnMut(usize) -> ControlFlow<()>,
) -> ControlFlow<(), Option<Vec<Damage>>> {
    let mut damages: Vec<Damage> = Vec::new();
    let mut position = SEGMENT_HEADER_LEN as u64;
    let mut sequence = Sequence::at(segment.first_offset);
    while position < limit {
        let header = header_at(segment, position);
        pace(header.as_ref().map_or(HEADER_LEN, BatchHeader::total_len))?;
        let batch = header.and_then(|header| {
            let batch = load(segment, position, &header)?;
            // The checksum covers neither the epoch nor the base offset.
            if let Some(why) = epochs.contradict(&header) {
                return Err(corrupt(segment, position, why));
            }
            let base = Offset(header.base_offset);
            // Behind damage, the beginning of a unit may be unknown.
            if damages.is_empty() || !(sequence.unit..sequence.next).contains(&base) {
                verify_base(segment, position, base, sequence.expected())?;
            }
            Ok(batch)
        });
        match batch {
            Ok(batch) => {
                sequence.pass(&batch.header, &batch.records());
                position += batch.header.total_len() as u64;
            }
            Err(error) if !error.is_damage() => return ControlFlow::Continue(None),
            Err(error) => {
                let first = sequence.expected();
                let mut behind = next_sound(segment, position, limit);
                let end = behind.0;
                // The other frames of the unit stay readable, but only the next unit shows which offsets the damaged one had.
                while behind.1.is_some_and(|base| base <= first) {
                    behind = next_sound(segment, behind.0, limit);
                }
                let next = behind.1.unwrap_or_else(|| segment.index.read().next_offset);
                damages.push(Damage {
                    start: position,
                    end,
                    first,
                    last: next.plus(-1),
                    why: error.to_string(),
                });
                position = end;
                sequence = Sequence::at(sequence.next.max(next));
                sequence.unit = first;
            }
        }
    }
    ControlFlow::Continue(Some(damages))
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
