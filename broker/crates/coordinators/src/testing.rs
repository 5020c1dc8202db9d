//! Runs shards in tests, without a coordinator: the test owns the log, the clock and the disk.

use common::units::{DueTime, TopicId};

use crate::{
    Decided, KeyValue, Now, Shard,
    group::{DueTimes, GroupShard, LatestDueTime},
};

/// Appends the records that a handler decided on to `log`, and replays them, as the coordinator does. If the disk is full, the write fails.
pub(crate) fn perform<S: Shard, R>(
    shard: &mut S,
    log: &mut Vec<KeyValue>,
    (now, is_disk_full): (Now, bool),
    decided: Decided<R, S::AfterCommit>,
) -> R {
    let is_written = !is_disk_full || decided.records.is_empty();
    if is_written {
        if decided.replay {
            for record in &decided.records {
                shard.replay(record);
            }
        }
        log.extend(decided.records);
    }
    if let Some(task) = decided.after_commit {
        let more = shard.after_commit(task, is_written, now);
        perform(shard, log, (now, is_disk_full), more);
    }
    decided.reply
}

/// Lets time pass, and handles the deadlines that are over then.
pub(crate) fn pass<S: Shard>(
    shard: &mut S,
    log: &mut Vec<KeyValue>,
    (now, is_disk_full): (&mut Now, bool),
    ms: i64,
) {
    now.steady += ms;
    now.wall.0 += ms;
    while let Some(decided) = shard.on_deadline(*now) {
        perform(shard, log, (*now, is_disk_full), decided);
    }
}

/// Checks which offsets have expired, as a node does. `latest_due` returns the due time of a topic; `None` if a leader does not answer.
/// Each offset has an unread record.
pub(crate) fn expire(
    shard: &mut GroupShard,
    log: &mut Vec<KeyValue>,
    now: Now,
    latest_due: impl Fn(&str) -> Option<i64>,
) {
    let unread = shard.positions_without_due_time();
    let topics = unread.iter().filter_map(|position| {
        let (id, due) = (TopicId::from_u128(1), DueTime(latest_due(&position.topic)?));
        Some((position.topic.clone(), LatestDueTime { id, due }))
    });
    let due_times = DueTimes {
        paused_ms: 0,
        asked: now.wall,
        topics: topics.collect(),
        unread,
    };
    loop {
        let decided = shard.expire(&due_times, now);
        if perform(shard, log, (now, false), decided) {
            return;
        }
    }
}
