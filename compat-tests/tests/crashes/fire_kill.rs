//! Kills the node at syncs and writes of a FIRE frame, with strace. This runs a few of the four hundred rounds of `make
//! soak`.
#![expect(clippy::print_stdout, reason = "the counts are what the run is for")]

use std::process::Command;

use compat_tests::{cluster, tool};

#[test]
fn held_records_survive_kills_at_each_sync_and_write() {
    let rounds = tool::setting("CHRONOS_FIRE_KILLS", 8).to_string();
    let program = concat!(env!("CARGO_MANIFEST_DIR"), "/faults/fire_kill.py");
    let mut command = Command::new(tool::python().unwrap());
    command.args(["-B", program, "--rounds", &rounds]);
    command.env("CHRONOSDB_BIN", cluster::binary().unwrap());
    println!("{}", tool::run(&mut command).unwrap());
}
