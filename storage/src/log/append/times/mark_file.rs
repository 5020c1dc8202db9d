//! Writes one file of marks.

use std::io::{self, IoSlice};

use common::units::Offset;

use super::{AppendMark, EVERY_MS, LogFiles, MARK, MARK_LEN, MARKS_MAX, read};
use crate::disk::OpenMode;

/// The end of a file of marks.
#[derive(Debug, Default)]
pub(super) struct MarkFile {
    name: &'static str,
    count: u64,
    pub(super) last: Option<AppendMark>,
    /// The file could not be read. No marks are written until the log is opened again.
    is_broken: bool,
    /// The last mark could not be written.
    has_failed: bool,
}

impl MarkFile {
    /// Opens the file, and cuts off the marks behind the last valid one.
    pub(super) fn open(log: LogFiles<'_>, name: &'static str, log_end: Offset) -> Self {
        let found = Self::find(log, name, log_end).unwrap_or_else(|error| {
            tracing::warn!(log = %log.dir.display(), name, %error, "the times of appends cannot be read: ranges by time can be larger than necessary");
            Self { is_broken: true, ..Self::default() }
        });
        Self { name, ..found }
    }

    fn find(log: LogFiles<'_>, name: &str, log_end: Offset) -> io::Result<Self> {
        let path = log.path(name);
        if !log.disk.exists(&path) {
            return Ok(Self::default());
        }
        let file = log.disk.open(&path, OpenMode::ReadWrite)?;
        let len = file.len()?;
        let mut count = len / MARK_LEN;
        let mut last = None;
        while count > 0 {
            let mark = read(&*file, count - 1, log.topic)?;
            if let Some(mark) = mark.filter(|mark| mark.offset <= log_end) {
                last = Some(mark);
                break;
            }
            count -= 1;
        }
        if len != count * MARK_LEN {
            file.set_len(count * MARK_LEN)?;
            // Without a sync, a power loss could bring these marks back when the log has other records at their offsets.
            file.sync_data()?;
        }
        Ok(Self {
            count,
            last,
            ..Self::default()
        })
    }

    /// Writes a mark if it is the first one of a second. Returns whether the file may have been replaced.
    pub(super) fn add(
        &mut self,
        log: LogFiles<'_>,
        AppendMark { offset, ms }: AppendMark,
        log_start: Offset,
    ) -> bool {
        let is_due = self.last.is_none_or(|last| ms - last.ms >= EVERY_MS);
        if !is_due {
            return false;
        }
        // A mark of the leader can lie below one that this node has made when it led.
        let offset = self.last.map_or(offset, |last| last.offset.max(offset));
        let mark = AppendMark { offset, ms };
        // If the mark cannot be written, the next attempt comes a second later. Until then ranges are larger than necessary, never smaller.
        self.last = Some(mark);
        if self.is_broken {
            return false;
        }
        let written = log
            .disk
            .open(&log.path(self.name), OpenMode::Create)
            .and_then(|file| {
                let bytes = mark.encode(log.topic);
                file.write_all_at(&mut [IoSlice::new(&bytes)], self.count * MARK_LEN)
            });
        let is_full = self.count + 1 >= MARKS_MAX;
        let written = written.and_then(|()| {
            self.count += 1;
            if !is_full {
                return Ok(());
            }
            self.thin(log, log_start)
        });
        if let (Err(error), false) = (&written, self.has_failed) {
            tracing::info!(log = %log.dir.display(), %error, "the times of some appends are not kept");
        }
        self.has_failed = written.is_err();
        is_full
    }

    /// Removes the marks of deleted records, and every second mark of the older half of the rest.
    fn thin(&mut self, log: LogFiles<'_>, log_start: Offset) -> io::Result<()> {
        let path = log.path(self.name);
        let file = log.disk.open(&path, OpenMode::Read)?;
        let len = usize::try_from(self.count * MARK_LEN).map_err(io::Error::other)?;
        let bytes = file.read_vec(len, 0)?;
        let offset_of = |mark: &[u8]| mark.first_chunk().map(|bytes| i64::from_be_bytes(*bytes));
        let (marks, _) = bytes.as_chunks::<MARK>();
        let is_removed = |mark: &&[u8; MARK]| offset_of(*mark).is_some_and(|at| at <= log_start.0);
        // The last mark at or before the log start is kept, since it has the time of the first records.
        let dead = marks
            .iter()
            .take_while(is_removed)
            .count()
            .saturating_sub(1);
        let live = marks.get(dead..).unwrap_or_default();
        let (older, newer) = live.split_at(live.len() / 2);
        let kept = older.iter().step_by(2).chain(newer);
        let kept: Vec<u8> = kept.flat_map(|mark| mark.iter().copied()).collect();
        let beside = path.with_added_extension("new");
        let new = log.disk.open(&beside, OpenMode::Create)?;
        new.set_len(0)?;
        new.write_all_at(&mut [IoSlice::new(&kept)], 0)?;
        new.sync_data()?;
        log.disk.rename(&beside, &path)?;
        self.count = kept.len() as u64 / MARK_LEN;
        Ok(())
    }
}
