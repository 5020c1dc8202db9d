//! Checks the invariants of all held records of a partition, and of their schedule keys. Tests do that after each step.

use std::collections::BTreeSet;

use common::units::DueTime;
use scheduler::{TimerEntry, TimerKey};

use super::{HeldRecords, HeldState, read::Loader};

impl HeldRecords {
    /// Panics if the held records break a rule that holds between any two appends. Reads all timers and HOLDs.
    pub(crate) fn assert_invariants(&self) {
        let mut state = self.lock();
        let decided = state.decided_timers();
        let mut ids = BTreeSet::new();
        for entry in decided.iter().chain(state.transactional.iter()) {
            let id = entry.key.id;
            let is_first = ids.insert(id);
            assert!(is_first, "record {id} has one timer");
            assert!(
                entry.place.hold >= self.log.first_kept(),
                "the log keeps the HOLD of record {id}"
            );
            assert!(
                entry.place.hold < self.offsets().log_end,
                "the HOLD of record {id} is appended"
            );
        }

        // A record of an open transaction gets its key with the commit.
        let mut loader = Loader::new(self);
        for entry in &decided {
            let record = loader.read(entry).unwrap();
            let Some(key) = record.as_ref().and_then(|record| record.schedule_key()) else {
                continue;
            };
            let named = match state.unwritten_keys.get(key) {
                Some(unwritten) => Some(unwritten.id),
                None => self.keys.get(self.key, key).unwrap().map(|keyed| keyed.id),
            };
            assert_eq!(
                named,
                Some(entry.key.id),
                "the index names the one held record of the key {key:?}"
            );
        }
    }
}

impl HeldState {
    /// Returns the timers of all held records outside of open transactions.
    pub(super) fn decided_timers(&mut self) -> Vec<TimerEntry> {
        let end = DueTime(i64::MAX);
        let mut all = self.timers.scan(TimerKey::FIRST, end, usize::MAX).unwrap();
        assert_eq!(
            all.len(),
            self.timers.len(),
            "the timers count their entries"
        );
        all.extend(self.uncommitted.iter());
        all.extend(self.in_hand.iter().chain(self.stalled.values()));
        all
    }
}

mod tests {
    use kafka_compat::record_headers::{DELIVER_AT, SCHEDULE_KEY};

    use crate::testing::{HOUR, T0, World};

    fn world_with_key() -> World {
        let mut world = World::new();
        let headers = vec![
            (DELIVER_AT, (T0 + HOUR).to_string()),
            (SCHEDULE_KEY, "key".to_owned()),
        ];
        world.produce(&[(headers, "v")]).unwrap();
        world.tick(T0);
        world.partition.held().assert_invariants();
        world
    }

    #[tokio::test]
    #[should_panic(expected = "record 0 has one timer")]
    async fn the_invariants_notice_a_record_that_would_fire_twice() {
        let world = world_with_key();
        let held = world.partition.held();
        let timers = held.lock().decided_timers();
        held.lock().in_hand = timers;
        held.assert_invariants();
    }

    #[tokio::test]
    #[should_panic(expected = "the index names the one held record")]
    async fn the_invariants_notice_a_record_that_no_cancel_would_find() {
        let world = world_with_key();
        let held = world.partition.held();
        held.forget_keys(&[("key".into(), common::units::ScheduleId(0))]);
        held.assert_invariants();
    }
}
