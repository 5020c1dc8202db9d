//! Forwards held records with a job of the node, and kills the node and Kafka meanwhile. `make forward-soak` has the long run.
// pytestmark: slow
#![expect(clippy::print_stdout, reason = "the counts are what the run is for")]

use std::{
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::Duration,
};

use anyhow::{Context, ensure};
use compat_tests::{
    cluster::{self, Broker},
    ctl,
    kafka_peer::KafkaPeer,
    tool,
};
use rand::RngExt;
use serde_json::Value;
use tokio::time::sleep;

const TOPIC: &str = "orders";
/// How long records are due for each kill: half of it for a pause, and half for the restart.
const SECONDS_PER_KILL: u64 = 8;

fn program() -> anyhow::Result<PathBuf> {
    Ok(cluster::binary()?.with_file_name("chronosctl"))
}

/// Starts the program that produces held records to the node, and reads them from Kafka. The records are due over `seconds`.
fn start_load(
    node: &Broker,
    kafka: &KafkaPeer,
    records: u64,
    seconds: u64,
) -> anyhow::Result<Child> {
    Ok(Command::new(program()?)
        .args(["--bootstrap", &node.kafka, "--output", "json"])
        .args(["bench", "held", "--topic", TOPIC, "--partitions", "3"])
        .args(["--records", &records.to_string()])
        .args(["--after", "5s", "--window", &format!("{seconds}s")])
        .args(["--patience", "120s", "--read-from", &kafka.address()])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()?)
}

#[tokio::test(flavor = "multi_thread")]
async fn held_records_are_forwarded_once_and_never_early() -> anyhow::Result<()> {
    let records = tool::setting("CHRONOS_FORWARD_RECORDS", 20_000);
    let kills = tool::setting("CHRONOS_FORWARD_NODE_KILLS", 1);
    let mut node = Broker::start(&[])?;
    let mut kafka = KafkaPeer::start(&["num.partitions=3"]).await?;
    let kafka_address = kafka.address();
    for address in [&node.kafka, &kafka_address] {
        let create = ["-b", address, "topic", "create", TOPIC, "-p", "3"];
        tool::run(Command::new(program()?).args(create))?;
    }
    let start = ["forward", "start", TOPIC, "--to", &kafka_address];
    println!("{}", ctl::text(&node, &start)?);

    let load = start_load(&node, &kafka, records, 2 * kills * SECONDS_PER_KILL)?;
    for round in 0..2 * kills {
        let pause = rand::rng().random_range(500..SECONDS_PER_KILL * 1_000 - 500);
        sleep(Duration::from_millis(pause)).await;
        if round % 2 == 0 {
            println!("killing the node after {pause} ms");
            node.kill()?;
            node.restart()?;
        } else {
            println!("killing Kafka after {pause} ms");
            kafka.kill()?;
            kafka.restart().await?;
        }
    }
    let output = load.wait_with_output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    println!("{text}\n{}", ctl::text(&node, &["forward", "status"])?);
    let result: Value = serde_json::from_str(&text).context("no result of the load")?;
    for count in ["errors", "early", "missing", "duplicates"] {
        ensure!(result[count] == 0, "{count}: {}", result[count]);
    }
    Ok(())
}
