//! Builds a FIRE frame from due records.

use bytes::Bytes;
use kafka_compat::{
    compress::{self, Codec},
    record_headers::{
        CREATED_AT, DELIVER_AFTER, DELIVER_AT, DUE_AT, PREFIX, SCHEDULE_ID, SCHEDULE_KEY,
    },
};
use scheduler::TimerEntry;
use storage::{
    batch::{ATTR_FIRE, ATTR_LOG_APPEND_TIME, BatchHeader, HEADER_LEN, MAGIC_V2, seal_header},
    frame::HoldEntry,
    log::{CopiedBytes, Frame, SegmentPlace},
    record::{RecordError, RecordRef, put_header},
    units::{ScheduleId, TimestampMs},
};

use crate::held::{
    HeldRecords,
    hold_cache::{HoldCache, HoldError},
};

/// If a record fires later than this after its due time, its timestamp is the time of the append. With the due time as its timestamp,
/// retention might delete it before anyone reads it.
const LATE_MS: i64 = 1_000;
/// The most bytes of records in a FIRE frame, unless the first record is larger. Clients fetch up to a megabyte of a partition, which is
/// four whole frames. If frames were a little larger than half a megabyte, every second one would be sent twice.
pub const FIRE_BYTES_MAX: usize = 256 * 1024 - HEADER_LEN;

/// The number of headers that a fired record gains.
const HEADERS_ADDED: usize = 3;
/// The approximate size of these headers.
const GROWN_BY: usize = 120;

/// Headers that a fired record does not keep: those that asked for the delay, and those that only the broker may set.
const DROPPED: [&str; 6] = [
    DELIVER_AT,
    DELIVER_AFTER,
    SCHEDULE_KEY,
    DUE_AT,
    SCHEDULE_ID,
    CREATED_AT,
];

/// A FIRE frame, and the held records that it delivers.
#[derive(Debug)]
pub struct Fire {
    /// The frame to append; `None` if no record could be read.
    pub frame: Option<Frame>,
    /// The parts of the frame's body that are also in HOLD frames, byte for byte.
    pub copied: Vec<CopiedBytes>,
    /// The size of the records before compression, in bytes.
    pub plain_bytes: usize,
    /// The records that the frame delivers, in order.
    pub fired: Vec<TimerEntry>,
    /// Due records that did not fit.
    pub left: Vec<TimerEntry>,
    /// The schedule keys of the delivered records.
    pub keys: Vec<(Bytes, ScheduleId)>,
    /// Records that cannot be fired.
    pub failed: Vec<(TimerEntry, HoldError)>,
}

/// How fired records are timestamped and compressed.
#[derive(Clone, Copy, Debug)]
pub struct FireRules {
    /// The wall time, or the last due time of the frame if that is later.
    pub now: TimestampMs,
    /// Whether the topic uses append times as timestamps.
    pub log_append_time: bool,
    /// The codec of `compression.type`. `None` for `producer`, since the producer's codec is not known any more.
    pub codec: Option<Codec>,
}

/// Builds the FIRE frame of `due`, in the given order, up to [`FIRE_BYTES_MAX`].
pub fn build(
    held: &HeldRecords,
    holds: &mut HoldCache,
    due: Vec<TimerEntry>,
    rules: FireRules,
) -> Fire {
    let mut fire = Fire {
        frame: None,
        copied: Vec::new(),
        plain_bytes: 0,
        fired: Vec::with_capacity(due.len()),
        left: Vec::new(),
        keys: Vec::new(),
        failed: Vec::new(),
    };
    let mut body = FireBody::with_room_for(&due);
    for entry in due {
        let len = body.bytes.len() + entry.place.bytes as usize + GROWN_BY;
        let is_full = body.count > 0 && len > FIRE_BYTES_MAX;
        // After the first record that does not fit, smaller ones must wait, too: they would overtake it.
        if is_full || !fire.left.is_empty() {
            fire.left.push(entry);
            continue;
        }
        let pushed = holds.read(held, &entry).and_then(|(hold, record, place)| {
            let key = body.push(&hold, &entry, (record, place), rules)?;
            fire.keys.extend(key.map(|key| (key, hold.id)));
            Ok(())
        });
        match pushed {
            Ok(()) => fire.fired.push(entry),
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

#[derive(Default)]
struct FireBody {
    bytes: Vec<u8>,
    copied: Vec<CopiedBytes>,
    /// The headers of the record that is being added.
    headers: Vec<u8>,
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

    /// Adds the record that the bytes of `stored` begin with. Returns its schedule key.
    fn push(
        &mut self,
        hold: &HoldEntry,
        entry: &TimerEntry,
        (stored, place): (&[u8], SegmentPlace),
        rules: FireRules,
    ) -> Result<Option<Bytes>, HoldError> {
        let damaged =
            |_: RecordError| HoldError::damaged(entry.place.hold, entry.place.index as usize);
        let record = RecordRef::read(stored).map_err(damaged)?;
        let due = entry.key.due.0;
        let mut key = None;
        let mut header_count = HEADERS_ADDED;
        self.headers.clear();
        for header in record.headers() {
            let header = header.map_err(damaged)?;
            if header.name == SCHEDULE_KEY.as_bytes() {
                key = header.value;
            }
            if !is_dropped(header.name) {
                self.headers.extend_from_slice(header.encoded);
                header_count += 1;
            }
        }
        let mut decimal = itoa::Buffer::new();
        let added: [_; HEADERS_ADDED] = [
            (DUE_AT, due),
            (SCHEDULE_ID, hold.id.0),
            (CREATED_AT, hold.created.0),
        ];
        for (name, number) in added {
            let number = decimal.format(number).as_bytes();
            put_header(&mut self.headers, name.as_bytes(), number);
        }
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
            (header_count, &self.headers),
            &mut self.bytes,
        );
        self.copied.push(CopiedBytes {
            at,
            len: record.key_and_value.len(),
            from: SegmentPlace {
                position: place.position + record.key_and_value_at as u64,
                ..place
            },
        });
        self.count += 1;
        Ok(key.map(Bytes::copy_from_slice))
    }

    fn into_frame(self, rules: FireRules) -> Option<(Frame, Vec<CopiedBytes>)> {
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

fn is_dropped(name: &[u8]) -> bool {
    name.starts_with(PREFIX.as_bytes()) && DROPPED.iter().any(|dropped| dropped.as_bytes() == name)
}
