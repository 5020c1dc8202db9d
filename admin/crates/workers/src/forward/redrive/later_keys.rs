//! Reads the node's log for a redrive. In a compacted topic of the target, a dead letter would replace a later record with its key.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    ops::{ControlFlow, Range},
};

use admin_client::{
    kafka::{self, Reader},
    record_headers,
    wire::{TopicInfo, TopicPartition},
};
use rdkafka::{
    Message, Offset, TopicPartitionList, consumer::Consumer, error::KafkaResult,
    message::BorrowedMessage,
};
use uuid::Uuid;

use crate::{
    forward::{
        dead_letter::{Identity, Source},
        failure::Failure,
        progress_topic::cleanup_policy,
        routing::Routing,
        target::Connection,
    },
    job::{request::Verdict, scan::scan},
};

/// The topic and the key with which a dead letter would be sent.
pub(super) struct Destination<'a> {
    pub(super) source: &'a Source,
    pub(super) topic: &'a str,
    pub(super) key: &'a [u8],
}

/// Finds records in the log of the node.
pub(super) struct LaterKeys<'r> {
    reader: &'r Reader,
    connection: Connection<'r>,
    topics: &'r BTreeMap<String, TopicInfo>,
    /// Whether each topic of the target is compacted; `None` if the worker cannot tell.
    compacted: HashMap<String, Option<bool>>,
}

impl<'r> LaterKeys<'r> {
    pub(super) fn new(
        reader: &'r Reader,
        connection: Connection<'r>,
        topics: &'r BTreeMap<String, TopicInfo>,
    ) -> Self {
        Self {
            reader,
            connection,
            topics,
            compacted: HashMap::new(),
        }
    }

    /// Reads what a partition has of these offsets. `visit` also gets the id of the topic.
    fn read(
        &self,
        place: &TopicPartition,
        offsets: Range<i64>,
        mut visit: impl FnMut(BorrowedMessage<'r>, Uuid),
    ) -> Result<(), Failure> {
        let topic = place.topic.as_str();
        let partition = place.partition;
        let Some(info) = self
            .topics
            .get(topic)
            .filter(|info| usize::try_from(partition).is_ok_and(|index| index < info.partitions))
        else {
            return Ok(());
        };
        let scanned = (self
            .reader
            .fetch_watermarks(topic, partition, kafka::TIMEOUT))
        .and_then(|(first, end)| {
            let offsets = offsets.start.max(first)..offsets.end.min(end);
            scan(
                self.reader,
                (topic, partition, offsets),
                self.connection.stop,
                |record| {
                    visit(record, info.id);
                    ControlFlow::Continue(())
                },
            )
        });
        scanned.map_err(|error| Failure::Source(format!("cannot read {place}: {error}")))
    }

    /// Returns the record of a dead letter, if the node still has it.
    pub(super) fn original(&self, source: &Source) -> Result<Option<BorrowedMessage<'r>>, Failure> {
        let mut found = None;
        self.read(
            &source.place,
            source.offset..source.offset.saturating_add(1),
            |record, topic_id| {
                let identity = Identity::of(&record, topic_id);
                found = source.is(record.offset(), identity).then_some(record);
            },
        )?;
        Ok(found)
    }

    fn is_compacted(&mut self, topic: &str) -> Option<bool> {
        let Connection {
            client,
            bootstrap,
            runtime,
            ..
        } = self.connection;
        *self.compacted.entry(topic.to_owned()).or_insert_with(|| {
            Some(cleanup_policy(&client.config(bootstrap), topic, runtime)?.contains("compact"))
        })
    }

