//! Sets the clock of a node back and forward by an hour. Held records must not be delivered early or twice, and none
//! may be lost.
#![expect(
    clippy::print_stdout,
    reason = "a run that is skipped says so, and the others what they saw"
)]

use std::process::Command;

use compat_tests::{cluster, tool};

#[test]
fn held_records_follow_the_clock_of_their_node() {
    let program = concat!(env!("CARGO_MANIFEST_DIR"), "/faults/clock_steps.py");
    let mut command = Command::new(tool::python().unwrap());
    command.args(["-B", program]);
    command.env("CHRONOSDB_BIN", cluster::binary().unwrap());
    println!("{}", tool::run(&mut command).unwrap());
}
