//! Checks that retention keeps records until a forward job has forwarded them, up to the limits of the settings.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::time::Duration;

use anyhow::ensure;
use compat_tests::{client, cluster::Broker, ctl, tool};
use proto::admin::v1::{self as pb, forward_service_client::ForwardServiceClient};
use rdkafka::{
    ClientConfig,
    consumer::Consumer,
    producer::{FutureProducer, FutureRecord, Producer},
};
use tonic::{Code, transport::Channel};

const TIMEOUT: Duration = Duration::from_secs(30);
const RECORDS: i64 = 10;
const SETTINGS: &str = "log.retention.check.interval.ms = 100\nlog.segment.delete.delay.ms = 0\n";

async fn connect(broker: &Broker) -> ForwardServiceClient<Channel> {
    let admin = format!("http://{}", broker.grpc);
    ForwardServiceClient::connect(admin).await.unwrap()
}

async fn produce(broker: &Broker) {
    let producer = client::producer(&broker.kafka, TIMEOUT).unwrap();
    for topic in ["orders", "other"] {
        for _ in 0..RECORDS {
            let record = FutureRecord::<(), _>::to(topic).payload("a");
            producer.send(record, TIMEOUT).await.unwrap();
        }
    }
}

fn first_offset(broker: &Broker, topic: &str) -> anyhow::Result<i64> {
    let consumer = client::consumer(&broker.kafka, topic, rdkafka::Offset::Beginning)?;
    Ok(consumer.fetch_watermarks(topic, 0, TIMEOUT)?.0)
}

/// Waits until retention has removed all records below `offset`.
async fn removed_to(broker: &Broker, topic: &str, offset: i64) {
    let removed = tool::eventually(TIMEOUT, || {
        let first = first_offset(broker, topic)?;
        ensure!(first == offset, "{topic} begins at {first}");
        Ok(())
    });
    removed.await.unwrap();
}

