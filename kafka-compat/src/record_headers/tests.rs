use bytes::Bytes;
use storage::record::Record;

use super::*;

const NOW: i64 = 1_800_000_000_000;
const MAX: i64 = 366 * 24 * 3_600_000;

/// Reads a record with these headers, and returns the result of `ask`.
fn parsed<T>(
    headers: &[(&str, &[u8])],
    aliases: &[Alias],
    ask: impl Fn(&ChronosHeaders<'_>) -> T,
) -> T {
    let headers = headers
        .iter()
        .map(|(name, value)| (name.as_bytes().to_vec().into(), Some(value.to_vec().into())));
    let record = Record {
        headers: headers.collect(),
        ..Record::default()
    };
    let mut bytes = Vec::new();
    record.encode(&mut bytes);
    ask(&ChronosHeaders::read(&RecordRef::read(&bytes).unwrap(), aliases).unwrap())
}

fn due(headers: &[(&'static str, &'static [u8])]) -> Result<Option<i64>, String> {
    let due = |parsed: &ChronosHeaders<'_>| {
        parsed.schedule_key()?;
        parsed.message_id()?;
        parsed.due_time(&[], Arrival::at(NOW), MAX)
    };
    match parsed(headers, &[], due) {
        Ok(due) => Ok(due.map(|d| d.0)),
        Err(HeaderRefused::Malformed(why)) => Err(format!("malformed: {why}")),
        Err(HeaderRefused::TooFar(why)) => Err(format!("too far: {why}")),
        Err(other) => Err(other.to_string()),
    }
}

fn cancelled_id(parsed: &ChronosHeaders<'_>) -> Result<Option<ScheduleId>, HeaderRefused> {
    Ok(parsed.cancelled()?.map(|cancelled| match cancelled {
        Cancelled::Id(id) => id,
        Cancelled::Key(_) => panic!("{cancelled:?}"),
    }))
}

#[test]
fn a_delay_begins_by_the_clock_that_does_not_lag() {
    let arrival = Arrival {
        earliest_ms: NOW - 500,
        ..Arrival::at(NOW)
    };
    for (delay, expected) in [(0, NOW - 500), (1, NOW + 1), (MAX, NOW + MAX)] {
        let delay = delay.to_string();
        let headers = [(DELIVER_AFTER, delay.as_bytes())];
        let due = parsed(&headers, &[], |parsed| parsed.due_time(&[], arrival, MAX));
        assert_eq!(due, Ok(Some(DueTime(expected))));
    }
}

#[test]
fn a_cancel_has_one_schedule_id_and_no_delay() {
    let cancel = |headers: &[(&str, &str)]| {
        let headers: Vec<_> = headers.iter().map(|(k, v)| (*k, v.as_bytes())).collect();
        parsed(&headers, &[], cancelled_id)
    };
    assert_eq!(cancel(&[("k", "v")]), Ok(None));
    assert_eq!(cancel(&[(CANCEL, "7")]), Ok(Some(ScheduleId(7))));
    for wrong in ["", "-7", "x", "99999999999999999999"] {
        assert!(cancel(&[(CANCEL, wrong)]).is_err(), "{wrong}");
    }
    for name in [DELIVER_AT, DELIVER_AFTER] {
        assert!(cancel(&[(CANCEL, "7"), (name, "1")]).is_err(), "{name}");
    }
}

#[test]
fn aliases_are_read_and_followed() {
    let aliases = Alias::list("scheduler-epoch:s, x-at:ms,x-delay:after-s,y:after-ms").unwrap();
    for (name, value, expected) in [
        ("scheduler-epoch", "1800000010", Ok(Some(NOW + 10_000))),
        ("x-at", "1800000000005", Ok(Some(NOW + 5))),
        ("x-delay", "3", Ok(Some(NOW + 3_000))),
        ("y", "3", Ok(Some(NOW + 3))),
        ("y", "soon", Err(())),
        ("z", "3", Ok(None)),
    ] {
        let due = parsed(&[(name, value.as_bytes())], &aliases, |parsed| {
            parsed.due_time(&aliases, Arrival::at(NOW), MAX)
        });
        let due = due.map(|d| d.map(|d| d.0)).map_err(|_| ());
        assert_eq!(due, expected, "{name}");
    }
    for wrong in ["x", "x:h", ":s", "chronos-x:s"] {
        assert!(Alias::list(wrong).is_err(), "{wrong}");
    }
    assert_eq!(Alias::list(""), Ok(Vec::new()));
    // If a record has several aliases, the first one in the setting counts. If a header is repeated, its last value
    // counts.
    let both: [(&str, &[u8]); 3] = [("y", b"3"), ("x-delay", b"1"), ("x-delay", b"2")];
    let due = parsed(&both, &aliases, |parsed| {
        parsed.due_time(&aliases, Arrival::at(NOW), MAX)
    });
    assert_eq!(due, Ok(Some(DueTime(NOW + 2_000))));
}

