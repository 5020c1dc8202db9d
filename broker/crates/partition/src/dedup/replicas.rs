//! The part of a leader in the copy of message ids between replicas (ADR 26).

use std::sync::atomic::Ordering::Relaxed;

use anyhow::ensure;

use super::flush::{Flushed, flush};
use crate::{
    Partition,
    message_ids::{IdPage, PageRequest},
};

impl Partition {
    /// Notes whether another replica has message ids that this one lacks. Lookups fail then.
    pub(crate) fn set_awaits_ids(&self, awaits_ids: bool) {
        if !self.dedup.awaits_ids.swap(awaits_ids, Relaxed) && awaits_ids {
            tracing::warn!(topic = %self.topic, partition = self.key.index, why = "only another replica has the ids of removed records",
                "records with message ids wait for another leader");
        }
    }

    pub(super) fn awaits_ids(&self) -> bool {
        self.dedup.awaits_ids.load(Relaxed)
    }

    /// Returns a page of the message ids for another replica, and its entries; `None` if there are no ids. Blocks on the disk.
    pub fn id_page(&self, request: PageRequest) -> anyhow::Result<Option<(IdPage, Vec<u8>)>> {
        let (index, first_kept) = (&self.dedup.index, self.log().first_kept());
        if request.from.is_none() {
            // The replica reads the ids that stay in memory from its log, unless their records were removed on a full disk.
            let is_flushed = flush(index, &[self]) == Flushed::All && !self.offsets().poisoned;
            ensure!(
                is_flushed || !self.dedup.recent.lock().has_ids_below(first_kept),
                "the leader cannot write its message ids to its index; free some of its disk"
            );
        }
        let mut page = index.page(self.key, request)?;
        if let Some((page, _)) = &mut page {
            // The mark stays behind if the topic kept no ids for a time.
            page.covered_to = page.covered_to.max(first_kept);
        }
        Ok(page)
    }
}
