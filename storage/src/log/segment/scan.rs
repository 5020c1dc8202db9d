//! Reads a segment unit by unit and verifies everything.

use std::{io, sync::Arc};

use bytes::{Bytes, BytesMut};
use common::units::Offset;

use crate::{
    batch::{BatchHeader, BatchView, HEADER_LEN},
    disk::DiskFile,
    frame::UnitHead,
};

/// Bytes read ahead.
const READ_BYTES: usize = 1 << 20;
/// If a skipped unit was at least so long, only the header of the next one is read first. A read of [`READ_BYTES`] would mostly read bytes that
/// are skipped, too.
const FAR_BYTES: usize = 16 << 10;

/// A complete, valid unit.
#[derive(Debug)]
pub struct ScanItem {
    /// Start of the unit in the file.
    pub position: u64,
    /// The frames of the unit. The first one has the offsets of all.
    pub frames: Vec<BatchView>,
}

/// Why a scan ended before the end of the file.
#[derive(Debug)]
pub enum ScanStop {
    /// There is no complete, valid unit at the scanner's position.
    Bad(String),
    /// The file system refused.
    Io(io::Error),
}

/// Reads the units of a segment in order.
#[derive(Debug)]
pub struct Scanner {
    /// `None` if the window has all bytes.
    file: Option<Arc<dyn DiskFile>>,
    end: u64,
    /// Start of the next unit.
    position: u64,
    expected: Offset,
    window: Bytes,
    window_at: u64,
    stopped: Stopped,
    /// The last skipped unit was large, so only the header of the next one is read first.
    skips_far: bool,
}

/// Details of the invalid unit that stopped a scan.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Stopped {
    /// Position of the frame that is incomplete or does not belong there.
    pub(crate) frame_at: u64,
    /// Position from which to search for valid batches of other units. It is behind the invalid unit if its HOLD could be read, because the frames
    /// behind a HOLD are valid batches, too.
    pub(crate) search_from: u64,
    /// The frame is complete, but does not belong there. An interrupted write cannot cause this.
    pub(crate) misplaced: bool,
}

impl Scanner {
    /// Makes a scanner from `position`, where the unit with the offset `expected` starts, to `end`.
    pub fn new(file: Arc<dyn DiskFile>, position: u64, end: u64, expected: Offset) -> Self {
        Self {
            file: Some(file),
            end,
            position,
            expected,
            window: Bytes::new(),
            window_at: 0,
            stopped: Stopped::default(),
            skips_far: false,
        }
    }

    /// Makes a scanner of bytes that begin with the unit at the offset `expected`.
    pub(crate) fn of_bytes(bytes: Bytes, expected: Offset) -> Self {
        Self {
            file: None,
            end: bytes.len() as u64,
            position: 0,
            expected,
            window: bytes,
            window_at: 0,
            stopped: Stopped::default(),
            skips_far: false,
        }
    }

    /// Returns the start of the next unit, or of the invalid one that stopped the scan.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Returns the offset behind the last unit that was read.
    pub fn next_offset(&self) -> Offset {
        self.expected
    }

    /// Returns details of the invalid unit that stopped the scan.
    pub(crate) fn stopped(&self) -> Stopped {
        self.stopped
    }

    /// Reads the next unit; `None` at the end.
    pub fn next_unit(&mut self) -> Option<Result<ScanItem, ScanStop>> {
        if self.position >= self.end {
            return None;
        }
        Some(self.read_unit())
    }

    /// Continues at the next batch with a valid checksum, after [`Self::next_unit`] has found an invalid unit. Nothing verifies the offset of that batch.
    pub fn skip_damage(&mut self) -> io::Result<()> {
        let has_other_offset = self
            .read_head()
            .is_ok_and(|head| head.base_offset != self.expected.0);
        let from = self.position + u64::from(!has_other_offset);
        let valid = match &self.file {
            Some(file) => valid_batch_after(&**file, from, self.end, Offset(0))?,
            None => None,
        };
        self.position = valid.unwrap_or(self.end);
        if let Ok(head) = self.read_head() {
            self.expected = Offset(head.base_offset);
        }
        Ok(())
    }

    /// Returns the header of the next unit's first frame, without verifying its checksum.
    pub(crate) fn peek(&mut self) -> Option<Result<BatchHeader, ScanStop>> {
        (self.position < self.end).then(|| self.read_head())
    }

