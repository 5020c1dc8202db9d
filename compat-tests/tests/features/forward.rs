//! Forwards delivered records to a real Apache Kafka, and kills the worker, the node and Kafka meanwhile.
// pytestmark: slow
#![expect(clippy::print_stdout, reason = "the counts are what the run is for")]

use std::{
    fs::File,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    time::Duration,
};

use anyhow::{Context, bail, ensure};
use compat_tests::{
    client,
    cluster::{self, Broker},
    kafka_peer::KafkaPeer,
    tool::{self, eventually},
};
use rand::RngExt;
use rdkafka::{
    ClientConfig, Message, Offset, TopicPartitionList,
    admin::{AdminClient, AdminOptions, NewTopic, TopicReplication},
    consumer::{BaseConsumer, Consumer},
    error::KafkaError,
    message::{Header, Headers, OwnedHeaders},
    producer::FutureRecord,
};
use tokio::time::{Instant, sleep};

const TOPIC: &str = "orders";
const PARTITIONS: i32 = 3;

/// A record as a consumer gets it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Content {
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<(String, Option<Vec<u8>>)>,
    timestamp: Option<i64>,
}

impl Content {
    /// Returns whether the record was held, or would have been if it had not been due already.
    fn has_delivery_time(&self) -> bool {
        let mut names = self.headers.iter().map(|(name, _)| name.as_str());
        names.any(|name| ["chronos-schedule-id", "chronos-deliver-after"].contains(&name))
    }
}

/// A worker process.
struct Worker {
    child: Child,
    log: PathBuf,
}

impl Worker {
    fn start(node: &Broker, kafka: &str, arguments: &[&str]) -> anyhow::Result<Self> {
        let log = node.scratch().join("worker.log");
        Self::start_with_log(node, kafka, arguments, log)
    }

    fn start_with_log(
        node: &Broker,
        kafka: &str,
        arguments: &[&str],
        log: PathBuf,
    ) -> anyhow::Result<Self> {
        let output = File::options().create(true).append(true).open(&log)?;
        let child = Command::new(cluster::binary()?.with_file_name("chronosctl"))
            .args(["--bootstrap", &node.kafka, "forward", "run", "--to", kafka])
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            .spawn()?;
        Ok(Self { child, log })
    }

    fn kill(mut self) -> anyhow::Result<()> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// Stops the worker with SIGTERM.
    async fn stop(mut self) -> anyhow::Result<ExitStatus> {
        let id = self.child.id().to_string();
        Command::new("kill").arg(id).status()?;
        self.wait().await
    }

    async fn wait(&mut self) -> anyhow::Result<ExitStatus> {
        let child = &mut self.child;
        let ended = eventually(Duration::from_secs(30), || {
            child.try_wait()?.context("the worker still runs")
        });
        ended.await
    }

    fn log(&self) -> String {
        read(&self.log)
    }

