//! The share partitions of this node. The first fetch loads one, and it is dropped when no session uses it.

use std::{collections::HashMap, sync::Arc};

use kafka_compat::protocol::error::ResponseError as Kafka;
use parking_lot::Mutex;
use partition::Partition;
use settings::{LiveConfig, share_groups::ShareGroupConfig};
use storage::{blocking, units::PartitionKey};
use tokio_util::sync::CancellationToken;

use crate::{share_partition::SharePartition, state::StateStore, window::Holder, writer::Writer};

/// The references to a share partition that no session uses: those of the map and of the writer.
const OWN_REFERENCES: usize = 2;

type ByPartition = HashMap<PartitionKey, Arc<SharePartition>>;

/// The share partitions of this node.
#[derive(Debug)]
pub struct SharePartitions {
    store: StateStore,
    config: LiveConfig,
    stopped: CancellationToken,
    by_group: Mutex<HashMap<Arc<str>, ByPartition>>,
}

impl SharePartitions {
    /// Returns an empty list.
    pub fn new(store: StateStore, config: LiveConfig, stopped: CancellationToken) -> Arc<Self> {
        Arc::new(Self {
            store,
            config,
            stopped,
            by_group: Mutex::default(),
        })
    }

    /// Returns the current settings of a group.
    pub(crate) fn config_of(&self, group: &str) -> ShareGroupConfig {
        self.config
            .get()
            .groups
            .share
            .of_group(self.store.metadata.image().group_configs.get(group))
    }

    /// Returns a share partition of the current leader epoch.
    pub(crate) fn get(&self, group: &str, key: PartitionKey) -> Option<Arc<SharePartition>> {
        let share = self.by_group.lock().get(group)?.get(&key).cloned();
        share.filter(|share| share.source().is_some())
    }

    /// Returns a share partition of the current leader epoch, and begins to load it if there is none.
    pub(crate) fn open(
        self: &Arc<Self>,
        group: &Arc<str>,
        source: &Arc<Partition>,
    ) -> Arc<SharePartition> {
        let mut by_group = self.by_group.lock();
        let of_group = by_group.entry(Arc::clone(group)).or_default();
        if let Some(share) = of_group
            .get(&source.key)
            .filter(|share| share.source().is_some())
        {
            return Arc::clone(share);
        }
        let share = Arc::new(SharePartition::new(Arc::clone(group), source));
        of_group.insert(source.key, Arc::clone(&share));
        tokio::spawn(Arc::clone(self).run(Arc::clone(&share)));
        share
    }

    /// Takes all locks from a holder. Its tries count only if it `has_failed`, and not because the node stops.
    pub(crate) fn release_all(&self, group: &str, holder: Holder, has_failed: bool) {
        let of_group = self.by_group.lock().get(group).cloned().unwrap_or_default();
        let counts =
            has_failed && !self.stopped.is_cancelled() && self.store.registry.lease().is_valid();
        for share in of_group.values().filter(|share| share.source().is_some()) {
            share.with_window(self.config_of(group), |window, rules| {
                window.release_all(holder, counts, rules);
            });
        }
    }

    async fn run(self: Arc<Self>, share: Arc<SharePartition>) {
        let writer = Writer {
            share: &share,
            store: &self.store,
            config: &|| self.config_of(&share.group),
            is_used: &|| Arc::strong_count(&share) > OWN_REFERENCES,
        };
        let ended = match self.stopped.run_until_cancelled(writer.run()).await {
            Some(Ok(())) => Kafka::FencedStateEpoch,
            Some(Err(code)) => code,
            None => Kafka::NotLeaderOrFollower,
        };
        *blocking::lock_in_place(&share.window) = None;
        share
            .stored
            .send_modify(|stored| stored.ended = Some(ended));
        let mut by_group = self.by_group.lock();
        if let Some(of_group) = by_group.get_mut(&share.group) {
            if of_group
                .get(&share.key)
                .is_some_and(|known| Arc::ptr_eq(known, &share))
            {
                of_group.remove(&share.key);
            }
            if of_group.is_empty() {
                by_group.remove(&share.group);
            }
        }
    }
}