    /// Returns for each dead letter why it must not be sent, if it has a key and must not.
    pub(super) fn check(
        &mut self,
        letters: &[Option<Destination<'_>>],
        routing: &Routing,
    ) -> Result<Vec<Option<Verdict>>, Failure> {
        let mut at_risk = Vec::new();
        for (index, letter) in letters.iter().enumerate() {
            at_risk.extend(
                (letter.as_ref())
                    .filter(|letter| self.is_compacted(letter.topic) != Some(false))
                    .map(|letter| (index, letter)),
            );
        }
        let mut seen = Seen::new(&at_risk);
        for (place, first) in self.starts(&at_risk)? {
            let default = routing.topic(&place.topic);
            self.read(&place, first..i64::MAX, |record, topic_id| {
                let headers = record_headers::of(&record).into_iter().flatten();
                let destination = routing.destination(&default, record.key(), headers);
                let identity = Identity::of(&record, topic_id);
                seen.note((&place, record.offset(), identity), destination);
            })?;
        }
        let mut verdicts = vec![None; letters.len()];
        for (index, Destination { topic, .. }) in &at_risk {
            let has_later = seen.superseded.contains(index);
            let verdict = match self.is_compacted(topic) {
                _ if seen.in_log.contains(index) && !has_later => continue,
                None => Verdict::Open(format!(
                    "it could replace a newer record if the topic {topic} is compacted; allow DESCRIBE_CONFIGS for that topic"
                )),
                Some(_) if has_later => Verdict::Superseded,
                Some(_) => Verdict::Open(format!(
                    "it could replace a newer record in the compacted topic {topic}, and the node no longer has the records that would show that"
                )),
            };
            if let Some(of_letter) = verdicts.get_mut(*index) {
                *of_letter = Some(verdict);
            }
        }
        Ok(verdicts)
    }

    /// Returns the first offsets at which the partitions of the job have these dead letters, or later records. Routing headers and added
    /// partitions let a key of the target come from any of them.
    fn starts(
        &self,
        letters: &[(usize, &Destination<'_>)],
    ) -> Result<BTreeMap<TopicPartition, i64>, Failure> {
        let sources = || letters.iter().map(|(_, letter)| letter.source);
        let times = sources().filter_map(|source| Some(source.identity?.timestamp));
        let mut starts = match times.min() {
            Some(time) if !self.topics.is_empty() => {
                self.offsets_at(time.max(0)).map_err(|error| {
                    Failure::Source(format!("cannot find offsets by time: {error}"))
                })?
            }
            _ => BTreeMap::new(),
        };
        for source in sources() {
            let start = starts.entry(source.place.clone()).or_insert(source.offset);
            *start = source.offset.min(*start);
        }
        Ok(starts)
    }

    /// Returns the offsets at a time, for the partitions that have records from then on.
    fn offsets_at(&self, time: i64) -> KafkaResult<BTreeMap<TopicPartition, i64>> {
        let mut asked = TopicPartitionList::new();
        for (topic, info) in self.topics {
            for partition in (0..).take(info.partitions) {
                asked.add_partition_offset(topic, partition, Offset::Offset(time))?;
            }
        }
        let mut offsets = BTreeMap::new();
        for found in (self.reader.offsets_for_times(asked, kafka::TIMEOUT)?).elements() {
            found.error()?;
            if let Offset::Offset(offset) = found.offset() {
                let topic = found.topic().to_owned();
                let partition = found.partition();
                offsets.insert(TopicPartition { topic, partition }, offset);
            }
        }
        Ok(offsets)
    }
}

/// The result of a scan of the log for some dead letters, which are named by their indexes.
#[derive(Default)]
struct Seen<'k> {
    by_offset: HashMap<i64, Vec<(usize, &'k Source)>>,
    by_key: HashMap<&'k [u8], Vec<(usize, &'k Destination<'k>)>>,
    /// Those whose own records it has.
    in_log: HashSet<usize>,
    /// Those for which it has a later record with the same topic and key in the target.
    superseded: HashSet<usize>,
}

impl<'k> Seen<'k> {
    fn new(letters: &[(usize, &'k Destination<'k>)]) -> Self {
        let mut seen = Self::default();
        for &(index, letter) in letters {
            let at_offset = seen.by_offset.entry(letter.source.offset).or_default();
            at_offset.push((index, letter.source));
            seen.by_key
                .entry(letter.key)
                .or_default()
                .push((index, letter));
        }
        seen
    }

    /// Notes a record of the log, with its topic and key in the target. Offsets say what is later within a partition, and timestamps across them.
    fn note(
        &mut self,
        (place, offset, identity): (&TopicPartition, i64, Identity),
        destination: Option<(&str, &[u8])>,
    ) {
        for (index, source) in self.by_offset.get(&offset).into_iter().flatten() {
            if source.place == *place && source.is(offset, identity) {
                self.in_log.insert(*index);
            }
        }
        let Some((topic, key)) = destination else {
            return;
        };
        let Some(letters) = self.by_key.get_mut(key) else {
            return;
        };
        letters.retain(|(index, letter)| {
            let source = letter.source;
            let is_later = if source.place == *place {
                offset > source.offset
            } else {
                (source.identity).is_some_and(|own| identity.timestamp > own.timestamp)
            };
            let is_superseded = is_later && letter.topic == topic;
            self.superseded.extend(is_superseded.then_some(*index));
            !is_superseded
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_record_of_any_partition_supersedes_a_dead_letter() {
        let place = |partition| TopicPartition {
            topic: "t".into(),
            partition,
        };
        let at = |timestamp| Identity {
            topic_id: Uuid::nil(),
            timestamp,
        };
        let source = Source {
            place: place(0),
            offset: 5,
            identity: Some(at(100)),
        };
        let letter = Destination {
            source: &source,
            topic: "out",
            key: b"k",
        };
        for (partition, offset, timestamp, topic, key, expected) in [
            (0, 5, 100, "out", b"k", (true, false)),
            (0, 5, 101, "out", b"k", (false, false)),
            (0, 6, 99, "out", b"k", (false, true)),
            (0, 4, 101, "out", b"k", (false, false)),
            (1, 5, 100, "out", b"k", (false, false)),
            (1, 0, 101, "out", b"k", (false, true)),
            (1, 9, 101, "out", b"x", (false, false)),
            (1, 9, 101, "other", b"k", (false, false)),
        ] {
            let mut seen = Seen::new(&[(7, &letter)]);
            seen.note(
                (&place(partition), offset, at(timestamp)),
                Some((topic, key)),
            );
            let found = (seen.in_log.contains(&7), seen.superseded.contains(&7));
            assert_eq!(found, expected, "{partition} {offset} {timestamp} {topic}");
        }
    }
}
