//! When records were appended, to a second. Ranges by the time of the append need it, because batches have the timestamps of their producers.
//!
//! ```text
//! index/append-times      marks, 24 bytes each, in order
//! index/append-times.copy those of them that message ids need
//!
//!  0  offset    i64   records below it were appended at `time` or before, records from it on at `time` or later
//!  8  time      i64   milliseconds of wall time
//! 16  crc       u32   CRC32C of the topic's id and of bytes 0 to 15
//! 20  reserved  u32   0
//! ```
//! A mark is written with the first append of a second, and no append fails with it. It is stored twice, and synced with the log, only if the window of a message id
//! may begin at it, because the timestamp of the record says another time. If marks are lost or
//! damaged, a range begins earlier and ends later, never the other way. When there are many, every second one of the older half is left out,
//! so the times of old records are known to some seconds. Segments have their creation time, too. If the wall clock was set back, times stand
//! still until it has caught up. A replica stores the marks of its leader.

mod mark_file;

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use common::units::{Offset, TopicId};
use serde::{Deserialize, Serialize};

use self::mark_file::MarkFile;
use crate::{
    batch::BatchView,
    disk::{Disk, DiskFile, OpenMode},
};

/// The file with all marks.
const ALL: &str = "append-times";
/// The file with a second copy of the marks at which the window of a message id may begin.
const OF_IDS: &str = "append-times.copy";
const MARK: usize = 24;
const MARK_LEN: u64 = MARK as u64;
/// The shortest time between two marks.
const EVERY_MS: i64 = 1_000;
/// The largest number of marks: 1.5 MB.
pub(crate) const MARKS_MAX: u64 = 1 << 16;

/// The first append of a second.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppendMark {
    /// Its first offset.
    pub offset: Offset,
    /// Its wall time.
    pub ms: i64,
}

impl AppendMark {
    fn encode(self, topic: TopicId) -> [u8; MARK] {
        let mut bytes = [0; MARK];
        let (body, rest) = bytes.split_at_mut(16);
        let (offset, ms) = body.split_at_mut(8);
        offset.copy_from_slice(&self.offset.0.to_be_bytes());
        ms.copy_from_slice(&self.ms.to_be_bytes());
        let crc = checksum(topic, body);
        if let Some(to) = rest.first_chunk_mut() {
            *to = crc.to_be_bytes();
        }
        bytes
    }

    fn decode(bytes: &[u8; MARK], topic: TopicId) -> Option<Self> {
        let (body, rest) = bytes.split_at(16);
        let crc = u32::from_be_bytes(*rest.first_chunk()?);
        if crc != checksum(topic, body) {
            return None;
        }
        Some(Self {
            offset: Offset(i64::from_be_bytes(*body.first_chunk()?)),
            ms: i64::from_be_bytes(*body.last_chunk()?),
        })
    }
}

/// Returns the time by which the record at `offset` was appended, from some marks of its log. Without a mark for it, that is `now_ms`.
pub(crate) fn appended_by(marks: &[AppendMark], offset: Offset, now_ms: i64) -> i64 {
    mark_of(marks, offset).map_or(now_ms, |mark| now_ms.min(mark.ms + EVERY_MS))
}

/// Returns when the producer of a unit was active. Its mark may be lost, so a later timestamp counts, up to the next mark.
pub(crate) fn produced_by(marks: &[AppendMark], unit: &[BatchView], now_ms: i64) -> i64 {
    unit.first().map_or(now_ms, |first| {
        let appended_ms = appended_by(marks, Offset(first.header.base_offset), now_ms);
        let next =
            marks.get(marks.partition_point(|mark| mark.offset.0 <= first.header.base_offset));
        let latest_ms = next.map_or(now_ms, |next| next.ms.min(now_ms));
        first.header.max_timestamp.min(latest_ms).max(appended_ms)
    })
}

/// Returns the last of these marks at or before `offset`.
pub(crate) fn mark_of(marks: &[AppendMark], offset: Offset) -> Option<AppendMark> {
    let after = marks.partition_point(|mark| mark.offset <= offset);
    marks.get(after.checked_sub(1)?).copied()
}

