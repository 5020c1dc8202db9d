//! Writes rounds: the tails of several logs, with one write and one sync.

use std::{
    collections::HashMap,
    io::{self, IoSlice},
    path::{Path, PathBuf},
};

use common::units::{Offset, TopicId};

use super::{
    copied::PIECE_LEN,
    error::{JournalError, io_at},
    file::{JournalFile, NAMES, folder, remove_unfinished},
    format::{BLOCK_BYTES, ROUND_HEADER_LEN, RoundBuffer, SegmentName},
    recovery::{self, JournalRecovery},
};
use crate::{
    disk::{Disk, DiskFile},
    log::TailCopy,
};

/// Bytes of the largest entry, without the segment's bytes and the folder's name.
const ENTRY_LEN: u64 = 35;

/// The unsynced end of a log, which the journal makes durable. Its bytes do not change any more.
#[derive(Clone, Copy, Debug)]
pub struct Tail<'a> {
    /// The partition's folder, which is in the node's folder.
    pub folder: &'a Path,
    /// The topic.
    pub topic_id: TopicId,
    /// The partition.
    pub partition: i32,
    /// First offset of the segment.
    pub first_offset: Offset,
    /// The segment's file, from which the bytes are read.
    pub file: &'a dyn DiskFile,
    /// Start of the tail in the file. Everything before is durable.
    pub from: u64,
    /// End of the tail in the file.
    pub to: u64,
    /// Bytes of the tail that the segment also has before `from`.
    pub copies: &'a [TailCopy],
}

impl Tail<'_> {
    /// Returns the number of bytes.
    pub const fn len(&self) -> u64 {
        self.to.saturating_sub(self.from)
    }

    /// Returns approximately how many bytes the tail takes in a round.
    pub fn journaled_len(&self) -> u64 {
        let copied: u64 = self.copies.iter().map(|copy| u64::from(copy.len)).sum();
        self.len() - copied + (self.copies.len() * PIECE_LEN) as u64
    }

    /// Whether the tail has no bytes.
    pub const fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// The journal of a node. One thread writes it.
#[derive(Debug)]
pub struct Journal {
    node_dir: PathBuf,
    files: [JournalFile; 2],
    /// Index of the file that is being filled.
    active: usize,
    generation: u64,
    /// Number of the next round.
    number: u64,
    /// Position of the next round in the file.
    position: u64,
    /// The ids that segments have in the current generation.
    ids: HashMap<SegmentName, u32>,
    buffer: RoundBuffer,
}

impl Journal {
    /// Opens the journal of a node, if there is one. Before that, writes the bytes that only the journal has to the segments and syncs them. No log
    /// may be open.
    pub fn open(
        disk: &dyn Disk,
        node_dir: &Path,
    ) -> Result<(Option<Self>, JournalRecovery), JournalError> {
        let found = recovery::read_headers(disk, node_dir)?;
        let (recovery, last_generation) = recovery::recover(disk, node_dir, &found)?;
        let folder = folder(node_dir);
        let mut files = Vec::with_capacity(found.len());
        for found in found {
            let file = JournalFile {
                file: found.file,
                salt: found.header.salt,
                bytes: found.bytes,
            };
            file.begin_generation(last_generation + 1)
                .map_err(io_at(&folder))?;
            files.push(file);
        }
        let files = <[JournalFile; 2]>::try_from(files).ok();
        if files.is_some() {
            // If a process was killed while it created the journal, the names of the files may not be durable.
            disk.sync_dir(&folder).map_err(io_at(&folder))?;
        }
        let journal = files.map(|files| Self::new(node_dir, files, last_generation + 1));
        Ok((journal, recovery))
    }

    /// Creates a journal with two files of this size. Blocks on the disk.
    pub fn create(disk: &dyn Disk, node_dir: &Path, file_bytes: u64) -> io::Result<Self> {
        let folder = folder(node_dir);
        disk.create_dir_all(&folder)?;
        disk.sync_dir(node_dir)?;
        let [a, b] = NAMES;
        let created = JournalFile::create(disk, &folder, a, file_bytes)
            .and_then(|first| Ok([first, JournalFile::create(disk, &folder, b, file_bytes)?]));
        if created.is_err() {
            remove_unfinished(disk, &folder);
        }
        let files = created?;
        disk.sync_dir(&folder)?;
        Ok(Self::new(node_dir, files, 1))
    }

