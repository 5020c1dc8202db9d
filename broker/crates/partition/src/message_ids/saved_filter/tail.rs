//! Appends the ids of runs to a saved filter.

use std::{
    fs::{File, OpenOptions},
    io::{self, Seek, SeekFrom},
    path::Path,
};

use super::format::{Checked, Header, RunName, Summing};

/// The filter's bits are not written again before this many bytes were appended, however few bits there are. A start adds that many ids, a
/// million, in a moment.
const TAIL_BYTES_MIN: u64 = 16 << 20;

/// The end of a saved filter's file, where runs are appended.
#[derive(Debug)]
pub(super) struct Tail {
    file: File,
    /// The position of the first run.
    pub(super) from: u64,
    /// The position of the next run.
    pub(super) end: u64,
    /// The checksum so far. That of the next run continues it.
    crc: u32,
}

impl Tail {
    /// Finds the end of a file. Returns an error if the file lacks the run `last`; if it has that run, it has all earlier ones. Cuts off a
    /// torn run behind the last whole one: the index does not have that run.
    pub(super) fn find(path: &Path, key: [u8; 16], last: RunName) -> io::Result<Self> {
        let mut from = Checked::open(path)?;
        let header = Header::read(&mut from, key)?;
        let begin = header.base_end();
        from.skip_to(begin)?;
        let (mut end, mut crc) = (begin, from.crc);
        let mut has_last = header.run == last;
        while let Ok(run) = from.run(&mut |_| {}) {
            (end, crc) = (from.at, from.crc);
            has_last |= run == last;
        }
        if !has_last {
            return Err(io::Error::other("it lacks the last run"));
        }
        let tail = Self::at(path, begin, end, crc)?;
        tail.file.set_len(end)?;
        Ok(tail)
    }

    pub(super) fn at(path: &Path, from: u64, end: u64, crc: u32) -> io::Result<Self> {
        let mut file = OpenOptions::new().write(true).open(path)?;
        file.seek(SeekFrom::Start(end))?;
        Ok(Self {
            file,
            from,
            end,
            crc,
        })
    }

    pub(super) fn append(
        &mut self,
        run: RunName,
        ids: impl ExactSizeIterator<Item = u128>,
    ) -> io::Result<()> {
        let count = u32::try_from(ids.len()).map_err(io::Error::other)?;
        let mut to = Summing::new(&self.file, self.crc);
        to.put(&run.to_be_bytes())?;
        to.put(&count.to_be_bytes())?;
        for id in ids {
            to.put(&id.to_be_bytes())?;
        }
        self.crc = to.seal()?;
        self.end = self.file.stream_position()?;
        Ok(())
    }

    /// Returns whether the appended runs are longer than 1 / `part` of the base, which is the part with the filter's bits.
    pub(super) fn is_long(&self, part: u64) -> bool {
        self.end - self.from > TAIL_BYTES_MIN.max(self.from / part)
    }
}
