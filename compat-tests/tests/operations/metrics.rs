//! Checks that Prometheus can read `/metrics`, that the number of label values is limited, and that the health pages
//! are right.

use std::{
    collections::BTreeSet,
    io::Write,
    process::{Command, Stdio},
    time::Duration,
};

use compat_tests::{client, cluster::Broker, ctl, tool};
use rdkafka::TopicPartitionList;

/// All labels that metrics may have. A new one needs a decision about its number of values.
const LABELS: [&str; 11] = [
    "api",
    "direction",
    "error",
    "group",
    "le",
    "reason",
    "replay_job",
    "result",
    "state",
    "topic",
    "version",
];
/// The topics with a label value of their own, and one value that all others share.
const TOPICS_MAX: usize = 201;
/// The pairs of group and topic with label values of their own, and one pair that all others share.
const LAGS_MAX: usize = 501;
const SERIES_MAX: usize = 5_000;

/// Commits offsets for a group without members.
async fn commit(broker: &Broker, group: &str, offsets: &[(&str, i64)]) -> anyhow::Result<()> {
    let mut list = TopicPartitionList::new();
    for (topic, offset) in offsets {
        list.add_partition_offset(topic, 0, rdkafka::Offset::Offset(*offset))?;
    }
    client::commit(&broker.kafka, group, &list).await
}

/// Reads the page with Prometheus' own Python parser after records were sent to 300 topics.
// pytest: slow
#[tokio::test]
async fn the_page_parses_and_has_no_unbounded_labels() {
    let broker = Broker::start(&[]).unwrap();
    for i in 0..300 {
        client::create_topic(&broker.kafka, &format!("topic-{i}"), &[])
            .await
            .unwrap();
    }
    let producer = client::producer(&broker.kafka, Duration::from_secs(10)).unwrap();
    for i in 0..300 {
        let topic = format!("topic-{i}");
        let record = rdkafka::producer::FutureRecord::<(), _>::to(&topic).payload("x");
        producer
            .send(record, Duration::from_secs(10))
            .await
            .unwrap();
    }
    let names: Vec<String> = (0..300).map(|i| format!("topic-{i}")).collect();
    let offsets: Vec<(&str, i64)> = names.iter().map(|name| (name.as_str(), 0)).collect();
    for group in ["a", "b", "c"] {
        commit(&broker, group, &offsets).await.unwrap();
    }
    let (status, page) = tool::http_get(&broker.http, "/metrics").unwrap();
    assert_eq!(status, 200);

    let suite = concat!(env!("CARGO_MANIFEST_DIR"), "/suites/python/metrics.py");
    let mut parser = Command::new(tool::python().unwrap())
        .args(["-B", suite])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    parser
        .stdin
        .take()
        .unwrap()
        .write_all(page.as_bytes())
        .unwrap();
    let parsed = parser.wait_with_output().unwrap();
    assert!(parsed.status.success());
    let samples = String::from_utf8(parsed.stdout).unwrap();
    let samples = samples.lines().map(|l| l.split('\t').collect());
    // Each lag in offsets has a second series in records.
    let (records, samples): (Vec<Vec<&str>>, Vec<_>) =
        samples.partition(|sample: &Vec<_>| sample[0] == "chronos_group_lag_records");
    assert_eq!(records.len(), LAGS_MAX);
    assert!(
        (20..SERIES_MAX).contains(&samples.len()),
        "{}",
        samples.len()
    );

    let mut topics = BTreeSet::new();
    for sample in &samples {
        for label in &sample[1..] {
            let (name, value) = label.split_once('=').unwrap();
            assert!(LABELS.contains(&name), "label {name} of {}", sample[0]);
            if name == "topic" && !sample[0].starts_with("chronos_group") {
                topics.insert(value);
            }
        }
    }
    assert!(
        topics.contains("_other") && topics.len() <= TOPICS_MAX,
        "{}",
        topics.len()
    );
    let lags = samples
        .iter()
        .filter(|s| s[0] == "chronos_group_lag_offsets");
    assert_eq!(lags.count(), LAGS_MAX);
    for name in [
        "chronos_kafka_request_duration_seconds_bucket",
        "chronos_kafka_request_bytes_total",
        "chronos_topic_records_total",
        "chronos_log_size_bytes",
        "chronos_group_rebalance_duration_seconds_bucket",
        "chronos_group_load_seconds_total",
        "chronos_schedule_pending_messages",
        "chronos_schedule_delivery_lateness_seconds_bucket",
        "process_resident_memory_bytes",
    ] {
        // The metrics of held records have values only while there are held records.
        let there = samples.iter().any(|sample| sample[0] == name);
        assert!(there || name.contains("pending"), "{name} is missing");
    }
}

#[tokio::test]
async fn pending_records_are_counted_until_they_fire() {
    let broker = Broker::start(&[]).unwrap();
    let producer = client::producer(&broker.kafka, Duration::from_secs(10)).unwrap();
    client::send_held(&producer, "t", "v", tool::now_ms() + 3_000)
        .await
        .unwrap();
    let page = || tool::http_get(&broker.http, "/metrics").map(|(_, page)| page);
    let pending = "chronos_schedule_pending_messages{topic=\"t\"} 1";
    assert!(page().unwrap().contains(pending));
    tool::eventually(Duration::from_secs(10), || {
        let page = page()?;
        let fired = page.contains("chronos_schedule_delivered_total{topic=\"t\"} 1");
        anyhow::ensure!(fired && !page.contains(pending), "{page}");
        Ok(())
    })
    .await
    .unwrap();
}