fn checksum(topic: TopicId, body: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(topic.as_bytes()), body)
}

/// The context of a log's files: the disk, the partition's folder, and the topic.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogFiles<'a> {
    pub(crate) disk: &'a dyn Disk,
    pub(crate) dir: &'a Path,
    pub(crate) topic: TopicId,
}

/// Writes the marks.
#[derive(Debug)]
pub(crate) struct AppendTimes {
    all: MarkFile,
    of_ids: MarkFile,
    /// The time of the latest append, or a later time.
    latest_ms: i64,
    /// The time of the last mark that must survive a power loss.
    needed_ms: Option<i64>,
    /// The time of the last mark that was synced under the files' current names.
    synced_ms: Option<i64>,
}

/// Marks that are synced with the log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UnsyncedMarks {
    last_ms: i64,
    is_name_synced: bool,
}

impl UnsyncedMarks {
    /// Syncs the marks. If that fails, the records are still acked.
    pub(crate) fn sync(self, log: LogFiles<'_>) {
        let sync = |name| {
            log.disk
                .open(&log.path(name), OpenMode::ReadWrite)?
                .sync_data()
        };
        let mut synced = sync(ALL).and(sync(OF_IDS));
        if !self.is_name_synced {
            synced = synced.and(log.disk.sync_dir(&log.dir.join("index")));
        }
        if let Err(error) = synced {
            tracing::debug!(log = %log.dir.display(), %error, "the times of appends are not synced");
        }
    }
}

impl AppendTimes {
    /// Finds the last valid mark and cuts off the marks behind it, which are damaged or describe appends that were lost. The caller knows that
    /// nothing was appended after `latest_ms`.
    pub(crate) fn open(log: LogFiles<'_>, log_end: Offset, latest_ms: i64) -> Self {
        let mut times = Self {
            all: MarkFile::open(log, ALL, log_end),
            of_ids: MarkFile::open(log, OF_IDS, log_end),
            latest_ms,
            needed_ms: None,
            synced_ms: None,
        };
        // `latest_ms` may be the time of this start, and the clock may have been set back before it.
        let second = times.last().map_or(i64::MIN, |last| last.ms + EVERY_MS);
        times.latest_ms = latest_ms.max(second);
        times
    }

    /// Returns the last mark.
    pub(crate) fn last(&self) -> Option<AppendMark> {
        self.of_ids
            .last
            .into_iter()
            .chain(self.all.last)
            .max_by_key(|mark| mark.ms)
    }

    /// Returns the time of the latest append, or a later time.
    pub(crate) fn latest_ms(&self) -> i64 {
        self.latest_ms
    }

    /// Notes an append at this offset and time. Writes a mark if it is the first one of a second.
    pub(super) fn observe(
        &mut self,
        log: LogFiles<'_>,
        offset: Offset,
        now_ms: i64,
        log_start: Offset,
    ) {
        self.latest_ms = self.latest_ms.max(now_ms);
        if self
            .all
            .add(log, AppendMark { offset, ms: now_ms }, log_start)
        {
            self.synced_ms = None;
        }
    }

    /// Notes that a batch with message ids was appended in the second of `mark`. Unless its timestamp says when, only the mark knows when their window
    /// begins.
    pub(crate) fn observe_ids(
        &mut self,
        log: LogFiles<'_>,
        mark: Option<AppendMark>,
        timestamp_ms: i64,
        appended_ms: i64,
        log_start: Offset,
    ) {
        if timestamp_ms.abs_diff(appended_ms) > EVERY_MS.unsigned_abs()
            && let Some(mark) = mark
        {
            self.needed_ms = self.needed_ms.max(Some(mark.ms));
            if self.of_ids.add(log, mark, log_start) {
                self.synced_ms = None;
            }
        }
    }

    /// Returns the marks that the next sync of the log must include.
    pub(crate) fn unsynced(&self) -> Option<UnsyncedMarks> {
        let last_ms = self.needed_ms.filter(|_| self.needed_ms > self.synced_ms)?;
        Some(UnsyncedMarks {
            last_ms,
            is_name_synced: self.synced_ms.is_some(),
        })
    }

