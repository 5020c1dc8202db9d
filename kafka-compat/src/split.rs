//! Splits a produced batch into held records, cancels, and records that are stored at once.

mod command;
mod kept_headers;
mod placements;
mod refused;
mod report;
mod timing;
mod visible;

use bytes::Bytes;
use common::{
    effect::Effect,
    key_use::is_id_of_producer,
    units::{DueTime, ScheduleId, TimestampMs},
};
use kafka_protocol::indexmap::IndexMap;
use storage::{
    batch::{BatchHeader, BatchView, HEADER_LEN},
    frame::{CancelTarget, Hold, Holds},
    record::{Header, Record, RecordRef, put_nullable_header},
};

use self::{
    command::Command, kept_headers::write_held_headers, refused::Refused, timing::Timing,
    visible::VisibleRecords,
};
pub use self::{
    placements::{Placement, Placements},
    report::{BatchReport, Cancel, CancelResult},
    timing::Upsert,
};
use crate::{
    message_ids::{MessageId, MessageIdHash},
    record_headers::{
        CANCEL, Cancelled, ChronosHeaders, HeaderRefused, MESSAGE_ID, SCHEDULE_KEY,
        set_aside_headers,
    },
    records::{MessageIds, RecordRules, Refusal},
};

/// A produced batch that is not appended as it is: some records are held, cancel a held record, or are duplicates.
#[derive(Debug)]
pub struct HeldBatch {
    /// The header of the produced batch.
    pub original: BatchHeader,
    /// The held records, in offset order.
    pub holds: Holds,
    /// The held records that are cancelled.
    pub cancels: Vec<ScheduleId>,
    /// The schedule keys in the batch, each once. Held records of earlier batches with these keys are replaced.
    pub keys: Vec<Bytes>,
    /// The schedule keys of the records that are stored at once.
    pub stored_keys: Vec<Bytes>,
    /// The schedule keys of the held records that a later record of the batch has cancelled.
    pub cancelled_keys: Vec<Bytes>,
    /// The held records that are recurring schedules.
    pub upserts: Vec<Upsert>,
    /// The records that are stored at once, at their original offsets.
    pub rest: Option<BatchView>,
    /// What the records have done.
    pub report: BatchReport,
    /// The reason of the first record that is set aside.
    pub set_aside: Option<String>,
    /// The number of records that are dropped because of a copied deadline.
    pub late_copies: u64,
}

/// The result of [`split`].
pub(crate) enum Parts {
    /// All records are stored at once, as they are.
    Unchanged,
    /// All records are stored at once, as this batch: some have got a header.
    Marked(BatchView),
    /// Some records are not stored at once, or replace held ones.
    Split(Box<HeldBatch>),
}

/// Splits a batch that may have ChronosDB headers. `plain` has its decompressed records. Those with the offset deltas
/// `left_out`, in order, are duplicates and become no part. Also returns the due times of the overdue records, and where the records lie.
pub(crate) fn split(
    batch: &BatchView,
    plain: &[u8],
    left_out: &[i32],
    rules: &RecordRules,
) -> Result<(Parts, MessageIds, Vec<DueTime>, Placements), Refusal> {
    let header = batch.header;
    let mut split = Split {
        rules,
        plain_len: plain.len(),
        left_out,
        held: HeldBatch {
            original: header,
            holds: Holds::default(),
            cancels: Vec::new(),
            keys: Vec::new(),
            stored_keys: Vec::new(),
            cancelled_keys: Vec::new(),
            upserts: Vec::new(),
            rest: None,
            report: BatchReport::default(),
            set_aside: None,
            late_copies: 0,
        },
        ids: MessageIds::default(),
        copied_ids: Vec::new(),
        headers: Vec::new(),
        newest: IndexMap::new(),
        unstored: Vec::new(),
        overdue: Vec::new(),
        placements: Placements::default(),
        rest: VisibleRecords::new(plain),
    };
    let mut left = plain;
    for index in 0..header.records_count {
        let record = RecordRef::read(left).map_err(|error| Refused::Record(error).of(index))?;
        let at = plain.len() - left.len();
        left = left.get(record.encoded.len()..).unwrap_or_default();
        let effect = split.take(&record, at).map_err(|why| why.of(index))?;
        split.held.report.effects.push(effect);
    }
    split.drop_unstored();
    let Split {
        mut held,
        mut ids,
        copied_ids,
        newest,
        overdue,
        placements,
        rest,
        ..
    } = split;
    ids.copies = copied_ids.len();
    ids.found.extend(copied_ids);
    if rest.count() == header.records_count && newest.is_empty() {
        let marked = rest.is_changed().then(|| rest.into_batch(&header, rules));
        let marked = marked.transpose()?.flatten();
        let parts = marked.map_or(Parts::Unchanged, Parts::Marked);
        return Ok((parts, ids, overdue, placements));
    }
    held.keys = newest.keys().cloned().collect();
    let upserts = newest.into_values().filter_map(|held| held?.upsert);
    held.upserts = upserts.collect();
    held.rest = rest.into_batch(&header, rules)?;
    Ok((Parts::Split(Box::new(held)), ids, overdue, placements))
}