    fn read_head(&mut self) -> Result<BatchHeader, ScanStop> {
        let at = self.position;
        let head = if self.skips_far && !self.is_in_window(at, HEADER_LEN) {
            let mut head = [0; HEADER_LEN];
            self.check_end(at, HEADER_LEN)?;
            self.read_exact_at(&mut head, at)?;
            BatchHeader::parse(&head)
        } else {
            BatchHeader::parse(&self.bytes(at, HEADER_LEN)?)
        };
        head.map_err(|e| ScanStop::Bad(e.to_string()))
    }

    /// Skips a unit that has one frame with this header.
    pub(crate) fn skip(&mut self, head: &BatchHeader) -> Result<(), ScanStop> {
        self.check_end(self.position, head.total_len())?;
        if head.base_offset != self.expected.0 || head.last_offset_delta < 0 {
            return Err(self.misplaced(format!(
                "offset {} where {} follows",
                head.base_offset, self.expected
            )));
        }
        self.skips_far = head.total_len() >= FAR_BYTES;
        self.position += head.total_len() as u64;
        self.expected = Offset(head.last_offset() + 1);
        Ok(())
    }

    fn read_unit(&mut self) -> Result<ScanItem, ScanStop> {
        self.stopped.search_from = self.position + 1;
        let first = self.read_batch(self.position)?;
        // The checksum does not cover the base offset. It is verified by the offset that has to follow.
        if first.header.base_offset != self.expected.0 {
            return Err(self.misplaced(format!(
                "offset {} where {} follows",
                first.header.base_offset, self.expected
            )));
        }
        let head = match UnitHead::parse(&first.header, &first.records()) {
            Ok(head) => head,
            Err(e) => return Err(self.misplaced(e.to_string())),
        };
        let (base, last) = (first.header.base_offset, first.header.last_offset());
        let mut at = self.position + first.bytes.len() as u64;
        let mut frames = vec![first];
        if let Some(head) = head {
            let unit_end = at + u64::from(head.following_bytes);
            self.stopped.search_from = unit_end;
            for _ in 0..head.following_frames {
                let frame = self.read_batch(at)?;
                if frame.header.base_offset != base || frame.header.last_offset() > last {
                    return Err(self.misplaced("a frame lies outside its unit".into()));
                }
                at += frame.bytes.len() as u64;
                frames.push(frame);
            }
            if at != unit_end {
                return Err(self.misplaced("a unit has another length than its HOLD says".into()));
            }
        }
        let item = ScanItem {
            position: self.position,
            frames,
        };
        self.position = at;
        self.expected = Offset(last + 1);
        Ok(item)
    }

    fn misplaced(&mut self, why: String) -> ScanStop {
        self.stopped.misplaced = true;
        ScanStop::Bad(why)
    }

    fn read_batch(&mut self, at: u64) -> Result<BatchView, ScanStop> {
        self.stopped.frame_at = at;
        let header = self.bytes(at, HEADER_LEN)?;
        let header = BatchHeader::parse(&header).map_err(|e| ScanStop::Bad(e.to_string()))?;
        let bytes = self.bytes(at, header.total_len())?;
        let batch = BatchView::parse(bytes).map_err(|e| ScanStop::Bad(e.to_string()))?;
        if header.last_offset_delta < 0 || header.base_offset < 0 {
            return Err(ScanStop::Bad("a batch has negative offsets".into()));
        }
        if !batch.verify_crc() {
            return Err(ScanStop::Bad("a batch's checksum does not fit".into()));
        }
        Ok(batch)
    }

    fn check_end(&self, at: u64, len: usize) -> Result<(), ScanStop> {
        if at + len as u64 > self.end {
            return Err(ScanStop::Bad("a batch is cut off".into()));
        }
        Ok(())
    }

    fn is_in_window(&self, at: u64, len: usize) -> bool {
        at >= self.window_at && at + len as u64 <= self.window_at + self.window.len() as u64
    }

    fn read_exact_at(&self, buf: &mut [u8], at: u64) -> Result<(), ScanStop> {
        let file = self.file.as_ref();
        let read = file.map_or_else(
            || Err(io::ErrorKind::UnexpectedEof.into()),
            |file| file.read_exact_at(buf, at),
        );
        read.map_err(ScanStop::Io)
    }

