//! Runs one round of the part of `make forward-soak` that has three nodes as the source.
#![expect(clippy::print_stdout, reason = "the counts are what the run is for")]

use std::process::Command;

use compat_tests::{cluster, tool};

#[test]
fn forward_jobs_and_their_status_belong_to_the_cluster() {
    let program = concat!(env!("CARGO_MANIFEST_DIR"), "/faults/forward_cluster.py");
    let mut command = Command::new(tool::python().unwrap());
    command.args(["-B", program]);
    command.env("CHRONOSDB_BIN", cluster::binary().unwrap());
    println!("{}", tool::run(&mut command).unwrap());
}
