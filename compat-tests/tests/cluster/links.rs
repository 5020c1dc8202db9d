//! Lets a firewall drop the calls of the other nodes to one node, and changes leaders over slow links. `make test-links` runs all cases of slow and blocked links.

use compat_tests::tool::run_program;

fn run(case: &str) -> anyhow::Result<()> {
    run_program("links_and_disks.py", &[case, "--block", "5"])
}

#[test]
fn two_nodes_continue_when_they_cannot_call_the_controller() {
    run("controller_peer_in").unwrap();
}

#[test]
fn two_nodes_continue_when_they_cannot_call_a_leader() {
    run("node_peer_in").unwrap();
}

#[test]
fn a_replay_on_a_new_leader_has_all_acked_records() {
    run_program("replay_failover.py", &[]).unwrap();
}

#[test]
fn share_groups_lose_and_repeat_nothing_when_leaders_change() {
    run_program("share_groups.py", &[]).unwrap();
}

#[test]
fn share_groups_keep_their_waits_and_write_dead_letters_once() {
    run_program("share_retries.py", &[]).unwrap();
}

#[test]
fn workers_get_and_answer_records_through_any_node() {
    run_program("subscriptions.py", &[]).unwrap();
}

#[test]
fn the_share_consumers_of_three_clients_pass_their_scenarios() {
    run_program("share_clients.py", &[]).unwrap();
}

#[test]
fn kills_of_a_node_neither_lose_nor_double_a_dead_letter() {
    run_program("share_kills.py", &[]).unwrap();
}

#[test]
fn the_console_shows_and_changes_a_cluster_in_a_browser() {
    run_program("console.py", &[]).unwrap();
}

#[test]
fn the_console_allows_no_more_than_the_api() {
    run_program("console_safety.py", &[]).unwrap();
}

#[test]
fn schedules_and_limits_hold_when_leaders_change() {
    run_program("schedules.py", &[]).unwrap();
}

#[test]
fn copied_and_invalid_headers_lose_no_record() {
    run_program("copied_headers.py", &[]).unwrap();
}

#[test]
fn the_workers_of_the_manual_accept_a_record() {
    run_program("manual_workers.py", &[]).unwrap();
}

#[test]
fn a_node_that_is_elected_while_it_stops_loses_no_record() {
    run_program("stop_while_elected.py", &[]).unwrap();
}

#[test]
fn a_move_of_the_leader_loses_and_doubles_no_record() {
    run_program("moves_under_load.py", &[]).unwrap();
}
