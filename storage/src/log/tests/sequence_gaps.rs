//! Tests of batches that reach a leader before earlier batches of their producer.

use super::*;
use crate::log::{AppendError, Role};

/// Returns a log that leads in `epoch`, and has the batches of producer 1 with these sequences from epoch 0.
fn leader_with(epoch: i32, sequences: &[i32]) -> Arc<Log> {
    let log = open(&empty_disk());
    log.begin_epoch(LeaderEpoch(0), Role::Leader).unwrap();
    for sequence in sequences {
        assert_eq!(send(&log, &[*sequence]), ["new"]);
    }
    log.begin_epoch(LeaderEpoch(epoch), Role::Leader).unwrap();
    log
}

/// Sends batches of one record each, and returns what became of them.
fn send(log: &Log, sequences: &[i32]) -> Vec<&'static str> {
    let epoch = log.offsets().epoch;
    let send = |sequence: &i32| match log.append(idempotent(1, *sequence, &["a"]), epoch, NOW_MS) {
        Ok(Appended::New { .. }) => "new",
        Ok(Appended::Duplicate { .. }) => "duplicate",
        Err(AppendError::SequenceGap { .. }) => "retry",
        Err(AppendError::OutOfOrderSequence { .. }) => "out of order",
        Err(other) => panic!("{other:?}"),
    };
    sequences.iter().map(send).collect()
}

/// Notes that the batches with these sequences were refused for the moment.
fn refuse(log: &Log, sequences: &[i32]) {
    for sequence in sequences {
        log.expect_retry(&idempotent(1, *sequence, &["a"]).frames[0].header);
    }
}

#[test]
fn the_first_batch_of_a_producer_is_not_lost_if_later_ones_arrive_before_it() {
    for epoch in [0, 1] {
        let log = leader_with(epoch, &[]);
        assert_eq!(send(&log, &[1, 2]), ["retry", "retry"]);
        assert_eq!(send(&log, &[0, 1, 2]), ["new", "new", "new"]);
    }
}

#[test]
fn a_producer_keeps_its_epoch_if_a_batch_arrives_before_one_that_was_not_copied() {
    let log = leader_with(1, &[0, 1]);
    assert_eq!(send(&log, &[3]), ["retry"]);
    assert_eq!(send(&log, &[1, 2, 3]), ["duplicate", "new", "new"]);
}

#[test]
fn a_gap_that_the_producer_does_not_close_is_treated_as_in_kafka() {
    let expired = leader_with(1, &[]);
    assert_eq!(send(&expired, &[7, 8]), ["retry", "retry"]);
    assert_eq!(send(&expired, &[7, 8, 9]), ["new", "new", "new"]);
    let known = leader_with(1, &[0]);
    assert_eq!(
        send(&known, &[5, 5, 5]),
        ["retry", "out of order", "out of order"]
    );
}

#[test]
fn a_producer_that_has_appended_under_this_leader_is_treated_as_in_kafka() {
    assert_eq!(
        send(&leader_with(1, &[0]), &[1, 3]),
        ["new", "out of order"]
    );
}

#[test]
fn a_single_node_accepts_any_first_sequence_unless_it_has_refused_an_earlier_one() {
    assert_eq!(send(&open(&empty_disk()), &[7, 9]), ["new", "out of order"]);
    let log = open(&empty_disk());
    refuse(&log, &[0, 1]);
    assert_eq!(send(&log, &[2, 1]), ["retry", "retry"]);
    assert_eq!(send(&log, &[0, 1, 2]), ["new", "new", "new"]);
}

#[test]
fn a_producer_keeps_its_epoch_for_as_long_as_it_retries_a_refused_batch() {
    let log = leader_with(0, &[0]);
    for _ in 0..20 {
        refuse(&log, &[1, 2]);
        assert_eq!(send(&log, &[3, 4, 5]), ["retry"; 3]);
    }
    assert_eq!(send(&log, &[1, 3]), ["new", "retry"]);
    assert_eq!(send(&log, &[2, 3, 5]), ["new", "new", "out of order"]);
}

#[test]
fn a_producer_that_gives_up_a_refused_batch_is_out_of_order_in_the_end() {
    for stored in [&[][..], &[0]] {
        let log = open(&empty_disk());
        send(&log, stored);
        refuse(&log, &[1]);
        assert_eq!(send(&log, &[2; 10]), ["retry"; 10]);
        assert_eq!(send(&log, &[2; 2]), ["out of order"; 2]);
    }
}

#[test]
fn the_refused_retry_of_a_stored_batch_delays_nothing() {
    let log = leader_with(0, &[0, 1]);
    refuse(&log, &[1]);
    assert_eq!(send(&log, &[2, 4]), ["new", "out of order"]);
}
