//! Reads a page of records from all partitions of a topic, forward or backward in time.
//!
//! The API reads ranges of offsets forward. Held records, filters and compaction leave gaps, so the number of records in a range is unknown. Each
//! partition therefore reads a small range first, and larger ones while it finds too few.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Range,
    time::Duration,
};

use bytes::Bytes;
use output::dead_letter::DeadLetter;
use proto::{admin::v1 as pb, time::millis};
use tokio::time::{Instant, timeout_at};

use crate::{Api, Error, Result, Visit, decoding, visit::ROWS};

/// After this time, a page has what was found so far.
pub(crate) const SEARCH_TIMEOUT: Duration = Duration::from_secs(3);
const GROWTH: i64 = 4;
/// The most records of a range. A page that runs out of time loses the work of its last one.
const WIDTH_MAX: i64 = 1 << 16;

/// A record in a list.
#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) time: i64,
    /// The first bytes of the key and of the value.
    pub(crate) key: Option<Bytes>,
    pub(crate) value: Option<Bytes>,
    pub(crate) value_len: usize,
    pub(crate) dead_letter: Option<DeadLetter>,
    pub(crate) is_redriven: bool,
    /// Why the key or the value is shown as bytes.
    pub(crate) undecoded: Option<Error>,
}

impl From<pb::ReplayRecord> for Row {
    fn from(record: pb::ReplayRecord) -> Self {
        Self {
            partition: record.partition,
            offset: record.offset,
            time: millis(record.time.as_ref()),
            key: record.key,
            value_len: record.value.as_ref().map_or(0, Bytes::len),
            value: record.value,
            dead_letter: dead_letter(&record.headers),
            is_redriven: false,
            undecoded: None,
        }
    }
}

impl Row {
    pub(crate) async fn decoded(visit: &Visit, mut record: pb::ReplayRecord) -> Self {
        let value_len = record.value().len();
        let undecoded = decoding::preview(visit, &mut record).await.err();
        Self {
            value_len,
            undecoded,
            ..record.into()
        }
    }
}

/// Returns the source and the reason of a dead letter; `None` for another record.
pub(crate) fn dead_letter(headers: &[pb::Header]) -> Option<DeadLetter> {
    DeadLetter::parse(
        headers
            .iter()
            .map(|header| (header.key.as_bytes(), header.value.as_deref())),
    )
}

/// Returns the states of the dead letters in a topic.
pub(crate) async fn letter_states(
    api: &Api,
    topic: &str,
) -> Result<pb::GetDeadLetterTopicResponse> {
    let request = pb::GetDeadLetterTopicRequest {
        topic: topic.to_owned(),
    };
    Ok(api
        .groups()
        .get_dead_letter_topic(request)
        .await?
        .into_inner())
}

/// Returns about how many records some offsets of partitions have.
pub(crate) async fn count(
    visit: &Visit,
    topic: &str,
    offsets: &BTreeMap<i32, Range<i64>>,
) -> Result<i64> {
    let mut offsets = offsets.clone();
    offsets.retain(|_, range| !range.is_empty());
    if offsets.is_empty() {
        return Ok(0);
    }
    let pb::StreamReplayRequest {
        topic,
        partitions,
        range,
        ..
    } = request(topic, &offsets, None);
    let request = pb::EstimateReplayRequest {
        topic,
        partitions,
        range,
    };
    Ok(visit
        .api
        .replay()
        .estimate_replay(request)
        .await?
        .into_inner()
        .records)
}

/// The state of a search in one partition.
#[derive(Debug)]
struct Partition {
    unread: Range<i64>,
    /// The number of offsets that are read next.
    width: i64,
    /// Records that were read, and are not in the page yet, sorted by offset.
    found: VecDeque<Row>,
}

impl Partition {
    /// Returns so many of the next offsets.
    fn next(&self, width: i64, is_backward: bool) -> Range<i64> {
        let unread = &self.unread;
        if is_backward {
            unread.start.max(unread.end - width)..unread.end
        } else {
            unread.start..unread.end.min(unread.start.saturating_add(width))
        }
    }
}

/// A search for one page.
#[derive(Debug)]
pub(crate) struct Search {
    partitions: BTreeMap<i32, Partition>,
    is_backward: bool,
    /// Its redriven dead letters are left out.
    pub(crate) without: pb::GetDeadLetterTopicResponse,
    pub(crate) rows: Vec<Row>,
    /// Why a record could not be checked.
    pub(crate) problem: Option<String>,
}

