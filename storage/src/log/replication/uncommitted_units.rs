//! Copies of the last small units of a leader, so that its replicas get them without a read of the file. A large unit is read from the page
//! cache: two system calls hardly add to the cost of its bytes.

use std::collections::VecDeque;

use bytes::Bytes;
use common::units::Offset;

use crate::log::unit::Unit;

/// The most bytes of all copies of a log.
const BYTES_MAX: usize = 32 << 10;
/// The capacity that a log without copies keeps.
const IDLE_CAPACITY: usize = 8;

/// A unit as it is stored.
#[derive(Debug)]
struct CopiedUnit {
    first: Offset,
    /// One past its last offset.
    next: Offset,
    bytes: Bytes,
}

/// The last units of a log that are not committed, without a gap between them.
#[derive(Debug, Default)]
pub(crate) struct UncommittedUnits {
    units: VecDeque<CopiedUnit>,
    bytes: usize,
}

impl UncommittedUnits {
    /// Copies a unit that was appended from `first` up to `next`. Drops older copies if they exceed the limit, or if they do not end at `first`.
    pub(crate) fn add(&mut self, unit: &Unit, first: Offset, next: Offset) {
        let len = unit.len_bytes();
        if self.units.back().is_some_and(|last| last.next != first) {
            self.clear();
        }
        while !self.units.is_empty() && self.bytes + len > BYTES_MAX {
            self.drop_oldest();
        }
        if len > BYTES_MAX {
            return;
        }
        let mut bytes = Vec::with_capacity(len);
        for frame in &unit.frames {
            bytes.extend_from_slice(&frame.header.encode());
            bytes.extend_from_slice(&frame.body);
        }
        self.bytes += len;
        let bytes = bytes.into();
        self.units.push_back(CopiedUnit { first, next, bytes });
    }

    /// Returns the units from `from` up to `log_end`; `None` if one of them has no copy.
    pub(crate) fn read(
        &self,
        from: Offset,
        log_end: Offset,
    ) -> Option<impl Iterator<Item = &Bytes>> {
        self.units.back().filter(|last| last.next == log_end)?;
        let at = self.units.binary_search_by_key(&from, |unit| unit.first);
        let units = self.units.range(at.ok()?..);
        Some(units.map(|unit| &unit.bytes))
    }

    /// Drops the copies of committed units: each replica in sync has them.
    pub(crate) fn drop_committed(&mut self, high_watermark: Offset) {
        while (self.units.front()).is_some_and(|unit| unit.next <= high_watermark) {
            self.drop_oldest();
        }
        if self.units.is_empty() {
            self.units.shrink_to(IDLE_CAPACITY);
        }
    }

    /// Drops all copies.
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    fn drop_oldest(&mut self) {
        self.bytes -= self.units.pop_front().map_or(0, |unit| unit.bytes.len());
    }
}
