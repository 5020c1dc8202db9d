//! `bench held`: measures how late held records are delivered. Their due times are spread over a window. A broker without support for
//! `chronos-deliver-at` delivers all immediately, and they count as early.

use std::{
    ops::Range,
    process::ExitCode,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::Duration,
};

use admin_client::{
    command_config::Api,
    endpoint::Endpoint,
    kafka::Reader,
    record_headers::{self, DELIVER_AT, DUE_AT, REPEAT, REPEAT_COUNT, SCHEDULE_KEY},
};
use anyhow::{Context, ensure};
use jiff::Timestamp;
use output::Format;
use rdkafka::{
    Message,
    error::{KafkaError, RDKafkaErrorCode as Code},
    message::{BorrowedMessage, Header, OwnedHeaders},
};
use serde::Serialize;

use super::{
    HeldArgs,
    broker::{self, Topic},
    client::{self, ProduceResults, Producer, Record},
    clock::Clock,
    e2e, load,
    monitor::{Done, End, Monitor},
    numbers::{Latencies, Quantiles, round},
    report::{self, Cost, Rates, Subject},
    stamp::{STAMP_BYTES, Seen, Stamp, WARM_UP},
    waking,
};

const TURN: Duration = Duration::from_millis(100);
/// How long to wait for duplicates after all records have arrived.
const AFTERWARDS: Duration = Duration::from_secs(1);

#[derive(Serialize)]
struct Outcome<'a> {
    #[serde(flatten)]
    subject: Subject<'a, HeldArgs>,
    #[serde(flatten)]
    rates: Rates,
    /// The time until all records were sent and acked.
    send_seconds: f64,
    errors: u64,
    first_error: Option<String>,
    /// The number of records that were due before they were acked. Their lateness does not describe the broker's timers.
    acked_after_due: u64,
    early: u64,
    max_early_us: u64,
    missing: u64,
    duplicates: u64,
    /// The arrival time minus the due time.
    #[serde(flatten)]
    lateness: Quantiles,
    /// How late the kernel woke a sleeping thread during the run (p99).
    waking_p99_us: Option<u64>,
    #[serde(flatten)]
    cost: Cost,
}

