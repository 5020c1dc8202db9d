//! The share partitions of this node. The first fetch loads one, and it is dropped when no session uses it and its dead letters are sent.

use std::{collections::HashMap, sync::Arc, time::Duration};

use common::{blocking, units::PartitionKey};
use kafka_compat::protocol::error::ResponseError as Kafka;
use parking_lot::Mutex;
use partition::Partition;
use tokio::{runtime::Handle, time::sleep};

use crate::{
    context::DeliveryContext, dead_letters::Sender, key_reader::KeyReader,
    known_starts::WantedGroups, share_partition::SharePartition, window::Holder, writer::Writer,
};

/// How often a node looks for dead letters that an earlier leader has not sent.
const RESUME_INTERVAL: Duration = Duration::from_secs(5);
/// The references to a share partition that no session uses: those of the map and of the writer.
const OWN_REFERENCES: usize = 2;

type ByPartition = HashMap<PartitionKey, Arc<SharePartition>>;

/// The share partitions of this node.
#[derive(Debug)]
pub struct SharePartitions {
    /// The parts of the node that they use.
    pub context: Arc<DeliveryContext>,
    /// The runtime of Kafka clients. That of gRPC calls has a low priority.
    pub(crate) runtime: Handle,
    by_group: Mutex<HashMap<Arc<str>, ByPartition>>,
}

impl SharePartitions {
    /// Returns an empty list.
    pub fn new(context: DeliveryContext) -> Arc<Self> {
        Arc::new(Self {
            context: Arc::new(context),
            runtime: Handle::current(),
            by_group: Mutex::default(),
        })
    }

    /// Loads the share partitions that have dead letters to send, until the node stops.
    pub async fn resume_dead_letters(self: Arc<Self>) {
        let next = || async {
            sleep(RESUME_INTERVAL).await;
            self.context.group_starts(WantedGroups::Protected).await
        };
        while let Some((groups, _)) = self.context.stopped.run_until_cancelled(next()).await {
            for at in groups.into_iter().filter(|at| at.has_dead_letters) {
                if let Some(source) = self.context.store.led(at.key) {
                    self.open(&at.group.into(), &source);
                }
            }
        }
    }

    /// Offers the records whose next tries are due, because the clock was moved.
    pub fn offer_due(&self) {
        for share in self.by_group.lock().values().flat_map(HashMap::values) {
            share.changed.notify_one();
        }
    }

    /// Returns a share partition of the current leader epoch.
    pub(crate) fn get(&self, group: &str, key: PartitionKey) -> Option<Arc<SharePartition>> {
        let share = self.by_group.lock().get(group)?.get(&key).cloned();
        share.filter(|share| share.source().is_some())
    }

    /// Returns the share partitions of a group in their current leader epochs.
    pub(crate) fn of_group(&self, group: &str) -> impl Iterator<Item = Arc<SharePartition>> {
        self.select(group, |_| true)
    }

    /// Returns the share partitions of a group that pass a test, which must not wait.
    pub(crate) fn select(
        &self,
        group: &str,
        test: impl Fn(&SharePartition) -> bool,
    ) -> impl Iterator<Item = Arc<SharePartition>> {
        let by_group = self.by_group.lock();
        let all = by_group.get(group).into_iter().flat_map(HashMap::values);
        let selected: Vec<_> = all.filter(|share| test(share)).cloned().collect();
        selected
            .into_iter()
            .filter(|share| share.source().is_some())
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
        let share = Arc::new(SharePartition::new(
            Arc::clone(&self.context),
            Arc::clone(group),
            source,
        ));
        of_group.insert(source.key, Arc::clone(&share));
        self.runtime.spawn(Arc::clone(self).run(Arc::clone(&share)));
        share
    }

    /// Takes all locks from a holder that has lost its connection. Its tries count, unless the node stops or is cut off.
    pub(crate) fn release_all(&self, group: &str, holder: Holder) {
        let counts =
            !self.context.stopped.is_cancelled() && self.context.store.registry.lease().is_valid();
        for share in self.of_group(group) {
            share.with_window(share.config(), |window, rules| {
                window.release_all(holder, counts, rules);
            });
        }
    }

    async fn run(self: Arc<Self>, share: Arc<SharePartition>) {
        let _watched = common::tasks::watch("storing the progress of a share group");
        let writer = Writer {
            share: &share,
            is_used: &|| Arc::strong_count(&share) > OWN_REFERENCES,
        };
        let work = async {
            tokio::select! {
                ended = writer.run() => ended,
                never = KeyReader::new(&share).run() => match never {},
                never = Sender::new(&share).run() => match never {},
            }
        };
        let ended = match self
            .context
            .stopped
            .run_until_cancelled(Box::pin(work))
            .await
        {
            Some(Ok(())) => Kafka::FencedStateEpoch,
            Some(Err(code)) => code,
            None => Kafka::NotLeaderOrFollower,
        };
        *blocking::lock_in_place(&share.window) = None;
        *share.permit.lock() = None;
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
