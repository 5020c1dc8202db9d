//! Checks from outside that compacted topics keep the last record of each key, even if the node is killed during a
//! compaction.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::{collections::BTreeMap, fs, time::Duration};

use compat_tests::{client, cluster::Broker, tool};
use rdkafka::{
    Message, Offset,
    consumer::Consumer,
    error::KafkaError,
    producer::{FutureProducer, FutureRecord},
};

const TIMEOUT: Duration = Duration::from_secs(20);
const SETTINGS: [&str; 1] = ["log.cleaner.backoff.ms=100"];

async fn send(producer: &FutureProducer, topic: &str, key: &str, value: &str) {
    let record = FutureRecord::to(topic).key(key).payload(value);
    producer.send(record, TIMEOUT).await.unwrap();
}

/// Sends 100 keys in each round, with values of a kilobyte. All records of a round are sent at the same time.
async fn fill(producer: &FutureProducer, topic: &str, rounds: std::ops::Range<usize>) {
    let filler = "x".repeat(1_000);
    for round in rounds {
        let sends = (0..100).map(|key| {
            let (key, value) = (format!("k{key}"), format!("{round} {filler}"));
            let (producer, topic) = (producer.clone(), topic.to_owned());
            async move { send(&producer, &topic, &key, &value).await }
        });
        futures::future::join_all(sends).await;
    }
}

/// Returns the number of records, and the last offset and value of each key.
fn read(brokers: &str, topic: &str) -> (usize, BTreeMap<String, (i64, String)>) {
    let consumer = client::consumer(brokers, topic, Offset::Beginning).unwrap();
    let (_, end) = consumer.fetch_watermarks(topic, 0, TIMEOUT).unwrap();
    let (mut count, mut last) = (0, BTreeMap::new());
    let mut before = -1;
    loop {
        let message = match consumer.poll(TIMEOUT) {
            Some(Err(KafkaError::PartitionEOF(_))) | None => return (count, last),
            Some(message) => message.unwrap(),
        };
        assert!(message.offset() > before);
        before = message.offset();
        count += 1;
        let text =
            |bytes: Option<&[u8]>| String::from_utf8(bytes.unwrap_or_default().to_vec()).unwrap();
        last.insert(text(message.key()), (before, text(message.payload())));
        if before + 1 == end {
            return (count, last);
        }
    }
}

fn segment_bytes(broker: &Broker, topic: &str) -> u64 {
    let folder = broker
        .data_dir()
        .join(format!("1/partitions/{topic}-0/segments"));
    let files = fs::read_dir(folder).unwrap();
    files
        .filter_map(|file| file.ok()?.metadata().ok())
        .map(|m| m.len())
        .sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_record_of_each_key_survives_compaction_and_kills() {
    let mut broker = Broker::start(&SETTINGS).unwrap();
    let settings = [
        ("cleanup.policy", "compact"),
        ("segment.bytes", "1048576"),
        ("min.cleanable.dirty.ratio", "0.1"),
        ("file.delete.delay.ms", "0"),
    ];
    client::create_topic(&broker.kafka, "compacted", &settings)
        .await
        .unwrap();
    let producer = client::producer(&broker.kafka, TIMEOUT).unwrap();
    for round in 0..4 {
        fill(&producer, "compacted", round * 20..round * 20 + 20).await;
        // Most likely, this interrupts a compaction.
        broker.kill().unwrap();
        broker.restart().unwrap();
        let (_, last) = read(&broker.kafka, "compacted");
        assert_eq!(last.len(), 100);
        let expected = format!("{} ", round * 20 + 19);
        assert!(
            last.values().all(|(_, value)| value.starts_with(&expected)),
            "round {round}"
        );
    }
    let (_, before) = read(&broker.kafka, "compacted");
    // Eight megabytes were written. Only the last records of a hundred keys and the active segment may be left.
    tool::eventually(TIMEOUT, || {
        let left = segment_bytes(&broker, "compacted");
        anyhow::ensure!(left < 3 << 20, "{left} bytes are left");
        Ok(())
    })
    .await
    .unwrap();
    let (count, after) = read(&broker.kafka, "compacted");
    assert_eq!(after, before);
    assert!(count < 3_000, "{count}");
    let (_, page) = tool::http_get(&broker.http, "/metrics").unwrap();
    assert!(page.contains("chronos_log_compactions_total"), "{page}");
    // Compaction would never remove a record without a key.
    let record = FutureRecord::<(), _>::to("compacted").payload("x");
    let (error, _) = producer.send(record, TIMEOUT).await.unwrap_err();
    assert!(
        matches!(
            error,
            KafkaError::MessageProduction(rdkafka::types::RDKafkaErrorCode::InvalidRecord)
        ),
        "{error}"
    );
}

/// Compaction must keep held records, and the frames that say whether they were delivered.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn held_records_of_a_compacted_topic_fire_after_compactions() {
    let mut broker = Broker::start(&SETTINGS).unwrap();
    let settings = [
        ("cleanup.policy", "compact"),
        ("segment.bytes", "1048576"),
        ("min.cleanable.dirty.ratio", "0.01"),
        ("file.delete.delay.ms", "0"),
    ];
    client::create_topic(&broker.kafka, "held", &settings)
        .await
        .unwrap();
    let producer = client::producer(&broker.kafka, TIMEOUT).unwrap();
    let due = (tool::now_ms() + 6_000).to_string();
    let headers = rdkafka::message::OwnedHeaders::new().insert(rdkafka::message::Header {
        key: "chronos-deliver-at",
        value: Some(due.as_str()),
    });
    let record = FutureRecord::to("held")
        .key("later")
        .payload("waited")
        .headers(headers);
    producer.send(record, TIMEOUT).await.unwrap();
    fill(&producer, "held", 0..40).await;
    tool::eventually(TIMEOUT, || {
        let left = segment_bytes(&broker, "held");
        anyhow::ensure!(left < 3 << 20, "{left} bytes are left");
        Ok(())
    })
    .await
    .unwrap();
    broker.kill().unwrap();
    broker.restart().unwrap();
    tool::eventually(TIMEOUT, || {
        let (_, last) = read(&broker.kafka, "held");
        anyhow::ensure!(
            last.get("later")
                .is_some_and(|(_, value)| value == "waited")
        );
        Ok(())
    })
    .await
    .unwrap();
}