    /// Removes the journal. Its rounds must be obsolete, as they are after [`Journal::open`].
    pub fn remove(self, disk: &dyn Disk) -> io::Result<()> {
        let folder = folder(&self.node_dir);
        for name in NAMES {
            disk.remove_file(&folder.join(name))?;
        }
        disk.sync_dir(&folder)
    }

    fn new(node_dir: &Path, files: [JournalFile; 2], generation: u64) -> Self {
        Self {
            node_dir: node_dir.to_path_buf(),
            files,
            active: 0,
            generation,
            number: 0,
            position: BLOCK_BYTES,
            ids: HashMap::new(),
            buffer: RoundBuffer::default(),
        }
    }

    /// Whether a log's folder is in this node's folder.
    pub fn is_of_this_node(&self, folder: &Path) -> bool {
        self.name_of(folder).is_some()
    }

    /// Whether a round with these tails fits into the rest of the current file.
    pub fn fits(&self, tails: &[Tail<'_>]) -> bool {
        let len: u64 = tails
            .iter()
            .map(|tail| 2 * ENTRY_LEN + tail.folder.as_os_str().len() as u64 + tail.journaled_len())
            .sum();
        let round = (ROUND_HEADER_LEN as u64 + len).next_multiple_of(BLOCK_BYTES);
        self.active_file()
            .is_some_and(|file| self.position + round <= file.bytes)
    }

    /// Writes a round and syncs it. Returns the number of bytes written. The tails are durable when this returns.
    ///
    /// After an error it is not known what is on the disk, so nothing more may be written.
    pub fn write(&mut self, tails: &[Tail<'_>]) -> io::Result<u64> {
        self.buffer.start();
        for tail in tails {
            let name = SegmentName {
                topic_id: tail.topic_id,
                partition: tail.partition,
                first_offset: tail.first_offset,
            };
            let id = if let Some(id) = self.ids.get(&name) {
                *id
            } else {
                let id = u32::try_from(self.ids.len()).map_err(io::Error::other)?;
                let folder = self.name_of(tail.folder);
                let folder = folder.ok_or(io::ErrorKind::InvalidInput)?;
                self.buffer.segment(id, &name, folder);
                self.ids.insert(name, id);
                id
            };
            let len = u32::try_from(tail.len()).map_err(io::Error::other)?;
            let read = |room: &mut [u8]| tail.file.read_exact_at(room, tail.from);
            if tail.copies.is_empty() {
                read(self.buffer.bytes(id, tail.from, len))?;
            } else {
                self.buffer.copied(id, tail.from, len, tail.copies, read)?;
            }
        }
        let Some(file) = self.files.get(self.active) else {
            return Err(io::ErrorKind::InvalidInput.into());
        };
        let round = self.buffer.finish(file.salt, self.generation, self.number);
        let len = round.len() as u64;
        if self.position + len > file.bytes {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        file.file
            .write_all_at(&mut [IoSlice::new(round)], self.position)?;
        file.file.sync_data()?;
        self.position += len;
        self.number += 1;
        Ok(len)
    }

    /// Writes later rounds to the other file, `to`, whose old rounds are obsolete. Returns the file that was filled, and the generation with which it
    /// has to begin ([`JournalFile::begin_generation`]) when its logs are synced.
    pub fn switch(&mut self, to: JournalFile) -> Option<(JournalFile, u64)> {
        let filled = self.active_file().cloned();
        let filled = filled.map(|file| (file, self.generation + 1));
        self.active = 1 - self.active;
        if let Some(file) = self.files.get_mut(self.active) {
            *file = to;
        }
        self.generation += 1;
        self.number = 0;
        self.position = BLOCK_BYTES;
        self.ids.clear();
        filled
    }

    /// Returns the file that is not being filled.
    pub fn inactive_file(&self) -> Option<JournalFile> {
        self.files.get(1 - self.active).cloned()
    }

    /// Notes that all segments are synced, so that the next start does not have to read the journal.
    pub fn close(self) -> io::Result<()> {
        self.files
            .iter()
            .try_for_each(|file| file.write_header(self.generation + 1, true))
    }

    fn active_file(&self) -> Option<&JournalFile> {
        self.files.get(self.active)
    }

    fn name_of<'a>(&self, folder: &'a Path) -> Option<&'a str> {
        folder.strip_prefix(&self.node_dir).ok()?.to_str()
    }
}
