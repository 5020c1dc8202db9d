//! Checks produced records, and refuses what Kafka refuses. Source: Apache Kafka, `ProduceRequest.validateRecords`,
//! `UnifiedLog`, `LogValidator`.

mod refusal;
mod schedule_rules;
mod stored;

use std::sync::Arc;

use bytes::Bytes;
use common::{header_aliases::Alias, record_defaults::RecordDefaults, units::DueTime};
use memchr::memmem;
use storage::batch::{
    ATTR_FIRE, ATTR_HIDDEN, ATTR_LOG_APPEND_TIME, BatchError, BatchHeader, BatchView, HEADER_LEN,
    build_batch, seal_header,
};

pub use self::refusal::Refusal;
use self::refusal::{CORRUPT_MESSAGE, RECORD_LIST_TOO_LARGE, UNSUPPORTED_COMPRESSION_TYPE};
pub(crate) use self::refusal::{INVALID_RECORD, INVALID_TIMESTAMP, MESSAGE_TOO_LARGE};
pub use self::schedule_rules::{HeldOverdue, ScheduleRules};
pub use self::stored::{
    Unreadable, cut, decode, first_record_at_or_after, latest_record, offsets, plain, plain_within,
};
pub use crate::split::{
    BatchReport, Cancel, CancelResult, HeldBatch, Placement, Placements, Upsert,
};
use crate::{
    compress::{self, Codec, PLAIN_BYTES_MAX},
    message_ids::{MessageId, MessageIdHash},
    record_headers::{Arrival, HeaderRules},
    split::{self, Parts},
    walk::{self, Stop},
};

const CODEC_ZSTD: u8 = 4;
/// Size of the fields that the length of a batch does not count: base offset and length.
const LOG_OVERHEAD: usize = 12;
/// The timestamp of records without a timestamp, in Kafka's protocol.
const NO_TIMESTAMP: i64 = -1;
/// The most wrong records that a response lists. A small compressed batch may have millions.
const RECORD_ERRORS_MAX: usize = 100;
/// The most wrong records that the error message names.
const RECORD_ERRORS_SHOWN: usize = 3;

/// The rules for the records of a Produce request: settings of the topic, and properties of the request.
#[derive(Clone, Debug)]
pub struct RecordRules {
    /// The version of the Produce request. Batches with zstd need version 7.
    pub produce_version: i16,
    /// The setting `max.message.bytes`.
    pub max_message_bytes: usize,
    /// The setting `segment.bytes`.
    pub segment_bytes: usize,
    /// Whether records can have ChronosDB headers. If not, these headers are ignored.
    pub inspect: bool,
    /// How the topic treats copied and invalid headers.
    pub headers: HeaderRules,
    /// The hash function for message ids. `None` ignores them.
    pub message_ids: Option<MessageIdHash>,
    /// Headers of other schedulers that also set the delivery time.
    pub aliases: Arc<[Alias]>,
    /// The current time.
    pub arrival: Arrival,
    /// The setting `schedule.max.delay.ms`.
    pub max_delay_ms: i64,
    /// Whether a record that is stored at once keeps its schedule key, spread and deadline. Those of producers lose them, like held records.
    pub keeps_commands: bool,
    /// The overdue records that are held.
    pub held_overdue: HeldOverdue,
    /// The rules for producers; `None` refuses recurring schedules, and applies no defaults.
    pub schedules: Option<ScheduleRules>,
    /// Whether `message.timestamp.type` is LogAppendTime.
    pub log_append_time: bool,
    /// The setting `message.timestamp.before.max.ms`.
    pub timestamp_before_max_ms: i64,
    /// The setting `message.timestamp.after.max.ms`.
    pub timestamp_after_max_ms: i64,
    /// The name of the partition if its topic is compacted. Then records without a key are refused.
    pub keys_of: Option<String>,
    /// The codec of the setting `compression.type`; `None` keeps the codec of the producer.
    pub codec: Option<Codec>,
}

