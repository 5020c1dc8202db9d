//! Changes topics and processes with held records: limits, more partitions, deletion, and a process that is suspended.

use std::{collections::BTreeSet, process::Command, time::Duration};

use anyhow::ensure;
use compat_tests::{client, cluster::Broker, ctl, ledger, tool};
use rdkafka::{
    ClientConfig,
    admin::{AdminClient, AdminOptions, NewPartitions},
    consumer::{BaseConsumer, Consumer},
    error::{KafkaError, RDKafkaErrorCode},
    message::{Header, Headers, Message, OwnedHeaders},
    producer::FutureRecord,
    topic_partition_list::{Offset, TopicPartitionList},
};

/// How long a client retries.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A topic that holds three records or two kilobytes must refuse the next held record with a reason, and accept it
/// after another one was delivered.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_refuses_held_records_over_its_limit() {
    let broker = Broker::start(&[]).unwrap();
    let producer = client::producer(&broker.kafka, TIMEOUT).unwrap();
    let limits = [
        ("few", "chronos.schedule.max.pending.records", "3"),
        ("small", "chronos.schedule.max.pending.bytes", "2000"),
    ];
    for (topic, limit, most) in limits {
        client::create_topic(&broker.kafka, topic, &[(limit, most)])
            .await
            .unwrap();
        let value = "x".repeat(600);
        let soon = tool::now_ms() + 4_000;
        client::send_held(&producer, topic, &value, soon)
            .await
            .unwrap();
        for _ in 0..2 {
            client::send_held(&producer, topic, &value, soon + 3_600_000)
                .await
                .unwrap();
        }
        let refused = client::send_held(&producer, topic, &value, soon).await;
        let refused = refused.unwrap_err();
        assert!(
            matches!(
                refused.downcast_ref(),
                Some(KafkaError::MessageProduction(
                    RDKafkaErrorCode::PolicyViolation
                ))
            ),
            "{refused}"
        );
        // The limit must not apply to records that are not held.
        let plain = FutureRecord::<(), _>::to(topic).payload("plain");
        producer.send(plain, TIMEOUT).await.unwrap();
        tool::eventually(TIMEOUT, || {
            let (_, page) = tool::http_get(&broker.http, "/metrics")?;
            let fired = format!("chronos_schedule_delivered_total{{topic=\"{topic}\"}} 1");
            ensure!(page.contains(&fired), "{page}");
            Ok(())
        })
        .await
        .unwrap();
        client::send_held(&producer, topic, &value, soon + 3_600_000)
            .await
            .unwrap();
    }
    tool::eventually(TIMEOUT, || {
        let (_, page) = tool::http_get(&broker.http, "/metrics")?;
        let lines = page.lines();
        let found: Vec<_> = lines
            .filter(|l| l.starts_with("chronos_schedule_"))
            .collect();
        for line in [
            "chronos_schedule_pending_messages{topic=\"few\"} 3",
            "chronos_schedule_pending_bytes{topic=\"small\"} 1",
            "chronos_schedule_overdue_messages 0",
            "chronos_schedule_oldest_overdue_seconds 0",
            "chronos_schedule_timers_in_memory 6",
        ] {
            ensure!(page.contains(line), "{line}: {found:#?}");
        }
        Ok(())
    })
    .await
    .unwrap();
}

/// A held record must be delivered unchanged even if the topic does not accept such large records any more, also after
/// a kill.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_smaller_max_message_bytes_does_not_affect_held_records() {
    let mut broker = Broker::start(&[]).unwrap();
    let producer = client::producer(&broker.kafka, TIMEOUT).unwrap();
    client::create_topic(&broker.kafka, "shrinks", &[])
        .await
        .unwrap();
    let value = "x".repeat(50_000);
    let due = tool::now_ms() + 3_000;
    for _ in 0..3 {
        client::send_held(&producer, "shrinks", &value, due)
            .await
            .unwrap();
    }
    let smaller = ["topic", "alter", "shrinks", "-c", "max.message.bytes=1000"];
    ctl::text(&broker, &smaller).unwrap();
    assert!(
        client::send_held(&producer, "shrinks", &value, due)
            .await
            .is_err()
    );
    broker.kill().unwrap();
    broker.restart().unwrap();
    let kafka = broker.kafka.clone();
    let found = tokio::task::spawn_blocking(move || read_partitions(&kafka, "shrinks", 1, 3))
        .await
        .unwrap()
        .unwrap();
    assert!(found.iter().all(|(_, found)| *found == value));
    assert_eq!(found.len(), 3);
}

