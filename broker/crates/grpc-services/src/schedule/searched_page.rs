//! Finds the first page of a list by searching the logs. For a filter that few records match, that is much faster than reading each held record in
//! firing order, and the first page is mostly the only one.

use std::{collections::BTreeSet, time::Duration};

use partition::held::{firing_order::Position, read::HeldRecord, search::Searcher};
use scheduler::{BOOKKEEPING, TimerEntry};
use storage::record::Record;
use tokio::time::Instant;

use super::filter::Filter;

/// The longest search. A page token cannot continue it, and the client's deadline may be near.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(1);
/// The clock is read once for so many records.
const RECORDS_PER_CLOCK_READ: u64 = 64;

/// The timers of a page, each with the index of its partition in the filter, and the position of the next page.
pub(super) type Timers = (Vec<(Position, usize, TimerEntry)>, Option<Position>);

/// The first matches in firing order that a search has found so far.
struct FirstMatches<'a> {
    filter: &'a Filter,
    /// The index in the filter of the partition that is being searched.
    which: usize,
    matches: BTreeSet<(Position, usize)>,
    matches_max: usize,
    searched: u64,
    deadline: Instant,
}

impl Searcher for FirstMatches<'_> {
    fn must_pause(&mut self) -> bool {
        self.searched += 1;
        self.searched.is_multiple_of(RECORDS_PER_CLOCK_READ) && Instant::now() > self.deadline
    }

    fn wants(&mut self, record: &Record) -> bool {
        self.filter.fits_content(record)
    }

    fn take(&mut self, held: &HeldRecord) -> bool {
        if let Some(partition) = self.filter.partitions.get(self.which)
            && self.filter.fits(held)
            && !BOOKKEEPING.contains(&held.due)
        {
            let position = Position {
                due: held.due,
                partition: partition.key.index,
                id: held.id,
            };
            self.matches.insert((position, self.which));
            if self.matches.len() > self.matches_max {
                self.matches.pop_last();
            }
        }
        true
    }
}

/// Returns the first `size` matches of a filter. Returns `None` if the search takes too long, finds damage, or a match changes meanwhile: the list in
/// firing order handles all of these. Blocks on the disk.
pub(super) fn first_page(filter: &Filter, size: usize) -> Option<Timers> {
    let mut search = FirstMatches {
        filter,
        which: 0,
        matches: BTreeSet::new(),
        // One more match shows that there is another page.
        matches_max: size + 1,
        searched: 0,
        deadline: Instant::now() + SEARCH_TIMEOUT,
    };
    for (which, partition) in filter.partitions.iter().enumerate() {
        search.which = which;
        let mut next = Some((0, 0));
        while let Some(from) = next {
            if Instant::now() > search.deadline {
                return None;
            }
            next = partition.held().search(from, &mut search).ok()?;
        }
    }
    let next = search
        .matches
        .iter()
        .nth(size)
        .map(|(position, _)| *position);
    let timers = search
        .matches
        .into_iter()
        .take(size)
        .map(|(position, which)| {
            let held = filter.partitions.get(which)?.held();
            let timer = held.locate(position.id, Some(position.due)).ok()??;
            (timer.key.due == position.due).then_some((position, which, timer))
        });
    Some((timers.collect::<Option<_>>()?, next))
}
