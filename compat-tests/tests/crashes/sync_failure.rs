//! Lets a sync fail. No record may be acked after that, and all earlier acked records must be there after a restart.

use std::time::Duration;

use compat_tests::{client, cluster::Broker, failing_calls::FailingCalls, tool};
use rdkafka::producer::FutureRecord;

const TOPIC: &str = "sync";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_sync_stops_the_acks_and_loses_nothing_acked() {
    let mut broker = Broker::start(&[]).unwrap();
    let producer = client::producer(&broker.kafka, Duration::from_secs(3)).unwrap();
    let send = |value: String| {
        let producer = &producer;
        async move {
            let record = FutureRecord::<(), _>::to(TOPIC)
                .payload(&value)
                .partition(0);
            producer.send(record, Duration::ZERO).await.is_ok()
        }
    };
    for i in 0..50 {
        assert!(send(format!("acked {i}")).await);
    }
    let strace = FailingCalls::attach(broker.pid(), "fdatasync", "EIO");
    let Some(strace) = strace else {
        return;
    };
    assert!(
        !send("never acked".into()).await,
        "an ack after a failed sync"
    );
    let (status, why) = tool::http_get(&broker.http, "/readyz").unwrap();
    assert_eq!(status, 503, "{why}");
    assert!(why.contains("sync-0"), "{why}");
    let (_, metrics) = tool::http_get(&broker.http, "/metrics").unwrap();
    let offline = r#"chronos_partitions{state="offline"} 1"#;
    assert!(metrics.contains(offline), "the alert must see it");
    drop(strace);
    // The disk works again, but it is unknown what the failed sync has written. So a restart is necessary.
    assert!(!send("never acked either".into()).await);
    broker.kill().unwrap();
    broker.restart().unwrap();
    let found = client::read_all(&broker.kafka, TOPIC, Duration::from_secs(10)).unwrap();
    let acked: Vec<_> = found
        .iter()
        .filter(|f| f.value.starts_with("acked"))
        .collect();
    assert_eq!(acked.len(), 50);
    let patient = client::producer(&broker.kafka, Duration::from_secs(10)).unwrap();
    let record = FutureRecord::<(), _>::to(TOPIC)
        .payload("after")
        .partition(0);
    patient.send(record, Duration::from_secs(10)).await.unwrap();
}
