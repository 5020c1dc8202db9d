//! The result of a read: bytes in memory, and parts of segment files that can be sent without a copy.

use std::{io, ops::Range, sync::Arc, time::Instant};

use bytes::Bytes;
use common::units::Offset;

use crate::{disk::DiskFile, log::segment::open::Segment};

/// A part of a segment file.
#[derive(Clone, Debug)]
pub struct FileSlice {
    /// The file.
    pub file: Arc<dyn DiskFile>,
    /// Start of the slice in the file.
    pub position: u64,
    /// Length of the slice.
    pub len: usize,
}

impl FileSlice {
    /// Reads the bytes.
    pub fn read(&self) -> io::Result<Bytes> {
        self.file.read_vec(self.len, self.position).map(Bytes::from)
    }
}

/// A part of a [`ReadResult`].
#[derive(Clone, Debug)]
pub enum Chunk {
    /// Bytes in memory.
    Bytes(Bytes),
    /// Bytes in a file.
    File(FileSlice),
}

impl Chunk {
    /// Returns the number of bytes.
    pub fn len(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::File(slice) => slice.len,
        }
    }

    /// Whether the chunk has no bytes.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Fills `buf` with the bytes from `at` on. Fails if the chunk ends before.
    pub fn read_exact_at(&self, buf: &mut [u8], at: usize) -> io::Result<()> {
        if at.saturating_add(buf.len()) > self.len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        match self {
            Self::Bytes(bytes) => buf.copy_from_slice(bytes.get(at..at + buf.len()).unwrap_or(&[])),
            Self::File(slice) => slice.file.read_exact_at(buf, slice.position + at as u64)?,
        }
        Ok(())
    }

    /// Returns a part of the chunk. Panics if the range is beyond its end, like a slice.
    #[must_use]
    pub fn slice(&self, part: Range<usize>) -> Self {
        match self {
            Self::Bytes(bytes) => Self::Bytes(bytes.slice(part)),
            Self::File(slice) => {
                assert!(part.start <= part.end && part.end <= slice.len);
                Self::File(FileSlice {
                    file: Arc::clone(&slice.file),
                    position: slice.position + part.start as u64,
                    len: part.len(),
                })
            }
        }
    }
}

/// The result of a read: batches in order, of which the last one can be incomplete.
#[derive(Clone, Debug, Default)]
pub struct ReadResult {
    /// The parts, in order.
    pub chunks: Vec<Chunk>,
    /// Base offset of the first batch.
    pub first_offset: Option<Offset>,
    /// Bytes in all chunks.
    pub bytes: usize,
    /// The offsets of all records in the chunks are below this.
    pub end: Offset,
    /// Another segment has more committed records. A read ends with its segment, so a fetch should not wait for new records.
    pub has_more: bool,
    /// The segment of the chunks, if there are any.
    pub(crate) segment: Option<Arc<Segment>>,
}

impl ReadResult {
    /// Returns whether this process is known to have just written all these bytes. Others may be damaged.
    pub fn is_just_written(&self, now: Instant) -> bool {
        let first = self.chunks.iter().find_map(|chunk| match chunk {
            Chunk::File(slice) => Some(slice.position),
            Chunk::Bytes(_) => None,
        });
        let Some((segment, position)) = self.segment.as_ref().zip(first) else {
            return true;
        };
        let size = segment.index.read().size;
        segment.fresh_tail.lock().has(position, size, now)
    }

    /// Reads all chunks, so that they are in the page cache.
    pub fn read_ahead(&self) -> io::Result<()> {
        let mut scratch = [0; 16 << 10];
        for chunk in &self.chunks {
            for at in (0..chunk.len()).step_by(scratch.len()) {
                let len = scratch.len().min(chunk.len() - at);
                let (some, _) = scratch.split_at_mut(len);
                chunk.read_exact_at(some, at)?;
            }
        }
        Ok(())
    }

    /// Reads all chunks into memory.
    pub fn to_bytes(&self) -> io::Result<Bytes> {
        // Most results have one chunk, which needs no copy.
        match self.chunks.as_slice() {
            [Chunk::File(slice)] => return slice.read(),
            [Chunk::Bytes(bytes)] => return Ok(bytes.clone()),
            _ => {}
        }
        let mut bytes = Vec::with_capacity(self.bytes);
        for chunk in &self.chunks {
            match chunk {
                Chunk::Bytes(some) => bytes.extend_from_slice(some),
                Chunk::File(slice) => {
                    slice
                        .file
                        .read_more(&mut bytes, slice.len, slice.position)?;
                }
            }
        }
        Ok(bytes.into())
    }
}
