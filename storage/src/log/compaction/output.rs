//! Writes the compacted segment that replaces a group of segments, in a file beside them.

use std::{
    io::{self, IoSlice},
    sync::Arc,
};

use parking_lot::{Mutex, RwLock};

use super::{
    Closed, Compacted, CompactionHooks,
    clean::{Cleaner, empty_hold},
    scanner, unreadable,
};
use crate::{
    batch::{ATTR_HIDDEN, BatchHeader, BatchView},
    disk::{DiskFile, OpenMode},
    log::{
        ReadError, ScanItem,
        log::{Log, Status},
        segment::{
            SEGMENT_HEADER_LEN, SegmentHeader, file_name, index::SegmentIndex, open::Segment,
        },
    },
};

/// The end of the file name of a compacted segment that is not in place yet.
pub(super) const CLEANED: &str = ".cleaned";
/// Size of one write.
const WRITE_BYTES: usize = 1 << 20;

/// Reads the header of a segment file.
pub(super) fn header_of(file: &dyn DiskFile) -> io::Result<SegmentHeader> {
    let mut bytes = [0; SEGMENT_HEADER_LEN];
    file.read_exact_at(&mut bytes, 0)?;
    SegmentHeader::parse(&bytes).map_err(io::Error::other)
}

/// Removed offsets at the end of the output, for which no frame is written yet.
#[derive(Clone, Copy)]
struct Hole {
    first: i64,
    last: i64,
    leader_epoch: i32,
}

/// A compacted segment that is being written.
pub(super) struct Output<'a> {
    file: Arc<dyn DiskFile>,
    pub(super) index: SegmentIndex,
    buffer: Vec<u8>,
    written: u64,
    hole: Option<Hole>,
    interval: u32,
    hooks: &'a dyn CompactionHooks,
    pub(super) compacted: Compacted,
    given_up: bool,
}

impl Output<'_> {
    /// Writes a unit as it is.
    pub(super) fn put_all(&mut self, unit: &ScanItem) -> Result<(), ReadError> {
        self.put(&unit.frames)
    }

    /// Writes the frames of a unit.
    pub(super) fn put(&mut self, frames: &[BatchView]) -> Result<(), ReadError> {
        self.put_as(frames, false)
    }

    /// Writes the frames of a unit. `arms` says that a marker ended a transaction with held records.
    pub(super) fn put_as(&mut self, frames: &[BatchView], arms: bool) -> Result<(), ReadError> {
        self.fill_hole()?;
        for (i, frame) in frames.iter().enumerate() {
            self.index
                .push(&frame.header, self.interval, i == 0, arms, None);
            self.buffer.extend_from_slice(&frame.bytes);
        }
        if self.buffer.len() >= WRITE_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    /// Notes that nothing is left of a unit from the offset `from` on. `header` is that of its first frame.
    ///
    /// Removed offsets of several units get one frame if they have the same leader epoch. Replicas compare where epochs begin and end, so
    /// compaction must not change that.
    pub(super) fn hole(&mut self, from: i64, header: &BatchHeader) -> Result<(), ReadError> {
        let hole = Hole {
            first: from,
            last: header.last_offset(),
            leader_epoch: header.leader_epoch,
        };
        if hole.first > hole.last {
            return Ok(());
        }
        match &mut self.hole {
            Some(before) if before.leader_epoch == hole.leader_epoch => before.last = hole.last,
            _ => {
                self.fill_hole()?;
                self.hole = Some(hole);
            }
        }
        Ok(())
    }

    /// Writes one hidden frame for the removed offsets, since the offsets of a log have no gaps.
    fn fill_hole(&mut self) -> Result<(), ReadError> {
        let Some(hole) = self.hole.take() else {
            return Ok(());
        };
        let filler = removed_offsets(hole.first, hole.last, hole.leader_epoch)?;
        self.index
            .push(&filler.header, self.interval, true, false, None);
        self.buffer.extend_from_slice(&filler.bytes);
        Ok(())
    }

    /// Writes the buffer to the file, unless the disk would have less than its reserve left.
    fn flush(&mut self) -> io::Result<()> {
        let space = self.file.disk_space();
        if space.is_some_and(|space| !space.keeps(1, self.buffer.len() as u64)) {
            let why = "the disk has too little space left to write compacted segments: free space, or use a larger disk";
            return Err(io::Error::new(io::ErrorKind::StorageFull, why));
        }
        let at = SEGMENT_HEADER_LEN as u64 + self.written;
        self.file
            .write_all_at(&mut [IoSlice::new(&self.buffer)], at)?;
        self.written += self.buffer.len() as u64;
        self.given_up |= !self.hooks.pace(self.buffer.len());
        self.buffer.clear();
        Ok(())
    }
}