    fn bytes(&mut self, at: u64, len: usize) -> Result<Bytes, ScanStop> {
        self.check_end(at, len)?;
        if !self.is_in_window(at, len) {
            let ahead = usize::try_from(self.end - at).unwrap_or(usize::MAX);
            // Uses the memory of the previous window again, unless a unit still refers to it. Then it does not have to be cleared.
            let window = std::mem::take(&mut self.window);
            let mut buf = window.try_into_mut().unwrap_or_else(|_| BytesMut::new());
            buf.resize(len.max(READ_BYTES).min(ahead), 0);
            self.read_exact_at(&mut buf, at)?;
            self.window = buf.freeze();
            self.window_at = at;
        }
        let from = usize::try_from(at - self.window_at).unwrap_or(usize::MAX);
        Ok(self.window.slice(from..from + len))
    }
}

/// A device writes a sector completely or not at all.
const SECTOR_BYTES: usize = 512;
/// Length of the base offset and batch length, which together are never zero in a valid batch. If a lost sector has fewer bytes of them, they may
/// have been zeros, and the batch can still be valid.
const NEVER_ZERO_LEN: u64 = 12;

/// Whether a lost sector explains why there is no valid unit at `at`, although a valid batch starts at `until`. Sectors of a write reach the disk
/// in any order. One that did not is read as zeros, since a log only writes behind its end.
pub(crate) fn has_lost_sector(
    file: &dyn DiskFile,
    at: u64,
    until: u64,
    expected: Offset,
) -> io::Result<bool> {
    let mut from = at;
    while from < until {
        let sector = SECTOR_BYTES as u64;
        let end = (from / sector + 1) * sector;
        if end >= until + NEVER_ZERO_LEN {
            // The valid batch starts in this sector, so the sector was written.
            break;
        }
        let mut buf = [0; SECTOR_BYTES];
        let len = usize::try_from(end - from).unwrap_or(buf.len());
        let bytes = buf.get_mut(..len).unwrap_or_default();
        file.read_exact_at(bytes, from)?;
        let zero = bytes.iter().all(|b| *b == 0);
        // The first bytes of a valid unit can be zeros, too, if its base offset is small.
        let lost = from > at
            || end - from >= NEVER_ZERO_LEN
            || expected.0.to_be_bytes().iter().take(len).any(|b| *b != 0);
        if zero && lost {
            return Ok(true);
        }
        from = end;
    }
    Ok(false)
}

/// Whether all sectors of the frame at `at` were written, in a file of `len` bytes. If it is invalid, it was damaged afterwards.
pub(crate) fn is_written_whole(
    file: &dyn DiskFile,
    at: u64,
    len: u64,
    expected: Offset,
) -> io::Result<bool> {
    if at + HEADER_LEN as u64 > len {
        return Ok(false);
    }
    let header = BatchHeader::parse(&file.read_vec(HEADER_LEN, at)?);
    let end = header.map(|header| at + header.total_len() as u64);
    let Some(end) = end.ok().filter(|end| *end <= len) else {
        return Ok(false);
    };
    let last_sector = at.max(end - 1 - (end - 1) % SECTOR_BYTES as u64);
    let rest = file.read_vec(usize::try_from(end - last_sector).unwrap_or(0), last_sector)?;
    // Most batches end with a zero: their last record has no headers.
    let is_lost = rest.len() > 1 && rest.iter().all(|byte| *byte == 0);
    Ok(!is_lost && !has_lost_sector(file, at, last_sector, expected)?)
}

/// Returns the position of the first valid batch in `[from, end)` with an offset of `expected` or more. If there is one, the bytes before it are
/// damaged and not a torn tail.
pub(crate) fn valid_batch_after(
    file: &dyn DiskFile,
    from: u64,
    end: u64,
    expected: Offset,
) -> io::Result<Option<u64>> {
    let mut window_at = from;
    while window_at + HEADER_LEN as u64 <= end {
        let len = usize::try_from(end - window_at)
            .unwrap_or(usize::MAX)
            .min(READ_BYTES);
        let mut window = vec![0; len];
        file.read_exact_at(&mut window, window_at)?;
        let places = len - HEADER_LEN + 1;
        for i in 0..places {
            let Some(bytes) = window.get(i..i + HEADER_LEN) else {
                break;
            };
            let Ok(header) = BatchHeader::parse(bytes) else {
                continue;
            };
            let at = window_at + i as u64;
            let fits = at + header.total_len() as u64 <= end
                && header.base_offset >= expected.0
                && header.last_offset_delta >= 0;
            if fits {
                let mut whole = vec![0; header.total_len()];
                file.read_exact_at(&mut whole, at)?;
                if BatchView::parse(whole.into()).is_ok_and(|b| b.verify_crc()) {
                    return Ok(Some(at));
                }
            }
        }
        window_at += places as u64;
    }
    Ok(None)
}
