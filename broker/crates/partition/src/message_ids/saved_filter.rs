//! Saves the filter of message ids, so that a start reads it in a second or two. Without the file, a start would read the whole index to
//! make the filter. The file has a base, which is the filter's bits, and behind it the ids of each later run (`format.rs` has the drawing).
//!
//! If the filter lacked an id, a duplicate could be accepted. Therefore *the file is used only if it has the last run of the index*. The
//! ids of a run are appended to the file before the index takes the run in. They are appended only if the file is known to have all earlier
//! runs; after a failure, nothing is appended until a new base is written. So if all checksums up to the last run are right, all earlier
//! runs are there, too. The names of runs are random: a counter could use a name twice after a crash, or in a folder that was restored. Ids
//! that the index lacks do no harm.
//!
//! Appended ids are not synced. After a power loss, the file may lack runs, and then the filter is made again.

mod format;
mod tail;

use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use storage::disk::{Disk, RealDisk};
use tracing::{info, warn};

pub(super) use self::format::RunName;
use self::{
    format::{Checked, Header, Summing},
    tail::Tail,
};
use super::filter::{Filter, Shape, Slice};
use crate::background::pace;

/// The shortest time between two bases, even if many ids come all the time.
const BETWEEN_BASES: Duration = Duration::from_secs(30);
/// A new base waits until no run has come for this time, since producers need the CPU while runs follow each other.
const QUIET: Duration = Duration::from_secs(30);
/// If no runs are coming, a new base is written when the appended runs, which a start must read, are longer than 1 / this of the old base.
const PART_WHEN_QUIET: u64 = 4;
/// While runs are coming, a new base is written only when the appended runs are longer than 1 / this of the old base.
const PART_WHEN_BUSY: u64 = 1;
/// The time until the next attempt if a base could not be written.
const AFTER_FAILURE: Duration = Duration::from_mins(10);
/// A base is not written if it would take more than 1 / this of the free disk space: the broker can do without it.
const PART_OF_ROOM: u64 = 4;

/// The file of the saved filter, and the one that is to replace it.
#[derive(Debug)]
pub(super) struct SavedFilter {
    path: PathBuf,
    key: [u8; 16],
    /// The name of the index's last run; `None` if it is unknown.
    last: Option<RunName>,
    /// Whether there is a file that was not yet checked against the index.
    is_unread: bool,
    /// The end of the file, if the file has all runs of the index.
    current: Option<Tail>,
    /// The end of the next file, while its base is being written.
    next: Option<Tail>,
    /// The earliest time of the next base.
    next_base_at: Instant,
    /// When the last run was appended.
    last_at: Instant,
}

impl SavedFilter {
    /// Opens the saved filter of an index with this hash key and last run. The file is checked only when it is first needed, since that
    /// reads all appended runs. A file that does not fit the index is removed then.
    pub(super) fn open(path: PathBuf, key: [u8; 16], last: Option<RunName>) -> Self {
        let is_unread = last.is_some() && path.exists();
        let mut saved = Self {
            path,
            key,
            last,
            is_unread,
            current: None,
            next: None,
            next_base_at: pace::now(),
            last_at: pace::now(),
        };
        if !is_unread {
            saved.discard();
        }
        saved
    }

    /// Checks the file if that was not done yet, and finds its end.
    fn read_on(&mut self) {
        let Some(last) = self.last.filter(|_| self.is_unread) else {
            return;
        };
        self.is_unread = false;
        match Tail::find(&self.path, self.key, last) {
            Ok(tail) => self.current = Some(tail),
            Err(error) => {
                info!(%error, "the saved filter of message ids does not fit their index");
                self.discard();
            }
        }
    }

    /// Returns the name of the index's last run.
    pub(super) fn last(&self) -> Option<RunName> {
        self.last
    }

    /// Appends the ids of a run. The index must take the run in only afterwards.
    pub(super) fn append(
        &mut self,
        run: RunName,
        ids: &(impl ExactSizeIterator<Item = u128> + Clone),
    ) {
        self.read_on();
        self.last_at = pace::now();
        let appended = [&mut self.current, &mut self.next]
            .into_iter()
            .flatten()
            .try_for_each(|tail| tail.append(run, ids.clone()));
        if let Err(error) = appended {
            warn!(%error, "message ids cannot be saved for the filter of the next start; it is saved anew later");
            self.discard();
        }
    }

