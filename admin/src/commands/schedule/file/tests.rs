//! Tests of files as people and programs save them.

use std::io::Cursor;

use admin_client::time::timestamp;
use output::timer_line::TimerLine;
use proto::admin::v1 as pb;

use super::{Timer, Timers, times, times::Zone};

/// 2027-01-15 08:00 UTC.
const DUE: i64 = 1_800_000_000_000;
const CLEAN: &str =
    "schedule_key,due,value\nann,2027-01-15T08:00:00Z,\"a,\"\"b\"\"\"\nbob,1800000000000,Zoë\n";

/// Returns the timers of a file without their line numbers, or its errors.
fn read(file: impl Into<Vec<u8>>) -> Result<Vec<Timer>, String> {
    let zone = Zone::named("Europe/Berlin").ok();
    let timers = Timers::open(Box::new(Cursor::new(file.into())), zone);
    let mut timers = timers.map_err(|error| error.to_string())?;
    let (mut found, mut errors) = (Vec::new(), Vec::new());
    while let Some(line) = timers.next().unwrap() {
        match line.content {
            Ok(mut timer) => {
                timer.record.line = 0;
                found.push(timer);
            }
            Err(why) => errors.push(format!("{}: {why}", line.number)),
        }
    }
    errors.is_empty().then_some(found).ok_or(errors.join("\n"))
}

#[test]
fn each_way_to_save_a_file_gives_the_same_timers() {
    let clean = read(CLEAN).unwrap();
    assert_eq!(clean[0].record.value.as_deref(), Some(&b"a,\"b\""[..]));
    assert_eq!(clean[1].record.key.as_deref(), Some(&b"bob"[..]));
    for file in [
        format!("\u{feff}{}", CLEAN.replace('\n', "\r\n")),
        CLEAN.replace('\n', "\r"),
        CLEAN.replace(',', ", ").replace("a, ", "a,"),
        format!("Reminders of January,,\n\n{CLEAN},,\n\n"),
        "sep=;\nSchedule Key;Due;Value;\nann;2027-01-15 09:00;\"a,\"\"b\"\"\";\nbob;2027/01/15 9:00:00;Zoë;".into(),
        "value\tdue\tschedule-key\na,\"b\"\t2027-01-15 08:00:00+00\tann\nZoë\t2027-01-15 08:00:00 UTC\tbob\n".into(),
        r#"# reminders
{"schedule_key": "ann", "due": "2027-01-15T09:00:00+01:00", "value": "a,\"b\""}

{"schedule_key": "bob", "due": 1800000000000, "value_base64": "Wm/Dqw==", "deadline": null}"#
            .into(),
    ] {
        assert_eq!(read(file.clone()).as_ref(), Ok(&clean), "{file}");
    }
}

#[test]
fn a_mistake_is_named_with_its_line() {
    let row = |row: &str| format!("{CLEAN}{row}\n").into_bytes();
    let long = format!("{{\"value\": \"{}\"}}\n{{}}", "x".repeat(25 << 20));
    for (file, expected) in [
        (row("cy,1800000000000,a,b"), "4: the line has 4 cells"),
        (row("cy,1800000000000"), "4: the line has 2 cells"),
        (
            row("cy,1800000000000,\"a\ndan,1,b"),
            "4: a quotation mark is not closed",
        ),
        (
            row("cy,1800000000000,\"a\ndan,1,\"b\""),
            "4: text follows the quotation mark",
        ),
        (
            row("cy,1800000000000,\"a\nb\"\ndan,,c"),
            "6: the timer has neither due nor repeat",
        ),
        (
            row("cy ,1800000000000,a"),
            "4: schedule_key 'cy ' has spaces",
        ),
        (
            row("1.23457E+15,1800000000000,a"),
            "rounded by a spreadsheet",
        ),
        (
            [CLEAN.as_bytes(), b"cy,1800000000000,Zo\xeb"].concat(),
            "4: the line is not UTF-8",
        ),
        (
            "due,deadlin\n".into(),
            "line 1: the field 'deadlin' is not known",
        ),
        (
            "due,value,Value\n".into(),
            "the column value is there twice",
        ),
        (
            format!("al,1800000000000,a\n{CLEAN}").into(),
            "line 1 looks like a timer",
        ),
        (
            "due,header.chronos-deliver-after\n1800000000000,1h".into(),
            "2: the header",
        ),
        ("ann,1800000000000,a\n".into(), "nor a CSV header"),
        (" due | value\n-----+------\n".into(), "run psql with --csv"),
        ("partition,schedule_id,due\n".into(), "the console's CSV"),
        (b"\xff\xfed\0u\0e\0".into(), "UTF-16"),
        ("[{\"due\": 1800000000000}]".into(), "a JSON array"),
        (
            "{\"due\": 1800000000000, \"due\": 1}".into(),
            "1: the field due is there twice",
        ),
        (
            "{\"due\": 1800000000000}\n{\"due\": 18".into(),
            "2: the line is not a JSON object",
        ),
        (
            "{\"due\": 1800000000001, \"deadline\": 1800000000000}".into(),
            "the deadline is before",
        ),
        (
            long.into(),
            "1: the line has more than 24 MiB\n2: the timer has neither",
        ),
    ] {
        let why = read(file).unwrap_err();
        assert!(why.contains(expected), "{expected}: {why}");
    }
}

