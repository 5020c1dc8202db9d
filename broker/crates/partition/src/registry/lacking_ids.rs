//! Finds the replicas of this node that lack message ids, and gives them those of their leader (ADR 26).

use std::sync::{Arc, atomic::Ordering::Relaxed};

use anyhow::{Context, ensure};
use common::units::{Offset, PartitionKey, TopicId};
use metadata::Image;
use replication::lacking_ids::{Lack, expiry};
use storage::{kv::KvError, log::Log};

use super::Registry;
use crate::{
    Replica, Slot, TopicConfig,
    message_ids::{IdPage, IncomingIds},
};

/// Partitions by topic and index, each with the wall time by which the records of its lacking ids were appended.
type IdMarks = Vec<((TopicId, i32), i64)>;

/// Returns the time by which the removed records of a log were appended; `None` if none of them can have had a message id.
fn removed_by(log: &Log, config: &TopicConfig) -> Option<i64> {
    let (kept, none_below) = (log.first_kept(), log.no_ids_below().unwrap_or_default());
    let is_compacted =
        config.compaction.is_some() && log.closed_to() > kept || log.compacted_to() > Offset(0);
    let has_removed = kept > none_below || is_compacted && none_below == Offset(0);
    let first_kept_ms = log.describe(kept, kept).first_kept_ms;
    (has_removed && log.may_have_message_ids())
        .then(|| first_kept_ms.filter(|_| !is_compacted).unwrap_or(i64::MAX))
}

impl Registry {
    /// Returns the mark of a replica that has lost its index at `at_ms`; `None` if its log has all ids that count.
    fn mark_of_loss(
        &self,
        log: Option<&Arc<Log>>,
        config: &TopicConfig,
        at_ms: i64,
    ) -> Option<i64> {
        let by = log
            .map_or(Some(at_ms), |log| removed_by(log, config))?
            .min(at_ms);
        (expiry(by, config.dedup_window_ms) > self.now().0).then_some(by)
    }

    /// Notes the loss if a new leader is about to drop its index, because its log has lost records that the index covers.
    pub(super) fn note_dropped_ids(
        &self,
        key: PartitionKey,
        log: &Arc<Log>,
        config: &TopicConfig,
    ) -> Result<(), KvError> {
        if self.ids_covered_to(key) <= log.offsets().log_end {
            return Ok(());
        }
        log.has_message_ids();
        self.mark_of_loss(Some(log), config, self.now().0)
            .map_or(Ok(()), |by| self.options.dedup.loss.note_drop(key, by))
    }

    /// Returns the lack of a partition whose ids were dropped, until it follows its mark.
    pub(super) fn unmarked_lack(&self, key: PartitionKey) -> Option<Lack> {
        let dropped = self.options.dedup.loss.note().dropped;
        let is_dropped = dropped.iter().any(|(of, _)| *of == key);
        is_dropped.then_some(Lack::Lost)
    }

    /// Forgets the drops whose marks are in an image that the partitions follow.
    pub(super) fn forget_marked_losses(&self, image: &Image) {
        let node = self.options.node_id;
        let needs_mark = |(key, by): &(PartitionKey, i64)| {
            image
                .partition((key.topic, key.index))
                .is_some_and(|state| {
                    state.replicas.contains(&node) && state.lacking_ids.get(&node) < Some(by)
                })
        };
        self.options
            .dedup
            .loss
            .forget(|note| note.dropped.retain(needs_mark));
    }

    /// Returns the replicas that cannot read all ids of a lost index from their log again; `None` if there is no loss to report.
    pub fn lost_ids(&self, image: &Image) -> Option<IdMarks> {
        let note = self.options.dedup.loss.note();
        let dropped = note.dropped.iter();
        let mut lost: IdMarks = dropped
            .map(|(key, by)| ((key.topic, key.index), *by))
            .collect();
        let Some(at_ms) = note.at_ms else {
            return (!lost.is_empty()).then_some(lost);
        };
        for topic in image.topics.values().filter(|topic| !topic.internal) {
            let config = TopicConfig::resolve(&topic.configs, &self.options.config.get());
            let mark_of = |index| {
                let slot = self.get(PartitionKey {
                    topic: topic.id,
                    index,
                })?;
                Some((
                    (topic.id, index),
                    self.mark_of_loss(slot.log(), &config, at_ms)?,
                ))
            };
            lost.extend((0..).take(topic.partitions.len()).filter_map(mark_of));
        }
        Some(lost)
    }

