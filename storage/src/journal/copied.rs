//! Encodes the entry for bytes that partly repeat earlier bytes of the segment. The entry has references to these, and only new bytes in full.
//!
//! A FIRE frame repeats records that are in a HOLD. They would be most bytes of the journal; the references take a tenth of that.

use std::io;

use bytes::{Buf, BufMut, Bytes};

use crate::{batch::BatchView, log::TailCopy};

/// Bytes before the pieces: length of all bytes, and number of pieces.
const HEAD_LEN: usize = 8;
/// Bytes of a piece.
pub(super) const PIECE_LEN: usize = 12;

/// An entry with copied and new bytes of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Copied<'a> {
    /// Number of all bytes.
    len: u32,
    pieces: &'a [[u8; PIECE_LEN]],
    own: &'a [u8],
}

/// A reference to earlier bytes of the segment.
struct Piece {
    own_before: usize,
    len: usize,
    /// Distance from the piece back to the same bytes.
    back: u64,
}

impl Piece {
    fn read(bytes: &[u8; PIECE_LEN]) -> Self {
        let mut bytes = bytes.as_slice();
        Self {
            own_before: bytes.get_u32() as usize,
            len: bytes.get_u32() as usize,
            back: bytes.get_u32().into(),
        }
    }
}

/// Encodes `len` bytes of a segment from `position` on, which `read` reads.
pub(super) fn put(
    out: &mut Vec<u8>,
    position: u64,
    len: u32,
    copies: &[TailCopy],
    read: impl FnOnce(&mut [u8]) -> io::Result<()>,
) -> io::Result<()> {
    out.put_u32(len);
    out.put_u32(narrow(copies.len() as u64)?);
    let mut at = position;
    for copy in copies {
        out.put_u32(narrow(copy.at - at)?);
        out.put_u32(copy.len);
        out.put_u32(narrow(copy.at - copy.from)?);
        at = copy.at + u64::from(copy.len);
    }
    // Reads all bytes at once, then removes the copied ones.
    let start = out.len();
    out.resize(start + len as usize, 0);
    read(out.get_mut(start..).unwrap_or_default())?;
    let (mut kept, mut next) = (start, start);
    for copy in copies {
        let end = start + narrow(copy.at - position)? as usize;
        out.copy_within(next..end, kept);
        kept += end - next;
        next = end + copy.len as usize;
    }
    out.copy_within(next.., kept);
    out.truncate(kept + out.len() - next);
    Ok(())
}

/// Converts a length or distance in a segment. Segments are shorter than 4 GiB.
fn narrow(n: u64) -> io::Result<u32> {
    u32::try_from(n).map_err(io::Error::other)
}

impl<'a> Copied<'a> {
    /// Decodes the entry at the beginning of `rest` and removes it there; `None` if its lengths do not match.
    pub(super) fn take(rest: &mut &'a [u8]) -> Option<Self> {
        if rest.remaining() < HEAD_LEN {
            return None;
        }
        let len = rest.get_u32();
        let count = rest.get_u32() as usize;
        let (pieces, after) = rest.split_at_checked(count.checked_mul(PIECE_LEN)?)?;
        let (pieces, _) = pieces.as_chunks();
        let (mut named, mut own_between) = (0usize, 0usize);
        for piece in pieces.iter().map(Piece::read) {
            named = named.checked_add(piece.len)?;
            own_between = own_between.checked_add(piece.own_before)?;
        }
        let own_len = (len as usize).checked_sub(named)?;
        if own_between > own_len {
            return None;
        }
        let (own, after) = after.split_at_checked(own_len)?;
        *rest = after;
        Some(Self { len, pieces, own })
    }

    /// Returns the number of all bytes.
    pub(super) fn len(&self) -> usize {
        self.len as usize
    }

    /// Whether `all` can be the bytes of this entry: the new bytes are equal, and the length matches.
    pub(super) fn fits(&self, all: &[u8]) -> bool {
        let (mut all, mut own) = (all, self.own);
        for piece in self.pieces.iter().map(Piece::read) {
            let (before, after) = own.split_at(piece.own_before);
            let rest = all.strip_prefix(before);
            let Some(rest) = rest.and_then(|rest| rest.get(piece.len..)) else {
                return false;
            };
            all = rest;
            own = after;
        }
        all == own
    }

