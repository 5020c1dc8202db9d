//! Lets a pulled partition deliver a record only when the job has read its inbox up to the due time, so that a cancel there wins (ADR 38).
//!
//! The times are in memory only. A new leader delivers nothing until a worker has reported.

use common::units::{DueTime, TimestampMs};
use metadata::AwaitedInbox;
use parking_lot::Mutex;

/// The inboxes for which the deliveries of a partition wait.
#[derive(Debug, Default)]
pub struct InboxWait(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    inboxes: Vec<Inbox>,
    /// The due time at which the fire loop has stopped.
    blocked: Option<DueTime>,
}

#[derive(Debug)]
struct Inbox {
    awaited: AwaitedInbox,
    /// The partition has all records that the inbox had at this time.
    read_up_to: DueTime,
}

impl Inbox {
    fn is_of(&self, job: &str, created_ms: i64) -> bool {
        self.awaited.job == job && self.awaited.job_created_ms == created_ms
    }
}

impl State {
    fn read_up_to(&self) -> DueTime {
        let times = self.inboxes.iter().map(|inbox| inbox.read_up_to);
        times.min().unwrap_or(DueTime(i64::MAX))
    }
}

impl InboxWait {
    /// Takes those inboxes of the cluster for which this partition of a topic waits. Returns whether they have changed.
    pub(crate) fn set_inboxes(&self, (topic, index): (&str, i32), all: &[AwaitedInbox]) -> bool {
        let own = all.iter().filter(|awaited| {
            awaited.topic == topic && awaited.partitions.is_none_or(|count| index < count)
        });
        let mut state = self.0.lock();
        if own
            .clone()
            .eq(state.inboxes.iter().map(|inbox| &inbox.awaited))
        {
            return false;
        }
        let inboxes = own.map(|awaited| {
            let known = (state.inboxes.iter())
                .find(|inbox| inbox.is_of(&awaited.job, awaited.job_created_ms));
            Inbox {
                awaited: awaited.clone(),
                read_up_to: known.map_or(DueTime(i64::MIN), |inbox| inbox.read_up_to),
            }
        });
        state.inboxes = inboxes.collect();
        true
    }

    /// Notes that the partition has all records that the inbox of a job had at this time. Returns whether the fire loop can continue.
    pub fn note_read(&self, job: &str, job_created_ms: i64, time: TimestampMs) -> bool {
        let mut state = self.0.lock();
        if let Some(inbox) =
            (state.inboxes.iter_mut()).find(|inbox| inbox.is_of(job, job_created_ms))
        {
            inbox.read_up_to = DueTime(time.0);
        }
        let read_up_to = state.read_up_to();
        state.blocked.take_if(|due| *due <= read_up_to).is_some()
    }

    /// Returns the latest due time that may be delivered.
    pub fn deliverable_up_to(&self) -> DueTime {
        self.0.lock().read_up_to()
    }

    /// Returns whether the fire loop may fire its next record. If not, [`Self::note_read`] says when it may.
    pub(crate) fn may_fire(&self, due: DueTime) -> bool {
        let mut state = self.0.lock();
        state.blocked = (due > state.read_up_to()).then_some(due);
        state.blocked.is_none()
    }

    /// Returns a time before which no record that is still to be pulled was acked in its inbox, or before which its job did not exist.
    pub fn pulled_since_ms(&self) -> Option<i64> {
        let state = self.0.lock();
        let since = |inbox: &Inbox| inbox.read_up_to.0.max(inbox.awaited.job_created_ms);
        state.inboxes.iter().map(since).min()
    }

    /// Returns the due time from which on overdue records are held, because their replacements or cancels may follow in an inbox.
    pub fn holds_overdue_from(&self) -> Option<DueTime> {
        let state = self.0.lock();
        let from = (state.inboxes.iter())
            .map(|inbox| inbox.awaited.delivers_before_ms.unwrap_or(i64::MIN));
        from.min().map(DueTime)
    }
}

#[cfg(test)]
mod tests {
    use scheduler::TimerKey;

    use super::*;
    use crate::firing::fire::ON_TIME_MS;
    use crate::testing::{T0, World};

