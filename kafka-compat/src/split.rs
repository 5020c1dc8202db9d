//! Splits a produced batch into held records, cancels, and records that are stored at once.

mod timing;

use bytes::Bytes;
use kafka_protocol::indexmap::IndexMap;
use recurrence::Schedule;
use storage::{
    batch::{BatchHeader, BatchView, HEADER_LEN, build_batch},
    frame::{Hold, Holds},
    record::{Record, RecordError, RecordRef},
    units::{DueTime, ScheduleId, TimestampMs},
};

use self::timing::Timing;
use crate::{
    compress,
    message_ids::MessageId,
    record_headers::{
        CANCEL, Cancelled, ChronosHeaders, HeaderRefused, MESSAGE_ID, SCHEDULE_KEY, is_reserved,
        with_state,
    },
    records::{
        INVALID_RECORD, INVALID_TIMESTAMP, MESSAGE_TOO_LARGE, RecordRules, Refusal, check_segment,
    },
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
    /// The held records that are recurring schedules.
    pub upserts: Vec<Upsert>,
    /// The records that are stored at once, at their original offsets.
    pub rest: Option<BatchView>,
}

/// A recurring schedule in a produced batch.
#[derive(Debug)]
pub struct Upsert {
    /// The place of its record in the batch.
    pub offset_delta: i32,
    /// The schedule key.
    pub key: Bytes,
    /// The schedule.
    pub schedule: Schedule,
    /// The occurrence that is held if the schedule is new.
    pub first: recurrence::Held,
    /// Whether an earlier record of the batch has ended the schedule that the key had.
    pub begins_anew: bool,
}

/// The result of [`split`].
pub(crate) struct Parts {
    /// The parts of the batch; `None` if all records are stored at once.
    pub(crate) held: Option<HeldBatch>,
    /// The offset delta and the message id of each record that has one.
    pub(crate) found: Vec<(i32, MessageId)>,
}

/// Splits a batch that may have ChronosDB headers. `plain` has its decompressed records. Those with the offset deltas
/// `left_out`, in order, are duplicates and become no part.
pub(crate) fn split(
    batch: &BatchView,
    plain: &[u8],
    left_out: &[i32],
    rules: &RecordRules,
) -> Result<Parts, Refusal> {
    let header = batch.header;
    let mut split = Split {
        header,
        rules,
        plain,
        left_out,
        holds: Holds::default(),
        found: Vec::new(),
        kept_headers: Vec::new(),
        cancels: Vec::new(),
        newest: IndexMap::new(),
        replaced: Vec::new(),
        rest: VisibleRecords::default(),
    };
    let mut left = plain;
    for index in 0..header.records_count {
        let why = match RecordRef::read(left) {
            Ok(record) => {
                let at = plain.len() - left.len();
                left = left.get(record.encoded.len()..).unwrap_or_default();
                match split.take(&record, at) {
                    Ok(()) => continue,
                    Err(why) => why,
                }
            }
            Err(error) => Refused::Record(error),
        };
        return Err(why.of(index));
    }
    split.drop_replaced();
    let Split {
        holds,
        found,
        cancels,
        newest,
        rest,
        ..
    } = split;
    if rest.is_all && newest.is_empty() {
        return Ok(Parts { held: None, found });
    }
    let keys = newest.keys().cloned().collect();
    let upserts = newest.into_values().filter_map(|held| held?.upsert);
    let held = HeldBatch {
        original: header,
        holds,
        cancels,
        keys,
        upserts: upserts.collect(),
        rest: rest.into_batch(plain, &header, rules)?,
    };
    let held = Some(held);
    Ok(Parts { held, found })
}

/// The reason why a record is refused.
enum Refused {
    Record(RecordError),
    Header(HeaderRefused),
    Size(String),
}

impl From<RecordError> for Refused {
    fn from(error: RecordError) -> Self {
        Self::Record(error)
    }
}

impl From<HeaderRefused> for Refused {
    fn from(why: HeaderRefused) -> Self {
        Self::Header(why)
    }
}

impl Refused {
    fn of(self, index: i32) -> Refusal {
        let (code, why) = match self {
            Self::Record(error) => (INVALID_RECORD, error.to_string()),
            Self::Header(HeaderRefused::Malformed(why)) => (INVALID_RECORD, why),
            Self::Header(HeaderRefused::TooFar(why)) => (INVALID_TIMESTAMP, why),
            Self::Size(why) => (MESSAGE_TOO_LARGE, why),
        };
        Refusal::of_record(code, index, why)
    }
}

