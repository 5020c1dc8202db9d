//! `bench consume`: measures reads of all partitions from the beginning.

use std::{process::ExitCode, time::Duration};

use admin_client::{endpoint::Endpoint, kafka};
use anyhow::{bail, ensure};
use output::Format;
use rdkafka::{Offset, error::KafkaError};
use serde::Serialize;

use super::{
    ConsumeArgs, broker, client,
    clock::Clock,
    monitor::{Done, End, Monitor},
    numbers::round,
    report::{self, Cost, Rates, Subject},
};

/// The longest time without a new record.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The progress line is updated after this many records.
const TELL_EVERY: u64 = 1_024;

#[derive(Serialize)]
struct Outcome<'a> {
    #[serde(flatten)]
    subject: Subject<'a, ConsumeArgs>,
    #[serde(flatten)]
    rates: Rates,
    first_record_ms: Option<f64>,
    #[serde(flatten)]
    cost: Cost,
}

/// The records that were read.
#[derive(Default)]
struct Read {
    records: u64,
    bytes: u64,
    first_seconds: Option<f64>,
}

pub(super) async fn run(
    bootstrap: &Endpoint,
    format: Format,
    args: ConsumeArgs,
) -> anyhow::Result<ExitCode> {
    let topic = broker::topic(bootstrap, &args.common).await?;
    let own = [("enable.partition.eof", "true")];
    let consumer = client::consumer(bootstrap, &own, &args.common.set)?;
    let in_topic: i64 = broker::ends(&consumer, &topic)?
        .iter()
        .map(|(_, end)| end)
        .sum();
    let monitor = Monitor {
        name: "consume",
        done: Done::default(),
        end: End::Records(args.records.unwrap_or(in_topic.unsigned_abs())),
        broker_pid: args.common.broker_pid,
    };
    let (read, usage) = monitor.watch(|| {
        let clock = Clock::start();
        let from = (0..topic.partitions).map(|partition| (partition, Offset::Beginning));
        kafka::assign(&consumer, &topic.name, from)?;
        let (mut read, mut ended) = (Read::default(), 0);
        while ended < topic.partitions && args.records.is_none_or(|limit| read.records < limit) {
            match consumer.poll(TIMEOUT) {
                Some(Ok(message)) => {
                    read.first_seconds.get_or_insert_with(|| clock.seconds());
                    read.records += 1;
                    read.bytes += message.payload_len() as u64;
                    if read.records.is_multiple_of(TELL_EVERY) {
                        monitor.done.set(read.records);
                    }
                }
                Some(Err(KafkaError::PartitionEOF(_))) => ended += 1,
                Some(Err(error)) => return Err(kafka::read_failed(&topic.name, error)),
                None => bail!("no record for {TIMEOUT:?} after {} records", read.records),
            }
        }
        Ok(read)
    })?;
    ensure!(read.records > 0, "{} has no records", topic.name);
    let result = Outcome {
        subject: Subject::new("consume", bootstrap, &topic, &args),
        rates: Rates::new(read.records, read.bytes, &usage),
        first_record_ms: read.first_seconds.map(|seconds| round(seconds * 1e3)),
        cost: Cost::new(read.records, read.bytes, &usage),
    };
    report::print(format, &result)?;
    Ok(ExitCode::SUCCESS)
}
