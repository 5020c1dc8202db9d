//! Checks a record of another topic, and makes the copy of a record.

use std::collections::HashMap;

use common::units::{DueTime, Offset, TimestampMs, TopicId};
use kafka_compat::{
    message_ids::{MessageId, MessageIdHash},
    record_headers::{COPIED_ID, ChronosHeaders, HeaderRefused, MESSAGE_ID, REPEAT_STATE},
};
use recurrence::{State, Zones};
use storage::{batch::HEADER_LEN, record::Record};

use crate::{TopicConfig, held::read::HeldRecord};

/// The broker may have added so many bytes of headers to a record that had the largest size.
const OWN_HEADERS_BYTES: usize = 1_024;
const DAY_SECONDS: u32 = 86_400;

/// The rule for records whose delivery time has passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overdue {
    /// They are not copied.
    Undecided,
    /// They are copied, and so delivered at once.
    Deliver,
    /// One-time records are not copied, and schedules continue with their next occurrences.
    Drop,
}

/// A record to copy.
#[derive(Debug)]
pub(super) struct Original {
    pub(super) held: HeldRecord,
    /// The unit that has cancelled it; `None` for a record of another topic.
    pub(super) cancelled_at: Option<Offset>,
    /// Whether the copy keeps the message id, instead of one that names the original.
    pub(super) keeps_id: bool,
}

/// The copy of a record.
#[derive(Debug)]
pub(super) struct RecordCopy {
    pub(super) held: HeldRecord,
    pub(super) cancelled_at: Option<Offset>,
    /// The hashes of its message id.
    pub(super) ids: Vec<MessageId>,
    /// The message id of the original, which its producer may have sent again.
    resent_id: Option<MessageId>,
    /// Whether the rule for overdue records excludes it.
    pub(super) is_left_out: bool,
}

impl RecordCopy {
    /// Returns whether the partition has had a copy, or the producer has sent the record again. `taken` has the offsets of [`Self::known_ids`].
    pub(super) fn is_duplicate(
        &self,
        taken: &HashMap<MessageId, Offset>,
        resent_below: Offset,
    ) -> bool {
        let resent_at = self.resent_id.and_then(|id| taken.get(&id).copied());
        resent_at.filter(|at| *at < resent_below) > self.cancelled_at
            || self.ids.iter().any(|id| taken.contains_key(id))
    }

    /// Returns the message ids that can make the copy a duplicate.
    pub(super) fn known_ids(&self) -> impl Iterator<Item = MessageId> {
        self.ids.iter().copied().chain(self.resent_id)
    }
}

/// Returns the message id of a copy without its end, which is the schedule id of the original.
pub(super) fn id_prefix(topic: TopicId, partition: i32) -> String {
    format!("copy/{topic}/{partition}/")
}

pub(super) fn set_header(record: &mut Record, name: &'static str, value: String) {
    record.headers.retain(|(other, _)| other != name);
    record.headers.push((name.into(), Some(value.into())));
}

/// Gives a record another message id. Returns the hash of the id that its producer may send again.
fn replace_id(held: &mut HeldRecord, id: String, hash: &MessageIdHash) -> Option<MessageId> {
    let old_id = held.record.last_header(MESSAGE_ID).cloned().flatten();
    let of_producer = held
        .record
        .last_header(COPIED_ID)
        .cloned()
        .flatten()
        .filter(|_| old_id.as_ref().is_some_and(|id| id.starts_with(b"copy/")));
    let resent_id = of_producer
        .map(|id| hash.of(&id))
        .or_else(|| hash.of_held(&held.record.headers).last());
    // A copy of a copy keeps the id of the producer. Occurrences have none.
    if let Some(id) = old_id.filter(|id| !id.starts_with(b"copy/") && !held.repeats()) {
        held.record.headers.push((COPIED_ID.into(), Some(id)));
    }
    set_header(&mut held.record, MESSAGE_ID, id);
    resent_id
}

impl Original {
    /// Returns the copy of a record of this topic and partition.
    pub(super) fn into_copy(
        self,
        (topic, partition): (TopicId, i32),
        hash: &MessageIdHash,
        zones: &Zones,
        (overdue, now): (Overdue, TimestampMs),
    ) -> RecordCopy {
        let Self {
            mut held,
            cancelled_at,
            keeps_id,
        } = self;
        let mut is_left_out = held.due.0 < now.0 && overdue != Overdue::Deliver;
        if is_left_out
            && overdue == Overdue::Drop
            && let Ok(Some((schedule, occurrence))) = held.recurring(zones)
        {
            let next = schedule.without_due(occurrence, now.0);
            set_header(&mut held.record, REPEAT_STATE, next.state.to_string());
            // A schedule without further occurrences stays cancelled, so that another copy can deliver the missed ones.
            (held.due, is_left_out) = (DueTime(next.due), schedule.has_ended(&next.state));
        }
        let keeps_id = keeps_id
            && held
                .record
                .last_header(MESSAGE_ID)
                .is_some_and(Option::is_some);
        let id = (!keeps_id).then(|| id_prefix(topic, partition) + &held.id.0.to_string());
        let resent_id = id.and_then(|id| replace_id(&mut held, id, hash));
        RecordCopy {
            ids: hash.of_held(&held.record.headers).collect(),
            held,
            cancelled_at,
            resent_id,
            is_left_out,
        }
    }
}

/// Returns why a topic does not accept a held record that a client has sent.
pub(super) fn check(
    held: &HeldRecord,
    config: &TopicConfig,
    latest_due: i64,
) -> Result<(), String> {
    let (record, text) = (&held.record, |why: HeaderRefused| why.to_string());
    let headers = ChronosHeaders::of(&record.headers);
    let key = headers.schedule_key().map_err(text)?;
    headers.deadline().map_err(text)?;
    let recurring = held.recurring(&config.zones).map_err(text)?;
    let latest_due = if recurring.is_some() {
        DueTime::PAUSED.0
    } else {
        latest_due
    };
    let why = if HEADER_LEN + record.encoded_len() > config.max_message_bytes + OWN_HEADERS_BYTES {
        "the record is larger than max.message.bytes"
    } else if config.compaction.is_some() && record.key.is_none() {
        "the topic is compacted, and the record has no key"
    } else if headers.cancelled().map_err(text)?.is_some() {
        "a cancel cannot be held"
    } else if held.repeats()
        && !recurring.is_some_and(|(_, occurrence)| key.is_some() && is_possible(&occurrence.state))
    {
        "the schedule has no key, or its state is not valid"
    } else if !(0..=latest_due).contains(&held.due.0) && held.due != DueTime::SET_ASIDE {
        "the delivery time is further ahead than schedule.max.delay.ms allows"
    } else {
        return Ok(());
    };
    Err(why.to_owned())
}

/// Returns whether the numbers of a state are small enough that the calculations of a schedule do not overflow.
pub(super) fn is_possible(state: &State) -> bool {
    let gap = state.gaps.iter().flat_map(|gap| [gap.from, gap.to]);
    let delivered = i64::try_from(state.delivered).unwrap_or(-1);
    gap.chain([state.planned, state.last, delivered])
        .all(|number| (0..=DueTime::SET_ASIDE.0).contains(&number))
        && state.utc_offset.unsigned_abs() <= DAY_SECONDS
}
