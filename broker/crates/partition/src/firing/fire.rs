//! Builds a FIRE frame from due records. Also decides which of them are dropped instead, and which are held again as their next occurrences.

use bytes::Bytes;
use common::units::{DueTime, TimestampMs};
use kafka_compat::{
    compress::{self, Codec},
    record_headers::{
        APPLIED, CREATED_AT, ChronosHeaders, DEADLINE, DELIVER_AFTER, DELIVER_AT, DELIVER_BY,
        DELIVER_SPREAD, DUE_AT, MESSAGE_ID, MISSED, OCCURRENCE_AT, OCCURRENCE_OF, PREFIX, REPEAT,
        REPEAT_STATE, SCHEDULE_ID, SCHEDULE_KEY, SET_ASIDE, applied_id,
    },
};
use recurrence::{COUNTED_MAX, Missed, Occurrence, Zones};
use scheduler::TimerEntry;
use storage::{
    batch::{ATTR_FIRE, ATTR_LOG_APPEND_TIME, BatchHeader, HEADER_LEN, MAGIC_V2, seal_header},
    frame::CancelAction,
    log::{CopiedBytes, Frame, SegmentPlace, StoredRecord},
    record::{RecordError, RecordRef, put_header},
};

use crate::held::{
    HeldRecords,
    hold_cache::{HoldCache, HoldError},
    own_unit::OwnUnit,
};

/// A record that fires within this time after its due time counts as fired at its due time, for its deadline. Otherwise the wait for a commit or for an
/// inbox would drop records whose deadlines are close to their due times, such as the last ones of a spread.
pub(crate) const ON_TIME_MS: i64 = 250;
/// If a record fires later than this after its due time, its timestamp is the time of the append. With the due time as its timestamp,
/// retention might delete it before anyone reads it.
const LATE_MS: i64 = 1_000;
/// The most bytes of records in a FIRE frame, unless the first record is larger. Clients fetch up to a megabyte of a partition, which is
/// four whole frames. If frames were a little larger than half a megabyte, every second one would be sent twice.
pub const FIRE_BYTES_MAX: usize = 256 * 1024 - HEADER_LEN;

/// A frame ends after this many searches for missed occurrences, so that other partitions and upserts need not wait long.
const SEARCHES_MAX: u64 = 20_000;
/// The approximate size of the headers that a fired record gains.
const GROWN_BY: usize = 146;

/// Headers that a fired record does not keep: those that asked for the delay, and those that only the broker may set.
const DROPPED: [&str; 10] = [
    APPLIED,
    SET_ASIDE,
    DELIVER_AT,
    DELIVER_AFTER,
    DELIVER_SPREAD,
    DELIVER_BY,
    SCHEDULE_KEY,
    DUE_AT,
    SCHEDULE_ID,
    CREATED_AT,
];
/// Further headers that an occurrence does not keep. With the message id, consumers would take each later occurrence for a duplicate.
const DROPPED_OF_OCCURRENCE: [&str; 4] = [MESSAGE_ID, OCCURRENCE_OF, OCCURRENCE_AT, MISSED];

/// A FIRE frame, and the held records that it delivers.
#[derive(Debug, Default)]
pub struct Fire {
    /// The frame to append; `None` if no record is delivered.
    pub frame: Option<Frame>,
    /// The records that the unit of the frame holds and drops.
    pub(crate) own: OwnUnit,
    /// The parts of the frame's body that are also in HOLD frames, byte for byte.
    pub copied: Vec<CopiedBytes>,
    /// The size of the records before compression, in bytes.
    pub plain_bytes: usize,
    /// The records that the frame delivers, in order.
    pub fired: Vec<TimerEntry>,
    /// The records that the unit drops.
    pub dropped: Vec<TimerEntry>,
    /// The number of these that have missed their deadlines.
    pub expired: u64,
    /// The number of occurrences that are never delivered.
    pub missed: u64,
    /// The number of searches that counted them.
    searches: u64,
    /// Records that cannot be fired.
    pub failed: Vec<(TimerEntry, HoldError)>,
}

/// How fired records are timestamped and compressed.
#[derive(Clone, Copy, Debug)]
pub struct FireRules<'a> {
    /// The time zones of the node.
    pub zones: &'a Zones,
    /// Whether ended schedules are remembered.
    pub remembers_ended: bool,
    /// The most records to deliver.
    pub max_records: usize,
    /// The wall time.
    pub now: TimestampMs,
    /// The time up to which the inboxes of the partition are read.
    pub inbox_read_up_to: DueTime,
    /// Whether the topic uses append times as timestamps.
    pub log_append_time: bool,
    /// The codec of `compression.type`. `None` for `producer`, since the producer's codec is not known any more.
    pub codec: Option<Codec>,
}

