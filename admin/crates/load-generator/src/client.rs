//! The librdkafka clients of the benchmarks. Settings given by `--set` override all others.

use std::sync::Mutex;
use std::{
    error::Error,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use admin_client::{
    endpoint::Endpoint,
    kafka::{Reader, TokenSource},
};
use anyhow::{Context, ensure};
use common::{applied, headers::APPLIED};
use rdkafka::{
    ClientConfig, ClientContext, Statistics,
    client::OAuthToken,
    config::RDKafkaLogLevel,
    error::{KafkaError, RDKafkaErrorCode},
    message::{Header, OwnedHeaders},
    producer::{BaseProducer, BaseRecord, DeliveryResult, Producer as _, ProducerContext},
};

use super::{broker::Topic, clock::Clock, monitor::Done, numbers::Latencies};

/// How long to wait for the acks of the last records.
const TIMEOUT: Duration = Duration::from_mins(2);
/// How often librdkafka reports its statistics.
const STATISTICS: Duration = Duration::from_millis(500);

/// Marks a record whose ack is neither measured nor counted.
pub(super) const WARMS_UP: usize = 0;
/// Marks a record whose ack is counted but not measured. Any larger number is a time in nanoseconds of the clock.
pub(super) const COUNTED: usize = 1;

/// A producer with the results of its records.
pub(super) type Producer = BaseProducer<Acks>;
/// A record with the time from which its ack latency counts.
pub(super) type Record<'a> = BaseRecord<'a, [u8], [u8], usize>;

/// Receives the delivery reports of a producer.
#[derive(Debug)]
pub(super) struct Acks {
    clock: Clock,
    done: Done,
    results: Mutex<ProduceResults>,
    sent_records: AtomicU64,
    sent_requests: AtomicU64,
    tokens: TokenSource,
}

/// The results of a producer's records.
#[derive(Clone, Debug)]
pub(super) struct ProduceResults {
    pub(super) latencies: Latencies,
    pub(super) acked: u64,
    pub(super) errors: u64,
    pub(super) first_error: Option<String>,
    /// The number of records that were acked after the time given with them. For `bench held`, this is the due time.
    pub(super) behind: u64,
}

impl ProduceResults {
    fn new() -> anyhow::Result<Self> {
        Ok(Self {
            latencies: Latencies::new()?,
            acked: 0,
            errors: 0,
            first_error: None,
            behind: 0,
        })
    }

    /// Adds up the results of several producers.
    pub(super) fn sum<'a>(all: impl IntoIterator<Item = &'a Producer>) -> anyhow::Result<Self> {
        let mut sum = Self::new()?;
        for producer in all {
            let results = producer.context().results()?;
            sum.latencies.merge(&results.latencies)?;
            sum.acked += results.acked;
            sum.errors += results.errors;
            sum.behind += results.behind;
            sum.first_error = sum.first_error.or(results.first_error);
        }
        Ok(sum)
    }
}

impl Acks {
    fn results(&self) -> anyhow::Result<ProduceResults> {
        let results = self.results.lock();
        Ok(results
            .map_err(|_| anyhow::anyhow!("a callback failed"))?
            .clone())
    }

    /// Returns the number of records and of produce requests so far, including the warm-up. Call it after [`drain`] and [`settle`].
    pub(super) fn sent(&self) -> (u64, u64) {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        (read(&self.sent_records), read(&self.sent_requests))
    }
}

impl ClientContext for Acks {
    const ENABLE_REFRESH_OAUTH_TOKEN: bool = true;

    fn generate_oauth_token(&self, config: Option<&str>) -> Result<OAuthToken, Box<dyn Error>> {
        self.tokens.generate_oauth_token(config)
    }

    fn stats(&self, statistics: Statistics) {
        let requests: i64 = statistics
            .brokers
            .values()
            .filter_map(|broker| broker.req.get("Produce"))
            .sum();
        self.sent_requests
            .store(requests.unsigned_abs(), Ordering::Relaxed);
        self.sent_records
            .store(statistics.txmsgs.unsigned_abs(), Ordering::Relaxed);
    }

    // Permanent errors arrive as delivery reports. librdkafka retries after the others.
    fn error(&self, _: KafkaError, _: &str) {}
}

impl ProducerContext for Acks {
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, time: usize) {
        let Ok(mut results) = self.results.lock() else {
            return;
        };
        if let Err((error, _)) = result {
            results.errors += 1;
            results.first_error.get_or_insert_with(|| error.to_string());
            return;
        }
        if time == WARMS_UP {
            return;
        }
        results.acked += 1;
        self.done.add();
        if time > COUNTED {
            let (now, time) = (self.clock.nanos(), u64::try_from(time).unwrap_or(u64::MAX));
            results.behind += u64::from(now > time);
            results.latencies.record_nanos(now.saturating_sub(time));
        }
    }
}

/// Converts a time to the value that librdkafka returns with the ack.
pub(super) fn opaque(nanos: u64) -> usize {
    usize::try_from(nanos)
        .unwrap_or(usize::MAX)
        .max(COUNTED + 1)
}

/// Settings of librdkafka that `--set` gave.
pub(super) type Settings<'a> = &'a [(String, String)];

