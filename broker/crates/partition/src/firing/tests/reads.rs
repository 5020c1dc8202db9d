//! Counts the reads that deliveries, lists and cancels take, if records are due in no order.

use super::*;
use crate::{firing::fire_loop::Urgency, held::accept::accept};
use storage::log::Origin;

const RECORDS: i64 = 4_000;
/// So many records are due in the first second.
const DUE_FIRST: usize = 100;

/// Returns a delay for each id, in no order. Each 40th record is due in the first second.
fn delay_of(id: i64) -> i64 {
    let shuffled = id * 1_531 % RECORDS;
    if id % 40 == 0 {
        1 + shuffled / 8
    } else {
        HOUR + shuffled
    }
}

fn value_of(id: i64) -> String {
    format!("{id:100}")
}

/// Holds all records in batches of this size.
fn world_with(batch: usize, codec: Option<kafka_compat::compress::Codec>) -> World {
    let mut world = World::new();
    let values: Vec<_> = (0..RECORDS).map(|id| (id, value_of(id))).collect();
    for values in values.chunks(batch) {
        let records = values.iter().map(|(id, value)| {
            let at = ("chronos-deliver-at", (T0 + delay_of(*id)).to_string());
            (vec![at], value.as_str())
        });
        let mut accepted = accept(
            world
                .check((0, -1, -1), &records.collect::<Vec<_>>())
                .unwrap(),
        );
        accepted.compress_like_ordinary(codec);
        world
            .partition
            .append(accepted, Origin::CLIENT, None, world.now())
            .unwrap();
    }
    world.tick(T0);
    world
}

/// Returns the number of reads and of their bytes that `work` takes.
fn cost_of(disk: &CrashDisk, work: impl FnOnce()) -> (usize, usize) {
    let before = disk.counters();
    work();
    let after = disk.counters();
    let number = |count: u64| usize::try_from(count).unwrap();
    (
        number(after.reads - before.reads),
        number(after.bytes_read - before.bytes_read),
    )
}

#[tokio::test]
async fn scattered_records_are_delivered_in_firing_order_with_few_reads() {
    let zstd = Some(kafka_compat::compress::Codec::Zstd(0));
    for (batch, codec) in [(1_000, None), (1_000, zstd), (1, None)] {
        let mut world = world_with(batch, codec);
        let (reads, bytes) = cost_of(&world.disk.clone(), || world.tick(T0 + 1_000));
        assert!(
            reads <= 3 * DUE_FIRST && bytes <= 8_000 * DUE_FIRST,
            "{batch}: {reads} reads, {bytes} bytes"
        );
        let mut ids: Vec<_> = (0..RECORDS).step_by(40).collect();
        ids.sort_by_key(|id| delay_of(*id));
        let expected: Vec<_> = ids
            .into_iter()
            .map(|id| (id, Bytes::from(value_of(id))))
            .collect();
        let fired: Vec<_> = world
            .consume()
            .into_iter()
            .map(|fired| (fired.id, fired.value))
            .collect();
        assert_eq!(fired, expected);
    }
}

#[tokio::test]
async fn a_list_has_the_records_of_its_timers_in_their_order() {
    let world = world_with(1_000, None);
    let held = world.partition.held();
    let timers = held.list(TimerKey::FIRST, DueTime(i64::MAX), 700).unwrap();
    let records = Loader::new(held).load_all(&timers);
    let values: Vec<_> = records
        .map(|held| held.unwrap().unwrap().record.value.unwrap())
        .collect();
    let expected: Vec<_> = timers
        .iter()
        .map(|timer| value_of(timer.key.id.0))
        .collect();
    assert_eq!(values, expected);
}

#[tokio::test]
async fn the_due_time_of_a_held_record_is_found_without_reading_its_frame() {
    let mut world = world_with(1_000, None);
    world.tick(T0 + 1_000);
    let find = |id: i64| {
        let records = world.partition.held().due_times(&[ScheduleId(id)]).unwrap();
        assert_eq!(
            records,
            [(ScheduleId(id), Some(DueTime(T0 + delay_of(id))))]
        );
    };
    // The first lookup reads the blocks of timers that have no filter yet.
    find(1_501);
    assert!(cost_of(&world.disk, || find(1_501)).1 < 10_000);
    // No timer verifies the entry of a delivered record.
    assert!(cost_of(&world.disk, || find(1_520)).1 > 100_000);
}

/// Only the first of several changes wakes the loop. It must find the others by itself.
#[tokio::test]
async fn a_change_that_does_not_wake_the_loop_is_delivered() {
    let world = World::new();
    let stop = tokio_util::sync::CancellationToken::new();
    let fire = crate::firing::fire_loop::FireHandle::new(1);
    let mut loops = fire.loops(&(Arc::clone(&world.clock) as _));
    let running = tokio::spawn(loops.remove(0).run(stop.clone()));
    for round in 1..=3 {
        world.hold(T0 + round);
        world.clock.set(TimestampMs(T0 + round));
        fire.watch_with(&world.partition, Urgency::Soon);
        let delivered = async {
            while world.pending() > 0 {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(std::time::Duration::from_secs(30), delivered)
            .await
            .unwrap();
    }
    assert_eq!(world.fired_ids().len(), 3);
    stop.cancel();
    running.await.unwrap();
}