impl Search {
    /// Begins a search in these offsets of partitions.
    pub(crate) fn new(offsets: BTreeMap<i32, Range<i64>>, is_backward: bool) -> Self {
        let filled = offsets.values().filter(|range| !range.is_empty()).count();
        let width = i64::try_from(ROWS / filled.max(1)).unwrap_or(0) + 2;
        let partitions = offsets.into_iter();
        let partitions = partitions.map(|(index, unread)| {
            (
                index,
                Partition {
                    unread,
                    width,
                    found: VecDeque::new(),
                },
            )
        });
        Self {
            partitions: partitions.collect(),
            is_backward,
            without: pb::GetDeadLetterTopicResponse::default(),
            rows: Vec::new(),
            problem: None,
        }
    }

    /// Fills the page. Returns false if the time was not enough; the next page can then have records that belong before these.
    pub(crate) async fn run(
        &mut self,
        visit: &Visit,
        topic: &str,
        filter: Option<pb::ReplayFilter>,
    ) -> Result<bool> {
        // The time counts from the end of the first round: without one, the next page would be the same one.
        let mut deadline = None;
        while self.rows.len() < ROWS {
            let mut ranges = self.next_ranges();
            if ranges.is_empty() {
                if !self.take_row() {
                    break;
                }
                continue;
            }
            self.widen(visit, topic, &mut ranges).await?;
            let read = self.read(visit, request(topic, &ranges, filter.clone()));
            let found = match deadline {
                Some(deadline) => timeout_at(deadline, read).await,
                None => Ok(read.await),
            };
            let Ok(found) = found else {
                while self.rows.len() < ROWS && self.take_row() {}
                return Ok(false);
            };
            self.add(&ranges, found?);
            deadline.get_or_insert(Instant::now() + SEARCH_TIMEOUT);
        }
        Ok(true)
    }

    /// Returns the ranges that must be read before the next row is known.
    fn next_ranges(&self) -> BTreeMap<i32, Range<i64>> {
        let empty = self
            .partitions
            .iter()
            .filter(|(_, p)| p.found.is_empty() && !p.unread.is_empty());
        empty
            .map(|(index, p)| (*index, p.next(p.width, self.is_backward)))
            .collect()
    }

    /// Extends the widest ranges over offsets without records. A restore leaves a billion of them.
    async fn widen(
        &self,
        visit: &Visit,
        topic: &str,
        ranges: &mut BTreeMap<i32, Range<i64>>,
    ) -> Result<()> {
        for (index, range) in ranges {
            while let Some(partition) = self.partitions.get(index)
                && partition.width == WIDTH_MAX
                && *range != partition.unread
            {
                let wider = partition.next(
                    (range.end - range.start).saturating_mul(GROWTH),
                    self.is_backward,
                );
                if count(visit, topic, &BTreeMap::from([(*index, wider.clone())])).await?
                    > WIDTH_MAX
                {
                    break;
                }
                *range = wider;
            }
        }
        Ok(())
    }

    async fn read(
        &mut self,
        visit: &Visit,
        request: pb::StreamReplayRequest,
    ) -> Result<BTreeMap<i32, VecDeque<Row>>> {
        let mut found = BTreeMap::new();
        let mut responses = visit.api.stream_replay(request).await?;
        while let Some(response) = responses.message().await? {
            let (records, problem) =
                decoding::matching(visit, visit.matcher()?, response.records).await?;
            self.problem = self.problem.take().or(problem);
            for record in records {
                if !self.without.is_redriven(record.partition, record.offset) {
                    let row = Row::decoded(visit, record).await;
                    self.keep(found.entry(row.partition).or_default(), row);
                }
            }
        }
        Ok(found)
    }

    /// Keeps the records of a partition that can get into the page.
    fn keep(&self, kept: &mut VecDeque<Row>, row: Row) {
        if kept.len() == ROWS && self.is_backward {
            kept.pop_front();
        }
        if kept.len() < ROWS {
            kept.push_back(row);
        }
    }

    fn add(&mut self, ranges: &BTreeMap<i32, Range<i64>>, mut found: BTreeMap<i32, VecDeque<Row>>) {
        for (index, range) in ranges {
            let Some(partition) = self.partitions.get_mut(index) else {
                continue;
            };
            let rows = found.remove(index).unwrap_or_default();
            // Records that were not kept count as unread.
            let is_full = |_: &&Row| rows.len() == ROWS;
            if self.is_backward {
                partition.unread.end = rows
                    .front()
                    .filter(is_full)
                    .map_or(range.start, |row| row.offset);
            } else {
                partition.unread.start = rows
                    .back()
                    .filter(is_full)
                    .map_or(range.end, |row| row.offset + 1);
            }
            partition.width = (partition.width * GROWTH).min(WIDTH_MAX);
            partition.found = rows;
        }
    }

    /// Moves the next record by time into the page. Returns false if there is none.
    fn take_row(&mut self) -> bool {
        let all = self
            .partitions
            .values_mut()
            .map(|partition| &mut partition.found);
        let all = all.filter(|found| !found.is_empty());
        let row = if self.is_backward {
            all.max_by_key(|found| found.back().map(|row| row.time))
                .and_then(VecDeque::pop_back)
        } else {
            all.min_by_key(|found| found.front().map(|row| row.time))
                .and_then(VecDeque::pop_front)
        };
        row.map(|row| self.rows.push(row)).is_some()
    }

