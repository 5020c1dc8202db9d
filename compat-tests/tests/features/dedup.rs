//! Checks that a message id is stored once: with batches that no client library would send, after restarts and crashes,
//! without the index, and in transactions. The tests send Produce v7 requests over a socket, and compare the responses
//! with the log.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test that cannot go on has failed"
)]

use std::time::Duration;

use compat_tests::{
    client,
    cluster::Broker,
    ctl, tool,
    wire::{Reaction, frame, produce_answer, produce_body, produce_error, send, send_within},
};
use kafka_compat::protocol::{
    indexmap::IndexMap,
    messages::ProduceResponse,
    protocol::{Decodable, StrBytes},
    records::{Compression, Record, RecordBatchEncoder, RecordEncodeOptions, TimestampType},
};
use rdkafka::{
    ClientConfig,
    message::{Header, OwnedHeaders},
    producer::{BaseProducer, BaseRecord, FutureRecord, Producer},
};

const TIMEOUT: Duration = Duration::from_secs(10);
const INVALID_RECORD: i16 = 87;
const REQUEST_TIMED_OUT: i16 = 7;
const NOT_ENOUGH_REPLICAS: i16 = 19;

/// The id, the epoch and the next sequence number of a producer.
type ProducerState = Option<(i64, i16, i32)>;
/// The value of a record, its message id, and the delay after which it is due.
type Sent<'a> = (&'a str, Option<&'a str>, Option<&'a str>);

