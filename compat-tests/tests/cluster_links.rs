//! Lets a firewall drop the calls of the other nodes to one node. `make test-links` runs all cases of slow and blocked links.
#![expect(clippy::print_stdout, reason = "the times are what the run is for")]

use std::process::Command;

use compat_tests::{cluster, tool};

fn run(case: &str) -> anyhow::Result<()> {
    let program = concat!(env!("CARGO_MANIFEST_DIR"), "/faults/links_and_disks.py");
    let mut command = Command::new(tool::python()?);
    command.args(["-B", program, case, "--block", "5"]);
    command.env("CHRONOSDB_BIN", cluster::binary()?);
    println!("{}", tool::run(&mut command)?);
    Ok(())
}

#[test]
fn two_nodes_continue_when_they_cannot_call_the_controller() {
    run("controller_peer_in").unwrap();
}

#[test]
fn two_nodes_continue_when_they_cannot_call_a_leader() {
    run("node_peer_in").unwrap();
}
