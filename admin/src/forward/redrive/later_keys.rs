//! Reads the node's log for a redrive. In a compacted topic of the target, a dead letter would replace a later record with its key.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    ops::{ControlFlow, Range},
};

use rdkafka::{Message, consumer::Consumer, message::BorrowedMessage};
use uuid::Uuid;

use crate::{
    forward::{
        dead_letter::Source,
        failure::Failure,
        progress_topic::cleanup_policy,
        routing::{Route, Routing},
        target::Connection,
    },
    job::{request::Verdict, scan::scan},
    kafka::{self, Reader},
    record_headers,
    wire::{TopicInfo, TopicPartition},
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
        let (topic, partition) = (place.topic.as_str(), place.partition);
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
                found = source.is(&record, topic_id).then_some(record);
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
        let mut by_place = BTreeMap::<_, Vec<_>>::new();
        for (index, letter) in letters.iter().enumerate() {
            if let Some(letter) = letter
                .as_ref()
                .filter(|letter| self.is_compacted(letter.topic) != Some(false))
            {
                by_place
                    .entry(&letter.source.place)
                    .or_default()
                    .push((index, letter));
            }
        }
        let mut verdicts = BTreeMap::new();
        for (place, of_place) in by_place {
            let seen = self.search(place, &of_place, routing)?;
            for (index, Destination { source, topic, key }) in of_place {
                let is_in_log = seen.letters.contains(&index);
                let has_later = seen
                    .last_offsets
                    .get(key)
                    .and_then(|topics| topics.get(topic))
                    > Some(&source.offset);
                let verdict = match self.is_compacted(topic) {
                    _ if is_in_log && !has_later => continue,
                    None => Verdict::Open(format!(
                        "it could replace a newer record if the topic {topic} is compacted; allow DESCRIBE_CONFIGS for that topic"
                    )),
                    Some(_) if has_later => Verdict::Superseded,
                    Some(_) => Verdict::Open(format!(
                        "it could replace a newer record in the compacted topic {topic}, and the node no longer has the records that would show that"
                    )),
                };
                verdicts.insert(index, verdict);
            }
        }
        Ok((0..letters.len())
            .map(|index| verdicts.remove(&index))
            .collect())
    }

    /// Reads a partition from the first of these dead letters on.
    fn search<'k>(
        &self,
        place: &TopicPartition,
        letters: &[(usize, &Destination<'k>)],
        routing: &Routing,
    ) -> Result<Seen<'k>, Failure> {
        let (mut seen, mut by_offset) = (Seen::default(), BTreeMap::<_, Vec<_>>::new());
        for (index, Destination { source, topic, key }) in letters {
            seen.last_offsets.entry(key).or_default().insert(topic, -1);
            by_offset
                .entry(source.offset)
                .or_default()
                .push((*index, source));
        }
        let (first, default) = (
            by_offset.keys().next().copied().unwrap_or(i64::MAX),
            routing.topic(&place.topic),
        );
        self.read(place, first..i64::MAX, |record, topic_id| {
            let here = by_offset.get(&record.offset()).into_iter().flatten();
            seen.letters.extend(
                here.filter(|(_, source)| source.is(&record, topic_id))
                    .map(|(index, _)| *index),
            );
            let headers = record_headers::of(&record).into_iter().flatten();
            if let Route::To(topic, key) = routing.route(&default, headers)
                && let Some(topics) = key
                    .or(record.key())
                    .and_then(|key| seen.last_offsets.get_mut(key))
                && let Some(offset) = topics.get_mut(topic)
            {
                *offset = record.offset();
            }
        })?;
        Ok(seen)
    }
}

/// What a partition has of some dead letters.
#[derive(Default)]
struct Seen<'k> {
    /// The indexes of those whose records it has.
    letters: HashSet<usize>,
    /// The last offsets of their keys, by key and topic of the target.
    last_offsets: HashMap<&'k [u8], HashMap<&'k str, i64>>,
}
