//! Joins many small runs into few.
//!
//! Each memtable that is written adds one run to the file of each span that it has timers for. If timers arrive slowly
//! or are spread over years, there are thousands of runs with one or two blocks. So small runs of one file are joined:
//! their timers are written as one run at the end of the file, and this run takes the place of the first small one. The
//! small runs stay in the file, so an older manifest is still valid.

use std::collections::{BTreeMap, HashSet};

use super::{
    StoreError, TimerStore,
    merge::Merge,
    run::{self, Run},
    span::Span,
};

/// The largest run that is joined, in blocks. It has about four thousand timers. A join reads and writes 2 MB at most,
/// and its partition waits for it.
const SMALL_BLOCKS: u32 = 32;

impl TimerStore {
    /// Joins small runs of one file. Returns false if no file has enough of them. Blocks on the disk.
    pub fn join_runs(&mut self) -> Result<bool, StoreError> {
        let places = self.joinable().unwrap_or_default();
        let Some(first) = places.first().copied() else {
            return Ok(false);
        };
        let small: Vec<Run> = places
            .iter()
            .filter_map(|at| self.runs.get(*at).cloned())
            .collect();
        let mut merge = Merge::new(&small, None);
        let mut entries = Vec::new();
        while let Some(entry) = merge.next()? {
            entries.push(entry);
        }
        let mut joined = None;
        if let Some(span) = small.first().map(|run| run.info.file.span) {
            let file = self.file(span)?;
            joined = run::write(&file.file, file.len, file.name, &entries)?;
            if let Some(run) = &mut joined {
                file.len = run.info.end();
                file.unsynced = true;
                // `join_runs` counts the HOLDs of all timers, also of those that were relocated later. The small runs
                // may know a better lower limit.
                let known = small.iter().filter_map(|run| run.info.oldest_hold).min();
                let oldest = &mut run.info.oldest_hold;
                *oldest = oldest.map(|hold| known.map_or(hold, |known| hold.max(known)));
            }
        }
        let small: HashSet<_> = small.iter().map(|run| run.info.name()).collect();
        self.runs.retain(|run| !small.contains(&run.info.name()));
        self.runs.splice(first..first, joined).for_each(drop);
        Ok(true)
    }

    /// Returns the positions, among all runs, of enough small runs of one file.
    fn joinable(&self) -> Option<Vec<usize>> {
        let mut of_files: BTreeMap<Span, Vec<usize>> = BTreeMap::new();
        for (at, run) in self.runs.iter().enumerate() {
            if run.info.blocks > SMALL_BLOCKS {
                continue;
            }
            let small = of_files.entry(run.info.file.span).or_default();
            small.push(at);
            if small.len() >= self.options.small_runs_max.max(2) {
                let small = std::mem::take(small);
                if self.can_be_one(&small) {
                    return Some(small);
                }
            }
        }
        None
    }

    /// Returns whether these runs can be joined at the position of the first one. If several runs have a key, only the
    /// newest run counts. So no joined run may have a key of an older run that is behind the first one.
    fn can_be_one(&self, places: &[usize]) -> bool {
        let (Some(first), Some(last)) = (places.first(), places.last()) else {
            return false;
        };
        let mut others = Vec::new();
        let mut runs = self.runs.iter().enumerate().take(last + 1).skip(*first);
        runs.all(|(at, run)| {
            if places.binary_search(&at).is_err() {
                others.push(&run.info);
                return true;
            }
            !others.iter().any(|other| other.may_share_with(&run.info))
        })
    }
}
