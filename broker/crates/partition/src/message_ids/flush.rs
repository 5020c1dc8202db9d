//! Writes the message ids that partitions have in memory to the index.

use std::sync::Arc;

use storage::log::AppendError;
use tracing::warn;

use crate::{Partition, background::pace, message_ids::MessageIdIndex};

/// The result of writing message ids to the index. Those that it does not get stay in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flushed {
    /// The index has all ids.
    All,
    /// Other replicas lack records with ids, or the leader epoch has ended before they had them.
    ReplicasLag,
    /// The index could not be written.
    Failed,
}

/// Writes the message ids that all these partitions have in memory to the index, in one run. Blocks on the disk. Returns false if that
/// failed.
pub(crate) fn flush_all(index: &MessageIdIndex, partitions: &[Arc<Partition>]) -> bool {
    let partitions: Vec<&Partition> = partitions.iter().map(AsRef::as_ref).collect();
    flush(index, &partitions) == Flushed::All
}

/// Writes the message ids that these partitions have in memory to the index. Blocks on the disk.
pub(crate) fn flush(index: &MessageIdIndex, partitions: &[&Partition]) -> Flushed {
    let _one = index.running.lock();
    // The index must not have ids of records that the log can still lose, in a power loss or to another leader: records that are produced again
    // would be taken for duplicates.
    let mut synced = Vec::new();
    for partition in partitions {
        if let Some(ids) = partition.ids_leave() {
            if partition.log().sync() {
                synced.push((partition, ids));
            } else {
                partition.ids_stayed();
            }
        }
    }
    let mut whose = Vec::new();
    let mut leaving = Vec::new();
    let mut flushed = Flushed::All;
    // All partitions wait at the same time.
    let began = pace::now();
    for (partition, of) in synced {
        let until = began + partition.log().replica_timeout();
        let timeout = until.saturating_duration_since(pace::now());
        let durable = of.log_end.wait_until_durable(partition.log(), timeout);
        if let Ok(true) = durable {
            whose.push(partition);
            leaving.push((partition.key, of.ids, of.since_ms));
        } else {
            partition.ids_stayed();
            if matches!(durable, Ok(_) | Err(AppendError::Fenced { .. })) {
                flushed = Flushed::ReplicasLag;
            }
        }
    }
    if leaving.is_empty() {
        return flushed;
    }
    match index.take_in(&leaving) {
        Ok(owners) => {
            for ((partition, owner), (_, ids, _)) in whose.iter().zip(owners).zip(&leaving) {
                partition.ids_left(owner, ids.covers_to);
            }
            flushed
        }
        Err(error) => {
            warn!(%error, "the index does not take message ids; they stay in memory");
            for partition in whose {
                partition.ids_stayed();
            }
            Flushed::Failed
        }
    }
}
