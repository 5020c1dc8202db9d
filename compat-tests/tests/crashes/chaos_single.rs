//! Kills the broker while groups, transactions, a copying program, fenced producers and late requests are active. This
//! runs a few rounds of `make chaos-single`.
#![expect(clippy::print_stdout, reason = "the counts are what the run is for")]

use std::process::Command;

use compat_tests::{cluster, tool};

#[test]
fn repeated_kills_lose_double_or_tear_nothing() {
    let rounds = tool::setting("CHRONOS_CHAOS_ROUNDS", 4).to_string();
    let program = concat!(env!("CARGO_MANIFEST_DIR"), "/faults/chaos_single.py");
    let mut command = Command::new(tool::python().unwrap());
    command.args(["-B", program, "--rounds", &rounds]);
    command.env("CHRONOSDB_BIN", cluster::binary().unwrap());
    println!("{}", tool::run(&mut command).unwrap());
}