/// The parts of a batch while its records are read.
struct Split<'a> {
    header: BatchHeader,
    rules: &'a RecordRules,
    plain: &'a [u8],
    left_out: &'a [i32],
    holds: Holds,
    found: Vec<(i32, MessageId)>,
    /// The headers of the current record without those that only the broker may write. Reused to save allocations.
    kept_headers: Vec<u8>,
    cancels: Vec<ScheduleId>,
    /// The newest record of each schedule key so far; `None` if that record is not held.
    newest: IndexMap<Bytes, Option<Held<'a>>>,
    /// Held records that later records of the batch replaced.
    replaced: Vec<Held<'a>>,
    rest: VisibleRecords,
}

/// A held record with a schedule key.
struct Held<'a> {
    offset_delta: i32,
    created: i64,
    message_id: Option<&'a [u8]>,
    upsert: Option<Upsert>,
}

impl<'a> Split<'a> {
    /// Refuses a header in a transaction. An abort could not undo its effect on other held records.
    fn refuse_in_transaction(&self, header: &str) -> Result<(), Refused> {
        if self.header.is_transactional() {
            let why = format!("{header} is not possible in a transaction");
            return Err(HeaderRefused::Malformed(why).into());
        }
        Ok(())
    }

    /// Assigns a record to a part. `at` is its position in the decompressed batch.
    fn take(&mut self, record: &RecordRef<'a>, at: usize) -> Result<(), Refused> {
        let rules = self.rules;
        let parsed = ChronosHeaders::read(record, &rules.aliases)?;
        parsed.check_names()?;
        if let Some(cancelled) = parsed.cancelled()? {
            self.refuse_in_transaction(CANCEL)?;
            self.rest.leave_out(self.plain, at);
            match cancelled {
                Cancelled::Id(id) => self.cancels.push(id),
                Cancelled::Key(key) => self.set_newest(Bytes::copy_from_slice(key), None),
            }
            return Ok(());
        }
        let message_id = parsed.message_id()?;
        let timing = timing::of(record, &parsed, &self.header, rules)?;
        let key = parsed.schedule_key()?.map(Bytes::copy_from_slice);
        if let (Some(hash), Some(id)) = (&rules.message_ids, message_id) {
            self.found.push((record.offset_delta, hash.of(id)));
            if let [next, others @ ..] = self.left_out
                && *next == record.offset_delta
            {
                self.left_out = others;
                self.rest.leave_out(self.plain, at);
                return Ok(());
            }
        }
        if key.is_some() {
            self.refuse_in_transaction(SCHEDULE_KEY)?;
        }
        let (due, recurring) = match timing {
            Timing::Now => {
                self.rest.push(record);
                if let Some(key) = key {
                    self.set_newest(key, None);
                }
                return Ok(());
            }
            Timing::Once(due) => (due, None),
            Timing::Recurring(schedule, first) => (DueTime(first.due), Some((schedule, first))),
        };
        self.rest.leave_out(self.plain, at);
        let state = recurring.as_ref().map(|(_, first)| first.state);
        self.hold(record, &parsed, (due, state), key.clone())?;
        if let Some(key) = key {
            let upsert = recurring.map(|(schedule, first)| Upsert {
                offset_delta: record.offset_delta,
                begins_anew: self.newest.get(&key).is_some_and(|before| {
                    let upsert = before.as_ref().and_then(|held| held.upsert.as_ref());
                    upsert.is_none_or(|upsert| upsert.begins_anew)
                }),
                key: key.clone(),
                schedule,
                first,
            });
            let held = Held {
                offset_delta: record.offset_delta,
                created: self.created(record),
                message_id,
                upsert,
            };
            self.set_newest(key, Some(held));
        }
        Ok(())
    }

    /// Notes a record with a schedule key. The last one of the batch counts. The offsets of earlier held ones are never readable.
    fn set_newest(&mut self, key: Bytes, held: Option<Held<'a>>) {
        let before = self.newest.insert(key, held).flatten();
        self.replaced.extend(before);
    }

    fn hold(
        &mut self,
        record: &RecordRef<'_>,
        parsed: &ChronosHeaders<'_>,
        (due, state): (DueTime, Option<recurrence::State>),
        schedule_key: Option<Bytes>,
    ) -> Result<(), Refused> {
        // A held record is delivered uncompressed, possibly in a batch of its own. Consumers must accept that batch.
        let size = HEADER_LEN + record.encoded.len();
        if size > self.rules.max_message_bytes {
            let max = self.rules.max_message_bytes;
            return Err(Refused::Size(format!(
                "the held record has {size} bytes uncompressed, max.message.bytes is {max}"
            )));
        }
        let created = self.created(record);
        if self.holds.is_empty() {
            self.holds = Holds::with_room_for(self.plain.len());
        }
        let hold = Hold {
            offset_delta: record.offset_delta,
            due,
            created: TimestampMs(created),
            schedule_key,
            repeats: state.is_some(),
        };
        if let Some(state) = state {
            let encoded = with_state(record, state, |name| !is_reserved(name))?;
            self.holds.push(hold, &RecordRef::read(&encoded)?, None);
        } else if parsed.has_reserved {
            let count = self.keep_headers(record)?;
            let headers = Some((count, self.kept_headers.as_slice()));
            self.holds.push(hold, record, headers);
        } else {
            self.holds.push(hold, record, None);
        }
        Ok(())
    }

