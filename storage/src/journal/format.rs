//! Encodes and decodes journal files. The comment of the module `journal` draws the format.

use std::io;

use bytes::{Buf, BufMut};
use common::units::{Offset, TopicId};

use super::copied::{self, Copied};
use crate::log::TailCopy;

/// Rounds start at multiples of a block, so that a block with an acked round is never written again.
pub(super) const BLOCK_BYTES: u64 = BLOCK_LEN as u64;
pub(super) const BLOCK_LEN: usize = 4096;
const MAGIC: &[u8; 8] = b"CRNJNL1\0";
/// Version 1 has no entries of kind [`COPIED`], version 2 none of kind [`PACKED`].
const VERSION: u32 = 3;
const VERSIONS_READ: std::ops::RangeInclusive<u32> = 1..=VERSION;
const HEADER_LEN: usize = 36;
const HEADER_CRC_AT: usize = 32;
pub(super) const ROUND_MAGIC: &[u8; 4] = b"JRND";
pub(super) const ROUND_HEADER_LEN: usize = 28;
const CRC_COVERS_FROM: usize = 8;
const SEGMENT: u8 = 1;
const BYTES: u8 = 2;
const COPIED: u8 = 3;
const PACKED: u8 = 4;
/// The highest compression ratio of LZ4. A packed entry with a larger length is damaged.
const PACKED_RATIO_MAX: usize = 255;

/// The header of a journal file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FileHeader {
    pub(super) salt: u64,
    pub(super) first_generation: u64,
    /// The node was stopped cleanly, so all rounds are obsolete.
    pub(super) is_closed: bool,
}

impl FileHeader {
    pub(super) fn encode(self) -> Vec<u8> {
        let mut out = Vec::with_capacity(HEADER_LEN);
        out.put_slice(MAGIC);
        out.put_u32(VERSION);
        out.put_u32(u32::from(self.is_closed));
        out.put_u64(self.salt);
        out.put_u64(self.first_generation);
        out.put_u32(crc32c::crc32c(&out));
        out
    }

    /// Parses the header. The error says what is wrong.
    pub(super) fn parse(block: &[u8]) -> Result<Self, String> {
        let Some((mut b, mut crc)) = block
            .get(..HEADER_LEN)
            .map(|header| header.split_at(HEADER_CRC_AT))
        else {
            return Err("the header is cut off".into());
        };
        let covered = b;
        if !b.starts_with(MAGIC) {
            return Err("unknown magic".into());
        }
        b.advance(MAGIC.len());
        let version = b.get_u32();
        if !VERSIONS_READ.contains(&version) {
            return Err(format!(
                "version {version} is not one that this release reads ({VERSIONS_READ:?})"
            ));
        }
        if crc.get_u32() != crc32c::crc32c(covered) {
            return Err("the header's checksum does not fit".into());
        }
        let is_closed = b.get_u32() != 0;
        Ok(Self {
            salt: b.get_u64(),
            first_generation: b.get_u64(),
            is_closed,
        })
    }
}

/// Identifies a segment in the journal.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct SegmentName {
    pub(super) topic_id: TopicId,
    pub(super) partition: i32,
    pub(super) first_offset: Offset,
}

/// An entry of a round.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Entry<'a> {
    /// Gives a segment an id, which later entries use.
    Segment {
        id: u32,
        name: SegmentName,
        /// The partition's folder, relative to the node's folder.
        folder: &'a str,
    },
    /// Bytes of a segment from a position on.
    Bytes {
        id: u32,
        position: u64,
        bytes: &'a [u8],
    },
    /// Bytes of a segment from a position on, some of which repeat earlier bytes of it.
    Copied {
        id: u32,
        position: u64,
        bytes: Copied<'a>,
    },
}

/// Encodes rounds. Each round uses the memory of the previous one.
#[derive(Debug, Default)]
pub(super) struct RoundBuffer {
    plain: Vec<u8>,
    packed: Vec<u8>,
    /// The round has copied bytes, so it is worth compressing: what is left of fired records are their new headers, which are nearly the same.
    is_alike: bool,
}