impl RecordRules {
    /// Returns the defaults for the records; `None` if there are none.
    pub(crate) fn defaults(&self) -> Option<RecordDefaults> {
        Some(self.schedules.as_ref()?.defaults).filter(|defaults| defaults.is_set())
    }

    /// Returns the codec in which a batch is stored.
    pub(crate) fn codec_for(&self, header: &BatchHeader) -> Codec {
        let sent = Codec::of(header.compression()).unwrap_or(Codec::None);
        self.codec.filter(|c| c.id() != sent.id()).unwrap_or(sent)
    }
}

/// A batch that passed the checks.
#[derive(Debug)]
pub struct Checked {
    /// The batch. With LogAppendTime its header differs from its bytes; the header counts.
    pub batch: BatchView,
    /// The parts of the batch, if some records are held or not stored.
    pub held: Option<HeldBatch>,
    /// The message ids of the batch.
    pub ids: MessageIds,
    /// The smallest timestamp of the records; `None` if it is unknown.
    pub oldest: Option<i64>,
    /// The due times of the overdue records that are stored at once, outside transactions.
    pub overdue: Vec<DueTime>,
    /// Where the records with schedule keys and message ids lie.
    pub placements: Placements,
}

/// The message ids of a batch. Of all records with the same id, only the first is stored.
#[derive(Debug, Default)]
pub struct MessageIds {
    /// The offset delta and the message id of each record that has one: first those that can be duplicates, then the copies, each in order.
    /// A record can have [two](MessageIdHash::of_held).
    pub found: Vec<(i32, MessageId)>,
    /// The number of ids of copies. A copy is always stored, and takes its id if that is free.
    pub copies: usize,
    /// The offset deltas of copies that can be duplicates, because the topic obeys copied headers.
    pub obeyed_copies: Vec<i32>,
    /// The produced batch and its decompressed records, if it has message ids. [`leave_out`] uses them to remove
    /// duplicates.
    pub(crate) produced: Option<(BatchView, Bytes)>,
}

impl MessageIds {
    /// Returns the ids that can be duplicates.
    pub fn checked(&self) -> &[(i32, MessageId)] {
        self.found
            .get(..self.found.len() - self.copies)
            .unwrap_or_default()
    }
}

/// Checks the records of one partition.
pub fn check_produce(records: Option<Bytes>, rules: &RecordRules) -> Result<Checked, Refusal> {
    let bytes = records.filter(|b| !b.is_empty()).ok_or_else(|| {
        Refusal::whole(
            INVALID_RECORD,
            "there must be exactly one record batch per partition",
        )
    })?;
    check_size(bytes.len(), rules)?;
    let mut batch = BatchView::parse(without_tail(bytes)).map_err(|error| match error {
        BatchError::Magic(0 | 1) | BatchError::Trailing(_) | BatchError::Short { .. } => {
            Refusal::whole(INVALID_RECORD, error.to_string())
        }
        BatchError::Magic(_) | BatchError::Length(_) => {
            Refusal::whole(CORRUPT_MESSAGE, error.to_string())
        }
    })?;
    check_zstd(&batch.header, rules)?;
    if !batch.verify_crc() {
        return Err(Refusal::whole(
            CORRUPT_MESSAGE,
            "the batch's checksum does not fit",
        ));
    }
    let looked_into = |refusal: Refusal| Refusal {
        by_log: true,
        ..refusal
    };
    check_header(&batch.header).map_err(looked_into)?;
    let plain = compress::decompress(
        batch.header.compression(),
        &batch.records(),
        PLAIN_BYTES_MAX,
    )
    .map_err(|e| Refusal::whole(INVALID_RECORD, format!("decompressing the batch: {e}")))
    .map_err(looked_into)?;
    let RecordsSummary {
        min_timestamp,
        max_timestamp,
        any_headers,
        may_have_chronos_header,
    } = check_records(&batch.header, &plain, rules).map_err(looked_into)?;
    if rules.log_append_time {
        if rules.arrival.is_disputed {
            return Err(Refusal::clocks_disagree());
        }
        batch.header = stamp_append_time(&batch, rules.arrival.latest_ms);
    } else if batch.header.max_timestamp != max_timestamp || batch.header.log_append_time() {
        // The largest timestamp is computed, because lookups by time use it and the client's value may be wrong. The
        // topic decides on the timestamp type.
        let header = BatchHeader {
            max_timestamp,
            attributes: batch.header.attributes & !ATTR_LOG_APPEND_TIME,
            ..batch.header
        };
        batch.header = seal_header(header, &batch.records());
    }
    let oldest = Some(min_timestamp);
    let has = |name: &str| memmem::find(&plain, name.as_bytes()).is_some();
    let has_commands = rules.inspect
        && (may_have_chronos_header
            || rules.defaults().is_some()
            || (any_headers && rules.aliases.iter().any(|alias| has(&alias.name))));
    if !has_commands {
        batch = recompress(batch, &plain, rules)?;
        let ids = MessageIds::default();
        return Ok(Checked {
            batch,
            held: None,
            ids,
            oldest,
            overdue: Vec::new(),
            placements: Placements::default(),
        });
    }
    let checked = with_commands(batch, &plain, &[], rules)?;
    Ok(Checked { oldest, ..checked })
}

