//! Writes the bytes that only the journal has to the segments, at a start. A damaged segment is passed over, and only its log stays closed.

use std::{
    collections::{BTreeMap, HashMap},
    io::{self, IoSlice},
    path::{Component, Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use parking_lot::Mutex;
use tracing::error;

use super::{
    copied::{Copied, are_whole_batches},
    error::{JournalError, io_at},
    file::{NAMES, folder},
    format::{
        BLOCK_BYTES, BLOCK_LEN, Entry, FileHeader, ROUND_HEADER_LEN, ROUND_MAGIC, RoundHeader,
        SegmentName, entries, unpacked,
    },
};
use crate::{
    disk::{Disk, DiskFile, OpenMode},
    log::{
        SEGMENT_HEADER_LEN, SegmentHeader, commit::failed_sync, is_half_made, segment_file_name,
        unreplayed,
    },
};

/// Number of threads that sync segments.
const SYNC_THREADS: usize = 8;

/// Bytes of one read when rounds are searched. It is a multiple of a block.
const PIECE_BYTES: usize = 1 << 20;

/// A summary of the writes from the journal to the segments at a start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JournalRecovery {
    /// Number of rounds that were not obsolete.
    pub rounds: u64,
    /// Bytes of segments in these rounds.
    pub bytes: u64,
    /// Bytes that the segments did not have.
    pub written_bytes: u64,
    /// Number of segments that were synced.
    pub segments: usize,
    /// Number of entries that were skipped, because their topic or segment does not exist any more.
    pub skipped_entries: u64,
}

/// A journal file with a valid header.
#[derive(Debug)]
pub(super) struct FoundFile {
    pub(super) path: PathBuf,
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) header: FileHeader,
    pub(super) bytes: u64,
}

/// Opens the journal's files that exist.
pub(super) fn read_headers(
    disk: &dyn Disk,
    node_dir: &Path,
) -> Result<Vec<FoundFile>, JournalError> {
    let mut found = Vec::with_capacity(NAMES.len());
    for name in NAMES {
        let path = folder(node_dir).join(name);
        if !disk.exists(&path) {
            continue;
        }
        let file = disk
            .open(&path, OpenMode::ReadWrite)
            .map_err(io_at(&path))?;
        let bytes = file.len().map_err(io_at(&path))?;
        let mut block = vec![0; usize::try_from(bytes.min(BLOCK_BYTES)).unwrap_or(0)];
        file.read_exact_at(&mut block, 0).map_err(io_at(&path))?;
        let header = FileHeader::parse(&block).map_err(|why| JournalError::Unreadable {
            file: path.clone(),
            why,
        })?;
        found.push(FoundFile {
            path,
            file,
            header,
            bytes,
        });
    }
    Ok(found)
}

/// Writes the bytes in the rounds to the segments and syncs these. Returns the last generation that has a round.
pub(super) fn recover(
    disk: &dyn Disk,
    node_dir: &Path,
    found: &[FoundFile],
) -> Result<(JournalRecovery, u64), JournalError> {
    let mut files = Vec::with_capacity(found.len());
    let mut last_generation = 0;
    for file in found {
        last_generation = last_generation.max(file.header.first_generation);
        if file.header.is_closed {
            continue;
        }
        let first = file.round_at(BLOCK_BYTES)?;
        let is_new = |header: &RoundHeader| header.generation >= file.header.first_generation;
        match first.map(|(header, _)| header).filter(is_new) {
            Some(header) => {
                last_generation = last_generation.max(header.generation);
                files.push((header.generation, file));
            }
            None if file.has_later(BLOCK_BYTES, is_new)? => {
                return Err(file.damaged_at(0, BLOCK_BYTES));
            }
            None => {}
        }
    }
    files.sort_by_key(|(generation, _)| *generation);
    let mut segments = Segments {
        disk,
        node_dir,
        open: HashMap::new(),
        logs: HashMap::new(),
        unreplayed: BTreeMap::new(),
        recovered: JournalRecovery::default(),
    };
    for (generation, file) in files {
        segments.recover_file(file, generation)?;
    }
    for (log, bytes) in &segments.unreplayed {
        unreplayed::keep(disk, log, bytes).map_err(io_at(log))?;
    }
    let recovered = segments.sync()?;
    Ok((recovered, last_generation))
}

