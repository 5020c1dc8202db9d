mod copies;
mod defaults;
mod placements;

use storage::{batch::build_batch, frame::HoldFrame};

use super::*;
use crate::{
    message_ids::MessageIdHash,
    record_headers::{
        APPLIED, Arrival, CANCEL, DEADLINE, DELIVER_AFTER, DELIVER_AT, DELIVER_BY, DELIVER_SPREAD,
        HeaderRules, MESSAGE_ID, MISSED, OCCURRENCE_OF, REPEAT, REPEAT_UNTIL, SET_ASIDE,
    },
    records::{
        Checked, HeldOverdue, INVALID_RECORD, ScheduleRules, check_produce, decode, leave_out,
    },
};

const NOW_MS: i64 = 1_800_000_000_000;

fn rules() -> RecordRules {
    RecordRules {
        produce_version: 13,
        max_message_bytes: 1 << 24,
        segment_bytes: 1 << 30,
        inspect: true,
        headers: HeaderRules::default(),
        message_ids: None,
        aliases: [].into(),
        arrival: Arrival::at(NOW_MS),
        max_delay_ms: 366 * 86_400_000,
        keeps_commands: false,
        held_overdue: HeldOverdue::default(),
        schedules: Some(ScheduleRules::of_only_partition(
            recurrence::Zones::bundled(),
        )),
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
    let ids = (frame.replaced_records()).map(|record| value_of(&record.unwrap(), MESSAGE_ID));
    let ids = frame.replaced.iter().zip(ids);
    let mut ids: Vec<_> = ids
        .filter_map(|(entry, id)| Some((entry.id.0, id?)))
        .collect();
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
fn only_times_that_count_from_the_arrival_wait_for_clocks_that_agree() {
    let mut rules = rules();
    rules.headers.sets_aside = true;
    (rules.arrival.earliest_ms, rules.arrival.is_disputed) = (NOW_MS - 7_200_000, true);
    rules.timestamp_after_max_ms = 3_600_000;
    let at = (NOW_MS - 1_000).to_string();
    let check = |headers: &[(&str, &str)], rules: &RecordRules| {
        let headers = headers
            .iter()
            .map(|(name, value)| (*name, Some((*value).to_owned())));
        let checked = check_produce(Some(batch(&[headers.collect()])), rules);
        checked
            .map(|checked| checked.held.is_some())
            .map_err(|refusal| refusal.is_retriable())
    };
    assert_eq!(check(&[], &rules), Ok(false));
    assert_eq!(
        check(&[(DELIVER_AT, &at)], &rules),
        Ok(true),
        "it may not be due"
    );
    assert_eq!(check(&[(DELIVER_AFTER, "1h")], &rules), Err(true));
    assert_eq!(check(&[(DELIVER_SPREAD, "1h")], &rules), Err(true));
    assert_eq!(
        check(&[(REPEAT, "@daily"), (SCHEDULE_KEY, "k")], &rules),
        Err(true)
    );
    rules.log_append_time = true;
    assert_eq!(check(&[], &rules), Err(true));
}

#[test]
fn a_pulled_schedule_begins_when_it_was_sent_to_its_inbox() {
    // The records have the timestamp `NOW_MS`, and arrive later.
    let first_due = |pulled_since_ms, is_pulled: bool, arrives_in: i64| {
        let mut rules = rules();
        rules.arrival = Arrival::at(NOW_MS + arrives_in);
        rules.schedules.as_mut().unwrap().pulled_since_ms = pulled_since_ms;
        let mut headers = vec![
            (REPEAT, Some("@every 10s".into())),
            (SCHEDULE_KEY, Some("k".into())),
        ];
        headers.extend(is_pulled.then_some((common::headers::PULLED_FROM, None)));
        let held = check_produce(Some(batch(&[headers])), &rules).unwrap().held;
        held.unwrap().upserts[0].first.due - NOW_MS
    };
    assert_eq!(first_due(Some(0), true, 95_000), 10_000);
    assert_eq!(
        first_due(Some(NOW_MS + 45_000), true, 95_000),
        50_000,
        "an old timestamp"
    );
    assert_eq!(
        first_due(Some(0), true, -15_000),
        -10_000,
        "a timestamp in the future"
    );
    assert_eq!(first_due(Some(0), false, 95_000), 100_000);
    assert_eq!(first_due(None, true, 95_000), 100_000);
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
    let others = ["chronos-demo", "Content-Type"].map(|name| vec![(name, Some("x".to_owned()))]);
    assert!(
        check_produce(Some(batch(&others)), &rules())
            .unwrap()
            .held
            .is_none()
    );
}

type Headers = Vec<(&'static str, Option<String>)>;

const HASH: MessageIdHash = MessageIdHash { key: [7; 16] };

fn headers(given: &[(&'static str, &str)]) -> Headers {
    let header = |(name, value): &(_, &str)| (*name, Some((*value).to_owned()));
    given.iter().map(header).collect()
}

fn produce(records: &[Headers], of_topic: HeaderRules) -> Result<Checked, Refusal> {
    let rules = RecordRules {
        headers: of_topic,
        message_ids: Some(HASH),
        ..rules()
    };
    check_produce(Some(batch(records)), &rules)
}

fn accepted(record: &[(&'static str, &str)]) -> Checked {
    produce(&[headers(record)], HeaderRules::default()).unwrap()
}

/// Returns the records that consumers can read at once.
fn visible(checked: &Checked) -> Vec<Record> {
    let batch = (checked.held.as_ref()).map_or(Some(&checked.batch), |held| held.rest.as_ref());
    batch.map_or_else(Vec::new, |batch| decode(batch).unwrap())
}

fn hold_frame(checked: &Checked) -> HoldFrame {
    let held = checked.held.as_ref().unwrap();
    let (header, body) = held.holds.encode(&held.original, &[], None);
    let frame = BatchView::parse(build_batch(header, &body)).unwrap();
    HoldFrame::parse(&frame).unwrap().unwrap()
}

fn value_of(record: &Record, name: &str) -> Option<String> {
    let value = record.last_header(name)?.as_ref()?;
    Some(String::from_utf8(value.to_vec()).unwrap())
}

/// Stores a record at once with all its headers, as a replay job does. Returns the headers that a consumer copies from it, and then `added`.
fn copy_of(original: &[(&'static str, &str)], added: &[(&'static str, &str)]) -> Headers {
    let rules = RecordRules {
        keeps_commands: true,
        message_ids: Some(HASH),
        ..rules()
    };
    let stored =
        visible(&check_produce(Some(batch(&[headers(original)])), &rules).unwrap()).remove(0);
    let applied = [(APPLIED, value_of(&stored, APPLIED))];
    [headers(original), applied.into(), headers(added)].concat()
}

const PAST: &str = "1799999990000";
const SOON: &str = "1800000005000";
const STORED_AT_ONCE: [(&str, &str); 5] = [
    (MESSAGE_ID, "order-7"),
    (SCHEDULE_KEY, "k"),
    (DELIVER_AT, PAST),
    (DELIVER_SPREAD, "1s"),
    (DELIVER_BY, SOON),
];

#[test]
fn limits_count_a_batch_as_it_was_sent() {
    let records: Vec<_> = (0..100)
        .map(|id| headers(&[(MESSAGE_ID, &id.to_string())]))
        .collect();
    let plain = BatchView::parse(batch(&records)).unwrap();
    for codec in (0..=4).map(|id| crate::compress::Codec::of(id).unwrap()) {
        let packed = crate::compress::compress(codec, &plain.records()).unwrap();
        let sent = build_batch(plain.header.with_compression(codec.id()), &packed);
        // Without a window, ids are marked, too: their copies can go to other topics.
        let rules = RecordRules {
            max_message_bytes: sent.len(),
            segment_bytes: sent.len(),
            ..rules()
        };
        let checked = check_produce(Some(sent.clone()), &rules).unwrap();
        assert!(checked.held.is_none() && checked.batch.verify_crc());
        assert!(checked.batch.bytes.len() > sent.len());
        assert_eq!(checked.batch.header.compression(), codec.id());
        let is_marked = |record: &&Record| ChronosHeaders::of(&record.headers).has_copied_id();
        assert_eq!(visible(&checked).iter().filter(is_marked).count(), 100);
    }
}

#[test]
fn a_cancel_has_an_id_of_its_own() {
    let cancel = headers(&[(CANCEL, "key"), (SCHEDULE_KEY, "k"), (MESSAGE_ID, "1")]);
    let checked = produce(
        &[cancel, keyed("k", "1", Some("1h"))],
        HeaderRules::default(),
    )
    .unwrap();
    let (places, ids): (Vec<_>, Vec<_>) = checked.ids.checked().iter().copied().unzip();
    assert_eq!(places, [0, 0, 1]);
    assert_eq!(
        [ids[0], ids[2]],
        [1, 0].map(|set| HASH.in_all_sets(b"1")[set])
    );
    assert_ne!(ids[0], ids[2]);
    let frame = hold_frame(&checked);
    let stored = frame.replaced_records().chain(frame.records());
    let stored = stored.flat_map(|record| HASH.of_held(&record.unwrap().headers));
    assert_eq!(stored.collect::<Vec<_>>(), ids);
    let of_other_key = accepted(&[(CANCEL, "key"), (SCHEDULE_KEY, "l"), (MESSAGE_ID, "1")]);
    assert_ne!(of_other_key.ids.found[1].1, ids[1]);
    let rules = RecordRules {
        message_ids: Some(HASH),
        ..rules()
    };
    let resent = leave_out(&checked.ids, &[0, 1], &rules)
        .unwrap()
        .held
        .unwrap();
    assert!(resent.keys.is_empty() && resent.holds.is_empty());
}

#[test]
fn a_deadline_that_has_passed_on_the_way_drops_only_its_record() {
    let late = [
        headers(&[]),
        headers(&[(DELIVER_AFTER, "10s"), (DELIVER_BY, SOON)]),
        headers(&[(DELIVER_BY, PAST)]),
        headers(&[(DELIVER_SPREAD, "1h"), (DELIVER_BY, SOON)]),
    ];
    let checked = produce(&late, HeaderRules::default()).unwrap();
    assert_eq!(visible(&checked).len(), 1);
    let dues: Vec<_> = hold_frame(&checked)
        .entries
        .iter()
        .map(|e| e.due.0 - NOW_MS)
        .collect();
    // The fire loop drops a record that is due after its deadline. The spread ends at the deadline.
    assert!(matches!(dues[..], [5_001, 0, 1..5_000]), "{dues:?}");
    let never_right = headers(&[(DELIVER_AT, SOON), (DELIVER_BY, PAST)]);
    assert!(produce(&[never_right], HeaderRules::default()).is_err());
}

#[test]
fn a_record_with_an_invalid_header_is_refused_or_set_aside() {
    let hourly = |more| vec![(REPEAT, "@hourly"), (SCHEDULE_KEY, "k"), more];
    let sets_aside = HeaderRules {
        sets_aside: true,
        ..HeaderRules::default()
    };
    for (wrong, reason) in [
        (
            vec![(DELIVER_AT, "soon"), (SCHEDULE_KEY, "k")],
            "'soon' is neither",
        ),
        (vec![(DELIVER_AFTER, "400d")], "schedule.max.delay.ms"),
        (
            vec![(DELIVER_AT, "202705291940")],
            "another unit, or a date",
        ),
        (vec![(DELIVER_BY, "1800000005000000")], "another unit"),
        (vec![(DELIVER_BY, "20270529194000")], "another unit"),
        (hourly((REPEAT_UNTIL, "1900000000000000")), "another unit"),
        (
            hourly(("Chronos-Repeat-Timezone", "UTC")),
            "chronos-repeat-zone",
        ),
        (hourly(("chronos_tz", "UTC")), "chronos-repeat-zone"),
        (hourly((MISSED, "all")), "-missed"),
        (
            vec![("chronos-delivery-at", SOON)],
            "mean chronos-deliver-at?",
        ),
    ] {
        let bad = [
            headers(&wrong),
            headers(&[(MESSAGE_ID, "2"), ("trace", "t")]),
        ]
        .concat();
        let records = [headers(&[(MESSAGE_ID, "1")]), bad, headers(&[])];
        let refused = produce(&records, HeaderRules::default()).unwrap_err();
        assert!(refused.message.contains(reason), "{wrong:?}: {refused:?}");

        let checked = produce(&records, sets_aside).unwrap();
        assert_eq!(visible(&checked).len(), 2);
        assert!(checked.held.as_ref().unwrap().keys.is_empty());
        let frame = hold_frame(&checked);
        assert_eq!(
            (frame.entries.len(), frame.entries[0].due),
            (1, DueTime::SET_ASIDE)
        );
        let held = frame.record(0).unwrap();
        assert_eq!(value_of(&held, SET_ASIDE), Some(refused.message));
        assert_eq!(value_of(&held, "trace").unwrap(), "t");
        let ids: Vec<_> = HASH.of_held(&held.headers).map(|id| (1, id)).collect();
        assert_eq!((&checked.ids.found[1..], ids.len()), (&ids[..], 2));
        assert!(!ids.contains(&(1, HASH.of(b"2"))));
        // Nothing of it acts when it is delivered, or when a consumer copies it then.
        let parsed = ChronosHeaders::of(&held.headers);
        assert!(!parsed.has_time() && !parsed.repeats() && parsed.schedule_key() == Ok(None));
        assert_eq!(parsed.check_names(), Ok(()));
    }
}

#[test]
fn names_and_times_that_mean_nothing_else_are_accepted() {
    let hourly = |more| vec![(REPEAT, "@hourly"), (SCHEDULE_KEY, "k"), more];
    for right in [
        vec![("chronos-tenant", "@ann"), (SCHEDULE_KEY, "k")],
        vec![
            ("chronos-note", "five words are no rule"),
            (DELIVER_AFTER, "1h"),
        ],
        hourly(("chronos-target-topic", "t")),
        hourly((MISSED, "3")),
        hourly((OCCURRENCE_OF, "k")),
        hourly((DELIVER_AT, "946684800000")),
        hourly((REPEAT_UNTIL, "253402300799000")),
        hourly(("chronos-tenant", "ann")),
        vec![(CANCEL, "7"), ("chronos-cancel-reason", "paid")],
        // Each of these is "never" in some program.
        hourly((REPEAT_UNTIL, "32503680000000")),
        hourly((REPEAT_UNTIL, "9007199254740991")),
        vec![(DELIVER_BY, "9999999999999999")],
        vec![(DELIVER_BY, "9223372036854775807")],
    ] {
        assert_eq!(accepted(&right).batch.header.records_count, 1);
    }
}

#[test]
fn quotation_marks_are_no_part_of_a_schedule_key() {
    for (has_quoted_keys, expected) in [(false, "k"), (true, "\"k\"")] {
        let of_topic = HeaderRules {
            has_quoted_keys,
            ..HeaderRules::default()
        };
        let checked = produce(&[keyed("\"k\"", "1", Some("1h"))], of_topic).unwrap();
        assert_eq!(checked.held.as_ref().unwrap().keys, [expected]);
        let held = hold_frame(&checked).record(0).unwrap();
        assert_eq!(value_of(&held, SCHEDULE_KEY).unwrap(), expected);
    }
}

#[test]
fn an_overdue_record_keeps_its_time_and_loses_its_other_commands() {
    let overdue = headers(&[
        (DELIVER_AT, PAST),
        (SCHEDULE_KEY, "k"),
        (DELIVER_SPREAD, "1"),
        (DELIVER_BY, SOON),
        ("trace", "t"),
    ]);
    let names = |keeps_commands| -> Vec<_> {
        let rules = RecordRules {
            keeps_commands,
            ..rules()
        };
        let checked = check_produce(Some(batch(std::slice::from_ref(&overdue))), &rules).unwrap();
        assert_eq!(checked.held.as_ref().unwrap().keys, ["k"]);
        let stored = visible(&checked).remove(0);
        assert_eq!(value_of(&stored, DEADLINE).unwrap(), SOON);
        let sent = overdue.iter().map(|(name, _)| *name);
        sent.filter(|name| value_of(&stored, name).is_some())
            .collect()
    };
    assert_eq!(names(false), [DELIVER_AT, "trace"]);
    assert_eq!(names(true).len(), overdue.len());
}

#[test]
fn a_record_without_a_time_loses_its_commands_and_is_marked_as_a_timer() {
    let sent = headers(&[(SCHEDULE_KEY, "k"), (DELIVER_BY, SOON)]);
    let stored = visible(&check_produce(Some(batch(&[sent])), &rules()).unwrap()).remove(0);
    let names: Vec<_> = stored.headers.iter().map(|(name, _)| name).collect();
    assert_eq!(names, [DEADLINE, APPLIED]);
    // It has no entry for the key or the deadline, so a retry can set them again.
    assert_eq!(
        value_of(&stored, APPLIED).unwrap().as_bytes(),
        common::applied::TIMER
    );
}

#[test]
fn an_overdue_record_is_held_only_at_the_given_times() {
    let past = DueTime(PAST.parse().unwrap());
    let is_held = |from, unfired: &[DueTime]| {
        let unfired = unfired.to_vec();
        let rules = RecordRules {
            held_overdue: HeldOverdue { from, unfired },
            ..rules()
        };
        let sent = batch(&[headers(&[(DELIVER_AT, PAST)])]);
        visible(&check_produce(Some(sent), &rules).unwrap()).is_empty()
    };
    let later = DueTime(past.0 + 1);
    assert!(is_held(None, &[past]) && is_held(Some(past), &[]));
    assert!(!is_held(Some(later), &[later]));
}

#[test]
fn each_record_has_its_effect() {
    let cancel = [(CANCEL, "key"), (SCHEDULE_KEY, "a")];
    let (records, effects): (Vec<_>, Vec<_>) = [
        (headers(&[]), Effect::Delivered),
        (headers(&[(DELIVER_AT, PAST)]), Effect::Delivered),
        (keyed("a", "1", Some("1h")), Effect::Replaced),
        (keyed("b", "2", Some("1h")), Effect::Held),
        (headers(&cancel), Effect::Cancelled),
        (headers(&cancel), Effect::NotFound),
        (headers(&[(DELIVER_BY, PAST)]), Effect::Dropped),
        (headers(&[(DELIVER_AT, "soon")]), Effect::SetAside),
    ]
    .into_iter()
    .unzip();
    let of_topic = HeaderRules {
        sets_aside: true,
        ..HeaderRules::default()
    };
    assert_eq!(
        produce(&records, of_topic)
            .unwrap()
            .held
            .unwrap()
            .report
            .effects,
        effects
    );
}
