//! Kills the nodes of a cluster one after the other, while records are produced and delivered. `make test-cluster` runs many rounds.
#![expect(clippy::print_stdout, reason = "the counts are what the run is for")]
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test that cannot go on has failed"
)]

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use compat_tests::{client, ledger, nodes::Nodes, tool};
use rdkafka::{
    ClientConfig, Offset, TopicPartitionList,
    admin::{AdminClient, AdminOptions, NewTopic, TopicReplication},
    consumer::{BaseConsumer, Consumer},
    message::{Header, Message, OwnedHeaders},
    producer::FutureRecord,
};
use tokio::time::Instant;

const TOPIC: &str = "orders";
const PARTITIONS: i32 = 3;
/// Held records are due so many milliseconds after they are produced, and up to twice that.
const HOLD_MS: i64 = 700;
/// An ack may still be on its way when a node is killed, but not for so long.
const AFTER_KILL: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_mins(1);

/// For each partition, the longest time between two events, and the time of the last one.
#[derive(Default)]
struct Gaps(Mutex<BTreeMap<i32, (Duration, Instant)>>);

impl Gaps {
    fn note(&self, partition: i32) {
        let mut gaps = self.0.lock().unwrap();
        let (longest, last) = gaps
            .entry(partition)
            .or_insert_with(|| (Duration::ZERO, Instant::now()));
        *longest = (*longest).max(last.elapsed());
        *last = Instant::now();
    }

    /// Returns the longest time without an event since the last call.
    fn take(&self) -> Duration {
        let mut gaps = self.0.lock().unwrap();
        let longest = gaps
            .values_mut()
            .map(|(longest, _)| std::mem::take(longest));
        longest.max().unwrap_or_default()
    }

    /// Returns whether each partition had an event after a time.
    fn go_on_after(&self, time: Instant) -> bool {
        self.0
            .lock()
            .unwrap()
            .values()
            .all(|(_, last)| *last > time)
    }
}

/// The acked records, and the times between acks and between reads.
#[derive(Default)]
struct Acked {
    values: Mutex<Vec<String>>,
    acks: Gaps,
    reads: Gaps,
    is_over: AtomicBool,
}

/// Produces one record after the other to a partition. Each third one is held for a while.
async fn produce(bootstrap: String, partition: i32, acked: Arc<Acked>) {
    let producer = client::producer(&bootstrap, TIMEOUT).unwrap();
    for number in 0.. {
        if acked.is_over.load(Ordering::Relaxed) {
            return;
        }
        let value = format!("{partition}-{number}");
        let mut record = FutureRecord::<(), _>::to(TOPIC)
            .partition(partition)
            .payload(&value);
        if number % 3 == 0 {
            let due = (tool::now_ms() + HOLD_MS + i64::from(number) % HOLD_MS).to_string();
            record = record.headers(OwnedHeaders::new().insert(Header {
                key: "chronos-deliver-at",
                value: Some(&due),
            }));
        }
        let sent = producer.send(record, TIMEOUT).await;
        sent.unwrap_or_else(|(error, _)| panic!("{value} is not acked: {error}"));
        acked.values.lock().unwrap().push(value);
        acked.acks.note(partition);
    }
}

/// Reads all partitions from their beginning, until `acked` is over and nothing more comes. Missing records are waited for.
fn consume(bootstrap: &str, acked: &Acked) -> Vec<String> {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", bootstrap)
        .set("group.id", "none")
        .set("enable.auto.commit", "false")
        .set("auto.offset.reset", "error")
// The pause would grow to ten seconds, because each node is killed again before it is reset.
.set("reconnect.backoff.max.ms", "200")
        .create()
        .unwrap();
    let mut all = TopicPartitionList::new();
    for partition in 0..PARTITIONS {
        let from = Offset::Beginning;
        all.add_partition_offset(TOPIC, partition, from).unwrap();
    }
    consumer.assign(&all).unwrap();
    let mut found = Vec::new();
    let mut last = Instant::now();
    let quiet = |found: usize| {
        if found < acked.values.lock().unwrap().len() {
            TIMEOUT
        } else {
            Duration::from_secs(5)
        }
    };
    while !acked.is_over.load(Ordering::Relaxed) || last.elapsed() < quiet(found.len()) {
        match consumer.poll(Duration::from_millis(100)) {
            Some(Ok(message)) => {
                let record = client::to_found(&message);
                let now = tool::now_ms();
                assert!(
                    record.due_at.is_none_or(|due| due <= now),
                    "early: {record:?} at {now}"
                );
                found.push(record.value);
                acked.reads.note(message.partition());
                last = Instant::now();
            }
            Some(Err(error)) => {
                let is_gone = error.to_string().contains("offset");
                assert!(!is_gone, "offsets went back: {error}");
            }
            None => {}
        }
    }
    found
}

// pytest: slow
#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_lost_when_nodes_are_killed() {
    let kills = tool::setting("CHRONOS_CLUSTER_KILLS", 3);
    let mut cluster = Nodes::start(&[]).unwrap();
    let bootstrap = cluster.bootstrap();
    let admin: AdminClient<_> = ClientConfig::new()
        .set("bootstrap.servers", &bootstrap)
        .create()
        .unwrap();
    let topic = NewTopic::new(TOPIC, PARTITIONS, TopicReplication::Fixed(3));
    let created = admin.create_topics([&topic], &AdminOptions::new()).await;
    created.unwrap().remove(0).unwrap();
    cluster.in_sync().await.unwrap();

    let acked = Arc::new(Acked::default());
    let producers: Vec<_> = (0..PARTITIONS)
        .map(|partition| tokio::spawn(produce(bootstrap.clone(), partition, Arc::clone(&acked))))
        .collect();
    let (read, known) = (bootstrap.clone(), Arc::clone(&acked));
    let consumer = thread::spawn(move || consume(&read, &known));
    let mut gaps = [
        ("acks", &acked.acks, Vec::new()),
        ("reads", &acked.reads, Vec::new()),
    ];
    for kill in 0..kills {
        tokio::time::sleep(Duration::from_millis(700 + 37 * (kill % 11))).await;
        for (_, gaps, _) in &gaps {
            gaps.take();
        }
        let node = usize::try_from(kill).unwrap() % cluster.brokers.len();
        cluster.brokers[node].kill().unwrap();
        let killed = Instant::now();
        for (what, gaps, longest) in &mut gaps {
            let go_on = || {
                anyhow::ensure!(
                    gaps.go_on_after(killed + AFTER_KILL),
                    "a partition has no {what}"
                );
                Ok(())
            };
            let went_on = tool::eventually(TIMEOUT, go_on).await;
            went_on.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
            longest.push(gaps.take());
        }
        cluster.brokers[node].restart().unwrap();
        cluster.in_sync().await.unwrap();
    }
    acked.is_over.store(true, Ordering::Relaxed);
    for producer in producers {
        producer.await.unwrap();
    }
    let found = consumer.join().unwrap();
    let values = acked.values.lock().unwrap();
    let balance = ledger::balance(
        values.iter().map(String::as_str),
        found.iter().map(String::as_str),
    );
    println!("{kills} kills: {balance:?}");
    for (what, _, mut longest) in gaps {
        longest.sort_unstable();
        let (median, longest) = (longest.get(longest.len() / 2), longest.last());
        println!("without {what}: median {median:?}, longest {longest:?}");
    }
    assert_eq!(
        (balance.lost, balance.doubled),
        (0, 0),
        "{}",
        cluster.logs()
    );
}
