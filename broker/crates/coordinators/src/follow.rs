//! Loads the partitions that this node opens, forgets those that it closes, and wakes shards at their deadlines.

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use common::{
    blocking,
    units::{PartitionKey, TopicId},
};
use metadata::Image;
use parking_lot::Mutex;
use partition::{
    Partition, Slot,
    background::{block_on::block_on, pace},
};
use storage::{control::Marker, log::AppendError};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use crate::{
    Coordinator, CoordinatorError, Shard, batch,
    load::{Read, for_each_batch},
    removals::UnwrittenRemovals,
    run_for_each,
    runtime::HostedShard,
};

/// The longest sleep.
const SLEEP_MS_MAX: i64 = 60_000;
/// How long all partitions together wait until their other replicas have confirmed what the last leader has written.
const COMMITTED_WITHIN: Duration = Duration::from_secs(1);
/// How long to wait before a partition that could not be loaded is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

impl<S: Shard> Coordinator<S> {
    /// Loads partitions and handles deadlines until the node stops.
    pub async fn run(self: Arc<Self>, stopped: CancellationToken) {
        // The partitions follow the metadata a little later.
        let mut images = self.options.registry.watch();
        let image = || self.options.metadata.image();
        images.mark_unchanged();
        let mut topics = names(&image());
        let mut retry_at = None;
        loop {
            if self.look.swap(false, Relaxed) {
                images.mark_unchanged();
                let wait = self.follow(&stopped).await;
                self.followed.notify_waiters();
                retry_at = wait.map(|wait| Instant::now() + wait);
                let now = names(&image());
                topics.retain(|id, _| !now.contains_key(id));
                self.forget_topics(&topics.into_values().collect());
                if !self.write_removals() {
                    retry_at = Some(Instant::now() + RETRY_AFTER);
                }
                topics = now;
            }
            let next = self.on_deadlines();
            let retry = retry_at.unwrap_or_else(|| Instant::now() + next);
            tokio::select! {
                biased;
                () = stopped.cancelled() => return,
                changed = images.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    self.look.store(true, Relaxed);
                }
                () = self.wake.notified() => {}
                () = tokio::time::sleep(next) => {}
                () = tokio::time::sleep_until(retry) => {
                    if retry_at.is_some() {
                        self.look.store(true, Relaxed);
                    }
                }
            }
        }
    }

    /// Removes the offsets of deleted topics from the state of all shards.
    fn forget_topics(&self, gone: &HashSet<String>) {
        if gone.is_empty() {
            return;
        }
        for hosted in self.hosted_shards() {
            if let Some(shard) = blocking::lock_in_place(&hosted.shard).as_mut() {
                // Under the lock, the image has each topic for which the shard has accepted an offset.
                let image = self.options.metadata.image();
                hosted.forget_topics(shard, &image, &|name| gone.contains(name));
            }
        }
    }

    /// Writes the removals that the logs lack. Returns whether all of them are written.
    fn write_removals(&self) -> bool {
        let mut is_done = true;
        for hosted in self.hosted_shards() {
            // The lock keeps the removals and other writes of the shard in order.
            let _locked = blocking::lock_in_place(&hosted.shard);
            let removals = hosted.unwritten.take();
            if removals.is_empty() {
                continue;
            }
            let write = || hosted.append(&removals, None, self.now());
            match run_for_each(removals.len(), write) {
                // The new leader finds out by itself which topics were deleted.
                Ok(_) | Err(CoordinatorError::Append(AppendError::Fenced { .. })) => {
                    hosted.unwritten.on_written();
                }
                Err(error) => {
                    is_done = false;
                    if hosted.unwritten.on_failed(removals) {
                        warn!(
                            topic = self.options.topic,
                            partition = hosted.partition.key.index,
                            %error,
                            "offsets of deleted topics cannot be removed from the log now; it is tried each second"
                        );
                    }
                }
            }
        }
        is_done
    }

    fn hosted_shards(&self) -> Vec<Arc<HostedShard<S>>> {
        self.shards.lock().values().map(Arc::clone).collect()
    }

    /// Loads partitions that were opened, and forgets those that were closed. If some are missing or failed to load, returns when to try
    /// again.
    async fn follow(self: &Arc<Self>, stopped: &CancellationToken) -> Option<Duration> {
        let topic = self.topic();
        let wanted: HashMap<PartitionKey, Arc<Partition>> = topic
            .into_iter()
            .flat_map(|(topic, count)| (0..count).map(move |index| PartitionKey { topic, index }))
            .filter_map(|key| match self.options.registry.get(key) {
                Some(Slot::Online(partition)) if partition.leads() => Some((key, partition)),
                _ => None,
            })
            .collect();
        let is_all_there = wanted.len() >= self.led_here().len();
        let mut missing = Vec::new();
        {
            let mut shards = self.shards.lock();
            shards.retain(|key, hosted| {
                let partition = wanted.get(key);
                partition.is_some_and(|partition| Arc::ptr_eq(partition, &hosted.partition))
                    && hosted.is_current()
            });
            for (key, partition) in wanted {
                shards.entry(key).or_insert_with(|| {
                    let hosted = Arc::new(HostedShard {
                        epoch: partition.leader_epoch(),
                        partition,
                        shard: Mutex::new(None),
                        unwritten: UnwrittenRemovals::default(),
                    });
                    missing.push((key, Arc::clone(&hosted)));
                    hosted
                });
            }
        }
        let mut failed = false;
        if !missing.is_empty() {
            let (this, stopped) = (Arc::clone(self), stopped.clone());
            let load = move || {
                let until = pace::now() + COMMITTED_WITHIN;
                let loaded = missing
                    .iter()
                    .map(|(key, hosted)| this.load(*key, hosted, until, &stopped));
                loaded.filter(|loaded| !loaded).count()
            };
            failed = tokio::task::spawn_blocking(load).await.unwrap_or(1) > 0;
        }
        (!is_all_there || failed).then_some(RETRY_AFTER)
    }

    /// Loads a partition by replaying its log. Returns false if that must be tried again. Blocks on the disk.
    fn load(
        self: &Arc<Self>,
        key: PartitionKey,
        hosted: &Arc<HostedShard<S>>,
        until: std::time::Instant,
        stopped: &CancellationToken,
    ) -> bool {
        // The last leader may have committed records of which this node does not know yet that they are.
        let began_at = hosted.partition.in_epoch(hosted.partition.began_at());
        let patience = until.saturating_duration_since(pace::now());
        let committed = block_on(patience, hosted.partition.committed(began_at));
        if !matches!(committed, Some(Ok(()))) {
            self.shards.lock().remove(&key);
            return false;
        }
        let mut shard = (self.make)();
        let started = Instant::now();
        let mut records = 0u64;
        let read = for_each_batch(hosted.partition.log(), stopped, &mut |batch| {
            let producer_id = batch.header.producer_id;
            if batch.header.is_control() {
                if let Some(marker) = Marker::read(batch) {
                    shard.on_marker(producer_id, marker.kind);
                }
                return Ok(());
            }
            for record in &batch::decode(batch)? {
                if batch.header.is_transactional() {
                    shard.replay_in_transaction(producer_id, record);
                } else {
                    shard.replay(record);
                }
                records += 1;
            }
            Ok(())
        });
        match read {
            Ok(Read::Stopped) => true,
            Ok(Read::All) => {
                shard.loaded(self.now());
                shard.report_load(records, started.elapsed());
                if records > 0 {
                    info!(
                        topic = self.options.topic,
                        partition = key.index,
                        records,
                        took_ms = started.elapsed().as_millis(),
                        "coordinator loaded"
                    );
                }
                // Topics may have been deleted while the node was down.
                let image = self.options.metadata.image();
                hosted.forget_topics(&mut shard, &image, &|name| !image.topics.contains_key(name));
                *blocking::lock_in_place(&hosted.shard) = Some(shard);
                true
            }
            Err(why) => {
                error!(
                    topic = self.options.topic,
                    partition = key.index,
                    why,
                    "the coordinator cannot be loaded"
                );
                self.shards.lock().remove(&key);
                false
            }
        }
    }

    /// Handles the deadlines that are over. Returns the time until the next one.
    fn on_deadlines(self: &Arc<Self>) -> Duration {
        // Every deadline that is set from here on wakes the loop.
        self.planned.store(i64::MAX, Relaxed);
        let mut next = i64::MAX;
        let now = self.now();
        for hosted in self.hosted_shards() {
            let mut shard = blocking::lock_in_place(&hosted.shard);
            let Some(shard) = shard.as_mut() else {
                continue;
            };
            while let Some(decided) = shard.on_deadline(now) {
                if let Err(error) = self.perform(&hosted, shard, decided, now) {
                    error!(topic = self.options.topic, %error, "what a deadline asks for could not be written");
                }
            }
            next = next.min(shard.next_deadline().unwrap_or(i64::MAX));
        }
        self.planned.store(next, Relaxed);
        let left = next.saturating_sub(now.steady).min(SLEEP_MS_MAX);
        Duration::from_millis(u64::try_from(left).unwrap_or(0))
    }
}

impl<S: Shard> HostedShard<S> {
    /// Removes the offsets of deleted topics from a shard's state, and notes the records that must be written for it. `is_name_gone` decides
    /// about offsets without a topic id.
    fn forget_topics(&self, shard: &mut S, image: &Image, is_name_gone: &dyn Fn(&str) -> bool) {
        let removals = shard.removals_of_topics(&|name, id| match id {
            Some(id) => image.topic_by_id(id).is_none(),
            None => is_name_gone(name),
        });
        for removal in &removals {
            shard.replay(removal);
        }
        self.unwritten.add(removals);
    }
}

fn names(image: &Image) -> HashMap<TopicId, String> {
    let topics = image.topics.values();
    topics.map(|topic| (topic.id, topic.name.clone())).collect()
}
