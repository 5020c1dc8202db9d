//! Forwards from three nodes to Kafka. `make forward-soak` has the long run.
#![expect(clippy::print_stdout, reason = "the counts are what the run is for")]

use std::process::Command;

use compat_tests::{cluster, kafka_peer::KafkaPeer, tool};

#[tokio::test]
async fn forward_jobs_and_their_status_belong_to_the_cluster() {
    let kafka = KafkaPeer::start(&["num.partitions=3"]).await.unwrap();
    let rounds = tool::setting("CHRONOS_FORWARD_ROUNDS", 1).to_string();
    let program = concat!(env!("CARGO_MANIFEST_DIR"), "/faults/forward_cluster.py");
    let mut command = Command::new(tool::python().unwrap());
    command.args(["-B", program, &kafka.address(), "--rounds", &rounds]);
    command.env("CHRONOSDB_BIN", cluster::binary().unwrap());
    println!("{}", tool::run(&mut command).unwrap());
}