    fn created(&self, record: &RecordRef<'_>) -> i64 {
        if self.rules.log_append_time {
            return self.rules.arrival.now_ms;
        }
        let base = self.header.base_timestamp;
        base.saturating_add(record.timestamp_delta)
    }

    /// Removes replaced records from the held ones, but keeps their message ids in the log. If a client resends the
    /// batch after a crash, an older record of a schedule key is then a duplicate, and does not replace the newer one.
    fn drop_replaced(&mut self) {
        if self.replaced.is_empty() {
            return;
        }
        let places = self.replaced.iter().map(|held| held.offset_delta);
        self.holds.remove(&places.collect());
        for held in &self.replaced {
            let Some(id) = held.message_id else { continue };
            let id = Some(Bytes::copy_from_slice(id));
            self.holds.push_replaced(&Record {
                timestamp_delta: held.created,
                offset_delta: held.offset_delta,
                headers: vec![(MESSAGE_ID.into(), id)],
                ..Record::default()
            });
        }
    }

    /// Copies the headers of a record into `kept_headers`, except those that only the broker may write. Returns their
    /// number.
    fn keep_headers(&mut self, record: &RecordRef<'_>) -> Result<usize, RecordError> {
        self.kept_headers.clear();
        let mut count = 0;
        for header in record.headers() {
            let header = header?;
            if !is_reserved(header.name) {
                self.kept_headers.extend_from_slice(header.encoded);
                count += 1;
            }
        }
        Ok(count)
    }
}

/// The records of a batch that are stored at once.
struct VisibleRecords {
    /// Whether all records so far are stored at once. Until one is not, nothing is copied.
    is_all: bool,
    plain: Vec<u8>,
    count: i32,
    last_offset_delta: i32,
    latest: Option<i64>,
}

impl Default for VisibleRecords {
    fn default() -> Self {
        Self {
            is_all: true,
            plain: Vec::new(),
            count: 0,
            last_offset_delta: 0,
            latest: None,
        }
    }
}

impl VisibleRecords {
    /// Leaves out the record at position `at`. Before the first one is left out, this copies all records before it.
    fn leave_out(&mut self, plain: &[u8], at: usize) {
        if self.is_all {
            self.is_all = false;
            self.plain.reserve(plain.len());
            self.plain
                .extend_from_slice(plain.get(..at).unwrap_or_default());
        }
    }

    fn push(&mut self, record: &RecordRef<'_>) {
        if !self.is_all {
            self.plain.extend_from_slice(record.encoded);
        }
        self.count += 1;
        self.last_offset_delta = record.offset_delta;
        self.latest = self.latest.max(Some(record.timestamp_delta));
    }