    /// Notes that the index has taken a run in.
    pub(super) fn taken_in(&mut self, run: RunName) {
        self.last = Some(run);
    }

    /// Notes that the index may or may not have taken a run in. Nothing is saved before the next run.
    pub(super) fn doubt(&mut self) {
        self.last = None;
        self.discard();
    }

    /// Removes the saved filter. Nothing is appended until a new base is written.
    pub(super) fn discard(&mut self) {
        self.is_unread = false;
        (self.current, self.next) = (None, None);
        // A file that cannot be removed lacks the next runs, so it is not used.
        for path in [&self.path, &self.path_of_next()] {
            let _ = std::fs::remove_file(path);
        }
    }

    /// Opens the saved filter for reading. Runs can be appended meanwhile.
    pub(super) fn saved(&mut self) -> io::Result<Saved> {
        self.read_on();
        self.end()?;
        let mut from = Checked::open(&self.path)?;
        let header = Header::read(&mut from, self.key)?;
        Ok(Saved { from, header })
    }

    /// Returns the position behind the last run.
    ///
    /// # Errors
    /// `NotFound` if no filter is saved.
    pub(super) fn end(&self) -> io::Result<u64> {
        let tail = self.current.as_ref().ok_or(io::ErrorKind::NotFound)?;
        Ok(tail.end)
    }

    /// Returns whether a new base must be written: the filter is not saved, or many ids were appended.
    pub(super) fn wants_base(&self) -> bool {
        let part = if self.last_at.elapsed() < QUIET {
            PART_WHEN_BUSY
        } else {
            PART_WHEN_QUIET
        };
        self.last.is_some()
            && !self.is_unread
            && self.current.as_ref().is_none_or(|tail| tail.is_long(part))
            && pace::now() >= self.next_base_at
    }

    /// Begins a new file with the filter's present bits. No run may be written during the call. The ids of later runs are appended to both
    /// files.
    pub(super) fn begin(&mut self, filter: &Filter) -> io::Result<Base> {
        self.next_base_at = pace::now() + AFTER_FAILURE;
        let run = self.last.ok_or(io::ErrorKind::NotFound)?;
        let slices = filter.slices();
        let shapes: Vec<Shape> = slices.iter().map(|slice| slice.shape()).collect();
        let header = Header { shapes, run };
        let path = self.path_of_next();
        if let Err(error) = check_room(&path, header.base_end()) {
            // Without a new base, the appended runs would grow without limit.
            self.discard();
            return Err(error);
        }
        let file = File::create(&path)?;
        let crc = header.write(&file, self.key)?;
        self.next = Some(Tail::at(&path, header.base_end(), header.base_end(), crc)?);
        Ok(Base { file, slices, crc })
    }

    /// Replaces the old file with the new one, unless the base could not be written or runs could not be appended to it.
    pub(super) fn finish(&mut self, written: io::Result<()>) -> io::Result<()> {
        let next = self.next.take();
        let path = self.path_of_next();
        let put = written.and_then(|()| match next {
            Some(tail) => RealDisk.rename(&path, &self.path).map(|()| tail),
            None => Err(io::Error::other("message ids could not be appended")),
        });
        if put.is_err() {
            let _ = std::fs::remove_file(&path);
        }
        self.current = Some(put?);
        self.next_base_at = pace::now() + BETWEEN_BASES;
        Ok(())
    }

    fn path_of_next(&self) -> PathBuf {
        self.path.with_extension("filter.new")
    }
}

/// A base that is being written, while runs are appended behind it.
#[derive(Debug)]
pub(super) struct Base {
    file: File,
    slices: Arc<Vec<Arc<Slice>>>,
    crc: u32,
}

impl Base {
    /// Writes the filter's bits; they are durable when this returns.
    pub(super) fn write(&self) -> io::Result<()> {
        let mut to = Summing::new(&self.file, self.crc);
        for line in self.slices.iter().flat_map(|slice| slice.lines()) {
            to.put(line.map(u64::to_be_bytes).as_flattened())?;
        }
        to.seal()?;
        self.file.sync_all()
    }
}

