//! Compares the node with Apache Kafka: its responses to the same requests, and Kafka's own tools without changes.
#![expect(clippy::print_stdout, reason = "what each case or step said")]
#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::process::Command;

use compat_tests::{
    cluster::{self, Broker},
    tool,
};

const HERE: &str = env!("CARGO_MANIFEST_DIR");

fn python(script: &str) -> Command {
    let mut command = Command::new("python3");
    command.arg("-B").arg(format!("{HERE}/{script}"));
    command.env("CHRONOSDB_BIN", cluster::binary().unwrap());
    command
}

fn oracle(arguments: &[&str]) {
    let report = tool::run(python("oracle/oracle.py").args(arguments)).unwrap();
    println!("{report}");
}

/// Compares all cases in every version that both brokers support. Each difference must be listed with its reason in
/// COMPAT.md.
#[test]
fn all_differences_to_kafka_are_listed() {
    oracle(&["--part", "open"]);
}

/// Compares logins, ACLs, quotas and users, and the rights that each API needs.
#[test]
fn all_differences_to_kafka_with_security_are_listed() {
    oracle(&["--part", "secure"]);
}

/// Compares only some of the sets that `make oracle` compares.
#[test]
fn random_acls_are_validated_as_by_kafka() {
    oracle(&["--part", "acls", "--acl-sets", "500"]);
}

#[test]
fn the_page_lists_the_differences_that_were_found() {
    let page = std::fs::read_to_string(format!("{HERE}/COMPAT.md")).unwrap();
    let section = tool::run(python("oracle/oracle.py").arg("--write-page")).unwrap();
    assert!(page.ends_with(&section), "{section}");
}

#[test]
fn the_table_of_request_fields_is_that_of_kafkas_jar() {
    let table = tool::run(&mut python("oracle/request_table.py")).unwrap();
    assert_eq!(
        table,
        include_str!("../../../kafka-compat/src/schema/table.rs")
    );
}

#[test]
fn kafkas_tools_work_unchanged() {
    let broker = Broker::start(&[]).unwrap();
    let mut tools = python("tools/kafka-tools.py");
    tools.arg(&broker.kafka);
    println!("{}", tool::run(&mut tools).unwrap());
}
