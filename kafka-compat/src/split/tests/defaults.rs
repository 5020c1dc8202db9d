//! The default delay of a topic, and record keys as schedule keys.

use common::{
    applied,
    header_aliases::Alias,
    record_defaults::{RecordDefaults, schedule_key_of},
};

use super::*;
use crate::compress::{self, Codec};

const DELAY_MS: i64 = 600_000;
const BOTH: RecordDefaults = RecordDefaults {
    delay_ms: DELAY_MS,
    key_is_schedule_key: true,
};
const ONLY_DELAY: RecordDefaults = RecordDefaults {
    key_is_schedule_key: false,
    ..BOTH
};
const ONLY_KEY: RecordDefaults = RecordDefaults {
    delay_ms: 0,
    ..BOTH
};

pub(super) fn topic(defaults: RecordDefaults) -> RecordRules {
    let mut rules = rules();
    rules.message_ids = Some(HASH);
    rules.aliases = Alias::list("delay:after-s").unwrap().into();
    rules.schedules.as_mut().unwrap().defaults = defaults;
    rules
}

pub(super) fn record(key: Option<&str>, headers: &[(&'static str, &str)]) -> Record {
    let headers = headers.iter();
    Record {
        key: key.map(|key| key.to_owned().into()),
        value: Some("v".into()),
        headers: (headers.map(|(name, value)| owned_header(name, value.as_bytes()))).collect(),
        ..Record::default()
    }
}

pub(super) fn tombstone(key: Option<&str>, headers: &[(&'static str, &str)]) -> Record {
    Record {
        value: None,
        ..record(key, headers)
    }
}

/// Checks a compressed batch of these records.
pub(super) fn check(records: Vec<Record>, rules: &RecordRules) -> Checked {
    let mut body = Vec::new();
    let header = BatchHeader::plain(i32::try_from(records.len()).unwrap(), NOW_MS);
    for (offset_delta, mut record) in (0..).zip(records) {
        record.offset_delta = offset_delta;
        record.encode(&mut body);
    }
    let body = compress::compress(Codec::Snappy, &body).unwrap();
    let batch = build_batch(header.with_compression(Codec::Snappy.id()), &body);
    check_produce(Some(batch), rules).unwrap()
}

/// Returns the effect of a record, the schedule keys that it names, and the delay if it is held.
fn outcome(record: Record, rules: &RecordRules) -> String {
    let Some(held) = check(vec![record], rules).held else {
        return "plain".to_owned();
    };
    let mut words = vec![held.report.effects[0].name().to_owned()];
    words.extend((held.keys.iter()).map(|key| String::from_utf8_lossy(key).into_owned()));
    words.extend((held.holds.iter()).map(|(hold, _)| (hold.due.0 - NOW_MS).to_string()));
    words.join(" ")
}

/// Returns the first held record as the log has it.
fn stored(checked: &Checked) -> Record {
    let holds = &checked.held.as_ref().unwrap().holds;
    let bytes = Bytes::copy_from_slice(holds.record(0).unwrap());
    let mut records = storage::record::RecordIter::new(bytes, 1);
    records.next().unwrap().unwrap()
}

#[test]
fn a_record_gets_only_what_its_headers_lack() {
    let k = Some("k");
    for (record, expected) in [
        (record(k, &[]), "held k 600000"),
        (record(Some("\"k\""), &[]), "held k 600000"),
        (record(None, &[]), "held 600000"),
        (record(Some(""), &[]), "held 600000"),
        (record(k, &[(SCHEDULE_KEY, "own")]), "held own 600000"),
        (record(k, &[(DELIVER_AFTER, "5s")]), "held k 5000"),
        (record(k, &[(DELIVER_AT, SOON)]), "held k 5000"),
        (record(k, &[("delay", "5")]), "held k 5000"),
        (record(k, &[(DELIVER_AFTER, "0")]), "delivered k"),
        (record(k, &[(DELIVER_SPREAD, "0")]), "held k 600000"),
        (record(k, &[(DELIVER_BY, SOON)]), "dropped k 5001"),
        (record(k, &[(REPEAT, "@every 10s")]), "held k 10000"),
        (record(k, &[(CANCEL, "key")]), "cancelled k"),
        (record(k, &[(CANCEL, "7")]), "cancelled"),
        (tombstone(k, &[]), "cancelled k"),
        (tombstone(k, &[(DELIVER_BY, SOON)]), "cancelled k"),
        (tombstone(k, &[(SCHEDULE_KEY, "own")]), "cancelled own"),
        (tombstone(k, &[(DELIVER_AFTER, "5s")]), "held k 5000"),
        (tombstone(None, &[]), "held 600000"),
    ] {
        let shown = format!("{record:?}");
        assert_eq!(outcome(record, &topic(BOTH)), expected, "{shown}");
    }
}

#[test]
fn each_setting_works_alone() {
    for (defaults, of_record, of_tombstone) in [
        (ONLY_DELAY, "held 600000", "held 600000"),
        (ONLY_KEY, "delivered k", "cancelled k"),
        (RecordDefaults::default(), "plain", "plain"),
    ] {
        let rules = topic(defaults);
        assert_eq!(outcome(record(Some("k"), &[]), &rules), of_record);
        assert_eq!(outcome(tombstone(Some("k"), &[]), &rules), of_tombstone);
    }
}

#[test]
fn the_log_has_the_implied_key_so_that_a_new_leader_needs_no_setting() {
    let long = "x".repeat(1_000);
    let checked = check(vec![record(Some(&long), &[])], &topic(BOTH));
    let (stored, hashed) = (stored(&checked), schedule_key_of(long.as_bytes()).unwrap());
    assert_eq!(stored.key.unwrap(), long);
    assert_eq!(stored.headers, [owned_header(SCHEDULE_KEY, &hashed)]);

    let checked = check(vec![record(Some("k"), &[])], &topic(ONLY_KEY));
    // A forward job must take the record that replaces a timer.
    let as_timer = owned_header("chronos-applied", &applied::TIMER);
    assert_eq!(visible(&checked)[0].headers, [as_timer]);
    let trace = hold_frame(&checked).replaced_records().next();
    assert_eq!(
        value_of(&trace.unwrap().unwrap(), SCHEDULE_KEY).unwrap(),
        "k"
    );
}

#[test]
fn the_last_record_of_a_key_in_a_batch_counts() {
    let records = ["a", "b", "a"].map(|key| record(Some(key), &[]));
    let records = [&records[..], &[tombstone(Some("b"), &[])]].concat();
    let held = check(records, &topic(BOTH)).held.unwrap();
    let effects: Vec<_> = held.report.effects.iter().map(|of| of.name()).collect();
    assert_eq!(effects, ["replaced", "replaced", "held", "cancelled"]);
    assert!(held.rest.is_none());
}

#[test]
fn a_compacted_topic_also_stores_the_tombstone() {
    let mut rules = topic(BOTH);
    rules.keys_of = Some("t-0".into());
    assert_eq!(outcome(tombstone(Some("k"), &[]), &rules), "delivered k");
}

#[test]
fn a_stored_tombstone_replaces_at_once_and_is_forwarded_as_a_timer() {
    let mut rules = topic(BOTH);
    rules.headers.stores_tombstones = true;
    assert_eq!(outcome(tombstone(Some("k"), &[]), &rules), "delivered k");
    let stored = visible(&check(vec![tombstone(Some("k"), &[])], &rules)).remove(0);
    assert_eq!(stored.value, None);
    assert!(applied::was_timer(
        value_of(&stored, APPLIED).as_deref().map(str::as_bytes)
    ));
}

#[test]
fn copied_headers_do_not_count_as_the_records_own() {
    let applied = [
        applied::entry(applied::KEY, b"old"),
        applied::entry(applied::AT, PAST.as_bytes()),
    ];
    let applied = String::from_utf8(applied.concat()).unwrap();
    let copied = [
        (SCHEDULE_KEY, "old"),
        (DELIVER_AT, PAST),
        (APPLIED, applied.as_str()),
    ];
    let copy = |key| record(Some(key), &copied);
    assert_eq!(outcome(copy("k"), &topic(BOTH)), "held k 600000");
    assert_eq!(outcome(copy("old"), &topic(ONLY_KEY)), "delivered old");
    assert_eq!(outcome(copy("k"), &topic(ONLY_DELAY)), "held 600000");
    let checked = check(vec![copy("k")], &topic(ONLY_DELAY));
    assert_eq!(stored(&checked).headers, []);
}

#[test]
fn only_new_records_of_producers_get_defaults() {
    let restored = [(APPLIED, str::from_utf8(&applied::RESTORED).unwrap())];
    for record in [
        record(Some("k"), &restored),
        tombstone(Some("k"), &restored),
    ] {
        assert_eq!(outcome(record, &topic(BOTH)), "plain");
    }
    let of_job = RecordRules {
        schedules: None,
        ..topic(BOTH)
    };
    let ignores_headers = RecordRules {
        inspect: false,
        ..topic(BOTH)
    };
    for rules in [of_job, ignores_headers] {
        assert_eq!(outcome(record(Some("k"), &[]), &rules), "plain");
    }
}