/// The parts of a batch while its records are read.
struct Split<'a> {
    rules: &'a RecordRules,
    plain_len: usize,
    left_out: &'a [i32],
    held: HeldBatch,
    ids: MessageIds,
    copied_ids: Vec<(i32, MessageId)>,
    /// The headers with which the current record is held. Reused to save allocations.
    headers: Vec<u8>,
    /// The newest record of each schedule key so far; `None` if that record is not held.
    newest: IndexMap<Bytes, Option<Held<'a>>>,
    /// Cancels by key, held records that later records of the batch replaced, and the schedule keys that stored records lack. They have only the headers
    /// that the log must keep.
    unstored: Vec<Record>,
    overdue: Vec<DueTime>,
    placements: Placements,
    rest: VisibleRecords<'a>,
}

/// A held record with a schedule key.
struct Held<'a> {
    offset_delta: i32,
    created: i64,
    message_id: Option<&'a [u8]>,
    upsert: Option<Upsert>,
}

fn owned_header(name: &'static str, value: &[u8]) -> Header {
    (name.into(), Some(Bytes::copy_from_slice(value)))
}

impl<'a> Split<'a> {
    /// Assigns a record to a part. `at` is its position in the decompressed batch.
    fn take(&mut self, record: &RecordRef<'a>, at: usize) -> Result<Effect, Refused> {
        let rules = self.rules;
        let sent = ChronosHeaders::read(record, &rules.aliases)?;
        if sent.is_restored() {
            return self.store_restored((record, at), &sent);
        }
        let implied;
        let mut parsed = command::acting(&sent, rules);
        if let Some(defaults) = rules.defaults() {
            parsed = parsed.without_plainly_copied_key(rules.headers);
            implied = command::implied(record, &parsed, defaults, rules);
            parsed = parsed.with_implied(&implied, rules.headers);
        }
        let (timing, key) = match command::of(record, &parsed, &self.held.original, rules) {
            Ok(Command::Deliver(timing, key)) => (timing, key.map(Bytes::copy_from_slice)),
            Ok(Command::Cancel(cancelled)) => {
                self.rest.leave_out(at);
                return self.cancel(record, &sent, cancelled);
            }
            Err(why) if rules.headers.sets_aside && why != HeaderRefused::ClocksDisagree => {
                self.rest.leave_out(at);
                return self.set_aside(record, &sent, why.to_string());
            }
            Err(why) => return Err(why.into()),
        };
        let message_id = sent.message_id()?;
        if self.is_duplicate(record, &sent, |hash| message_id.map(|id| hash.of(id))) {
            self.rest.leave_out(at);
            if !matches!(timing, Timing::Now) {
                self.held.report.held_duplicates.push(record.offset_delta);
            }
            return Ok(Effect::Duplicate);
        }
        // A schedule that must have Java's partitioner says nothing about that of the other records.
        let is_apart = matches!(timing, Timing::Recurring(_))
            && (rules.schedules.as_ref()).is_some_and(|of_topic| of_topic.schedules_need_java);
        let keys_differ = is_apart || (key.as_ref()).is_some_and(|key| self.note_key(record, key));
        self.note_id(record, &sent);
        let (effect, due, recurring) = match timing {
            Timing::Now => return self.store((record, at), &sent, key, None),
            Timing::Overdue(due) => return self.store((record, at), &sent, key, Some(due)),
            Timing::Once(due) => (Effect::Held, due, None),
            Timing::Late(due) => {
                self.held.late_copies += u64::from(parsed.has_copied_deadline());
                (Effect::Dropped, due, None)
            }
            Timing::Recurring(recurring) => {
                (Effect::Held, DueTime(recurring.first.due), Some(recurring))
            }
        };
        self.rest.leave_out(at);
        self.placements.keys_differ |= keys_differ;
        let state = recurring.as_ref().map(|recurring| &recurring.first.state);
        let count = write_held_headers(record, (&sent, &parsed), state, &mut self.headers)?;
        self.hold(record, count, (due, key.clone(), state.is_some()))?;
        if let Some(key) = key {
            let upsert = recurring.map(|recurring| Upsert {
                offset_delta: record.offset_delta,
                begins_anew: self.newest.get(&key).is_some_and(|before| {
                    let upsert = before.as_ref().and_then(|held| held.upsert.as_ref());
                    upsert.is_none_or(|upsert| upsert.begins_anew)
                }),
                key: key.clone(),
                schedule: recurring.schedule,
                first: recurring.first,
                sent_ms: recurring.sent_ms,
            });
            let held = Held {
                offset_delta: record.offset_delta,
                created: self.created(record),
                message_id,
                upsert,
            };
            self.set_newest(key, Some(held));
        }
        Ok(effect)
    }

