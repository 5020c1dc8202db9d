//! Checks that a start, a follower and a new leader, which read the log, find the same held records as the partition that appended them.

use std::{collections::BTreeMap, ops::ControlFlow, sync::Arc};

use common::units::{DueTime, Offset, ScheduleId};
use proptest::prelude::*;
use scheduler::{Marks, TimerStore};
use storage::{
    batch::BatchView,
    control::MarkerKind::{Abort, Commit},
    disk::Disk,
};
use tempfile::TempDir;

use super::{
    HeldState,
    change_request::{Change, ChangeRequest, Outcome},
    key_index::{KeyIndex, PartitionKeys},
    recovery,
};
use crate::testing::{HOUR, SMALL_SEGMENTS, T0, World, new_disk, open_held, small_timers};

#[derive(Clone, Debug)]
enum Step {
    /// Produces records that fill segments.
    Fill(usize),
    /// Holds two records for so many hours. They may have a schedule key.
    Hold(i64, Option<u8>),
    /// Holds a record in the transaction of a producer.
    HoldInTransaction(usize, i64),
    /// Ends the transaction of a producer: true commits it.
    EndTransaction(usize, bool),
    Cancel(usize),
    Reschedule(usize, i64),
    /// So many hours pass, and records are fired.
    Pass(i64),
    Retain,
    Checkpoint,
}

fn step() -> impl Strategy<Value = Step> {
    let key = proptest::option::of(0..3u8);
    prop_oneof![
        3 => (1..6usize).prop_map(Step::Fill),
        6 => (1..40i64, key).prop_map(|(hours, key)| Step::Hold(hours, key)),
        4 => (0..3usize, 1..40i64).prop_map(|(producer, hours)| Step::HoldInTransaction(producer, hours)),
        3 => (0..3usize, any::<bool>()).prop_map(|(producer, commits)| Step::EndTransaction(producer, commits)),
        2 => any::<usize>().prop_map(Step::Cancel),
        2 => (any::<usize>(), 1..60i64).prop_map(|(n, hours)| Step::Reschedule(n, hours)),
        3 => (1..20i64).prop_map(Step::Pass),
        2 => Just(Step::Retain),
        2 => Just(Step::Checkpoint),
    ]
}

fn held_until(due: i64) -> Vec<(&'static str, String)> {
    vec![("chronos-deliver-at", due.to_string())]
}

/// A replica that follows the partition's log.
struct Follower {
    state: HeldState,
    /// The log end up to which the frames are applied.
    applied: Offset,
    keys: KeyIndex,
}

impl Follower {
    fn new(keys: &TempDir, first_kept: Offset) -> Self {
        let timers = TimerStore::create(small_timers("/data/follower", &new_disk())).unwrap();
        Self {
            state: HeldState::new(timers, Marks::default(), first_kept),
            applied: first_kept,
            keys: KeyIndex::open(keys.path().join("follower/keys")).unwrap(),
        }
    }

    /// Applies the frames that were appended. Without `knows_commits`, the follower does not learn yet that they are committed.
    fn follow(&mut self, world: &World, knows_commits: bool) {
        let log = world.partition.log();
        let keys = PartitionKeys {
            index: &self.keys,
            partition: world.partition.key,
        };
        let apply = &mut |frame: BatchView| {
            self.state.apply_frame(&frame, log, Some(&keys)).unwrap();
            ControlFlow::Continue(())
        };
        log.scan_special(self.applied, apply).unwrap();
        let offsets = log.offsets();
        self.applied = offsets.log_end;
        if knows_commits {
            self.state.promote(offsets.high_watermark).unwrap();
            if self.state.timers.is_full() {
                self.state.timers.flush(world.now()).unwrap();
            }
        }
    }
}