    fn awaited(world: &World, job: &str) -> AwaitedInbox {
        AwaitedInbox {
            job: job.to_owned(),
            job_created_ms: 1,
            topic: world.partition.topic.to_string(),
            partitions: None,
            delivers_before_ms: None,
        }
    }

    fn read(world: &mut World, job: &str, created_ms: i64, time: i64) -> Vec<i64> {
        if world
            .partition
            .inbox_wait()
            .note_read(job, created_ms, TimestampMs(time))
        {
            world.fire.watch(&world.partition);
        }
        world.tick(T0 + 1_000);
        world.delivered_ids()
    }

    #[tokio::test]
    async fn a_record_is_delivered_when_each_job_has_read_up_to_its_due_time() {
        let mut world = World::new();
        let inboxes = [awaited(&world, "a"), awaited(&world, "b")];
        assert!(world.partition.set_awaited_inboxes(&inboxes));
        assert!(!world.partition.set_awaited_inboxes(&inboxes));
        world.hold_many(&[T0 + 100, T0 + 200, T0 + 300]);
        world.tick(T0);
        assert_eq!(read(&mut world, "a", 1, T0 + 900), [0; 0]);
        assert_eq!(read(&mut world, "b", 2, T0 + 900), [0; 0], "an earlier job");
        assert_eq!(read(&mut world, "b", 1, T0 + 199), [0]);
        assert_eq!(read(&mut world, "b", 1, T0 + 200), [0, 1]);
        // The remaining job keeps its time.
        assert!(world.partition.set_awaited_inboxes(&inboxes[..1]));
        assert_eq!(read(&mut world, "", 0, 0), [0, 1, 2]);
    }

    #[tokio::test]
    async fn the_usual_wait_for_an_inbox_lets_no_deadline_expire() {
        let mut world = World::new();
        assert!(world.partition.set_awaited_inboxes(&[awaited(&world, "a")]));
        // The job reports at T0 + 1,000.
        for deadline in [999 - ON_TIME_MS, 1_000 - ON_TIME_MS] {
            let headers = ["chronos-deliver-at", "chronos-deliver-by"]
                .map(|name| (name, (T0 + deadline).to_string()));
            world.produce(&[(headers.to_vec(), "v")]).unwrap();
        }
        world.tick(T0);
        assert_eq!(read(&mut world, "a", 1, T0 + 900), [1]);
        assert_eq!(world.pending(), 0);
    }

    #[tokio::test]
    async fn a_late_schedule_skips_to_no_occurrence_behind_the_read_time() {
        let mut world = World::new();
        assert!(world.partition.set_awaited_inboxes(&[awaited(&world, "a")]));
        let headers = [
            ("chronos-repeat", "@every 10s"),
            ("chronos-schedule-key", "k"),
        ];
        let headers = headers.map(|(name, value)| (name, value.to_owned()));
        world.produce(&[(headers.to_vec(), "v")]).unwrap();
        world.tick(T0);
        let read_up_to = T0 + 100_000;
        world
            .partition
            .inbox_wait()
            .note_read("a", 1, TimestampMs(read_up_to));
        world.fire.watch(&world.partition);
        for _ in 0..3 {
            world.tick(T0 + 200_000);
        }
        assert_eq!(world.delivered_ids().len(), 1);
        let held = world
            .partition
            .held()
            .list(TimerKey::FIRST, DueTime(i64::MAX), 9)
            .unwrap();
        assert!((read_up_to..=read_up_to + 10_000).contains(&held[0].key.due.0));
    }

    #[tokio::test]
    async fn a_partition_that_the_inbox_lacks_does_not_wait() {
        let world = World::new();
        let beyond = AwaitedInbox {
            partitions: Some(world.partition.key.index),
            ..awaited(&world, "a")
        };
        assert!(!world.partition.set_awaited_inboxes(&[beyond]));
        assert_eq!(world.partition.inbox_wait().holds_overdue_from(), None);
        assert!(world.partition.inbox_wait().may_fire(DueTime(T0)));
    }
}