/// Returns a hidden frame for removed offsets.
pub(in crate::log) fn removed_offsets(
    first: i64,
    last: i64,
    leader_epoch: i32,
) -> io::Result<BatchView> {
    let header = BatchHeader {
        base_offset: first,
        leader_epoch,
        attributes: ATTR_HIDDEN,
        last_offset_delta: i32::try_from(last - first).map_err(io::Error::other)?,
        ..BatchHeader::plain(0, -1)
    };
    empty_hold(&header, &[])
}

impl Log {
    /// Writes the compacted segment of a group, which is durable when this returns. Returns `None` if that was given up.
    pub(super) fn write_cleaned(
        &self,
        group: &[Closed],
        cleaner: &mut Cleaner<'_>,
        compacted: &mut Compacted,
    ) -> Result<Option<Arc<Segment>>, ReadError> {
        let Some((first, _)) = group.first() else {
            return Ok(None);
        };
        let folder = self.dir.join("segments");
        let name = format!("{}{CLEANED}", file_name(first.first_offset));
        let path = folder.join(name);
        let file = self.disk.open(&path, OpenMode::Create)?;
        file.set_len(0)?;
        let header = SegmentHeader {
            first_offset: first.first_offset,
            created_ms: first.created_ms,
            topic_id: self.topic_id,
            partition: self.partition,
            rewritten: header_of(&*first.file)?.rewritten.saturating_add(1),
        };
        file.write_all_at(&mut [IoSlice::new(&header.encode())], 0)?;
        let mut out = Output {
            file: Arc::clone(&file),
            index: SegmentIndex::empty(first.first_offset),
            buffer: Vec::with_capacity(WRITE_BYTES),
            written: 0,
            hole: None,
            interval: cleaner.rules.index_interval_bytes,
            hooks: cleaner.hooks,
            compacted: *compacted,
            given_up: false,
        };
        for (segment, end) in group {
            // The topic may have been deleted in the meantime, and its folder removed.
            if self.writer().status != Status::Open {
                return Ok(None);
            }
            let mut scanner = scanner(segment);
            while let Some(head) = scanner.peek() {
                let head = head.map_err(|stop| unreadable(segment, &scanner, stop))?;
                if cleaner.removes_unread(&head) {
                    let skipped = scanner.skip(&head);
                    skipped.map_err(|stop| unreadable(segment, &scanner, stop))?;
                    out.compacted.bytes_before += head.total_len() as u64;
                    out.compacted.records_before += u64::try_from(head.records_count).unwrap_or(0);
                    out.hole(head.base_offset, &head)?;
                    continue;
                }
                let Some(unit) = scanner.next_unit() else {
                    break;
                };
                let unit = unit.map_err(|stop| unreadable(segment, &scanner, stop))?;
                out.compacted.bytes_before += unit
                    .frames
                    .iter()
                    .map(|f| f.bytes.len() as u64)
                    .sum::<u64>();
                cleaner.clean_unit(&unit, &mut out)?;
                if out.given_up {
                    return Ok(None);
                }
            }
            if scanner.next_offset() != *end {
                return Err(io::Error::other("a segment ends before the next one begins").into());
            }
        }
        out.fill_hole()?;
        out.flush()?;
        // Compaction leaves no record that is older than the oldest one of the group.
        let oldest = group.iter().map(|(segment, _)| segment.index.read().oldest);
        out.index.oldest = oldest.min().unwrap_or(i64::MIN);
        *compacted = out.compacted;
        compacted.bytes_after += out.written;
        file.sync_data()?;
        self.disk.sync_dir(&folder)?;
        Ok(Some(Arc::new(Segment {
            first_offset: first.first_offset,
            created_ms: first.created_ms,
            rewritten: header.rewritten,
            path: first.path.clone(),
            file,
            index: RwLock::new(out.index),
            damages: RwLock::default(),
            is_suspect: false.into(),
            fresh_tail: Mutex::default(),
        })))
    }
}
