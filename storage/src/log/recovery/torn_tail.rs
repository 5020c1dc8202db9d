//! Distinguishes a torn tail from damage, and cuts it off.

use std::{
    io::{self, IoSlice},
    path::Path,
};

use tracing::warn;

use super::RecoveryReport;
use crate::{
    batch::HEADER_LEN,
    disk::{Disk, OpenMode},
    log::{
        commit::failed_sync,
        log::LogOptions,
        segment::{
            files::SegmentFile,
            scan::{Scanner, has_lost_sector, valid_batch_after},
        },
    },
    units::Offset,
};

/// Larger torn tails are not kept.
const CUT_KEPT_MAX: u64 = 16 << 20;

/// Returns why the invalid unit that stopped the scan is damage; `None` if it is a torn tail.
pub(super) fn damage(
    file: &SegmentFile,
    scanner: &Scanner,
    why: &str,
) -> io::Result<Option<String>> {
    let stopped = scanner.stopped();
    let next = scanner.next_offset();
    let (until, why) = if stopped.misplaced {
        (stopped.frame_at + HEADER_LEN as u64, why.to_owned())
    } else {
        let valid = valid_batch_after(&*file.file, stopped.search_from, file.len, next)?;
        let Some(valid) = valid else {
            return Ok(None);
        };
        (
            valid,
            format!("{why}, and a valid batch follows at {valid}"),
        )
    };
    let torn = has_lost_sector(&*file.file, stopped.frame_at, until, next)?;
    Ok((!torn).then_some(why))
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
    if bytes <= CUT_KEPT_MAX {
        let mut tail = vec![0; usize::try_from(bytes).unwrap_or(0)];
        file.file.read_exact_at(&mut tail, at)?;
        let kept = options.dir.join(format!("meta/cut-{:020}.bytes", next.0));
        // The bytes are kept for an operator. If that fails, as on a full disk, the log opens all the same.
        if let Err(cause) = keep(&*options.disk, &kept, &tail) {
            warn!(file = %kept.display(), %cause, "the torn tail could not be kept");
        }
    }
    file.file.set_len(at)?;
    failed_sync::sync(&*file.file, &*options.disk, &options.dir)?;
    report.cut_bytes += bytes;
    warn!(segment = %file.path.display(), position = at, cut_bytes = bytes, log_end = next.0, why,
          "torn tail cut");
    Ok(())
}

fn keep(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let file = disk.open(path, OpenMode::Create)?;
    file.set_len(0)?;
    file.write_all_at(&mut [IoSlice::new(bytes)], 0)
}