impl RoundBuffer {
    pub(super) fn start(&mut self) {
        self.plain.clear();
        self.plain.resize(ROUND_HEADER_LEN, 0);
        self.is_alike = false;
    }

    pub(super) fn segment(&mut self, id: u32, name: &SegmentName, folder: &str) {
        let out = &mut self.plain;
        out.put_u8(SEGMENT);
        out.put_u32(id);
        out.put_slice(name.topic_id.as_bytes());
        out.put_i32(name.partition);
        out.put_i64(name.first_offset.0);
        // A folder's name has at most 255 bytes.
        out.put_u16(u16::try_from(folder.len()).unwrap_or(u16::MAX));
        out.put_slice(folder.as_bytes());
    }

    /// Adds an entry for `len` bytes of a segment, and returns the buffer for them.
    pub(super) fn bytes(&mut self, id: u32, position: u64, len: u32) -> &mut [u8] {
        let out = &mut self.plain;
        out.put_u8(BYTES);
        out.put_u32(id);
        out.put_u64(position);
        out.put_u32(len);
        let from = out.len();
        out.resize(from + len as usize, 0);
        out.get_mut(from..).unwrap_or_default()
    }

    /// Adds an entry for `len` bytes of a segment, which `read` reads. The entry has references instead of the bytes in `copies`.
    pub(super) fn copied(
        &mut self,
        id: u32,
        position: u64,
        len: u32,
        copies: &[TailCopy],
        read: impl FnOnce(&mut [u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        self.is_alike = true;
        let out = &mut self.plain;
        out.put_u8(COPIED);
        out.put_u32(id);
        out.put_u64(position);
        copied::put(out, position, len, copies, read)
    }

    /// Returns the finished round, with zeros up to the end of its last block.
    pub(super) fn finish(&mut self, salt: u64, generation: u64, number: u64) -> &[u8] {
        let is_packed = self.is_alike && self.pack();
        let out = if is_packed {
            &mut self.packed
        } else {
            &mut self.plain
        };
        let len = u32::try_from(out.len()).unwrap_or(u32::MAX);
        if let Some(mut header) = out.get_mut(..ROUND_HEADER_LEN) {
            header.put_slice(ROUND_MAGIC);
            header.put_u32(0);
            header.put_u32(len);
            header.put_u64(generation);
            header.put_u64(number);
        }
        let crc = checksum(salt, out.get(CRC_COVERS_FROM..).unwrap_or_default());
        if let Some(mut at) = out.get_mut(4..8) {
            at.put_u32(crc);
        }
        out.resize(blocks(out.len()) * BLOCK_LEN, 0);
        out
    }

    /// Compresses all entries to one. Returns whether that saves a block.
    fn pack(&mut self) -> bool {
        let entries = self.plain.get(ROUND_HEADER_LEN..).unwrap_or_default();
        let (Ok(len), Ok(bound)) = (
            u32::try_from(entries.len()),
            lz4::block::compress_bound(entries.len()),
        ) else {
            return false;
        };
        if blocks(self.plain.len()) == 1 {
            return false;
        }
        let out = &mut self.packed;
        out.clear();
        out.resize(ROUND_HEADER_LEN, 0);
        out.put_u8(PACKED);
        out.put_u32(len);
        let from = out.len();
        out.resize(from + bound, 0);
        let room = out.get_mut(from..).unwrap_or_default();
        let Ok(packed) = lz4::block::compress_to_buffer(entries, None, false, room) else {
            return false;
        };
        out.truncate(from + packed);
        blocks(out.len()) < blocks(self.plain.len())
    }
}

/// Returns the number of blocks for so many bytes.
const fn blocks(len: usize) -> usize {
    len.div_ceil(BLOCK_LEN)
}

/// The header of a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RoundHeader {
    crc: u32,
    pub(super) len: u32,
    pub(super) generation: u64,
    pub(super) number: u64,
}

impl RoundHeader {
    /// Parses a header; `None` if no round starts there. Does not verify the checksum.
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let mut b = bytes.get(..ROUND_HEADER_LEN)?.strip_prefix(ROUND_MAGIC)?;
        let header = Self {
            crc: b.get_u32(),
            len: b.get_u32(),
            generation: b.get_u64(),
            number: b.get_u64(),
        };
        (header.len as usize >= ROUND_HEADER_LEN).then_some(header)
    }