    /// Stores a restored record or a dead letter as it is, unless it is a duplicate. None of its other headers acts, or is checked.
    fn store_restored(
        &mut self,
        (record, at): (&RecordRef<'_>, usize),
        sent: &ChronosHeaders<'_>,
    ) -> Result<Effect, Refused> {
        let id = sent.message_id().ok().flatten();
        if self.is_duplicate(record, sent, |hash| id.map(|id| hash.of(id))) {
            self.rest.leave_out(at);
            return Ok(Effect::Duplicate);
        }
        self.placements.has_message_ids |= id.is_some_and(is_id_of_producer);
        self.store((record, at), sent, None, None)
    }

    /// Stores a record at once. `overdue` is its due time, if it has one.
    fn store(
        &mut self,
        (record, at): (&RecordRef<'_>, usize),
        sent: &ChronosHeaders<'_>,
        key: Option<Bytes>,
        overdue: Option<DueTime>,
    ) -> Result<Effect, Refused> {
        let loses_commands = !self.rules.keeps_commands && !sent.is_restored();
        if overdue != self.overdue.last().copied() && !self.held.original.is_transactional() {
            self.overdue.extend(overdue);
        }
        // The key can be one that only the topic's settings imply.
        let is_timer = loses_commands && (key.is_some() || sent.as_delivered().is_some());
        if let Some(key) = key {
            if loses_commands {
                self.keep_trace(record, &key);
            }
            self.held.stored_keys.push(key.clone());
            self.set_newest(key, None);
        }
        self.rest.push((record, at), sent, is_timer)?;
        Ok(Effect::Delivered)
    }

    /// Keeps the schedule key of a record that is stored without it. An undo must know that the record of this key was replaced, and not cancelled.
    fn keep_trace(&mut self, record: &RecordRef<'_>, key: &[u8]) {
        self.unstored.push(Record {
            timestamp_delta: self.created(record),
            offset_delta: record.offset_delta,
            headers: vec![owned_header(SCHEDULE_KEY, key)],
            ..Record::default()
        });
    }

    /// Notes where a record with a schedule key lies. Returns whether its two keys differ.
    fn note_key(&mut self, record: &RecordRef<'_>, key: &Bytes) -> bool {
        let of_topic = self.rules.schedules.as_ref();
        of_topic.is_some_and(|of_topic| self.placements.add_key(record, key, of_topic))
    }

    /// Notes a record if the partition will remember a message id that its producer has set.
    fn note_id(&mut self, record: &RecordRef<'_>, sent: &ChronosHeaders<'_>) {
        if let (Ok(Some(id)), Some(of_topic)) = (sent.message_id(), &self.rules.schedules)
            && self.rules.message_ids.is_some()
            && !sent.has_copied_id()
        {
            self.placements.add_id(record, id, of_topic);
        }
    }

    /// Notes the hashes of a record's message id. Returns whether the record is left out.
    fn is_duplicate<I: IntoIterator<Item = MessageId>>(
        &mut self,
        record: &RecordRef<'_>,
        sent: &ChronosHeaders<'_>,
        hashes: impl FnOnce(&MessageIdHash) -> I,
    ) -> bool {
        let Some(hash) = &self.rules.message_ids else {
            return false;
        };
        let found = hashes(hash).into_iter().map(|id| (record.offset_delta, id));
        if sent.has_copied_id() {
            if !self.rules.headers.obeys_copies {
                self.copied_ids.extend(found);
                return false;
            }
            self.ids.obeyed_copies.push(record.offset_delta);
        }
        self.ids.found.extend(found);
        let is_duplicate = self.left_out.first() == Some(&record.offset_delta);
        if is_duplicate {
            self.left_out.split_off_first();
        }
        is_duplicate
    }

    /// Notes a cancel. One by schedule id needs no message id: if it is sent again, its record is not held.
    fn cancel(
        &mut self,
        record: &RecordRef<'_>,
        sent: &ChronosHeaders<'_>,
        cancelled: Cancelled<'_>,
    ) -> Result<Effect, Refused> {
        let place = record.offset_delta;
        let key = match cancelled {
            Cancelled::Id(id) => {
                self.held.cancels.push(id);
                let of_topic = self.rules.schedules.as_ref();
                let has_siblings = of_topic.is_some_and(|it| it.partition_count > 1);
                let record_key = placements::record_key(record).filter(|_| has_siblings);
                self.held.report.cancels.push(Cancel {
                    offset_delta: place,
                    target: CancelTarget::Id(id),
                    record_key: record_key.map(Bytes::copy_from_slice),
                    keys_differ: false,
                    is_tombstone: false,
                });
                return Ok(Effect::Cancelled);
            }
            Cancelled::Key(key) => Bytes::copy_from_slice(key),
        };
        if let Some(id) = sent.message_id()? {
            let headers = vec![owned_header(CANCEL, id), owned_header(SCHEDULE_KEY, &key)];
            if self.is_duplicate(record, sent, |hash| hash.of_held(&headers)) {
                return Ok(Effect::Duplicate);
            }
            self.unstored.push(Record {
                timestamp_delta: self.created(record),
                offset_delta: record.offset_delta,
                headers,
                ..Record::default()
            });
        }
        self.note_id(record, sent);
        let keys_differ = self.note_key(record, &key);
        let effect = match self.newest.get(&key) {
            Some(Some(_held)) => {
                self.held.cancelled_keys.push(key.clone());
                Effect::Cancelled
            }
            Some(None) => Effect::NotFound,
            None => {
                self.held.report.cancels.push(Cancel {
                    offset_delta: place,
                    target: CancelTarget::Key(key.clone()),
                    record_key: None,
                    keys_differ,
                    is_tombstone: !sent.cancels_by_key(),
                });
                Effect::Cancelled
            }
        };
        self.set_newest(key, None);
        Ok(effect)
    }

    fn set_aside(
        &mut self,
        record: &RecordRef<'_>,
        sent: &ChronosHeaders<'_>,
        why: String,
    ) -> Result<Effect, Refused> {
        let headers = set_aside_headers(record, sent, &why, &self.rules.aliases)?;
        if self.is_duplicate(record, sent, |hash| hash.of_held(&headers)) {
            self.held.report.held_duplicates.push(record.offset_delta);
            return Ok(Effect::Duplicate);
        }
        self.note_id(record, sent);
        self.headers.clear();
        for (name, value) in &headers {
            put_nullable_header(&mut self.headers, name, value.as_deref());
        }
        self.held.set_aside.get_or_insert(why);
        self.hold(
            record,
            Some(headers.len()),
            (DueTime::SET_ASIDE, None, false),
        )?;
        Ok(Effect::SetAside)
    }

    /// Notes a record with a schedule key. The last one of the batch counts. The offsets of earlier held ones are never readable.
    fn set_newest(&mut self, key: Bytes, held: Option<Held<'a>>) {
        let before = self.newest.insert(key, held).flatten();
        if let Some(before) = &before {
            (self.held.report).set_effect(before.offset_delta, Effect::Replaced);
        }
        self.unstored.extend(before.map(|before| Record {
            timestamp_delta: before.created,
            offset_delta: before.offset_delta,
            headers: Vec::from_iter(before.message_id.map(|id| owned_header(MESSAGE_ID, id))),
            ..Record::default()
        }));
    }

    /// Holds a record with its own headers, or with the `header_count` ones that were written for it.
    fn hold(
        &mut self,
        record: &RecordRef<'_>,
        header_count: Option<usize>,
        (due, schedule_key, repeats): (DueTime, Option<Bytes>, bool),
    ) -> Result<(), Refused> {
        // A held record is delivered uncompressed, possibly in a batch of its own. Consumers must accept that batch.
        let size = HEADER_LEN + record.encoded.len();
        if size > self.rules.max_message_bytes {
            let max = self.rules.max_message_bytes;
            return Err(Refused::Size(format!(
                "the held record has {size} bytes uncompressed, max.message.bytes is {max}"
            )));
        }
        let hold = Hold {
            offset_delta: record.offset_delta,
            due,
            created: TimestampMs(self.created(record)),
            schedule_key,
            repeats,
        };
        let holds = &mut self.held.holds;
        if holds.is_empty() {
            *holds = Holds::with_room_for(self.plain_len);
        }
        let headers = header_count.map(|count| (count, self.headers.as_slice()));
        holds.push(hold, record, headers);
        Ok(())
    }

    fn created(&self, record: &RecordRef<'_>) -> i64 {
        if self.rules.log_append_time {
            return self.rules.arrival.latest_ms;
        }
        let base = self.held.original.base_timestamp;
        base.saturating_add(record.timestamp_delta)
    }

    /// Removes replaced records from the held ones, but keeps their message ids and those of cancels in the log. If a client resends the
    /// batch after a crash, an older record or cancel of a schedule key is then a duplicate, and does not drop the newer record.
    fn drop_unstored(&mut self) {
        if self.unstored.is_empty() {
            return;
        }
        let holds = &mut self.held.holds;
        let places = self.unstored.iter().map(|held| held.offset_delta);
        holds.remove(&places.collect());
        for record in self
            .unstored
            .iter()
            .filter(|record| !record.headers.is_empty())
        {
            holds.push_replaced(record);
        }
    }
}

#[cfg(test)]
mod tests;
