//! Finds the records that retention must keep for share groups: unfinished ones, and open dead letters.

use common::units::Offset;
use partition::{Partition, Protection, Protector};
use storage::log::NeededRecords;
use tokio::time::Instant;

use crate::{
    context::DeliveryContext,
    dead_letters::takes_dead_letters,
    known_starts::{WantedGroups, readers},
};

impl DeliveryContext {
    /// Returns a function that finds the records of a partition that share groups need. That function blocks on the disk.
    pub async fn protections(&self) -> impl Fn(&Partition) -> Vec<Protection> + Send + use<> {
        let (groups, mut is_complete) = self.group_starts(WantedGroups::Protected).await;
        let image = self.store.metadata.image();
        let mut redriven = None;
        if image.topics.values().any(|topic| takes_dead_letters(topic)) {
            let letters = self.store.redriven(None).await;
            is_complete &= letters.is_ok();
            redriven = Some(letters.unwrap_or_default());
        }
        let config = self.config.get().groups.share;
        let limits = NeededRecords {
            from: Offset(0),
            retention_ms: config.retention_ms,
            retention_bytes: config.retention_bytes,
        };
        let mut known = self.known_starts.lock();
        known.update(groups, is_complete, Instant::now());
        let starts = known.starts.clone();
        let of_silent_shard = known.of_silent_shard(limits, Instant::now());
        move |partition| {
            let topic = image.topic_by_id(partition.key.topic);
            let has_letters = topic.is_some_and(|topic| takes_dead_letters(topic));
            let open = redriven.as_ref().filter(|_| has_letters).map(|set| {
                // An unreadable letter counts as open.
                let next = |from| Some(partition.log().next_visible(Offset(from)).ok()??.0);
                let first = set.first_missing(partition.key, partition.offsets().log_start.0, next);
                (Protector::DeadLetters, first)
            });
            let known = readers(&starts, partition.key)
                .chain(open)
                .map(|(by, from)| Protection {
                    by,
                    records: NeededRecords {
                        from: Offset(from),
                        ..limits
                    },
                });
            known.chain(of_silent_shard.clone()).collect()
        }
    }
}