impl FoundFile {
    /// Returns the round that starts at a position; `None` if there is no complete, valid one.
    fn round_at(&self, position: u64) -> Result<Option<(RoundHeader, Vec<u8>)>, JournalError> {
        let Some(left) = self.bytes.checked_sub(position) else {
            return Ok(None);
        };
        if left < BLOCK_BYTES {
            return Ok(None);
        }
        let read = |buf: &mut [u8]| self.file.read_exact_at(buf, position);
        let mut head = [0; ROUND_HEADER_LEN];
        read(&mut head).map_err(io_at(&self.path))?;
        let Some(header) = RoundHeader::parse(&head).filter(|h| u64::from(h.len) <= left) else {
            return Ok(None);
        };
        let mut round = vec![0; header.len as usize];
        read(&mut round).map_err(io_at(&self.path))?;
        let fits = header.fits(self.header.salt, &round);
        Ok(fits.then_some((header, round)))
    }

    /// Whether a valid round for which `is_such` holds starts at a position or behind it.
    fn has_later(
        &self,
        mut position: u64,
        is_such: impl Fn(&RoundHeader) -> bool,
    ) -> Result<bool, JournalError> {
        let mut piece = vec![0; PIECE_BYTES];
        while let Some(left) = self.bytes.checked_sub(position).filter(|left| *left > 0) {
            piece.truncate(usize::try_from(left).unwrap_or(usize::MAX));
            let read = self.file.read_exact_at(&mut piece, position);
            read.map_err(io_at(&self.path))?;
            for (block, at) in piece.chunks(BLOCK_LEN).zip(0u64..) {
                if !block.starts_with(ROUND_MAGIC) {
                    continue;
                }
                let later = self.round_at(position + at * BLOCK_BYTES)?;
                if later.is_some_and(|(header, _)| is_such(&header)) {
                    return Ok(true);
                }
            }
            position += piece.len() as u64;
        }
        Ok(false)
    }

    fn damaged_at(&self, number: u64, position: u64) -> JournalError {
        JournalError::Unreadable {
            file: self.path.clone(),
            why: format!("round {number} at {position} is damaged, and a later one is not"),
        }
    }
}

/// The path of an open segment, and its file.
type SegmentFile = (PathBuf, Arc<dyn DiskFile>);

struct Segments<'a> {
    disk: &'a dyn Disk,
    node_dir: &'a Path,
    /// Opened segments; `None` for those that do not exist any more.
    open: HashMap<SegmentName, Option<SegmentFile>>,
    /// The folders of the segments' logs.
    logs: HashMap<SegmentName, PathBuf>,
    /// The bytes that damaged segments could not take, by the folder of their log.
    unreplayed: BTreeMap<PathBuf, Vec<u8>>,
    recovered: JournalRecovery,
}

