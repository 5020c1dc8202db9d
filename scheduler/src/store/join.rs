//! Joins many small runs into few.
//!
//! Each memtable that is written adds one run to the file of each span that it has timers for. If timers arrive slowly
//! or are spread over years, there are thousands of runs with one or two blocks. So small runs of one file are joined:
//! their timers are written as one run at the end of the file, and this run takes the place of the first small one. The
//! small runs stay in the file, so an older manifest is still valid. The resulting medium runs are joined once more in the
//! same way, because each lookup and each manifest goes through the list of all runs.

use std::collections::{BTreeMap, HashSet};

use super::{StoreError, StoreOptions, TimerStore, merge::Merge, run::Run, span::Span};

/// The largest small run, in blocks. It has about four thousand timers.
const SMALL_BLOCKS: u32 = 32;

/// The sizes of runs that are joined with each other. A medium run has up to twice the blocks of a small one, and half
/// as many are joined. So a join reads and writes 2 MB at most, for which its partition waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Size {
    Small,
    Medium,
}

impl Size {
    /// Returns `None` for a run that is too large for a join.
    fn of(run: &Run) -> Option<Self> {
        match run.info.blocks {
            blocks if blocks <= SMALL_BLOCKS => Some(Self::Small),
            blocks if blocks <= 2 * SMALL_BLOCKS => Some(Self::Medium),
            _ => None,
        }
    }

    fn runs_per_join(self, options: &StoreOptions) -> usize {
        let runs = match self {
            Self::Small => options.small_runs_max,
            Self::Medium => options.small_runs_max / 2,
        };
        runs.max(2)
    }
}

impl TimerStore {
    /// Joins runs of one file and size. Returns false if no file has enough of them. Blocks on the disk.
    pub fn join_runs(&mut self) -> Result<bool, StoreError> {
        let places = self.joinable().unwrap_or_default();
        let Some(first) = places.first().copied() else {
            return Ok(false);
        };
        let sources: Vec<Run> = places
            .iter()
            .filter_map(|at| self.runs.get(*at).cloned())
            .collect();
        let mut merge = Merge::new(&sources, None);
        let mut entries = Vec::new();
        while let Some(entry) = merge.next()? {
            entries.push(entry);
        }
        let mut joined = None;
        if let Some(span) = sources.first().map(|run| run.info.file.span) {
            joined = self.file(span)?.append(&entries)?;
            if let Some(run) = &mut joined {
                // `join_runs` counts the HOLDs of all timers, also of those that were relocated later. The source runs
                // may know a better lower limit.
                let known = sources.iter().filter_map(|run| run.info.oldest_hold).min();
                let oldest = &mut run.info.oldest_hold;
                *oldest = oldest.map(|hold| known.map_or(hold, |known| hold.max(known)));
            }
        }
        let sources: HashSet<_> = sources.iter().map(|run| run.info.name()).collect();
        self.runs.retain(|run| !sources.contains(&run.info.name()));
        self.runs.splice(first..first, joined).for_each(drop);
        Ok(true)
    }

    /// Returns the positions, among all runs, of enough runs of one file and size.
    fn joinable(&self) -> Option<Vec<usize>> {
        let mut of_files: BTreeMap<(Span, Size), Vec<usize>> = BTreeMap::new();
        for (at, run) in self.runs.iter().enumerate() {
            let Some(size) = Size::of(run) else {
                continue;
            };
            let sources = of_files.entry((run.info.file.span, size)).or_default();
            sources.push(at);
            if sources.len() >= size.runs_per_join(&self.options) {
                let sources = std::mem::take(sources);
                if self.can_be_one(&sources) {
                    return Some(sources);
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
