//! Runs the guides for Spring and the outbox on one node. `make test-ecosystem` also compares with Apache Kafka, and runs the other guides.
#![expect(clippy::print_stdout, reason = "a test says what it checks or skips")]

use std::{path::Path, process::Command};

use compat_tests::{cluster, tool};

/// Runs a case of `ecosystem/run.py`. If its programs are missing, the test fails in CI and is skipped elsewhere.
fn run_case(case: &str, is_installed: bool) -> anyhow::Result<()> {
    if !is_installed && std::env::var_os("CI").is_none() {
        println!("skipped: the programs of {case} are missing");
        return Ok(());
    }
    let program = concat!(env!("CARGO_MANIFEST_DIR"), "/ecosystem/run.py");
    let mut command = Command::new(tool::python()?);
    command.args(["-B", program, case, "--brokers", "one-node"]);
    command.env("CHRONOSDB_BIN", cluster::binary()?);
    println!("{}", tool::run(&mut command)?);
    Ok(())
}

#[test]
fn spring_retries_a_record_with_a_message_id_until_it_is_a_dead_letter() {
    run_case("spring", tool::clients("spring/deps").is_ok()).unwrap();
}

#[test]
fn rows_of_an_outbox_become_held_records_and_an_invalid_one_is_set_aside() {
    let has_postgres = Path::new("/usr/lib/postgresql").exists();
    let has_clients = tool::clients("outbox/deps").is_ok() && tool::is_there("kcat");
    run_case("outbox", has_postgres && has_clients).unwrap();
}
