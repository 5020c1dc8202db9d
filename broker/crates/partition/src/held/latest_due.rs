//! Finds the latest due time of a partition. The offsets of idle groups are kept for that long.

use common::units::{DueTime, ScheduleId};
use scheduler::{Snapshot, StoreError, TimerKey};

use super::HeldRecords;

/// Records that wait for an operator, such as paused schedules, have this due time or a later one.
const NO_DUE_TIME: DueTime = DueTime::PAUSED;

impl HeldRecords {
    /// Returns the latest due time of the records that are held, also in open transactions, or that this leader has delivered. Without
    /// any, returns 1 if the partition has ever held a record, and else 0. Blocks on the disk.
    pub fn latest_due(&self) -> Result<DueTime, StoreError> {
        let is_real = |due: &DueTime| *due < NO_DUE_TIME;
        // Records move through these three places in this order, so none is missed.
        let not_committed = {
            let state = self.lock();
            let records = state.transactional.iter().chain(state.uncommitted.iter());
            records.map(|entry| entry.key.due).filter(is_real).max()
        };
        let (held, _) = self.read_snapshot(latest_timer)?;
        let fired = Some(self.lock().fired_to).filter(is_real);
        let has_held = self.log.has_held() || self.size().records > 0;
        let latest = not_committed.max(held).max(fired).unwrap_or(DueTime(0));
        Ok(latest.max(DueTime(has_held.into())))
    }
}

/// Returns the latest real due time of the timers. Timers can be read only forward, so this is a binary search over time.
fn latest_timer(timers: &Snapshot) -> Result<Option<DueTime>, StoreError> {
    let (mut latest, mut from, mut to) = (None, 0, NO_DUE_TIME.0);
    // The first step asks for any timer, since most partitions have none.
    let mut middle = from;
    while from < to {
        let start = TimerKey {
            due: DueTime(middle),
            id: ScheduleId(0),
        };
        let mut first = None;
        timers.for_each(start, DueTime(to), &mut |entry| {
            first = Some(entry.key.due);
            false
        })?;
        match first {
            Some(due) => (latest, from) = (first, due.0 + 1),
            None => to = middle,
        }
        middle = from.midpoint(to);
    }
    Ok(latest)
}

#[cfg(test)]
mod tests {
    use storage::control::MarkerKind;

    use super::*;
    use crate::testing::{HOUR, T0, World};

    fn latest(world: &World) -> i64 {
        world.partition.held().latest_due().unwrap().0
    }

    #[test]
    fn held_delivered_and_transactional_records_have_a_due_time() {
        let mut world = World::new();
        assert_eq!(latest(&world), 0);
        // So many timers are in files.
        let dues: Vec<_> = (1..=500).rev().map(|n| T0 + n * HOUR + n).collect();
        world.hold_many(&dues);
        assert_eq!(latest(&world), dues[0]);
        world.tick(T0);
        assert_eq!(latest(&world), dues[0]);
        let later = T0 + 900 * HOUR;
        let record = (vec![("chronos-deliver-at", later.to_string())], "v");
        world.produce_in_transaction(7, 0, &[record]).unwrap();
        assert_eq!(latest(&world), later);
        world.end(7, MarkerKind::Abort);
        assert_eq!(world.partition.offsets().visible_end.0, 0);
        let mut world = world.restarted(T0);
        assert_eq!(latest(&world), dues[0]);
        world.tick(later);
        assert_eq!((world.pending(), latest(&world)), (0, dues[0]));
        assert!(latest(&world.restarted(later)) > 0, "it has held records");
    }

    #[test]
    fn a_record_that_waits_for_an_operator_has_no_due_time() {
        let mut world = World::new();
        world.hold_many(&[T0 + HOUR, T0 + 2 * HOUR]);
        world.tick(T0);
        {
            let mut state = world.partition.held().lock();
            let all = state.timers.scan(TimerKey::FIRST, NO_DUE_TIME, 2).unwrap();
            state.change(
                &all[1..],
                crate::held::change_request::Change::MoveTo(NO_DUE_TIME),
            );
        }
        assert_eq!((world.pending(), latest(&world)), (2, T0 + HOUR));
    }
}
