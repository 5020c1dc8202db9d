//! Tests of partitions whose log can be truncated, because another node leads them next.

mod firing;

use std::sync::Arc;

use common::units::{DueTime, LeaderEpoch, Offset, ScheduleId, TimestampMs};
use scheduler::{StoreOptions, TimerKey};
use storage::{
    control::MarkerKind,
    log::{AppendError, Log, LogDescription, Role},
};
use telemetry::Metrics;

use crate::{
    DedupState, Partition,
    held::{
        self, HeldError, HeldRecords,
        change_request::{Change, ChangeRequest, PreparedChange},
        key_index::PartitionKeys,
    },
    message_ids::{
        self, MessageIdIndex, Seen,
        flush::{Flushed, flush},
    },
    testing::{HOUR, SMALL_SEGMENTS, T0, World, log_options, new_disk, small_timers},
};

const WINDOW: (&str, &str) = ("chronos.dedup.window.ms", "3600000");
const FIRST: LeaderEpoch = LeaderEpoch(1);
const SECOND: LeaderEpoch = LeaderEpoch(2);
const THIRD: LeaderEpoch = LeaderEpoch(3);

/// Returns a partition that leads in the first epoch, and has a record that all replicas have.
fn leading() -> World {
    let world = World::open(new_disk(), T0, &[WINDOW]).unwrap();
    world.partition.begin_epoch(FIRST).unwrap();
    world.produce(&[(vec![], "first")]).unwrap();
    replicate(&world, FIRST);
    world
}

/// Lets the log commit up to its end.
fn replicate(world: &World, epoch: LeaderEpoch) {
    let log = world.partition.log();
    assert!(log.limit_commit(epoch, log.offsets().log_end));
}

/// Replaces the partition by a new one over the same log, as a node does that begins to lead.
fn take_over(world: &mut World, log: &Arc<Log>, epoch: LeaderEpoch) {
    log.begin_epoch(epoch, Role::Leader).unwrap();
    let old = Arc::clone(&world.partition);
    let index: &Arc<MessageIdIndex> = &old.dedup.index;
    let timers: StoreOptions = small_timers("/data/t-0/timers", &world.disk);
    let keys = Arc::clone(&world.key_index);
    let topic = Arc::clone(&old.topic);
    let now = world.now();
    let held = HeldRecords::open(old.key, topic, Arc::clone(log), timers, keys, now).unwrap();
    let rules = message_ids::Rules {
        partition: old.key,
        window_ms: HOUR,
        now,
        earliest: now,
    };
    let ids = DedupState {
        recent: message_ids::open(log, index, rules).unwrap(),
        index: Arc::clone(index),
    };
    let metrics = Metrics::new().unwrap().topic("t");
    let partition = Partition::new(held, ids, epoch, old.config(), metrics);
    world.partition = Arc::new(partition);
}

fn produce_with_id(world: &World, id: &str) -> i64 {
    let headers = vec![("chronos-message-id", id.to_owned())];
    let appended = world.produce(&[(headers, "with an id")]).unwrap();
    appended.base_offset.0
}

fn seen(world: &World, id: &str) -> Seen {
    let partition = &world.partition;
    let hash = partition.id_hash().unwrap().of(id.as_bytes());
    partition.seen_ids(&[hash], world.now()).unwrap()[0]
}

fn is_fenced<T>(result: &Result<T, AppendError>) -> bool {
    matches!(result, Err(AppendError::Fenced { current }) if *current == SECOND)
}

/// Returns the ids of all records that are held.
fn held(world: &World) -> Vec<i64> {
    let end = DueTime(i64::MAX);
    let mut state = world.partition.held().lock();
    let held = state.timers.scan(TimerKey::FIRST, end, 99).unwrap();
    held.iter().map(|entry| entry.key.id.0).collect()
}

/// The timer files lacked a record whose CANCEL was truncated.
#[tokio::test]
async fn a_record_is_held_again_when_its_cancel_is_truncated() {
    let mut world = leading();
    let id = world.hold(T0 + HOUR);
    replicate(&world, FIRST);
    let partition = Arc::clone(&world.partition);
    partition.held().promote_committed(world.now()).unwrap();
    assert!(partition.held().checkpoint_timers(1, world.now()).unwrap());
    let before = partition.offsets().log_end;

    let (of, now) = (Arc::clone(&partition), world.now());
    let cancel = tokio::spawn(async move { of.cancel(&[ScheduleId(id)], b"", now).await });
    while partition.offsets().log_end == before {
        tokio::task::yield_now().await;
    }
    for _ in 0..2 {
        let written = partition.held().checkpoint_timers(1, now);
        assert_eq!(written.unwrap_err().kind(), std::io::ErrorKind::TimedOut);
        let oldest = partition.held().checkpoint_for_removal(now);
        assert_eq!(oldest.unwrap_err().kind(), std::io::ErrorKind::TimedOut);
    }
    let log = partition.step_down(SECOND).unwrap();
    let cancelled = cancel.await.unwrap();
    assert!(matches!(
        cancelled,
        Err(HeldError::Append(AppendError::Fenced { .. }))
    ));
    log.truncate(before, now.0).unwrap();
    // A compaction that began before the truncation must not remove the HOLD.
    let oldest = partition.held().checkpoint_for_removal(now);
    assert_eq!(oldest.unwrap_err().kind(), std::io::ErrorKind::Interrupted);
    take_over(&mut world, &log, THIRD);
    for _ in 0..9 {
        world.produce(&[(vec![], "other records")]).unwrap();
    }
    assert_eq!(held(&world), [id]);
    drop(partition);
    let world = world.restarted(T0);
    assert_eq!(held(&world), [id]);
}