/// Checks that one commit is counted, that the lag follows new records, and that both are there after a restart.
#[tokio::test]
async fn groups_are_counted_with_their_lag() {
    let mut broker = Broker::start(&[]).unwrap();
    client::create_topic(&broker.kafka, "t", &[]).await.unwrap();
    let producer = client::producer(&broker.kafka, Duration::from_secs(10)).unwrap();
    for _ in 0..5 {
        let record = rdkafka::producer::FutureRecord::<(), _>::to("t").payload("x");
        producer
            .send(record, Duration::from_secs(10))
            .await
            .unwrap();
    }
    commit(&broker, "g", &[("t", 2)]).await.unwrap();
    let page = |broker: &Broker| tool::http_get(&broker.http, "/metrics").unwrap().1;
    let scraped = page(&broker);
    for line in [
        "chronos_groups{state=\"Empty\"} 1",
        "chronos_group_offsets 1",
        "chronos_group_commits_total 1",
        "chronos_group_committed_offsets_total 1",
        "chronos_group_lag_offsets{group=\"g\",topic=\"t\"} 3",
    ] {
        assert!(scraped.contains(line), "{line}: {scraped}");
    }
    broker.kill().unwrap();
    broker.restart().unwrap();
    tool::eventually(Duration::from_secs(10), || {
        let scraped = page(&broker);
        for line in [
            "chronos_group_loaded_records_total 1",
            "chronos_group_lag_offsets{group=\"g\",topic=\"t\"} 3",
        ] {
            anyhow::ensure!(scraped.contains(line), "{line}: {scraped}");
        }
        Ok(())
    })
    .await
    .unwrap();
}

#[test]
fn health_readiness_and_version_answer() {
    let broker = Broker::start(&[]).unwrap();
    let (status, body) = tool::http_get(&broker.http, "/healthz").unwrap();
    assert_eq!((status, body.as_str()), (200, "ok\n"));
    let (status, body) = tool::http_get(&broker.http, "/readyz").unwrap();
    assert_eq!(
        (status, body.as_str()),
        (200, r#"{"ready":true,"reasons":[]}"#)
    );
    let (status, pages) = tool::http_get(&broker.http, "/").unwrap();
    assert!(status == 404 && pages.contains("/metrics"), "{pages}");
    let (status, _) = tool::http_get(&broker.http, "/version").unwrap();
    assert_eq!(status, 200);
    assert_eq!(tool::http_get(&broker.http, "/nothing").unwrap().0, 404);
}

/// The alert rules and the dashboard may use only metrics that the page has.
#[tokio::test]
async fn all_metrics_of_the_alerts_and_the_dashboard_exist() {
    // The second listener has a certificate, so that its metrics exist.
    let files = tempfile::tempdir().unwrap();
    tool::make_certificates(files.path(), &[]).unwrap();
    let keystore = format!("ssl.keystore.location={}/node.pem", files.path().display());
    let broker = Broker::start(&[
        "listeners=PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0",
        &keystore,
        "log.retention.check.interval.ms=100",
    ])
    .unwrap();
    let limit = [("chronos.schedule.max.deliveries.per.second", "1000")];
    client::create_topic(&broker.kafka, "t", &limit)
        .await
        .unwrap();
    let producer = client::producer(&broker.kafka, Duration::from_secs(10)).unwrap();
    let later = tool::now_ms() + 3_600_000;
    client::send_held(&producer, "t", "x", later).await.unwrap();
    commit(&broker, "g", &[("t", 0)]).await.unwrap();
    // The job runs for a while, so that its metrics exist.
    for value in ["1", "2", "3", "4", "5", "6", "7", "8"] {
        ctl::rows(&broker, &["produce", "t", "-v", value]).unwrap();
    }
    ctl::rows(&broker, &["group", "setup", "queue", "--topic", "t"]).unwrap();
    ctl::rows(&broker, &["topic", "alter", "t", "-c", "retention.ms=1"]).unwrap();
    let has_age = tool::eventually(Duration::from_mins(1), || {
        let (_, page) = tool::http_get(&broker.http, "/metrics")?;
        anyhow::ensure!(page.contains("unfinished_age_seconds{group=\"queue\"}"));
        anyhow::ensure!(page.contains("chronosctl group delete queue"));
        Ok(())
    });
    has_age.await.unwrap();
    ctl::rows(&broker, &["topic", "create", "u", "-p", "1"]).unwrap();
    let slow = ["--into", "u", "--records-per-second", "1"];
    ctl::rows(&broker, &[&["replay", "start", "t"][..], &slow].concat()).unwrap();
    let pull = [
        "pull",
        "start",
        "in",
        "--from",
        "127.0.0.1:1",
        "--external-worker",
    ];
    ctl::rows(&broker, &pull).unwrap();
    let forward = ["forward", "start", "t", "--to", "127.0.0.1:1"];
    ctl::text(&broker, &[&forward[..], &["--external-worker"]].concat()).unwrap();
    // The command calls the admin API, so that its metrics exist.
    ctl::rows(&broker, &["cluster", "info"]).unwrap();
    let (_, page) = tool::http_get(&broker.http, "/metrics").unwrap();
    let mut asked = BTreeSet::new();
    for file in ["alerts.yml", "grafana/chronosdb.json"] {
        let path = format!("{}/../deploy/{file}", env!("CARGO_MANIFEST_DIR"));
        let text = std::fs::read_to_string(path).unwrap();
        let words = text.split(|c: char| !(c.is_ascii_alphanumeric() || c == '_'));
        let names = words.filter(|w| w.starts_with("chronos_") || w.starts_with("process_"));
        asked.extend(names.map(|name| name.trim_end_matches("_bucket").to_owned()));
    }
    assert!(asked.len() > 20, "{asked:?}");
    for name in asked {
        assert!(page.contains(&format!("# TYPE {name} ")), "{name}");
    }
}
