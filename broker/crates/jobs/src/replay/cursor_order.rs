//! Chooses the partition of each record of a response, without a scan of all partitions for each record.

use std::{cmp::Reverse, collections::BinaryHeap, ops::Range};

/// The order of the cursors during one response. A cursor that has no records stays empty until the next response.
#[derive(Debug)]
pub(super) struct CursorOrder {
    is_merged: bool,
    /// The indexes of the cursors that were not looked at yet.
    unvisited: Range<usize>,
    /// The next timestamp and the index of each cursor that has records, except `chosen`.
    heap: BinaryHeap<Reverse<(i64, usize)>>,
    /// The cursor that was returned last. The caller has taken its first record.
    chosen: Option<usize>,
    /// The highest index of an empty cursor.
    last_empty: Option<usize>,
}

impl CursorOrder {
    /// Orders `count` cursors by timestamp and then by index if `is_merged`, else by index only.
    pub(super) fn new(count: usize, is_merged: bool) -> Self {
        Self {
            is_merged,
            unvisited: 0..count,
            heap: BinaryHeap::new(),
            chosen: None,
            last_empty: None,
        }
    }

    /// Returns the index of the cursor with the next record; `None` if there is none, or if the read budget is used up and a cursor is empty.
    ///
    /// `peek` returns the next timestamp of a cursor. If the cursor is empty, `peek` reads, and subtracts the bytes from the budget.
    pub(super) fn next<E>(
        &mut self,
        budget: &mut usize,
        mut peek: impl FnMut(usize, &mut usize) -> Result<Option<i64>, E>,
    ) -> Result<Option<usize>, E> {
        if *budget == 0 && self.last_empty.is_some() {
            return Ok(None);
        }
        for at in self.chosen.take().into_iter().chain(&mut self.unvisited) {
            let timestamp = peek(at, budget)?;
            if *budget == 0 && (timestamp.is_none() || self.last_empty > Some(at)) {
                // The next record of a partition is unknown.
                return Ok(None);
            }
            let Some(timestamp) = timestamp else {
                self.last_empty = self.last_empty.max(Some(at));
                continue;
            };
            self.heap.push(Reverse((timestamp, at)));
            if !self.is_merged {
                break;
            }
        }
        self.chosen = self.heap.pop().map(|Reverse((_, at))| at);
        Ok(self.chosen)
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::VecDeque, convert::Infallible};

    use proptest::{collection::vec, prelude::*};

    use super::*;

    /// A cursor with the timestamps of its reads. Each read costs 1, and can be empty, as with a filter.
    #[derive(Clone, Debug, PartialEq)]
    struct TestCursor {
        ready: VecDeque<i64>,
        reads: Vec<Vec<i64>>,
    }

    impl TestCursor {
        fn peek(&mut self, budget: &mut usize) -> Option<i64> {
            while self.ready.is_empty()
                && *budget > 0
                && let Some(read) = self.reads.pop()
            {
                self.ready.extend(read);
                *budget -= 1;
            }
            self.ready.front().copied()
        }
    }

    /// Finds the next cursor by a scan of all.
    fn scan(cursors: &mut [TestCursor], is_merged: bool, budget: &mut usize) -> Option<usize> {
        let mut firsts = Vec::new();
        for (at, cursor) in cursors.iter_mut().enumerate() {
            match cursor.peek(budget) {
                Some(_) if !is_merged => return Some(at),
                Some(timestamp) => firsts.push((timestamp, at)),
                None if *budget == 0 => return None,
                None => {}
            }
        }
        firsts.into_iter().min().map(|(_, at)| at)
    }

    proptest! {
        #[test]
        fn order_reads_and_stops_are_those_of_a_scan(
            reads in vec(vec(vec(0..6i64, 0..4), 0..5), 0..7),
            budgets in vec(1..12usize, 1..8),
            is_merged in any::<bool>(),
        ) {
            let cursor = |reads| TestCursor { ready: VecDeque::new(), reads };
            let mut cursors: Vec<_> = reads.into_iter().map(cursor).collect();
            let mut scanned = cursors.clone();
            for mut budget in budgets {
                let mut scan_budget = budget;
                let mut order = CursorOrder::new(cursors.len(), is_merged);
                loop {
                    let peek = |at: usize, budget: &mut usize| Ok::<_, Infallible>(cursors[at].peek(budget));
                    let Ok(next) = order.next(&mut budget, peek);
                    prop_assert_eq!(next, scan(&mut scanned, is_merged, &mut scan_budget));
                    prop_assert_eq!((budget, &cursors), (scan_budget, &scanned));
                    let Some(at) = next else { break };
                    cursors[at].ready.pop_front();
                    scanned[at].ready.pop_front();
                }
            }
        }
    }
}
