//! The part of a leader in the copy of message ids between replicas (ADR 26).

use anyhow::ensure;
use replication::lacking_ids::Lack;
use tracing::{info, warn};

use super::{Flushed, flush};
use crate::{
    Partition,
    message_ids::{IdPage, PageRequest},
};

impl Partition {
    /// Notes whether this replica lacks message ids. Lookups fail then.
    pub(crate) fn set_lack_of_ids(&self, lack: Option<Lack>) {
        if std::mem::replace(&mut *self.dedup.lack.lock(), lack) == lack {
            return;
        }
        let (topic, partition) = (&*self.topic, self.key.index);
        let why = match lack {
            Some(Lack::Awaited) => "only another replica has the ids of removed records",
            Some(Lack::Lost) => "the ids of removed records are lost",
            None => {
                info!(
                    topic,
                    partition, "records with message ids are accepted again"
                );
                return;
            }
        };
        warn!(
            topic,
            partition, why, "records with message ids are refused; see chronosctl cluster health"
        );
    }

    /// Returns why records with message ids are refused, if they are.
    pub fn lack_of_ids(&self) -> Option<Lack> {
        *self.dedup.lack.lock()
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