/// A lookup by time must find the first remaining record with that time or a later one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsets_are_found_by_time_after_compaction() {
    let broker = Broker::start(&SETTINGS).unwrap();
    let settings = [
        ("cleanup.policy", "compact"),
        ("segment.bytes", "1048576"),
        ("min.cleanable.dirty.ratio", "0.01"),
    ];
    client::create_topic(&broker.kafka, "timed", &settings)
        .await
        .unwrap();
    let producer = client::producer(&broker.kafka, TIMEOUT).unwrap();
    let begin = tool::now_ms();
    fill(&producer, "timed", 0..40).await;
    let took = tool::now_ms() - begin;
    let consumer = client::consumer(&broker.kafka, "timed", Offset::Beginning).unwrap();
    // The last compaction may still be running.
    tool::eventually(TIMEOUT, || {
        let left = client::read_all(&broker.kafka, "timed", TIMEOUT)?;
        anyhow::ensure!(left.len() < 3_000, "{} records are left", left.len());
        for time in (0..=51).map(|part| begin + took * part / 50) {
            let first = left.iter().find(|found| found.timestamp >= Some(time));
            let expected = first.map_or(Offset::End, |found| Offset::Offset(found.offset));
            let answer = consumer.offsets_for_timestamp(time, TIMEOUT)?;
            let offset = answer.elements_for_topic("timed")[0].offset();
            anyhow::ensure!(offset == expected, "{time}: {offset:?}, not {expected:?}");
        }
        Ok(())
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compaction_keeps_an_ended_schedule() {
    let broker = Broker::start(&SETTINGS).unwrap();
    let settings = [
        ("cleanup.policy", "compact"),
        ("segment.bytes", "1048576"),
        ("min.cleanable.dirty.ratio", "0.01"),
        ("file.delete.delay.ms", "0"),
    ];
    client::create_topic(&broker.kafka, "t", &settings)
        .await
        .unwrap();
    let run =
        |command: &str| compat_tests::ctl::rows(&broker, &command.split(',').collect::<Vec<_>>());
    run("schedule,upsert,-t,t,-s,once,--repeat,@every 1s,--count,1,--value,v").unwrap();
    let has_ended = || {
        let found = run("schedule,get,-t,t,-s,once")?;
        anyhow::ensure!(found.iter().any(|row| row["state"] == "ended"), "{found:?}");
        Ok(())
    };
    tool::eventually(TIMEOUT, has_ended).await.unwrap();
    fill(
        &client::producer(&broker.kafka, TIMEOUT).unwrap(),
        "t",
        0..40,
    )
    .await;
    tool::eventually(TIMEOUT, || {
        let left = segment_bytes(&broker, "t");
        anyhow::ensure!(left < 3 << 20, "{left} bytes are left");
        Ok(())
    })
    .await
    .unwrap();
    has_ended().unwrap();
}
