//! Checks where partitions continue.

use admin_client::wire::EpochEnd;
use uuid::Uuid;

use super::*;

fn place(partition: i32) -> TopicPartition {
    TopicPartition {
        topic: "t".into(),
        partition,
    }
}

fn topics(id: u128, partitions: usize) -> BTreeMap<String, TopicInfo> {
    let id = Uuid::from_u128(id);
    BTreeMap::from([(
        "t".to_owned(),
        TopicInfo {
            id,
            partitions,
            elections: 0,
        },
    )])
}

fn stored(id: u128, next_offset: i64) -> Stored {
    let topic_id = Uuid::from_u128(id);
    let progress = Progress {
        next_offset,
        topic_id,
        leader_epoch: None,
        epoch_start: None,
        last_timestamp: None,
    };
    Stored {
        partitions: [(place(0), progress)].into(),
        ..Stored::default()
    }
}

fn of_node(next_offset: i64) -> Option<Progress> {
    stored(1, next_offset).partitions.remove(&place(0))
}

fn bounds(first: i64, end: i64) -> Bounds {
    Bounds {
        first,
        end,
        epoch_end: EpochEnd::default(),
    }
}

/// Returns the partitions of a topic whose logs have all records.
fn started(topics: &BTreeMap<String, TopicInfo>, stored: &Stored) -> Partitions {
    let mut partitions = Partitions::new(stored.clone());
    assert!(partitions.update(topics));
    for place in partitions.unchecked().into_keys() {
        assert_eq!(partitions.start(&place, bounds(0, 100), None), None);
    }
    partitions
}

fn positions(partitions: &Partitions) -> Vec<i64> {
    partitions.positions().map(|(_, next)| next).collect()
}

#[test]
fn a_partition_continues_at_its_progress_unless_the_topic_is_new() {
    assert_eq!(positions(&started(&topics(1, 2), &stored(1, 7))), [7, 0]);
    let mut partitions = started(&topics(2, 1), &stored(1, 7));
    assert_eq!(positions(&partitions), [0]);
    partitions.read(&place(0), 3, Some(0), None);
    assert!(!partitions.is_recreated(&topics(2, 2)) && partitions.is_recreated(&topics(3, 1)));
    assert!(partitions.update(&topics(3, 1)));
    assert_eq!(partitions.start(&place(0), bounds(0, 9), None), None);
    assert_eq!(positions(&partitions), [0]);
    assert!(!partitions.update(&topics(3, 1)));
    assert!(partitions.update(&BTreeMap::new()));
    assert!(positions(&partitions).is_empty());
}

#[test]
fn an_aborted_transaction_is_read_again() {
    let mut partitions = started(&topics(1, 2), &stored(1, 7));
    assert!(partitions.is_next(&place(0), 7) && !partitions.is_next(&place(0), 6));
    partitions.read(&place(0), 9, Some(0), None);
    let progress = partitions.uncommitted();
    assert_eq!((progress.len(), progress[0].1.next_offset), (1, 10));
    partitions.abort();
    assert_eq!(positions(&partitions), [7, 0]);
    partitions.read(&place(1), 0, Some(0), None);
    partitions.commit();
    partitions.abort();
    assert_eq!(positions(&partitions), [7, 1]);
    assert!(partitions.uncommitted().is_empty());
}

/// The node may not list a topic while it starts.
#[test]
fn a_partition_that_comes_back_continues_where_it_was() {
    let mut partitions = started(&topics(1, 1), &stored(1, 7));
    partitions.read(&place(0), 9, Some(0), None);
    partitions.commit();
    assert!(partitions.update(&BTreeMap::new()) && partitions.update(&topics(1, 1)));
    assert_eq!(partitions.start(&place(0), bounds(0, 100), None), None);
    assert_eq!(positions(&partitions), [10]);
}

#[test]
fn missing_records_are_reported() {
    let mut partitions = started(&topics(1, 1), &stored(1, 7));
    partitions.revalidate_start_offsets();
    assert!(positions(&partitions).is_empty());
    let lost = partitions.start(&place(0), bounds(9, 12), None).unwrap();
    assert!(lost.starts_with("offsets 7 to 9 were deleted"));
    assert_eq!(positions(&partitions), [9]);
    partitions.revalidate_start_offsets();
    let restored = partitions.start(&place(0), bounds(0, 3), None).unwrap();
    assert!(
        restored.contains("ends at 3") && restored.ends_with("up to 3 records may repeat"),
        "{restored}"
    );
    partitions.abort();
    assert_eq!(
        positions(&partitions),
        [0],
        "new records can have these offsets"
    );
    assert_eq!(partitions.uncommitted()[0].1.next_offset, 0);
    partitions.commit();
    assert!(partitions.uncommitted().is_empty());
}

