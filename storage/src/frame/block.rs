//! Reads and writes one block of records in a HOLD frame. Each block has its own checksum, so that it can be read without the others.

use bytes::{Buf, BufMut, Bytes};
use zstd::bulk::Compressor;

use super::{FrameError, narrow};

pub(crate) const BLOCK_HEAD_LEN: usize = 13;
/// The codecs have Kafka's numbers.
const UNCOMPRESSED: u8 = 0;
const ZSTD: u8 = 4;
/// The default of Kafka's producers.
const ZSTD_LEVEL: i32 = 3;
/// A larger block is never compressed. This limits the memory for one whose size is damaged.
const COMPRESSIBLE_BYTES_MAX: usize = 128 << 20;

/// A block as the log stores it.
#[derive(Clone, Debug)]
pub(crate) struct Block {
    codec: u8,
    /// The size of the records without compression.
    pub(super) raw_len: u32,
    crc: u32,
    stored: Bytes,
}

impl Block {
    /// Returns the size of a block with its head, of which it needs only the first [`BLOCK_HEAD_LEN`] bytes.
    pub(crate) fn total_len(head: &[u8]) -> Result<usize, FrameError> {
        let stored = head.get(1..).and_then(<[u8]>::first_chunk);
        let stored = u32::from_be_bytes(*stored.ok_or(FrameError::Cut)?);
        Ok(BLOCK_HEAD_LEN + stored as usize)
    }

    /// Takes a block from the start of `b`.
    pub(crate) fn read(b: &mut Bytes) -> Result<Self, FrameError> {
        if Self::total_len(b)? > b.remaining() {
            return Err(FrameError::Cut);
        }
        let codec = b.get_u8();
        let stored_len = b.get_u32() as usize;
        Ok(Self {
            codec,
            raw_len: b.get_u32(),
            crc: b.get_u32(),
            stored: b.split_to(stored_len),
        })
    }

    pub(crate) fn is_compressed(&self) -> bool {
        self.codec != UNCOMPRESSED
    }

    /// Verifies the checksum, and returns the records without compression. Returns `None` if the block is damaged.
    pub(crate) fn records(&self) -> Option<Bytes> {
        if crc32c::crc32c(&self.stored) != self.crc {
            return None;
        }
        let raw_len = self.raw_len as usize;
        match self.codec {
            UNCOMPRESSED => Some(self.stored.clone()),
            ZSTD if raw_len <= COMPRESSIBLE_BYTES_MAX => {
                zstd::bulk::decompress(&self.stored, raw_len)
                    .ok()
                    .map(Bytes::from)
            }
            _ => None,
        }
    }
}

/// Writes the blocks of one frame.
pub(super) struct BlockWriter {
    compressor: Option<Compressor<'static>>,
    /// Whether a block was written with compression.
    pub(super) has_compressed: bool,
}

impl BlockWriter {
    pub(super) fn new(compresses: bool) -> Self {
        Self {
            compressor: compresses
                .then(|| Compressor::new(ZSTD_LEVEL).ok())
                .flatten(),
            has_compressed: false,
        }
    }

    /// Appends a block of encoded records to a body. The block is compressed only if that makes it smaller.
    pub(super) fn write<'a>(
        &mut self,
        records: impl Iterator<Item = &'a [u8]>,
        body: &mut Vec<u8>,
    ) {
        let head_at = body.len();
        let records_at = head_at + BLOCK_HEAD_LEN;
        body.resize(records_at, 0);
        records.for_each(|record| body.put_slice(record));
        let raw_len = body.len() - records_at;
        let mut codec = UNCOMPRESSED;
        if let Some(compressed) = self.compress(body.split_at(records_at).1) {
            body.truncate(records_at);
            body.put_slice(&compressed);
            codec = ZSTD;
            self.has_compressed = true;
        }
        let (mut head, stored) = body.split_at_mut(head_at).1.split_at_mut(BLOCK_HEAD_LEN);
        head.put_u8(codec);
        head.put_u32(narrow(stored.len()));
        head.put_u32(narrow(raw_len));
        head.put_u32(crc32c::crc32c(stored));
    }

    fn compress(&mut self, raw: &[u8]) -> Option<Vec<u8>> {
        if raw.len() > COMPRESSIBLE_BYTES_MAX {
            return None;
        }
        let compressed = self.compressor.as_mut()?.compress(raw).ok()?;
        (compressed.len() < raw.len()).then_some(compressed)
    }
}