#[tokio::test]
async fn a_schedule_key_stays_until_the_cancel_of_its_record_is_committed() {
    let world = leading();
    let headers = vec![
        ("chronos-deliver-at", (T0 + HOUR).to_string()),
        ("chronos-schedule-key", "key".to_owned()),
    ];
    let id = world.produce(&[(headers, "v")]).unwrap().base_offset.0;
    replicate(&world, FIRST);
    let held = world.partition.held();
    held.promote_committed(world.now()).unwrap();
    world
        .produce(&[(vec![("chronos-cancel", id.to_string())], "")])
        .unwrap();
    assert_eq!(
        held.sweep_keys().unwrap_err().kind(),
        std::io::ErrorKind::TimedOut
    );
    replicate(&world, FIRST);
    assert_eq!(held.sweep_keys().unwrap(), 1);
}

#[tokio::test]
async fn a_follower_removes_only_the_schedule_keys_of_settled_records() {
    let world = leading();
    let hold = |key: &str| {
        let headers = vec![
            ("chronos-deliver-at", (T0 + HOUR).to_string()),
            ("chronos-schedule-key", key.to_owned()),
        ];
        world.produce(&[(headers, "v")]).unwrap().base_offset.0
    };
    let cancel = |id: i64| {
        world
            .produce(&[(vec![("chronos-cancel", id.to_string())], "")])
            .unwrap()
    };
    let (kept, settled) = (hold("kept"), hold("settled"));
    cancel(settled);
    replicate(&world, FIRST);
    cancel(kept);
    let uncommitted = hold("uncommitted");

    let log = world.partition.step_down(SECOND).unwrap();
    let keys = PartitionKeys {
        index: &world.key_index,
        partition: world.partition.key,
    };
    let (timers, end) = (
        small_timers("/data/t-0/timers", &world.disk),
        log.offsets().high_watermark,
    );
    let state = held::prepare(&log, timers, &keys, (end, world.now()), &|| false);
    state
        .unwrap()
        .unwrap()
        .sweep_keys(keys, end, &|| false)
        .unwrap();
    let left = keys.index.list(keys.partition, None, 9).unwrap();
    assert_eq!(
        left.iter().map(|(_, id)| id.0).collect::<Vec<_>>(),
        [kept, uncommitted]
    );
}

/// A record was acknowledged as a duplicate of one that was truncated.
#[tokio::test]
async fn a_message_id_is_free_when_its_record_is_truncated() {
    let mut world = leading();
    let index = Arc::clone(&world.partition.dedup.index);
    produce_with_id(&world, "kept");
    replicate(&world, FIRST);
    assert_eq!(flush(&index, &[&world.partition]), Flushed::All);
    let end = world.partition.offsets().log_end;
    let truncated = produce_with_id(&world, "truncated");
    assert_eq!(flush(&index, &[&world.partition]), Flushed::ReplicasLag);
    assert!(matches!(seen(&world, "truncated"), Seen::Taken(_)));

    let log = world.partition.step_down(SECOND).unwrap();
    log.truncate(end, T0).unwrap();
    take_over(&mut world, &log, THIRD);
    assert!(matches!(seen(&world, "kept"), Seen::Taken(_)));
    assert_eq!(seen(&world, "truncated"), Seen::Never);
    assert_eq!(produce_with_id(&world, "truncated"), truncated);
    replicate(&world, THIRD);
    assert_eq!(flush(&index, &[&world.partition]), Flushed::All);
    assert!(matches!(seen(&world, "truncated"), Seen::Taken(_)));
}

/// Each record above the high watermark may be committed without the knowledge of the new leader.
#[tokio::test]
async fn a_new_leader_knows_the_log_up_to_its_end() {
    let mut world = leading();
    let id = world.hold(T0 + HOUR);
    produce_with_id(&world, "uncommitted");
    let log = world.partition.step_down(SECOND).unwrap();
    take_over(&mut world, &log, THIRD);
    let offsets = world.partition.offsets();
    assert!(offsets.high_watermark.0 <= id);
    assert!(held(&world).is_empty(), "it is not committed");
    replicate(&world, THIRD);
    let now = world.now();
    world.partition.held().promote_committed(now).unwrap();
    assert_eq!(held(&world), [id]);
    assert!(matches!(seen(&world, "uncommitted"), Seen::Taken(_)));
}

