//! Distinguishes a torn tail from damage, and cuts it off.

use std::{
    io::{self, IoSlice},
    path::{Path, PathBuf},
    sync::atomic::Ordering::Relaxed,
};

use common::units::Offset;
use tracing::warn;

use super::RecoveryReport;
use crate::{
    batch::HEADER_LEN,
    disk::{Disk, OpenMode},
    log::{
        commit::failed_sync,
        log::{Log, LogOptions},
        segment::{
            files::SegmentFile,
            scan::{Scanner, has_lost_sector, valid_batch_after},
        },
    },
};

/// Of a larger torn tail, only an empty file is kept.
const CUT_KEPT_MAX: u64 = 16 << 20;

/// The suffix of the empty file that marks a cut as suspicious.
const SUSPICIOUS: &str = "suspicious";

/// What an invalid unit in the last segment is.
pub(super) enum Invalid {
    /// Nothing valid follows it.
    Last,
    /// A sector of zeros lies before valid bytes. A power loss leaves that, but so does a disk that loses a sector.
    BeforeLostSector,
    /// It is damaged, for this reason.
    Damage(String),
}

/// Decides about the invalid unit that stopped the scan.
pub(super) fn classify(file: &SegmentFile, scanner: &Scanner, why: &str) -> io::Result<Invalid> {
    let stopped = scanner.stopped();
    let next = scanner.next_offset();
    let (until, why) = if stopped.misplaced {
        (stopped.frame_at + HEADER_LEN as u64, why.to_owned())
    } else {
        let valid = valid_batch_after(&*file.file, stopped.search_from, file.len, next)?;
        let Some(valid) = valid else {
            return Ok(Invalid::Last);
        };
        (
            valid,
            format!("{why}, and a valid batch follows at {valid}"),
        )
    };
    let torn = has_lost_sector(&*file.file, stopped.frame_at, until, next)?;
    Ok(if torn {
        Invalid::BeforeLostSector
    } else {
        Invalid::Damage(why)
    })
}

/// Cuts a segment at the position `at`, and keeps the removed bytes in `meta/`.
pub(super) fn cut(
    options: &LogOptions,
    file: &SegmentFile,
    at: u64,
    next: Offset,
    why: &str,
    report: &mut RecoveryReport,
) -> io::Result<()> {
    let bytes = file.len - at;
    let kept_bytes = if bytes <= CUT_KEPT_MAX { bytes } else { 0 };
    let tail = file
        .file
        .read_vec(usize::try_from(kept_bytes).unwrap_or(0), at)?;
    let kept = kept_path(&options.dir, next);
    // If that fails, as on a full disk, the log opens all the same.
    if let Err(cause) = keep(&*options.disk, &kept, &tail) {
        warn!(file = %kept.display(), %cause, "the torn tail could not be kept");
    }
    file.file.set_len(at)?;
    failed_sync::sync(&*file.file, &*options.disk, &options.dir)?;
    report.cut_bytes += bytes;
    warn!(segment = %file.path.display(), position = at, cut_bytes = bytes, log_end = next.0, why,
          "torn tail cut");
    Ok(())
}

/// Notes, before a cut, that it may remove acked records.
pub(super) fn mark_suspicious(options: &LogOptions, next: Offset) {
    let mark = kept_path(&options.dir, next).with_extension(SUSPICIOUS);
    if let Err(cause) = keep(&*options.disk, &mark, &[]) {
        warn!(file = %mark.display(), %cause, "a cut that may have removed acked records could not be marked");
    }
}

impl Log {
    /// Returns the marks of the cuts that may have removed acked records. An operator confirms such a loss by removing its mark.
    pub fn suspicious_cuts(&self) -> Vec<PathBuf> {
        if !self.may_have_suspicious_cuts.load(Relaxed) {
            return Vec::new();
        }
        let meta = self.dir.join("meta");
        // The next call tries again.
        let Ok(names) = self.disk.list(&meta) else {
            return Vec::new();
        };
        let paths = names.into_iter().map(|(name, _)| meta.join(name));
        let marks: Vec<_> = paths
            .filter(|path| path.extension().is_some_and(|suffix| suffix == SUSPICIOUS))
            .collect();
        // Only a start cuts a log.
        self.may_have_suspicious_cuts
            .store(!marks.is_empty(), Relaxed);
        marks
    }

    /// Returns whether this start or an earlier one has cut a tail at the current log end. It may have had committed records.
    pub fn ends_at_cut(&self) -> bool {
        self.disk
            .exists(&kept_path(&self.dir, self.offsets().log_end))
    }
}

fn kept_path(log: &Path, end: Offset) -> PathBuf {
    log.join(format!("meta/cut-{:020}.bytes", end.0))
}

/// Writes the bytes for an operator. Only the file's name is made durable: it shows the cut to later starts.
fn keep(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let file = disk.open(path, OpenMode::Create)?;
    path.parent().map_or(Ok(()), |meta| disk.sync_dir(meta))?;
    file.set_len(0)?;
    file.write_all_at(&mut [IoSlice::new(bytes)], 0)
}