    /// Returns the marks of this node whose ids do not count any more: their window has passed, or they are lost and the topic frees such ids.
    pub fn expired_ids(&self, image: &Image) -> IdMarks {
        let (node, mut expired) = (self.options.node_id, Vec::new());
        for topic in image.topics.values() {
            for (index, state) in (0i32..).zip(&topic.partitions) {
                let Some(at) = state.lacking_ids.get(&node).copied() else {
                    continue;
                };
                let config = TopicConfig::resolve(&topic.configs, &self.options.config.get());
                let is_freed = config.frees_lost_ids
                    && state.leader == Some(node)
                    && image.rules(topic, state).lack_of(node) == Some(Lack::Lost);
                if is_freed || expiry(at, config.dedup_window_ms) <= self.now().0 {
                    expired.push(((topic.id, index), at));
                }
            }
        }
        expired
    }

    /// Notes that the metadata has the result of [`Self::lost_ids`].
    pub fn forget_loss_of_index(&self) {
        self.options.dedup.loss.forget(|note| note.at_ms = None);
    }

    /// Returns the replicas that must copy the message ids of their leader, as far as the metadata knows.
    pub fn replicas_awaiting_ids(&self, image: &Image) -> Vec<Arc<Replica>> {
        let (node, mut found) = (self.options.node_id, Vec::new());
        for topic in image.topics.values() {
            for (index, state) in (0i32..).zip(&topic.partitions) {
                if state.lacking_ids.contains_key(&node)
                    && image.rules(topic, state).must_copy_ids(node)
                    && let Some(Slot::Following(replica)) = self.get(PartitionKey {
                        topic: topic.id,
                        index,
                    })
                    && replica.epoch.0 == state.leader_epoch
                {
                    found.push(replica);
                }
            }
        }
        found
    }

    /// Frees the space of a copy that has failed. Blocks on the disk.
    pub fn discard_id_copy(&self) {
        self.options.dedup.try_remove_unused();
    }

    /// Begins to replace the message ids of a replica. There must be only one such copy at a time. Waits for a removal of segments that is under way.
    pub fn begin_id_copy<'a>(&'a self, replica: &'a Replica) -> IdCopy<'a> {
        let _paused = replica.preparation.pause();
        replica.preparation.is_copying_ids.store(true, Relaxed);
        IdCopy {
            registry: self,
            replica,
            incoming: None,
        }
    }
}

/// A copy of a leader's message ids. Its methods block on the disk.
#[derive(Debug)]
pub struct IdCopy<'a> {
    registry: &'a Registry,
    replica: &'a Replica,
    incoming: Option<IncomingIds<'a>>,
}

impl IdCopy<'_> {
    /// Adds a page.
    pub fn add(&mut self, page: IdPage, entries: &[u8]) -> anyhow::Result<()> {
        let log = &self.replica.log;
        ensure!(
            (log.first_kept()..=log.offsets().log_end).contains(&page.covered_to),
            "the leader's message ids end at offset {}, which this log does not have",
            page.covered_to
        );
        let incoming = match self.incoming.take() {
            Some(incoming) => incoming,
            None => IncomingIds::begin(&self.registry.options.dedup, page)?,
        };
        self.incoming.insert(incoming).add(page, entries)
    }

    /// Gives the ids to the replica, and returns their number. Without a page, the leader has none, and the replica keeps those of its log.
    pub fn finish(mut self) -> anyhow::Result<usize> {
        let Replica {
            key,
            log,
            preparation,
            ..
        } = self.replica;
        let mut prepared_to = preparation
            .pause()
            .context("the replica has another log or leader")?;
        let mut count = 0;
        if let Some(incoming) = self.incoming.take() {
            log.has_message_ids();
            ensure!(log.sync(), "the log cannot be synced");
            *prepared_to = incoming.mark.covered_to.min(*prepared_to);
            count = incoming.finish(*key)?;
            // The settings may have changed during the copy.
            if let Some(Slot::Following(replica)) = self.registry.get(*key) {
                self.registry.keep_ids_for(*key, &replica.config);
            }
        }
        preparation.has_copied_ids.store(true, Relaxed);
        Ok(count)
    }
}

impl Drop for IdCopy<'_> {
    fn drop(&mut self) {
        self.replica
            .preparation
            .is_copying_ids
            .store(false, Relaxed);
    }
}