    /// Notes that the marks are synced.
    pub(crate) fn note_synced(&mut self, marks: UnsyncedMarks) {
        // The file can have been replaced during the sync.
        if marks.is_name_synced == self.synced_ms.is_some() {
            self.synced_ms = Some(marks.last_ms);
        }
    }

    /// Notes that units were copied at this time. The leader has appended them before.
    pub(crate) fn copied_at(&mut self, now_ms: i64) {
        self.latest_ms = self.latest_ms.max(now_ms);
    }
}

fn read(file: &dyn DiskFile, at: u64, topic: TopicId) -> io::Result<Option<AppendMark>> {
    let mut bytes = [0; MARK];
    file.read_exact_at(&mut bytes, at * MARK_LEN)?;
    Ok(AppendMark::decode(&bytes, topic))
}

/// Searches the marks of a log.
pub(crate) struct Marks {
    file: Arc<dyn DiskFile>,
    count: u64,
    topic: TopicId,
}

impl Marks {
    /// Opens the marks of a log; `None` if there are none. The writer can add marks or replace the file at the same time.
    pub(crate) fn open(log: LogFiles<'_>) -> io::Result<Option<Self>> {
        Self::open_file(log, ALL)
    }

    fn open_file(log: LogFiles<'_>, name: &str) -> io::Result<Option<Self>> {
        let path = log.path(name);
        if !log.disk.exists(&path) {
            return Ok(None);
        }
        let file = log.disk.open(&path, OpenMode::Read)?;
        let count = file.len()? / MARK_LEN;
        Ok((count > 0).then_some(Self {
            file,
            count,
            topic: log.topic,
        }))
    }

    /// Returns the number of the first mark for which `is_reached` is true, or the number of marks if there is none. It must be true for all later
    /// marks, too. Returns `None` if a mark is damaged.
    pub(crate) fn first(&self, is_reached: impl Fn(AppendMark) -> bool) -> io::Result<Option<u64>> {
        let (mut low, mut high) = (0, self.count);
        while low < high {
            let middle = low + (high - low) / 2;
            match read(&*self.file, middle, self.topic)? {
                None => return Ok(None),
                Some(mark) if is_reached(mark) => high = middle,
                Some(_) => low = middle + 1,
            }
        }
        Ok(Some(low))
    }

    /// Returns a mark; `None` if there is no such mark, or it is damaged.
    pub(crate) fn get(&self, at: u64) -> io::Result<Option<AppendMark>> {
        if at >= self.count {
            return Ok(None);
        }
        read(&*self.file, at, self.topic)
    }

    fn of_range(&self, from: Offset, to: Offset) -> io::Result<Vec<AppendMark>> {
        let first = self.first(|mark| mark.offset > from)?;
        let end = self.first(|mark| mark.offset >= to)?;
        let first = first.unwrap_or(0).saturating_sub(1);
        let count = end.unwrap_or(self.count).saturating_sub(first);
        let len = usize::try_from(count * MARK_LEN).map_err(io::Error::other)?;
        let bytes = self.file.read_vec(len, first * MARK_LEN)?;
        let marks = bytes.as_chunks::<MARK>().0.iter();
        let marks = marks.filter_map(|mark| AppendMark::decode(mark, self.topic));
        Ok(marks.filter(|mark| mark.offset < to).collect())
    }
}

impl LogFiles<'_> {
    /// Returns the marks of the units from `from` up to `to`, beginning with the last one at or before `from`. Leaves out those that cannot be read.
    pub(crate) fn marks(self, from: Offset, to: Offset) -> Vec<AppendMark> {
        let read = |name| Marks::open_file(self, name).ok()??.of_range(from, to).ok();
        let mut marks: Vec<_> = [ALL, OF_IDS]
            .into_iter()
            .filter_map(read)
            .flatten()
            .collect();
        marks.sort_by_key(|mark| (mark.offset, mark.ms));
        marks.dedup_by(|mark, before| mark.ms <= before.ms);
        let first = marks.partition_point(|mark| mark.offset <= from);
        marks.split_off(first.saturating_sub(1))
    }

    fn path(self, name: &str) -> PathBuf {
        self.dir.join("index").join(name)
    }
}