/// Returns a checked batch without its duplicates: the records with the offset deltas `places`, in order.
pub fn leave_out(
    ids: &MessageIds,
    places: &[i32],
    rules: &RecordRules,
) -> Result<Checked, Refusal> {
    let Some((batch, plain)) = &ids.produced else {
        return Err(Refusal::whole(INVALID_RECORD, "no record has a message id"));
    };
    with_commands(batch.clone(), plain, places, rules)
}

/// Lets the ChronosDB headers of a batch act. Limits of size count the batch without the headers that the broker adds.
fn with_commands(
    batch: BatchView,
    plain: &Bytes,
    left_out: &[i32],
    rules: &RecordRules,
) -> Result<Checked, Refusal> {
    let (parts, mut ids, overdue, placements) = split::split(&batch, plain, left_out, rules)?;
    ids.produced = (!ids.found.is_empty()).then(|| (batch.clone(), plain.clone()));
    let (batch, held) = match parts {
        Parts::Unchanged => (recompress(batch, plain, rules)?, None),
        Parts::Marked(marked) => {
            if marked.bytes.len() > rules.max_message_bytes.min(rules.segment_bytes) {
                recompress(batch, plain, rules)?;
            }
            (marked, None)
        }
        Parts::Split(held) => {
            let rest_len = held.rest.as_ref().map_or(0, |rest| rest.bytes.len());
            check_segment(rest_len.min(batch.bytes.len()), rules)?;
            (batch, Some(*held))
        }
    };
    Ok(Checked {
        batch,
        held,
        ids,
        oldest: None,
        overdue,
        placements,
    })
}

/// Compresses a batch again, if the topic has another codec than the producer. Source: Apache Kafka, `LogValidator`.
fn recompress(batch: BatchView, plain: &[u8], rules: &RecordRules) -> Result<BatchView, Refusal> {
    let batch = if rules.codec_for(&batch.header).id() == batch.header.compression() {
        batch
    } else {
        let packed = pack(batch.header, plain, rules)?;
        check_size(packed.bytes.len(), rules)?;
        packed
    };
    check_segment(batch.bytes.len(), rules)?;
    Ok(batch)
}

