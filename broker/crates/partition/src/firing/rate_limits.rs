//! Limits how many held records a topic delivers per second (`chronos.schedule.max.deliveries.per.second`).
//!
//! Each topic has a token bucket on each node, which fills at the node's share of the rate. Partitions with due records wait in a queue, and the
//! one with the earliest record takes all tokens.

use std::collections::{BTreeSet, HashMap};

use common::units::{PartitionKey, TopicId};
use parking_lot::Mutex;

/// A partition waits for the tokens of this time, so that a frame has several records.
const FRAME_MS: i64 = 10;
/// A burst begins with the tokens of this time.
const IDLE_MS: i64 = 2 * FRAME_MS;
/// While records wait, the tokens of this time are kept. They make up for slow commits.
const BUSY_MS: i64 = 500;
/// A partition that waits asks again after this time: the limit or the share may have changed.
const ASK_AGAIN_MS: i64 = 100;
/// A partition that has not asked for this long loses its place, since it cannot append.
const STALE_MS: i64 = 250;
/// A bucket that was not used for this long is removed.
const UNUSED_MS: i64 = 3_600_000;
/// The parts of a token. A bucket gains one for each millisecond at a rate of a thousandth.
const PARTS: i64 = 1_000_000;

/// The buckets of all topics with a limit. `P` is the handle by which a partition is woken.
#[derive(Debug)]
pub struct RateLimits<P>(Mutex<Limits<P>>);

#[derive(Debug)]
struct Limits<P> {
    buckets: HashMap<TopicId, Bucket<P>>,
    /// This node's share of each topic's rate, as a fraction; `None` if the node runs alone.
    shares: Option<HashMap<TopicId, (u64, u64)>>,
}

#[derive(Debug)]
struct Bucket<P> {
    /// The tokens, in [`PARTS`].
    parts: i64,
    filled_at: i64,
    /// Whether records have waited for tokens since no partition had due records.
    is_busy: bool,
    /// The partition that knows that it is the first in the queue.
    notified: Option<i32>,
    queue: BTreeSet<QueueKey>,
    waiting: HashMap<i32, Waiting<P>>,
    /// The number of times that tokens were taken.
    turns: u64,
}

/// The sort key of a partition in the queue. The fields are compared in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct QueueKey {
    /// The due time of the partition's first record.
    due: i64,
    /// The value of [`Bucket::turns`] when the partition last took tokens.
    last_turn: u64,
    partition: i32,
}

#[derive(Debug)]
struct Waiting<P> {
    key: QueueKey,
    asked_at: i64,
    handle: P,
}

impl<P> Default for RateLimits<P> {
    fn default() -> Self {
        Self(Mutex::new(Limits {
            buckets: HashMap::new(),
            shares: None,
        }))
    }
}

impl<P: Clone> RateLimits<P> {
    /// Sets the fraction of each topic's rate that this node may use. Topics without one deliver nothing.
    pub fn set_shares(&self, shares: HashMap<TopicId, (u64, u64)>) {
        self.0.lock().shares = Some(shares);
    }

    /// Puts a partition into the queue with the due time of its first record, or removes it. Returns when it should try to take tokens, and
    /// the handle of another partition that has become the first.
    pub(super) fn queue(
        &self,
        (key, handle): (PartitionKey, P),
        due: Option<i64>,
        rate: u32,
        now: i64,
    ) -> (i64, Option<P>) {
        let mut limits = self.0.lock();
        let (bucket, per_ms) = limits.filled(key.topic, rate, now);
        let last_turn = bucket.remove(key.index).map_or(0, |key| key.last_turn);
        if let Some(due) = due {
            let queued = QueueKey {
                due,
                last_turn,
                partition: key.index,
            };
            bucket.insert(queued, now, handle);
        }
        bucket.remove_stale(now);
        let first = bucket.first();
        let notified = std::mem::replace(&mut bucket.notified, first);
        bucket.is_busy &= first.is_some();
        if first != Some(key.index) {
            let woken = first.filter(|_| first != notified);
            let woken = woken.and_then(|index| bucket.waiting.get(&index));
            return (now + ASK_AGAIN_MS, woken.map(|first| first.handle.clone()));
        }
        let lacking = (per_ms * FRAME_MS).max(PARTS) - bucket.parts;
        let wait_ms = match lacking {
            ..=0 => 0,
            _ => (lacking - 1)
                .checked_div(per_ms)
                .map_or(i64::MAX, |ms| ms + 1),
        };
        bucket.is_busy |= wait_ms > 0;
        (now + wait_ms.min(ASK_AGAIN_MS), None)
    }

    /// Takes all tokens if the partition is the first in the queue. Returns their number.
    pub(super) fn take(&self, key: PartitionKey, rate: u32, now: i64) -> usize {
        let mut limits = self.0.lock();
        let (bucket, _) = limits.filled(key.topic, rate, now);
        let tokens = bucket.parts / PARTS;
        if tokens == 0 || bucket.first() != Some(key.index) {
            return 0;
        }
        bucket.parts %= PARTS;
        bucket.turns += 1;
        // Partitions whose records are due at the same time take turns.
        if let Some(waiting) = bucket.waiting.get_mut(&key.index) {
            bucket.queue.remove(&waiting.key);
            waiting.key.last_turn = bucket.turns;
            bucket.queue.insert(waiting.key);
        }
        usize::try_from(tokens).unwrap_or(0)
    }

    /// Returns tokens that were taken and not used.
    pub(super) fn give_back(&self, topic: TopicId, tokens: usize) {
        if let Some(bucket) = self.0.lock().buckets.get_mut(&topic) {
            bucket.parts += i64::try_from(tokens).unwrap_or(0) * PARTS;
        }
    }
}

