//! Runs each client with each security protocol and mechanism, and with short sessions, quotas and a replaced certificate.
#![expect(clippy::print_stdout, reason = "the table is what the run is for")]

use std::process::Command;

use compat_tests::{cluster, tool};

#[test]
fn each_client_works_with_each_protocol_and_mechanism() {
    let program = concat!(env!("CARGO_MANIFEST_DIR"), "/security/matrix.py");
    let mut command = Command::new(tool::python().unwrap());
    command.args(["-B", program]);
    command.env("CHRONOSDB_BIN", cluster::binary().unwrap());
    println!("{}", tool::run(&mut command).unwrap());
}
