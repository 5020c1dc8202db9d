//! The tasks that fire held records. Each partition of the node belongs to one of them.
//!
//! A loop has a deadline in its timing wheel for each of its partitions that has held records. [`FireHandle::watch`] tells it of a partition with new ones.
//! The loop waits until these are committed, sleeps until the first one is due, and appends FIRE frames (ADR 12).

mod events;
mod inbox;
mod write;

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use common::units::{DueTime, LeaderEpoch, PartitionKey, TimestampMs};
use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use scheduler::{Clock, TimingWheel};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::{fair_queue::FairQueue, fire::FIRE_BYTES_MAX, wall_timer::WallTimer};
use crate::{Partition, held::hold_cache::HoldCache};

/// The most records that a partition fires in its turn. This limits the memory of a burst, and other partitions need not wait long.
const RECORDS_PER_TURN_MAX: usize = 2_000;
/// The longest sleep, in milliseconds. Then the clock is read again: it may have been set, or the machine suspended.
const SLEEP_MS_MAX: i64 = 1_000;
/// The approximate number of bytes that a turn appends. Then other tasks of the runtime run.
pub(super) const BYTES_PER_TURN: usize = 4 * FIRE_BYTES_MAX;
/// The bytes of HOLD frames that all loops keep in memory.
const HOLDS_BYTES_MAX: usize = 8 << 20;

pub use self::inbox::{FireHandle, Urgency};
use self::{events::Event, inbox::Inbox};

/// A partition in one leader epoch. An event of an earlier epoch must not keep the partition waiting in a later one.
type EpochKey = (PartitionKey, LeaderEpoch);

fn epoch_key(partition: &Partition) -> EpochKey {
    (partition.key, partition.leader_epoch())
}

/// A partition with committed held records.
struct Tracked {
    partition: Arc<Partition>,
    /// When its first record is due, or later if the limit of its topic demands that.
    fire_at: i64,
}

/// The result of a partition's turn.
enum Fired {
    /// This number of bytes was appended.
    Appended(usize),
    /// No record could be fired.
    Nothing,
    /// The partition is tried again when an event says so.
    Later,
}

/// A fire loop.
pub struct FireLoop {
    handle: FireHandle,
    /// The number of the loop, which has the inbox of that number.
    number: usize,
    clock: Arc<dyn Clock>,
    /// When the first records of partitions are fired.
    deadlines: TimingWheel<PartitionKey>,
    tracked: HashMap<PartitionKey, Tracked>,
    /// Partitions with uncommitted records, each with a `Committed` to come.
    awaited: HashSet<EpochKey>,
    /// Partitions with a FIRE frame that is not committed. Records that become due meanwhile go into the next frame: under
    /// load, frames become larger, not more, as in a group commit.
    firing: HashSet<EpochKey>,
    /// Partitions that could not fire, each with a `Retry` to come.
    retrying: HashSet<EpochKey>,
    /// The next due times of the partitions that wait for an inbox.
    behind_inbox: HashMap<PartitionKey, i64>,
    /// Partitions with records that the disk did not return, each with a `RetryUnreadable` to come.
    unreadable: HashSet<EpochKey>,
    /// Partitions with a limit whose last turn has dropped records.
    dropping: HashSet<PartitionKey>,
    events: FuturesUnordered<BoxFuture<'static, Event>>,
    /// Whether a `Poll` is to come.
    is_polling: bool,
    holds: HoldCache,
    queue: FairQueue,
    /// The size of a record in the last frame. It tells how many records fit in the next one.
    record_bytes: usize,
    /// Callers of [`FireHandle::next_when_idle`].
    idle_waiters: Vec<oneshot::Sender<i64>>,
}

impl std::fmt::Debug for FireLoop {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FireLoop")
            .field("deadlines", &self.deadlines.count())
            .finish_non_exhaustive()
    }
}

