//! Notes where the records with schedule keys and message ids lie. The caller compares that with the partitioners of the topic (ADR 37).

use bytes::Bytes;
use common::{
    headers::{PULLED_FROM, PULLED_ID_PREFIX, SCHEDULER_KEY},
    key_use::KeyUse,
    partitioner::{Partitioner, Partitioners},
    record_defaults::schedule_key_of,
};
use storage::record::RecordRef;

use crate::records::ScheduleRules;

/// So many different record keys hardly ever fit a partitioner by chance.
const CONVINCING_KEYS: usize = 8;

/// Where the records of a batch lie.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placements {
    /// The records and cancels with a schedule key, in order.
    pub keyed: Vec<Placement>,
    /// Whether a held record has a record key that differs from its schedule key.
    pub keys_differ: bool,
    /// Whether a record has a producer's message id.
    pub has_message_ids: bool,
    /// The offset delta of the first such record that has no record key.
    pub keyless_id: Option<i32>,
    /// The offset delta of the first such record after which no stock partitioner fits, if the topic [has just grown](ScheduleRules::has_just_grown).
    pub outdated_id: Option<i32>,
    /// The partitioners that fit those records so far.
    of_ids: Option<Partitioners>,
    /// The hashes of the first different record keys beside schedule keys.
    first_keys: Vec<u32>,
}

/// A record or a cancel with a schedule key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement {
    /// The place of the record in its batch.
    pub offset_delta: i32,
    /// The schedule key.
    pub key: Bytes,
    /// The partitioners that would have sent the record to its partition; `None` if it needs a record key, and has none.
    pub agreeing: Option<Partitioners>,
}

/// Returns the value of a record's first header with this name.
pub(super) fn header<'a>(record: &RecordRef<'a>, name: &str) -> Option<&'a [u8]> {
    let mut headers = record.headers().flatten();
    let found = headers.find(|header| header.name == name.as_bytes())?;
    Some(found.value.unwrap_or_default())
}

/// Returns the record key by which a client has placed a record. librdkafka places an empty key at random.
pub(super) fn record_key<'a>(record: &RecordRef<'a>) -> Option<&'a [u8]> {
    let key = record.key().or_else(|| header(record, SCHEDULER_KEY));
    key.filter(|key| !key.is_empty())
}

impl Placements {
    /// Returns whether the records tell the topic nothing.
    pub fn is_empty(&self) -> bool {
        self.keyed.is_empty() && !self.keys_differ && !self.has_message_ids
    }

    /// Returns whether the schedule keys have so many record keys that a partitioner which fits them is that of their producer.
    pub fn is_convincing(&self) -> bool {
        self.first_keys.len() == CONVINCING_KEYS
    }

    /// Leaves out the records whose schedule keys the partition holds. They reach their records, whatever has chosen the partition.
    pub fn leave_out_held(&mut self, is_held: impl Fn(&Bytes) -> bool) {
        (self.keyed).retain(|placement| placement.agreeing.is_none() || !is_held(&placement.key));
    }

    /// Returns the facts for the metadata; `None` if no record has a schedule key or a producer's message id.
    pub fn key_use(&self) -> Option<KeyUse> {
        let sets = (self.keyed.iter()).map(|it| it.agreeing.unwrap_or(Partitioners::NONE));
        (!self.is_empty()).then(|| KeyUse {
            partitioners: sets.fold(Partitioners::ALL, |all, set| all & set),
            keys_differ: self.keys_differ,
            has_message_ids: self.has_message_ids,
        })
    }

    /// Notes a record or a cancel with a schedule key. Returns whether its record key is another one.
    pub(super) fn add_key(
        &mut self,
        record: &RecordRef<'_>,
        schedule_key: &Bytes,
        rules: &ScheduleRules,
    ) -> bool {
        let count = rules.partition_count;
        let key = if rules.places_keyless || count < 2 {
            record.key().or(Some(schedule_key))
        } else {
            record_key(record)
        };
        if let Some(hash) = key
            .filter(|_| !self.is_convincing())
            .map(|key| Partitioner::Java.hash(key))
            && !self.first_keys.contains(&hash)
        {
            self.first_keys.push(hash);
        }
        let agreeing = key.map(|key| Partitioners::agreeing(key, rules.partition, count));
        self.keyed.push(Placement {
            offset_delta: record.offset_delta,
            key: schedule_key.clone(),
            agreeing,
        });
        count > 1 && key.and_then(schedule_key_of).as_deref() != Some(schedule_key)
    }

    /// Notes a record whose message id is not copied.
    pub(super) fn add_id(&mut self, record: &RecordRef<'_>, id: &[u8], rules: &ScheduleRules) {
        if id.starts_with(PULLED_ID_PREFIX.as_bytes()) && header(record, PULLED_FROM).is_some() {
            return;
        }
        self.has_message_ids = true;
        if rules.partition_count < 2 || rules.places_keyless {
            return;
        }
        match record_key(record) {
            None => _ = self.keyless_id.get_or_insert(record.offset_delta),
            Some(key) if rules.has_just_grown => {
                let agreeing = Partitioners::agreeing(key, rules.partition, rules.partition_count);
                let of_ids = self
                    .of_ids
                    .insert(self.of_ids.unwrap_or(Partitioners::ALL) & agreeing);
                if *of_ids == Partitioners::NONE {
                    self.outdated_id.get_or_insert(record.offset_delta);
                }
            }
            Some(_) => {}
        }
    }
}