/// Held records must be delivered in their old partitions, and new records can also be held in the new partitions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_partitions_do_not_affect_held_records() {
    let broker = Broker::start(&[]).unwrap();
    let producer = client::producer(&broker.kafka, TIMEOUT).unwrap();
    client::create_topic(&broker.kafka, "grows", &[])
        .await
        .unwrap();
    let due = tool::now_ms() + 3_000;
    for i in 0..20 {
        client::send_held(&producer, "grows", &format!("before {i}"), due)
            .await
            .unwrap();
    }
    let admin: AdminClient<_> = ClientConfig::new()
        .set("bootstrap.servers", &broker.kafka)
        .create()
        .unwrap();
    let raised = admin
        .create_partitions(&[NewPartitions::new("grows", 3)], &AdminOptions::new())
        .await
        .unwrap();
    assert_eq!(raised, [Ok("grows".to_owned())]);
    // This producer knows about the three partitions.
    let producer = client::producer(&broker.kafka, TIMEOUT).unwrap();
    for partition in 0..3 {
        let headers = OwnedHeaders::new().insert(Header {
            key: "chronos-deliver-at",
            value: Some(&due.to_string()),
        });
        let payload = format!("after {partition}");
        let record = FutureRecord::<(), _>::to("grows")
            .partition(partition)
            .payload(&payload)
            .headers(headers);
        producer.send(record, TIMEOUT).await.unwrap();
    }
    let kafka = broker.kafka.clone();
    let found = tokio::task::spawn_blocking(move || read_partitions(&kafka, "grows", 3, 23))
        .await
        .unwrap()
        .unwrap();
    let expected: BTreeSet<(i32, String)> = (0..20)
        .map(|i| (0, format!("before {i}")))
        .chain((0..3).map(|p| (p, format!("after {p}"))))
        .collect();
    assert_eq!(found.len(), 23);
    assert_eq!(found.into_iter().collect::<BTreeSet<_>>(), expected);
}

/// If a topic is deleted and created again, its old held records must not be delivered, and its files must be deleted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recreated_topic_gets_no_old_held_records() {
    let mut broker = Broker::start(&[]).unwrap();
    let producer = client::producer(&broker.kafka, TIMEOUT).unwrap();
    client::create_topic(&broker.kafka, "again", &[])
        .await
        .unwrap();
    let due = tool::now_ms() + 2_500;
    for i in 0..20 {
        // Half of the records are due long after the test.
        let due = due + i % 2 * 3_600_000;
        client::send_held(&producer, "again", &format!("old {i}"), due)
            .await
            .unwrap();
    }
    ctl::text(&broker, &["topic", "delete", "again", "--with-held"]).unwrap();
    let partitions = broker.data_dir().join("1/partitions");
    tool::eventually(TIMEOUT, || {
        // The folder is moved here before it is deleted.
        let leaving = std::fs::read_dir(partitions.join(".deleted"))?.count();
        let is_there = partitions.join("again-0").exists();
        ensure!(leaving == 0 && !is_there, "{leaving} {is_there}");
        Ok(())
    })
    .await
    .unwrap();
    client::create_topic(&broker.kafka, "again", &[])
        .await
        .unwrap();
    // This producer knows only the new topic. Its record is due after the old ones.
    let producer = client::producer(&broker.kafka, TIMEOUT).unwrap();
    client::send_held(&producer, "again", "new", due + 500)
        .await
        .unwrap();
    broker.kill().unwrap();
    broker.restart().unwrap();
    let waiting = ctl::rows(&broker, &["schedule", "list", "-t", "again"]).unwrap();
    let waiting: Vec<_> = waiting.iter().map(|row| row["value"].as_str()).collect();
    let kafka = broker.kafka.clone();
    let found = tool::eventually(TIMEOUT, || {
        let found = client::read_all(&kafka, "again", TIMEOUT)?;
        ensure!(!found.is_empty(), "nothing fired");
        Ok(found)
    })
    .await
    .unwrap();
    let found: Vec<_> = found.iter().map(|f| f.value.as_str()).collect();
    assert_eq!(found, ["new"]);
    // On a slow machine, the record may be delivered before it is listed.
    assert!(
        waiting.iter().all(|value| *value == Some("new")),
        "{waiting:?}"
    );
}