/// Builds a batch of these records in the codec in which the topic stores a batch with this header.
pub(crate) fn pack(
    header: BatchHeader,
    plain: &[u8],
    rules: &RecordRules,
) -> Result<BatchView, Refusal> {
    let codec = rules.codec_for(&header);
    let header = header.with_compression(codec.id());
    let bytes = if codec == Codec::None {
        build_batch(header, plain)
    } else if plain.len() > PLAIN_BYTES_MAX {
        // The broker could not read this batch again.
        let why = format!(
            "with the headers that the broker adds, the batch has more than {PLAIN_BYTES_MAX} bytes uncompressed"
        );
        return Err(Refusal::whole(MESSAGE_TOO_LARGE, why));
    } else {
        let packed = compress::compress(codec, plain)
            .map_err(|e| Refusal::whole(INVALID_RECORD, format!("compressing the batch: {e}")))?;
        build_batch(header, &packed)
    };
    BatchView::parse(bytes).map_err(|e| Refusal::whole(INVALID_RECORD, e.to_string()))
}

/// Refuses a batch that is larger than a segment. `len` is its size in the log. Source: Apache Kafka,
/// `UnifiedLog.append`.
fn check_segment(len: usize, rules: &RecordRules) -> Result<(), Refusal> {
    if len <= rules.segment_bytes {
        return Ok(());
    }
    let why = format!(
        "the batch has {len} bytes, segment.bytes is {}",
        rules.segment_bytes
    );
    Err(Refusal::whole(RECORD_LIST_TOO_LARGE, why))
}

fn check_size(len: usize, rules: &RecordRules) -> Result<(), Refusal> {
    if len <= rules.max_message_bytes {
        return Ok(());
    }
    let why = format!(
        "the batch has {len} bytes, max.message.bytes is {}",
        rules.max_message_bytes
    );
    Err(Refusal::whole(MESSAGE_TOO_LARGE, why))
}

/// Removes bytes behind the batch that are too few for another batch. Kafka ignores them, too.
fn without_tail(bytes: Bytes) -> Bytes {
    let Some(end) = batch_len(&bytes) else {
        return bytes;
    };
    let Some(tail) = bytes.get(end..).filter(|tail| !tail.is_empty()) else {
        return bytes;
    };
    let is_whole = batch_len(tail).is_some_and(|len| len <= tail.len());
    if end > HEADER_LEN && !is_whole {
        bytes.slice(..end)
    } else {
        bytes
    }
}

/// Returns the announced size of the batch at the beginning of `bytes`. The base offset and the length field count.
fn batch_len(bytes: &[u8]) -> Option<usize> {
    let length = bytes.get(8..)?.first_chunk()?;
    let length = usize::try_from(i32::from_be_bytes(*length)).ok()?;
    Some(length + LOG_OVERHEAD)
}

fn check_zstd(header: &BatchHeader, rules: &RecordRules) -> Result<(), Refusal> {
    if header.compression() == CODEC_ZSTD && rules.produce_version < 7 {
        let why = "zstd needs Produce version 7 or later";
        return Err(Refusal::whole(UNSUPPORTED_COMPRESSION_TYPE, why));
    }
    Ok(())
}

fn check_header(header: &BatchHeader) -> Result<(), Refusal> {
    let codec = header.compression();
    if codec > CODEC_ZSTD {
        let why = format!("compression codec {codec} is unknown");
        return Err(Refusal::whole(UNSUPPORTED_COMPRESSION_TYPE, why));
    }
    let invalid = |why: &str| Err(Refusal::whole(INVALID_RECORD, why));
    if header.attributes & (ATTR_FIRE | ATTR_HIDDEN) != 0 {
        return invalid("attribute bits 13 and 14 are the broker's own");
    }
    if header.base_offset != 0 {
        return invalid("the offset of a batch's first record must be 0");
    }
    if header.is_control() {
        return invalid("clients are not allowed to write control batches");
    }
    if header.records_count < 1 || header.last_offset_delta < 0 {
        return invalid("the batch has no records");
    }
    if i64::from(header.last_offset_delta) + 1 != i64::from(header.records_count) {
        return invalid("the batch's offsets and its record count do not agree");
    }
    if header.has_producer_id() && header.base_sequence < 0 {
        return invalid("a batch with a producer id has no sequence");
    }
    Ok(())
}