    /// Builds the batch of these records. It keeps the base offset, the offset deltas and the base sequence of the
    /// produced batch. It ends at its last record: with a gap at the end, some clients would advance by only one offset
    /// per fetch.
    fn into_batch(
        self,
        all: &[u8],
        original: &BatchHeader,
        rules: &RecordRules,
    ) -> Result<Option<BatchView>, Refusal> {
        let Some(latest) = self.latest else {
            return Ok(None);
        };
        let refused = |why: String| Refusal::whole(INVALID_RECORD, why);
        let codec = rules.codec_for(original);
        let plain = if self.is_all { all } else { &self.plain };
        let packed = compress::compress(codec, plain).map_err(|e| refused(e.to_string()))?;
        let header = BatchHeader {
            last_offset_delta: self.last_offset_delta,
            records_count: self.count,
            max_timestamp: if original.log_append_time() {
                original.max_timestamp
            } else {
                original.base_timestamp.saturating_add(latest)
            },
            ..original.with_compression(codec.id())
        };
        let bytes = build_batch(header, &packed);
        check_segment(bytes.len(), rules)?;
        let batch = BatchView::parse(bytes);
        batch.map(Some).map_err(|e| refused(e.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use storage::frame::HoldFrame;

    use super::*;
    use crate::records::check_produce;

    const NOW_MS: i64 = 1_800_000_000_000;

    fn rules() -> RecordRules {
        RecordRules {
            produce_version: 13,
            max_message_bytes: 1 << 24,
            segment_bytes: 1 << 30,
            inspect: true,
            message_ids: None,
            aliases: [].into(),
            arrival: crate::record_headers::Arrival::at(NOW_MS),
            max_delay_ms: 366 * 86_400_000,
            is_upgraded: true,
            schedules: Some(crate::records::ScheduleRules {
                zones: recurrence::Zones::bundled(),
                checked_partition: None,
            }),
            log_append_time: false,
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: i64::MAX,
            keys_of: None,
            codec: None,
        }
    }

    /// Builds a batch of records with these headers. A value of `None` is written as null.
    fn batch(records: &[Vec<(&str, Option<String>)>]) -> Bytes {
        let mut body = Vec::new();
        for (offset_delta, headers) in (0i32..).zip(records) {
            let headers = headers.iter().map(|(name, value)| {
                let value = value.clone().map(Bytes::from);
                ((*name).to_owned().into(), value)
            });
            Record {
                offset_delta,
                headers: headers.collect(),
                ..Record::default()
            }
            .encode(&mut body);
        }
        let count = i32::try_from(records.len()).unwrap();
        build_batch(BatchHeader::plain(count, NOW_MS), &body)
    }

    fn keyed<'a>(key: &str, id: &str, after: Option<&str>) -> Vec<(&'a str, Option<String>)> {
        vec![
            (SCHEDULE_KEY, Some(key.to_owned())),
            (MESSAGE_ID, Some(id.to_owned())),
            ("chronos-deliver-after", after.map(str::to_owned)),
        ]
    }

    #[test]
    fn the_log_keeps_the_message_ids_of_replaced_records() {
        let records = [
            keyed("a", "1", Some("1h")),
            keyed("b", "2", Some("1h")),
            keyed("a", "3", Some("2h")),
            keyed("a", "4", Some("3h")),
            keyed("b", "5", None),
        ];
        let held = check_produce(Some(batch(&records)), &rules()).unwrap().held;
        let HeldBatch {
            original,
            holds,
            keys,
            rest,
            ..
        } = held.unwrap();
        assert_eq!(keys, ["a", "b"]);
        assert_eq!(rest.unwrap().header.records_count, 1);
        let (header, body) = holds.encode(&original, &[], None);
        let frame = BatchView::parse(build_batch(header, &body)).unwrap();
        let frame = HoldFrame::parse(&frame).unwrap().unwrap();
        let held: Vec<_> = frame.entries.iter().map(|entry| entry.id.0).collect();
        assert_eq!(held, [3]);
        let id = |record: Record| record.last_header(MESSAGE_ID).unwrap().clone().unwrap();
        let ids: Vec<_> = frame.replaced_records().map(|r| id(r.unwrap())).collect();
        let mut ids: Vec<_> = frame.replaced.iter().map(|e| e.id.0).zip(ids).collect();
        ids.sort_unstable();
        assert_eq!(ids, [(0, "1".into()), (1, "2".into()), (2, "3".into())]);
    }

    /// Would take minutes if each record were compared with all others.
    #[test]
    fn a_batch_may_have_very_many_schedule_keys() {
        let records = (0..100_000).map(|i| {
            let key = (i % 50_000).to_string();
            let after = ("chronos-deliver-after", Some("1h".to_owned()));
            vec![(SCHEDULE_KEY, Some(key)), after]
        });
        let batch = batch(&records.collect::<Vec<_>>());
        let held = check_produce(Some(batch), &rules()).unwrap().held;
        let HeldBatch { holds, keys, .. } = held.unwrap();
        assert_eq!((holds.len(), keys.len()), (50_000, 50_000));
    }

    #[test]
    fn misspelled_headers_are_refused() {
        for name in [
            "Chronos-Deliver-After",
            "chronos-delivery-after",
            "chronos-deliver-after: 1h",
        ] {
            let records = [vec![], vec![(name, None)]];
            let refused = check_produce(Some(batch(&records)), &rules()).unwrap_err();
            assert_eq!(refused.code, INVALID_RECORD);
            let (index, why) = &refused.record_errors[0];
            assert_eq!(*index, 1);
            assert!(why.contains("did you mean chronos-deliver-after?"), "{why}");
        }
        let others =
            ["chronos-demo", "Content-Type"].map(|name| vec![(name, Some("x".to_owned()))]);
        assert!(
            check_produce(Some(batch(&others)), &rules())
                .unwrap()
                .held
                .is_none()
        );
    }
}
