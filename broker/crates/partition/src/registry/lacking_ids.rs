//! Finds the replicas of this node that lack message ids, and gives them those of their leader (ADR 26).

use std::sync::{Arc, atomic::Ordering::Relaxed};

use anyhow::{Context, ensure};
use metadata::Image;
use replication::lacking_ids::expiry;
use settings::TopicConfig;
use storage::{
    log::Log,
    units::{Offset, PartitionKey},
};

use super::Registry;
use crate::{
    Replica, Slot,
    message_ids::{IdPage, IncomingIds},
};

impl Registry {
    /// Returns when the index of message ids was lost, and the replicas that cannot read all their ids from the log again; `None` if there is no loss to
    /// report.
    pub fn lost_ids(&self, image: &Image) -> Option<(i64, Vec<PartitionKey>)> {
        let at_ms = self.options.dedup.loss.at_ms()?;
        let mut lost = Vec::new();
        for topic in image.topics.values().filter(|topic| !topic.internal) {
            let config = TopicConfig::resolve(&topic.configs, &self.options.config.get());
            if expiry(at_ms, config.dedup_window_ms) <= self.now().0 {
                continue;
            }
            let has_removed_ids = |log: &Arc<Log>| {
                let is_compacted = config.compaction.is_some() || log.compacted_to() > Offset(0);
                let none_below = log.no_ids_below().unwrap_or_default();
                log.may_have_message_ids()
                    && (log.first_kept() > none_below || is_compacted && none_below == Offset(0))
            };
            for (index, state) in (0i32..).zip(&topic.partitions) {
                let key = PartitionKey {
                    topic: topic.id,
                    index,
                };
                let lacks_ids = |slot: Slot| slot.log().is_none_or(has_removed_ids);
                if state.replicas.len() > 1 && self.get(key).is_some_and(lacks_ids) {
                    lost.push(key);
                }
            }
        }
        Some((at_ms, lost))
    }

    /// Notes that the metadata has the result of [`Self::lost_ids`].
    pub fn forget_loss_of_ids(&self) {
        self.options.dedup.loss.forget();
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