/// If a topic has `chronos.schedule.enable=false`, its headers belong to the application. Records with any value in a
/// ChronosDB header must be readable at once, unchanged, and at the offset in the Produce response.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_without_scheduling_ignores_the_headers() {
    let broker = Broker::start(&[]).unwrap();
    let producer = client::producer(&broker.kafka, TIMEOUT).unwrap();
    client::create_topic(
        &broker.kafka,
        "plain",
        &[("chronos.schedule.enable", "false")],
    )
    .await
    .unwrap();
    let asked = [
        ("chronos-deliver-after", "1h"),
        ("chronos-deliver-at", "tomorrow"),
        ("chronos-cancel", "0"),
        ("chronos-schedule-key", "k"),
        ("chronos-message-id", "one"),
        ("chronos-message-id", "one"),
        ("chronos-schedule-id", "0"),
    ];
    for (offset, (key, value)) in (0..).zip(asked) {
        let headers = OwnedHeaders::new().insert(Header {
            key,
            value: Some(value),
        });
        let record = FutureRecord::<(), _>::to("plain")
            .payload(key)
            .headers(headers);
        let sent = producer.send(record, TIMEOUT).await.unwrap();
        assert_eq!(sent.offset, offset, "{key}");
    }
    let consumer = client::consumer(&broker.kafka, "plain", Offset::Beginning).unwrap();
    for (offset, (key, value)) in (0..).zip(asked) {
        let found = consumer.poll(TIMEOUT).unwrap().unwrap();
        assert_eq!(
            (found.offset(), found.payload()),
            (offset, Some(key.as_bytes()))
        );
        let headers = found.headers().unwrap();
        let header = headers.get(0);
        assert_eq!((headers.count(), header.key), (1, key));
        assert_eq!(header.value, Some(value.as_bytes()), "{key}");
    }
    let waiting = ctl::rows(&broker, &["schedule", "list", "-t", "plain"]).unwrap();
    assert!(waiting.is_empty(), "{waiting:?}");
}

fn read_partitions(
    kafka: &str,
    topic: &str,
    partitions: i32,
    records: usize,
) -> anyhow::Result<Vec<(i32, String)>> {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", kafka)
        .set("group.id", "none")
        .set("enable.auto.commit", "false")
        .create()?;
    let mut all = TopicPartitionList::new();
    for partition in 0..partitions {
        all.add_partition_offset(topic, partition, Offset::Beginning)?;
    }
    consumer.assign(&all)?;
    let mut found = Vec::new();
    while found.len() < records {
        let message = consumer.poll(TIMEOUT);
        let message = message.ok_or_else(|| anyhow::anyhow!("{} records", found.len()))??;
        let value = String::from_utf8_lossy(message.payload().unwrap_or_default());
        found.push((message.partition(), value.into_owned()));
    }
    Ok(found)
}