impl<P> Limits<P> {
    /// Returns the bucket of a topic with its current tokens, and the parts that it gains each millisecond.
    fn filled(&mut self, topic: TopicId, rate: u32, now: i64) -> (&mut Bucket<P>, i64) {
        let shares = self.shares.as_ref();
        let share = shares.map_or(Some((1, 1)), |shares| shares.get(&topic).copied());
        let (own, all) = share.unwrap_or((0, 1));
        let per_ms = (u64::from(rate) * 1_000).saturating_mul(own) / all.max(1);
        let per_ms = per_ms.cast_signed();
        if !self.buckets.contains_key(&topic) {
            let is_used = |bucket: &Bucket<P>| now - bucket.filled_at < UNUSED_MS;
            self.buckets.retain(|_, bucket| is_used(bucket));
        }
        let bucket = self.buckets.entry(topic).or_insert_with(|| Bucket {
            parts: 0,
            filled_at: now,
            is_busy: false,
            notified: None,
            queue: BTreeSet::new(),
            waiting: HashMap::new(),
            turns: 0,
        });
        let kept = match per_ms {
            0 => 0,
            _ if bucket.is_busy => PARTS + per_ms * BUSY_MS,
            _ => PARTS.max(per_ms * IDLE_MS),
        };
        // The fire loops read the clock at different times, and it may be set back.
        if !(0..STALE_MS).contains(&(bucket.filled_at - now)) {
            let gained = per_ms.saturating_mul((now - bucket.filled_at).max(0));
            bucket.parts = bucket.parts.saturating_add(gained);
            bucket.filled_at = now;
        }
        bucket.parts = bucket.parts.min(kept);
        (bucket, per_ms)
    }
}

impl<P> Bucket<P> {
    fn first(&self) -> Option<i32> {
        self.queue.first().map(|key| key.partition)
    }

    fn insert(&mut self, key: QueueKey, asked_at: i64, handle: P) {
        let waiting = Waiting {
            key,
            asked_at,
            handle,
        };
        self.queue.insert(key);
        self.waiting.insert(key.partition, waiting);
    }

    fn remove(&mut self, index: i32) -> Option<QueueKey> {
        let Waiting { key, .. } = self.waiting.remove(&index)?;
        self.queue.take(&key)
    }

    fn remove_stale(&mut self, now: i64) {
        let is_stale = |waiting: &Waiting<P>| (now - waiting.asked_at).abs() > STALE_MS;
        while let Some(first) = self.first()
            && self.waiting.get(&first).is_some_and(is_stale)
        {
            self.remove(first);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const T0: i64 = 1_800_000_000_000;
    const TOPIC: TopicId = TopicId::from_u128(1);

    /// Lets partitions with these due times and endless records ask as the fire loop does, for ten seconds. Returns the tokens of each.
    fn run(limits: &RateLimits<usize>, rate: u32, dues: &[i64]) -> Vec<usize> {
        let (mut taken, mut asks_at) = (vec![0; dues.len()], vec![T0; dues.len()]);
        for now in T0..=T0 + 10_000 {
            while let Some(at) = asks_at.iter().position(|at| *at <= now) {
                let index = i32::try_from(at).unwrap();
                let key = PartitionKey {
                    topic: TOPIC,
                    index,
                };
                taken[at] += limits.take(key, rate, now);
                let (again_at, woken) = limits.queue((key, at), Some(dues[at]), rate, now);
                asks_at[at] = again_at;
                if let Some(woken) = woken {
                    asks_at[woken] = now;
                }
            }
        }
        taken
    }

    /// Returns whether ten seconds have used all tokens, except those that are gathered for the next frame.
    fn is_all_but_one_frame(taken: usize, rate: usize) -> bool {
        (rate * 10 - rate.div_ceil(100)..=rate * 10).contains(&taken)
    }

    #[test]
    fn a_slow_commit_loses_no_tokens() {
        let (limits, key) = (
            RateLimits::default(),
            PartitionKey {
                topic: TOPIC,
                index: 0,
            },
        );
        let taken = (T0..=T0 + 10_000).step_by(400).map(|now| {
            limits.queue((key, 0), Some(5), 500, now);
            let taken = limits.take(key, 500, now);
            limits.queue((key, 0), Some(5), 500, now);
            taken
        });
        assert_eq!(taken.sum::<usize>(), 5_000);
    }

    #[test]
    fn the_rate_is_kept_and_partitions_with_equal_times_take_turns() {
        for rate in [0, 1, 7, 130, 1_000, 250_000] {
            let taken = run(&RateLimits::default(), rate, &[5; 5]);
            let sum: usize = taken.iter().sum();
            assert!(is_all_but_one_frame(sum, rate as usize), "{rate}: {sum}");
            assert!(
                taken.iter().all(|one| *one * 10 + 10 >= rate as usize * 19),
                "{taken:?}"
            );
        }
    }

    #[test]
    fn the_partition_with_the_earliest_record_gets_all_tokens() {
        assert_eq!(run(&RateLimits::default(), 100, &[7, 5, 6]), [0, 1_000, 0]);
    }

    #[test]
    fn a_node_of_a_cluster_uses_only_its_share() {
        for (shares, expected) in [(HashMap::new(), 0), ([(TOPIC, (1, 4))].into(), 250)] {
            let limits = RateLimits::default();
            limits.set_shares(shares);
            assert!(is_all_but_one_frame(run(&limits, 1_000, &[5])[0], expected));
        }
    }

    #[test]
    fn a_partition_that_stops_asking_loses_its_place() {
        let limits = RateLimits::default();
        let key = PartitionKey {
            topic: TOPIC,
            index: 9,
        };
        limits.queue((key, 9), Some(1), 100, T0);
        assert!(run(&limits, 100, &[5])[0] > 960);
    }
}
