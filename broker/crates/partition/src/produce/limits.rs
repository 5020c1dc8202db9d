//! Checks a batch against the topic's limits of held records, and against the disk's reserve.

use storage::log::AppendError;

use super::{ProduceError, ProducedBatch};
use crate::{
    TopicConfig,
    held::accept::{Accepted, PendingSize},
};

impl ProducedBatch<'_> {
    /// Returns why a batch is refused by the topic's limits of held records or by the disk's reserve; `None` if it fits.
    pub(super) fn lacks_space(
        &self,
        accepted: &Accepted,
    ) -> Result<Option<ProduceError>, AppendError> {
        if let Some(why) = self.over_the_limit(accepted)? {
            return Ok(Some(ProduceError::Limit(why)));
        }
        // Cancelling frees space, and a batch that has only duplicates takes a hundred bytes: both are allowed on a full disk.
        let adds_records = accepted.held() > 0 || accepted.has_ordinary();
        let is_full =
            adds_records && accepted.cancels.is_empty() && self.registry.lacks_space(self.now);
        Ok(is_full.then_some(ProduceError::Log(AppendError::StorageFull)))
    }

    /// Returns why the batch exceeds the topic's limits of held records. Records that other requests add at the same moment are not
    /// counted.
    fn over_the_limit(&self, accepted: &Accepted) -> Result<Option<String>, AppendError> {
        let config = self.config;
        let (records, bytes) = (config.max_pending_records, config.max_pending_bytes);
        if accepted.held() == 0 || (records.is_none() && bytes.is_none()) {
            return Ok(None);
        }
        let exceeded = |after| exceeded_limit(config, after);
        let mut after = self.registry.pending_size(self.partition.key.topic) + accepted.held_size();
        if exceeded(after).is_none() {
            return Ok(None);
        }
        let settled = self.partition.held().size_settled_by(accepted)?;
        // The total can be above a limit: the broker's own records are exempt, and one that is being fired counts twice. A batch that adds
        // nothing passes then, too.
        let rest = |total: u64, added: u64, settled: u64| {
            if added > settled {
                total.saturating_sub(settled)
            } else {
                0
            }
        };
        let added = accepted.held_size();
        after.records = rest(after.records, added.records, settled.records);
        after.bytes = rest(after.bytes, added.bytes, settled.bytes);
        Ok(exceeded(after))
    }
}

/// Returns the limit of a topic that held records of this size exceed.
pub(crate) fn exceeded_limit(config: &TopicConfig, after: PendingSize) -> Option<String> {
    let (records, bytes) = (config.max_pending_records, config.max_pending_bytes);
    let limits = [
        (
            "chronos.schedule.max.pending.records",
            records,
            after.records,
        ),
        ("chronos.schedule.max.pending.bytes", bytes, after.bytes),
    ];
    limits.into_iter().find_map(|(name, limit, after)| {
        let limit = limit.filter(|limit| after > *limit)?;
        Some(format!("{after} would be held, and {name} is {limit}"))
    })
}
