//! Runs the procedures of the page on clusters.

use compat_tests::tool::run_program;

fn run(case: &str) -> anyhow::Result<()> {
    run_program("maintenance.py", &[case])
}

#[test]
fn a_cluster_grows_to_five_nodes_by_moves_that_can_be_planned_and_cancelled() {
    run("moves").unwrap();
}

#[test]
fn commands_work_during_an_outage_and_keep_their_verdict() {
    run("outage").unwrap();
}

#[test]
fn commands_fail_if_another_node_keeps_them_from_their_goal() {
    run("unfinished").unwrap();
}

#[test]
fn the_doctor_finds_swapped_addresses() {
    run("swapped_addresses").unwrap();
}

#[test]
fn moves_do_not_fill_a_small_disk() {
    run("small_disk").unwrap();
}

#[test]
fn no_move_keeps_only_a_damaged_replica() {
    run("damaged_replica").unwrap();
}

#[test]
fn the_empty_replica_of_a_move_does_not_lead_by_default() {
    run("move_without_leader").unwrap();
}

#[test]
fn a_node_with_the_only_replica_of_a_partition_can_be_given_up() {
    run("lost_for_good").unwrap();
}

#[test]
fn a_replica_with_a_damaged_last_batch_does_not_lead() {
    run("damaged_last_batch").unwrap();
}

#[test]
fn consumers_are_not_sent_to_a_follower_that_has_deleted_their_records() {
    run("trimmed_follower").unwrap();
}

#[test]
fn a_new_replica_is_synced_before_the_old_one_is_deleted() {
    run("power_loss_after_move").unwrap();
}

#[test]
fn a_replica_forgets_the_timers_and_ids_of_records_that_were_given_up() {
    run("shortened_log").unwrap();
}

#[test]
fn a_folder_that_a_move_has_left_does_not_block_a_new_topic() {
    run("reused_name").unwrap();
}

#[test]
fn a_move_and_a_refill_stay_below_the_throttle() {
    run("throttle").unwrap();
}

#[test]
fn a_move_ends_while_a_producer_writes() {
    run("move_beside_a_producer").unwrap();
}

#[test]
fn producers_do_not_wait_for_a_throttle() {
    run("throttle_in_an_outage").unwrap();
}

#[test]
fn running_nodes_end_when_they_meet_a_recovery() {
    run("mistaken_recovery").unwrap();
}

#[test]
fn a_consumer_reads_from_the_follower_in_its_rack() {
    run("nearest_replica").unwrap();
}

#[test]
fn the_secret_changes_without_an_outage() {
    run("new_secret").unwrap();
}

#[test]
fn a_cluster_continues_from_one_disk() {
    run("recovery").unwrap();
}

#[test]
fn a_damaged_survivor_wins_against_empty_nodes() {
    run("damaged_survivor").unwrap();
}