/// The checkpoint of the timers is newer than that of the log, which has the high watermark that a start begins with.
#[tokio::test]
async fn a_leader_that_was_killed_finds_held_records_above_its_high_watermark() {
    let mut world = leading();
    let with_key = |world: &World, due: i64| {
        let headers = vec![
            ("chronos-deliver-at", due.to_string()),
            ("chronos-schedule-key", "key".to_owned()),
        ];
        world.produce(&[(headers, "v")]).unwrap().base_offset.0
    };
    let overdue = world.hold(T0 + 10);
    let cancelled = world.hold(T0 + HOUR);
    let replaced = with_key(&world, T0 + HOUR);
    replicate(&world, FIRST);
    world.tick(T0);
    let now = world.now();
    assert!(world.partition.held().checkpoint_timers(1, now).unwrap());

    // A restart of the world opens the indexes again, but its log is that of a single node.
    let mut world = world.restarted(T0);
    world.disk = world.disk.kill();
    world.partition.close();
    let (topic, config) = (world.partition.key.topic, world.partition.config());
    let options = log_options(&world.disk, topic, T0, &config);
    let (log, _) = Log::open_replica(options, Offset(0)).unwrap();
    take_over(&mut world, &log, SECOND);
    assert!(log.offsets().high_watermark.0 <= overdue);
    assert_eq!(held(&world), [overdue, cancelled, replaced]);

    let found = world.partition.held().find(ScheduleId(cancelled));
    assert!(found.unwrap().is_some());
    let cancel = vec![("chronos-cancel", cancelled.to_string())];
    world.produce(&[(cancel, "")]).unwrap();
    let replacement = with_key(&world, T0 + 2 * HOUR);
    world.tick(T0 + 10);
    replicate(&world, SECOND);
    world.tick(T0 + 10);
    assert_eq!(world.delivered_ids(), [overdue]);
    assert_eq!(held(&world), [replacement]);
}

/// A record was acknowledged because another leader had committed other records at its offset.
#[tokio::test]
async fn a_new_epoch_ends_all_waits() {
    let world = leading();
    let partition = Arc::clone(&world.partition);
    let ordinary = world.produce(&[(vec![], "v")]).unwrap();
    let until = ("chronos-deliver-at", (T0 + HOUR).to_string());
    let held = world.produce(&[(vec![until], "v")]).unwrap();
    let (a, b) = (Arc::clone(&partition), Arc::clone(&partition));
    let answered = tokio::spawn(async move { a.answerable(&ordinary).await });
    let committed = tokio::spawn(async move { b.committed(held.committed_at).await });
    tokio::task::yield_now().await;
    assert!(!answered.is_finished() && !committed.is_finished());
    assert!(partition.leads());

    let log = partition.step_down(SECOND).unwrap();
    assert!(is_fenced(&answered.await.unwrap()));
    assert!(is_fenced(&committed.await.unwrap()));
    log.limit_commit(SECOND, Offset(i64::MAX));
    assert!(partition.offsets().high_watermark >= held.committed_at.offset);
    assert!(!partition.leads() && !partition.may_answer(&held));
    assert!(is_fenced(&partition.answerable(&held).await));
    assert!(world.produce(&[(vec![], "v")]).is_err());
}

/// A response can wait behind that of another partition until the epoch has ended.
#[tokio::test]
async fn a_committed_record_is_acked_after_its_epoch() {
    let world = leading();
    let partition = &world.partition;
    let committed = world.produce(&[(vec![], "v")]).unwrap();
    replicate(&world, FIRST);
    partition.begin_epoch(SECOND).unwrap();
    let uncommitted = world.produce(&[(vec![], "v")]).unwrap();
    let log = partition.step_down(THIRD).unwrap();
    log.limit_commit(THIRD, Offset(i64::MAX));
    partition.step_down(THIRD).unwrap();
    partition.answerable(&committed).await.unwrap();
    assert!(partition.answerable(&uncommitted).await.is_err());
}

/// A node that continues to lead does not know yet what the others have of the earlier epoch.
#[tokio::test]
async fn a_leader_continues_in_a_later_epoch() {
    let world = leading();
    let partition = &world.partition;
    let earlier = world.produce(&[(vec![], "v")]).unwrap();
    partition.begin_epoch(SECOND).unwrap();
    assert!(partition.leads() && partition.leader_epoch() == SECOND);
    assert!(is_fenced(&partition.answerable(&earlier).await));
    let later = world.produce(&[(vec![], "v")]).unwrap();
    replicate(&world, SECOND);
    partition.answerable(&later).await.unwrap();
    assert!(partition.begin_epoch(FIRST).is_err());
    assert!(partition.leads());
}

