//! Passes partitions with held records to the fire loops.

use std::{
    collections::HashMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use common::units::{PartitionKey, TimestampMs};
use parking_lot::Mutex;
use scheduler::Clock;
use tokio::sync::{Notify, oneshot};

use super::{EpochKey, FireLoop, epoch_key};
use crate::{Lease, Partition, firing::rate_limits::RateLimits, reserve::Reserve};

/// Passes partitions to the fire loops. A clone is cheap.
#[derive(Clone, Debug)]
pub struct FireHandle {
    pub(super) inboxes: Arc<[Inbox]>,
    lease: Arc<Lease>,
    reserve: Arc<Reserve>,
    limits: Arc<RateLimits<Weak<Partition>>>,
}

/// How fast a fire loop must look at a partition whose held records have changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// The loop is woken.
    Now,
    /// The loop may look up to 20 ms later. So a stream of single reminders does not wake it for each one.
    Soon,
}

/// The partitions that a fire loop must handle.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    /// Partitions whose held records changed.
    partitions: Mutex<HashMap<EpochKey, Arc<Partition>>>,
    /// Callers of [`FireHandle::next_when_idle`].
    pub(super) idle_waiters: Mutex<Vec<oneshot::Sender<i64>>>,
    /// Whether the loop takes the partitions again soon, without being woken.
    is_polled: AtomicBool,
    /// Notified when something was added.
    pub(super) changed: Notify,
}

impl FireHandle {
    /// Creates the inboxes of so many loops, at least of one.
    pub fn new(loops: usize) -> Self {
        Self {
            inboxes: (0..loops.max(1)).map(|_| Inbox::default()).collect(),
            lease: Arc::default(),
            reserve: Arc::default(),
            limits: Arc::default(),
        }
    }

    /// Returns the lease of the node. The loops fire only while it is valid.
    pub(crate) fn lease(&self) -> &Lease {
        &self.lease
    }

    /// Returns the reserve of the disk. Schedules wait while it is nearly used up.
    pub(crate) fn reserve(&self) -> &Reserve {
        &self.reserve
    }

    /// Returns the limits of the topics' deliveries.
    pub fn limits(&self) -> &RateLimits<Weak<Partition>> {
        &self.limits
    }

    /// Tells the fire loop of a partition that its held records changed.
    pub fn watch(&self, partition: &Arc<Partition>) {
        self.watch_with(partition, Urgency::Now);
    }

    /// Passes a partition whose held records changed to its fire loop. Wakes the loop only if the change needs that.
    pub fn watch_with(&self, partition: &Arc<Partition>, urgency: Urgency) {
        if let Some(inbox) = self.inbox(partition.key) {
            let key = epoch_key(partition);
            inbox.partitions.lock().insert(key, Arc::clone(partition));
            if urgency == Urgency::Now || !inbox.is_polled.swap(true, Relaxed) {
                inbox.changed.notify_one();
            }
        }
    }

    /// Lets the loops read the clock again, which was moved.
    pub fn wake(&self) {
        for inbox in &*self.inboxes {
            inbox.changed.notify_one();
        }
    }

    /// Waits until no loop waits for a commit or a retry. Returns the next time at which a record can be delivered; `None` if the loops have ended.
    pub async fn next_when_idle(&self) -> Option<TimestampMs> {
        let ask = |inbox: &Inbox| {
            let (sender, receiver) = oneshot::channel();
            inbox.idle_waiters.lock().push(sender);
            receiver
        };
        let responses: Vec<_> = self.inboxes.iter().map(ask).collect();
        self.wake();
        let times = futures::future::try_join_all(responses).await.ok()?;
        times.into_iter().min().map(TimestampMs)
    }

    /// Returns the inbox of the loop that fires the records of a partition.
    fn inbox(&self, key: PartitionKey) -> Option<&Inbox> {
        let (_, low) = key.topic.as_u64_pair();
        // The partitions of a topic are spread over all loops, since their records are often due at the same time.
        let number = low.wrapping_add(u64::from(key.index.cast_unsigned()));
        let at = usize::try_from(number % self.inboxes.len() as u64).unwrap_or(0);
        self.inboxes.get(at)
    }

    /// Creates the fire loops.
    pub fn loops(&self, clock: &Arc<dyn Clock>) -> Vec<FireLoop> {
        let fire_loop = |number| FireLoop::new(self.clone(), number, Arc::clone(clock));
        (0..self.inboxes.len()).map(fire_loop).collect()
    }
}

impl Inbox {
    /// Returns whether the loop must take the partitions again soon, because further changes do not wake it.
    pub(super) fn is_polled(&self) -> bool {
        self.is_polled.load(Relaxed)
    }

    /// Lets the next change wake the loop. The loop must take the partitions afterwards.
    pub(super) fn end_polling(&self) {
        self.is_polled.store(false, Relaxed);
    }

    /// Takes the partitions whose held records changed.
    pub(super) fn take(&self) -> Vec<Arc<Partition>> {
        let mut partitions = self.partitions.lock();
        partitions.drain().map(|(_, partition)| partition).collect()
    }
}