impl Segments<'_> {
    /// Writes the bytes in all rounds of a file to the segments.
    fn recover_file(&mut self, file: &FoundFile, generation: u64) -> Result<(), JournalError> {
        let unreadable = |why: String| JournalError::Unreadable {
            file: file.path.clone(),
            why,
        };
        let mut names = HashMap::new();
        let name_of = |names: &HashMap<u32, SegmentName>, id: u32| {
            let name = names.get(&id).cloned();
            name.ok_or_else(|| unreadable(format!("segment {id} was not named")))
        };
        let (mut position, mut number) = (BLOCK_BYTES, 0);
        while let Some((header, round)) = file.round_at(position)? {
            if header.generation != generation || header.number != number {
                break;
            }
            let unreadable_there =
                |why: &str| unreadable(format!("the round at {position}: {why}"));
            let round = unpacked(round).map_err(unreadable_there)?;
            for entry in entries(&round) {
                match entry.map_err(unreadable_there)? {
                    Entry::Segment { id, name, folder } => {
                        self.logs.insert(name.clone(), self.node_dir.join(folder));
                        self.unless_damaged(&name, &[], |this| this.open(&name, folder))?;
                        names.insert(id, name);
                    }
                    Entry::Bytes {
                        id,
                        position: at,
                        bytes,
                    } => {
                        let name = name_of(&names, id)?;
                        self.unless_damaged(&name, bytes, |this| this.write(&name, at, bytes))?;
                    }
                    Entry::Copied {
                        id,
                        position: at,
                        bytes,
                    } => {
                        // These are deliveries, and their held records are in the log.
                        let name = name_of(&names, id)?;
                        self.unless_damaged(&name, &[], |this| {
                            this.write_copied(&name, at, &bytes)
                        })?;
                    }
                }
            }
            self.recovered.rounds += 1;
            position += u64::from(header.len).next_multiple_of(BLOCK_BYTES);
            number += 1;
        }
        let follows =
            |later: &RoundHeader| later.generation == generation && later.number >= number;
        if file.has_later(position, follows)? {
            return Err(file.damaged_at(number, position));
        }
        Ok(())
    }

    /// Does a step for a segment. If the step meets damage, or an earlier one for this log has, `bytes` are kept for the operator instead.
    fn unless_damaged(
        &mut self,
        name: &SegmentName,
        bytes: &[u8],
        step: impl FnOnce(&mut Self) -> Result<(), JournalError>,
    ) -> Result<(), JournalError> {
        let log = self.logs.get(name);
        if let Some(kept) = log.and_then(|log| self.unreplayed.get_mut(log)) {
            kept.extend_from_slice(bytes);
            return Ok(());
        }
        let Err(error) = step(self) else {
            return Ok(());
        };
        let Some(log) = self.logs.get(name).filter(|_| error.is_damage()) else {
            return Err(error);
        };
        error!(why = %error, "a segment is damaged, so its log does not get the records of the journal");
        self.unreplayed.insert(log.clone(), bytes.to_vec());
        // A sync of this file may fail, too.
        self.open.insert(name.clone(), None);
        Ok(())
    }

    /// Opens a segment, if it still exists. The journal can have bytes of deleted topics and removed segments.
    fn open(&mut self, name: &SegmentName, folder: &str) -> Result<(), JournalError> {
        if self.open.contains_key(name) {
            return Ok(());
        }
        let is_below = Path::new(folder)
            .components()
            .all(|part| matches!(part, Component::Normal(_)));
        let path = self
            .node_dir
            .join(folder)
            .join("segments")
            .join(segment_file_name(name.first_offset));
        let found = if is_below && self.disk.exists(&path) {
            self.open_found(name, path)?
        } else {
            None
        };
        self.open.insert(name.clone(), found);
        Ok(())
    }

    fn open_found(
        &self,
        name: &SegmentName,
        path: PathBuf,
    ) -> Result<Option<SegmentFile>, JournalError> {
        let file = self
            .disk
            .open(&path, OpenMode::ReadWrite)
            .map_err(io_at(&path))?;
        let damaged = |why: String| JournalError::Segment {
            segment: path.clone(),
            position: 0,
            why,
        };
        let len = file.len().map_err(io_at(&path))?;
        if is_half_made(&*file, len).map_err(io_at(&path))? {
            let is_of_another = self.is_of_a_later_topic(name, &path);
            return if is_of_another.map_err(io_at(&path))? {
                Ok(None)
            } else {
                Err(damaged("its header is cut off".into()))
            };
        }
        let mut bytes = [0; SEGMENT_HEADER_LEN];
        file.read_exact_at(&mut bytes, 0).map_err(io_at(&path))?;
        let header = SegmentHeader::parse(&bytes).map_err(damaged)?;
        let is_same = header.topic_id == name.topic_id
            && header.partition == name.partition
            && header.first_offset == name.first_offset
            && header.rewritten == 0;
        Ok(is_same.then_some((path, file)))
    }

    /// Whether a segment without a valid header belongs to a later topic with the same folder, which was created after the named topic was deleted.
    ///
    /// The journal has bytes of a segment only after the segment's header was synced. So the file is either that of a later topic, or it was
    /// damaged. It is of a later topic if an earlier segment beside it is, or if the log was never opened, so that its `meta` folder is empty.
    fn is_of_a_later_topic(&self, name: &SegmentName, path: &Path) -> io::Result<bool> {
        let Some(segments) = path.parent() else {
            return Ok(false);
        };
        let files = self.disk.list(segments)?;
        let own = segment_file_name(name.first_offset);
        if let Some((earlier, _)) = files.first().filter(|(file, _)| *file < own) {
            let file = self.disk.open(&segments.join(earlier), OpenMode::Read)?;
            let mut bytes = [0; SEGMENT_HEADER_LEN];
            file.read_exact_at(&mut bytes, 0)?;
            return Ok(
                SegmentHeader::parse(&bytes).is_ok_and(|header| header.topic_id != name.topic_id)
            );
        }
        let meta = segments.with_file_name("meta");
        Ok(!self.disk.exists(&meta) || self.disk.list(&meta)?.is_empty())
    }

    fn write(
        &mut self,
        name: &SegmentName,
        position: u64,
        bytes: &[u8],
    ) -> Result<(), JournalError> {
        let recovered = &mut self.recovered;
        let Some(Some((path, file))) = self.open.get(name) else {
            recovered.skipped_entries += 1;
            return Ok(());
        };
        recovered.bytes += bytes.len() as u64;
        let len = file.len().map_err(io_at(path))?;
        if len < position {
            return Err(JournalError::Segment {
                segment: path.clone(),
                position,
                why: format!("it ends at {len}"),
            });
        }
        let mut there = vec![0; bytes.len()];
        let is_there = file.read_exact_at(&mut there, position).is_ok() && there == bytes;
        // The bytes are written even if the file has them: after a failed write-back they may only be in the page cache, and a sync would not write
        // them.
        file.write_all_at(&mut [IoSlice::new(bytes)], position)
            .map_err(io_at(path))?;
        if !is_there {
            recovered.written_bytes += bytes.len() as u64;
        }
        Ok(())
    }

    /// Writes bytes to a segment, some of which are copied from before `position`. The sources were durable when the round was written, or are in
    /// an earlier round.
    fn write_copied(
        &mut self,
        name: &SegmentName,
        position: u64,
        bytes: &Copied<'_>,
    ) -> Result<(), JournalError> {
        let Some(Some((path, file))) = self.open.get(name) else {
            self.recovered.skipped_entries += 1;
            return Ok(());
        };
        // If only the process was killed, the segment has all bytes already. Then their sources do not have to be readable.
        let mut there = vec![0; bytes.len()];
        if file.read_exact_at(&mut there, position).is_ok()
            && bytes.fits(&there)
            && are_whole_batches(there.clone())
        {
            return self.write(name, position, &there);
        }
        let damaged = |why: &str| JournalError::Segment {
            segment: path.clone(),
            position,
            why: why.into(),
        };
        let rebuilt = bytes.rebuild(position, |buf, at| file.read_exact_at(buf, at));
        let rebuilt = rebuilt.map_err(|cause| match cause.kind() {
            io::ErrorKind::UnexpectedEof => damaged("it ends before what is to be copied"),
            io::ErrorKind::InvalidData => damaged("what is to be copied lies behind that"),
            _ => io_at(path)(cause),
        })?;
        if !are_whole_batches(rebuilt.clone()) {
            return Err(damaged("what is to be copied is damaged"));
        }
        self.write(name, position, &rebuilt)
    }

    /// Syncs all segments that the rounds name. After a kill of the process, their bytes may only be in the page cache.
    fn sync(self) -> Result<JournalRecovery, JournalError> {
        let disk = self.disk;
        let mut files: Vec<_> = self.open.into_values().flatten().collect();
        let mut threads = SYNC_THREADS.min(files.len());
        if disk.simulated_random().is_some() {
            files.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
            threads = 1;
        }
        let next = AtomicUsize::new(0);
        let failed = Mutex::new(None);
        let sync = || {
            while let Some((path, file)) = files.get(next.fetch_add(1, Ordering::Relaxed)) {
                // The segment is in the log's folder `segments`.
                let log = path.ancestors().nth(2).unwrap_or(path);
                if let Err(error) = failed_sync::sync(&**file, disk, log) {
                    *failed.lock() = Some(io_at(path)(error));
                }
            }
        };
        std::thread::scope(|scope| {
            for _ in 1..threads {
                scope.spawn(sync);
            }
            sync();
        });
        match failed.into_inner() {
            Some(error) => Err(error),
            None => Ok(JournalRecovery {
                segments: files.len(),
                ..self.recovered
            }),
        }
    }
}
