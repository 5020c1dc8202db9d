//! Counts timers by due time, without merging the runs.
//!
//! An entry of a run adds one timer if it has a place, and takes one away if it replaces a timer of an older run. Both stay true as long as the
//! run exists, so they are found once for each block. A count then reads only the blocks that lie in two spans.

use common::units::DueTime;

use super::{
    Snapshot, StoreError,
    run::{BlockSummary, Lookup, Run, RunInfo},
};
use crate::timer_key::{BOOKKEEPING, TimerKey};

/// Finds out whether runs have timers. The keys must be in ascending order.
struct OlderRuns<'a> {
    /// The newest run is the first.
    runs: Vec<(&'a RunInfo, Lookup<'a>)>,
    /// No run has a larger schedule id. Most new timers do.
    id_max: Option<i64>,
}

impl<'a> OlderRuns<'a> {
    fn new(runs: impl DoubleEndedIterator<Item = &'a Run>) -> Self {
        let runs: Vec<_> = runs.rev().map(|run| (&run.info, run.lookup())).collect();
        let id_max = runs.iter().map(|(info, _)| info.ids.1.0).max();
        Self { runs, id_max }
    }

    /// Returns whether the newest entry of a key is a timer. All timers up to `done` have fired.
    fn have(&mut self, key: TimerKey, done: Option<TimerKey>) -> Result<bool, StoreError> {
        if Some(key.id.0) > self.id_max {
            return Ok(false);
        }
        for (info, lookup) in &mut self.runs {
            if info.may_have(key, done)
                && let Some(known) = lookup.get(key)?
            {
                return Ok(known.is_some());
            }
        }
        Ok(false)
    }
}

fn summarize(run: &Run, older: &[Run]) -> Result<Vec<BlockSummary>, StoreError> {
    let may_share = |other: &&Run| other.info.may_share_with(&run.info);
    let mut older = OlderRuns::new(older.iter().filter(may_share));
    let mut summaries = Vec::with_capacity(run.info.blocks as usize);
    for number in 0..run.info.blocks {
        let (mut dues, mut bit) = (None, 1_u128);
        let (mut adds, mut replaces) = (0, 0);
        run.visit_block(number, |key, known| {
            dues.get_or_insert((key.due, key.due)).1 = key.due;
            if known.is_some() {
                adds |= bit;
            }
            if older.have(key, None)? {
                replaces |= bit;
            }
            bit <<= 1;
            Ok(())
        })?;
        let (first, last) = dues.ok_or(StoreError::Damaged)?;
        summaries.push(BlockSummary {
            first,
            last,
            adds,
            replaces,
        });
    }
    Ok(summaries)
}

/// The numbers of timers before, between and behind some times.
struct Counts<'a> {
    edges: &'a [DueTime],
    counts: Vec<i64>,
}

impl Counts<'_> {
    fn span_of(&self, due: DueTime) -> usize {
        self.edges.partition_point(|edge| *edge <= due)
    }

    fn add(&mut self, due: DueTime, change: i64) {
        let span = self.span_of(due);
        if let Some(count) = self.counts.get_mut(span) {
            *count += change;
        }
    }

    fn add_run(
        &mut self,
        run: &Run,
        older: &[Run],
        done: Option<TimerKey>,
    ) -> Result<(), StoreError> {
        let summaries = if let Some(known) = run.summaries.get() {
            known
        } else {
            let summaries = summarize(run, older)?;
            run.summaries.get_or_init(|| summaries)
        };
        let floor = run.info.floor.max(done);
        let fired_until = floor.map(|key| key.due);
        for (number, block) in (0..).zip(summaries) {
            let change = |mask: u128| {
                let ones = |bits: u128| i64::from((bits & mask).count_ones());
                ones(block.adds) - ones(block.replaces)
            };
            if Some(block.first) > fired_until
                && self.span_of(block.first) == self.span_of(block.last)
            {
                self.add(block.first, change(u128::MAX));
            } else if Some(block.last) >= fired_until {
                for (bit, (key, _)) in run.block(number)?.into_iter().enumerate() {
                    if Some(key) > floor {
                        self.add(key.due, change(1 << bit));
                    }
                }
            }
        }
        Ok(())
    }
}

impl Snapshot {
    /// Returns the [`Self::histogram`] of the timers that are not [bookkeeping](BOOKKEEPING). Blocks on the disk.
    pub fn histogram_without_bookkeeping(&self, edges: &[DueTime]) -> Result<Vec<u64>, StoreError> {
        let mut counts = self.histogram(edges)?;
        // No edge of a request lies among the bookkeeping timers, which are millions of years ahead.
        let span = edges.partition_point(|edge| *edge <= BOOKKEEPING.start);
        if let Some(count) = counts.get_mut(span) {
            *count = count.saturating_sub(self.bookkeeping);
        }
        Ok(counts)
    }

    /// Counts the timers that are due before `edges[0]`, then those between each edge and the next, then those from the last edge on. The edges
    /// must be sorted. Blocks on the disk.
    pub fn histogram(&self, edges: &[DueTime]) -> Result<Vec<u64>, StoreError> {
        let mut counts = Counts {
            edges,
            counts: vec![0; edges.len() + 1],
        };
        for (position, run) in self.runs.iter().enumerate() {
            counts.add_run(run, self.runs.split_at(position).0, self.done)?;
        }
        let mut runs = OlderRuns::new(self.runs.iter());
        for key in self.memtable.keys() {
            counts.add(key.due, i64::from(!runs.have(*key, self.done)?));
        }
        let mut runs = OlderRuns::new(self.runs.iter());
        for key in self
            .removed
            .iter()
            .filter(|key| !self.memtable.contains_key(key))
        {
            counts.add(key.due, -i64::from(runs.have(*key, self.done)?));
        }
        let counts = counts.counts.into_iter();
        Ok(counts
            .map(|count| u64::try_from(count).unwrap_or(0))
            .collect())
    }
}
