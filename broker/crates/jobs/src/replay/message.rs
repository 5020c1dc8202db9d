//! Builds responses whose bytes are partly in memory and partly in segment files.

use std::io;

use bytes::Bytes;
use storage::log::Chunk;

use super::memory::Share;

/// A response that is written from front to back.
#[derive(Debug, Default)]
pub struct Message {
    /// The bytes in memory.
    pub bytes: Vec<u8>,
    /// The parts in segment files, in order. Each has the number of bytes in memory before it.
    parts: Vec<(usize, Chunk)>,
    /// Counts a large message until it is sent.
    pub(super) memory: Option<Share>,
}

/// Bytes that are counted until they are freed.
struct Counted {
    bytes: Vec<u8>,
    _memory: Share,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// A position in a message.
#[derive(Clone, Copy, Debug)]
pub(super) struct Mark {
    bytes: usize,
    parts: usize,
}

impl Message {
    /// Begins a message with these bytes.
    pub fn with(bytes: Vec<u8>) -> Self {
        Self {
            bytes,
            ..Self::default()
        }
    }

    /// Returns the size of the message.
    pub fn len(&self) -> usize {
        self.bytes.len() + self.parts_len(0)
    }

    /// Returns whether the message is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds fields whose position in the message does not matter. If the message ends with a part of a file, they are
    /// inserted at `first`: behind the file they would need a packet of their own.
    pub fn add(&mut self, fields: &[u8], first: usize) {
        if self.parts.is_empty() {
            self.bytes.extend_from_slice(fields);
            return;
        }
        self.bytes.splice(first..first, fields.iter().copied());
        for (at, _) in &mut self.parts {
            *at += fields.len();
        }
    }

    /// Returns all parts of the message in order.
    pub fn into_chunks(self) -> impl Iterator<Item = Chunk> + Send {
        let mut bytes = match self.memory {
            Some(memory) => Bytes::from_owner(Counted {
                bytes: self.bytes,
                _memory: memory,
            }),
            None => Bytes::from(self.bytes),
        };
        let mut taken = 0;
        let ends = self.parts.into_iter().map(|(at, part)| (at, Some(part)));
        let rest = std::iter::once((usize::MAX, None));
        let chunks = ends.chain(rest).flat_map(move |(at, part)| {
            let before = bytes.split_to((at - taken).min(bytes.len()));
            taken = at;
            [Some(Chunk::Bytes(before)), part]
        });
        chunks.flatten().filter(|chunk| !chunk.is_empty())
    }

    /// Reads the parts in segment files into memory. Blocks on the disk.
    pub fn read(self) -> io::Result<Self> {
        if self.parts.is_empty() {
            return Ok(self);
        }
        let mut bytes = Vec::with_capacity(self.len());
        for chunk in self.into_chunks() {
            match chunk {
                Chunk::Bytes(part) => bytes.extend_from_slice(&part),
                Chunk::File(part) => bytes.extend_from_slice(&part.read()?),
            }
        }
        Ok(Self::with(bytes))
    }

    /// Appends a part of a segment file.
    pub(super) fn push(&mut self, part: Chunk) {
        self.parts.push((self.bytes.len(), part));
    }

    pub(super) fn mark(&self) -> Mark {
        Mark {
            bytes: self.bytes.len(),
            parts: self.parts.len(),
        }
    }

    /// Returns the size of all file parts behind a position.
    pub(super) fn parts_since(&self, mark: Mark) -> usize {
        self.parts_len(mark.parts)
    }

    pub(super) fn truncate(&mut self, mark: Mark) {
        self.bytes.truncate(mark.bytes);
        self.parts.truncate(mark.parts);
    }

    fn parts_len(&self, from: usize) -> usize {
        let parts = self.parts.iter().skip(from);
        parts.map(|(_, part)| part.len()).sum()
    }
}
