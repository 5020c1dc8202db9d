//! Runs clients, Kafka's tools and Kafka Streams with three nodes. `make test` runs a part of them, `make test-cluster` all.
#![expect(clippy::print_stdout, reason = "what each step said")]

use std::process::Command;

use compat_tests::{cluster, nodes::Nodes, suites, tool};

const HERE: &str = env!("CARGO_MANIFEST_DIR");
/// Clients and parts of their scenarios.
type Runs = &'static [(&'static str, &'static str)];
/// The runs of `make test`: coordinators and partitions are on several nodes.
const SOME: Runs = &[
    ("confluent-kafka", "groups"),
    ("confluent-kafka", "transactions"),
];
const ALL: Runs = &[
    ("confluent-kafka", ""),
    ("kafka-python", ""),
    ("aiokafka", ""),
    ("kcat", ""),
    ("kafkajs", ""),
    ("kafka-clients", ""),
    ("franz-go", ""),
    ("sarama", ""),
];

fn is_long() -> bool {
    tool::setting("CHRONOS_CLUSTER_ALL", 0) > 0
}

#[test]
fn clients_work_with_three_nodes() {
    let cluster = Nodes::start(&suites::SETTINGS).unwrap();
    let runs = if is_long() { ALL } else { SOME };
    let failed = runs.iter().filter(|(client, part)| {
        let printed = suites::run(&cluster.bootstrap(), client, part);
        let failed = printed.is_err();
        println!("{}", printed.unwrap_or_else(|error| error.to_string()));
        failed
    });
    let failed: Vec<_> = failed.collect();
    assert!(failed.is_empty(), "{failed:?}\n{}", cluster.logs());
}

#[test]
fn kafkas_tools_work_with_three_nodes() {
    let cluster = Nodes::start(&[]).unwrap();
    let mut tools = Command::new("python3");
    tools.args(["-B", &format!("{HERE}/tools/kafka-tools.py")]);
    tools.arg(cluster.bootstrap());
    if !is_long() {
        tools.args(["--only", "replicas"]);
    }
    let printed = tool::run(&mut tools);
    println!(
        "{}",
        printed.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()))
    );
}

#[test]
fn totals_of_words_are_exact_when_streams_and_nodes_are_killed() {
    if !is_long() {
        return;
    }
    let program = format!("{HERE}/streams/word_count.py");
    let mut command = Command::new(tool::python().unwrap());
    command.args(["-B", &program, "--cluster", "--rounds", "3"]);
    command.env("CHRONOSDB_BIN", cluster::binary().unwrap());
    println!("{}", tool::run(&mut command).unwrap());
}
