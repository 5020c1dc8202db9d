//! `chronosdb wal verify`: checks the frames of partitions.

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};

use common::units::Offset;
use output::Format;
use serde::Serialize;
use storage::{
    disk::{Disk, RealDisk},
    frame::{CancelFrame, CommandsFrame, ForgetFrame, HoldFrame},
    log::{ScanItem, ScanStop, SegmentsLeft, missing_front, segments_left},
};

use super::{SegmentFile, VerifyArgs, segments};

const NO_SEGMENT: &str = "there is no segment";

#[derive(Default, Serialize)]
struct Verdict {
    partition: String,
    ok: bool,
    segments: usize,
    frames: u64,
    held_records: u64,
    bytes: u64,
    next_offset: i64,
    /// The first damaged place: file, position and reason.
    damage: Option<String>,
}

pub(super) fn run(args: &VerifyArgs, format: Format) -> anyhow::Result<ExitCode> {
    let verdicts: Vec<Verdict> = partitions(&args.folders)?
        .iter()
        .map(|folder| verify(folder))
        .collect();
    output::outlast_reader();
    output::rows(format, &verdicts)?;
    Ok(if verdicts.iter().all(|v| v.ok) {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Returns the folders that are partitions, and the partitions inside the others. A folder without partitions is an error: it would seem to have no
/// damage.
fn partitions(folders: &[PathBuf]) -> anyhow::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for folder in folders {
        if is_partition(folder) {
            found.push(folder.clone());
            continue;
        }
        let names = RealDisk
            .list(folder)
            .map_err(|e| anyhow::anyhow!("{}: {e}", folder.display()))?;
        let inside = names.into_iter().map(|(name, _)| folder.join(name));
        let before = found.len();
        found.extend(inside.filter(|path| is_partition(path)));
        anyhow::ensure!(
            found.len() > before,
            "{} has no partitions: name the folder DATA/NODE/partitions, or folders in it",
            folder.display()
        );
    }
    Ok(found)
}

/// Returns whether a folder is that of a partition, even if it has lost all segments.
fn is_partition(folder: &Path) -> bool {
    ["segments", "meta"]
        .iter()
        .any(|name| RealDisk.exists(&folder.join(name)))
}

fn verify(folder: &Path) -> Verdict {
    let name = folder.file_name().unwrap_or_default().to_string_lossy();
    let mut verdict = Verdict {
        partition: name.into_owned(),
        ..Verdict::default()
    };
    verdict.damage = check(folder, &mut verdict).err();
    verdict.ok = verdict.damage.is_none();
    verdict
}

fn check(folder: &Path, verdict: &mut Verdict) -> Result<(), String> {
    if !RealDisk.exists(&folder.join("segments")) {
        return Err(NO_SEGMENT.into());
    }
    let segments = segments(folder).map_err(|e| e.to_string())?;
    let mut next = None;
    for segment in &segments {
        let at = |position: u64| format!("{} at {position}", segment.path.display());
        if let Some(why) = &segment.header_damage {
            return Err(format!("{}: {why}", segment.path.display()));
        }
        check_start(folder, segment, next).map_err(|why| format!("{}: {why}", at(0)))?;
        let mut scanner = segment.scanner();
        while let Some(unit) = scanner.next_unit() {
            let unit = match unit {
                Ok(unit) => unit,
                Err(ScanStop::Bad(_)) if segment.ends_at(scanner.position()) => break,
                Err(ScanStop::Bad(why)) => {
                    return Err(format!("{}: {why}", at(scanner.position())));
                }
                Err(ScanStop::Io(error)) => {
                    return Err(format!("{}: {error}", at(scanner.position())));
                }
            };
            check_unit(verdict, &unit).map_err(|why| format!("{}: {why}", at(unit.position)))?;
        }
        verdict.segments += 1;
        next = Some(scanner.next_offset());
        verdict.next_offset = scanner.next_offset().0;
    }
    check_end(folder)
}

/// Fails unless a segment starts at the offset `next`, where the one before it has ended, or else where the log begins.
pub(super) fn check_start(
    folder: &Path,
    segment: &SegmentFile,
    next: Option<Offset>,
) -> Result<(), String> {
    let first = segment.first_offset;
    match next {
        Some(next) if next != first => Err(format!(
            "the segment starts at offset {first}, not at {next}; a segment before it may be missing"
        )),
        Some(_) => Ok(()),
        None => missing_front(&RealDisk, folder, first).map_or(Ok(()), Err),
    }
}

/// Fails if a partition has lost the end of its log.
pub(super) fn check_end(folder: &Path) -> Result<(), String> {
    match segments_left(&RealDisk, folder).map_err(|e| e.to_string())? {
        SegmentsLeft::All => Ok(()),
        SegmentsLeft::Part => Err("the segments end before the last checkpoint".into()),
        SegmentsLeft::Nothing => Err(NO_SEGMENT.into()),
    }
}

/// Counts the frames of a unit, and parses the hidden ones.
fn check_unit(verdict: &mut Verdict, unit: &ScanItem) -> Result<(), String> {
    for frame in &unit.frames {
        verdict.frames += 1;
        verdict.bytes += frame.bytes.len() as u64;
        if !frame.header.is_hidden() {
            continue;
        }
        if let Some(hold) = HoldFrame::parse(frame).map_err(|e| e.to_string())? {
            for record in hold.records() {
                record.map_err(|e| e.to_string())?;
                verdict.held_records += 1;
            }
        } else if CancelFrame::parse(frame)
            .map_err(|e| e.to_string())?
            .is_none()
        {
            ForgetFrame::parse(frame).map_err(|e| e.to_string())?;
            CommandsFrame::parse(frame).map_err(|e| e.to_string())?;
        }
    }
    Ok(())
}