/// A summary of the records of a batch.
struct RecordsSummary {
    min_timestamp: i64,
    max_timestamp: i64,
    any_headers: bool,
    /// Whether a record has a header that may be a ChronosDB header, misspelled or not.
    may_have_chronos_header: bool,
}

fn check_records(
    header: &BatchHeader,
    plain: &[u8],
    rules: &RecordRules,
) -> Result<RecordsSummary, Refusal> {
    let mut expected = 0;
    let mut bad_times = Vec::new();
    let (mut without_key, mut without_key_count) = (Vec::new(), 0u64);
    let (mut min_timestamp, mut max_timestamp) = (i64::MAX, NO_TIMESTAMP);
    let (mut any_headers, mut may_have_chronos_header) = (false, false);
    let walked = walk::outlines(plain, header.records_count, |record| {
        if record.offset_delta != expected {
            return false;
        }
        let timestamp = header.base_timestamp.saturating_add(record.timestamp_delta);
        min_timestamp = min_timestamp.min(timestamp);
        max_timestamp = max_timestamp.max(timestamp);
        any_headers |= record.has_headers;
        may_have_chronos_header |= record.may_have_chronos_header;
        // The time limits do not apply to records without a timestamp.
        if !rules.log_append_time && timestamp != NO_TIMESTAMP {
            let before =
                rules.arrival.earliest_ms.saturating_sub(timestamp) > rules.timestamp_before_max_ms;
            let after =
                timestamp.saturating_sub(rules.arrival.latest_ms) > rules.timestamp_after_max_ms;
            if (before || after) && bad_times.len() < RECORD_ERRORS_MAX {
                bad_times.push((expected, format!("timestamp {timestamp} is out of range")));
            }
        }
        if !record.has_key
            && let Some(partition) = &rules.keys_of
        {
            without_key_count += 1;
            if without_key.len() < RECORD_ERRORS_MAX {
                let why = format!(
                    "Compacted topic cannot accept message without key in topic partition {partition}."
                );
                without_key.push((expected, why));
            }
        }
        expected += 1;
        true
    });
    if walked.is_ok() && !without_key.is_empty() {
        return Err(without_keys(without_key, without_key_count));
    }
    match walked {
        Err(Stop::Malformed) => Err(Refusal::whole(
            INVALID_RECORD,
            "the batch's records do not fill it exactly",
        )),
        Err(Stop::Done) => {
            let why = "inner record offsets must increase by one".to_owned();
            Err(Refusal::of_record(INVALID_RECORD, expected, why))
        }
        Ok(()) if bad_times.is_empty() => Ok(RecordsSummary {
            min_timestamp,
            max_timestamp,
            any_headers,
            may_have_chronos_header,
        }),
        Ok(()) => Err(Refusal {
            code: INVALID_TIMESTAMP,
            message: "One or more records have been rejected due to invalid timestamp".to_owned(),
            record_errors: bad_times,
            by_log: true,
        }),
    }
}

/// Builds the error for records without keys, with the texts of Kafka. Source: Apache Kafka,
/// `LogValidator.processRecordErrors`.
fn without_keys(errors: Vec<(i32, String)>, count: u64) -> Refusal {
    let shown = errors.iter().take(RECORD_ERRORS_SHOWN);
    let shown: Vec<_> = shown
        .map(|(index, why)| format!("RecordError(batchIndex={index}, message='{why}')"))
        .collect();
    let shown = shown.join(", ");
    Refusal {
        code: INVALID_RECORD,
        message: format!(
            "One or more records have been rejected due to {count} record errors in total, and only showing the first three errors at most: [{shown}]"
        ),
        record_errors: errors,
        by_log: true,
    }
}

/// Returns the header of a batch with LogAppendTime. As in Kafka, only the header changes, not the records.
fn stamp_append_time(batch: &BatchView, now_ms: i64) -> BatchHeader {
    let header = BatchHeader {
        attributes: batch.header.attributes | ATTR_LOG_APPEND_TIME,
        max_timestamp: now_ms,
        ..batch.header
    };
    seal_header(header, &batch.records())
}