async fn report(broker: &Broker, next_offset: i64) -> pb::ForwardJob {
    let mut jobs = connect(broker).await;
    let request = pb::GetForwardJobRequest { job_id: "j".into() };
    let job = jobs.get_forward_job(request).await.unwrap().into_inner();
    let mut job = job.job.unwrap();
    let mut partition = job.partitions.remove(0);
    assert_eq!(partition.topic, "orders");
    partition.next_offset = Some(next_offset);
    let request = pb::ReportForwardProgressRequest {
        job_id: "j".into(),
        worker: Some(pb::ForwardWorker {
            worker_id: "w".into(),
            ..pb::ForwardWorker::default()
        }),
        records: next_offset,
        partitions: vec![partition],
        job_create_time: job.create_time,
        ..pb::ReportForwardProgressRequest::default()
    };
    let reported = jobs.report_forward_progress(request).await.unwrap();
    reported.into_inner().job.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_kept_until_they_are_forwarded() {
    let mut broker = Broker::start_with_config(SETTINGS).unwrap();
    for topic in ["orders", "other"] {
        let settings = [("retention.ms", "1")];
        client::create_topic(&broker.kafka, topic, &settings)
            .await
            .unwrap();
    }
    let options = pb::ForwardJobOptions {
        topics: vec!["ord*".into()],
        bootstrap_servers: "kafka:9092".into(),
        external_worker: true,
        ..pb::ForwardJobOptions::default()
    };
    let mut create = pb::CreateForwardJobRequest {
        replace: false,
        job_id: "j".into(),
        options: Some(options),
    };
    let mut jobs = connect(&broker).await;
    for _ in 0..2 {
        jobs.create_forward_job(create.clone()).await.unwrap();
    }
    create.options.as_mut().unwrap().all_records = true;
    let refused = jobs.create_forward_job(create).await.unwrap_err();
    assert_eq!(refused.code(), Code::AlreadyExists);

    // The topic `other` shows when retention has looked at both.
    produce(&broker).await;
    removed_to(&broker, "other", RECORDS).await;
    assert_eq!(first_offset(&broker, "orders").unwrap(), 0);

    // A node that has just started does not know the progress from a worker.
    report(&broker, 4).await;
    broker.stop().unwrap();
    broker.restart().unwrap();
    produce(&broker).await;
    removed_to(&broker, "other", 2 * RECORDS).await;
    assert_eq!(first_offset(&broker, "orders").unwrap(), 0);
    let job = report(&broker, 4).await;
    assert_eq!((job.records, job.behind), (4, 2 * RECORDS - 4));
    assert!(job.retained_bytes > 0 && job.lag.is_some(), "{job:?}");

    let job = report(&broker, 2 * RECORDS).await;
    assert_eq!((job.records, job.behind, job.lag), (2 * RECORDS, 0, None));
    removed_to(&broker, "orders", 2 * RECORDS).await;

    // At the limit, records are removed although they are not forwarded.
    produce(&broker).await;
    removed_to(&broker, "other", 3 * RECORDS).await;
    assert_eq!(first_offset(&broker, "orders").unwrap(), 2 * RECORDS);
    let settings = format!("{SETTINGS}forward.retention.ms = 1\n");
    std::fs::write(broker.config_path(), settings).unwrap();
    ctl::text(&broker, &["config", "reload"]).unwrap();
    removed_to(&broker, "orders", 3 * RECORDS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_behind_an_open_transaction_are_kept() {
    let broker = Broker::start_with_config(SETTINGS).unwrap();
    for command in [
        "topic create orders -p 1 -c retention.ms=1",
        "topic create other -p 1 -c retention.ms=1",
        "forward start orders --job j --to kafka:9092 --external-worker",
    ] {
        ctl::text(&broker, &command.split(' ').collect::<Vec<_>>()).unwrap();
    }
    let open: FutureProducer = ClientConfig::new()
        .set("bootstrap.servers", &broker.kafka)
        .set("transactional.id", "open")
        .create()
        .unwrap();
    open.init_transactions(TIMEOUT).unwrap();
    open.begin_transaction().unwrap();
    let record = FutureRecord::<(), _>::to("orders").payload("a");
    open.send(record, TIMEOUT).await.unwrap();
    for round in 1..=2 {
        produce(&broker).await;
        removed_to(&broker, "other", round * RECORDS).await;
    }
    assert_eq!(first_offset(&broker, "orders").unwrap(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_some_records_keeps_the_others_until_they_are_forwarded() {
    let broker = Broker::start_with_config("log.retention.check.interval.ms = 3000\n").unwrap();
    let run = |command: &str| ctl::text(&broker, &command.split(' ').collect::<Vec<_>>()).unwrap();
    run("topic create orders -p 1 -c retention.ms=1");
    run("topic create other -p 1 -c retention.ms=1");
    run("forward start orders --job j --to kafka:9092 --external-worker");
    produce(&broker).await;
    report(&broker, RECORDS).await;
    removed_to(&broker, "orders", RECORDS).await;
    // The last retention pass has found nothing to keep.
    produce(&broker).await;
    run(&format!("topic trim orders -p 0 --before {}", RECORDS + 1));
    assert_eq!(first_offset(&broker, "orders").unwrap(), RECORDS + 1);
}

/// The report stands for a job that has forwarded records which a power loss then removed from the log.
#[tokio::test(flavor = "multi_thread")]
async fn progress_beyond_the_log_stays_lowered_after_another_kill() {
    let mut broker = Broker::start(&[]).unwrap();
    for command in [
        "topic create orders -p 1",
        "forward start orders --job j --to kafka:9092 --external-worker",
    ] {
        ctl::text(&broker, &command.split(' ').collect::<Vec<_>>()).unwrap();
    }
    produce(&broker).await;
    report(&broker, RECORDS + 5).await;
    broker.stop().unwrap();
    broker.restart().unwrap();
    produce(&broker).await;
    broker.kill().unwrap();
    broker.restart().unwrap();
    let request = pb::GetForwardJobRequest { job_id: "j".into() };
    let found = connect(&broker).await.get_forward_job(request).await;
    let job = found.unwrap().into_inner().job.unwrap();
    assert_eq!(job.partitions[0].next_offset, Some(RECORDS));
}
