//! Keeps records in a temporary file, so that millions of them take little memory.

use std::{
    fs::File,
    io::{BufWriter, Write},
    os::unix::fs::FileExt,
};

use anyhow::Context;

const FAILED: &str = "cannot use a temporary file; set TMPDIR to a folder with enough space";

/// A file without a name. The system removes it when the program ends.
pub(super) struct Spool {
    file: BufWriter<File>,
    end: u64,
}

/// The place of an entry in a [`Spool`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Spooled {
    start: u64,
    len: usize,
}

impl Spool {
    pub(super) fn create() -> anyhow::Result<Self> {
        Ok(Self {
            file: BufWriter::new(tempfile::tempfile().context(FAILED)?),
            end: 0,
        })
    }

    pub(super) fn push(&mut self, entry: &[u8]) -> anyhow::Result<Spooled> {
        self.file.write_all(entry).context(FAILED)?;
        let (start, len) = (self.end, entry.len());
        self.end += len as u64;
        Ok(Spooled { start, len })
    }

    pub(super) fn read(&mut self, place: Spooled) -> anyhow::Result<Vec<u8>> {
        self.file.flush().context(FAILED)?;
        let mut entry = vec![0; place.len];
        let read = self.file.get_ref().read_exact_at(&mut entry, place.start);
        read.context(FAILED).map(|()| entry)
    }
}
