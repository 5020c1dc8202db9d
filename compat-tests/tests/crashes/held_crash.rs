//! Kills the node while records are held. None may be lost, delivered twice or delivered early.
#![expect(clippy::print_stdout, reason = "the counts are what the run is for")]

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use compat_tests::{client, cluster::Broker, ledger, tool};
use futures::future::join_all;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use rdkafka::{
    Offset,
    message::{Header, OwnedHeaders},
    producer::FutureRecord,
};

const TOPIC: &str = "held";

/// Reads the topic from its start until `stop` is set, and notes when each value arrived first. The consumer survives
/// the kills.
fn follow(kafka: &str, stop: &AtomicBool) -> anyhow::Result<HashMap<String, i64>> {
    let consumer = client::consumer(kafka, TOPIC, Offset::Beginning)?;
    let mut arrivals = HashMap::new();
    while !stop.load(Ordering::Relaxed) {
        // Errors are expected, because the broker is down half of the time.
        if let Some(Ok(message)) = consumer.poll(Duration::from_millis(50)) {
            let value = client::to_found(&message).value;
            arrivals.entry(value).or_insert_with(tool::now_ms);
        }
    }
    Ok(arrivals)
}

/// Produces records that are due over several seconds, kills the broker every second until all are due, and then
/// compares all records.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_held_record_fires_exactly_once_and_never_early() {
    let records = tool::setting("CHRONOS_HELD_RECORDS", 2_000);
    let span_ms = i64::try_from(tool::setting("CHRONOS_HELD_SECONDS", 5)).unwrap() * 1_000;
    let seed = tool::setting("CHRONOS_SEED", 42);
    let mut random = StdRng::seed_from_u64(seed);
    let mut broker = Broker::start(&[]).unwrap();
    let producer = client::producer(&broker.kafka, Duration::from_secs(30)).unwrap();

    // All records are accepted before the first one is due. The test assumes at least 40,000 records per second.
    let start = tool::now_ms() + 1_500.max(i64::try_from(records / 40).unwrap());
    let dues: Vec<(String, i64)> = (0..records)
        .map(|i| (format!("r{i}"), start + random.random_range(0..span_ms)))
        .collect();
    let sent = dues.iter().map(|(value, due)| {
        let due = due.to_string();
        let headers = OwnedHeaders::new().insert(Header {
            key: "chronos-deliver-at",
            value: Some(due.as_bytes()),
        });
        let record = FutureRecord::<(), _>::to(TOPIC)
            .payload(value)
            .headers(headers);
        producer.send(record, Duration::from_secs(30))
    });
    let acked = join_all(sent).await.into_iter().flatten().count();
    assert_eq!(acked, dues.len());

    let stop = Arc::new(AtomicBool::new(false));
    let (kafka, stopped) = (broker.kafka.clone(), Arc::clone(&stop));
    let following = tokio::task::spawn_blocking(move || follow(&kafka, &stopped));

    let mut kills = 0;
    while tool::now_ms() < start + span_ms {
        tokio::time::sleep(Duration::from_secs(1)).await;
        broker.kill().unwrap();
        kills += 1;
        broker.restart().unwrap();
    }
    // On a slow machine, some records may still be overdue. A record is lost only if it is missing after no more
    // records arrive.
    let (mut came, mut last_came) = (0, tool::now_ms());
    let due_at: HashMap<&str, i64> = dues.iter().map(|(v, due)| (v.as_str(), *due)).collect();
    let kafka = broker.kafka.clone();
    let found = loop {
        let kafka = kafka.clone();
        let read = move || client::read_all(&kafka, TOPIC, Duration::from_secs(10));
        let found = tokio::task::spawn_blocking(read).await.unwrap().unwrap();
        if found.len() > came {
            (came, last_came) = (found.len(), tool::now_ms());
        }
        if found.len() >= dues.len() || tool::now_ms() > last_came + 20_000 {
            break found;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    };

    let balance = ledger::balance(
        dues.iter().map(|(value, _)| value.as_str()),
        found.iter().map(|f| f.value.as_str()),
    );
    // The consumer gets the last records a moment after the final read.
    tokio::time::sleep(Duration::from_millis(500)).await;
    stop.store(true, Ordering::Relaxed);
    let arrivals = following.await.unwrap().unwrap();
    let lateness = |f: &client::Consumed| Some(arrivals.get(&f.value)? - due_at[f.value.as_str()]);
    // The timestamp of a delivered record is its due time, or the time of its append if it was over a second late.
    // Neither may be before the due time.
    let early = found
        .iter()
        .filter(|f| {
            f.timestamp.unwrap() < due_at[f.value.as_str()]
                || lateness(f).is_some_and(|late| late < 0)
        })
        .count();
    let wrong_due = found
        .iter()
        .filter(|f| f.due_at != Some(due_at[f.value.as_str()]))
        .count();
    let mut late: Vec<i64> = found.iter().filter_map(lateness).collect();
    late.sort_unstable();
    let median = late.get(late.len() / 2).copied().unwrap_or(-1);
    let worst = late.last().copied().unwrap_or(-1);
    println!(
        "held {} kills {kills} seed {seed}: lost {} doubled {} early {early}, lateness at a consumer: median {median} ms, worst {worst} ms (kills and restarts included), {} seen live",
        balance.acked,
        balance.lost,
        balance.doubled,
        late.len()
    );
    assert_eq!(
        (balance.lost, balance.doubled, early, wrong_due),
        (0, 0, 0, 0),
        "{}",
        broker.log()
    );
    assert_eq!(found.len(), dues.len());
}