#[test]
fn every_form_of_a_time_is_understood() {
    let at = |v| due(&[(DELIVER_AT, v)]);
    assert_eq!(at(b"1800000005000"), Ok(Some(NOW + 5_000)));
    assert_eq!(at(b"2027-01-15T08:00:05Z"), Ok(Some(NOW + 5_000)));
    assert_eq!(
        at(b"2027-01-15T09:00:05.0001+01:00"),
        Ok(Some(NOW + 5_001)),
        "rounded up"
    );
    assert_eq!(
        at(&[0, 0, 1, 0xa3, 0x18, 0x5c, 0x63, 0x88]),
        Ok(Some(NOW + 5_000))
    );
    let after = |v| due(&[(DELIVER_AFTER, v)]);
    assert_eq!(after(b"250"), Ok(Some(NOW + 250)));
    assert_eq!(after(b"1h30m"), Ok(Some(NOW + 5_400_000)));
    assert_eq!(after(b"PT15M"), Ok(Some(NOW + 900_000)));
    for day in ["1d", "P1D", "24h", "P0Y0M1DT0H0M0S", "1 day"] {
        let day = after(day.as_bytes().to_vec().leak());
        assert_eq!(day, Ok(Some(NOW + 86_400_000)));
    }
    assert_eq!(after(b"1w"), Ok(Some(NOW + 7 * 86_400_000)));
    assert_eq!(due(&[("other", b"x")]), Ok(None));
    assert_eq!(
        due(&[(DELIVER_AT, b"junk"), (DELIVER_AT, b"1800000000001")]),
        Ok(Some(NOW + 1))
    );
}

/// Spring's header mapper writes JSON, Camel writes big-endian numbers, and Debezium writes all units of an
/// interval.
#[test]
fn times_of_other_programs_are_understood() {
    for at in [
        &br#""2027-01-15T08:00:05Z""#[..],
        br#""2027-01-15T08:00:05.000+00:00""#,
        br#""2027-01-15T09:00:05.000+01:00""#,
        br#""1800000005000""#,
        b"2027-01-15T08:00:05.000+0000",
    ] {
        let text = String::from_utf8_lossy(at);
        assert_eq!(due(&[(DELIVER_AT, at)]), Ok(Some(NOW + 5_000)), "{text}");
    }
    for after in [
        &br#""PT5S""#[..],
        br#""5s""#,
        b"P0Y0M0DT0H0M5S",
        b"P0Y0M0DT0H0M5.0S",
        b"P0DT5S",
        &[0, 0, 0, 0, 0, 0, 0x13, 0x88],
        &[0, 0, 0x13, 0x88],
    ] {
        let text = String::from_utf8_lossy(after);
        assert_eq!(
            due(&[(DELIVER_AFTER, after)]),
            Ok(Some(NOW + 5_000)),
            "{text}"
        );
    }
    let cancelled = parsed(&[(CANCEL, &[0, 0, 0, 0, 0, 0, 0, 7])], &[], cancelled_id);
    assert_eq!(cancelled, Ok(Some(ScheduleId(7))));
    for refused in [
        "P1M",
        "P1Y",
        "1mo",
        "P0Y1M0DT0H0M5S",
        "-1d",
        "\"soon\"",
        "soon",
        "\"",
    ] {
        let refused = due(&[(DELIVER_AFTER, refused.as_bytes().to_vec().leak())]);
        assert!(refused.is_err(), "{refused:?}");
    }
}

#[test]
fn a_header_with_a_null_value_is_not_set() {
    let aliases = Alias::list("x-delay:after-ms").unwrap();
    let all = [
        DELIVER_AT,
        DELIVER_AFTER,
        CANCEL,
        SCHEDULE_KEY,
        MESSAGE_ID,
        "x-delay",
    ];
    let headers = all.iter().map(|name| (Bytes::from(*name), None));
    let headers = headers.chain([
        (DELIVER_AFTER.into(), Some("5".into())),
        (DELIVER_AT.into(), None),
    ]);
    let record = Record {
        headers: headers.collect(),
        ..Record::default()
    };
    let mut bytes = Vec::new();
    record.encode(&mut bytes);
    let parsed = ChronosHeaders::read(&RecordRef::read(&bytes).unwrap(), &aliases).unwrap();
    assert_eq!(
        parsed.due_time(&aliases, Arrival::at(NOW), MAX),
        Ok(Some(DueTime(NOW + 5)))
    );
    assert_eq!(parsed.cancelled(), Ok(None));
    assert_eq!(
        (parsed.schedule_key(), parsed.message_id()),
        (Ok(None), Ok(None))
    );
}

#[test]
fn an_empty_id_is_refused_also_in_quotation_marks() {
    for id in [b"".as_slice(), b"\"\""] {
        assert!(due(&[(MESSAGE_ID, id)]).unwrap_err().contains("0 bytes"));
    }
}

#[test]
fn malformed_times_are_refused() {
    let refused: [&[(&'static str, &'static [u8])]; 11] = [
        &[(DELIVER_AT, b"tomorrow")],
        &[(DELIVER_AT, b"")],
        &[(DELIVER_AT, b"1800000005")],
        &[(DELIVER_AT, b"-5")],
        &[(DELIVER_AT, b"99999999999999999999")],
        &[(DELIVER_AT, b"2027-01-15T08:00:05")],
        &[(DELIVER_AFTER, b"soon")],
        &[(DELIVER_AFTER, b"-1h")],
        &[(DELIVER_AT, b"1800000005000"), (DELIVER_AFTER, b"5")],
        &[(MESSAGE_ID, b"")],
        &[(SCHEDULE_KEY, b"")],
    ];
    for headers in refused {
        let why = due(headers).unwrap_err();
        assert!(why.starts_with("malformed: header"), "{headers:?}: {why}");
    }
    assert!(due(&[(DELIVER_AFTER, b"400d")]).is_err());
    let never = due(&[(DELIVER_AT, b"9999-12-31T23:59:59Z")]);
    assert!(
        never
            .unwrap_err()
            .starts_with("too far: due at 253402300799000 ")
    );
    assert!(
        due(&[(DELIVER_AT, b"1900000000000")])
            .unwrap_err()
            .starts_with("too far")
    );
    assert!(
        due(&[(DELIVER_AFTER, b"31622400001")])
            .unwrap_err()
            .starts_with("too far")
    );
    assert_eq!(due(&[(DELIVER_AFTER, b"31622400000")]), Ok(Some(NOW + MAX)));
}