/// A saved filter that is being read.
#[derive(Debug)]
pub(super) struct Saved {
    from: Checked,
    header: Header,
}

impl Saved {
    /// Returns a filter with the saved shape, but without its bits.
    pub(super) fn empty(&self) -> Filter {
        Filter::of(&self.header.shapes)
    }

    /// Adds the saved bits, and the ids of all runs up to `end`, to a filter.
    pub(super) fn read_into(mut self, filter: &Filter, end: u64) -> io::Result<()> {
        let header_crc = self.from.crc;
        for (at, shape) in self.header.shapes.iter().enumerate() {
            let mut word = 0;
            self.from.pieces(shape.words * 8, &mut |piece| {
                let (words, _) = piece.as_chunks::<8>();
                let bits = words.iter().map(|word| u64::from_be_bytes(*word));
                filter.set(at, word, bits);
                word += words.len();
            })?;
        }
        self.from.check()?;
        self.from.crc = header_crc;
        while self.from.at < end {
            self.from.run(&mut |piece| {
                let (ids, _) = piece.as_chunks::<16>();
                filter.add(ids.iter().map(|id| u128::from_be_bytes(*id)));
            })?;
        }
        Ok(())
    }
}

fn check_room(path: &Path, bytes: u64) -> io::Result<()> {
    let stat = rustix::fs::statvfs(path.parent().unwrap_or(path))?;
    if stat.f_bavail.saturating_mul(stat.f_frsize) / PART_OF_ROOM < bytes {
        return Err(io::ErrorKind::StorageFull.into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const KEY: [u8; 16] = *b"the index's key.";

    /// Returns the ids of a run, which look random.
    fn ids(run: u64) -> Vec<u128> {
        let spread = |n: u64| u128::from(n).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
        (run * 100..run * 100 + 5).map(spread).collect()
    }

    fn append(saved: &mut SavedFilter, run: u64) {
        saved.append(run.into(), &ids(run).into_iter());
        saved.taken_in(run.into());
    }

    /// Saves a small filter with run 1. Run 2 is appended while the base is written, and run 3 afterwards.
    fn saved_with_three_runs(path: &Path) -> SavedFilter {
        let filter = Filter::of(&[Shape {
            words: 64,
            probes: 7,
            room: 1_000,
            ids: 0,
        }]);
        filter.add(ids(1).into_iter());
        let mut saved = SavedFilter::open(path.to_owned(), KEY, Some(1));
        assert!(saved.wants_base());
        let base = saved.begin(&filter).unwrap();
        append(&mut saved, 2);
        let written = base.write();
        saved.finish(written).unwrap();
        append(&mut saved, 3);
        assert!(!saved.wants_base());
        saved
    }

    /// Returns the filter that a start reads.
    fn loaded(path: &Path, key: [u8; 16], last: u128) -> io::Result<Filter> {
        let mut opened = SavedFilter::open(path.to_owned(), key, Some(last));
        let saved = opened.saved()?;
        let filter = saved.empty();
        saved.read_into(&filter, opened.end()?)?;
        Ok(filter)
    }

    fn has(filter: &Filter, runs: &[u64]) -> bool {
        let all = runs.iter().flat_map(|run| ids(*run));
        filter.may_have_of(all).len() == runs.len() * 5
    }

    #[test]
    fn a_start_finds_all_runs_again_and_goes_on_from_there() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ids.filter");
        drop(saved_with_three_runs(&path));
        assert!(has(&loaded(&path, KEY, 3).unwrap(), &[1, 2, 3]));
        let mut saved = SavedFilter::open(path.clone(), KEY, Some(3));
        append(&mut saved, 4);
        let filter = loaded(&path, KEY, 4).unwrap();
        assert!(has(&filter, &[1, 2, 3, 4]) && !has(&filter, &[5]));
    }

    #[test]
    fn a_new_base_waits_for_a_pause_until_too_much_was_appended() {
        let dir = tempfile::tempdir().unwrap();
        let mut saved = saved_with_three_runs(&dir.path().join("ids.filter"));
        saved.next_base_at = pace::now();
        let tail = saved.current.as_mut().unwrap();
        tail.from = 100 << 20;
        tail.end = tail.from + (60 << 20);
        assert!(!saved.wants_base());
        saved.last_at = saved.last_at.checked_sub(QUIET).unwrap();
        assert!(saved.wants_base());
        saved.last_at = pace::now();
        saved.current.as_mut().unwrap().end += 60 << 20;
        assert!(saved.wants_base());
    }

    /// The file may have runs that the index lacks, but the index must not have runs that the file lacks.
    #[test]
    fn the_file_is_used_only_if_it_has_the_last_run() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ids.filter");
        drop(saved_with_three_runs(&path));
        let bytes = fs::read(&path).unwrap();
        for last in 1..=3 {
            assert!(has(&loaded(&path, KEY, last).unwrap(), &[1, 2, 3]));
        }
        assert!(loaded(&path, KEY, 4).is_err());
        assert!(!path.exists(), "what does not fit is removed");
        fs::write(&path, &bytes).unwrap();
        assert!(loaded(&path, [0; 16], 3).is_err(), "of another index");
        fs::write(&path, &bytes).unwrap();
        let mut unknown = SavedFilter::open(path, KEY, None);
        assert!(unknown.saved().is_err() && !unknown.wants_base());
    }

    #[test]
    fn whole_runs_before_a_torn_one_are_used() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ids.filter");
        drop(saved_with_three_runs(&path));
        let bytes = fs::read(&path).unwrap();
        let second_ends = bytes.len() - (16 + 4 + 5 * 16 + 4);
        for len in 0..bytes.len() {
            fs::write(&path, &bytes[..len]).unwrap();
            assert!(loaded(&path, KEY, 3).is_err(), "{len} bytes");
            fs::write(&path, &bytes[..len]).unwrap();
            let before = loaded(&path, KEY, 2);
            assert_eq!(before.is_ok(), len >= second_ends, "{len} bytes");
            assert!(before.is_ok_and(|filter| has(&filter, &[1, 2])) || len < second_ends);
        }
        // The next run replaces the torn one.
        fs::write(&path, &bytes[..bytes.len() - 1]).unwrap();
        let mut saved = SavedFilter::open(path.clone(), KEY, Some(2));
        append(&mut saved, 4);
        assert!(has(&loaded(&path, KEY, 4).unwrap(), &[1, 2, 4]));
    }

    #[test]
    fn a_file_with_a_flipped_bit_is_not_used() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ids.filter");
        drop(saved_with_three_runs(&path));
        let bytes = fs::read(&path).unwrap();
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1 << (at % 8);
            fs::write(&path, &flipped).unwrap();
            assert!(loaded(&path, KEY, 3).is_err(), "byte {at}");
        }
    }

    /// A run in the middle may be lost in a power loss, or may never have been appended.
    #[test]
    fn no_run_may_be_missing() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ids.filter");
        drop(saved_with_three_runs(&path));
        let mut bytes = fs::read(&path).unwrap();
        let run = 16 + 4 + 5 * 16 + 4;
        let second = bytes.len() - 2 * run..bytes.len() - run;
        let mut zeros = bytes.clone();
        zeros[second.clone()].fill(0);
        fs::write(&path, &zeros).unwrap();
        assert!(loaded(&path, KEY, 3).is_err());
        bytes.drain(second);
        fs::write(&path, &bytes).unwrap();
        assert!(loaded(&path, KEY, 3).is_err());
    }

    #[test]
    fn after_a_failure_nothing_is_saved_until_the_next_base() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ids.filter");
        let mut saved = saved_with_three_runs(&path);
        let filter = Filter::default();
        let base = saved.begin(&filter).unwrap();
        saved.doubt();
        let written = base.write();
        assert!(saved.finish(written).is_err() && !path.exists());
        append(&mut saved, 4);
        assert!(saved.saved().is_err() && !path.exists());
        let base = saved.begin(&filter).unwrap();
        let written = base.write();
        saved.finish(written).unwrap();
        assert!(loaded(&path, KEY, 4).is_ok());
    }
}
