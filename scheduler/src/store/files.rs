//! Manages the files with runs. Each span of due times has one file that is written to.

use std::{
    collections::{HashSet, btree_map::Entry},
    io,
    sync::Arc,
};

use storage::disk::{DiskFile, OpenMode};

use super::{
    StoreOptions, TimerStore,
    run::{self, Known, Run},
    span::{FileName, RUNS_SUFFIX, Span},
};
use crate::timer_key::TimerKey;

/// The file with the runs of a span.
#[derive(Debug)]
pub(super) struct SpanFile {
    pub(super) name: FileName,
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) len: u64,
    pub(super) unsynced: bool,
}

impl SpanFile {
    /// Writes a run at the end of the file. Returns `None` if there are no entries.
    pub(super) fn append(&mut self, entries: &[(TimerKey, Known)]) -> io::Result<Option<Run>> {
        let run = run::write(&self.file, self.len, self.name, entries)?;
        if let Some(run) = &run {
            self.len = run.info.end();
            self.unsynced = true;
        }
        Ok(run)
    }
}

impl TimerStore {
    /// Returns the file to which the next run of the span is written.
    pub(super) fn file(&mut self, span: Span) -> io::Result<&mut SpanFile> {
        match self.files.entry(span) {
            Entry::Occupied(file) => Ok(file.into_mut()),
            Entry::Vacant(place) => {
                let number = self.next_file;
                let name = FileName { span, number };
                let StoreOptions { dir, disk, .. } = &self.options;
                disk.create_dir_all(dir)?;
                let file = disk.open(&name.path(dir), OpenMode::Create)?;
                self.next_file += 1;
                Ok(place.insert(SpanFile {
                    name,
                    file,
                    len: 0,
                    unsynced: true,
                }))
            }
        }
    }
}

/// Removes all run files except `kept`. Returns a number that no run file had.
pub(super) fn remove_runs(options: &StoreOptions, kept: &HashSet<FileName>) -> io::Result<u64> {
    let kept: HashSet<_> = kept.iter().map(|file| file.name()).collect();
    let mut next = 0;
    for (name, is_dir) in options.disk.list(&options.dir)? {
        if !is_dir && name.ends_with(RUNS_SUFFIX) {
            next = next.max(FileName::number_in(&name).map_or(0, |number| number + 1));
            if !kept.contains(&name) {
                options.disk.remove_file(&options.dir.join(name))?;
            }
        }
    }
    Ok(next)
}