    /// Waits until the worker has logged a text.
    async fn logs(&self, text: &str) -> anyhow::Result<()> {
        let logged = eventually(Duration::from_secs(30), || {
            let log = self.log();
            ensure!(log.contains(text), "no '{text}' in: {log}");
            Ok(())
        });
        logged.await
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        // Fails if the worker has ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

async fn create_topic(
    brokers: &str,
    topic: &str,
    partitions: i32,
    settings: &[(&str, &str)],
) -> anyhow::Result<()> {
    let admin: AdminClient<_> = ClientConfig::new()
        .set("bootstrap.servers", brokers)
        .create()?;
    let new = NewTopic::new(topic, partitions, TopicReplication::Fixed(1));
    let new = settings.iter().fold(new, |new, (k, v)| new.set(k, v));
    for result in admin.create_topics([&new], &AdminOptions::new()).await? {
        result.map_err(|(topic, code)| anyhow::anyhow!("creating {topic}: {code}"))?;
    }
    Ok(())
}

/// Reads all committed records of a topic, by partition.
fn contents(brokers: &str, topic: &str, partitions: i32) -> anyhow::Result<Vec<Vec<Content>>> {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", brokers)
        .set("group.id", "none")
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", "true")
        .set("isolation.level", "read_committed")
        .create()?;
    let mut all = Vec::new();
    for partition in 0..partitions {
        let mut assigned = TopicPartitionList::new();
        assigned.add_partition_offset(topic, partition, Offset::Beginning)?;
        consumer.assign(&assigned)?;
        let mut found = Vec::new();
        loop {
            match consumer.poll(Duration::from_secs(20)) {
                None => bail!("no end of {topic}-{partition}"),
                Some(Err(KafkaError::PartitionEOF(_))) => break,
                // The client connects again by itself.
                Some(Err(_)) => {}
                Some(Ok(record)) => {
                    let headers = record.headers().into_iter().flat_map(Headers::iter);
                    let headers = headers
                        .map(|header| (header.key.to_owned(), header.value.map(<[u8]>::to_vec)));
                    found.push(Content {
                        key: record.key().map(<[u8]>::to_vec),
                        value: record.payload().map(<[u8]>::to_vec),
                        headers: headers.collect(),
                        timestamp: record.timestamp().to_millis(),
                    });
                }
            }
        }
        all.push(found);
    }
    Ok(all)
}

fn delivered(all: Vec<Vec<Content>>) -> Vec<Vec<Content>> {
    let delivered = |records: Vec<Content>| {
        let records = records.into_iter();
        records.filter(Content::has_delivery_time).collect()
    };
    all.into_iter().map(delivered).collect()
}

fn count(all: &[Vec<Content>]) -> usize {
    all.iter().map(Vec::len).sum()
}

/// Produces held and ordinary records until `until`. Returns the number of held records.
async fn produce(node: String, until: Instant) -> anyhow::Result<usize> {
    let producer = client::producer(&node, Duration::from_mins(1))?;
    let mut sent = Vec::new();
    let mut held = 0;
    for number in 0.. {
        if Instant::now() > until {
            break;
        }
        let key = format!("key-{}", number % 50);
        let value = format!("value-{number}");
        let delay = (number % 30 * 100).to_string();
        let mut headers = OwnedHeaders::new()
            .insert(Header {
                key: "trace",
                value: Some(&value),
            })
            .insert(Header::<&str> {
                key: "empty",
                value: None,
            })
            .insert(Header {
                key: "trace",
                value: Some("again"),
            });
        if number % 4 != 0 {
            held += 1;
            headers = headers.insert(Header {
                key: "chronos-deliver-after",
                value: Some(&delay),
            });
        }
        let mut record = FutureRecord::to(TOPIC)
            .partition(number % PARTITIONS)
            .headers(headers);
        // Null and empty differ.
        record.key = match number % 7 {
            0 => None,
            1 => Some(""),
            _ => Some(&key),
        };
        record.payload = match number % 11 {
            0 => None,
            1 => Some(""),
            _ => Some(&value),
        };
        sent.push(producer.send_result(record).map_err(|(error, _)| error)?);
        if number % 20 == 0 {
            sleep(Duration::from_millis(10)).await;
        }
    }
    for delivery in sent {
        delivery.await?.map_err(|(error, _)| error)?;
    }
    Ok(held)
}

/// A process that a test kills.
#[derive(Clone, Copy, Debug)]
enum Victim {
    Worker,
    Node,
    Kafka,
}

/// Kills the victims under load, and checks that the target has each delivered record once.
async fn forward_while_killing(victims: &[Victim], rounds: u64) -> anyhow::Result<()> {
    let mut node = Broker::start(&[])?;
    let mut kafka = KafkaPeer::start(&[]).await?;
    create_topic(&node.kafka, TOPIC, PARTITIONS, &[]).await?;
    create_topic(&kafka.address(), TOPIC, PARTITIONS, &[]).await?;
    let end = Instant::now() + Duration::from_secs(3 * rounds);
    let producing = tokio::spawn(produce(node.kafka.clone(), end));

    let mut worker = Worker::start(&node, &kafka.address(), &[TOPIC])?;
    let log = worker.log.clone();
    let count_starts = || read(&log).matches("forwarding delivered").count();
    let mut earlier_starts = 0;
    for (round, victim) in (0..rounds).zip(victims.iter().cycle()) {
        let pause = rand::rng().random_range(100..4_000);
        sleep(Duration::from_millis(pause)).await;
        println!("round {round}: killing {victim:?} after {pause} ms");
        match victim {
            Victim::Worker => {
                worker.kill()?;
                earlier_starts = count_starts();
                worker = Worker::start(&node, &kafka.address(), &[TOPIC])?;
            }
            Victim::Node => {
                // A worker that has never reached its node takes the address for wrong, and exits.
                let has_started = || {
                    ensure!(count_starts() > earlier_starts, "{}", worker.log());
                    Ok(())
                };
                eventually(Duration::from_secs(90), has_started).await?;
                node.kill()?;
                node.restart()?;
            }
            Victim::Kafka => {
                kafka.kill()?;
                kafka.restart().await?;
            }
        }
    }
    let held = producing.await??;
    let compare = || {
        let expected = delivered(contents(&node.kafka, TOPIC, PARTITIONS)?);
        ensure!(
            count(&expected) == held,
            "{} of {held} due",
            count(&expected)
        );
        let found = contents(&kafka.address(), TOPIC, PARTITIONS)?;
        ensure!(
            count(&found) >= held,
            "{} of {held} forwarded; {}",
            count(&found),
            worker.log()
        );
        Ok((expected, found))
    };
    let (expected, found) = eventually(Duration::from_secs(90), compare).await?;
    println!(
        "{held} records forwarded, {} found\n{}",
        count(&found),
        worker.log()
    );
    for (partition, (expected, found)) in expected.iter().zip(&found).enumerate() {
        for (at, (expected, found)) in expected.iter().zip(found).enumerate() {
            assert_eq!(expected, found, "partition {partition}, record {at}");
        }
        assert_eq!(expected.len(), found.len(), "partition {partition}");
    }
    ensure!(worker.stop().await?.success());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_record_arrives_once_although_the_worker_is_killed() {
    let rounds = tool::setting("CHRONOS_FORWARD_KILLS", 8);
    let done = forward_while_killing(&[Victim::Worker], rounds).await;
    done.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn each_record_arrives_once_although_everything_is_killed() {
    let rounds = tool::setting("CHRONOS_FORWARD_KILLS", 8);
    let victims = [Victim::Node, Victim::Kafka, Victim::Worker];
    forward_while_killing(&victims, rounds).await.unwrap();
}

/// Makes the mistakes of users one after the other, with one Kafka.
#[tokio::test(flavor = "multi_thread")]
async fn mistakes_are_explained_and_other_partitions_go_on() -> anyhow::Result<()> {
    let node = Broker::start(&[])?;
    let kafka = KafkaPeer::start(&["auto.create.topics.enable=false"]).await?;
    let to = kafka.address();
    let start = |name: &str, arguments: &[&str]| {
        Worker::start_with_log(&node, &to, arguments, node.scratch().join(name))
    };
    for (topic, limit) in [("good", "1000000"), ("small", "5000"), ("dead", "1000000")] {
        create_topic(&to, topic, 1, &[("max.message.bytes", limit)]).await?;
    }
    for topic in ["small", "missing", "late"] {
        create_topic(&node.kafka, topic, 1, &[]).await?;
    }

    // A source topic that does not exist yet, a target topic that does not exist, and a record that is too large.
    let worker = start("first", &["good", "small", "missing", "late"])?;
    worker.logs("the node has no topic good; waiting").await?;
    create_topic(&node.kafka, "good", 1, &[]).await?;
    let large = "x".repeat(8_000);
    for (topic, value) in [
        ("small", "a"),
        ("missing", "b"),
        ("good", "c"),
        ("late", "h"),
    ] {
        client::send_soon(&node.kafka, topic, value).await?;
    }
    kafka.has_values("small", &["a"]).await?;
    for value in [&large, "d"] {
        client::send_soon(&node.kafka, "small", value).await?;
    }
    worker.logs("missing-0 is not forwarded from").await?;
    worker.logs("small-0 is not forwarded from").await?;
    worker.logs("late-0 is not forwarded from").await?;
    kafka.has_values("good", &["c"]).await?;

    // The partition continues by itself when the topic exists.
    create_topic(&to, "late", 1, &[]).await?;
    worker.logs("late-0 is forwarded again").await?;
    kafka.has_values("late", &["h"]).await?;

    // A second worker takes over. It sends the refused record elsewhere, and still waits for the missing topic.
    let mut first = worker;
    let arguments = ["good", "small", "missing", "--dead-letter-topic", "dead"];
    let second = start("second", &arguments)?;
    kafka.has_values("small", &["a", "d"]).await?;
    client::send_soon(&node.kafka, "good", "e").await?;
    kafka.has_values("good", &["c", "e"]).await?;
    ensure!(first.wait().await?.code() == Some(1));
    first.logs("another worker has taken over").await?;
    let dead = contents(&to, "dead", 1)?.remove(0);
    let values: Vec<_> = dead.iter().flat_map(|record| &record.value).collect();
    assert_eq!(values, [large.as_bytes()]);
    second.logs("missing-0 is not forwarded from").await?;

    // A topic that is deleted and created again.
    client::delete_topic(&node.kafka, "good").await?;
    create_topic(&node.kafka, "good", 1, &[]).await?;
    client::send_soon(&node.kafka, "good", "f").await?;
    kafka.has_values("good", &["c", "e", "f"]).await?;
    ensure!(second.stop().await?.success());

    // At least once, with a file. The job has a progress of its own there, so that it starts from the beginning.
    let file = node.scratch().join("progress.json");
    let file = file.to_string_lossy();
    let arguments = ["good", "--at-least-once", "--progress-file", &file];
    let worker = start("third", &arguments)?;
    kafka.has_values("good", &["c", "e", "f", "f"]).await?;
    ensure!(worker.stop().await?.success());
    client::send_soon(&node.kafka, "good", "g").await?;
    let worker = start("fourth", &arguments)?;
    kafka.has_values("good", &["c", "e", "f", "f", "g"]).await?;
    ensure!(worker.stop().await?.success());

    // Addresses that cannot be a target.
    let log = node.scratch().join("wrong");
    let mut worker = Worker::start_with_log(&node, &node.kafka, &["good"], log)?;
    ensure!(worker.wait().await?.code() == Some(1));
    worker
        .logs("is the node that the records come from")
        .await?;
    let log = node.scratch().join("closed");
    let worker = Worker::start_with_log(&node, "127.0.0.1:1", &["good"], log)?;
    worker.logs("Connection refused").await?;
    ensure!(worker.stop().await?.success());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_progress_topic_is_created_again() -> anyhow::Result<()> {
    let node = Broker::start(&[])?;
    let target = Broker::start(&["auto.create.topics.enable=false"])?;
    for broker in [&node, &target] {
        create_topic(&broker.kafka, TOPIC, 1, &[]).await?;
    }
    // By default, the client waits 30 s for a missing topic.
    let arguments = [
        TOPIC,
        "--all-records",
        "-c",
        "topic.metadata.propagation.max.ms=500",
        "-c",
        "topic.metadata.refresh.interval.ms=200",
    ];
    let worker = Worker::start(&node, &target.kafka, &arguments)?;
    let has = |expected: usize| -> anyhow::Result<()> {
        let found = count(&contents(&target.kafka, TOPIC, 1)?);
        ensure!(found == expected, "{found} records; {}", worker.log());
        Ok(())
    };
    client::warm_up(&node.kafka, TOPIC)?;
    eventually(Duration::from_secs(30), || has(1)).await?;
    client::delete_topic(&target.kafka, "chronos-forward-progress").await?;
    // The client notices meanwhile that the topic is missing.
    sleep(Duration::from_secs(2)).await;
    client::warm_up(&node.kafka, TOPIC)?;
    eventually(Duration::from_secs(30), || has(2)).await
}
