//! Serves subscriptions from the partitions that this node leads. It keeps nothing of them but their locks.

use std::{sync::Arc, time::Duration};

use common::{
    units::{PartitionKey, TopicId},
    work_queue::Waits,
};
use coordinators::group::Refused;
use futures::{FutureExt, StreamExt, future::join_all, stream::FuturesUnordered};
use serde::{Deserialize, Serialize};
use settings::share_groups::{Backoff, ShareGroupConfig};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::{
    acknowledgement::Ack,
    partitions::SharePartitions,
    reader::Reader,
    share_partition::{Acquired, RESPONSE_BYTES_MAX, SharePartition},
    unconfirmed::Unconfirmed,
    window::{Budget, Holder, not_acquired},
};

/// The longest wait for news. The next poll finds partitions that this node has begun to lead.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// Acquires records, or else waits until the status changes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Poll {
    pub(super) group: String,
    pub(super) topic: TopicId,
    /// The member, with the id of this acquisition.
    pub(super) holder: Holder,
    /// The status of the last response.
    pub(super) known: Option<Status>,
    /// The most records to acquire.
    pub(super) acquire: usize,
    /// Whether the member holds other locks and has not waited for their end. It then gets no last try.
    pub(super) is_busy: bool,
}

impl Poll {
    pub(super) fn is_for_last_try(&self) -> bool {
        self.known
            .is_some_and(|known| known.offer == Offer::LastTry)
    }
}

/// The state of a member on a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Status {
    pub(super) locks: usize,
    /// The locks that have expired so far.
    pub(super) expired: usize,
    /// The records that could be acquired.
    pub(super) offer: Offer,
    /// Whether a locked record is in its last try.
    pub(super) has_last_try: bool,
}

/// The kind of record that a node can hand out next. A node reports the highest variant among its partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Offer {
    #[default]
    Nothing,
    Records,
    /// A record for a member that has waited for its other ones.
    LastTry,
}

impl Status {
    pub(super) fn without_records(self) -> Self {
        Self {
            offer: Offer::Nothing,
            ..self
        }
    }
}

/// The response to a poll.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Polled {
    pub(super) status: Status,
    pub(super) records: Vec<Locked>,
}

/// Records of one partition that are locked for a subscription.
#[derive(Debug, Serialize, Deserialize)]
pub struct Locked {
    /// The partition.
    pub partition: i32,
    /// The duration of the locks.
    pub lock_ms: i32,
    /// The records.
    pub acquired: Acquired,
}

impl Locked {
    pub(super) fn has_last_try(&self, config: &ShareGroupConfig) -> bool {
        let mut ranges = self.acquired.ranges.iter();
        ranges.any(|(_, count)| i32::from(*count) >= config.delivery_limit)
    }

    pub(super) fn count(&self) -> usize {
        self.acquired
            .ranges
            .iter()
            .map(|(offsets, _)| offsets.clone().count())
            .sum()
    }
}

/// A client's acknowledgement of one delivery.
#[derive(Debug)]
pub struct Answer<'a> {
    /// The kind of the answer.
    pub ack: Ack,
    /// The wait after a release, in place of the back-off.
    pub delay: Option<Duration>,
    /// A text for the dead letter.
    pub reason: &'a str,
}

impl SharePartitions {
    /// Applies an answer, and waits for its commit. Returns the duration of locks.
    pub async fn answer(
        &self,
        group: &str,
        (key, offset): (PartitionKey, i64),
        holder: Holder,
        answer: Answer<'_>,
    ) -> Result<i32, Refused> {
        let share = self.get(group, key).ok_or_else(|| not_acquired(offset))?;
        let mut config = share.config();
        if let Some(delay) = answer.delay {
            config.backoff = Backoff {
                waits: Waits {
                    first_ms: delay.as_secs_f64() * 1_000.0,
                    multiplier: 1.0,
                    ..Waits::default()
                },
                on_release: true,
                ..Backoff::default()
            };
        }
        // Locks that expire in the same call keep the back-off of the group.
        let version = share.with_window(share.config(), |window, rules| {
            window.answer(
                holder,
                offset,
                (answer.ack, answer.reason),
                &rules.with(config),
            )
        });
        share
            .commit_of(version.ok_or_else(|| not_acquired(offset))??)
            .wait()
            .await?;
        Ok(config.lock_ms)
    }

