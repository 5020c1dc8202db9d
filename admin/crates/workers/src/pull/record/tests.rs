use super::*;

const APPENDED: i64 = 1_800_000_000_000;

/// Returns the key and the headers about times and etf1 of a converted record.
fn converted(options: &pb::PullOptions, headers: &[(&str, &str)]) -> (bool, Vec<String>) {
    let rules = Rules::new(
        (options, RecordDefaults::default()),
        &State::default(),
        vec!["alias".into()],
    );
    let headers = headers
        .iter()
        .map(|(name, value)| (name.as_bytes().into(), Some(value.as_bytes().into())));
    let record = Record {
        key: Some(b"k"),
        value: Some(b"v"),
        timestamp: APPENDED,
        headers: headers.collect(),
    };
    let origin = Origin {
        offset: 0,
        epoch: None,
        timestamp: APPENDED,
    };
    let record = rules.convert(record, (0, origin), true).unwrap().unwrap();
    let names = [
        DELIVER_AT,
        DELIVER_AFTER,
        DELIVER_SPREAD,
        SCHEDULER_KEY,
        SCHEDULER_TOPIC,
        SCHEDULER_TIMESTAMP,
    ];
    let values = names
        .iter()
        .filter_map(|name| Some(text(record.header(name)?)?.to_owned()));
    (record.key.is_some(), values.collect())
}

#[test]
fn times_count_from_the_append() {
    let at = |ms: i64| (APPENDED + ms).to_string();
    let after = (DELIVER_AFTER, "1s");
    let spread = (DELIVER_SPREAD, "5000");
    let soon = at(3_000);
    let early = at(999);
    for (headers, expected) in [
        (vec![after], vec![at(1_000)]),
        (vec![after, (REPEAT, "@every 1m")], vec![at(1_000)]),
        (vec![spread], vec![at(0), "5000".into()]),
        (
            vec![after, spread, (DELIVER_BY, &soon)],
            vec![at(1_000), "2000".into()],
        ),
        // The node drops this one, and counts it.
        (vec![after, (DELIVER_BY, &early)], vec!["1s".into()]),
        (vec![spread, ("alias", "60")], vec!["5000".into()]),
    ] {
        assert_eq!(
            converted(&pb::PullOptions::default(), &headers).1,
            expected,
            "{headers:?}"
        );
    }
}

#[test]
fn a_record_for_etf1_gets_its_headers_and_no_key_of_the_schedule() {
    let options = pb::PullOptions {
        inbox: "schedules".into(),
        back: true,
        key_is_schedule_key: true,
        scheduler_headers: true,
        ..Default::default()
    };
    let added = ["k", "schedules", "1800000000"].map(String::from).to_vec();
    assert_eq!(converted(&options, &[]), (false, added.clone()));
    assert_eq!(
        converted(&options, &[(SCHEDULER_TARGET_KEY, "video")]),
        (true, added)
    );
}

/// Returns the commands of a converted record, with its time relative to the append.
fn commands(rules: &Rules, value: Option<&[u8]>, headers: &[(&'static str, &str)]) -> String {
    let mut record = Record {
        key: Some(b"k"),
        value,
        timestamp: APPENDED,
        headers: Vec::new(),
    };
    for (name, value) in headers {
        record.set(name, value.as_bytes());
    }
    let origin = Origin {
        offset: 0,
        epoch: None,
        timestamp: APPENDED,
    };
    let record = rules.convert(record, (0, origin), true).unwrap().unwrap();
    let word = |name| Some(text(record.header(name)?)?.to_owned());
    let due = (record.header(DELIVER_AT).and_then(time_ms)).map(|at| format!("+{}", at - APPENDED));
    let words = [
        word(CANCEL).map(|_| "cancel".into()),
        word(SCHEDULE_KEY),
        due,
    ];
    words.into_iter().flatten().collect::<Vec<_>>().join(" ")
}

fn rules(after_ms: i64, key_is_schedule_key: bool, of_topic: RecordDefaults) -> Rules {
    let options = pb::PullOptions {
        after_ms,
        key_is_schedule_key,
        ..Default::default()
    };
    Rules::new(
        (&options, of_topic),
        &State::default(),
        vec!["alias".into()],
    )
}

#[test]
fn only_a_record_without_a_time_gets_the_delay_of_the_job() {
    let job = rules(600, true, RecordDefaults::default());
    let epoch = (APPENDED / 1_000 + 2).to_string();
    for (headers, expected) in [
        (vec![], "k +600"),
        (vec![(DELIVER_SPREAD, "1s")], "k +600"),
        (vec![(DELIVER_AFTER, "5")], "k +5"),
        (vec![(SCHEDULER_EPOCH, epoch.as_str())], "k +2000"),
        (vec![("alias", "60")], "k"),
        (vec![(REPEAT, "@daily")], "k"),
        (vec![(CANCEL, "key")], "cancel k"),
    ] {
        assert_eq!(
            commands(&job, Some(b"v"), &headers),
            expected,
            "{headers:?}"
        );
    }
    assert_eq!(commands(&job, None, &[]), "cancel k");

    let only_delays = rules(600, false, RecordDefaults::default());
    let applied = applied::entry(applied::KEY, b"old");
    let copied = [(SCHEDULE_KEY, "old"), (APPLIED, text(&applied).unwrap())];
    assert_eq!(commands(&only_delays, None, &copied), "+600");
}

#[test]
fn the_delay_of_the_topic_counts_from_the_append_too() {
    let of_topic = RecordDefaults {
        delay_ms: 900,
        key_is_schedule_key: true,
    };
    let (job, value) = (rules(0, false, of_topic), Some(&b"v"[..]));
    assert_eq!(commands(&job, value, &[]), "k +900");
    assert_eq!(commands(&job, value, &[(SCHEDULE_KEY, "own")]), "own +900");
    assert_eq!(commands(&job, None, &[]), "", "the node makes it a cancel");
    assert_eq!(commands(&rules(600, false, of_topic), value, &[]), "k +600");

    // A redrive must know the key by which a dead letter would replace a newer record.
    let long = Record {
        key: Some(&[b'x'; 300]),
        ..Record::default()
    };
    for job in [job, rules(0, true, RecordDefaults::default())] {
        assert!(job.schedule_key(&long).unwrap().starts_with(b"sha256:"));
    }
}

#[test]
fn a_stored_tombstone_replaces_its_key_without_a_delay() {
    let mut rules = rules(5_000, true, RecordDefaults::default());
    assert_eq!(commands(&rules, None, &[]), "cancel k");
    rules.stores_tombstones = true;
    assert_eq!(commands(&rules, None, &[]), "k");
    assert_eq!(commands(&rules, None, &[(SCHEDULER_EPOCH, "soon")]), "k");
}
