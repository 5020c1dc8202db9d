//! Tests how the split of a batch compares its record keys with the stock partitioners.

use common::{headers::PULLED_FROM, partitioner::Partitioners, record_defaults::RecordDefaults};

use super::{
    defaults::{check, record, tombstone, topic},
    *,
};

/// Returns the rules of partition 7 of 10, to which only Java's partitioner sends the key "abc".
fn seventh(defaults: RecordDefaults) -> RecordRules {
    let mut rules = topic(defaults);
    let of_topic = rules.schedules.as_mut().unwrap();
    (of_topic.partition, of_topic.partition_count) = (7, 10);
    rules
}

#[test]
fn each_command_with_a_schedule_key_is_placed_by_its_record_key() {
    let rules = seventh(RecordDefaults::default());
    let java = Partitioners::listed("java");
    for (more, is_held) in [
        (Some((DELIVER_AFTER, "1h")), true),
        (Some((REPEAT, "@hourly")), true),
        (Some((CANCEL, "key")), false),
        (None, false),
    ] {
        for (key, name, agreeing) in [
            (Some("abc"), "abc", Some(java)),
            (Some("abc"), "other", Some(java)),
            (Some(""), "abc", None),
            (None, "abc", None),
        ] {
            let headers = Vec::from_iter(more.into_iter().chain([(SCHEDULE_KEY, name)]));
            let records = vec![
                record(None, &[]),
                record(key, &headers),
                record(key, &headers),
            ];
            let placements = check(records, &rules).placements;
            let expected = [1, 2].map(|offset_delta| Placement {
                offset_delta,
                key: name.into(),
                agreeing,
            });
            assert_eq!(placements.keyed, expected);
            assert_eq!(placements.keys_differ, is_held && key != Some(name));
        }
    }
}

#[test]
fn only_a_new_message_id_of_a_producer_needs_a_record_key() {
    let id = (MESSAGE_ID, "1");
    let copied = crate::record_headers::applied_id(b"1");
    let copied = (APPLIED, str::from_utf8(&copied).unwrap());
    let several = seventh(RecordDefaults::default());
    let mut own = several.clone();
    own.schedules.as_mut().unwrap().places_keyless = true;
    for (key, headers, rules, expected) in [
        (None, &[id][..], &several, (true, Some(0))),
        (None, &[(MESSAGE_ID, "pull/1")], &several, (true, Some(0))),
        (Some("k"), &[id], &several, (true, None)),
        (
            Some("k"),
            &[id, (SCHEDULE_KEY, "k"), (CANCEL, "key")],
            &several,
            (true, None),
        ),
        (None, &[id], &own, (true, None)),
        (None, &[id], &topic(RecordDefaults::default()), (true, None)),
        (None, &[id, copied], &several, (false, None)),
        (
            None,
            &[(MESSAGE_ID, "pull/1"), (PULLED_FROM, "a")],
            &several,
            (false, None),
        ),
    ] {
        let placements = check(vec![record(key, headers)], rules).placements;
        assert_eq!(
            (placements.has_message_ids, placements.keyless_id),
            expected,
            "{headers:?}"
        );
    }
}

#[test]
fn after_a_growth_message_ids_must_fit_a_partitioner() {
    let mut rules = seventh(RecordDefaults::default());
    let records = || {
        Vec::from_iter(["abc", "a", "b", "c"].map(|key| record(Some(key), &[(MESSAGE_ID, key)])))
    };
    assert_eq!(check(records(), &rules).placements.outdated_id, None);
    rules.schedules.as_mut().unwrap().has_just_grown = true;
    assert!(check(records(), &rules).placements.outdated_id > Some(0));
}

#[test]
fn a_cancel_says_whether_its_record_can_be_elsewhere() {
    let rules = seventh(RecordDefaults {
        delay_ms: 0,
        key_is_schedule_key: true,
    });
    let long = "k".repeat(1_000);
    let records = vec![
        tombstone(Some("a"), &[]),
        record(Some(&long), &[(CANCEL, "key")]),
        record(Some("b"), &[(CANCEL, "key"), (SCHEDULE_KEY, "c")]),
        record(Some("d"), &[(CANCEL, "7")]),
    ];
    let cancels = check(records, &rules).held.unwrap().report.cancels;
    let cancels =
        (cancels.iter()).map(|it| (it.is_tombstone, it.keys_differ, it.record_key.is_some()));
    let expected = [
        (true, false, false),
        (false, false, false),
        (false, true, false),
        (false, false, true),
    ];
    assert_eq!(Vec::from_iter(cancels), expected);
}

#[test]
fn quotation_marks_make_two_keys_differ_and_only_many_record_keys_convince() {
    let rules = seventh(RecordDefaults {
        delay_ms: 1_000,
        key_is_schedule_key: true,
    });
    let quoted = check(vec![record(Some("\"42\""), &[]); 20], &rules).placements;
    assert!(quoted.keys_differ && !quoted.is_convincing());
    let many = (0..8).map(|key| record(Some(&key.to_string()), &[]));
    let many = check(many.collect(), &rules).placements;
    assert!(!many.keys_differ && many.is_convincing());
}

#[test]
fn a_topic_with_any_partitioner_requires_java_only_for_schedules() {
    let mut rules = seventh(RecordDefaults::default());
    rules.schedules.as_mut().unwrap().schedules_need_java = true;
    for (time, is_accepted) in [((REPEAT, "@hourly"), false), ((DELIVER_AFTER, "1h"), true)] {
        let keyless = batch(&[headers(&[(SCHEDULE_KEY, "k"), time])]);
        assert_eq!(check_produce(Some(keyless), &rules).is_ok(), is_accepted);
    }
}
