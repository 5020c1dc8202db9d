//! Runs two rounds of `make torture`, with fixed seeds.
#![expect(clippy::print_stdout, reason = "the counts are what the run is for")]

use std::process::Command;

use compat_tests::{cluster, tool};

#[test]
fn each_replica_can_lead_after_random_faults() {
    let program = concat!(env!("CARGO_MANIFEST_DIR"), "/faults/torture.py");
    for seed in ["1", "2"] {
        let mut command = Command::new(tool::python().unwrap());
        command.args(["-B", program, "--round-seconds", "45", "--seed", seed]);
        command.env("CHRONOSDB_BIN", cluster::binary().unwrap());
        println!("{}", tool::run(&mut command).unwrap());
    }
}
