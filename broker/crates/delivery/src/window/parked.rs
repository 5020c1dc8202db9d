//! The parked records of a window. A new one goes to the first page with space, so that pages are full whatever their offsets are.

use std::collections::{BTreeMap, BTreeSet};

use scheduler::TimingWheel;

use crate::state::{Pages, ParkedRecord, ParkedSummary};

const PAGE_LEN: usize = 64;
/// A page with so many bytes of copies is full. Each change writes all of it.
const PAGE_COPY_BYTES: usize = 16 << 10;

#[derive(Debug, Default)]
pub(super) struct Parked {
    pages: BTreeMap<u16, Vec<ParkedRecord>>,
    with_space: BTreeSet<u16>,
    page_of: BTreeMap<i64, u16>,
    /// The first due time of each page that has records which are not offered yet.
    timers: TimingWheel<u16>,
    given_up: BTreeSet<i64>,
    /// The size of all copies.
    pub(super) copy_bytes: usize,
    /// The versions of the changes that are not committed, by page and offset.
    changes: BTreeMap<(u16, i64), u64>,
}

impl Parked {
    /// Decodes stored pages; `None` if one has an unknown form.
    pub(super) fn new(pages: Pages) -> Option<Self> {
        let mut parked = Self::default();
        for (number, page) in pages {
            parked.with_space.extend(parked.next_number()..number);
            parked.pages.insert(number, Vec::with_capacity(PAGE_LEN));
            for record in ParkedRecord::decode(page)? {
                parked.insert(number, record);
            }
        }
        Some(parked)
    }

    pub(super) fn len(&self) -> usize {
        self.page_of.len()
    }

    pub(super) fn get(&self, offset: i64) -> Option<ParkedRecord> {
        let page = self.pages.get(self.page_of.get(&offset)?)?;
        page.iter().find(|record| record.offset == offset).cloned()
    }

    /// Returns the lowest parked offset from `from` on.
    pub(super) fn first(&self, from: i64) -> Option<i64> {
        self.offsets(from).next()
    }

    /// Returns the parked offsets from `from` on, ascending.
    pub(super) fn offsets(&self, from: i64) -> impl Iterator<Item = i64> {
        self.page_of.range(from..).map(|(offset, _)| *offset)
    }

    /// Lets a record be offered again when it is due.
    pub(super) fn reset_offer(&mut self, offset: i64) {
        let Some(number) = self.page_of.get(&offset).copied() else {
            return;
        };
        let mut page = self.pages.get_mut(&number).into_iter().flatten();
        if let Some(record) = page.find(|record| record.offset == offset) {
            record.is_offered = false;
        }
        self.set_timer(number);
    }

    /// Returns the records that are given up, ascending.
    pub(super) fn given_up(&self) -> impl Iterator<Item = ParkedRecord> {
        self.given_up.iter().filter_map(|offset| self.get(*offset))
    }

    /// Adds or replaces a record.
    pub(super) fn set(&mut self, record: ParkedRecord, version: u64) {
        let with_space = self
            .remove(record.offset, version)
            .or(self.with_space.first().copied());
        let number = with_space.unwrap_or_else(|| self.next_number());
        self.changes.insert((number, record.offset), version);
        self.insert(number, record);
    }

    /// Removes a record, and returns its page.
    pub(super) fn remove(&mut self, offset: i64, version: u64) -> Option<u16> {
        let number = self.page_of.remove(&offset)?;
        let page = self.pages.get_mut(&number)?;
        for removed in page.extract_if(.., |record| record.offset == offset) {
            self.copy_bytes -= removed.copy_bytes().len();
        }
        if has_space(page, self.copy_bytes) {
            self.with_space.insert(number);
        }
        if page.is_empty() {
            self.pages.remove(&number);
        }
        self.given_up.remove(&offset);
        self.changes.insert((number, offset), version);
        self.set_timer(number);
        Some(number)
    }

    /// Returns when the next record can be due.
    pub(super) fn next_due(&self) -> Option<i64> {
        self.timers.next()
    }

    /// Calls `offer` with each due record of one page, and the version that must be committed before its try. Returns false if no page has one.
    pub(super) fn offer_due(
        &mut self,
        now: i64,
        mut offer: impl FnMut(&ParkedRecord, u64),
    ) -> bool {
        let Some(number) = self.timers.pop(now) else {
            return false;
        };
        let page = self.pages.get_mut(&number).into_iter().flatten();
        for record in page.filter(|record| waits(record) && record.due <= now) {
            record.is_offered = true;
            offer(
                record,
                self.changes
                    .get(&(number, record.offset))
                    .copied()
                    .unwrap_or(0),
            );
        }
        self.set_timer(number);
        true
    }

    /// Returns the pages with changes that are not committed.
    pub(super) fn changed_pages(&self) -> Pages {
        let mut changed = Pages::new();
        for (number, _) in self.changes.keys() {
            let encode = || {
                self.pages
                    .get(number)
                    .map_or_else(Vec::new, |page| ParkedRecord::encode(page))
            };
            changed.entry(*number).or_insert_with(encode);
        }
        changed
    }

    pub(super) fn change_count(&self) -> usize {
        self.changes.len()
    }

    pub(super) fn on_commit(&mut self, committed: u64) {
        self.changes.retain(|_, version| *version > committed);
    }

    /// Returns the numbers of a summary.
    pub(super) fn summary(&self) -> ParkedSummary {
        let count = |n: usize| i64::try_from(n).unwrap_or(i64::MAX);
        ParkedSummary {
            first: self
                .first(0)
                .and_then(|offset| Some((offset, self.get(offset)?.failures))),
            waiting: count(self.len() - self.given_up.len()),
            given_up: count(self.given_up.len()),
            next_try: self.next_due(),
            ..ParkedSummary::default()
        }
    }

    /// The limit of `chronos.share.parked.max` needs half of the numbers.
    fn next_number(&self) -> u16 {
        self.pages
            .last_key_value()
            .map_or(0, |(last, _)| last.saturating_add(1))
    }

    fn insert(&mut self, number: u16, record: ParkedRecord) {
        self.page_of.insert(record.offset, number);
        self.given_up.extend(record.given_up.map(|_| record.offset));
        let page = self.pages.entry(number).or_default();
        self.copy_bytes += record.copy_bytes().len();
        page.push(record);
        if has_space(page, self.copy_bytes) {
            self.with_space.insert(number);
        } else {
            self.with_space.remove(&number);
        }
        self.set_timer(number);
    }

    fn set_timer(&mut self, number: u16) {
        let page = self.pages.get(&number).into_iter().flatten();
        match page
            .filter(|record| waits(record))
            .map(|record| record.due)
            .min()
        {
            Some(due) => self.timers.set(number, due),
            None => self.timers.cancel(&number),
        }
    }
}

fn has_space(page: &[ParkedRecord], all_copy_bytes: usize) -> bool {
    let bytes = page.iter().map(|record| record.copy_bytes().len());
    page.len() < PAGE_LEN && (all_copy_bytes == 0 || bytes.sum::<usize>() < PAGE_COPY_BYTES)
}

fn waits(record: &ParkedRecord) -> bool {
    !record.is_offered && record.given_up.is_none()
}
