//! Reads the records that a topic has when a command starts.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    ops::Range,
};

use admin_client::{
    endpoint::Endpoint,
    kafka::{self, Reader, TIMEOUT},
    wire::{Cluster, EARLIEST, LATEST},
};
use anyhow::{Context, anyhow, bail, ensure};
use output::escape;
use rdkafka::{Message, Offset, error::KafkaError, message::BorrowedMessage};

use crate::commands::consume::is_passing;

/// Returns the offsets of each partition that is not empty. Fails if a partition is offline.
pub(super) async fn ranges(
    cluster: &mut Cluster,
    topic: &str,
) -> anyhow::Result<BTreeMap<i32, Range<i64>>> {
    let topics = BTreeSet::from([topic.to_owned()]);
    let leaders = cluster.leaders(Some(&topics)).await?;
    ensure!(
        !leaders.is_empty(),
        "there is no topic {}",
        escape::line(topic)
    );
    let all_at = |at| -> Vec<_> { leaders.keys().map(|place| (place.clone(), at)).collect() };
    let starts = cluster.offsets(&all_at(EARLIEST)).await?;
    let ends = cluster.offsets(&all_at(LATEST)).await?;
    let mut ranges = BTreeMap::new();
    for place in leaders.keys() {
        let offsets = starts.get(place).zip(ends.get(place));
        let (start, end) = offsets
            .with_context(|| format!("{place} has no leader; see chronosctl cluster health"))?;
        let failed = |code| anyhow!("cannot read the offsets of {place}: {code}");
        ranges.insert(
            place.partition,
            start.map_err(failed)?..end.map_err(failed)?,
        );
    }
    ranges.retain(|_, range| !range.is_empty());
    Ok(ranges)
}

/// The records of transactions that a reader returns.
#[derive(Clone, Copy, Debug)]
pub(super) enum Isolation {
    /// Only committed ones. An open transaction hides all later records.
    Committed,
    /// All of them.
    Uncommitted,
}

/// Reads one partition at a time, and ignores records that are appended after [`Self::open`].
pub(super) struct TopicReader {
    consumer: Reader,
    pub(super) topic: String,
    ranges: BTreeMap<i32, Range<i64>>,
}

impl TopicReader {
    pub(super) async fn open(
        bootstrap: &Endpoint,
        topic: &str,
        isolation: Isolation,
    ) -> anyhow::Result<Self> {
        let ranges = ranges(&mut Cluster::connect(bootstrap).await?, topic).await?;
        let mut config = kafka::reader_config(bootstrap);
        let level = match isolation {
            Isolation::Committed => "read_committed",
            Isolation::Uncommitted => "read_uncommitted",
        };
        config
            // Retention can delete records during the read.
            .set("auto.offset.reset", "earliest")
            .set("isolation.level", level)
            // A fetch that waits at the end of a partition delays the next partition.
            .set("fetch.wait.max.ms", "10");
        Ok(Self {
            consumer: Reader::new(&config, bootstrap)?,
            topic: topic.to_owned(),
            ranges,
        })
    }

    /// Returns all records, sorted by position.
    pub(super) fn all(&self) -> impl Iterator<Item = anyhow::Result<BorrowedMessage<'_>>> {
        let ranges = self.ranges.iter();
        ranges.flat_map(|(partition, range)| self.read(*partition, range.clone()))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Returns the record at an offset, if there is one.
    pub(super) fn get(
        &self,
        partition: i32,
        offset: i64,
    ) -> anyhow::Result<Option<BorrowedMessage<'_>>> {
        let next = self.read_from(partition, offset).next().transpose()?;
        Ok(next.filter(|record| record.offset() == offset))
    }

    /// Returns the records of a partition from an offset on.
    pub(super) fn read_from(
        &self,
        partition: i32,
        from: i64,
    ) -> impl Iterator<Item = anyhow::Result<BorrowedMessage<'_>>> {
        let range = self
            .ranges
            .get(&partition)
            .map(|range| range.start.max(from)..range.end);
        let range = range.filter(|range| !range.is_empty());
        range
            .into_iter()
            .flat_map(move |range| self.read(partition, range))
            .fuse()
    }

    fn read(
        &self,
        partition: i32,
        mut range: Range<i64>,
    ) -> impl Iterator<Item = anyhow::Result<BorrowedMessage<'_>>> {
        let from = [(partition, Offset::Offset(range.start))];
        let failure = kafka::assign(&self.consumer, &self.topic, from).err();
        let records = iter::from_fn(move || self.poll(&mut range).transpose());
        failure.map(Err).into_iter().chain(records)
    }

    /// Returns the next record of the assigned partition in `range`, and moves the start of `range` behind it.
    fn poll(&self, range: &mut Range<i64>) -> anyhow::Result<Option<BorrowedMessage<'_>>> {
        while !range.is_empty() {
            match self.consumer.poll(TIMEOUT) {
                None => bail!("cannot read {}: no answer within {TIMEOUT:?}", self.topic),
                Some(Ok(record)) if range.contains(&record.offset()) => {
                    range.start = record.offset() + 1;
                    return Ok(Some(record));
                }
                Some(Ok(_) | Err(KafkaError::PartitionEOF(_))) => range.start = range.end,
                Some(Err(error)) if is_passing(&error) => {}
                Some(Err(error)) => return Err(kafka::read_failed(&self.topic, error)),
            }
        }
        Ok(None)
    }
}
