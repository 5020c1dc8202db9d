//! Takes the uncommitted end of a log out of the index of schedule keys. Its records hide the older ones that they have replaced.

use std::{
    collections::HashMap,
    ops::{ControlFlow, Range},
    time::Duration,
};

use bytes::Bytes;
use common::units::Offset;
use scheduler::{StoreOptions, TimerStore};
use storage::{
    batch::BatchHeader,
    frame::{CommandsFrame, HoldFrame},
    log::Log,
};
use tokio::time::Instant;

use super::{
    RecoveryError,
    key_index::{NewKey, PartitionKeys},
    scan::try_scan,
};

/// The longest time for reading the log. The replica fetches nothing meanwhile, so commits can wait.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// Gives each schedule key of the frames from `to` on the record that it had at the checkpoint of the timers. Recovery applies the frames behind
/// that checkpoint again, so a crash at any step does no harm. Returns the number of keys; `None` if there is no checkpoint below `to`, or the
/// log is too long. Blocks on the disk.
pub(crate) fn roll_back_keys(
    log: &Log,
    timers: StoreOptions,
    keys: PartitionKeys<'_>,
    to: Offset,
) -> Result<Option<usize>, RecoveryError> {
    let Some((timers, marks)) = TimerStore::open(timers, to)? else {
        return Ok(None);
    };
    let mut older = HashMap::new();
    let deadline = Instant::now() + READ_TIMEOUT;
    // The keys are copied, since a slice would keep its whole frame in memory.
    for_each_key(log, to..log.offsets().log_end, deadline, &mut |lost| {
        older.insert(Bytes::copy_from_slice(&lost.key), None);
    })?;
    let oldest = timers.oldest_hold().unwrap_or(marks.replay_from);
    for_each_key(log, oldest..marks.replay_from, deadline, &mut |held| {
        if let Some(newest) = older.get_mut(&held.key) {
            *newest = Some(NewKey {
                key: Bytes::copy_from_slice(&held.key),
                ..held
            });
        }
    })?;
    if Instant::now() > deadline {
        return Ok(None);
    }
    let PartitionKeys { index, partition } = keys;
    let write = || {
        index.remove_all(
            partition,
            older
                .iter()
                .filter_map(|(key, held)| held.is_none().then_some(key)),
        )?;
        index.put(partition, older.values().flatten())?;
        index.end_at(partition, to)?;
        index.sync()
    };
    write().map_err(RecoveryError::Keys)?;
    Ok(Some(older.len()))
}

fn for_each_key(
    log: &Log,
    frames: Range<Offset>,
    deadline: Instant,
    each: &mut dyn FnMut(NewKey),
) -> Result<(), RecoveryError> {
    try_scan(log, frames.start, &BatchHeader::is_hidden, |frame| {
        let at = Offset(frame.header.base_offset);
        if at >= frames.end || Instant::now() > deadline {
            return Ok(ControlFlow::Break(()));
        }
        let damaged = |error| RecoveryError::Frame(at, error);
        let keys = if frame.header.is_transactional() {
            Vec::new()
        } else if let Some(hold) = HoldFrame::parse(frame)
            .map_err(damaged)?
            .filter(|hold| hold.has_keys)
        {
            NewKey::all_in(&hold)?
        } else {
            let commands = CommandsFrame::parse(frame).map_err(damaged)?;
            NewKey::all_settled(&commands.unwrap_or_default(), at)
        };
        keys.into_iter().for_each(&mut *each);
        Ok(ControlFlow::Continue(()))
    })
    .map(drop)
}

#[cfg(test)]
mod tests {
    use common::units::ScheduleId;

    use super::*;
    use crate::{
        held::recovery,
        testing::{HOUR, T0, World},
    };

    /// A key has a record before the checkpoint, one behind it, and one in the lost end, or any subset of them.
    #[tokio::test]
    async fn each_key_gets_its_newest_record_that_the_log_keeps() {
        let mut world = World::new();
        let (mut kept, mut to) = ([None; 8], Offset(0));
        for phase in 0..3 {
            to = world.partition.offsets().log_end;
            for key in (0..8).filter(|key| key & (1 << phase) != 0) {
                if phase < 2 {
                    kept[key] = Some(ScheduleId(world.partition.offsets().log_end.0));
                }
                let headers = vec![
                    ("chronos-deliver-at", (T0 + HOUR).to_string()),
                    ("chronos-schedule-key", key.to_string()),
                ];
                world.produce(&[(headers, "v")]).unwrap();
            }
            world.tick(T0);
            if phase == 0 {
                assert!(
                    world
                        .partition
                        .held()
                        .checkpoint_timers(1, world.now())
                        .unwrap()
                );
            }
        }
        let held = world.partition.held();
        let timers = || held.lock().timers.options().clone();
        let keys = PartitionKeys {
            index: &held.keys,
            partition: held.key,
        };
        assert_eq!(
            roll_back_keys(&held.log, timers(), keys, Offset(1)).unwrap(),
            None
        );
        assert_eq!(
            roll_back_keys(&held.log, timers(), keys, to).unwrap(),
            Some(4)
        );
        assert!(!held.keys.is_ahead(held.key, to).unwrap());
        recovery::prepare(&held.log, timers(), &keys, (to, world.now()), &|| false).unwrap();
        for (key, id) in kept.into_iter().enumerate() {
            let found = held.keys.get(held.key, key.to_string().as_bytes()).unwrap();
            assert_eq!(found.map(|keyed| keyed.id), id, "key {key}");
        }
    }
}