    /// Responds to a poll; `None` if records cannot be acquired now.
    pub(super) async fn poll_here(self: &Arc<Self>, poll: &Poll) -> Option<Polled> {
        let (store, group, deadline) = (
            &self.context.store,
            poll.group.as_str().into(),
            Instant::now() + WAIT_MAX,
        );
        let count = store
            .metadata
            .image()
            .topic_by_id(poll.topic)?
            .partitions
            .len();
        let led = (0..).take(count).filter_map(|index| {
            store.led(PartitionKey {
                topic: poll.topic,
                index,
            })
        });
        let mut shares: Vec<_> = led.map(|source| self.open(&group, &source)).collect();
        let (config, mut records) = (self.context.config_of(&group), Vec::new());
        if poll.known.is_none() {
            let commits = shares
                .iter()
                .filter_map(|share| Some(share.verify()?.wait()));
            join_all(commits)
                .await
                .iter()
                .all(Result::is_ok)
                .then_some(())?;
            // The first version has the start of a new group. A slow load must not stop the other partitions.
            let loads = join_all(shares.iter().map(|share| share.commit_of(1).wait()));
            let _loaded = timeout_at(deadline, loads).await;
        } else if poll.acquire > 0 {
            records = acquire(&mut shares, poll, config).await?;
        }
        loop {
            let (mut status, mut news) = (Status::default(), FuturesUnordered::new());
            for (share, source) in shares
                .iter()
                .filter_map(|share| Some((share, share.source()?)))
            {
                let reader = Reader::new(&source, &config);
                news.push(share.news(&reader));
                let may_work = share.work_permit(&source).is_some();
                share.with_window(config, |window, rules| {
                    let (locks, expired) = window.locks_of(poll.holder.member);
                    (status.locks, status.expired) =
                        (status.locks + locks, status.expired + expired);
                    status.has_last_try |= window.has_last_try(poll.holder.member, rules);
                    share.on_demand(window, rules);
                    let next = window.next_wanted(0, rules);
                    if may_work && next.is_some_and(|from| from < reader.end()) {
                        let is_last = window.offers_last_try(rules);
                        let offer = if is_last {
                            Offer::LastTry
                        } else {
                            Offer::Records
                        };
                        status.offer = status.offer.max(offer);
                    }
                });
            }
            if poll.acquire > 0 || poll.known != Some(status) || Instant::now() >= deadline {
                return Some(Polled { status, records });
            }
            news.push(sleep_until(deadline).boxed());
            news.next().await;
        }
    }
}

/// Acquires records, and waits until they may be sent. Returns `None` if there are only errors.
async fn acquire(
    shares: &mut [Arc<SharePartition>],
    poll: &Poll,
    config: ShareGroupConfig,
) -> Option<Vec<Locked>> {
    let holder = poll.holder;
    // Any partition can be the first, so that a busy one cannot starve the others.
    shares.rotate_left(usize::try_from(holder.attempt % shares.len().max(1) as u64).ok()?);
    if poll.is_for_last_try() {
        // The member has waited for a last try, so partitions that offer one go first.
        shares.sort_by_cached_key(|share| {
            share.with_window(config, |window, rules| window.offers_last_try(rules)) != Some(true)
        });
    }
    let mut budget = Budget {
        records: poll.acquire.try_into().ok()?,
        is_strict: true,
        bytes: RESPONSE_BYTES_MAX,
        range_len: i64::MAX,
        is_busy: poll.is_busy,
        ..Budget::default()
    };
    let (mut acquired, mut has_error) = (Vec::new(), false);
    for share in &*shares {
        match share.fetch(holder, 0, &mut budget, config) {
            Ok(fetched) => acquired.extend(fetched.records),
            Err(_) => has_error = true,
        }
    }
    let confirmed = Unconfirmed::confirm(acquired).await;
    let is_late =
        |result: &Result<Acquired, _>| result.as_ref().is_ok_and(|sent| sent.ranges.is_empty());
    if confirmed.iter().any(|(_, result)| is_late(result)) {
        // The other partitions can have the same follower, and the stream would wait for each in turn.
        for share in &*shares {
            share.pause_until_confirmed();
        }
    }
    let locked = confirmed.into_iter().filter_map(|(key, acquired)| {
        Some(Locked {
            partition: key.index,
            lock_ms: config.lock_ms,
            acquired: acquired.ok().filter(|sent| !sent.ranges.is_empty())?,
        })
    });
    let locked: Vec<_> = locked.collect();
    Some(locked).filter(|locked| !(locked.is_empty() && has_error))
}
