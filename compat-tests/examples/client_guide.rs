//! The program of docs/clients/rust.md. A test checks that the page has the same code.
#![expect(clippy::print_stdout, reason = "a short program for people")]
#![expect(clippy::disallowed_methods, reason = "it reads the clock")]

use std::{
    error::Error,
    time::{Duration, SystemTime},
};

use rdkafka::{
    ClientConfig, Message, Offset, TopicPartitionList,
    consumer::{BaseConsumer, Consumer},
    message::{Header, OwnedHeaders},
    producer::{FutureProducer, FutureRecord},
};

const TIMEOUT: Duration = Duration::from_secs(10);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut args = std::env::args().skip(1);
    let (servers, topic) = args
        .next()
        .zip(args.next())
        .ok_or("give an address and a topic")?;
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", &servers).set("acks", "all");
    let producer: FutureProducer = config.create()?;
    let started = i64::try_from(
        SystemTime::now()
            .duration_since(SystemTime::UNIX_EPOCH)?
            .as_millis(),
    )?;
    // Sends a record and waits for its ack.
    let send = async |key: &str, value: &str, pairs: &[(&str, &str)]| {
        let mut headers = OwnedHeaders::new();
        for &(name, text) in pairs {
            headers = headers.insert(Header {
                key: name,
                value: Some(text),
            });
        }
        let record = FutureRecord::to(&topic)
            .key(key)
            .payload(value)
            .headers(headers);
        producer
            .send(record, TIMEOUT)
            .await
            .map_err(|(error, _)| error)
    };
    let ann = ("chronos-schedule-key", "ann");
    let bob = ("chronos-schedule-key", "bob");
    send(
        "ann",
        "dentist at 9",
        &[ann, ("chronos-deliver-after", "1h")],
    )
    .await?;
    send("bob", "meeting", &[bob, ("chronos-deliver-after", "1h")]).await?;
    send("bob", "", &[bob, ("chronos-cancel", "key")]).await?;
    send("ann", "booked", &[("chronos-message-id", "booking-7")]).await?;
    send("ann", "booked", &[("chronos-message-id", "booking-7")]).await?;
    send(
        "ann",
        "dentist at 10",
        &[ann, ("chronos-deliver-after", "1s")],
    )
    .await?;
    let consumer: BaseConsumer = config.set("group.id", "unused").create()?;
    let metadata = consumer.fetch_metadata(Some(&topic), TIMEOUT)?;
    let mut from = TopicPartitionList::new();
    for partition in metadata.topics().first().ok_or("no topic")?.partitions() {
        from.add_partition_offset(&topic, partition.id(), Offset::Offset(started))?;
    }
    consumer.assign(&consumer.offsets_for_times(from, TIMEOUT)?)?;
    for record in &consumer {
        let record = record?;
        let key = str::from_utf8(record.key().unwrap_or_default())?;
        let value = str::from_utf8(record.payload().unwrap_or_default())?;
        println!("{key}: {value}");
        if value.starts_with("dentist") {
            break;
        }
    }
    Ok(())
}