    /// Returns all bytes of the entry, which belong at `position`. `read` reads earlier bytes of the segment.
    pub(super) fn rebuild(
        &self,
        position: u64,
        read: impl Fn(&mut [u8], u64) -> io::Result<()>,
    ) -> io::Result<Vec<u8>> {
        let mut out = Vec::with_capacity(self.len as usize);
        let mut own = self.own;
        for piece in self.pieces.iter().map(Piece::read) {
            let (before, after) = own.split_at(piece.own_before);
            out.extend_from_slice(before);
            own = after;
            let from = (position + out.len() as u64).checked_sub(piece.back);
            let from = from.filter(|from| from + piece.len as u64 <= position);
            let from = from.ok_or(io::ErrorKind::InvalidData)?;
            let start = out.len();
            out.resize(start + piece.len, 0);
            read(out.get_mut(start..).unwrap_or_default(), from)?;
        }
        out.extend_from_slice(own);
        Ok(out)
    }
}

/// Whether bytes are complete, valid batches. The journal's checksums do not cover copied bytes, so those of the batches are verified.
pub(super) fn are_whole_batches(bytes: Vec<u8>) -> bool {
    let mut rest = Bytes::from(bytes);
    while !rest.is_empty() {
        let Ok(header) = crate::batch::BatchHeader::parse(&rest) else {
            return false;
        };
        if header.total_len() > rest.len() {
            return false;
        }
        let batch = BatchView::parse(rest.split_to(header.total_len()));
        if !batch.is_ok_and(|batch| batch.verify_crc()) {
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A file whose bytes from `position` on have copies of earlier ones in them.
    fn file_and_copies(
        position: usize,
        parts: &[(Vec<u8>, usize, usize)],
    ) -> (Vec<u8>, Vec<TailCopy>) {
        let mut file: Vec<u8> = (0..=250).cycle().step_by(7).take(position).collect();
        let mut copies = Vec::new();
        for (own, from, len) in parts {
            file.extend_from_slice(own);
            let from = from % position;
            let len = (*len).min(position - from);
            copies.push(TailCopy {
                at: file.len() as u64,
                from: from as u64,
                len: u32::try_from(len).unwrap(),
            });
            file.extend_from_within(from..from + len);
        }
        file.extend_from_slice(b"end");
        (file, copies)
    }

    fn read_of(file: &[u8]) -> impl Fn(&mut [u8], u64) -> io::Result<()> {
        move |buf, at| {
            let from = usize::try_from(at).unwrap();
            buf.copy_from_slice(&file[from..from + buf.len()]);
            Ok(())
        }
    }

    proptest! {
        #[test]
        fn what_is_named_comes_back_from_the_segment(
            position in 1usize..500,
            parts in proptest::collection::vec(
                (proptest::collection::vec(any::<u8>(), 0..40), 0usize..500, 0usize..300), 0..8),
        ) {
            let (file, copies) = file_and_copies(position, &parts);
            let tail = &file[position..];
            let mut out = vec![9; 5];
            let len = u32::try_from(tail.len()).unwrap();
            put(&mut out, position as u64, len, &copies, |room| {
                room.copy_from_slice(tail);
                Ok(())
            }).unwrap();
            let own = tail.len() - copies.iter().map(|c| c.len as usize).sum::<usize>();
            prop_assert_eq!(out.len(), 5 + HEAD_LEN + copies.len() * PIECE_LEN + own);
            out.extend_from_slice(b"next");
            let mut rest = &out[5..];
            let copied = Copied::take(&mut rest).unwrap();
            prop_assert_eq!(rest, b"next");
            let rebuilt = copied.rebuild(position as u64, read_of(&file[..position])).unwrap();
            prop_assert_eq!(&rebuilt[..], tail);
            prop_assert!(copied.fits(tail));
            prop_assert!(!copied.fits(&tail[1..]));
        }

        #[test]
        fn any_bytes_are_taken_or_refused_without_panic(
            bytes in proptest::collection::vec(prop_oneof![Just(0u8), any::<u8>()], 0..100),
            position in 0u64..200,
        ) {
            let file = vec![1; 200];
            if let Some(copied) = Copied::take(&mut &bytes[..]) {
                let _ = copied.rebuild(position, read_of(&file));
                let _ = copied.fits(&file);
            }
        }
    }

    #[test]
    fn damaged_batches_are_noticed() {
        let header = crate::batch::BatchHeader::parse(&[0; 61]);
        assert!(header.is_err());
        assert!(are_whole_batches(Vec::new()));
        assert!(!are_whole_batches(vec![0; 100]));
    }
}