/// The follower begins after the first HOLD of the copied record was deleted.
#[tokio::test]
async fn a_follower_settles_a_record_whose_copy_is_not_committed_yet() {
    let mut world = World::open(new_disk(), T0, &SMALL_SEGMENTS).unwrap();
    let id = ScheduleId(world.hold(T0 + 9 * HOUR));
    let large = "x".repeat(1_500);
    world.produce(&[(Vec::new(), large.as_str())]).unwrap();
    world.tick(T0 + HOUR);
    let partition = &world.partition;
    partition.retain_or_copy_forward(world.now(), None).unwrap();
    assert!(partition.log().first_kept().0 > id.0);
    let cancelled = partition.cancel(&[id], b"", world.now()).await;
    assert_eq!(cancelled.unwrap(), [Outcome::Done]);
    let keys = TempDir::new().unwrap();
    let mut follower = Follower::new(&keys, partition.log().first_kept());
    follower.follow(&world, false);
    assert_eq!(follower.state.contents(), BTreeMap::new());
}

/// After a truncation, the log has another frame at an offset, while a reader can still keep the old segment open.
#[test]
fn the_cache_has_no_frame_of_an_earlier_leadership() {
    let mut cache = super::hold_cache::HoldCache::new(1 << 20);
    let worlds = ["truncated", "acked"].map(|value| (World::new(), value));
    assert_eq!(worlds[0].0.partition.key, worlds[1].0.partition.key);
    for (world, value) in &worlds {
        let headers = vec![("chronos-deliver-at", (T0 + HOUR).to_string())];
        world.produce(&[(headers, value)]).unwrap();
        let held = world.partition.held();
        held.promote_committed(world.now()).unwrap();
        let due = held
            .pop_due(common::units::TimestampMs(T0 + HOUR), 1)
            .unwrap();
        let stored = cache.read(held, &due[0]).unwrap();
        let record = storage::record::RecordIter::new(stored.bytes, 1)
            .next()
            .unwrap()
            .unwrap();
        assert_eq!(record.value.unwrap(), value);
    }
}

#[test]
fn the_checkpoint_of_a_stop_covers_records_that_the_fire_loop_has_not_seen() {
    let world = World::new();
    world.hold(T0 + HOUR);
    let held = world.partition.held();
    assert!(held.checkpoint_at_stop(world.now()).unwrap());
    let state = held.lock();
    assert_eq!((state.timers.len(), state.timers.changes()), (1, 0));
}

