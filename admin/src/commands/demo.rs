//! `chronosctl demo`: sends a record for now and one for in five seconds, and shows when they arrive.

use std::{process::ExitCode, time::Duration};

use admin_client::{
    batch::{Header, Record},
    endpoint::Endpoint,
    kafka,
    producer::{Ack, Producer},
    record_headers::{DELIVER_AT, DUE_AT},
    time,
};
use anyhow::Context;
use common::effect::Effect;
use output::Format;
use rdkafka::{Message, Offset, error::KafkaError};
use serde::Serialize;

const DELAY_MS: i64 = 5_000;
/// The demo fails if the record is later than this.
const TIMEOUT_MS: i64 = 10_000;

#[derive(Serialize)]
struct Arrival {
    value: String,
    offset: i64,
    due_ms: Option<i64>,
    arrived_ms: i64,
    lateness_ms: Option<i64>,
}

pub(super) async fn run(
    bootstrap: &Endpoint,
    format: Format,
    topic: &str,
) -> anyhow::Result<ExitCode> {
    let mut producer = Producer::open(bootstrap, topic, None).await?;
    let first = send(&mut producer, "a record for now", Vec::new()).await?;
    output::note(
        format,
        &format!(
            "topic {topic}: sent a record for now, offset {}",
            first.offset
        ),
    );

    let due = time::now_ms() + DELAY_MS;
    let time = (
        DELIVER_AT.as_bytes().into(),
        Some(due.to_string().into_bytes().into()),
    );
    let held = send(&mut producer, "a record for later", vec![time]).await?;
    anyhow::ensure!(
        held.effect != Some(Effect::Delivered),
        "the topic {topic} has delivered a record at once instead of holding it; see its setting chronos.schedule.enable"
    );
    output::note(
        format,
        &format!(
            "topic {topic}: sent a record with {DELIVER_AT}={due} ({}), held as schedule id {}",
            output::local_time(due),
            held.offset
        ),
    );

    let consumer = kafka::reader(bootstrap)?;
    kafka::assign(&consumer, topic, [(0, Offset::Offset(first.offset))])?;
    let mut shown = i64::MAX;
    loop {
        let left = (due - time::now_ms()).div_euclid(1_000) + 1;
        if left < shown && left > 0 {
            output::note(format, &format!("  ... due in {left} s"));
            shown = left;
        }
        let message = match consumer.poll(Duration::from_millis(50)) {
            Some(Ok(message)) => message,
            None | Some(Err(KafkaError::PartitionEOF(_))) => {
                anyhow::ensure!(
                    time::now_ms() < due + TIMEOUT_MS,
                    "the held record was not delivered in time"
                );
                continue;
            }
            Some(Err(error)) => return Err(kafka::read_failed(topic, error)),
        };
        let arrived_ms = time::now_ms();
        let due_ms = admin_client::record_headers::of(&message).and_then(|mut headers| {
            let (_, due_at) = headers.find(|(name, _)| *name == DUE_AT.as_bytes())?;
            std::str::from_utf8(due_at?).ok()?.parse().ok()
        });
        let arrival = Arrival {
            value: String::from_utf8_lossy(message.payload().unwrap_or_default()).into_owned(),
            offset: message.offset(),
            due_ms,
            arrived_ms,
            lateness_ms: due_ms.map(|due| arrived_ms - due),
        };
        let late = arrival
            .lateness_ms
            .map_or_else(String::new, |late| format!(", {late} ms after it was due"));
        let text = format!(
            "consumed '{}' at offset {}{late}",
            arrival.value, arrival.offset
        );
        output::row(format, &arrival, &text)?;
        if arrival.due_ms == Some(due) {
            return Ok(ExitCode::SUCCESS);
        }
    }
}

/// Sends a record to partition 0.
async fn send(
    producer: &mut Producer,
    value: &str,
    headers: Vec<Header<'_>>,
) -> anyhow::Result<Ack> {
    let record = Record {
        key: None,
        value: Some(value.as_bytes()),
        timestamp: time::now_ms(),
        headers,
    };
    let acks = producer.send(&[record], &|_| 0).await;
    acks.map_err(|failure| failure.error)?
        .pop()
        .context("the response is empty")
}
