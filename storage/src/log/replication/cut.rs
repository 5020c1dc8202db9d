//! The acked units of a log at one moment. They stay readable while retention and compaction continue, because the cut keeps their files open.

use std::{io, sync::Arc};

use bytes::Bytes;
use common::units::{LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

use super::{
    append_copied::CopiedUnits,
    description::LogDescription,
    read::{find_unit, read_units},
};
use crate::{
    batch::BatchHeader,
    log::{
        append::times::AppendMark,
        error::ReadError,
        log::Log,
        read::{corrupt, header_at},
        segment::open::Segment,
    },
};

/// Distinguishes a unit from one that has replaced it. Backups store it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnitId {
    offset: Offset,
    epoch: LeaderEpoch,
    crc: u32,
}

impl UnitId {
    fn of(first: &BatchHeader) -> Self {
        Self {
            offset: Offset(first.base_offset),
            epoch: LeaderEpoch(first.leader_epoch),
            crc: first.crc,
        }
    }
}

/// A cut of a log.
#[derive(Debug)]
pub struct Cut {
    log: Arc<Log>,
    segments: Arc<Vec<Arc<Segment>>>,
    /// The description of the log, without what belongs to one read.
    pub description: LogDescription,
    /// The end of the acked units.
    pub end: Offset,
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// The size of the log.
    pub bytes: u64,
}

/// Verified units of one segment.
#[derive(Debug)]
pub struct CutUnits {
    /// The units, as they are stored.
    pub bytes: Bytes,
    /// One past their last offset.
    pub end: Offset,
    /// The last unit.
    pub last: UnitId,
    /// See [`LogDescription::append_times`].
    pub append_times: Vec<AppendMark>,
    /// See [`LogDescription::begins_segment`].
    pub begins_segment: bool,
}

impl Log {
    /// Cuts the log, which this node leads in `epoch`.
    pub fn cut(self: &Arc<Self>, epoch: LeaderEpoch) -> Cut {
        let segments_now = || Arc::clone(&self.segments.read());
        loop {
            let segments = segments_now();
            let description = LogDescription {
                replicated_to: Offset(0),
                begins_segment: None,
                ..self.describe_with_append_times(Offset(0), Vec::new())
            };
            let end = self.offsets().high_watermark;
            // The held records of a removed segment must have their copies before the end.
            if Arc::ptr_eq(&segments, &segments_now()) {
                return Cut {
                    log: Arc::clone(self),
                    segments,
                    description,
                    end,
                    epoch,
                    bytes: self.size_bytes(),
                };
            }
        }
    }
}

impl Cut {
    fn segment_of(&self, offset: Offset) -> Option<&Arc<Segment>> {
        let after = self.segments.partition_point(|s| s.first_offset <= offset);
        self.segments
            .get(after.checked_sub(1)?)
            .filter(|_| offset < self.end)
    }

    /// Returns the size of the compacted segments. A pass can lower it before it raises [`Log::compacted_to`].
    pub fn compacted_bytes(&self) -> u64 {
        let compacted = self
            .segments
            .iter()
            .take_while(|s| s.first_offset < self.description.compacted_to);
        compacted.map(|s| s.index.read().size).sum()
    }

    /// Returns whether the cut has this unit. Blocks on the disk.
    pub fn has(&self, unit: UnitId) -> Result<bool, ReadError> {
        let Some(segment) = self.segment_of(unit.offset) else {
            return Ok(false);
        };
        let size = segment.index.read().size;
        let Some(found) = find_unit(segment, unit.offset, size)? else {
            return Ok(false);
        };
        Ok(UnitId::of(&header_at(segment, found.position)?) == unit)
    }

    /// Returns at least the unit at `from`, which follows the unit `before`. It has the checks of [`Log::append_copied`]. Blocks on the disk.
    pub fn read(
        &self,
        from: Offset,
        before: Option<UnitId>,
        max_bytes: usize,
    ) -> Result<CutUnits, ReadError> {
        let no_unit = || io::Error::other(format!("no unit has offset {from}"));
        // After a power loss, other records would get the offsets of unsynced units.
        if self.log.acks_unsynced() && !self.log.sync() {
            return Err(io::Error::other("the log cannot be synced").into());
        }
        let segment = self.segment_of(from).ok_or_else(no_unit)?;
        let bytes = read_units(std::slice::from_ref(segment), from, max_bytes, true)?.to_bytes();
        let mut bytes = bytes.inspect_err(|_| segment.suspect())?;
        let damaged =
            |why: String| corrupt(segment, segment.index.read().start_for_offset(from).0, why);
        let lowest = before.map_or(LeaderEpoch(-1), |unit| unit.epoch);
        // Units behind the cut can have any later epoch.
        let read = CopiedUnits::read(bytes.clone(), from, lowest, LeaderEpoch(i32::MAX));
        let units = read.map_err(|error| damaged(error.to_string()))?.units;
        let units = units
            .iter()
            .filter_map(|unit| Some((unit.frames.first()?.header, unit)));
        let (mut len, mut last) = (0, None);
        for (header, unit) in units.take_while(|(header, _)| header.base_offset < self.end.0) {
            if unit
                .frames
                .iter()
                .any(|frame| frame.header.leader_epoch > self.epoch.0)
            {
                return Err(damaged(format!("a leader epoch is above {}", self.epoch)));
            }
            len += unit
                .frames
                .iter()
                .map(|frame| frame.bytes.len())
                .sum::<usize>();
            last = Some(header);
        }
        let last = last.ok_or_else(no_unit)?;
        let end = Offset(last.last_offset() + 1);
        bytes.truncate(len);
        Ok(CutUnits {
            bytes,
            end,
            last: UnitId::of(&last),
            append_times: self.log.append_times(from, end),
            begins_segment: segment.first_offset == from,
        })
    }
}
