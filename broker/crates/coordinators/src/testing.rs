//! Runs shards in tests, without a coordinator: the test owns the log, the clock and the disk.

use crate::{Decided, KeyValue, Now, Shard};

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
