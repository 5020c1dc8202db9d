//! Manages forward jobs as a user does: the node starts their workers, which write to a real Apache Kafka.

use std::{fs, process::Command, time::Duration};

use anyhow::{Context, ensure};
use compat_tests::{
    client,
    cluster::Broker,
    ctl,
    kafka_peer::KafkaPeer,
    tool::{self, eventually},
};
use rdkafka::{
    message::{Header, OwnedHeaders},
    producer::FutureRecord,
};
use serde_json::Value;

/// Waits until the status of the only job meets a condition.
async fn status(node: &Broker, is_met: impl Fn(&Value) -> bool) -> anyhow::Result<Value> {
    let met = eventually(Duration::from_secs(30), || {
        let rows = ctl::rows(node, &["forward", "status"])?;
        let job = rows.into_iter().next().context("no job")?;
        ensure!(is_met(&job), "{job}");
        Ok(job)
    });
    met.await
}

// pytest: slow
#[tokio::test(flavor = "multi_thread")]
async fn a_job_forwards_until_it_is_stopped() -> anyhow::Result<()> {
    let mut node = Broker::start(&[])?;
    let mut kafka = KafkaPeer::start(&["auto.create.topics.enable=false"]).await?;
    let to = kafka.address();
    for topic in ["orders", "other"] {
        client::create_topic(&node.kafka, topic, &[]).await?;
        client::create_topic(&to, topic, &[]).await?;
    }
    let start = ["forward", "start", "ord*", "--to", &to];
    let started = ctl::text(&node, &start)?;
    let expected = format!("forwarding delivered records of ord* to {to}, exactly once");
    ensure!(started.starts_with(&expected), "{started}");
    client::send_soon(&node.kafka, "orders", "a").await?;
    client::send_soon(&node.kafka, "other", "x").await?;
    kafka.has_values("orders", &["a"]).await?;
    status(&node, |job| job["records"] == 1 && job["behind"] == 0).await?;

    // A paused job keeps its records for later, also if the node starts again.
    let paused = ctl::rows(&node, &["forward", "pause"])?;
    assert_eq!(paused[0]["state"], "paused");
    status(&node, |job| job["worker_process_id"].is_null()).await?;
    client::send_soon(&node.kafka, "orders", "b").await?;
    status(&node, |job| job["behind"].as_i64() > Some(0)).await?;
    node.kill()?;
    node.restart()?;
    status(&node, |job| job["state"] == "paused").await?;
    kafka.has_values("orders", &["a"]).await?;
    ctl::text(&node, &["forward", "resume", "default"])?;
    kafka.has_values("orders", &["a", "b"]).await?;

    // Problems are told while they last.
    client::create_topic(&node.kafka, "ordinary", &[]).await?;
    client::send_soon(&node.kafka, "ordinary", "c").await?;
    let problem = |job: &Value| job["partitions"][1]["problem"].to_string();
    status(&node, |job| problem(job).contains("no such topic")).await?;
    client::create_topic(&to, "ordinary", &[]).await?;
    kafka.has_values("ordinary", &["c"]).await?;
    status(&node, |job| problem(job) == "null").await?;
    kafka.kill()?;
    client::send_soon(&node.kafka, "orders", "d").await?;
    status(&node, |job| job["problem"].to_string().contains("refused")).await?;
    kafka.restart().await?;
    kafka.has_values("orders", &["a", "b", "d"]).await?;
    status(&node, |job| job["problem"].is_null()).await?;

    // A job that is stopped continues when it is started again.
    ctl::text(&node, &["forward", "stop"])?;
    client::send_soon(&node.kafka, "orders", "e").await?;
    let none = ctl::refused(&node, &["forward", "stop"])?;
    ensure!(none.contains("there is no job"), "{none}");
    ctl::text(&node, &start)?;
    kafka.has_values("orders", &["a", "b", "d", "e"]).await?;
    kafka.has_values("other", &[]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_start_of_a_job_tells_what_is_wrong() -> anyhow::Result<()> {
    let node = Broker::start(&[])?;
    let start = ["forward", "start", "orders", "--to", "127.0.0.1:1"];
    let refused = ctl::refused(&node, &[&start[..], &["-c", "sasl.password=x"]].concat())?;
    ensure!(refused.contains("=file:PATH"), "{refused}");
    let started = ctl::text(&node, &start)?;
    ensure!(started.contains("Connection refused"), "{started}");
    let again = ctl::refused(&node, &[&start[..], &["--all-records"]].concat())?;
    ensure!(again.contains("JOB_EXISTS"), "{again}");
    ctl::text(&node, &["forward", "stop", "--force"])?;

    // The worker explains a missing file, and continues when it is there.
    let file = node.scratch().join("password");
    let password = format!("sasl.password=file:{}", file.display());
    let started = ctl::text(&node, &[&start[..], &["-c", &password]].concat())?;
    ensure!(started.contains("cannot read"), "{started}");
    fs::write(&file, "x")?;
    let is_read = |job: &Value| job["problem"].to_string().contains("Connection refused");
    status(&node, is_read).await?;
    Ok(())
}

// pytest: slow
#[tokio::test(flavor = "multi_thread")]
async fn a_job_notices_a_restored_log_that_has_grown_again() -> anyhow::Result<()> {
    restore_and_forward(false).await
}

// pytest: slow
#[tokio::test(flavor = "multi_thread")]
async fn a_job_notices_a_restored_log_that_holds_a_record_at_its_last_offset() -> anyhow::Result<()>
{
    restore_and_forward(true).await
}

/// Restores a copy of the folder, and lets the log grow beyond the job's progress. With `is_shifted`, held records get the offsets of deliveries.
async fn restore_and_forward(is_shifted: bool) -> anyhow::Result<()> {
    let mut node = Broker::start(&[])?;
    let kafka = KafkaPeer::start(&["num.partitions=1"]).await?;
    client::create_topic(&node.kafka, "orders", &[]).await?;
    ctl::text(
        &node,
        &["forward", "start", "orders", "--to", &kafka.address()],
    )?;
    hold_briefly(&node, "a").await?;
    status(&node, |job| job["records"] == 1).await?;
    ctl::text(&node, &["forward", "pause"])?;
    node.stop()?;
    let backup = node.scratch().join("backup");
    tool::run(
        Command::new("cp")
            .arg("-a")
            .arg(node.data_dir())
            .arg(&backup),
    )?;
    node.restart()?;
    ctl::text(&node, &["forward", "resume"])?;
    hold_briefly(&node, "b").await?;
    kafka.has_values("orders", &["a", "b"]).await?;
    hold_briefly(&node, "c").await?;
    kafka.has_values("orders", &["a", "b", "c"]).await?;

    node.stop()?;
    fs::remove_dir_all(node.data_dir())?;
    tool::run(Command::new("mv").arg(backup).arg(node.data_dir()))?;
    node.restart()?;
    hold_briefly(&node, "d").await?;
    status(&node, |job| job["behind"].as_i64() > Some(0)).await?;
    if is_shifted {
        client::warm_up(&node.kafka, "orders")?;
    }
    hold_briefly(&node, "e").await?;
    status(&node, |job| {
        job.pointer("/partitions/0/end_offset")
            .and_then(Value::as_i64)
            == Some(6 + i64::from(is_shifted))
    })
    .await?;
    ctl::text(&node, &["forward", "resume"])?;
    kafka.has_values("orders", &["a", "b", "c", "d", "e"]).await
}

/// Produces a record that takes two offsets. With an absolute time, it could be due on arrival, and take one.
async fn hold_briefly(node: &Broker, value: &str) -> anyhow::Result<()> {
    let delay = Header {
        key: "chronos-deliver-after",
        value: Some("300ms"),
    };
    let record = FutureRecord::<(), _>::to("orders")
        .payload(value)
        .headers(OwnedHeaders::new().insert(delay));
    let producer = client::producer(&node.kafka, Duration::from_secs(10))?;
    producer
        .send(record, Duration::ZERO)
        .await
        .map_err(|(error, _)| error)?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_settings_do_not_take_topics_from_a_job_of_the_command_line() -> anyhow::Result<()> {
    let node = Broker::start_with_config("")?;
    ctl::text(
        &node,
        &["forward", "start", "orders", "--to", "127.0.0.1:1"],
    )?;
    let define = |topics: &str| {
        let settings =
            format!("forward.bootstrap.servers = '127.0.0.1:1'\nforward.topics = '{topics}'");
        fs::write(node.config_path(), settings)?;
        ctl::text(&node, &["config", "reload"])
    };
    define("payments")?;
    let is_logged = || {
        ensure!(
            node.log()
                .contains("a job with this name forwards other topics")
        );
        Ok(())
    };
    eventually(Duration::from_secs(30), is_logged).await?;
    status(&node, |job| job["topics"][0] == "orders").await?;
    define("ord*, payments")?;
    status(&node, |job| job["topics"][1] == "payments").await?;
    Ok(())
}
