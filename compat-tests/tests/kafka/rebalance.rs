//! Runs ten members of a group that join, leave and die in random order, once for each protocol. The program
//! `Rebalance` of the Java suite runs and checks them. `CHRONOS_REBALANCE_SECONDS` sets the time for each protocol, and
//! `CHRONOS_SEED` the random order.
// pytestmark: slow
#![expect(clippy::print_stdout, reason = "counts and seeds are the result")]
#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::process::Command;

use compat_tests::{cluster::Broker, tool};

fn setting(name: &str, otherwise: &str) -> String {
    std::env::var(name).unwrap_or_else(|_| otherwise.to_owned())
}

/// Returns whether the program succeeded and its output; `None` without Java.
fn run(protocol: &str, seconds: &str, more: &[&str]) -> Option<(bool, String)> {
    let java = tool::or_skip(tool::clients("java"))?;
    let broker = Broker::start(&[
        "group.initial.rebalance.delay.ms=0",
        "group.min.session.timeout.ms=1000",
        "group.consumer.min.heartbeat.interval.ms=500",
        "group.consumer.heartbeat.interval.ms=500",
        "group.consumer.min.session.timeout.ms=3000",
        "group.consumer.session.timeout.ms=3000",
    ])
    .unwrap();
    let output = Command::new("java")
        .arg("-cp")
        .arg(format!("{0}/classes:{0}/deps/*", java.display()))
        .args(["Rebalance", &broker.kafka, protocol])
        .args([seconds, &setting("CHRONOS_SEED", "1")])
        .args(more)
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    println!("{said}");
    let all = format!(
        "{said}\n{}\n{}",
        String::from_utf8_lossy(&output.stderr),
        broker.log()
    );
    Some((output.status.success(), all))
}

fn holds(protocol: &str) {
    let seconds = setting("CHRONOS_REBALANCE_SECONDS", "30");
    if let Some((success, said)) = run(protocol, &seconds, &[]) {
        assert!(success && said.contains(" 0 violations"), "{said}");
    }
}

/// Checks the program itself: it must notice a member that reads committed records again.
#[test]
fn a_member_that_reads_committed_records_again_is_noticed() {
    // Five seconds may be too short on a slow machine.
    for seconds in ["5", "30"] {
        let Some((success, said)) = run("eager", seconds, &["spoiled"]) else {
            return;
        };
        if !success && said.contains("was committed") {
            return;
        }
        assert!(seconds == "5", "{said}");
    }
}

#[test]
fn eager() {
    holds("eager");
}

#[test]
fn cooperative() {
    holds("cooperative");
}

#[test]
fn the_consumer_protocol() {
    holds("consumer");
}