#[test]
fn a_partition_goes_back_only_if_a_new_leader_lacks_forwarded_records() {
    for (epoch_end, expected) in [
        (Some(10), 10),
        (Some(15), 10),
        (None, 10),
        (Some(4), 4),
        (Some(1), 2),
    ] {
        let mut partitions = started(&topics(1, 1), &Stored::default());
        assert!(!partitions.has_new_leader(&place(0), 0));
        partitions.read(&place(0), 9, Some(0), None);
        partitions.commit();
        assert!(partitions.has_new_leader(&place(0), 1));
        partitions.on_new_leader(&place(0), 1);
        assert!(!partitions.is_next(&place(0), 10));
        assert_eq!(partitions.unchecked(), [(place(0), 0)].into());
        let epoch_end = EpochEnd {
            offset: epoch_end,
            epoch: 0,
            current_epoch: 2,
        };
        let problem = partitions.start(
            &place(0),
            Bounds {
                epoch_end,
                ..bounds(2, 20)
            },
            None,
        );
        assert_eq!(
            (positions(&partitions), problem.is_some()),
            (vec![expected], expected < 10)
        );
        assert_eq!(partitions.uncommitted().len(), usize::from(expected < 10));
        assert!(!partitions.has_new_leader(&place(0), 2));
    }
}

#[test]
fn a_partition_goes_back_to_the_start_of_an_epoch_that_the_leader_lacks() {
    let mut partitions = started(&topics(1, 1), &Stored::default());
    for (offset, epoch) in [(9, 0), (10, 1), (14, 1)] {
        partitions.read(&place(0), offset, Some(epoch), None);
    }
    partitions.commit();
    partitions.on_new_leader(&place(0), 1);
    assert!(partitions.has_new_leader(&place(0), 0));
    partitions.on_new_leader(&place(0), 0);
    assert!(!partitions.has_new_leader(&place(0), 0));
    let refusal = Refusal {
        offset: 15,
        cause: Cause::other("too large"),
    };
    partitions.refuse(&place(0), refusal);
    let epoch_end = EpochEnd {
        offset: Some(20),
        epoch: 0,
        current_epoch: 2,
    };
    partitions.start(
        &place(0),
        Bounds {
            epoch_end,
            ..bounds(0, 20)
        },
        None,
    );
    assert_eq!(positions(&partitions), [10]);
    assert_eq!(partitions.refusal(&place(0), 15), None, "another record");
    assert_eq!(partitions.uncommitted()[0].1.leader_epoch, Some(0));
}

#[test]
fn a_restored_partition_continues_at_the_progress_of_the_node() {
    for (end, expected) in [(5, 3), (9, 7)] {
        let mut partitions = started(&topics(1, 1), &stored(1, 7));
        partitions.start(&place(0), bounds(0, end), of_node(3));
        assert_eq!(positions(&partitions), [expected]);
    }
}

#[test]
fn a_refused_record_is_known_when_it_is_read_again() {
    let mut partitions = started(&topics(1, 2), &Stored::default());
    let refusal = Refusal {
        offset: 4,
        cause: Cause::other("too large"),
    };
    partitions.refuse(&place(1), refusal.clone());
    assert_eq!(partitions.refusal(&place(1), 4), Some(&refusal));
    assert_eq!(partitions.refusal(&place(1), 3), None);
    partitions.wait(&place(1));
    partitions.revalidate_start_offsets();
    assert!(!partitions.is_next(&place(1), 4));
    assert_eq!(partitions.unchecked().len(), 1);
    partitions.resume(&place(1));
    assert_eq!(partitions.refusal(&place(1), 4), None);
    assert_eq!(partitions.unchecked().len(), 2);
}

#[test]
fn a_restored_log_that_has_grown_again_is_forwarded_from_the_progress_of_the_backup() {
    let mut stored = stored(1, 60);
    stored.partitions.get_mut(&place(0)).unwrap().last_timestamp = Some(7);
    let continued = |timestamp| {
        let mut partitions = Partitions::new(stored.clone());
        partitions.update(&topics(1, 1));
        assert_eq!(
            partitions.start(&place(0), bounds(0, 100), of_node(10)),
            None
        );
        assert_eq!(partitions.confirmed(&place(0)), None);
        assert_eq!(positions(&partitions), [59]);
        assert!(!partitions.is_next(&place(0), 59));
        let warned = partitions.compare_last(&place(0), 59, Some(timestamp));
        (
            warned.is_some(),
            positions(&partitions),
            partitions.uncommitted().len(),
        )
    };
    assert_eq!(continued(7), (false, vec![60], 0));
    assert_eq!(continued(8), (true, vec![10], 1));

    let mut damaged = started(&topics(1, 1), &stored);
    damaged.skip_comparisons();
    damaged.revalidate_start_offsets();
    damaged.start(&place(0), bounds(0, 100), None);
    assert_eq!(positions(&damaged), [60]);
}

