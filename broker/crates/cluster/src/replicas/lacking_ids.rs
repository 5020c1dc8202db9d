//! Keeps a replica from leading while it lacks message ids that still count.
//!
//! The dedup window can be longer than retention. A replica that starts anew never sees the records that the leader has removed. It continues only
//! when the metadata says so, and therefore no crash can make the cluster forget it.

use std::sync::atomic::Ordering::Relaxed;

use anyhow::ensure;
use metadata::{Image, level::Level};
use partition::{Registry, Slot};
use replication::election;
use storage::{log::LogDescription, units::PartitionKey};

/// The reported time is this much later than necessary, since the leader removes more records while the report is under way.
const MARGIN_MS: i64 = 10_000;

/// Fails until the metadata says that this node lacks the message ids below the leader's first kept offset, unless they have expired.
pub(super) fn require_reported(
    registry: &Registry,
    image: &Image,
    key: PartitionKey,
    leader: &LogDescription,
) -> anyhow::Result<()> {
    // The settings of the topic may have changed since the caller got the replica.
    let Some(Slot::Following(replica)) = registry.get(key) else {
        return Ok(());
    };
    let now_ms = registry.now().0;
    let removed_by = leader.first_kept_ms.unwrap_or(now_ms);
    let until = election::last_choice_until(removed_by, replica.config.dedup_window_ms);
    let has_ids = leader.message_ids && replica.keeps_message_ids();
    if !has_ids || until <= now_ms || image.level < Level::LACKING_IDS {
        return Ok(());
    }
    let state = image.partition((key.topic, key.index));
    let reported = state.and_then(|state| state.lacking_ids.get(&registry.node_id()));
    let is_reported = reported >= Some(&removed_by);
    if !is_reported {
        replica.lacks_ids_to.store(removed_by + MARGIN_MS, Relaxed);
    }
    ensure!(
        is_reported,
        "the controller has not noted yet that this replica lacks message ids"
    );
    Ok(())
}