/// A process can be suspended with its machine or by a debugger. When it continues, it must deliver the records that
/// became due in order and once. `CHRONOS_STOPPED_SECONDS` sets the length of the pause.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_suspended_process_delivers_each_record_once_and_none_early() {
    const RECORDS: i64 = 2_000;
    let broker = Broker::start(&[]).unwrap();
    let producer = client::producer(&broker.kafka, Duration::from_mins(10)).unwrap();
    client::create_topic(&broker.kafka, "still", &[])
        .await
        .unwrap();
    let stopped_for = i64::try_from(tool::setting("CHRONOS_STOPPED_SECONDS", 3)).unwrap() * 1_000;
    let start = tool::now_ms() + 2_000;
    let span = stopped_for + 2_000;
    let sent = (0..RECORDS).map(|i| {
        let (producer, due) = (producer.clone(), start + i * span / RECORDS);
        async move { client::send_held(&producer, "still", &format!("{i}"), due).await }
    });
    for sent in futures::future::join_all(sent).await {
        sent.unwrap();
    }
    let signal = |name: &str| {
        let pid = broker.pid().to_string();
        tool::run(Command::new("kill").args([name, &pid])).unwrap();
    };
    // The process is suspended while it delivers records.
    tool::eventually(TIMEOUT, || {
        let (_, page) = tool::http_get(&broker.http, "/metrics")?;
        let fired = "chronos_schedule_delivered_total{topic=\"still\"} ";
        let count = page.lines().find_map(|line| line.strip_prefix(fired));
        ensure!(count.is_some_and(|count| count != "0"), "nothing fired");
        Ok(())
    })
    .await
    .unwrap();
    signal("-STOP");
    tokio::time::sleep(Duration::from_millis(stopped_for.unsigned_abs())).await;
    signal("-CONT");
    let kafka = broker.kafka.clone();
    let found = tool::eventually(Duration::from_secs(20), || {
        let found = client::read_all(&kafka, "still", TIMEOUT)?;
        ensure!(found.len() >= usize::try_from(RECORDS)?, "{}", found.len());
        Ok(found)
    })
    .await
    .unwrap();
    let values: Vec<String> = (0..RECORDS).map(|i| i.to_string()).collect();
    let balance = ledger::balance(
        values.iter().map(String::as_str),
        found.iter().map(|f| f.value.as_str()),
    );
    assert_eq!((balance.lost, balance.doubled), (0, 0));
    assert!(found.iter().all(|f| f.timestamp >= f.due_at));
    let in_order = found
        .iter()
        .zip(&values)
        .all(|(f, value)| f.value == *value);
    assert!(in_order, "due times are in order, and so is what was fired");
}

/// A group has read everything and is away while old records are deleted and the next one is delivered. It must get
/// that record when it returns.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_gets_records_that_are_delivered_after_a_deletion() {
    const TOPIC: &str = "reminders";
    let mut broker = Broker::start(&[]).unwrap();
    let producer = client::producer(&broker.kafka, TIMEOUT).unwrap();
    client::create_topic(&broker.kafka, TOPIC, &[])
        .await
        .unwrap();
    let first = FutureRecord::<(), _>::to(TOPIC).payload("first");
    producer.send(first, TIMEOUT).await.unwrap();
    // A consumer commits the offset behind the last record that it has read.
    let stands_at = Offset::Offset(1);
    let due = tool::now_ms() + 86_400_000;
    let id = client::send_held(&producer, TOPIC, "reminder", due)
        .await
        .unwrap();
    let admin: AdminClient<_> = ClientConfig::new()
        .set("bootstrap.servers", &broker.kafka)
        .create()
        .unwrap();
    let mut all = TopicPartitionList::new();
    all.add_partition_offset(TOPIC, 0, Offset::End).unwrap();
    let options = AdminOptions::new();
    let deleted = admin.delete_records(&all, &options).await.unwrap();
    let start = deleted.find_partition(TOPIC, 0).unwrap().offset();
    assert_eq!(start, stands_at);
    ctl::text(&broker, &["schedule", "fire", "-t", TOPIC, &id.to_string()]).unwrap();
    let delivered = || {
        let found = client::read_all(&broker.kafka, TOPIC, TIMEOUT)?;
        ensure!(found.len() == 1, "{found:?}");
        Ok(())
    };
    tool::eventually(TIMEOUT, delivered).await.unwrap();
    for is_restarted in [false, true] {
        if is_restarted {
            broker.stop().unwrap();
            broker.restart().unwrap();
        }
        let consumer = client::consumer(&broker.kafka, TOPIC, stands_at).unwrap();
        let next = consumer.poll(TIMEOUT).unwrap().unwrap();
        assert_eq!(next.payload(), Some(&b"reminder"[..]));
    }
}
