//! Sends batches again, as a whole or in parts, and checks the responses and the held records. The tests send Produce
//! v7 requests over a socket.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test that cannot go on has failed"
)]

use std::time::Duration;

use anyhow::ensure;
use compat_tests::{
    client,
    cluster::Broker,
    ctl, tool,
    wire::{Reaction, frame, produce_answer, produce_body, send_within},
};
use kafka_compat::protocol::{
    protocol::StrBytes,
    records::{Compression, Record, RecordBatchEncoder, RecordEncodeOptions, TimestampType},
};

const TIMEOUT: Duration = Duration::from_secs(30);
const POLICY_VIOLATION: i16 = 44;

/// The key, the value and the headers of a record.
type Sent<'a> = (&'a str, &'a str, &'a [(&'static str, &'a str)]);

/// Sends a batch without a producer id. Returns the error code and the base offset of the response.
fn produce(broker: &Broker, topic: &str, records: &[Sent<'_>]) -> (i16, i64) {
    let bytes = |text: &str| Some(bytes::Bytes::copy_from_slice(text.as_bytes()));
    let records = (0..).zip(records).map(|(offset, (key, value, headers))| {
        let headers = headers.iter();
        Record {
            transactional: false,
            control: false,
            partition_leader_epoch: -1,
            producer_id: -1,
            producer_epoch: -1,
            timestamp_type: TimestampType::Creation,
            offset,
            // The codec begins a new batch if the sequence numbers have a gap.
            sequence: i32::try_from(offset).unwrap() - 1,
            timestamp: tool::now_ms(),
            key: bytes(key),
            value: bytes(value),
            headers: headers
                .map(|(name, value)| (StrBytes::from_static_str(name), bytes(value)))
                .collect(),
            delete_horizon: false,
        }
    });
    let mut batch = bytes::BytesMut::new();
    let options = RecordEncodeOptions {
        version: 2,
        compression: Compression::None,
    };
    RecordBatchEncoder::encode(&mut batch, &records.collect::<Vec<_>>(), &options).unwrap();
    let request = frame(0, 7, &produce_body(topic, &batch));
    match send_within(&broker.kafka, &request, TIMEOUT).unwrap() {
        Reaction::Answered(answer) => produce_answer(topic, &answer).unwrap(),
        other => panic!("{other:?}"),
    }
}

/// Returns the values of the held records in the order of their due times.
fn held(broker: &Broker, topic: &str) -> Vec<String> {
    let rows = ctl::rows(broker, &["schedule", "list", "-t", topic]).unwrap();
    let value = |row: &serde_json::Value| row["value"].as_str().unwrap().to_owned();
    rows.iter().map(value).collect()
}

/// A response has only one offset, from which clients count on for the other records of the batch. librdkafka and
/// franz-go do this even from -1.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_response_to_a_duplicate_never_names_another_record() {
    let broker = Broker::start(&[]).unwrap();
    for (topic, after) in [("held", "1h"), ("plain", "0")] {
        client::create_topic(&broker.kafka, topic, &[])
            .await
            .unwrap();
        let send = |ids: &[&str]| {
            let headers = ids.iter().map(|id| {
                [
                    ("chronos-message-id", *id),
                    ("chronos-deliver-after", after),
                ]
            });
            let headers: Vec<_> = headers.collect();
            let records = ids.iter().zip(&headers);
            let records: Vec<Sent<'_>> = records
                .map(|(id, headers)| ("k", *id, &headers[..]))
                .collect();
            produce(&broker, topic, &records)
        };
        assert_eq!(send(&["0", "1", "2", "3"]), (0, 0));
        // The duplicates are next to each other in the log, so each gets the offset of its original.
        assert_eq!(send(&["2", "3"]), (0, 2));
        assert_eq!(send(&["1"]), (0, 1));
        // Other duplicates get new offsets, which cancel their originals.
        for (ids, left) in [
            (["0", "2"], &["1", "3"][..]),
            (["1", "1"], &["3"]),
            (["3", "1"], &[]),
        ] {
            let (code, base) = send(&ids);
            assert!(code == 0 && base > 3, "{ids:?}: {code} {base}");
            for offset in base..base + 2 {
                let offset = offset.to_string();
                let cancel = ("k", "", &[("chronos-cancel", offset.as_str())][..]);
                assert_eq!(produce(&broker, topic, &[cancel]).0, 0);
            }
            if topic == "held" {
                assert_eq!(held(&broker, topic), left);
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_older_record_of_a_schedule_key_stays_replaced_after_a_kill() {
    // The kill loses the message ids that are only in memory.
    let mut broker = Broker::start(&["dedup.index.interval.ms=600000"]).unwrap();
    let hour = ("chronos-deliver-after", "1h");
    let key = ("chronos-schedule-key", "user-7");
    let old = [hour, key, ("chronos-message-id", "m1")];
    let new = [hour, key, ("chronos-message-id", "m2")];
    let at_once = [key, ("chronos-message-id", "m2")];
    for (topic, second, expected) in [
        ("later", &new[..], &["new"][..]),
        ("at-once", &at_once, &[]),
    ] {
        client::create_topic(&broker.kafka, topic, &[])
            .await
            .unwrap();
        let batch = [("k", "old", &old[..]), ("k", "new", second)];
        assert_eq!(produce(&broker, topic, &batch).0, 0);
        assert_eq!(held(&broker, topic), expected);
        broker.kill().unwrap();
        broker.restart().unwrap();
        assert_eq!(produce(&broker, topic, &batch).0, 0);
        assert_eq!(held(&broker, topic), expected);
        // After a restart, a program may send the records one by one.
        assert_eq!(produce(&broker, topic, &batch[..1]), (0, 0));
        assert_eq!(held(&broker, topic), expected);
    }
}

/// A limit applies only to records that a batch adds to the held ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn duplicates_and_replacements_are_accepted_at_the_limit() {
    let broker = Broker::start(&[]).unwrap();
    let limit = [("chronos.schedule.max.pending.records", "1")];
    client::create_topic(&broker.kafka, "t", &limit)
        .await
        .unwrap();
    let hour = ("chronos-deliver-after", "1h");
    let first = [
        hour,
        ("chronos-message-id", "m1"),
        ("chronos-schedule-key", "a"),
    ];
    assert_eq!(produce(&broker, "t", &[("k", "first", &first)]), (0, 0));
    assert_eq!(produce(&broker, "t", &[("k", "first", &first)]), (0, 0));
    let newer = [hour, ("chronos-schedule-key", "a")];
    let (code, id) = produce(&broker, "t", &[("k", "newer", &newer)]);
    assert_eq!((code, held(&broker, "t")), (0, vec!["newer".to_owned()]));
    let id = id.to_string();
    let cancel = [("chronos-cancel", id.as_str())];
    let instead = [("k", "", &cancel[..]), ("k", "instead", &[hour][..])];
    assert_eq!(produce(&broker, "t", &instead).0, 0);
    assert_eq!(held(&broker, "t"), ["instead"]);
    let more = produce(&broker, "t", &[("k", "more", &[hour])]);
    assert_eq!(more.0, POLICY_VIOLATION);
}

/// Before compaction or retention removes records, their message ids must be written to the index.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_id_survives_its_record_and_a_kill() {
    let settings = [
        "dedup.index.interval.ms=600000",
        "log.cleaner.backoff.ms=100",
        "log.cleaner.min.cleanable.ratio=0.01",
        "log.retention.check.interval.ms=100",
    ];
    let mut broker = Broker::start(&settings).unwrap();
    let compacted = [("cleanup.policy", "compact"), ("segment.ms", "100")];
    let short = [("retention.ms", "100"), ("segment.ms", "100")];
    for (topic, rules) in [("compacted", compacted), ("short", short)] {
        client::create_topic(&broker.kafka, topic, &rules)
            .await
            .unwrap();
        let record = [("k", "first", &[("chronos-message-id", "m1")][..])];
        assert_eq!(produce(&broker, topic, &record), (0, 0));
        assert_eq!(produce(&broker, topic, &[("k", "second", &[])]).0, 0);
        tool::eventually(TIMEOUT, || {
            // A segment is closed when the next record comes.
            produce(&broker, topic, &[("other", "other", &[])]);
            let found = client::read_all(&broker.kafka, topic, TIMEOUT)?;
            ensure!(found.iter().all(|f| f.offset > 0), "{found:?}");
            Ok(())
        })
        .await
        .unwrap();
        broker.kill().unwrap();
        broker.restart().unwrap();
        assert_eq!(produce(&broker, topic, &record), (0, 0), "{topic}");
    }
}