    /// Whether `round` has all bytes of the round, and its checksum is correct.
    pub(super) fn fits(&self, salt: u64, round: &[u8]) -> bool {
        round.len() == self.len as usize
            && round
                .get(CRC_COVERS_FROM..)
                .is_some_and(|covered| checksum(salt, covered) == self.crc)
    }
}

fn checksum(salt: u64, covered: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&salt.to_be_bytes()), covered)
}

/// Returns a valid round with its entries uncompressed. The header is not updated.
pub(super) fn unpacked(round: Vec<u8>) -> Result<Vec<u8>, &'static str> {
    let body = round.get(ROUND_HEADER_LEN..).unwrap_or_default();
    let Some(mut packed) = body.strip_prefix(&[PACKED]) else {
        return Ok(round);
    };
    let len = packed.try_get_u32().unwrap_or_default() as usize;
    if len > packed.len().saturating_mul(PACKED_RATIO_MAX) {
        return Err("a packed entry has a length that cannot be");
    }
    let mut plain = vec![0; ROUND_HEADER_LEN + len];
    let room = plain.get_mut(ROUND_HEADER_LEN..).unwrap_or_default();
    let size = i32::try_from(len).ok();
    match lz4::block::decompress_to_buffer(packed, size, room) {
        Ok(found) if found == len => Ok(plain),
        _ => Err("a packed entry cannot be unpacked"),
    }
}

/// Returns the entries of a valid, uncompressed round.
pub(super) fn entries(round: &[u8]) -> impl Iterator<Item = Result<Entry<'_>, &'static str>> {
    let mut rest = round.get(ROUND_HEADER_LEN..).unwrap_or_default();
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let entry = next_entry(&mut rest).ok_or("an entry is cut off or of an unknown kind");
        if entry.is_err() {
            rest = &[];
        }
        Some(entry)
    })
}

fn next_entry<'a>(rest: &mut &'a [u8]) -> Option<Entry<'a>> {
    let kind = rest.try_get_u8().ok()?;
    let id = rest.try_get_u32().ok()?;
    match kind {
        SEGMENT => {
            let mut topic_id = [0; 16];
            rest.try_copy_to_slice(&mut topic_id).ok()?;
            let name = SegmentName {
                topic_id: TopicId::from_bytes(topic_id),
                partition: rest.try_get_i32().ok()?,
                first_offset: Offset(rest.try_get_i64().ok()?),
            };
            let len = rest.try_get_u16().ok()?;
            let folder = std::str::from_utf8(take(rest, len.into())?).ok()?;
            Some(Entry::Segment { id, name, folder })
        }
        BYTES => {
            let position = rest.try_get_u64().ok()?;
            let len = rest.try_get_u32().ok()?;
            let bytes = take(rest, len as usize)?;
            Some(Entry::Bytes {
                id,
                position,
                bytes,
            })
        }
        COPIED => Some(Entry::Copied {
            id,
            position: rest.try_get_u64().ok()?,
            bytes: Copied::take(rest)?,
        }),
        _ => None,
    }
}