impl FireLoop {
    fn new(handle: FireHandle, number: usize, clock: Arc<dyn Clock>) -> Self {
        let holds = HoldCache::new(HOLDS_BYTES_MAX / handle.inboxes.len());
        Self {
            handle,
            number,
            clock,
            deadlines: TimingWheel::default(),
            tracked: HashMap::new(),
            awaited: HashSet::new(),
            firing: HashSet::new(),
            retrying: HashSet::new(),
            behind_inbox: HashMap::new(),
            unreadable: HashSet::new(),
            dropping: HashSet::new(),
            events: FuturesUnordered::new(),
            is_polling: false,
            holds,
            queue: FairQueue::default(),
            record_bytes: 0,
            idle_waiters: Vec::new(),
        }
    }

    /// Runs until the node stops. Records that are due later stay in the log and fire after the next start.
    pub fn run(mut self, shutdown: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut timer = WallTimer::disarmed();
            let handle = self.handle.clone();
            let Some(inbox) = handle.inboxes.get(self.number) else {
                return;
            };
            loop {
                let now = self.clock.earliest();
                let next = self.deadlines.next().unwrap_or(i64::MAX);
                let wake_at = TimestampMs(next.min(now.0 + SLEEP_MS_MAX));
                if next > now.0 {
                    tokio::select! {
                        biased;
                        () = shutdown.cancelled() => return,
                        () = inbox.changed.notified() => {}
                        Some(event) = self.events.next() => self.on_event(event),
                        () = timer.sleep_until(wake_at, &*self.clock), if next < i64::MAX => {}
                    }
                } else if shutdown.is_cancelled() {
                    return;
                } else {
                    // More records are due. Other tasks, such as requests that arrived meanwhile, run first.
                    tokio::task::yield_now().await;
                }
                self.turn();
            }
        })
    }

    /// Fires records that are due, for a limited time.
    pub(crate) fn turn(&mut self) {
        while let Some(Some(event)) = self.events.next().now_or_never() {
            self.on_event(event);
        }
        let inbox = self.handle.inboxes.get(self.number);
        // They are taken first, so that the response covers each change from before the call.
        if let Some(inbox) = inbox {
            self.idle_waiters.append(&mut inbox.idle_waiters.lock());
        }
        let changed = inbox.map_or_default(Inbox::take);
        if inbox.is_some_and(Inbox::is_polled) {
            self.poll_soon();
        }
        for partition in changed {
            self.track(&partition);
        }
        self.fire_due();
        self.respond_if_idle();
    }

    fn respond_if_idle(&mut self) {
        let waits = [&self.awaited, &self.firing, &self.retrying];
        if self.idle_waiters.is_empty() || waits.iter().any(|keys| !keys.is_empty()) {
            return;
        }
        let behind_inbox = self.behind_inbox.values().copied().min();
        if behind_inbox.is_some_and(|due| due <= self.clock.earliest().0) {
            return;
        }
        let delivering = self.tracked.values().filter(|t| !t.partition.is_paused());
        let next = delivering.map(|t| t.fire_at);
        let next = next.chain(behind_inbox).min();
        for waiter in self.idle_waiters.drain(..) {
            // The caller may have given up.
            let _ = waiter.send(next.unwrap_or(i64::MAX));
        }
    }

    /// Updates the deadline of a partition, and waits for the commit of its uncommitted records.
    fn track(&mut self, partition: &Arc<Partition>) {
        self.track_after(partition, false);
    }

    /// Does the work of [`Self::track`]. `has_fired` says that the partition has just had its turn.
    fn track_after(&mut self, partition: &Arc<Partition>, has_fired: bool) {
        let key = partition.key;
        if self.is_replaced(partition) && partition.held().lock().closed {
            return;
        }
        self.forget(key);
        let now = self.clock.earliest();
        let next = match partition.held().promote_committed(now) {
            Ok(Some(next)) if !partition.inbox_wait().may_fire(next) => {
                if !partition.is_paused() {
                    self.behind_inbox.insert(key, next.0);
                }
                None
            }
            Ok(next) => next,
            Err(error) => {
                self.retry_after(partition, &error);
                None
            }
        };
        let in_epoch = epoch_key(partition);
        let uncommitted = partition.held().uncommitted_front();
        // The last leader may have acked these records, and they may be due before all others.
        let is_taking_over = uncommitted.is_some_and(|end| end <= partition.began_at());
        let waits =
            is_taking_over || self.firing.contains(&in_epoch) || self.retrying.contains(&in_epoch);
        let can_fire = !is_taking_over
            && !self.retrying.contains(&in_epoch)
            && partition.has_enough_replicas();
        // A partition whose frame is not committed must lose its place in the queue after a while, even if producers write to it.
        let allowed_at = if self.firing.contains(&in_epoch) && !has_fired {
            None
        } else {
            self.queue_for_limit(partition, next.filter(|_| can_fire), now)
        };
        if let Some(next) = next.filter(|_| !waits) {
            let fire_at = next.0.max(allowed_at.unwrap_or(i64::MIN));
            let partition = Arc::clone(partition);
            self.deadlines.set(key, fire_at);
            self.tracked.insert(key, Tracked { partition, fire_at });
        }
        if let Some(at) = uncommitted
            && self.awaited.insert(in_epoch)
        {
            let at = partition.in_epoch(at);
            let partition = Arc::clone(partition);
            self.events.push(
                async move {
                    let committed = partition.committed(at).await.is_ok();
                    Event::Committed(partition, in_epoch, committed)
                }
                .boxed(),
            );
        }
    }

    /// Updates the place of a partition in the queue of its topic's limit. Returns when it may try to fire; `None` if it need not wait.
    fn queue_for_limit(
        &self,
        partition: &Arc<Partition>,
        next: Option<DueTime>,
        now: TimestampMs,
    ) -> Option<i64> {
        let rate = partition.max_deliveries()?;
        let due = next.map(|next| next.0).filter(|due| *due <= now.0);
        let waiting = (partition.key, Arc::downgrade(partition));
        let (allowed_at, first) = self.handle.limits().queue(waiting, due, rate, now.0);
        if let Some(first) = first.and_then(|first| first.upgrade()) {
            self.handle.watch(&first);
        }
        due.map(|_| allowed_at)
    }

    /// Returns whether the deadline of a partition belongs to another time in which this node leads it.
    fn is_replaced(&self, partition: &Arc<Partition>) -> bool {
        let tracked = self.tracked.get(&partition.key);
        tracked.is_some_and(|tracked| !Arc::ptr_eq(&tracked.partition, partition))
    }

    fn forget(&mut self, key: PartitionKey) -> Option<Tracked> {
        self.behind_inbox.remove(&key);
        let tracked = self.tracked.remove(&key)?;
        self.deadlines.cancel(&key);
        Some(tracked)
    }

    fn fire_due(&mut self) {
        let now = self.clock.earliest();
        let due: Vec<_> = std::iter::from_fn(|| self.deadlines.pop(now.0)).collect();
        if due.is_empty() {
            self.queue.clear();
        }
        let mut bytes = 0;
        for key in self.queue.order(due) {
            if bytes >= BYTES_PER_TURN {
                // The partition has its turn next time.
                if let Some(tracked) = self.tracked.get(&key) {
                    self.deadlines.set(key, tracked.fire_at);
                }
                continue;
            }
            self.queue.give(key);
            let Some(Tracked { partition, .. }) = self.forget(key) else {
                continue;
            };
            if !partition.has_enough_replicas() || !self.handle.lease().is_valid() {
                // A FIRE frame would age while consumers cannot get it, and retention could delete it before anyone reads it.
                self.retry(&partition);
                continue;
            }
            let fired = self.fire_within_limit(&partition, now);
            if let Fired::Appended(frame) = fired {
                bytes += frame;
            }
            match fired {
                Fired::Appended(_) | Fired::Nothing => self.track_after(&partition, true),
                Fired::Later => {}
            }
        }
    }

    fn fire_within_limit(&mut self, partition: &Arc<Partition>, now: TimestampMs) -> Fired {
        let Some(rate) = partition.max_deliveries() else {
            let mut tokens = usize::MAX;
            return self.fire(partition, now, &mut tokens);
        };
        let mut tokens = self.handle.limits().take(partition.key, rate, now.0);
        if tokens == 0 {
            return Fired::Nothing;
        }
        let fired = self.fire(partition, now, &mut tokens);
        self.handle.limits().give_back(partition.key.topic, tokens);
        fired
    }
}
