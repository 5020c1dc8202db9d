//! Tests offsets that are committed in transactions.

use storage::control::MarkerKind::{self, Abort, Commit as Committed};

use super::{Commit, G, Identity, World};
use crate::{Decided, KeyValue, Shard};

/// An entry of the log.
enum Entry {
    Offset(i64, KeyValue),
    Marker(i64, MarkerKind),
}

impl World {
    fn send_offset(&mut self, producer_id: i64, offset: i64) -> Vec<Entry> {
        let commit = Commit {
            topic: "t".into(),
            topic_id: common::units::TopicId::from_u128(1),
            partition: 0,
            offset,
            leader_epoch: -1,
            metadata: String::new(),
        };
        let nobody = Identity::default();
        let decided = self
            .shard
            .commit_in_transaction(G, &nobody, -1, &[commit], self.now);
        assert_eq!(decided.reply, Ok(()));
        let records = decided.records.into_iter();
        records
            .map(|record| self.read(Entry::Offset(producer_id, record)))
            .collect()
    }

    fn read(&mut self, entry: Entry) -> Entry {
        match &entry {
            Entry::Offset(producer_id, record) => {
                self.shard.replay_in_transaction(*producer_id, record);
            }
            Entry::Marker(producer_id, kind) => self.shard.on_marker(*producer_id, *kind),
        }
        entry
    }
}

#[test]
fn a_due_time_does_not_replace_the_offset_of_an_open_transaction() {
    let mut world = World::new();
    world.commit(&Identity::default(), -1, 5).unwrap();
    world.send_offset(1, 100);
    world.expire_after(1, Some(i64::MAX / 2));
    world.read(Entry::Marker(1, Committed));
    assert_eq!(world.committed(), Some(100));
}

#[test]
fn the_last_offset_in_the_log_wins_whichever_transaction_ends_last() {
    let mut world = World::new();
    let mut log = world.send_offset(1, 100);
    log.extend(world.send_offset(2, 150));
    log.push(world.read(Entry::Marker(2, Committed)));
    assert_eq!(world.committed(), Some(150));
    assert!(world.shard.is_unstable(G, "t", 0));
    log.push(world.read(Entry::Marker(1, Committed)));
    assert_eq!(world.committed(), Some(150));
    assert!(!world.shard.is_unstable(G, "t", 0));
    let mut restarted = World::new();
    for entry in log {
        restarted.read(entry);
    }
    assert_eq!(restarted.committed(), Some(150));
}

#[test]
fn an_aborted_transaction_invalidates_no_offset() {
    let mut world = World::new();
    world.send_offset(1, 100);
    world.send_offset(2, 150);
    world.read(Entry::Marker(2, Abort));
    world.read(Entry::Marker(1, Committed));
    assert_eq!(world.committed(), Some(100));
    world.send_offset(1, 200);
    world.send_offset(1, 210);
    world.commit(&Identity::default(), -1, 205).unwrap();
    world.read(Entry::Marker(1, Committed));
    assert_eq!(world.committed(), Some(205));
}

#[test]
fn deleting_a_topic_removes_the_offsets_of_open_transactions() {
    let mut world = World::new();
    world.send_offset(1, 500);
    let removals = world.shard.removals_of_topics(&|topic, _| topic == "t");
    world.perform(Decided::write(removals, ()));
    // Before the transaction ends, a new topic with this name is created.
    world.read(Entry::Marker(1, Committed));
    assert_eq!(world.committed(), None);
}

#[test]
fn an_offset_knows_the_id_of_its_topic_after_a_restart() {
    let mut world = World::new();
    world.commit(&Identity::default(), -1, 100).unwrap();
    let world = world.restarted();
    let removals = |current: u128| {
        let current = common::units::TopicId::from_u128(current);
        world
            .shard
            .removals_of_topics(&|_, id| id != Some(current))
            .len()
    };
    assert_eq!((removals(1), removals(2)), (0, 1));
}
