//! The file of the saved filter.
//!
//! ```text
//! index/message-ids.filter
//!
//!  0  magic     8 bytes   "CRNIDF1\0"
//!  8  version   u32       2
//! 12  slices    u32
//! 16  hash key  16 bytes  of the index that the filter belongs to
//! 32  run       16 bytes  name of the index's last run when this file was begun
//! 48  slices, 32 bytes each: words u64 | room u64 | ids u64 | probes u32 | zero u32
//!  .  crc       u32       CRC32C of all before
//!  .  the slices' words, u64 each
//!  .  crc       u32       CRC32C, continued from the header's
//!  .  then for each run since:
//!       run     16 bytes  its name
//!       count   u32
//!       ids     16 bytes each, as the filter knows them
//!       crc     u32       CRC32C, continued from that of the run before; the first from the header's
//! ```
//! The filter is used only if the file is undamaged up to the last run of the index.

use std::{
    fs::File,
    io::{self, BufReader, Read, Seek, SeekFrom, Write},
    path::Path,
};

use crc32c::crc32c_append;

use crate::message_ids::filter::Shape;

const MAGIC: &[u8; 8] = b"CRNIDF1\0";
/// The version must also change if ids are mixed in another way, or set other bits.
const VERSION: u32 = 2;
/// More slices than any filter has. This limits what a damaged header can announce.
const SLICES_MAX: u32 = 16;
/// The number of bytes that are read or written at once. It is a multiple of an id's size.
const PIECE_BYTES: usize = 64 << 10;
const HEAD_BYTES: u64 = 48;
const SHAPE_BYTES: u64 = 32;
const CRC_BYTES: u64 = 4;

/// Names a run of ids.
pub(in crate::message_ids) type RunName = u128;

#[derive(Debug)]
pub(super) struct Header {
    pub(super) shapes: Vec<Shape>,
    pub(super) run: RunName,
}

impl Header {
    pub(super) fn read(from: &mut Checked, key: [u8; 16]) -> io::Result<Self> {
        let refused = |why: &str| Err(io::Error::other(why));
        let magic: [u8; 8] = from.take()?;
        let version = u32::from_be_bytes(from.take()?);
        let slices = u32::from_be_bytes(from.take()?);
        if magic != *MAGIC || version != VERSION || slices > SLICES_MAX {
            return refused("it has another format");
        }
        let whose: [u8; 16] = from.take()?;
        if whose != key {
            return refused("it is of another index");
        }
        let run = RunName::from_be_bytes(from.take()?);
        let shapes = (0..slices).map(|_| Shape::read(from));
        let shapes = shapes.collect::<io::Result<_>>()?;
        from.check()?;
        let header = Self { shapes, run };
        // The reader allocates as much memory as the header announces, so the file must be that long.
        if header.base_end() > from.len {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(header)
    }

    /// Writes the header, and returns its checksum, which the next ones continue.
    pub(super) fn write(&self, file: &File, key: [u8; 16]) -> io::Result<u32> {
        let slices = u32::try_from(self.shapes.len()).map_err(io::Error::other)?;
        let mut to = Summing::new(file, 0);
        to.put(MAGIC)?;
        to.put(&VERSION.to_be_bytes())?;
        to.put(&slices.to_be_bytes())?;
        to.put(&key)?;
        to.put(&self.run.to_be_bytes())?;
        for shape in &self.shapes {
            for number in [shape.words, shape.room, shape.ids] {
                to.put(&number.to_be_bytes())?;
            }
            to.put(&shape.probes.to_be_bytes())?;
            to.put(&[0; 4])?;
        }
        to.seal()
    }

    /// Returns the position of the first run.
    pub(super) fn base_end(&self) -> u64 {
        let slice = |shape: &Shape| SHAPE_BYTES + shape.words * 8;
        HEAD_BYTES + self.shapes.iter().map(slice).sum::<u64>() + 2 * CRC_BYTES
    }
}

impl Shape {
    fn read(from: &mut Checked) -> io::Result<Self> {
        let words = u64::from_be_bytes(from.take()?);
        let room = u64::from_be_bytes(from.take()?);
        let ids = u64::from_be_bytes(from.take()?);
        let probes = u32::from_be_bytes(from.take()?);
        let _zero: [u8; 4] = from.take()?;
        Ok(Self {
            words,
            probes,
            room,
            ids,
        })
    }
}

/// Reads with a running checksum.
#[derive(Debug)]
pub(super) struct Checked {
    file: BufReader<File>,
    len: u64,
    pub(super) at: u64,
    pub(super) crc: u32,
}

impl Checked {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        Ok(Self {
            len: file.metadata()?.len(),
            file: BufReader::with_capacity(PIECE_BYTES, file),
            at: 0,
            crc: 0,
        })
    }

    fn fill(&mut self, bytes: &mut [u8]) -> io::Result<()> {
        self.file.read_exact(bytes)?;
        self.crc = crc32c_append(self.crc, bytes);
        self.at += bytes.len() as u64;
        Ok(())
    }

    fn take<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.fill(&mut bytes)?;
        Ok(bytes)
    }

    /// Reads this many bytes, and passes them to `each` in pieces of whole words and ids.
    pub(super) fn pieces(&mut self, bytes: u64, each: &mut dyn FnMut(&[u8])) -> io::Result<()> {
        let end = self.at + bytes;
        let mut piece = Vec::new();
        while self.at < end {
            let left = usize::try_from(end - self.at).unwrap_or(usize::MAX);
            piece.resize(left.min(PIECE_BYTES), 0);
            self.fill(&mut piece)?;
            each(&piece);
        }
        Ok(())
    }

    /// Reads a run and returns its name. `each` gets the ids before their checksum is checked.
    pub(super) fn run(&mut self, each: &mut dyn FnMut(&[u8])) -> io::Result<RunName> {
        let run = RunName::from_be_bytes(self.take()?);
        let count = u32::from_be_bytes(self.take()?);
        self.pieces(u64::from(count) * 16, each)?;
        self.check()?;
        Ok(run)
    }

    /// Reads a checksum, and returns an error if it is not that of the bytes read so far.
    pub(super) fn check(&mut self) -> io::Result<()> {
        let mut stored = [0; 4];
        self.file.read_exact(&mut stored)?;
        self.at += CRC_BYTES;
        if u32::from_be_bytes(stored) != self.crc {
            return Err(io::Error::other("it is damaged"));
        }
        Ok(())
    }

    pub(super) fn skip_to(&mut self, position: u64) -> io::Result<()> {
        self.at = self.file.seek(SeekFrom::Start(position))?;
        Ok(())
    }
}

/// Writes with a running checksum.
pub(super) struct Summing<'a> {
    file: &'a File,
    pub(super) crc: u32,
    piece: Vec<u8>,
}

impl<'a> Summing<'a> {
    pub(super) fn new(file: &'a File, crc: u32) -> Self {
        Self {
            file,
            crc,
            piece: Vec::with_capacity(PIECE_BYTES),
        }
    }

    pub(super) fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.piece.len() + bytes.len() > PIECE_BYTES {
            self.pass_on()?;
        }
        self.piece.extend_from_slice(bytes);
        Ok(())
    }

    fn pass_on(&mut self) -> io::Result<()> {
        self.crc = crc32c_append(self.crc, &self.piece);
        self.file.write_all(&self.piece)?;
        self.piece.clear();
        Ok(())
    }

    /// Writes the rest and the checksum, and returns the checksum.
    pub(super) fn seal(mut self) -> io::Result<u32> {
        self.pass_on()?;
        self.file.write_all(&self.crc.to_be_bytes())?;
        Ok(self.crc)
    }
}
