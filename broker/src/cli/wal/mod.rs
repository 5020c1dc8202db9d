//! `chronosdb wal`: reads the log files of partitions and changes nothing. It also works while the node runs; then the last append can be
//! incomplete.
//!
//! `dump` prints all frames, including hidden ones. `verify` checks all checksums and prints the first damaged place.

mod dump;
mod verify;

use std::{
    io,
    path::{Path, PathBuf},
    process::ExitCode,
};

use clap::{Args, Subcommand};
use common::units::Offset;
use output::Format;
use storage::{
    batch::BatchView,
    disk::{Disk, DiskFile, OpenMode, RealDisk},
    frame::{CommandsFrame, ForgetFrame},
    log::{SEGMENT_HEADER_LEN, Scanner, SegmentHeader, is_zero_padding},
};

/// A command about log files.
#[derive(Debug, Subcommand)]
pub enum WalCommand {
    /// Print each intact frame (stored batch) of a partition's log
    Dump(DumpArgs),
    /// Check each frame (stored batch) in the logs of one or more partitions
    Verify(VerifyArgs),
}

/// Arguments of `wal dump`.
#[derive(Debug, Args)]
pub struct DumpArgs {
    /// Folder of the partition: DATA/NODE/partitions/TOPIC-PARTITION
    folder: PathBuf,
    /// Also print the records of each frame, including held records
    #[arg(long)]
    records: bool,
    /// Start at this offset
    #[arg(long, default_value_t = 0)]
    from: i64,
    /// Largest number of frames to print
    #[arg(short = 'n', long)]
    limit: Option<usize>,
}

/// Arguments of `wal verify`.
#[derive(Debug, Args)]
pub struct VerifyArgs {
    /// Folders of partitions, or a folder that contains them: DATA/NODE/partitions
    #[arg(required = true)]
    folders: Vec<PathBuf>,
}

/// Runs a command. Exit code 1 means that a log is damaged.
pub fn run(command: &WalCommand, format: Format) -> anyhow::Result<ExitCode> {
    match command {
        WalCommand::Dump(args) => dump::run(args, format),
        WalCommand::Verify(args) => verify::run(args, format),
    }
}

/// A segment that is open for reading.
struct SegmentFile {
    path: PathBuf,
    first_offset: Offset,
    /// Why the header is invalid. The first offset is then that of the file name.
    header_damage: Option<String>,
    file: std::sync::Arc<dyn DiskFile>,
    len: u64,
    /// This is the last segment. The node appends to it, and preallocated zeros can follow the last frame.
    is_active: bool,
}

impl SegmentFile {
    fn scanner(&self) -> Scanner {
        Scanner::new(
            std::sync::Arc::clone(&self.file),
            SEGMENT_HEADER_LEN as u64,
            self.len,
            self.first_offset,
        )
    }

    /// Returns whether the frames end at `position`, where a scan found no unit: only preallocated zeros follow.
    fn ends_at(&self, position: u64) -> bool {
        let is_end = || is_zero_padding(&*self.file, position, self.len);
        self.is_active && is_end().unwrap_or(false)
    }
}

/// Opens the segments of a partition in order.
///
/// # Errors
/// The folder or a segment cannot be opened.
fn segments(folder: &Path) -> anyhow::Result<Vec<SegmentFile>> {
    let segments = folder.join("segments");
    let names = RealDisk
        .list(&segments)
        .map_err(|e| anyhow::anyhow!("{}: {e}", segments.display()))?;
    let mut segments: Vec<SegmentFile> = names
        .into_iter()
        .filter(|(name, is_dir)| !is_dir && Path::new(name).extension() == Some("log".as_ref()))
        .map(|(name, _)| {
            let path = segments.join(name);
            open(&path).map_err(|why| anyhow::anyhow!("{}: {why}", path.display()))
        })
        .collect::<anyhow::Result<_>>()?;
    if let Some(last) = segments.last_mut() {
        last.is_active = true;
    }
    Ok(segments)
}

fn open(path: &Path) -> Result<SegmentFile, String> {
    let text = |e: io::Error| e.to_string();
    let file = RealDisk.open(path, OpenMode::Read).map_err(text)?;
    let len = file.len().map_err(text)?;
    let mut bytes = [0; SEGMENT_HEADER_LEN];
    let header = file
        .read_exact_at(&mut bytes, 0)
        .map_err(|e| format!("cannot read the segment's header: {e}"))
        .and_then(|()| SegmentHeader::parse(&bytes));
    let named = path
        .file_stem()
        .and_then(|name| name.to_str()?.parse().ok());
    Ok(SegmentFile {
        path: path.to_path_buf(),
        first_offset: header
            .as_ref()
            .map_or(Offset(named.unwrap_or(0)), |header| header.first_offset),
        header_damage: header.err(),
        file,
        len,
        is_active: false,
    })
}

/// Returns the name of a frame's type. `opens_unit`: the frame is a HOLD, which is always the first one of its unit.
fn kind(frame: &BatchView, opens_unit: bool) -> &'static str {
    let header = &frame.header;
    let forgets = || ForgetFrame::parse(frame).is_ok_and(|forget| forget.is_some());
    let has_commands = || CommandsFrame::parse(frame).is_ok_and(|commands| commands.is_some());
    match (header.is_hidden(), header.is_fire()) {
        (true, _) if opens_unit => "HOLD",
        (true, _) if forgets() => "FORGET",
        (true, _) if has_commands() => "COMMANDS",
        (true, _) => "CANCEL",
        (false, true) => "FIRE",
        (false, false) if header.is_control() => "CONTROL",
        (false, false) => "DATA",
    }
}
