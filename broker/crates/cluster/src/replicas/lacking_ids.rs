//! Lets the controller mark a replica before it begins to lack message ids that still count.
//!
//! The dedup window can be longer than retention. A replica that starts anew never sees the records that the leader has removed. It continues only
//! when the metadata says so, and therefore no crash can make the cluster forget it.

use std::sync::atomic::Ordering::Relaxed;

use anyhow::{Context, ensure};
use common::units::PartitionKey;
use metadata::Image;
use partition::{Registry, Replica, Slot};
use replication::lacking_ids::expiry;
use storage::log::LogDescription;

/// The reported time is this much later than necessary, since the leader removes more records while the report is under way.
const MARGIN_MS: i64 = 10_000;

/// Returns whether compaction may have removed records within their window, as a node that runs alone does.
pub(super) fn may_be_compacted(replica: &Replica, leader: &LogDescription) -> bool {
    replica.config.compaction.is_some() || leader.compacted_to.0 > 0
}

/// Fails until the metadata says that this node lacks the message ids of the records that the leader has removed, unless they have expired.
pub(super) fn require_lacking_ids_in_metadata(
    registry: &Registry,
    image: &Image,
    key: PartitionKey,
    leader: &LogDescription,
) -> anyhow::Result<()> {
    // The settings of the topic may have changed since the caller got the replica.
    let Some(Slot::Following(replica)) = registry.get(key) else {
        return Ok(());
    };
    let state = image
        .partition((key.topic, key.index))
        .context("the partition does not exist")?;
    let (node, now_ms) = (registry.node_id(), registry.now().0);
    let mut removed_by = leader.first_kept_ms.unwrap_or(now_ms);
    if may_be_compacted(&replica, leader) {
        removed_by = removed_by.max(replica.since_ms);
    }
    // This replica lacks more than its leader, whatever that lacks.
    let of_leader = state.lacking_ids.get(&state.leader_id());
    let removed_by = of_leader.map_or(removed_by, |at| removed_by.max(at + 1));
    let until = expiry(removed_by, replica.config.dedup_window_ms);
    let has_ids = leader.message_ids && replica.keeps_message_ids();
    if !has_ids || until <= now_ms {
        return Ok(());
    }
    // The report of an earlier copy can remove the mark, until the partition has another epoch.
    let may_be_removed = state.is_intact(node);
    let is_reported = state.lacking_ids.get(&node) >= Some(&removed_by) && !may_be_removed;
    if !is_reported {
        replica.lacks_ids_to.store(removed_by + MARGIN_MS, Relaxed);
    }
    ensure!(
        is_reported,
        "the controller has not noted yet that this replica lacks message ids"
    );
    Ok(())
}
