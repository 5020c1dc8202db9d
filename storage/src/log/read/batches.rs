//! Verifies the batches of a read. A reader that believed a damaged offset would skip the records up to it.

use std::sync::Arc;

use bytes::Bytes;

use super::{Chunk, ReadResult, corrupt, frames::verify_offsets, load, parse_verified};
use crate::{
    batch::{BatchHeader, BatchView, HEADER_LEN},
    log::{error::ReadError, segment::open::Segment},
};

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

    /// Verifies the offsets of the batch at the byte `at` of a chunk, for a caller that reads only headers. If the caller leaves the batch out, no
    /// client verifies its checksum, so that is done here.
    pub fn verify_header(
        &self,
        chunk: &Chunk,
        at: usize,
        header: &BatchHeader,
        is_left_out: bool,
    ) -> Result<(), ReadError> {
        match (chunk, &self.segment) {
            (Chunk::File(slice), Some(segment)) => {
                let position = slice.position + at as u64;
                if is_left_out {
                    load(segment, position, header)?;
                }
                verify_offsets(segment, position, header)
            }
            _ => Ok(()),
        }
    }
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
        let end = batch.header.last_offset().saturating_add(1);
        if !BatchHeader::parse(&bytes).is_ok_and(|next| next.base_offset == end) {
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