/// Builds the FIRE frame of `due`, in the given order, up to [`FIRE_BYTES_MAX`].
pub fn build(
    held: &HeldRecords,
    holds: &mut HoldCache,
    due: &[TimerEntry],
    rules: FireRules<'_>,
) -> Fire {
    let mut fire = Fire {
        fired: Vec::with_capacity(due.len()),
        ..Fire::default()
    };
    let mut body = FireBody::with_room_for(due);
    let mut records = holds.read_all(held, due);
    for &entry in due {
        let bytes = body.bytes.len().max(fire.own.hold_bytes());
        let is_full = bytes > 0 && bytes + entry.place.bytes as usize + GROWN_BY > FIRE_BYTES_MAX;
        let is_over = fire.fired.len() >= rules.max_records || fire.searches >= SEARCHES_MAX;
        // After the first record that does not fit, smaller ones must wait, too: they would overtake it.
        if is_full || is_over {
            break;
        }
        let Some(stored) = records.next() else {
            break;
        };
        match stored.and_then(|stored| fire.add(&mut body, &entry, &stored, rules)) {
            Ok(true) => fire.fired.push(entry),
            Ok(false) => fire.dropped.push(entry),
            Err(error) => fire.failed.push((entry, error)),
        }
    }
    fire.plain_bytes = body.bytes.len();
    if let Some((frame, copied)) = body.into_frame(rules) {
        fire.frame = Some(frame);
        fire.copied = copied;
    }
    fire
}

impl Fire {
    /// Adds the record of a timer. Returns whether it is delivered.
    fn add(
        &mut self,
        body: &mut FireBody,
        entry: &TimerEntry,
        stored: &StoredRecord,
        rules: FireRules<'_>,
    ) -> Result<bool, HoldError> {
        let damaged =
            |_: RecordError| HoldError::damaged(entry.place.hold, entry.place.index as usize);
        let record = RecordRef::read(&stored.bytes).map_err(damaged)?;
        let (key, has_conditions) = body.keep_headers(&record, false).map_err(damaged)?;
        let mut is_delivered = true;
        if has_conditions {
            let due = entry.key.due.0;
            let now = rules.now.0;
            let parsed = ChronosHeaders::read(&record, &[]).map_err(damaged)?;
            let recurring = parsed.recurring(rules.zones, due);
            let recurring = recurring.map_err(|why| HoldError::Rule(why.to_string()))?;
            if let Some(((schedule, held), key)) = recurring.zip(key) {
                // The newest occurrence must be one whose cancel would have arrived from the inbox.
                let step = match schedule.missed {
                    Missed::Latest => {
                        schedule.on_due(held, now.min(rules.inbox_read_up_to.0).max(due))
                    }
                    Missed::All | Missed::Skip => schedule.on_due(held, now),
                };
                body.keep_headers(&record, true).map_err(damaged)?;
                if let Some(next) = step.next {
                    self.own
                        .hold_occurrence(&record, key, &next)
                        .map_err(damaged)?;
                }
                let ended = step.ended.filter(|_| rules.remembers_ended);
                if let Some(state) = ended {
                    let held = self.own.hold_ended(&record, key, (&state, rules.now));
                    held.map_err(damaged)?;
                }
                match step.delivered {
                    Some(occurrence) => body.add_occurrence(key, occurrence),
                    None => self.own.cancel(entry, CancelAction::Replaced),
                }
                self.missed += step.missed;
                self.searches += step.missed.min(COUNTED_MAX);
                is_delivered = step.delivered.is_some();
            } else if let Ok(Some(deadline)) = parsed.deadline() {
                let is_on_time = now - due <= ON_TIME_MS;
                is_delivered = deadline >= if is_on_time { due } else { now };
                if is_delivered {
                    body.add_number(DEADLINE, deadline);
                } else {
                    self.own.expire(entry);
                    self.expired += 1;
                }
            }
        }
        if is_delivered {
            body.push(entry, stored, &record, rules);
        }
        Ok(is_delivered)
    }
}

#[derive(Default)]
struct FireBody {
    bytes: Vec<u8>,
    copied: Vec<CopiedBytes>,
    /// The headers of the record that is being added.
    headers: Vec<u8>,
    header_count: usize,
    count: i32,
    base_timestamp: i64,
    max_timestamp: i64,
}

impl FireBody {
    fn with_room_for(due: &[TimerEntry]) -> Self {
        let records = due.iter().map(|entry| entry.place.bytes as usize);
        let bytes: usize = records.map(|len| len + GROWN_BY).sum();
        Self {
            bytes: Vec::with_capacity(bytes.min(FIRE_BYTES_MAX)),
            copied: Vec::with_capacity(due.len()),
            ..Self::default()
        }
    }

