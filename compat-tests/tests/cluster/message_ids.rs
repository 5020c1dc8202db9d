//! Checks that only a node that still leads a partition decides about duplicates.

use std::time::Duration;

use compat_tests::nodes::Nodes;
use rdkafka::{
    ClientConfig,
    message::{Header, OwnedHeaders},
    producer::{FutureProducer, FutureRecord},
};
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread")]
async fn a_duplicate_is_acked_when_each_replica_in_sync_still_follows() {
    // The paused node stays in the ISR.
    let cluster = Nodes::start(&["cluster.session.timeout.ms=300000"]).unwrap();
    let commands = ["topic create t -p 1", "cluster move t-0 --to 1,2,3"];
    cluster.run(&commands).await.unwrap();
    cluster
        .run(&["cluster drain 2", "cluster drain 3"])
        .await
        .unwrap();
    let producer: FutureProducer = ClientConfig::new()
        .set("bootstrap.servers", &cluster.brokers[0].kafka)
        .create()
        .unwrap();
    let send = || {
        let headers = OwnedHeaders::new().insert(Header {
            key: "chronos-message-id",
            value: Some("m1"),
        });
        let record = FutureRecord::<(), _>::to("t").payload("v");
        producer.send(record.headers(headers), TIMEOUT)
    };
    send().await.unwrap();

    cluster.brokers[2].signal("-STOP").unwrap();
    let mut duplicate = std::pin::pin!(send());
    let early = timeout(Duration::from_secs(1), &mut duplicate).await;
    cluster.brokers[2].signal("-CONT").unwrap();
    assert!(early.is_err(), "another node may have led meanwhile");
    assert_eq!(duplicate.await.unwrap().offset, 0);
}
