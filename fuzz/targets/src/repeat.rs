//! The headers of a recurring schedule, one value on each line, and the search for its times.

use bytes::Bytes;
use kafka_compat::record_headers::{
    ChronosHeaders, DELIVER_AT, REPEAT, REPEAT_COUNT, REPEAT_JITTER, REPEAT_MISSED, REPEAT_UNTIL,
    REPEAT_ZONE, SCHEDULE_KEY,
};
use recurrence::Zones;

const NOW_MS: i64 = 1_800_000_000_000;
const OUTAGE_MS: i64 = 3_600_000;

/// Tries some bytes.
pub fn run(data: &[u8]) {
    let names = [
        REPEAT,
        REPEAT_ZONE,
        REPEAT_UNTIL,
        REPEAT_COUNT,
        REPEAT_JITTER,
        REPEAT_MISSED,
        DELIVER_AT,
    ];
    let lines = data.split(|byte| *byte == b'\n');
    let headers = names
        .into_iter()
        .zip(lines)
        .chain([(SCHEDULE_KEY, &b"key"[..])]);
    let headers = headers.map(|(name, value)| (name.into(), Some(Bytes::copy_from_slice(value))));
    let headers: Vec<_> = headers.collect();
    let Ok(schedule) = ChronosHeaders::of(&headers).schedule(&Zones::bundled()) else {
        return;
    };
    let Some(first) = schedule.first(NOW_MS) else {
        return;
    };
    let times: Vec<_> = schedule.due_times(first.clone(), NOW_MS).take(3).collect();
    assert!(
        times[0] > NOW_MS && times.is_sorted_by(|a, b| a < b),
        "{times:?}"
    );
    let late = schedule.on_due(first.clone(), first.due + OUTAGE_MS);
    assert!(
        late.next.as_ref().is_none_or(|next| next.due > first.due),
        "{late:?}"
    );
    let upserted = schedule.upsert(first.clone(), Some((&schedule, first.clone())), (NOW_MS, 0));
    assert_eq!(upserted, first.into());
}