fn batch(whose: ProducerState, records: &[Sent<'_>], compression: Compression) -> Vec<u8> {
    let (producer_id, producer_epoch, sequence) = whose.unwrap_or((-1, -1, -1));
    let records: Vec<Record> = (0i32..)
        .zip(records)
        .map(|(at, (value, id, after))| {
            let id = id.map(|id| ("chronos-message-id", id));
            let after = after.map(|after| ("chronos-deliver-after", after));
            let headers = id.into_iter().chain(after);
            let headers = headers.map(|(name, value)| {
                let value = bytes::Bytes::copy_from_slice(value.as_bytes());
                (StrBytes::from_static_str(name), Some(value))
            });
            Record {
                transactional: false,
                control: false,
                partition_leader_epoch: -1,
                producer_id,
                producer_epoch,
                timestamp_type: TimestampType::Creation,
                offset: i64::from(at),
                sequence: sequence + at,
                timestamp: tool::now_ms(),
                key: None,
                value: Some(bytes::Bytes::copy_from_slice(value.as_bytes())),
                headers: headers.collect::<IndexMap<_, _>>(),
                delete_horizon: false,
            }
        })
        .collect();
    let mut out = bytes::BytesMut::new();
    let options = RecordEncodeOptions {
        version: 2,
        compression,
    };
    RecordBatchEncoder::encode(&mut out, &records, &options).unwrap();
    out.to_vec()
}

/// Returns the error code and the base offset of the response.
fn produce_bytes(broker: &Broker, topic: &str, batch: &[u8]) -> (i16, i64) {
    let request = frame(0, 7, &produce_body(topic, batch));
    let Reaction::Answered(answer) = send(&broker.kafka, &request).unwrap() else {
        return (-1, -1);
    };
    let at = 4 + 4 + 2 + topic.len() + 4 + 4;
    let code = i16::from_be_bytes(answer[at..at + 2].try_into().unwrap());
    let base = i64::from_be_bytes(answer[at + 2..at + 10].try_into().unwrap());
    (code, base)
}

fn produce(broker: &Broker, topic: &str, whose: ProducerState, records: &[Sent<'_>]) -> (i16, i64) {
    produce_bytes(broker, topic, &batch(whose, records, Compression::None))
}

fn values(broker: &Broker, topic: &str) -> Vec<(i64, String)> {
    let found = client::read_all(&broker.kafka, topic, TIMEOUT).unwrap();
    found.into_iter().map(|f| (f.offset, f.value)).collect()
}

fn pairs(expected: &[(i64, &str)]) -> Vec<(i64, String)> {
    let expected = expected.iter();
    expected
        .map(|(at, value)| (*at, (*value).to_owned()))
        .collect()
}

fn state(broker: &Broker, topic: &str, id: &str) -> (String, Option<i64>) {
    let rows = ctl::rows(broker, &["dedup", "check", topic, id]).unwrap();
    let state = rows[0]["state"].as_str().unwrap().to_owned();
    (state, rows[0]["offset"].as_i64())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn duplicates_are_not_stored_and_get_the_offset_of_the_original() {
    let broker = Broker::start(&[]).unwrap();
    client::create_topic(&broker.kafka, "t", &[]).await.unwrap();
    let send = |whose, records: &[Sent<'_>]| produce(&broker, "t", whose, records);
    let id = |id: &'static str| Some(id);
    // Without a producer id, a batch of duplicates takes no offset.
    assert_eq!(
        send(None, &[("a", id("1"), None), ("b", id("2"), None)]),
        (0, 0)
    );
    assert_eq!(send(None, &[("a", id("1"), None)]), (0, 0));
    assert_eq!(send(None, &[("b", id("2"), None)]), (0, 1));
    // A batch keeps its offsets, with gaps in place of duplicates. If two of its records have the same id, the first
    // one is stored.
    let mixed = [
        ("x", None, None),
        ("a", id("1"), None),
        ("c", id("3"), None),
        ("c", id("3"), None),
    ];
    assert_eq!(send(None, &mixed), (0, 2));
    assert_eq!(send(None, &[("d", id("4"), None)]), (0, 6));
    // With a producer id, the sequence numbers continue after duplicates, and a retry gets the same response.
    let whose = |sequence| Some((77, 0, sequence));
    assert_eq!(
        send(whose(0), &[("a", id("1"), None), ("b", id("2"), None)]),
        (0, 0)
    );
    assert_eq!(
        send(whose(0), &[("a", id("1"), None), ("b", id("2"), None)]),
        (0, 0)
    );
    // These batches have taken offsets 7 and 8.
    let half = [("e", id("5"), None), ("a", id("1"), None)];
    assert_eq!(send(whose(2), &half), (0, 9));
    assert_eq!(send(whose(2), &half), (0, 9));
    // If the originals are not next to each other, the response has the base offset of the batch itself.
    assert_eq!(
        send(whose(4), &[("b", id("2"), None), ("a", id("1"), None)]),
        (0, 11)
    );
    assert_eq!(
        send(whose(9), &[("f", id("6"), None)]).0,
        45,
        "a sequence is missing"
    );
    assert_eq!(send(whose(6), &[("f", id("6"), None)]), (0, 13));
    let expected = [
        (0, "a"),
        (1, "b"),
        (2, "x"),
        (4, "c"),
        (6, "d"),
        (9, "e"),
        (13, "f"),
    ];
    assert_eq!(values(&broker, "t"), pairs(&expected));

    // Message ids are found with every codec. A null header is not a message id.
    for compression in [
        Compression::Gzip,
        Compression::Snappy,
        Compression::Lz4,
        Compression::Zstd,
    ] {
        let new = format!("{compression:?}");
        let records = [("a", Some("1"), None), ("new", Some(new.as_str()), None)];
        let (code, base) = produce_bytes(&broker, "t", &batch(None, &records, compression));
        assert_eq!(code, 0);
        assert_eq!(state(&broker, "t", &new), ("taken".into(), Some(base + 1)));
    }
    let long = "x".repeat(257);
    for wrong in ["", &long] {
        let refused = send(
            None,
            &[("good", Some("7"), None), ("bad", Some(wrong), None)],
        );
        assert_eq!(refused.0, INVALID_RECORD);
    }
    assert_eq!(state(&broker, "t", "7"), ("free".into(), None));
    let page = tool::http_get(&broker.http, "/metrics").unwrap().1;
    let hits = "chronos_dedup_checks_total{result=\"hit\",topic=\"t\"} 13";
    assert!(page.contains(hits), "{page}");
}

/// Responses from version 8 on name the wrong records (KIP-467), and clients show this error.
#[tokio::test]
async fn the_response_names_the_record_with_the_wrong_id() {
    let broker = Broker::start(&[]).unwrap();
    client::create_topic(&broker.kafka, "t", &[]).await.unwrap();
    let long = "x".repeat(257);
    for (wrong, why) in [("", "has 0 bytes"), (long.as_str(), "has 257 bytes")] {
        let records = [
            ("good", Some("7"), None),
            ("plain", None, None),
            ("bad", Some(wrong), None),
            ("good too", Some("8"), None),
        ];
        let body = produce_body("t", &batch(None, &records, Compression::None));
        let Reaction::Answered(answer) = send(&broker.kafka, &frame(0, 8, &body)).unwrap() else {
            unreachable!("an answer within a second");
        };
        // The correlation id comes first.
        let mut answer = bytes::Bytes::from(answer).slice(4..);
        let answer = ProduceResponse::decode(&mut answer, 8).unwrap();
        let refused = &answer.responses[0].partition_responses[0];
        assert_eq!(
            (refused.error_code, refused.base_offset),
            (INVALID_RECORD, -1)
        );
        let errors = refused.record_errors.iter();
        let places: Vec<i32> = errors.map(|error| error.batch_index).collect();
        assert_eq!(places, [2], "{refused:?}");
        let error_message = refused.record_errors[0].batch_index_error_message.as_ref();
        let error_message = error_message.unwrap().to_string();
        assert!(
            error_message.contains("chronos-message-id") && error_message.contains(why),
            "{error_message}"
        );
    }
    assert!(values(&broker, "t").is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn taken_ids_survive_kills_and_the_loss_of_the_index() {
    let mut broker = Broker::start(&[]).unwrap();
    client::create_topic(&broker.kafka, "t", &[]).await.unwrap();
    let id = |id: &'static str| Some(id);
    assert_eq!(produce(&broker, "t", None, &[("a", id("1"), None)]), (0, 0));
    let held = [("later", id("2"), Some("1h"))];
    assert_eq!(produce(&broker, "t", None, &held), (0, 1));
    assert_eq!(produce(&broker, "t", None, &[("b", id("3"), None)]), (0, 2));
    assert_eq!(
        ctl::rows(&broker, &["dedup", "forget", "t", "3"]).unwrap()[0]["state"],
        "forgotten"
    );
    let check = |broker: &Broker| {
        assert_eq!(produce(broker, "t", None, &[("a", id("1"), None)]), (0, 0));
        assert_eq!(
            produce(broker, "t", None, &held),
            (0, 1),
            "the reserved offset"
        );
        assert_eq!(
            produce(broker, "t", None, &[("later", id("2"), None)]),
            (0, 1)
        );
        assert_eq!(state(broker, "t", "3"), ("free".into(), None));
    };
    check(&broker);
    broker.kill().unwrap();
    broker.restart().unwrap();
    check(&broker);
    assert!(broker.stop().unwrap().success());
    let index = broker.data_dir().join("1/index/message-ids");
    assert!(index.join("CURRENT").exists(), "a clean end writes it");
    broker.restart().unwrap();
    check(&broker);
    // The index can be built again from the log.
    broker.kill().unwrap();
    std::fs::remove_dir_all(&index).unwrap();
    broker.restart().unwrap();
    check(&broker);
    // An unreadable index is built again, too.
    assert!(broker.stop().unwrap().success());
    std::fs::write(index.join("CURRENT"), b"nonsense").unwrap();
    broker.restart().unwrap();
    check(&broker);
    assert_eq!(values(&broker, "t").len(), 2);
    // A forgotten id can be used again. It is then taken, also after another kill.
    let (code, at) = produce(&broker, "t", None, &[("b2", id("3"), None)]);
    assert_eq!(code, 0);
    broker.kill().unwrap();
    broker.restart().unwrap();
    assert_eq!(
        produce(&broker, "t", None, &[("b3", id("3"), None)]),
        (0, at)
    );
}

/// A client that did not get the response repeats its request. In the meantime, another record has taken the id.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_request_after_a_kill_forgets_an_id_once() {
    // The long interval keeps the ids out of the index, so the restart reads them from the log.
    let mut broker = Broker::start(&["dedup.index.interval.ms=600000"]).unwrap();
    client::create_topic(&broker.kafka, "t", &[]).await.unwrap();
    // "MQ==" is "1" in Base64, the JSON form of bytes.
    let body = r#"{"topic": "t", "messageIds": ["MQ=="], "requestId": "r"}"#;
    let forget = ["-o", "json", "rpc", "DedupService/ForgetMessageIds", body];
    let record = [("a", Some("1"), None)];
    assert_eq!(produce(&broker, "t", None, &record), (0, 0));
    ctl::text(&broker, &forget).unwrap();
    // The record is behind the FORGET frame.
    let (code, again) = produce(&broker, "t", None, &record);
    assert!(code == 0 && again > 0, "{code} {again}");
    broker.kill().unwrap();
    broker.restart().unwrap();
    ctl::text(&broker, &forget).unwrap();
    assert_eq!(state(&broker, "t", "1"), ("taken".to_owned(), Some(again)));
}

/// If the index covers a whole log before its first checkpoint, the next checkpoint must still say that the log has
/// message ids.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_without_a_checkpoint_is_read_if_the_index_is_lost() {
    let mut broker = Broker::start(&["dedup.index.interval.ms=20"]).unwrap();
    client::create_topic(&broker.kafka, "t", &[]).await.unwrap();
    assert_eq!(
        produce(&broker, "t", None, &[("a", Some("1"), None)]),
        (0, 0)
    );
    tool::eventually(TIMEOUT, || {
        let (_, page) = tool::http_get(&broker.http, "/metrics")?;
        anyhow::ensure!(page.contains("chronos_dedup_ids_in_memory 0\n"), "{page}");
        Ok(())
    })
    .await
    .unwrap();
    broker.kill().unwrap();
    broker.restart().unwrap();
    assert!(broker.stop().unwrap().success());
    let index = broker.data_dir().join("1/index/message-ids");
    std::fs::remove_dir_all(&index).unwrap();
    broker.restart().unwrap();
    let copy = produce(&broker, "t", None, &[("a", Some("1"), None)]);
    assert_eq!(copy, (0, 0), "{}", broker.log());
    let log = broker.log();
    assert_eq!(values(&broker, "t"), pairs(&[(0, "a")]), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_topic_has_a_window_that_can_be_changed() {
    let mut broker = Broker::start(&[]).unwrap();
    let short = [("chronos.dedup.window.ms", "300")];
    client::create_topic(&broker.kafka, "short", &short)
        .await
        .unwrap();
    let off = [("chronos.dedup.window.ms", "0")];
    client::create_topic(&broker.kafka, "off", &off)
        .await
        .unwrap();
    let id = Some("1");
    assert_eq!(produce(&broker, "off", None, &[("a", id, None)]), (0, 0));
    assert_eq!(produce(&broker, "off", None, &[("a", id, None)]), (0, 1));
    assert_eq!(produce(&broker, "short", None, &[("a", id, None)]), (0, 0));
    tool::eventually(TIMEOUT, || {
        let (_, base) = produce(&broker, "short", None, &[("a", id, None)]);
        anyhow::ensure!(base == 1, "still taken by {base}");
        Ok(())
    })
    .await
    .unwrap();
    // A longer window applies at once to all ids in memory and in the index.
    let set = |topic: &str, window: &str| {
        let setting = format!("chronos.dedup.window.ms={window}");
        alter(&broker, topic, &setting);
    };
    set("short", "3600000");
    assert_eq!(produce(&broker, "short", None, &[("a", id, None)]), (0, 1));
    // After message ids are turned on for a topic, ids of its earlier records are found only after a restart.
    set("off", "3600000");
    assert_eq!(produce(&broker, "off", None, &[("a", id, None)]), (0, 2));
    assert_eq!(produce(&broker, "off", None, &[("a", id, None)]), (0, 2));
    // The index has only the ids since then, so the restart reads the earlier ones from the log.
    assert!(broker.stop().unwrap().success());
    broker.restart().unwrap();
    assert_eq!(produce(&broker, "off", None, &[("a", id, None)]), (0, 0));
    assert_eq!(produce(&broker, "short", None, &[("a", id, None)]), (0, 1));
    // A topic that is created again with the same name has no ids.
    client::delete_topic(&broker.kafka, "short").await.unwrap();
    client::create_topic(&broker.kafka, "short", &short)
        .await
        .unwrap();
    assert_eq!(state(&broker, "short", "1"), ("free".into(), None));
    assert_eq!(produce(&broker, "short", None, &[("a", id, None)]), (0, 0));
}

fn alter(broker: &Broker, topic: &str, setting: &str) {
    use rdkafka::admin::{AdminClient, AdminOptions, AlterConfig, ResourceSpecifier};
    let admin: AdminClient<_> = ClientConfig::new()
        .set("bootstrap.servers", &broker.kafka)
        .create()
        .unwrap();
    let (name, value) = setting.split_once('=').unwrap();
    let change = AlterConfig::new(ResourceSpecifier::Topic(topic)).set(name, value);
    let changed = admin.alter_configs([&change], &AdminOptions::new());
    let changed = futures::executor::block_on(changed).unwrap();
    for result in changed {
        result.unwrap();
    }
}

fn transactional(broker: &Broker, id: &str) -> BaseProducer {
    let producer: BaseProducer = ClientConfig::new()
        .set("bootstrap.servers", &broker.kafka)
        .set("transactional.id", id)
        .set("linger.ms", "0")
        .create()
        .unwrap();
    producer.init_transactions(TIMEOUT).unwrap();
    producer
}

fn send_in(producer: &BaseProducer, value: &str, id: &str) {
    let headers = OwnedHeaders::new().insert(Header {
        key: "chronos-message-id",
        value: Some(id),
    });
    let record = BaseRecord::<(), _>::to("t").payload(value).headers(headers);
    producer.send(record).map_err(|(error, _)| error).unwrap();
    producer.flush(TIMEOUT).unwrap();
}

/// If the second batch were appended, librdkafka would report the first one as delivered.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_first_batch_that_waits_in_vain_for_a_transaction_is_not_overtaken() {
    let broker = Broker::start(&[]).unwrap();
    client::create_topic(&broker.kafka, "t", &[]).await.unwrap();
    let producer = transactional(&broker, "tx");
    producer.begin_transaction().unwrap();
    send_in(&producer, "aborted", "x");
    let send = |sequence, record| {
        let batch = batch(Some((777, 0, sequence)), &[record], Compression::None);
        let request = frame(0, 7, &produce_body("t", &batch));
        match send_within(&broker.kafka, &request, 3 * TIMEOUT).unwrap() {
            Reaction::Answered(answer) => produce_error("t", &answer),
            _ => None,
        }
    };
    let (first, second) = (("first", Some("x"), None), ("second", None, None));
    assert_eq!(send(0, first), Some(REQUEST_TIMED_OUT));
    assert_eq!(send(1, second), Some(NOT_ENOUGH_REPLICAS));
    producer.abort_transaction(TIMEOUT).unwrap();
    assert_eq!([send(0, first), send(1, second)], [Some(0), Some(0)]);
    assert_eq!(values(&broker, "t"), pairs(&[(2, "first"), (3, "second")]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_that_waits_for_a_transaction_gets_the_time_of_its_append() {
    let broker = Broker::start(&[]).unwrap();
    let settings = [("message.timestamp.type", "LogAppendTime")];
    client::create_topic(&broker.kafka, "t", &settings)
        .await
        .unwrap();
    let producer = transactional(&broker, "tx");
    producer.begin_transaction().unwrap();
    send_in(&producer, "aborted", "x");
    let batch = batch(None, &[("waits", Some("x"), None)], Compression::None);
    let (address, request) = (
        broker.kafka.clone(),
        frame(0, 7, &produce_body("t", &batch)),
    );
    let waiting = tokio::task::spawn_blocking(move || send_within(&address, &request, 3 * TIMEOUT));
    // The time of the request and that of its append must differ.
    tokio::time::sleep(Duration::from_millis(300)).await;
    let aborted_at = tool::now_ms();
    producer.abort_transaction(TIMEOUT).unwrap();
    let Reaction::Answered(answer) = waiting.await.unwrap().unwrap() else {
        panic!("no response");
    };
    let mut answer = bytes::Bytes::from(answer).slice(4..);
    let response = ProduceResponse::decode(&mut answer, 7).unwrap();
    let partition = &response.responses[0].partition_responses[0];
    assert_eq!(partition.error_code, 0);
    assert!(partition.log_append_time_ms >= aborted_at, "{partition:?}");
}

/// While a transaction is open, a record of another producer with one of its message ids must wait. The end of the
/// transaction decides whether it is a duplicate.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transactions_ids_are_decided_by_its_end() {
    let mut broker = Broker::start(&[]).unwrap();
    client::create_topic(&broker.kafka, "t", &[]).await.unwrap();
    for (round, (commits, kills)) in [(true, false), (false, false), (true, true), (false, true)]
        .into_iter()
        .enumerate()
    {
        let id = format!("id-{round}");
        let producer = transactional(&broker, "tx");
        producer.begin_transaction().unwrap();
        send_in(&producer, "in", &id);
        // Records of the same producer are duplicates at once.
        send_in(&producer, "again", &id);
        assert_eq!(state(&broker, "t", &id).0, "in transaction");
        if kills {
            broker.kill().unwrap();
            broker.restart().unwrap();
            assert_eq!(state(&broker, "t", &id).0, "in transaction");
        }
        let (other, record) = (
            broker.kafka.clone(),
            batch(None, &[("out", Some(&id), None)], Compression::None),
        );
        let waits = tokio::task::spawn_blocking(move || {
            // The request has acks=all and a timeout of five seconds.
            let request = frame(0, 7, &produce_body("t", &record));
            match send_within(&other, &request, TIMEOUT).unwrap() {
                Reaction::Answered(answer) => produce_answer("t", &answer).unwrap(),
                other => panic!("{other:?}"),
            }
        });
        tokio::time::sleep(Duration::from_millis(100)).await;
        assert!(!waits.is_finished(), "it is not decided yet");
        let taken = state(&broker, "t", &id).1.unwrap();
        if commits {
            producer.commit_transaction(TIMEOUT).unwrap();
            assert_eq!(waits.await.unwrap(), (0, taken));
        } else {
            producer.abort_transaction(TIMEOUT).unwrap();
            let (code, base) = waits.await.unwrap();
            assert!(code == 0 && base > taken, "{base} beside {taken}");
            assert_eq!(state(&broker, "t", &id), ("taken".into(), Some(base)));
        }
    }
    // This transaction does not end in time. The record with the same id has no sequence, so its connection is closed.
    let producer = transactional(&broker, "tx");
    producer.begin_transaction().unwrap();
    send_in(&producer, "in", "open");
    let mut body = produce_body(
        "t",
        &batch(None, &[("out", Some("open"), None)], Compression::None),
    );
    // The timeout is behind the transactional id and the acks.
    body[4..8].copy_from_slice(&200i32.to_be_bytes());
    let reaction = send_within(&broker.kafka, &frame(0, 7, &body), TIMEOUT);
    assert!(matches!(reaction.unwrap(), Reaction::Closed));
    producer.abort_transaction(TIMEOUT).unwrap();
    assert_eq!(state(&broker, "t", "open"), ("free".into(), None));
}

/// A held record takes its message id when it is accepted, and keeps it after its delivery. A duplicate gets the
/// schedule id as its offset.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_held_record_takes_its_id_when_it_is_accepted() {
    let broker = Broker::start(&[]).unwrap();
    client::create_topic(&broker.kafka, "t", &[]).await.unwrap();
    let producer = client::producer(&broker.kafka, TIMEOUT).unwrap();
    let soon = |value: &'static str| {
        let headers = OwnedHeaders::new()
            .insert(Header {
                key: "chronos-deliver-after",
                value: Some("200ms"),
            })
            .insert(Header {
                key: "chronos-message-id",
                value: Some("one"),
            });
        let record = FutureRecord::<(), _>::to("t")
            .payload(value)
            .headers(headers);
        producer.send(record, TIMEOUT)
    };
    assert_eq!(soon("first").await.unwrap().offset, 0);
    assert_eq!(soon("second").await.unwrap().offset, 0);
    tool::eventually(TIMEOUT, || {
        let found = values(&broker, "t");
        anyhow::ensure!(found.len() == 1 && found[0].1 == "first", "{found:?}");
        Ok(())
    })
    .await
    .unwrap();
    assert_eq!(soon("third").await.unwrap().offset, 0);
    assert_eq!(state(&broker, "t", "one"), ("taken".into(), Some(0)));
    // A cancelled record keeps its message id until the id is forgotten.
    let (_, id) = produce(&broker, "t", None, &[("x", Some("two"), Some("1h"))]);
    ctl::rows(
        &broker,
        &["schedule", "cancel", "-t", "t", "-p", "0", &id.to_string()],
    )
    .unwrap();
    assert_eq!(
        produce(&broker, "t", None, &[("x", Some("two"), None)]),
        (0, id)
    );
    let rows = ctl::rows(&broker, &["dedup", "forget", "t", "two", "none"]).unwrap();
    let states: Vec<_> = rows.iter().map(|row| row["state"].clone()).collect();
    assert_eq!(states, ["forgotten", "was free"]);
    let (code, again) = produce(&broker, "t", None, &[("x", Some("two"), None)]);
    assert!(code == 0 && again > id);
    let found = ctl::rows(&broker, &["dedup", "lookup", "t", "two"]).unwrap();
    assert_eq!((found.len(), found[0]["offset"].as_i64()), (1, Some(again)));
    let stats = ctl::rows(&broker, &["dedup", "stats"]).unwrap();
    let topic = &stats[0];
    assert_eq!(
        (&topic["topic"], &topic["copies"], &topic["new"]),
        (&"t".into(), &3.into(), &3.into())
    );
}