    /// Returns the number of offsets that are not read yet.
    pub(crate) fn unread(&self) -> i64 {
        self.partitions
            .values()
            .map(|p| (p.unread.end - p.unread.start).max(0))
            .sum()
    }

    /// Returns the offsets at which the next page continues; none if no partition has records left.
    pub(crate) fn rest(&self) -> Vec<(i32, i64)> {
        let has_more = |p: &Partition| !p.found.is_empty() || !p.unread.is_empty();
        // Forward, a partition that is read to its end can get further records.
        let keeps_all = !self.is_backward && self.partitions.values().any(has_more);
        let left = self
            .partitions
            .iter()
            .filter(|(_, p)| keeps_all || has_more(p));
        let offset = |Partition { unread, found, .. }: &Partition| {
            if self.is_backward {
                found.back().map_or(unread.end, |row| row.offset + 1)
            } else {
                found.front().map_or(unread.start, |row| row.offset)
            }
        };
        left.map(|(index, partition)| (*index, offset(partition)))
            .collect()
    }
}

pub(crate) fn request(
    topic: &str,
    ranges: &BTreeMap<i32, Range<i64>>,
    filter: Option<pb::ReplayFilter>,
) -> pb::StreamReplayRequest {
    let offsets = ranges.iter().map(|(partition, range)| pb::OffsetRange {
        partition: *partition,
        start_offset: range.start,
        end_offset: Some(range.end),
    });
    pb::StreamReplayRequest {
        topic: topic.to_owned(),
        partitions: ranges.keys().copied().collect(),
        range: Some(pb::ReplayRange {
            offsets: offsets.collect(),
            ..Default::default()
        }),
        filter,
        ..Default::default()
    }
}

/// Returns the first record in these offsets of a partition.
pub(crate) async fn first_record(
    api: &Api,
    topic: &str,
    partition: i32,
    offsets: Range<i64>,
) -> Result<Option<pb::ReplayRecord>> {
    let request = pb::StreamReplayRequest {
        limit: 1,
        ..request(topic, &[(partition, offsets)].into(), None)
    };
    let mut responses = api.stream_replay(request).await?;
    while let Some(mut response) = responses.message().await? {
        if let Some(record) = response.records.pop() {
            return Ok(Some(record));
        }
    }
    Ok(None)
}

/// Returns the record at an offset.
pub(crate) async fn record(
    api: &Api,
    topic: &str,
    partition: i32,
    offset: i64,
) -> Result<pb::ReplayRecord> {
    let found = first_record(api, topic, partition, offset..offset.saturating_add(1)).await?;
    found.ok_or_else(|| {
        Error::not_found(format!(
            "{topic}-{partition} has no record at offset {offset}"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One partition is busy, one has long gaps, and one is empty.
    #[test]
    fn the_pages_have_each_record_once_and_in_the_order_of_time() {
        let busy = (0..300).map(|offset| (0, offset, 5_000 + offset * 2));
        let sparse = (0..120).map(|n| (1, n * n * 7 / 100 + n, n * 50 + 1));
        let mut all: Vec<(i32, i64, i64)> = busy.chain(sparse).collect();
        for is_backward in [false, true] {
            let mut offsets = BTreeMap::from([(0, 0..300), (1, 0..90_000), (2, 5..5)]);
            let mut shown = Vec::new();
            while !offsets.is_empty() {
                let mut search = Search::new(offsets.clone(), is_backward);
                loop {
                    let (ranges, mut found) = (search.next_ranges(), BTreeMap::new());
                    for &(partition, offset, time) in &all {
                        if ranges
                            .get(&partition)
                            .is_some_and(|range| range.contains(&offset))
                        {
                            let time = Some(proto::time::timestamp(time));
                            let record = pb::ReplayRecord {
                                partition,
                                offset,
                                time,
                                ..Default::default()
                            };
                            search.keep(found.entry(partition).or_default(), record.into());
                        }
                    }
                    search.add(&ranges, found);
                    if ranges.is_empty() && (!search.take_row() || search.rows.len() == ROWS) {
                        break;
                    }
                }
                shown.extend(
                    search
                        .rows
                        .iter()
                        .map(|row| (row.partition, row.offset, row.time)),
                );
                let range = |(index, at)| {
                    (
                        index,
                        if is_backward {
                            0..at
                        } else {
                            at..offsets[&index].end
                        },
                    )
                };
                offsets = search.rest().into_iter().map(range).collect();
            }
            all.sort_by_key(|(_, _, time)| if is_backward { -time } else { *time });
            assert_eq!(shown, all);
            all.sort_unstable();
        }
    }
}
