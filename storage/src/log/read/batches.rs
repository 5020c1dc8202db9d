//! Verifies the batches of a read. A reader that believed a damaged offset would skip the records up to it.

use std::sync::Arc;

use bytes::Bytes;

use super::{
    Chunk, FileSlice, ReadResult, corrupt,
    frames::{next_base, verify_offsets},
    load, parse_verified,
};
use crate::{
    batch::{BatchHeader, BatchView, HEADER_LEN},
    log::{error::ReadError, segment::open::Segment},
};

/// The headers of smaller batches are read together, with the records between them.
const WINDOW_BYTES: usize = 4096;

/// The whole batches of a read, with verified checksums and offsets. The first error ends them, and lets the scrub search the segment.
#[derive(Debug, Default)]
pub struct Batches {
    segment: Option<Arc<Segment>>,
    /// The position and the remaining bytes of each chunk, the next one last.
    chunks: Vec<(u64, Bytes)>,
}

impl ReadResult {
    /// Reads the batches into memory. Blocks on the disk.
    pub fn batches(&self) -> Result<Batches, ReadError> {
        let segment = self.segment.clone();
        let mut chunks = Vec::with_capacity(self.chunks.len());
        for chunk in self.chunks.iter().rev() {
            if let (Chunk::File(slice), Some(segment)) = (chunk, &segment) {
                let bytes = slice.read().inspect_err(|_| segment.suspect())?;
                chunks.push((slice.position, bytes));
            }
        }
        Ok(Batches { segment, chunks })
    }

    /// Ends the read before the first batch with a wrong base offset, which no client can notice. The read that begins there fails. Blocks on
    /// the disk, but reads only headers.
    pub fn end_before_wrong_offset(&mut self) {
        let Some(segment) = &self.segment else {
            return;
        };
        let mut first = self.first_offset.map(|offset| offset.0);
        let wrong = self.chunks.iter_mut().position(|chunk| {
            let Chunk::File(slice) = chunk else {
                return false;
            };
            let at = find_wrong_offset(segment, slice, first.take());
            slice.len = at.unwrap_or(slice.len);
            at.is_some()
        });
        if let Some(last) = wrong {
            self.chunks.truncate(last + 1);
            self.chunks.retain(|chunk| !chunk.is_empty());
            self.bytes = self.chunks.iter().map(Chunk::len).sum();
        }
    }

    /// Verifies the offsets of the batch at the byte `at` of a chunk, for a caller that continues behind them.
    pub fn verify_end(
        &self,
        chunk: &Chunk,
        at: usize,
        header: &BatchHeader,
    ) -> Result<(), ReadError> {
        if let (Chunk::File(slice), Some(segment)) = (chunk, &self.segment) {
            verify_offsets(segment, slice.position + at as u64, header)?;
        }
        Ok(())
    }

    /// Verifies the checksum of the batch at the byte `at` of a chunk, for a caller that leaves it out, so that no client does.
    pub fn verify_left_out(
        &self,
        chunk: &Chunk,
        at: usize,
        header: &BatchHeader,
    ) -> Result<(), ReadError> {
        if let (Chunk::File(slice), Some(segment)) = (chunk, &self.segment) {
            load(segment, slice.position + at as u64, header)?;
        }
        Ok(())
    }
}

/// Returns the byte of a slice at which a batch with a wrong base offset begins. `next` is the offset of its first batch, if that is known.
fn find_wrong_offset(segment: &Segment, slice: &FileSlice, mut next: Option<i64>) -> Option<usize> {
    let mut buffer = [0; WINDOW_BYTES];
    let (mut at, mut last_len) = (0, WINDOW_BYTES);
    while at + HEADER_LEN <= slice.len {
        let wanted = if last_len < WINDOW_BYTES {
            WINDOW_BYTES
        } else {
            HEADER_LEN
        };
        let (window, start) = (buffer.get_mut(..wanted.min(slice.len - at))?, at);
        // Bytes that cannot be read or parsed fail at the client, too.
        segment
            .read_exact_at(window, slice.position + at as u64)
            .ok()?;
        while let Some(bytes) = window.get(at - start..at - start + HEADER_LEN) {
            let header = BatchHeader::parse(bytes).ok()?;
            let position = slice.position + at as u64;
            if next != Some(header.base_offset)
                && verify_offsets(segment, position, &header).is_err()
            {
                return Some(at);
            }
            next = next_base(segment, position, &header);
            last_len = header.total_len();
            at += last_len;
        }
    }
    None
}

impl Batches {
    fn next_whole(&mut self) -> Result<Option<BatchView>, ReadError> {
        let (Some(segment), Some((position, mut bytes))) = (&self.segment, self.chunks.pop())
        else {
            return Ok(None);
        };
        let damaged = |why| corrupt(segment, position, why);
        let len = match BatchHeader::parse(&bytes) {
            Ok(header) => header.total_len(),
            Err(_) if bytes.len() < HEADER_LEN => HEADER_LEN,
            Err(error) => return Err(damaged(error.to_string())),
        };
        if len > bytes.len() {
            // The limit of a read can cut its last batch, and no other one.
            return if self.chunks.is_empty() {
                Ok(None)
            } else {
                Err(damaged("the batch's length is wrong".into()))
            };
        }
        let batch = parse_verified(segment, position, bytes.split_to(len))?;
        let end = next_base(segment, position, &batch.header);
        if !BatchHeader::parse(&bytes).is_ok_and(|next| Some(next.base_offset) == end) {
            verify_offsets(segment, position, &batch.header)?;
        }
        if !bytes.is_empty() {
            self.chunks.push((position + len as u64, bytes));
        }
        Ok(Some(batch))
    }
}

impl Iterator for Batches {
    type Item = Result<BatchView, ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_whole()
            .inspect_err(|_| self.chunks.clear())
            .transpose()
    }
}