    /// Copies the headers that a record keeps. Returns its schedule key, and whether it has a deadline or is an occurrence.
    fn keep_headers<'a>(
        &mut self,
        record: &RecordRef<'a>,
        is_occurrence: bool,
    ) -> Result<(Option<&'a [u8]>, bool), RecordError> {
        let (mut key, mut id, mut has_conditions) = (None, None, false);
        self.headers.clear();
        self.header_count = 0;
        for header in record.headers() {
            let header = header?;
            if !is_dropped(header.name, is_occurrence) {
                self.headers.extend_from_slice(header.encoded);
                self.header_count += 1;
                if header.name == MESSAGE_ID.as_bytes() {
                    id = header.value;
                }
            } else if header.name == SCHEDULE_KEY.as_bytes() {
                key = header.value;
            } else {
                has_conditions |= is_one_of(header.name, &[DELIVER_BY, REPEAT_STATE]);
            }
        }
        if let Some(id) = id {
            self.add_header(APPLIED, &applied_id(id));
        }
        Ok((key, has_conditions))
    }

    fn add_header(&mut self, name: &str, value: &[u8]) {
        put_header(&mut self.headers, name.as_bytes(), value);
        self.header_count += 1;
    }

    fn add_number(&mut self, name: &str, number: impl itoa::Integer) {
        self.add_header(name, itoa::Buffer::new().format(number).as_bytes());
    }

    fn add_occurrence(&mut self, key: &[u8], occurrence: Occurrence) {
        self.add_header(OCCURRENCE_OF, key);
        self.add_number(OCCURRENCE_AT, occurrence.planned);
        if occurrence.missed > 0 {
            self.add_number(MISSED, occurrence.missed);
        }
    }

    /// Adds a record with the headers that were kept and added.
    fn push(
        &mut self,
        entry: &TimerEntry,
        stored: &StoredRecord,
        record: &RecordRef<'_>,
        rules: FireRules<'_>,
    ) {
        let due = entry.key.due.0;
        self.add_number(DUE_AT, due);
        self.add_number(SCHEDULE_ID, stored.entry.id.0);
        self.add_number(CREATED_AT, stored.entry.created.0);
        let late = rules.now.0.saturating_sub(due) > LATE_MS;
        let timestamp = if late || rules.log_append_time {
            rules.now.0
        } else {
            due
        };
        if self.count == 0 {
            self.base_timestamp = timestamp;
            self.max_timestamp = timestamp;
        }
        self.max_timestamp = self.max_timestamp.max(timestamp);
        let at = record.encode_with(
            timestamp.saturating_sub(self.base_timestamp),
            self.count,
            (self.header_count, &self.headers),
            &mut self.bytes,
        );
        self.copied.extend(stored.place.map(|place| CopiedBytes {
            at,
            len: record.key_and_value.len(),
            from: SegmentPlace {
                position: place.position + record.key_and_value_at as u64,
                ..place
            },
        }));
        self.count += 1;
    }

    fn into_frame(self, rules: FireRules<'_>) -> Option<(Frame, Vec<CopiedBytes>)> {
        if self.count == 0 {
            return None;
        }
        let append_time = if rules.log_append_time {
            ATTR_LOG_APPEND_TIME
        } else {
            0
        };
        let header = BatchHeader {
            base_offset: 0,
            batch_length: 0,
            leader_epoch: 0,
            magic: MAGIC_V2,
            crc: 0,
            attributes: ATTR_FIRE | append_time,
            last_offset_delta: self.count - 1,
            base_timestamp: self.base_timestamp,
            max_timestamp: if rules.log_append_time {
                rules.now.0
            } else {
                self.max_timestamp
            },
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            records_count: self.count,
        };
        // If compression fails, the records are appended uncompressed.
        let compressed = rules.codec.filter(|codec| codec.id() != 0);
        let compressed = compressed.and_then(|codec| {
            let body = compress::compress(codec, &self.bytes).ok()?;
            Some((codec.id(), body))
        });
        let copied = if compressed.is_some() {
            Vec::new()
        } else {
            self.copied
        };
        let (codec, body) = compressed.unwrap_or((0, self.bytes));
        let header = BatchHeader {
            attributes: header.attributes | i16::from(codec),
            ..header
        };
        let body = Bytes::from(body);
        let header = seal_header(header, &body);
        Some((Frame { header, body }, copied))
    }
}

/// Returns whether a delivered record loses a header. With the `chronos-repeat` headers, a copy of it would start a schedule.
pub(crate) fn is_dropped(name: &[u8], is_occurrence: bool) -> bool {
    name.starts_with(PREFIX.as_bytes())
        && (is_one_of(name, &DROPPED)
            || matches!(name.strip_prefix(REPEAT.as_bytes()), Some([] | [b'-', ..]))
            || is_occurrence && is_one_of(name, &DROPPED_OF_OCCURRENCE))
        || name == DEADLINE.as_bytes()
}

fn is_one_of(name: &[u8], names: &[&str]) -> bool {
    names.iter().any(|other| other.as_bytes() == name)
}