fn config(bootstrap: &Endpoint) -> ClientConfig {
    let mut config = ClientConfig::new();
    bootstrap.config().configure(&mut config);
    config
        .set("bootstrap.servers", bootstrap.address())
        .set("client.id", "chronosctl-bench")
        .set_log_level(RDKafkaLogLevel::Critical);
    config
}

/// Returns a producer. With `--acks all`, it is idempotent.
pub(super) fn producer(
    bootstrap: &Endpoint,
    clock: Clock,
    done: Done,
    acks: &str,
    own: &[(&str, String)],
    set: Settings<'_>,
) -> anyhow::Result<Producer> {
    let mut config = config(bootstrap);
    config
        .set("acks", acks)
        .set("enable.idempotence", (acks == "all").to_string())
        .set("statistics.interval.ms", STATISTICS.as_millis().to_string());
    let own = own.iter().map(|(key, value)| (*key, value.as_str()));
    let set = set
        .iter()
        .map(|(key, value)| (key.as_str(), value.as_str()));
    for (key, value) in own.chain(set) {
        config.set(key, value);
    }
    Ok(config.create_with_context(Acks {
        clock,
        done,
        results: Mutex::new(ProduceResults::new()?),
        sent_records: AtomicU64::new(0),
        sent_requests: AtomicU64::new(0),
        tokens: TokenSource::new(bootstrap),
    })?)
}

/// Returns a consumer without a group and without commits. An unknown offset is an error: librdkafka would otherwise continue at the end, and the
/// skipped records would be missing from the result.
pub(super) fn consumer(
    bootstrap: &Endpoint,
    own: &[(&str, &str)],
    set: Settings<'_>,
) -> anyhow::Result<Reader> {
    let mut config = config(bootstrap);
    config
        .set("group.id", "chronosctl-bench")
        .set("enable.auto.commit", "false")
        .set("enable.auto.offset.store", "false")
        .set("auto.offset.reset", "error");
    let set = set
        .iter()
        .map(|(key, value)| (key.as_str(), value.as_str()));
    for (key, value) in own.iter().copied().chain(set) {
        config.set(key, value);
    }
    Reader::new(&config, bootstrap)
}

/// Gives a record to librdkafka. Waits while the queue is full.
pub(super) fn send(producer: &Producer, mut record: Record<'_>) -> anyhow::Result<()> {
    loop {
        match producer.send(record) {
            Ok(()) => return Ok(()),
            Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), back)) => {
                record = back;
                serve_a_little_later(producer);
            }
            Err((error, _)) => return Err(error.into()),
        }
    }
}

/// Sends one record to each partition, so that connections are open and the producer has its id before the measurement.
pub(super) fn warm_up(producer: &Producer, topic: &Topic, value: &[u8]) -> anyhow::Result<()> {
    for partition in 0..topic.partitions {
        // A compacted topic refuses records without a key. With the mark, the topic neither delays the record nor takes its key for a schedule key.
        let mark = Header {
            key: APPLIED,
            value: Some(&applied::RESTORED),
        };
        let record = Record::with_opaque_to(&topic.name, WARMS_UP)
            .key(b"warm-up".as_slice())
            .partition(partition)
            .headers(OwnedHeaders::new().insert(mark))
            .payload(value);
        send(producer, record)?;
    }
    drain(producer)?;
    let results = producer.context().results()?;
    match results.first_error {
        None => Ok(()),
        Some(error) => anyhow::bail!("the broker refused a record: {error}"),
    }
}

/// Receives delivery reports for half a millisecond.
#[expect(
    clippy::disallowed_methods,
    reason = "a thread of its own, and the crate's poll spins for as long as it is told to wait: that would take the broker's core"
)]
fn serve_a_little_later(producer: &Producer) {
    std::thread::sleep(Duration::from_micros(500));
    loop {
        let before = producer.in_flight_count();
        // Each poll receives the reports of one batch.
        producer.poll(Duration::ZERO);
        if producer.in_flight_count() >= before {
            break;
        }
    }
}

/// Waits for all acks. `flush` would notice the last ack up to 100 ms late.
pub(super) fn drain(producer: &Producer) -> anyhow::Result<()> {
    let clock = Clock::start();
    while producer.in_flight_count() > 0 {
        serve_a_little_later(producer);
        ensure!(
            clock.elapsed() < TIMEOUT,
            "no ack for {} records after {TIMEOUT:?}",
            producer.in_flight_count()
        );
    }
    // librdkafka may have counted the last acks without having reported them yet.
    producer.poll(Duration::ZERO);
    Ok(())
}

/// Waits until librdkafka has reported its final statistics.
pub(super) fn settle(producer: &Producer) {
    producer.poll(STATISTICS + Duration::from_millis(50));
}

/// Receives a producer's delivery reports in a thread while `work` runs.
pub(super) fn served<T>(
    producer: &Producer,
    work: impl FnOnce() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let working = Arc::new(std::sync::atomic::AtomicBool::new(true));
    std::thread::scope(|scope| {
        let serving = Arc::clone(&working);
        let server = scope.spawn(move || {
            while serving.load(Ordering::Relaxed) {
                producer.poll(Duration::from_millis(50));
            }
        });
        let result = work();
        working.store(false, Ordering::Relaxed);
        server.join().ok().context("a thread failed")?;
        result
    })
}
