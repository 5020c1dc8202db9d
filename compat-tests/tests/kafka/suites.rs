//! Runs the scenarios in `suites/SCENARIOS.md` with each client.
#![expect(clippy::print_stdout, reason = "what each scenario said")]
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test that cannot go on has failed"
)]

use compat_tests::{cluster::Broker, suites};

fn passes(client: &str) {
    let broker = Broker::start(&suites::SETTINGS).unwrap();
    let printed = suites::run(&broker.kafka, client, "");
    println!(
        "{}",
        printed.unwrap_or_else(|error| panic!("{error}\n{}", broker.log()))
    );
}

#[test]
fn confluent_kafka_for_python() {
    passes("confluent-kafka");
}

#[test]
fn kafka_python() {
    passes("kafka-python");
}

#[test]
fn aiokafka() {
    passes("aiokafka");
}

#[test]
fn kcat() {
    passes("kcat");
}

#[test]
fn kafkajs() {
    passes("kafkajs");
}

#[test]
fn kafka_clients_for_java() {
    passes("kafka-clients");
}

#[test]
fn franz_go() {
    passes("franz-go");
}

#[test]
fn sarama() {
    passes("sarama");
}