pub(super) async fn run(
    bootstrap: &Endpoint,
    format: Format,
    args: HeldArgs,
) -> anyhow::Result<ExitCode> {
    ensure!(
        args.value_bytes >= STAMP_BYTES,
        "--size must be at least {STAMP_BYTES}"
    );
    let topic = broker::topic(bootstrap, &args.common).await?;
    let clock = Clock::start();
    let done = Done::default();
    let set = &args.common.set;
    let own = [
        ("socket.nagle.disable", "true".to_owned()),
        ("partitioner", "murmur2_random".to_owned()),
    ];
    let producer = client::producer(bootstrap, clock, Done::default(), "all", &own, set)?;
    // The other cluster does not get the login of this one.
    let read_from = args
        .read_from
        .as_deref()
        .map(|address| Endpoint::plaintext(Api::Kafka, address));
    let consumer = e2e::at_the_end(read_from.as_ref().unwrap_or(bootstrap), &topic, set)?;
    let run = load::seed();
    // Ordinary records are not forwarded, so nothing can be read elsewhere yet.
    if read_from.is_none() {
        e2e::open(&producer, &consumer, &topic, run)?;
    }

    let plan = Plan::new(&args, &topic, clock, run);
    let monitor = Monitor {
        name: "held",
        done: done.clone(),
        end: End::Records(plan.deliveries()),
        broker_pid: args.common.broker_pid,
    };
    let ((send_seconds, arrivals, waking), usage) = monitor.watch(|| {
        let (span, running) = (plan.window(), AtomicBool::new(true));
        thread::scope(|scope| {
            let waking = scope.spawn(|| waking::measure(clock, &span, &running));
            let arriving = scope.spawn(|| plan.receive(&consumer, &done));
            let sent = client::served(&producer, || plan.send(&producer));
            let arrivals = arriving.join();
            running.store(false, Relaxed);
            let waking = waking.join().ok().context("a thread failed")??;
            let arrivals = arrivals.ok().context("a thread failed")??;
            Ok((sent?, arrivals, waking))
        })
    })?;
    let results = ProduceResults::sum([&producer])?;
    let seen = &arrivals.seen;
    let bytes = seen.distinct * args.value_bytes as u64;
    let result = Outcome {
        subject: Subject::new("held", bootstrap, &topic, &args),
        rates: Rates::new(seen.distinct, bytes, &usage),
        send_seconds: round(send_seconds),
        errors: results.errors,
        first_error: results.first_error,
        acked_after_due: results.behind,
        early: arrivals.early,
        max_early_us: arrivals.max_early_us,
        missing: plan.deliveries() - seen.distinct,
        duplicates: seen.duplicates,
        lateness: arrivals.lateness.quantiles(),
        waking_p99_us: waking.quantiles().p99_us,
        cost: Cost::new(seen.distinct, bytes, &usage),
    };
    report::print(format, &result)?;
    let wrong = result.errors + result.early + result.missing + result.duplicates;
    Ok(if wrong == 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// The due times of all records.
struct Plan<'a> {
    args: &'a HeldArgs,
    topic: &'a Topic,
    clock: Clock,
    run: u64,
    first_due_ms: i64,
    /// The wall time at 0 of the clock, in microseconds.
    clock_zero_us: i64,
}

struct Arrivals {
    seen: Seen,
    lateness: Latencies,
    early: u64,
    max_early_us: u64,
}

impl<'a> Plan<'a> {
    fn new(args: &'a HeldArgs, topic: &'a Topic, clock: Clock, run: u64) -> Self {
        let now_us = Timestamp::now().as_microsecond();
        let after_ms = i64::try_from(args.after.as_millis()).unwrap_or(0);
        Self {
            args,
            topic,
            clock,
            run,
            first_due_ms: now_us / 1_000 + after_ms,
            clock_zero_us: now_us - micros(clock.elapsed()),
        }
    }

    fn deliveries(&self) -> u64 {
        self.args
            .records
            .saturating_mul(self.args.occurrences.into())
    }

    /// Returns the due time of a delivery. The numbers of later occurrences continue after those of the records.
    fn due_ms(&self, number: u64) -> i64 {
        self.first_due_ms + spread_ms(self.args.window, number, self.args.records)
    }

    /// Returns the stamp of an occurrence, from the stamp of its record and its headers.
    fn of_occurrence(&self, stamp: Stamp, record: &BorrowedMessage<'_>) -> Option<Stamp> {
        if self.args.occurrences == 1 {
            return Some(stamp);
        }
        let (_, due) = record_headers::of(record)?.find(|(name, _)| *name == DUE_AT.as_bytes())?;
        let time: u64 = std::str::from_utf8(due?).ok()?.parse().ok()?;
        let window_ms = u64::try_from(self.args.window.as_millis()).ok()?;
        let earlier = time.checked_sub(stamp.time)?.checked_div(window_ms)?;
        let number = stamp.number + earlier * self.args.records;
        Some(Stamp {
            number,
            time,
            ..stamp
        })
    }

    /// Returns the range of due times on the clock.
    fn window(&self) -> Range<Duration> {
        let at = |number| {
            let us = self.due_ms(number) * 1_000 - self.clock_zero_us;
            Duration::from_micros(us.max(0).unsigned_abs())
        };
        at(0)..at(self.deliveries())
    }

    /// Sends all records as fast as possible, and returns the seconds.
    fn send(&self, producer: &Producer) -> anyhow::Result<f64> {
        let started = self.clock.seconds();
        let mut value = vec![0; self.args.value_bytes];
        let rule = format!("@every {}ms", self.args.window.as_millis());
        let count = self.args.occurrences.to_string();
        for number in 0..self.args.records {
            let due_ms = self.due_ms(number);
            Stamp {
                run: self.run,
                number,
                time: due_ms.unsigned_abs(),
            }
            .write(&mut value);
            let text = due_ms.to_string();
            let headers = OwnedHeaders::new().insert(Header {
                key: DELIVER_AT,
                value: Some(&text),
            });
            let due_nanos = (due_ms * 1_000 - self.clock_zero_us).max(0).unsigned_abs() * 1_000;
            let partition = number % u64::from(self.topic.partitions.unsigned_abs());
            let record =
                Record::with_opaque_to(&self.topic.name, client::opaque(due_nanos)).payload(&value);
            let key = number.to_string();
            let record = if self.args.occurrences == 1 {
                record.partition(i32::try_from(partition)?).headers(headers)
            } else {
                let repeats = [
                    (REPEAT, &rule),
                    (REPEAT_COUNT, &count),
                    (SCHEDULE_KEY, &key),
                ];
                let headers = repeats.into_iter().fold(headers, |headers, (key, value)| {
                    headers.insert(Header {
                        key,
                        value: Some(value),
                    })
                });
                record.key(key.as_bytes()).headers(headers)
            };
            client::send(producer, record)?;
        }
        client::drain(producer)?;
        Ok(self.clock.seconds() - started)
    }

    /// Receives records until all have arrived and the time for duplicates is over, or until the patience ends.
    fn receive(&self, consumer: &Reader, done: &Done) -> anyhow::Result<Arrivals> {
        let mut arrivals = Arrivals {
            seen: Seen::of(self.deliveries())?,
            lateness: Latencies::new()?,
            early: 0,
            max_early_us: 0,
        };
        let last_due_us = self.due_ms(self.deliveries()) * 1_000;
        let mut until_us = last_due_us + micros(self.args.patience);
        let mut complete = false;
        loop {
            let message = consumer.poll(TURN);
            let now_us = Timestamp::now().as_microsecond();
            if now_us > until_us {
                return Ok(arrivals);
            }
            let message = match message {
                None => continue,
                Some(Err(error)) if is_passing(&error) => continue,
                Some(message) => message.context("cannot read the topic")?,
            };
            let payload = message.payload().unwrap_or_default();
            if let Some(stamp) = Stamp::read(payload, self.run)
                && stamp.number != WARM_UP
                && let Some(stamp) = self.of_occurrence(stamp, &message)
            {
                arrivals.add(stamp, now_us);
                done.set(arrivals.seen.distinct);
            }
            if !complete && arrivals.seen.distinct == self.deliveries() {
                complete = true;
                until_us = until_us.min(now_us + micros(AFTERWARDS));
            }
        }
    }
}

impl Arrivals {
    fn add(&mut self, stamp: Stamp, now_us: i64) {
        if !self.seen.add(stamp.number) {
            return;
        }
        let due_us = i64::try_from(stamp.time)
            .unwrap_or(i64::MAX)
            .saturating_mul(1_000);
        let late_us = now_us - due_us;
        if late_us < 0 {
            self.early += 1;
            self.max_early_us = self.max_early_us.max(late_us.unsigned_abs());
        }
        self.lateness.record_us(late_us.max(0).unsigned_abs());
    }
}

/// Returns whether the client solves a problem by itself: it connects again.
fn is_passing(error: &KafkaError) -> bool {
    matches!(
        error.rdkafka_error_code(),
        Some(Code::AllBrokersDown | Code::BrokerTransportFailure | Code::OperationTimedOut)
    )
}

fn micros(span: Duration) -> i64 {
    i64::try_from(span.as_micros()).unwrap_or(i64::MAX / 4)
}

/// Returns how long after the first record another one is due, in milliseconds.
fn spread_ms(window: Duration, number: u64, records: u64) -> i64 {
    let at = window.as_millis() * u128::from(number) / u128::from(records.max(1));
    i64::try_from(at).unwrap_or(i64::MAX / 4)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn due_times_fill_the_window() {
        let window = Duration::from_secs(10);
        assert_eq!(spread_ms(window, 0, 1_000), 0);
        assert_eq!(spread_ms(window, 500, 1_000), 5_000);
        assert_eq!(spread_ms(window, 999, 1_000), 9_990);
    }

    #[test]
    fn early_late_and_double_are_told_apart() {
        let mut arrivals = Arrivals {
            seen: Seen::of(3).unwrap(),
            lateness: Latencies::new().unwrap(),
            early: 0,
            max_early_us: 0,
        };
        let stamp = |number| Stamp {
            run: 1,
            number,
            time: 5_000,
        };
        arrivals.add(stamp(0), 5_002_000);
        arrivals.add(stamp(1), 4_999_000);
        arrivals.add(stamp(1), 5_000_000);
        assert_eq!((arrivals.early, arrivals.max_early_us), (1, 1_000));
        assert_eq!((arrivals.seen.distinct, arrivals.seen.duplicates), (2, 1));
        assert_eq!(arrivals.lateness.quantiles().max_us, Some(2_000));
    }
}
