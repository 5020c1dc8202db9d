//! The test of docs/clients/rust.md, with the paths of the programs that were built.

use std::{
    collections::HashMap,
    error::Error,
    io::{BufRead, BufReader},
    process::{Command, Stdio},
    time::Duration,
};

use rdkafka::{
    ClientConfig, Message,
    consumer::{BaseConsumer, Consumer},
    message::{Header, OwnedHeaders},
    producer::{FutureProducer, FutureRecord},
};

#[tokio::test]
async fn the_reminder_comes_after_three_days() -> Result<(), Box<dyn Error>> {
    let node = Command::new(super::built("chronosdb"))
        .arg("--for-tests")
        .stdout(Stdio::piped())
        .spawn()?;
    let mut line = String::new();
    BufReader::new(node.stdout.ok_or("no output")?).read_line(&mut line)?;
    let addresses: HashMap<String, String> = serde_json::from_str(&line)?;
    let (kafka, grpc, timeout) = (
        &addresses["kafka"],
        &addresses["grpc"],
        Duration::from_secs(10),
    );
    let mut config = ClientConfig::new();
    let producer: FutureProducer = config.set("bootstrap.servers", kafka).create()?;
    let later = OwnedHeaders::new().insert(Header {
        key: "chronos-deliver-after",
        value: Some("3d"),
    });
    let reminder = FutureRecord::<(), _>::to("reminders")
        .payload("call Ada")
        .headers(later);
    producer
        .send(reminder, timeout)
        .await
        .map_err(|(error, _)| error)?;

    let step = [
        "--bootstrap",
        kafka,
        "--admin",
        grpc,
        "clock",
        "advance",
        "3d",
    ];
    assert!(
        Command::new(super::built("chronosctl"))
            .args(step)
            .status()?
            .success()
    );

    config
        .set("group.id", "test")
        .set("fetch.wait.max.ms", "10");
    let consumer: BaseConsumer = config.set("auto.offset.reset", "earliest").create()?;
    consumer.subscribe(&["reminders"])?;
    let arrived = (0..10).find_map(|_| consumer.poll(timeout));
    let record = arrived.ok_or("no record")??;
    assert_eq!(record.payload(), Some("call Ada".as_bytes()));
    Ok(())
}