#[test]
fn a_progress_that_the_node_does_not_know_is_never_trusted_without_its_last_record() {
    let mut stored = stored(1, 60);
    stored.partitions.get_mut(&place(0)).unwrap().last_timestamp = Some(7);
    for (known, is_needed) in [(10, true), (60, false)] {
        let mut partitions = Partitions::new(stored.clone());
        partitions.update(&topics(1, 1));
        partitions.start(&place(0), bounds(0, 100), of_node(known));
        assert_eq!(partitions.needs_last_record(&place(0)), is_needed);
        partitions.skip_comparisons();
        partitions.revalidate_start_offsets();
        partitions.start(&place(0), bounds(0, 100), of_node(known));
        assert_eq!(positions(&partitions), [60 - i64::from(is_needed)]);
    }
}

#[test]
fn another_log_is_forwarded_from_its_start_if_the_node_has_no_progress() {
    let mut stored = stored(1, 60);
    stored.partitions.get_mut(&place(0)).unwrap().last_timestamp = Some(7);
    let mut partitions = Partitions::new(stored);
    partitions.update(&topics(1, 1));
    assert_eq!(partitions.start(&place(0), bounds(20, 100), None), None);
    assert_eq!(partitions.confirmed(&place(0)), None);
    assert_eq!(partitions.unconfirmed_last(&place(0)), Some(59));
    let warning = partitions.compare_last(&place(0), 59, Some(8)).unwrap();
    assert!(
        warning.ends_with("up to 40 records may repeat"),
        "{warning}"
    );
    assert_eq!(positions(&partitions), [20]);
}

#[test]
fn a_restored_cluster_in_a_later_epoch_continues_at_the_progress_of_the_backup() {
    for (epoch_of_node, end_of_epoch, expected) in [(0, 33, 10), (5, 33, 33), (0, 60, 60)] {
        let mut partitions = started(&topics(1, 1), &Stored::default());
        partitions.read(&place(0), 59, Some(5), None);
        partitions.commit();
        let known = of_node(10).map(|known| Progress {
            leader_epoch: Some(epoch_of_node),
            ..known
        });
        let epoch_end = EpochEnd {
            offset: Some(end_of_epoch),
            epoch: 5,
            current_epoch: 6,
        };
        partitions.start(
            &place(0),
            Bounds {
                epoch_end,
                ..bounds(0, 70)
            },
            known,
        );
        assert_eq!(positions(&partitions), [expected]);
    }
}

#[test]
fn a_lost_epoch_begins_before_its_held_records() {
    let mut partitions = started(&topics(1, 1), &Stored::default());
    partitions.read(&place(0), 9, Some(0), None);
    partitions.read(&place(0), 20, Some(1), None);
    partitions.commit();
    let epoch_end = EpochEnd {
        offset: Some(15),
        epoch: 0,
        current_epoch: 2,
    };
    partitions.start(
        &place(0),
        Bounds {
            epoch_end,
            ..bounds(0, 20)
        },
        None,
    );
    assert_eq!(positions(&partitions), [10]);
}

#[test]
fn a_restored_topic_continues_although_the_target_knows_a_later_one() {
    let mut partitions = Partitions::new(stored(2, 5));
    partitions.update(&topics(1, 1));
    assert_eq!(
        partitions.start(&place(0), bounds(0, 15), of_node(10)),
        None
    );
    assert_eq!(positions(&partitions), [10]);
}

#[test]
fn a_partition_goes_back_to_its_start_if_its_first_epoch_is_lost() {
    let mut partitions = started(&topics(1, 1), &Stored::default());
    partitions.read(&place(0), 9, Some(1), None);
    partitions.commit();
    let epoch_end = EpochEnd {
        offset: Some(5),
        epoch: 0,
        current_epoch: 2,
    };
    partitions.start(
        &place(0),
        Bounds {
            epoch_end,
            ..bounds(0, 20)
        },
        None,
    );
    assert_eq!(positions(&partitions), [0]);
}
