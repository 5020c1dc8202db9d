//! Records whose headers a consumer has copied from another record.

use super::*;

#[test]
fn a_copy_is_stored_and_changes_nothing() {
    let copy = copy_of(&STORED_AT_ONCE, &[("traceparent", "other")]);
    let sent = batch(&[copy.clone(), copy]);
    let after_the_deadline = RecordRules {
        message_ids: Some(HASH),
        arrival: Arrival::at(NOW_MS + 60_000),
        ..rules()
    };
    let checked = check_produce(Some(sent), &after_the_deadline).unwrap();
    assert!(checked.held.is_none());
    assert_eq!(visible(&checked).len(), 2);
    assert_eq!(checked.ids.checked(), []);
    // A start and a follower find the same ids in the log.
    assert_eq!(HASH.of_batch(&checked.batch).unwrap(), checked.ids.found);
    assert_eq!(checked.ids.found.len(), 2);
}

#[test]
fn a_topic_can_obey_copies() {
    let obeys = RecordRules {
        headers: HeaderRules {
            obeys_copies: true,
            ..HeaderRules::default()
        },
        message_ids: Some(HASH),
        arrival: Arrival::at(NOW_MS + 60_000),
        ..rules()
    };
    let checked = check_produce(Some(batch(&[copy_of(&STORED_AT_ONCE, &[])])), &obeys).unwrap();
    assert_eq!(checked.ids.checked(), [(0, HASH.of(b"order-7"))]);
    assert_eq!(checked.ids.obeyed_copies, [0]);
    let held = checked.held.unwrap();
    assert_eq!((held.keys, held.late_copies), (vec!["k".into()], 1));
}

#[test]
fn a_restored_record_keeps_its_headers_without_their_effects() {
    let rules = RecordRules {
        aliases: common::header_aliases::Alias::list("x-delay:after-s")
            .unwrap()
            .into(),
        ..rules()
    };
    for (name, value) in [
        ("x-delay", "60"),
        (DEADLINE, "5"),
        (CANCEL, "0"),
        ("chronos-repeat", "@every 1s"),
        (MESSAGE_ID, ""),
        (DELIVER_BY, SOON),
    ] {
        let sent = headers(&[(name, value), (APPLIED, "r00000000")]);
        let checked = check_produce(Some(batch(&[sent])), &rules).unwrap();
        let stored = visible(&checked).remove(0);
        assert!(
            checked.held.is_none() && value_of(&stored, name).is_some(),
            "{name}"
        );
        assert_eq!(value_of(&stored, DEADLINE).is_some(), name == DEADLINE);
        let applied = stored.last_header(APPLIED).cloned().flatten();
        assert!(!common::applied::is_restored(applied.as_deref()), "{name}");
    }
}

#[test]
fn only_its_own_deadline_reaches_the_worker_of_a_record() {
    let own = [(DELIVER_BY, SOON)];
    for (record, has_deadline) in [(headers(&own), true), (copy_of(&own, &[]), false)] {
        let stored = visible(&produce(&[record], HeaderRules::default()).unwrap()).remove(0);
        assert_eq!(value_of(&stored, DEADLINE).is_some(), has_deadline);
    }
}

#[test]
fn a_new_value_in_a_copy_acts() {
    let renamed = copy_of(&STORED_AT_ONCE, &[(MESSAGE_ID, "order-8")]);
    let checked = produce(&[renamed], HeaderRules::default()).unwrap();
    assert_eq!(checked.ids.checked(), [(0, HASH.of(b"order-8"))]);
    let stored = visible(&checked).remove(0);
    let marks = stored.headers.iter().filter(|(name, _)| name == APPLIED);
    assert_eq!(marks.count(), 1);
    assert!(ChronosHeaders::of(&stored.headers).has_copied_id());

    for added in [(DELIVER_AFTER, "1h"), (REPEAT, "@hourly")] {
        let checked = produce(
            &[copy_of(&STORED_AT_ONCE, &[added])],
            HeaderRules::default(),
        );
        let checked = checked.unwrap();
        assert_eq!(checked.held.as_ref().unwrap().keys, ["k"]);
        let held = hold_frame(&checked).record(0).unwrap();
        for gone in [DELIVER_AT, DELIVER_SPREAD, DELIVER_BY, APPLIED] {
            assert_eq!(value_of(&held, gone), None, "{added:?}");
        }
        assert_eq!(value_of(&held, MESSAGE_ID).unwrap(), "order-7");
    }
    let cancel = |value| {
        let cancel = copy_of(&STORED_AT_ONCE, &[(CANCEL, value)]);
        let checked = produce(&[cancel], HeaderRules::default()).unwrap();
        assert_eq!(checked.ids.checked(), []);
        let held = checked.held.unwrap();
        (held.keys, held.cancels)
    };
    assert_eq!(cancel("key"), (vec!["k".into()], vec![]));
    assert_eq!(cancel("5"), (vec![], vec![ScheduleId(5)]));
}