/// A replica that began after the first HOLD was deleted leads after a kill, with the copy above its high watermark.
#[tokio::test]
async fn a_checkpoint_does_not_cover_a_record_whose_only_copy_is_not_committed() {
    let mut world = World::open(new_disk(), T0, &SMALL_SEGMENTS).unwrap();
    let id = ScheduleId(world.hold(T0 + 9 * HOUR));
    let large = "x".repeat(1_500);
    world.produce(&[(Vec::new(), large.as_str())]).unwrap();
    world.tick(T0 + HOUR);
    world
        .partition
        .retain_or_copy_forward(world.now(), None)
        .unwrap();
    let first_kept = world.partition.log().first_kept();
    assert!(first_kept.0 > id.0);
    let keys = TempDir::new().unwrap();
    let mut replica = Follower::new(&keys, first_kept);
    replica.follow(&world, false);

    let marks = replica.state.marks(replica.applied);
    replica.state = HeldState::new(replica.state.timers, marks, first_kept);
    replica.applied = marks.replay_from;
    replica.follow(&world, true);
    assert!(replica.state.contents().contains_key(&id));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    #[test]
    fn a_start_and_a_follower_find_what_the_partition_holds(steps in proptest::collection::vec(step(), 1..50)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let mut world = World::open(new_disk(), T0, &SMALL_SEGMENTS).unwrap();
            let keys = TempDir::new().unwrap();
            let recovered_keys = Arc::new(KeyIndex::open(keys.path().join("recovered/keys")).unwrap());
            let mut follower = Follower::new(&keys, Offset(0));
            let (new_leader, leader_keys) = (new_disk(), KeyIndex::open(keys.path().join("leader/keys")).unwrap());
            // A producer and the next sequence of its transaction. Each transaction has a new producer.
            let mut producers = [(0, 0), (1, 0), (2, 0)];
            let mut now = T0;
            for (number, step) in steps.into_iter().enumerate() {
                let partition = Arc::clone(&world.partition);
                let contents = partition.held().lock().contents();
                let nth = |n: usize| {
                    let held: Vec<_> = contents.iter().filter(|(_, (_, is_open))| !is_open).collect();
                    let n = n.checked_rem(held.len())?;
                    held.get(n).map(|(id, _)| **id)
                };
                match step {
                    Step::Fill(count) => {
                        for _ in 0..count {
                            world.produce(&[(Vec::new(), "x".repeat(1_500).as_str())]).unwrap();
                        }
                    }
                    Step::Hold(hours, key) => {
                        let mut headers = held_until(now + hours * HOUR);
                        headers.extend(key.map(|key| ("chronos-schedule-key", key.to_string())));
                        let other = held_until(now + hours * HOUR + 1);
                        world.produce(&[(headers, "v"), (Vec::new(), "read at once"), (other, "v")]).unwrap();
                    }
                    Step::HoldInTransaction(producer, hours) => {
                        let (producer, sequence) = &mut producers[producer];
                        let held = [(held_until(now + hours * HOUR), "v")];
                        world.produce_in_transaction(*producer, *sequence, &held).unwrap();
                        *sequence += 1;
                    }
                    Step::EndTransaction(producer, commits) => {
                        let producer = &mut producers[producer];
                        world.end(producer.0, if commits { Commit } else { Abort });
                        *producer = (producer.0 + 3, 0);
                    }
                    Step::Cancel(n) => {
                        if let Some(id) = nth(n) {
                            let outcomes = partition.cancel(&[id], b"", world.now()).await.unwrap();
                            prop_assert_eq!(outcomes, [Outcome::Done]);
                        }
                    }
                    Step::Reschedule(n, hours) => {
                        if let Some(id) = nth(n) {
                            let request = ChangeRequest {
                                change: Change::MoveTo(DueTime(now + hours * HOUR)),
                                expected: None,
                                request_id: b"",
                            };
                            let outcome = partition.reschedule(id, request, world.now()).await.unwrap();
                            prop_assert_eq!(outcome, Outcome::Done);
                        }
                    }
                    Step::Pass(hours) => {
                        now += hours * HOUR;
                        world.tick(now);
                    }
                    Step::Retain => {
                        partition.retain_or_copy_forward(world.now(), None).unwrap();
                    }
                    Step::Checkpoint => {
                        partition.held().checkpoint_timers(1, world.now()).unwrap();
                        partition.log().checkpoint(now).unwrap();
                    }
                }
                let contents: BTreeMap<ScheduleId, _> = partition.held().lock().contents();
                partition.held().assert_invariants();
                follower.follow(&world, number % 3 != 0);
                prop_assert_eq!(&follower.state.contents(), &contents, "a follower");
                let leader_keys = PartitionKeys { index: &leader_keys, partition: partition.key };
                let timers = || small_timers("/data/leader", &new_leader);
                let (log, at) = (partition.log(), world.now());
                if number % 4 == 1 {
                    let end = log.offsets().high_watermark;
                    prop_assert!(recovery::prepare(log, timers(), &leader_keys, (end, at), &|| false).unwrap().is_some());
                }
                let mut taken_over = recovery::open(log, timers(), &leader_keys, at).unwrap();
                prop_assert_eq!(&taken_over.contents(), &contents, "a new leader");
                let disk = world.disk.kill();
                if number % 2 == 0 {
                    // Without timer files, the log alone must give the same records.
                    for path in disk.files().into_keys().filter(|path| path.starts_with("/data/t-0/timers")) {
                        disk.remove_file(&path).unwrap();
                    }
                }
                let config = partition.config();
                let topic = partition.key.topic;
                let recovered = open_held(&disk, topic, now, &config, Arc::clone(&recovered_keys)).unwrap();
                recovered.assert_invariants();
                prop_assert_eq!(&recovered.lock().contents(), &contents, "a start");
            }
            Ok(())
        })?;
    }
}