#[tokio::test]
async fn a_leader_that_leaves_takes_no_records_until_its_next_epoch() {
    let world = leading();
    world.partition.leave(FIRST);
    assert!(world.produce(&[(vec![], "v")]).is_err());
    world.partition.stay(FIRST);
    world.produce(&[(vec![], "v")]).unwrap();
    world.partition.begin_epoch(SECOND).unwrap();
    // The controller's call has arrived late.
    world.partition.leave(FIRST);
    world.produce(&[(vec![], "v")]).unwrap();
}

/// A replica that lacks too much begins its log anew. The leader has delivered or copied the records of its timers; its message ids still count.
#[tokio::test]
async fn a_log_that_begins_anew_keeps_only_the_message_ids_of_the_earlier_one() {
    let mut world = leading();
    let index = Arc::clone(&world.partition.dedup.index);
    world.hold(T0 + HOUR);
    produce_with_id(&world, "earlier");
    replicate(&world, FIRST);
    let now: TimestampMs = world.now();
    let partition = Arc::clone(&world.partition);
    partition.held().promote_committed(now).unwrap();
    assert!(partition.held().checkpoint_timers(1, now).unwrap());
    assert_eq!(flush(&index, &[&partition]), Flushed::All);
    let log = partition.step_down(SECOND).unwrap();
    let log = log
        .start_anew(&LogDescription::beginning_at(Offset(1_000)), now.0)
        .unwrap();
    take_over(&mut world, &log, THIRD);
    assert!(held(&world).is_empty());
    assert!(matches!(seen(&world, "earlier"), Seen::Taken(_)));
}

/// Otherwise its compaction would wait for the dedup window.
#[tokio::test]
async fn a_replica_that_was_just_opened_does_not_take_its_log_for_one_with_ids() {
    let world = leading();
    let (key, index) = (world.partition.key, &world.partition.dedup.index);
    let options = log_options(&world.disk.kill(), key.topic, T0, &world.partition.config());
    let (log, _) = Log::open_replica(options, world.partition.offsets().log_end).unwrap();
    let rules = message_ids::Rules {
        partition: key,
        window_ms: HOUR,
        now: world.now(),
        earliest: world.now(),
    };
    message_ids::prepare(&log, index, rules, &|| false).unwrap();
    assert_eq!(index.mark(key), None);
    log.has_message_ids();
    message_ids::prepare(&log, index, rules, &|| false).unwrap();
    assert!(
        index.mark(key).is_some(),
        "the leader says that there are ids"
    );
}

/// A failover must not take longer the more message ids there are.
#[tokio::test]
async fn a_prepared_replica_reads_only_the_end_of_the_log() {
    let mut world = leading();
    let (key, index) = (
        world.partition.key,
        Arc::clone(&world.partition.dedup.index),
    );
    produce_with_id(&world, "copied");
    replicate(&world, FIRST);
    let log = world.partition.step_down(SECOND).unwrap();
    let rules = message_ids::Rules {
        partition: key,
        window_ms: HOUR,
        now: world.now(),
        earliest: world.now(),
    };
    message_ids::prepare(&log, &index, rules, &|| true).unwrap();
    assert_eq!(index.mark(key), None, "it was stopped");
    message_ids::prepare(&log, &index, rules, &|| false).unwrap();
    let covered_to = index.mark(key).map(|mark| mark.covered_to);
    assert_eq!(covered_to, Some(log.offsets().high_watermark));
    take_over(&mut world, &log, THIRD);
    assert!(matches!(seen(&world, "copied"), Seen::Taken(_)));
    assert_eq!(world.partition.ids_size().in_memory, 0);
}

#[tokio::test]
async fn a_bulk_cancel_keeps_a_record_that_has_left_its_time_range() {
    let mut world = World::new();
    let due = DueTime(T0 + 1_000);
    let timers = [(); 3].map(|()| TimerKey {
        due,
        id: ScheduleId(world.hold(due.0)),
    });
    world.tick(T0);
    for (timer, to) in timers.iter().zip([T0 + 2_000, T0 + 9_000]) {
        let request = ChangeRequest {
            change: Change::MoveTo(DueTime(to)),
            expected: None,
            request_id: b"",
        };
        world
            .partition
            .reschedule(timer.id, request, world.now())
            .await
            .unwrap();
    }
    let cancelled =
        world
            .partition
            .cancel_timers(&timers, due..DueTime(T0 + 5_000), "".into(), world.now());
    assert_eq!(cancelled.await.unwrap(), 2);
    assert!(world.partition.held().find(timers[1].id).unwrap().is_some());
}