fn take<'a>(rest: &mut &'a [u8], len: usize) -> Option<&'a [u8]> {
    let (taken, after) = rest.split_at_checked(len)?;
    *rest = after;
    Some(taken)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SALT: u64 = 77;

    fn name() -> SegmentName {
        SegmentName {
            topic_id: TopicId::from_u128(9),
            partition: 3,
            first_offset: Offset(1000),
        }
    }

    fn round() -> Vec<u8> {
        let mut buffer = RoundBuffer::default();
        buffer.start();
        buffer.segment(1, &name(), "partitions/t-3");
        buffer.bytes(1, 64, 5).copy_from_slice(b"hello");
        buffer.finish(SALT, 6, 2).to_vec()
    }

    #[test]
    fn a_file_header_reads_back_and_any_flipped_bit_is_noticed() {
        let header = FileHeader {
            salt: SALT,
            first_generation: 12,
            is_closed: true,
        };
        let bytes = header.encode();
        assert_eq!(FileHeader::parse(&bytes), Ok(header));
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(FileHeader::parse(&flipped).is_err(), "bit {bit}");
        }
        assert!(FileHeader::parse(&bytes[..20]).is_err());
    }

    #[test]
    fn a_round_reads_back_and_any_flipped_bit_is_noticed() {
        let bytes = round();
        assert_eq!(bytes.len(), 4096);
        let header = RoundHeader::parse(&bytes).unwrap();
        assert_eq!((header.generation, header.number), (6, 2));
        let len = header.len as usize;
        assert!(header.fits(SALT, &bytes[..len]));
        assert!(!header.fits(SALT + 1, &bytes[..len]), "another file's");
        assert!(bytes[len..].iter().all(|b| *b == 0));
        let read: Vec<_> = entries(&bytes[..len]).collect();
        let folder = "partitions/t-3";
        let expected = [
            Ok(Entry::Segment {
                id: 1,
                name: name(),
                folder,
            }),
            Ok(Entry::Bytes {
                id: 1,
                position: 64,
                bytes: b"hello",
            }),
        ];
        assert_eq!(read, expected);
        for bit in 0..len * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let fits = RoundHeader::parse(&flipped).is_some_and(|h| {
                flipped
                    .get(..h.len as usize)
                    .is_some_and(|r| h.fits(SALT, r))
            });
            assert!(!fits, "bit {bit}");
        }
    }

    #[test]
    fn what_is_alike_is_packed_where_that_saves_a_block() {
        let copy = TailCopy {
            at: 10_010,
            len: 20,
            from: 5_000,
        };
        let made = |count: u8| {
            let mut buffer = RoundBuffer::default();
            buffer.start();
            buffer.segment(1, &name(), "partitions/t-3");
            for i in 0..count {
                let read = |room: &mut [u8]| {
                    room.fill(i);
                    Ok(())
                };
                let copied = buffer.copied(1, 10_000, 100, &[copy], read);
                copied.unwrap();
            }
            let plain = buffer.plain[ROUND_HEADER_LEN..].to_vec();
            (buffer.finish(SALT, 6, 2).to_vec(), plain)
        };
        for (count, blocks, is_packed) in [(1, 1, false), (30, 1, false), (60, 1, true)] {
            let (round, plain) = made(count);
            assert_eq!(round.len(), blocks * BLOCK_LEN, "{count}");
            let len = RoundHeader::parse(&round).unwrap().len as usize;
            let round = round[..len].to_vec();
            assert_eq!(round[ROUND_HEADER_LEN] == PACKED, is_packed, "{count}");
            let unpacked = unpacked(round).unwrap();
            assert_eq!(unpacked[ROUND_HEADER_LEN..], plain, "{count}");
            assert_eq!(entries(&unpacked).count(), usize::from(count) + 1);
        }
    }

    #[test]
    fn a_packed_entry_that_is_damaged_is_an_error() {
        let of = |entry: &[u8]| unpacked([&[0; ROUND_HEADER_LEN], entry].concat());
        assert!(of(&[PACKED]).is_err());
        assert!(of(&[PACKED, 0xff, 0xff, 0xff, 0xff, 1, 2]).is_err());
        assert!(of(&[PACKED, 0, 0, 0, 9, 0x10, b'a']).is_err());
    }

    #[test]
    fn entries_that_are_cut_off_are_errors() {
        let bytes = round();
        let len = RoundHeader::parse(&bytes).unwrap().len as usize;
        let whole = [ROUND_HEADER_LEN, ROUND_HEADER_LEN + 49, len];
        for cut in ROUND_HEADER_LEN..=len {
            let is_whole = entries(&bytes[..cut]).all(|entry| entry.is_ok());
            assert_eq!(is_whole, whole.contains(&cut), "cut at {cut}");
        }
    }
}
