//! A node that runs with `--for-tests`.

use compat_tests::tool::run_program;

#[test]
fn a_node_for_tests_leaves_nothing_behind() {
    run_program("for_tests.py", &["ends"]).unwrap();
}

#[test]
fn the_data_of_tests_and_real_data_stay_apart() {
    run_program("for_tests.py", &["folders"]).unwrap();
}

#[test]
fn a_restart_during_a_step_misses_nothing() {
    run_program("for_tests.py", &["killed_in_a_step"]).unwrap();
}

#[test]
fn a_step_delivers_each_record_and_occurrence_at_its_time() {
    run_program("for_tests.py", &["deliveries"]).unwrap();
}

#[test]
fn records_and_message_ids_expire_by_the_moved_clock() {
    run_program("for_tests.py", &["expiry"]).unwrap();
}

#[test]
fn groups_and_transactions_outlast_a_step_and_retries_follow_it() {
    run_program("for_tests.py", &["clients"]).unwrap();
}

#[test]
fn a_schedule_can_be_sent_at_each_start_and_dropped_occurrences_are_counted() {
    run_program("for_tests.py", &["schedules_sent_again"]).unwrap();
}

#[test]
fn a_bad_step_leaves_the_clock_where_it_is() {
    run_program("for_tests.py", &["bad_steps"]).unwrap();
}