#[test]
fn a_time_that_could_mean_two_instants_is_refused() {
    let berlin = Zone::named("Europe/Berlin").ok();
    for (text, expected) in [
        ("05/01/2027 09:00", "the day or with the month"),
        ("5.1.27 9:00", "the day or with the month"),
        ("2027-01-15", "no time of day"),
        ("2027-03-28 02:30", "does not exist"),
        ("2027-10-31 02:30", "occurs twice"),
        ("1800000000", "append 000"),
        ("202701310900", "too few digits"),
        ("1800000000000000", "microseconds"),
        ("1.8E+12", "spreadsheet"),
        ("+1h", "counts from now"),
        ("2027-01-15 09:00 PM", "not a valid time"),
    ] {
        let why = times::parse(text, berlin.as_ref()).unwrap_err();
        assert!(why.contains(expected), "{text}: {why}");
    }
    let why = times::parse("2027-01-15 09:00", None).unwrap_err();
    assert!(why.contains("--zone"), "{why}");
    let rounded_up = times::parse("2027-01-15 09:00:00.000001", berlin.as_ref());
    assert_eq!(rounded_up, Ok(DUE + 1));
}

#[test]
fn a_json_value_keeps_its_digits_and_only_null_is_null() {
    let file = r#"{"due": 1800000000000, "value": {"id": 12345678901234567890123, "price": 1.10}}
{"due": 1800000000000, "value": null, "key": null, "schedule_key": "a"}
{"due": 1800000000000}"#;
    let timers = read(file).unwrap();
    let values: Vec<_> = timers.iter().map(|t| t.record.value.as_deref()).collect();
    let object = br#"{"id": 12345678901234567890123, "price": 1.10}"#;
    assert_eq!(values, [Some(&object[..]), None, Some(&[][..])]);
    assert_eq!(timers[1].record.key, None);
}

#[test]
fn only_cron_rules_get_the_zone_of_the_file() {
    let file = "schedule_key,repeat,zone\na,0 9 * * *,\nb,0 9 * * *,Asia/Tokyo\nc,@every 1h,\nd,CRON_TZ=UTC @daily,";
    let timers = read(file).unwrap();
    let zones: Vec<_> = timers
        .iter()
        .map(|t| t.header("chronos-repeat-zone"))
        .collect();
    let expected = [Some("Europe/Berlin"), Some("Asia/Tokyo"), None, None];
    assert_eq!(zones, expected.map(|zone| zone.map(str::as_bytes)));
}

#[test]
fn an_exported_record_is_read_as_it_was() {
    let header = |key: &str, value: Option<&[u8]>| pb::Header {
        key: key.to_owned(),
        value: value.map(|value| value.to_vec().into()),
    };
    let own = [header("tag", Some(b"\xff")), header("tag", None)];
    let one_time = [
        header("chronos-deliver-by", Some(&(DUE + 5).to_be_bytes())),
        header("chronos-schedule-key", Some(b"\x80")),
    ];
    let schedule = [
        header("chronos-repeat", Some(b"\"0 9 * * *\"")),
        header("chronos-repeat-state", Some(b"1800000000000,0,0,3,1")),
        header("chronos-schedule-key", Some(b" ann ")),
    ];
    for headers in [&one_time[..], &schedule] {
        let held = pb::ScheduledMessage {
            deliver_time: Some(timestamp(DUE)),
            create_time: Some(timestamp(-1)),
            value: Some(b"\0\xfe\n".to_vec().into()),
            headers: [headers, &own].concat(),
            ..Default::default()
        };
        let line = serde_json::to_vec(&TimerLine::new(&held, &pb::Topic::default())).unwrap();
        let record = read(line).unwrap().remove(0).record;
        let times = (record.deliver_time, record.create_time);
        assert_eq!(times, (held.deliver_time, held.create_time));
        let content = (record.key, record.value, record.headers);
        assert_eq!(content, (held.key, held.value, held.headers));
    }
}
