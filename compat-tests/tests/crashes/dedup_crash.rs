//! Kills the node while producers send their records several times. Each message id must be stored exactly once, and
//! each acked id must be there.
#![expect(clippy::print_stdout, reason = "the counts are what the run is for")]
#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use compat_tests::{client, cluster::Broker, ledger, tool};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use rdkafka::{
    ClientConfig,
    message::{Header, OwnedHeaders},
    producer::{FutureProducer, FutureRecord},
};

const TOPIC: &str = "once";
const TIMEOUT: Duration = Duration::from_secs(30);
/// The number of concurrent producers. Half of them are idempotent, so the log also recognizes their retries. For the
/// others, only the message ids do.
const PRODUCERS: u64 = 4;
/// The number of ids that are sent together.
const WINDOW: u64 = 40;

fn producer(brokers: &str, is_idempotent: bool) -> FutureProducer {
    ClientConfig::new()
        .set("bootstrap.servers", brokers)
        .set("enable.idempotence", is_idempotent.to_string())
        .set("linger.ms", "1")
        .set("batch.num.messages", "17")
        .set(
            "compression.type",
            if is_idempotent { "lz4" } else { "none" },
        )
        .set("message.timeout.ms", TIMEOUT.as_millis().to_string())
        .set("reconnect.backoff.max.ms", "100")
        .set("retry.backoff.ms", "20")
        .create()
        .unwrap()
}

/// Sends ids until `stop` is set. Some ids are sent again, and all after an error. Some records are held for a short
/// time. Returns the acked ids.
async fn produce(
    brokers: String,
    me: u64,
    seed: u64,
    stop: Arc<AtomicBool>,
    sent: Arc<AtomicU64>,
) -> BTreeSet<String> {
    let mut random = StdRng::seed_from_u64(seed + me);
    let mut acked = BTreeSet::new();
    let mut producer = producer(&brokers, me.is_multiple_of(2));
    let mut number = 0;
    let mut again: Vec<String> = Vec::new();
    while !stop.load(Ordering::Relaxed) || !again.is_empty() {
        let mut ids = std::mem::take(&mut again);
        if !stop.load(Ordering::Relaxed) {
            for _ in 0..WINDOW {
                number += 1;
                ids.push(format!("p{me}-{number}"));
                // Some ids that were sent before are sent again.
                if random.random_bool(0.2) {
                    ids.push(format!("p{me}-{}", random.random_range(1..=number)));
                }
            }
        }
        let sends = ids.iter().map(|id| {
            let mut headers = OwnedHeaders::new().insert(Header {
                key: "chronos-message-id",
                value: Some(id),
            });
            // The same ids are held each time.
            if id.ends_with('7') {
                headers = headers.insert(Header {
                    key: "chronos-deliver-after",
                    value: Some("300ms"),
                });
            }
            let record = FutureRecord::<(), _>::to(TOPIC)
                .partition(0)
                .payload(id)
                .headers(headers);
            producer.send(record, TIMEOUT)
        });
        let done = futures::future::join_all(sends).await;
        sent.fetch_add(ids.len() as u64, Ordering::Relaxed);
        for (id, done) in ids.into_iter().zip(done) {
            match done {
                Ok(_) => {
                    acked.insert(id);
                }
                Err(_) => again.push(id),
            }
        }
        if !again.is_empty() {
            // An idempotent producer cannot continue after a fatal error. A new one does not know what the previous one
            // has sent.
            producer = self::producer(&brokers, me.is_multiple_of(2));
        }
    }
    acked
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_id_is_stored_once_after_kills() {
    let rounds = tool::setting("CHRONOS_DEDUP_ROUNDS", 6);
    let seed = tool::setting("CHRONOS_SEED", 11);
    let mut random = StdRng::seed_from_u64(seed);
    // Ids are written to the index and checkpoints are saved so often that kills interrupt both.
    let settings = [
        "dedup.index.interval.ms=50",
        "log.flush.offset.checkpoint.interval.ms=100",
    ];
    let mut broker = Broker::start(&settings).unwrap();
    client::create_topic(&broker.kafka, TOPIC, &[])
        .await
        .unwrap();
    let (stop, sent) = (Arc::new(AtomicBool::new(false)), Arc::default());
    let producers: Vec<_> = (0..PRODUCERS)
        .map(|me| {
            let (stop, sent) = (Arc::clone(&stop), Arc::clone(&sent));
            tokio::spawn(produce(broker.kafka.clone(), me, seed, stop, sent))
        })
        .collect();
    let (mut losses, mut stops) = (0, 0);
    for round in 0..rounds {
        tokio::time::sleep(Duration::from_millis(random.random_range(200..900))).await;
        if round % 7 == 6 {
            assert!(broker.stop().unwrap().success());
            stops += 1;
        } else {
            broker.kill().unwrap();
        }
        // The index can be missing or outdated, because it is derived from the log.
        let index = broker.data_dir().join("1/index/message-ids");
        if round % 3 == 2 && index.exists() {
            std::fs::remove_dir_all(&index).unwrap();
            losses += 1;
        }
        broker.restart().unwrap();
    }
    stop.store(true, Ordering::Relaxed);
    let mut acked = BTreeSet::new();
    for producer in producers {
        acked.extend(producer.await.unwrap());
    }
    // The last held record is due soon.
    let held = acked.iter().filter(|id| id.ends_with('7')).count();
    tool::eventually(TIMEOUT, || {
        let found = client::read_all(&broker.kafka, TOPIC, TIMEOUT)?;
        let fired = found.iter().filter(|f| f.value.ends_with('7')).count();
        anyhow::ensure!(fired >= held, "{fired} of {held} fired");
        Ok(())
    })
    .await
    .unwrap();
    let found = client::read_all(&broker.kafka, TOPIC, TIMEOUT).unwrap();
    let balance = ledger::balance(
        acked.iter().map(String::as_str),
        found.iter().map(|f| f.value.as_str()),
    );
    println!(
        "seed {seed}: {rounds} kills ({stops} of them clean stops), index lost {losses} times, {} sent, {balance:?}",
        sent.load(Ordering::Relaxed)
    );
    assert_eq!(
        (balance.lost, balance.doubled, balance.unacked_found),
        (0, 0, 0)
    );
}
